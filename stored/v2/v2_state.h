/*
 * The store of API 2 as bytes: for checkpoints, and for a member that is sent the whole state. A head
 * first, then parts of any size, which are read again in the same order.
 */
#ifndef CONCLAVE_STORED_V2_STATE_H
#define CONCLAVE_STORED_V2_STATE_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>
#include "lib/util/buf.h"
#include "stored/v2/v2_store.h"
#include "stored/v2/v2_walk.h"

/* The store as of v2_state_begin, while entries go on changing it. Parts may be made on another thread
 * meanwhile, one at a time: nothing that they read changes, and they count no references. */
struct v2_state {
    struct v2_walk walk;
    struct v2_history history;
    struct v2_garbage *garbage;
    struct buf auth; /* its users and roles */
    size_t event_at;
    uint64_t index, node_count;
    bool begun, migrated, json_off, has_auth, omits_leases, nodes_done, mark_done;
};
void v2_state_begin(struct v2_state *w, struct v2_store *s);
void v2_state_fini(struct v2_state *w); /* also when it is all zero, and twice */
/* Nobody ever wrote by API 2: there is nothing to say. */
bool v2_state_is_blank(const struct v2_state *w);
/* Nor is there a write, or a user: all it may say is that the cluster may write. */
bool v2_state_is_unused(const struct v2_state *w);
/* Leaves out what healthy members can differ in (v2_store_begin). The bytes are then only fit for a hash. */
void v2_state_omit_unsettled(struct v2_state *w);
void v2_state_head(const struct v2_state *w, struct buf *b);
/* Appends about max_bytes. False: there was nothing left. */
bool v2_state_next(struct v2_state *w, size_t max_bytes, struct buf *b);
/* From the first part again. Equal calls of v2_state_next give equal parts. */
void v2_state_rewind(struct v2_state *w);

/* The same of a tree that comes from elsewhere: a head without users and events, and one node after the other as
 * v2_walk meets them, `depth` from 1. */
void v2_state_put_head(uint64_t index, uint64_t node_count, struct buf *b);
void v2_state_put_node(const struct v2_node *n, size_t depth, struct buf *b);

/* Fills a store that is new. -EBADMSG. */
struct v2_loader;
struct v2_loader *v2_loader_new(struct v2_store *s);
void v2_loader_free(struct v2_loader *l); /* NULL is fine */
int v2_loader_head(struct v2_loader *l, struct bytes head);
int v2_loader_part(struct v2_loader *l, struct bytes part);
bool v2_loader_is_done(const struct v2_loader *l); /* all that the head announced is there */

#endif
