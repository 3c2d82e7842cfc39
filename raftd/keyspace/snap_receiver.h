/*
 * Relays a keyspace from the leader to this member's stored, and has stored activate it once the
 * core has accepted it.
 *
 * Functions with an int result return 0, or -EBADMSG if the frame is malformed.
 */
#ifndef CONCLAVE_RAFTD_KEYSPACE_SNAP_RECEIVER_H
#define CONCLAVE_RAFTD_KEYSPACE_SNAP_RECEIVER_H

#include <stdbool.h>
#include <stdint.h>
#include "lib/util/bytes.h"
#include "raftd/peer/peer_msg.h"

struct consensus;
struct differences;
struct disk;
struct feed;
struct forks;
struct hashes;
struct ipc_frame;
struct peers;
struct raft_snapshot;
struct raftd_members;
struct raftd_self;
struct revocations;
struct snap_receiver;
struct stored_link;
struct transfers;

struct snap_receiver_args {
    const struct raftd_self *self;
    struct consensus *consensus;
    struct disk *disk;
    struct peers *peers;
    struct stored_link *stored;
    struct feed *feed;
    struct transfers *transfers;
    struct differences *differences;
    struct hashes *hashes;
    struct forks *forks;
    struct revocations *revocations;
    const struct raftd_members *members;
    /* Called before a keyspace can be activated. A negative errno drops it. */
    int (*on_staged)(void *user, enum peer_comparison senders, uint64_t index);
    /* Whether the keyspace at the start may be the only right one (upkeep/comparison.h). */
    bool (*began_with_original)(void *user);
    void *user;
};

struct snap_receiver *snap_receiver_new(const struct snap_receiver_args *args);
void snap_receiver_free(struct snap_receiver *in);
uint64_t snap_receiver_received_count(const struct snap_receiver *in);

/* Frames from the leader. A transfer that begins before the core has started is refused. */
int snap_receiver_on_meta(struct snap_receiver *in, uint64_t from, struct bytes body);
void snap_receiver_on_chunk(struct snap_receiver *in, uint64_t from, struct bytes body);
void snap_receiver_on_peer_cancel(struct snap_receiver *in, uint64_t from, struct bytes body);

/* Frames from stored. A SNAP_CANCEL that names another transfer is ignored. */
int snap_receiver_on_ack(struct snap_receiver *in, const struct ipc_frame *f);
void snap_receiver_on_stored_cancel(struct snap_receiver *in, const struct ipc_frame *f);
int snap_receiver_on_staged(struct snap_receiver *in, const struct ipc_frame *f);
/* Returns true if the snapshot is now active, so that its marker may be written. */
bool snap_receiver_on_done(struct snap_receiver *in, const struct ipc_frame *f);

/* Has stored activate the snapshot that the core accepted. It may be called repeatedly. */
void snap_receiver_activate(struct snap_receiver *in, const struct raft_snapshot *s);
/* Drops a staged snapshot that the core did not accept. All readies must have been taken. */
void snap_receiver_settle(struct snap_receiver *in);
/* The sender of the keyspace that is on its way or staged; 0: none. */
uint64_t snap_receiver_source(const struct snap_receiver *in);
/* Whether a keyspace that this member has asked for is still arriving. */
bool snap_receiver_is_fetching(const struct snap_receiver *in);
/* How much of a keyspace of that size has yet to arrive. */
uint64_t snap_receiver_missing_bytes(const struct snap_receiver *in, uint64_t total_bytes);
/* Whether the active or staged keyspace was received while the running process of that member led. */
bool snap_receiver_has_keyspace_of(const struct snap_receiver *in, uint64_t id);
/* A member under repair holds such a snapshot instead. Returns its index, or 0. */
uint64_t snap_receiver_held_index(const struct snap_receiver *in);
/* Activates or drops the held snapshot. */
void snap_receiver_release(struct snap_receiver *in, bool use);
void snap_receiver_on_peer_up(struct snap_receiver *in, uint64_t peer_id);
void snap_receiver_on_peer_down(struct snap_receiver *in, uint64_t peer_id);
void snap_receiver_on_peer_gone(struct snap_receiver *in, uint64_t peer_id);
void snap_receiver_on_stored_down(struct snap_receiver *in);
void snap_receiver_tick(struct snap_receiver *in);

#endif
