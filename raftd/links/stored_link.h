/*
 * The link to this member's stored. It counts as up only after its owner has accepted stored's
 * HELLO, so no other object hears from a stored whose keyspace does not fit the log.
 */
#ifndef CONCLAVE_RAFTD_LINKS_STORED_LINK_H
#define CONCLAVE_RAFTD_LINKS_STORED_LINK_H

#include <stdbool.h>
#include <stdint.h>
#include "lib/util/bytes.h"

struct buf;
struct ipc_frame;
struct proto_hello;
struct raftd_self;
struct stored_link;

struct stored_link_ops {
    /* The link stays silent unless this calls stored_link_accept. `hello` is borrowed. */
    void (*on_hello)(void *user, const struct proto_hello *hello);
    void (*on_down)(void *user);
    void (*on_frame)(void *user, const struct ipc_frame *f);
    void (*on_writable)(void *user);
};

struct stored_link_args {
    const struct raftd_self *self;
    const struct stored_link_ops *ops;
    void *user;
};

struct stored_link *stored_link_new(const struct stored_link_args *args);
void stored_link_free(struct stored_link *l);
/* Begins to listen. The member's ids must be known. */
void stored_link_start(struct stored_link *l);
void stored_link_accept(struct stored_link *l);
/* Accepts a stored without a keyspace. It only receives one, and does not count as up. */
void stored_link_accept_repair(struct stored_link *l);
bool stored_link_is_repairing(const struct stored_link *l);
bool stored_link_is_up(const struct stored_link *l);

/* These four behave as their namesakes in lib/ipc/ipc.h. */
struct buf *stored_link_begin(struct stored_link *l, uint16_t type, uint64_t id);
void stored_link_end(struct stored_link *l);
bool stored_link_send(struct stored_link *l, uint16_t type, uint64_t id, struct bytes body);
bool stored_link_writable(struct stored_link *l);

#endif
