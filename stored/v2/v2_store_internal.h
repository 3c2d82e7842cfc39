/*
 * What the files that implement v2_store.h share.
 */
#ifndef CONCLAVE_STORED_V2_V2_STORE_INTERNAL_H
#define CONCLAVE_STORED_V2_V2_STORE_INTERNAL_H

#include "stored/v2/v2_store.h"

enum op { OP_WRITE = 1, OP_EXPIRE = 2, OP_BEGIN = 3, OP_AUTH = 4, OP_GO_ON = 5, OP_FORGET = 6 };

/* The directories above a node, all of them owned. */
struct trail {
    struct v2_node *dirs[PROTO_V2_DEPTH_MAX + 1];
    size_t count;
    struct bytes name; /* of the node */
};

struct sums {
    uint64_t count, bytes, timed;
};

static inline struct sums sums_of(const struct v2_node *n)
{
    struct sums sums = {1, v2_node_bytes(n), n->expiry != NULL};

    if (n->is_dir) {
        sums.count += n->children.count;
        sums.bytes += n->children.bytes;
        sums.timed += n->children.timed;
    }
    return sums;
}

static const struct sums nothing;

/* v2_store.c */
void v2_store_account(struct trail *t, const struct sums *gone, const struct sums *come);
void v2_store_add_node(struct v2_store *s, struct trail *t, struct v2_node *n);
void v2_store_walk(struct v2_store *s, struct bytes path, uint64_t make_index, struct trail *ret);
void v2_store_end_lease(struct v2_store *s, int64_t id);
void v2_store_end_leases_below(struct v2_store *s, const struct v2_node *n);
void v2_store_grant_lease(struct v2_store *s, struct bytes path, int64_t id, uint64_t ttl_s);
struct v2_node *v2_store_face_of(struct v2_node *n, struct v2_garbage *g);
const struct v2_event *v2_store_note_event(struct v2_store *s, enum v2_action action,
                                           struct bytes path, uint64_t created,
                                           struct v2_node *node, struct v2_node *prev,
                                           bool is_refresh, const struct v2_node *removed);

/* Replaces the history with events that nobody is told of. `path` is a file in the root. */
void v2_store_fill_history(struct v2_store *s, struct bytes path);

/* v2_store_write.c */
const struct v2_event *v2_store_remove_node(struct v2_store *s, enum v2_action action,
                                            struct bytes path, struct v2_node *old);

#endif
