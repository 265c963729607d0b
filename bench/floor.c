/* The floor of a lone request: the system calls of three nodes, and nothing else.
 *
 *     floor DIRECTORY SECONDS read|write
 *
 * read:  client -> leader -> client.
 * write: the leader also sends the bytes to two followers. All three sync them to preallocated
 *        files, and the leader answers after its own sync and that of the faster follower.
 *
 * Four processes on loopback. Prints the median in milliseconds.
 */
#define _GNU_SOURCE
#include <err.h>
#include <fcntl.h>
#include <netinet/in.h>
#include <netinet/tcp.h>
#include <poll.h>
#include <signal.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/prctl.h>
#include <sys/wait.h>
#include <time.h>
#include <unistd.h>

enum { MESSAGE = 320, FILE_BYTES = 4 << 20, SAMPLES_MAX = 1 << 20 };

static char bytes[64 << 10];

static long must(long result, const char *what) {
    if (result < 0)
        err(1, "%s", what);
    return result;
}

static double now(void) {
    struct timespec time;
    clock_gettime(CLOCK_MONOTONIC, &time);
    return time.tv_sec + time.tv_nsec / 1e9;
}

static void connect_pair(int ends[2]) {
    struct sockaddr_in address = {.sin_family = AF_INET, .sin_addr = {htonl(INADDR_LOOPBACK)}};
    socklen_t size = sizeof address;
    int listener = must(socket(AF_INET, SOCK_STREAM, 0), "socket"), yes = 1;
    must(bind(listener, (void *)&address, size), "bind");
    must(listen(listener, 1), "listen");
    must(getsockname(listener, (void *)&address, &size), "getsockname");
    ends[0] = must(socket(AF_INET, SOCK_STREAM, 0), "socket");
    must(connect(ends[0], (void *)&address, size), "connect");
    ends[1] = must(accept(listener, NULL, NULL), "accept");
    close(listener);
    for (int end = 0; end < 2; end++)
        must(setsockopt(ends[end], IPPROTO_TCP, TCP_NODELAY, &yes, sizeof yes), "setsockopt");
}

static int open_log(void) {
    char name[] = "floor-XXXXXX";
    int file = must(mkostemp(name, O_DSYNC), "cannot create a file");
    unlink(name);
    for (size_t at = 0; at < FILE_BYTES; at += sizeof bytes)
        must(write(file, bytes, sizeof bytes), "write");
    return file;
}

/* Each node counts the bytes that it has stored; a follower acknowledges with that count. */
static long stored;

static void store(int file, long length) {
    must(pwrite(file, bytes, length, stored % (FILE_BYTES - sizeof bytes)), "pwrite");
    stored += length;
}

static void follow(int leader, int file) {
    for (;;) {
        store(file, must(read(leader, bytes, sizeof bytes), "read"));
        must(write(leader, &stored, sizeof stored), "write");
    }
}

static void replicate(struct pollfd followers[2], int file) {
    for (int each = 0; each < 2; each++)
        must(write(followers[each].fd, bytes, MESSAGE), "write");
    store(file, MESSAGE);
    for (long count = 0; count < stored;) {
        must(poll(followers, 2, -1), "poll");
        for (int each = 0; each < 2; each++) {
            long counts[64];
            if (!followers[each].revents)
                continue;
            long last = must(read(followers[each].fd, counts, sizeof counts), "read") / sizeof count;
            if (last && counts[last - 1] > count)
                count = counts[last - 1];
        }
    }
}

static void on_child_ended(int number) { _exit(number); }

static int by_size(const void *one, const void *other) {
    return (*(double *)one > *(double *)other) - (*(double *)one < *(double *)other);
}

int main(int argc, char **argv) {
    if (argc != 4)
        errx(2, "usage: floor DIRECTORY SECONDS read|write");
    must(chdir(argv[1]), argv[1]);
    int is_write = !strcmp(argv[3], "write"), links[3][2], nodes[3];
    for (int node = 0; node < 3; node++)
        connect_pair(links[node]);
    signal(SIGCHLD, on_child_ended); /* it has printed why */
    for (int node = 0; node < 3; node++) {
        int file = is_write ? open_log() : -1;
        if ((nodes[node] = must(fork(), "fork")))
            continue;
        prctl(PR_SET_PDEATHSIG, SIGKILL);
        if (node)
            follow(links[node][1], file);
        struct pollfd followers[2] = {{links[1][0], POLLIN, 0}, {links[2][0], POLLIN, 0}};
        for (;;) {
            must(recv(links[0][1], bytes, MESSAGE, MSG_WAITALL), "recv");
            if (is_write)
                replicate(followers, file);
            must(write(links[0][1], bytes, MESSAGE), "write");
        }
    }
    static double samples[SAMPLES_MAX];
    size_t taken = 0;
    for (double end = now() + atof(argv[2]); !taken || (now() < end && taken < SAMPLES_MAX);) {
        double begin = now();
        must(write(links[0][0], bytes, MESSAGE), "write");
        must(recv(links[0][0], bytes, MESSAGE, MSG_WAITALL), "recv");
        samples[taken++] = now() - begin;
    }
    signal(SIGCHLD, SIG_DFL);
    for (int node = 0; node < 3; node++) {
        kill(nodes[node], SIGKILL);
        waitpid(nodes[node], NULL, 0);
    }
    qsort(samples, taken, sizeof *samples, by_size);
    printf("%.5f\n", samples[taken / 2] * 1000);
    return 0;
}
