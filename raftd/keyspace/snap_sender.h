/*
 * Relays the leader's keyspace from its stored to a follower that the log no longer reaches. One
 * transfer runs at a time, and the others wait. All wait while the keyspace has a difference (differences.h).
 *
 * Functions with an int result return 0, or -EBADMSG if the frame is malformed.
 */
#ifndef CONCLAVE_RAFTD_KEYSPACE_SNAP_SENDER_H
#define CONCLAVE_RAFTD_KEYSPACE_SNAP_SENDER_H

#include <stdint.h>
#include "lib/util/bytes.h"
#include "raftd/peer/peer_msg.h"

struct consensus;
struct differences;
struct feed;
struct ipc_frame;
struct peers;
struct raftd_self;
struct snap_sender;
struct stored_link;
struct transfers;

struct snap_sender_args {
    const struct raftd_self *self;
    struct consensus *consensus;
    struct peers *peers;
    struct stored_link *stored;
    const struct feed *feed;
    struct transfers *transfers;
    const struct differences *differences;
    enum peer_comparison (*get_comparison)(void *user); /* of this member's keyspace */
    void *user;
};

struct snap_sender *snap_sender_new(const struct snap_sender_args *args);
void snap_sender_free(struct snap_sender *s);
/* Queues a transfer. The core is told of its end, whatever the outcome. */
void snap_sender_add(struct snap_sender *s, uint64_t peer_id);
/* Queues a transfer to a member under repair, unless it has one. This member need not lead. */
void snap_sender_add_fetched(struct snap_sender *s, uint64_t peer_id);
uint64_t snap_sender_sent_count(const struct snap_sender *s);

struct snap_progress {
    uint64_t index; /* The member will need the entries after it, or a later one. 0: no transfer. */
    uint64_t sent_bytes, total_bytes; /* The total is an estimate. */
};
/* Of the transfer that the core has requested for that member, once it has begun. */
struct snap_progress snap_sender_progress(struct snap_sender *s, uint64_t peer_id);

/* Frames from stored. A SNAP_CANCEL that names another transfer is ignored. */
int snap_sender_on_meta(struct snap_sender *s, const struct ipc_frame *f);
void snap_sender_on_chunk(struct snap_sender *s, const struct ipc_frame *f);
void snap_sender_on_cancel(struct snap_sender *s, const struct ipc_frame *f);

/* Frames from the follower. */
int snap_sender_on_ack(struct snap_sender *s, uint64_t from, struct bytes body);
int snap_sender_on_end(struct snap_sender *s, uint64_t from, struct bytes body);

void snap_sender_on_peer_down(struct snap_sender *s, uint64_t peer_id);
void snap_sender_on_peer_gone(struct snap_sender *s, uint64_t peer_id);
void snap_sender_on_stored_down(struct snap_sender *s);
void snap_sender_on_role_changed(struct snap_sender *s);
void snap_sender_tick(struct snap_sender *s);

#endif
