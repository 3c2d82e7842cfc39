/*
 * Feeds committed entries to stored, and knows how far stored has executed them and made them
 * durable. A configuration entry changes the membership and the core when stored reports it executed,
 * not when it is delivered. It also reports which entries on their way to stored affect authentication.
 */
#ifndef CONCLAVE_RAFTD_KEYSPACE_FEED_H
#define CONCLAVE_RAFTD_KEYSPACE_FEED_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

struct consensus;
struct contacts;
struct feed;
struct hashes;
struct proto_applied;
struct proto_hello;
struct proto_payload;
struct proto_snap_meta;
struct raft_entry;
struct raft_msg;
struct raftd_self;
struct membership;
struct stored_link;

/* Sees each entry as it is delivered. `payload` is all zero if the entry has none that can be
 * read. A frame to stored is open meanwhile, so the observer must not send to stored. */
struct feed_observer {
    void (*on_entry)(void *user, const struct raft_entry *e, const struct proto_payload *payload);
    void *user;
};

struct feed_args {
    const struct raftd_self *self;
    struct consensus *consensus;
    struct stored_link *stored;
    struct membership *membership;
    struct contacts *contacts;
    struct hashes *hashes;
};

struct feed *feed_new(const struct feed_args *args);
void feed_free(struct feed *f);

/* Sees a peer's message before the core does, to know when entries were committed. */
void feed_on_message(struct feed *f, const struct raft_msg *m);
/* Takes the committed entries of every ready, also if there are none. */
void feed_deliver(struct feed *f, struct raft_entry *const *entries, size_t count,
                  const struct feed_observer *observer);
/* Goes on from the HELLO of a new link. Returns 0, -ENODATA if the log no longer reaches back
 * that far, -ESTALE if the keyspace has other members than the core,
 * or another negative errno if keyspace and log contradict each other. */
int feed_resume(struct feed *f, const struct proto_hello *hello);
/* Goes on from a snapshot that stored has activated. */
void feed_on_snapshot(struct feed *f, const struct proto_snap_meta *meta);
/* Takes stored's APPLIED. Returns 1 if a membership change was executed, else 0, or -EBADMSG. */
int feed_on_applied(struct feed *f, const struct proto_applied *a);

/* Takes a committed index. No entry between the result and that index changes users or roles, or is
 * a logout. This also covers the entries that wait for this member's disk. */
uint64_t feed_auth_index(struct feed *f, uint64_t index);
/* Whether the log has an AUTH_ENABLE that stored has not applied. The others may have committed it
 * without this member's knowledge, so entries that are not committed count too. An entry that is only
 * on disk may be one as well. */
bool feed_enables_auth(struct feed *f);
uint64_t feed_applied_index(const struct feed *f);
uint64_t feed_durable_index(const struct feed *f);
uint64_t feed_keyspace_bytes(const struct feed *f);
/* Whether stored is so far behind the commit index that proposals have to wait. */
bool feed_is_congested(const struct feed *f);
/* Whether this process has delivered an ETCD_VERSION entry. */
bool feed_saw_etcd_version(const struct feed *f);
/* The index of a RECOVERY entry of this member that this process has delivered, or 0. */
uint64_t feed_recovery_index(const struct feed *f);
/* The number of delivered entries whose payload could not be read. */
uint64_t feed_malformed_count(const struct feed *f);

#endif
