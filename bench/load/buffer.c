/* Buffers that grow, queues that do not. */
#include "load.h"

#include <stdlib.h>
#include <string.h>

uint8_t *reserve(struct buffer *b, size_t length) {
    if (b->taken == b->length)
        b->taken = b->length = 0;
    if (b->length + length > b->capacity) {
        if (unread(b))
            memmove(b->bytes, b->bytes + b->taken, unread(b));
        b->length -= b->taken;
        b->taken = 0;
        while (b->length + length > b->capacity)
            b->capacity = b->capacity ? 2 * b->capacity : 1024;
        b->bytes = realloc(b->bytes, b->capacity);
        if (!b->bytes)
            fail("out of memory");
    }
    return b->bytes + b->length;
}

void append(struct buffer *b, const void *bytes, size_t length) {
    uint8_t *end = reserve(b, length);
    if (length)
        memcpy(end, bytes, length);
    b->length += length;
}

void push(struct queue *q, struct operation *operation) {
    q->items[q->tail++ & q->mask] = operation;
}

struct operation *pop(struct queue *q) {
    if (q->head == q->tail)
        fail("an answer to nothing");
    return q->items[q->head++ & q->mask];
}
