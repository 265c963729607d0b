/* Shared by the load generator's loop (load.c) and its protocols (zookeeper.c, redis.c, etcd.c).
 *
 * The loop knows when an operation is due, how long it took and how to move bytes. A protocol knows
 * how an operation looks on the wire and what a right reply is; a wrong one ends the program.
 */
#ifndef LOAD_H
#define LOAD_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

enum { FILL_WINDOW = 32 }; /* requests outstanding while the keys are filled in */

enum kind { CREATE, SET, GET, LINEAR_GET, PING };

/* Bytes that grow at the end. Those before `taken` are done with. */
struct buffer {
    uint8_t *bytes;
    size_t taken, length, capacity;
};

/* One request on its way. */
struct operation {
    int64_t due_ns; /* when it was sent; at a fixed rate, when it ought to have been */
    enum kind kind;
    uint32_t key;     /* number of the key, from 0 */
    uint32_t version; /* the last one that this connection gave the key */
    uint32_t id;      /* the protocol's own: xid, stream */
    int64_t floor;    /* the highest zxid or revision seen when it was sent */
    struct buffer reply; /* for a protocol whose replies come in chunks */
};

/* Operations in the order in which their replies must come. */
struct queue {
    struct operation **items;
    size_t head, tail, mask; /* head: next out; both only rise */
};

struct connection {
    int fd;
    uint32_t number;
    bool waits_to_write;
    struct buffer in, out;
    struct operation *operations, **idle; /* those there are, and those free to use */
    size_t place_count, idle_count;
    struct queue queue;
    uint32_t created;   /* keys whose creation was sent */
    uint32_t first_key, key_count; /* its share of the tree; without one, 0 and -k */
    uint32_t *versions; /* of each of these keys */
    uint32_t *order, visited; /* with -e: its keys in the order of their turns; how many had it */
    uint64_t random;
    uint64_t turn; /* at a fixed rate: the place of its next operation in the schedule */
    /* the protocol's own */
    bool is_greeted;
    uint32_t next_id, expected_id;
    uint32_t parents;                  /* zookeeper: creations sent with the greeting */
    int64_t newest;                    /* the highest zxid or revision seen */
    size_t unreported;                 /* etcd: bytes read that it does not know of */
    struct operation **unsure;         /* redis: done on the primary, not yet on a replica */
    size_t unsure_count, writes_started; /* the latter: since the last flush */
};

struct options {
    const char *address; /* HOST:PORT of the first server, for protocols that repeat it */
    const char *run;     /* a prefix that no other run uses, for names */
    uint32_t value_bytes;
    uint32_t window;
    uint32_t keys;
    uint32_t timeout_ms; /* of a session */
    uint32_t key_length, parent_length, root_length; /* of a name, and up to its slashes */
    bool has_tree, fills_tree;                       /* -f; and with -o create */
};

extern struct options options;
extern uint8_t *value; /* value_bytes of it */

struct protocol {
    const char *name;
    void (*greet)(struct connection *);                       /* what goes first */
    void (*request)(struct connection *, struct operation *); /* append it to `out` */
    void (*flush)(struct connection *);                       /* all of this write is in `out` */
    void (*replies)(struct connection *);                     /* take whole replies from `in` */
    void (*leave)(struct connection *);                       /* append a farewell, or nothing */
};

extern const struct protocol zookeeper, redis, etcd;

/* The operation's reply came and was right. */
void answered(struct connection *, struct operation *);

/* Print what is wrong and end the program. */
_Noreturn void fail(const char *format, ...) __attribute__((format(printf, 1, 2)));

enum { KEY_LENGTH_MAX = 33, KEYS_PER_PARENT = 1000 };

/* Write the name of a connection's key: "/load-RRRRRRRR/c00012/k0000000042", or in the tree
 * "/keys/0012/k00012042". */
void key_name(uint8_t *to, const struct connection *, uint32_t key);

/* What was answered since `forget_answers` (latency.c). */
enum { GAP_NS = 10000000, GAPS_MAX = 64 };
struct answers {
    uint64_t count;
    int64_t longest_ns, last_ns; /* the longest latency; when the last answer came */
    int64_t silence_ns;          /* the longest time without any */
    int64_t gaps[GAPS_MAX][2];   /* begin and end of the longest such times of at least GAP_NS */
    unsigned gap_count;
};
extern struct answers answers;
void count_answer(int64_t due_ns, int64_t now);
void forget_answers(void);
double percentile(double share); /* in ms: what so many of all answers do not exceed */

/* Bytes and queues (buffer.c). `reserve` makes room at the end and returns where it begins. */
uint8_t *reserve(struct buffer *, size_t length);
void append(struct buffer *, const void *bytes, size_t length);
void push(struct queue *, struct operation *);
struct operation *pop(struct queue *); /* fails if nothing was asked */

static inline size_t unread(const struct buffer *b) { return b->length - b->taken; }

/* Numbers in network order. */
static inline uint8_t *put32(uint8_t *to, uint32_t n) {
    to[0] = n >> 24, to[1] = n >> 16, to[2] = n >> 8, to[3] = n;
    return to + 4;
}
static inline uint32_t get32(const uint8_t *from) {
    return (uint32_t)from[0] << 24 | (uint32_t)from[1] << 16 | (uint32_t)from[2] << 8 | from[3];
}
static inline uint8_t *put64(uint8_t *to, uint64_t n) { return put32(put32(to, n >> 32), n); }
static inline uint64_t get64(const uint8_t *from) {
    return (uint64_t)get32(from) << 32 | get32(from + 4);
}

#endif
