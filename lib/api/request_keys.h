/*
 * The keys that a v3 request names, found in its protobuf message without allocating. Fields count
 * as they do for stored: the last one wins. Malformed input ends the walk of its message.
 */
#ifndef CONCLAVE_API_REQUEST_KEYS_H
#define CONCLAVE_API_REQUEST_KEYS_H

#include <stdbool.h>
#include <stdint.h>
#include "lib/api/methods.h"

enum request_key_use {
    REQUEST_KEY_READ, /* a range, a comparison, a watch, or the name of an election that is read */
    REQUEST_KEY_PUT,
    REQUEST_KEY_DELETE,
    REQUEST_KEY_LOCK, /* the name of a lock or election; the caller's key goes below "NAME/" */
};

struct request_key {
    enum request_key_use use;
    struct bytes key, range_end; /* borrowed from the message */
    int64_t lease;               /* of a put or a lock; 0: none */
    bool keeps_lease;            /* a put with ignore_lease */
    bool keeps_value;            /* a put with ignore_value */
    bool is_comparison;
};

enum request_branches { REQUEST_SUCCESS = 1, REQUEST_FAILURE = 2, REQUEST_BOTH = 3 };

struct request_key_visitor {
    bool (*visit)(void *user, const struct request_key *key); /* false ends the walk */
    /* Asked at the start of each transaction, nested ones too. NULL: both branches. */
    enum request_branches (*choose)(void *user);
    void *user;
};

/* Visits the keys in the order of the message. For Watch, `message` is one message of the stream.
 * Methods without keys, and the permissions of roles, have none. */
void request_keys_walk(const struct etcd_method *method, struct bytes message,
                       const struct request_key_visitor *visitor);
/* The first key that a request may write, or else its first key. Empty if it has none. */
struct request_key request_keys_main(const struct etcd_method *method, struct bytes message);

#endif
