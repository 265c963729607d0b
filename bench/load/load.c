/* A load generator: many connections, each with some requests outstanding, in one thread.
 *
 *     load -p zookeeper|redis|etcd -s HOST:PORT,... -n connections -w outstanding on each
 *          -t seconds -u seconds of warm-up -m measurements in a row, each of -t seconds
 *          -S bytes per value -k keys per connection -T session timeout in ms
 *          -o set|get|linear-get|create|ping   -R percent of gets among the sets
 *          -r operations per second in all (default: as fast as answers come)
 *          -f file of the tree   -e each key once, in place of -t and -u
 *          -l with -e, at most so many keys of each connection
 *          -d date each value: bytes 8 to 15 say when it was sent, in ns of CLOCK_MONOTONIC
 *
 * Every connection has keys of its own, filled in before the warm-up, and so knows what a right
 * answer is; a wrong one ends the program with code 1. Prints "begin" and "end" around each
 * measurement, so that the servers' CPU can be read at the same moments, then one JSON object.
 *
 * With -f the keys outlast the run: the connections divide one tree among them, and the file holds
 * the version of each key in four bytes. It begins as zeros, and `-o create -e` fills the tree in.
 *
 * At a fixed rate, latency counts from the moment when a request was due, whether or not there was
 * a free place for it: a server that stands still delays everything that was due meanwhile, and
 * that is in the figures. Without a rate only `window` requests per connection notice.
 */
#include "load.h"

#include <errno.h>
#include <fcntl.h>
#include <netinet/in.h>
#include <netinet/tcp.h>
#include <netdb.h>
#include <stdarg.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/epoll.h>
#include <sys/mman.h>
#include <sys/resource.h>
#include <sys/socket.h>
#include <sys/timerfd.h>
#include <time.h>
#include <unistd.h>

#define NS 1000000000LL

enum { EVENTS_MAX = 256, READ_BYTES = 1 << 16, PATIENCE_SECONDS = 20, TREE_MAX = 10000000 };

struct options options = {
    .run = "00000000", .value_bytes = 128, .window = 1, .keys = 1, .timeout_ms = 30000,
    .key_length = KEY_LENGTH_MAX, .parent_length = 21, .root_length = 14};
uint8_t *value;

static const struct protocol *protocol = &zookeeper;
static enum kind kind = SET;
static unsigned read_percent, visits_max = TREE_MAX;
static double rate;
static bool visits_each, dates_values;
static uint32_t *tree_versions, tree_size;
static struct connection *connections;
static unsigned connection_count = 1;
static enum { FILLING, LOADING, DRAINING } phase = FILLING;
static size_t outstanding;
static int epoll_fd;

void fail(const char *format, ...) {
    va_list list;
    va_start(list, format);
    fputs("load: ", stderr);
    vfprintf(stderr, format, list);
    fputc('\n', stderr);
    va_end(list);
    exit(1);
}

static int64_t now_ns(void) {
    struct timespec time;
    clock_gettime(CLOCK_MONOTONIC, &time);
    return time.tv_sec * NS + time.tv_nsec;
}

/* ---- operations ----------------------------------------------------------------------------- */

static void digits(uint8_t *to, int count, uint32_t number) {
    for (; count > 0; number /= 10)
        to[--count] = '0' + number % 10;
}

void key_name(uint8_t *to, const struct connection *c, uint32_t key) {
    if (options.has_tree) {
        memcpy(to, "/keys/0000/k", 12);
        digits(to + 6, 4, (c->first_key + key) / KEYS_PER_PARENT);
        digits(to + 12, 8, c->first_key + key);
        return;
    }
    memcpy(to, "/load-RRRRRRRR/c00000/k", 23);
    memcpy(to + 6, options.run, 8);
    digits(to + 16, 5, c->number);
    digits(to + 23, 10, key);
}

static uint32_t draw(struct connection *c, uint32_t below) { /* xorshift64* */
    c->random ^= c->random >> 12, c->random ^= c->random << 25, c->random ^= c->random >> 27;
    return (uint64_t)(uint32_t)((c->random * 0x2545F4914F6CDD1DULL) >> 32) * below >> 32;
}

/* At a fixed rate: when operation number `turn` of all is due. Connections take turns. */
static int64_t schedule_ns;
static int64_t due_ns(uint64_t turn) { return schedule_ns + (int64_t)(turn * NS / rate); }

/* Decide what this connection does next; false: nothing is due. */
static bool plan(struct connection *c, struct operation *next, int64_t now) {
    next->due_ns = now;
    next->floor = c->newest;
    next->kind = CREATE;
    if (phase == FILLING && options.has_tree) {
        /* One write, so that the session is open and its node has what earlier runs wrote. */
        if (options.fills_tree || c->created++)
            return false;
        next->kind = SET;
        next->key = 0;
        next->version = ++c->versions[0];
        return true;
    }
    if (phase == FILLING) {
        next->key = c->created;
        next->version = 0;
        return c->created < options.keys && ++c->created;
    }
    if (phase == DRAINING || (rate > 0 && due_ns(c->turn) > now))
        return false;
    if (visits_each && (c->visited++ >= c->key_count || c->visited > visits_max))
        return false;
    if (rate > 0) {
        next->due_ns = due_ns(c->turn);
        c->turn += connection_count;
    }
    if (kind == CREATE) {
        next->key = c->created++;
        next->version = 0;
        return true;
    }
    next->kind = kind == SET && read_percent > draw(c, 100) ? GET : kind;
    if (visits_each)
        next->key = c->order[c->visited - 1];
    else
        next->key = c->key_count > 1 ? draw(c, c->key_count) : 0;
    if (next->kind == SET)
        c->versions[next->key]++;
    next->version = c->versions[next->key];
    return true;
}

void answered(struct connection *c, struct operation *operation) {
    count_answer(operation->due_ns, now_ns());
    outstanding--;
    c->idle[c->idle_count++] = operation;
}

/* ---- connections ---------------------------------------------------------------------------- */

static void watch(struct connection *c, int how) {
    struct epoll_event event = {.events = EPOLLIN | (c->waits_to_write ? EPOLLOUT : 0)};
    event.data.ptr = c;
    if (epoll_ctl(epoll_fd, how, c->fd, &event))
        fail("epoll_ctl: %s", strerror(errno));
}

static void write_out(struct connection *c) {
    while (unread(&c->out)) {
        ssize_t sent = send(c->fd, c->out.bytes + c->out.taken, unread(&c->out), MSG_NOSIGNAL);
        if (sent < 0 && errno != EAGAIN && errno != EINTR)
            fail("connection %u: %s", c->number, strerror(errno));
        if (sent < 0 && errno == EAGAIN)
            break;
        c->out.taken += sent > 0 ? sent : 0;
    }
    if (c->waits_to_write != (unread(&c->out) > 0)) {
        c->waits_to_write = !c->waits_to_write;
        watch(c, EPOLL_CTL_MOD);
    }
}

/* Send all that is due and has a place; what became due together leaves in one write. */
static void refill(struct connection *c) {
    int64_t now = now_ns();
    bool is_new = false;
    if (dates_values)
        put64(value + 8, now);
    while (c->idle_count && plan(c, c->idle[c->idle_count - 1], now)) {
        protocol->request(c, c->idle[--c->idle_count]);
        outstanding++;
        is_new = true;
    }
    if (is_new)
        protocol->flush(c);
    if (unread(&c->out))
        write_out(c);
}

static void read_in(struct connection *c) {
    ssize_t length = recv(c->fd, reserve(&c->in, READ_BYTES), READ_BYTES, 0);
    if (length < 0 && (errno == EAGAIN || errno == EINTR))
        return;
    if (length <= 0)
        fail("connection %u: %s", c->number, length ? strerror(errno) : "closed by the server");
    c->in.length += length;
    protocol->replies(c);
}

static int dial(const char *address) {
    char host[256];
    const char *colon = strrchr(address, ':');
    if (!colon || (size_t)(colon - address) >= sizeof host)
        fail("%s is not HOST:PORT", address);
    snprintf(host, sizeof host, "%.*s", (int)(colon - address), address);
    struct addrinfo *found, hints = {.ai_socktype = SOCK_STREAM};
    int error = getaddrinfo(host, colon + 1, &hints, &found);
    if (error)
        fail("%s: %s", address, gai_strerror(error));
    int fd = socket(found->ai_family, SOCK_STREAM | SOCK_CLOEXEC, 0), yes = 1;
    if (fd < 0 || connect(fd, found->ai_addr, found->ai_addrlen))
        fail("%s: %s", address, strerror(errno));
    freeaddrinfo(found);
    setsockopt(fd, IPPROTO_TCP, TCP_NODELAY, &yes, sizeof yes);
    return fd;
}

static void *zeros(size_t count, size_t size) {
    void *made = calloc(count, size);
    if (!made)
        fail("out of memory");
    return made;
}

static void open_tree(const char *path) {
    int fd = open(path, O_RDWR);
    off_t bytes = fd < 0 ? -1 : lseek(fd, 0, SEEK_END);
    if (bytes < 0)
        fail("%s: %s", path, strerror(errno));
    if (bytes / 4 < connection_count || bytes / 4 > TREE_MAX)
        fail("the tree needs a key for each connection, and at most %d", TREE_MAX);
    if (kind == CREATE && !visits_each)
        fail("-o create with -f needs -e");
    tree_size = bytes / 4;
    tree_versions = mmap(NULL, bytes, PROT_READ | PROT_WRITE, MAP_SHARED, fd, 0);
    if (tree_versions == MAP_FAILED)
        fail("%s: %s", path, strerror(errno));
    close(fd);
    options.has_tree = true;
    options.fills_tree = kind == CREATE;
    options.key_length = 20, options.parent_length = 10, options.root_length = 5;
}

/* Versions change in memory, so that no page of the file is written during a measurement. */
static void give_keys(struct connection *c) {
    c->key_count = options.keys;
    if (options.has_tree) {
        c->first_key = (uint64_t)tree_size * c->number / connection_count;
        c->key_count = (uint64_t)tree_size * (c->number + 1) / connection_count - c->first_key;
    }
    c->versions = zeros(c->key_count, sizeof *c->versions);
    if (options.has_tree)
        memcpy(c->versions, tree_versions + c->first_key, c->key_count * sizeof *c->versions);
    c->order = visits_each ? zeros(c->key_count, sizeof *c->order) : NULL;
    for (uint32_t key = 0; visits_each && key < c->key_count; key++) { /* Fisher and Yates */
        uint32_t place = draw(c, key + 1);
        c->order[key] = c->order[place];
        c->order[place] = key;
    }
}

static void save_versions(void) {
    for (struct connection *c = connections; c < connections + connection_count; c++)
        memcpy(tree_versions + c->first_key, c->versions, c->key_count * sizeof *c->versions);
}

static void open_connection(struct connection *c, uint32_t number, const char *server) {
    size_t places = options.window > FILL_WINDOW ? options.window : FILL_WINDOW, size = 4;
    while (size < 4 * places) /* an operation may need two replies */
        size *= 2;
    c->number = number;
    c->place_count = places;
    c->random = 0x9E3779B97F4A7C15ULL * (number + 1) ^ now_ns(); /* other keys in each run */
    c->operations = zeros(places, sizeof *c->operations);
    c->idle = zeros(places, sizeof *c->idle);
    c->unsure = zeros(places, sizeof *c->unsure);
    give_keys(c);
    c->queue.items = zeros(size, sizeof *c->queue.items);
    c->queue.mask = size - 1;
    for (size_t place = 0; place < FILL_WINDOW; place++)
        c->idle[c->idle_count++] = &c->operations[place];
    c->fd = dial(server);
    protocol->greet(c);
}

/* While filling there are FILL_WINDOW places, then those that were asked for. */
static void give_places(struct connection *c) {
    for (c->idle_count = 0; c->idle_count < options.window; c->idle_count++)
        c->idle[c->idle_count] = &c->operations[c->idle_count];
}

/* ---- the loop ------------------------------------------------------------------------------- */

static int timer_fd;

/* Send what a fixed rate makes due, and wake up for the next. */
static void keep_pace(void) {
    static uint64_t turn;
    int64_t due;
    while ((due = due_ns(turn)) <= now_ns())
        refill(&connections[turn++ % connection_count]);
    struct itimerspec when = {.it_value = {.tv_sec = due / NS, .tv_nsec = due % NS}};
    timerfd_settime(timer_fd, TFD_TIMER_ABSTIME, &when, NULL);
}

/* Let the sockets that have something have their turn; wait for that until then at most. */
static void step(int64_t until) {
    struct epoll_event events[EVENTS_MAX];
    int64_t left_ms = (until - now_ns()) / 1000000 + 1;
    int count = epoll_wait(epoll_fd, events, EVENTS_MAX, left_ms < 0 ? 0 : left_ms);
    for (int place = 0; place < count; place++) {
        struct connection *c = events[place].data.ptr;
        if (!c)
            continue; /* the timer */
        if (events[place].events & ~EPOLLOUT)
            read_in(c);
        refill(c);
    }
}

/* Keep the load up until then. */
static void load_until(int64_t end) {
    while (now_ns() < end) {
        if (rate > 0)
            keep_pace();
        step(end);
    }
}

/* Wait for all answers; what there is to send while filling is sent meanwhile. */
static void settle(void) {
    answers.last_ns = now_ns();
    while (outstanding) {
        step(answers.last_ns + PATIENCE_SECONDS * NS);
        if (now_ns() - answers.last_ns >= PATIENCE_SECONDS * NS)
            fail("%zu requests, and no answer for %d s", outstanding, PATIENCE_SECONDS);
    }
}

static void begin_phase(int next) {
    phase = next;
    for (unsigned number = 0; number < connection_count; number++)
        refill(&connections[number]);
}

static void close_sessions(void) {
    struct timeval patience = {.tv_sec = 2};
    uint8_t rest[1024];
    for (unsigned number = 0; number < connection_count; number++) {
        protocol->leave(&connections[number]);
        write_out(&connections[number]);
        shutdown(connections[number].fd, SHUT_WR);
    }
    for (unsigned number = 0; number < connection_count; number++) {
        int fd = connections[number].fd;
        setsockopt(fd, SOL_SOCKET, SO_RCVTIMEO, &patience, sizeof patience);
        while (recv(fd, rest, sizeof rest, 0) > 0)
            continue;
        close(fd);
    }
}

static double cpu_seconds(void) {
    struct rusage usage;
    getrusage(RUSAGE_SELF, &usage);
    return usage.ru_utime.tv_sec + usage.ru_stime.tv_sec +
           (usage.ru_utime.tv_usec + usage.ru_stime.tv_usec) / 1e6;
}

/* Load for so long, and print what clients saw. */
static void measure(double seconds, double fill_seconds) {
    int64_t begin = now_ns();
    forget_answers();
    double cpu = cpu_seconds();
    puts("begin");
    fflush(stdout);
    if (visits_each) {
        begin_phase(LOADING);
        settle();
    } else if (seconds > 0) {
        load_until(begin + seconds * NS);
    }
    double spent = (double)(now_ns() - begin) / NS;
    cpu = cpu_seconds() - cpu;
    puts("end");
    printf("{\"ops\": %lu, \"seconds\": %.4f, \"ops_s\": %.1f, ", answers.count, spent,
           answers.count / spent);
    printf("\"p50_ms\": %.4f, \"p90_ms\": %.4f, ", percentile(0.5), percentile(0.9));
    printf("\"p99_ms\": %.4f, \"p999_ms\": %.4f, ", percentile(0.99), percentile(0.999));
    printf("\"max_ms\": %.4f, ", answers.longest_ns / 1e6);
    printf("\"silence_ms\": %.4f, ", answers.silence_ns / 1e6);
    printf("\"gaps\": [");
    for (unsigned gap = 0; gap < answers.gap_count; gap++)
        printf("%s[%.6f, %.6f]", gap ? ", " : "", answers.gaps[gap][0] / 1e9,
               answers.gaps[gap][1] / 1e9);
    printf("], ");
    printf("\"fill_seconds\": %.4f, \"client_cpu\": %.4f}\n", fill_seconds, cpu / spent);
    fflush(stdout);
}

static void run(double warmup, double seconds, unsigned measurements) {
    int64_t started = now_ns();
    begin_phase(FILLING);
    settle();
    int64_t begin = now_ns();
    double fill_seconds = (double)(begin - started) / NS;
    for (unsigned number = 0; number < connection_count; number++) {
        give_places(&connections[number]);
        connections[number].turn = number;
    }
    schedule_ns = begin;
    if (seconds > 0 && !visits_each) {
        begin_phase(LOADING);
        load_until(begin + warmup * NS);
    }
    while (measurements--)
        measure(seconds, fill_seconds);
    phase = DRAINING; /* what is on its way must be answered rightly too */
    settle();
    if (options.has_tree)
        save_versions();
    close_sessions();
}

/* ---- the command line ----------------------------------------------------------------------- */

static void choose_kind(const char *name) {
    static const char *const names[] = {"create", "set", "get", "linear-get", "ping"};
    for (int number = CREATE; number <= PING; number++)
        if (!strcmp(name, names[number])) {
            kind = number;
            return;
        }
    fail("-o takes create, set, get, linear-get or ping, not %s", name);
}

static void choose_protocol(const char *name) {
    static const struct protocol *const known[] = {&zookeeper, &redis, &etcd};
    for (int number = 0; number < 3; number++)
        if (!strcmp(name, known[number]->name)) {
            protocol = known[number];
            return;
        }
    fail("-p takes zookeeper, redis or etcd, not %s", name);
}

/* Half of it does not compress and half does, as with most of what applications store. */
static uint8_t *make_value(size_t length) {
    static const char text[] = "{\"host\":\"10.1.2.3\",\"port\":8080,\"state\":\"ready\"}";
    uint8_t *made = zeros(length + 8, 1);
    uint64_t random = 42;
    for (size_t at = 0; at < length; at++) {
        random = random * 6364136223846793005ULL + 1442695040888963407ULL;
        made[at] = at < length / 2 ? random >> 56 : (uint8_t)text[at % (sizeof text - 1)];
    }
    return made;
}

int main(int argc, char **argv) {
    double seconds = 5, warmup = 1;
    char *list = NULL, *tree = NULL, *servers[64], run_name[9];
    unsigned server_count = 0, measurements = 1;
    for (int option; (option = getopt(argc, argv, "p:s:n:w:t:u:m:S:k:o:R:r:T:f:el:d")) != -1;) {
        switch (option) {
        case 'p': choose_protocol(optarg); break;
        case 's': list = optarg; break;
        case 'n': connection_count = atoi(optarg); break;
        case 'w': options.window = atoi(optarg); break;
        case 't': seconds = atof(optarg); break;
        case 'u': warmup = atof(optarg); break;
        case 'm': measurements = atoi(optarg); break;
        case 'S': options.value_bytes = atoi(optarg); break;
        case 'k': options.keys = atoi(optarg); break;
        case 'o': choose_kind(optarg); break;
        case 'R': read_percent = atoi(optarg); break;
        case 'T': options.timeout_ms = atoi(optarg); break;
        case 'r': rate = atof(optarg); break;
        case 'f': tree = optarg; break;
        case 'e': visits_each = true; break;
        case 'l': visits_max = atoi(optarg); break;
        case 'd': dates_values = true; break;
        default: fail("what it takes stands at the head of load.c");
        }
    }
    if (!list || !connection_count || !options.window || !options.keys || options.value_bytes < 8)
        fail("needs -s, and at least 1 for -n, -w and -k, and 8 for -S");
    if (visits_each && (!tree || rate > 0))
        fail("-e needs -f, and takes no -r");
    if (tree)
        open_tree(tree);
    for (char *item = strtok(list, ","); item && server_count < 64; item = strtok(NULL, ","))
        servers[server_count++] = item;
    snprintf(run_name, sizeof run_name, "%08x", (unsigned)(now_ns() / 1000 ^ getpid() << 16));
    options.run = run_name;
    options.address = servers[0];
    value = make_value(options.value_bytes);
    struct rlimit files;
    getrlimit(RLIMIT_NOFILE, &files);
    files.rlim_cur = files.rlim_max;
    setrlimit(RLIMIT_NOFILE, &files);

    epoll_fd = epoll_create1(EPOLL_CLOEXEC);
    timer_fd = timerfd_create(CLOCK_MONOTONIC, TFD_NONBLOCK | TFD_CLOEXEC);
    struct epoll_event timer = {.events = EPOLLIN, .data.ptr = NULL};
    epoll_ctl(epoll_fd, EPOLL_CTL_ADD, timer_fd, &timer);
    connections = zeros(connection_count, sizeof *connections);
    for (unsigned number = 0; number < connection_count; number++) {
        struct connection *c = &connections[number];
        open_connection(c, number, servers[number % server_count]);
        fcntl(c->fd, F_SETFL, O_NONBLOCK);
        watch(c, EPOLL_CTL_ADD);
    }
    run(warmup, seconds, measurements);
    return 0;
}
