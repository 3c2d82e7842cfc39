/*
 * Enforces the model of raftd/identity/README.md: which WAL this member may open, which peers are of its
 * incarnation, and whether force-new-cluster acts. This object alone changes member/identity.
 *
 * Writes block. They happen during a start, or once in the life of a directory.
 */
#ifndef CONCLAVE_RAFTD_IDENTITY_IDENTITY_H
#define CONCLAVE_RAFTD_IDENTITY_IDENTITY_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

struct identity;
struct peer_introduction;
struct raftd_self;
struct wal;

/* Reads the record, and ends the process if the WAL in `wal_dir` is not this keyspace's. The
 * arguments are borrowed. */
struct identity *identity_open(const struct raftd_self *self, const char *member_dir,
                               const char *wal_dir);
void identity_free(struct identity *id);

/* ---- the WAL ---- */

/* The member has run before. `wal` is NULL if it is lost. */
void identity_resume(struct identity *id, uint64_t cluster_id, uint64_t member_id,
                     const struct wal *wal);
/* The member is about to create its first WAL, in the incarnation of the member `sponsor` that it
 * joins, or with 0 in a new cluster. */
void identity_begin(struct identity *id, uint64_t sponsor);
/* Before identity_begin: the sponsor's table lists this member as removed. After a restore or a
 * forced start it may be a former peer, and is treated as one. */
void identity_note_removed(struct identity *id, uint64_t sponsor, uint64_t member_id);
/* The WAL is about to be replaced. Whichever is opened next is the keyspace's. */
void identity_release_log(struct identity *id);
void identity_bind_log(struct identity *id, const struct wal *wal);
/* Whether a restore made this member's WAL. */
bool identity_is_restored(const struct identity *id);
/* Whether this very member has begun its incarnation with a forced start. Those that join have not. */
bool identity_is_rescued_member(const struct identity *id);
/* Whether it was converted from etcd's. */
bool identity_is_migrated(const struct identity *id);
/* Whether this member is in a restored or rescued cluster. */
bool identity_is_in_later_incarnation(const struct identity *id);
/* Whether the record belongs to a WAL, which may be gone. */
bool identity_names_log(const struct identity *id);
/* The member whose cluster this process has joined, or 0. */
uint64_t identity_sponsor(const struct identity *id);

/* ---- force-new-cluster ---- */

/* Whether this process has yet to make the member the only one of a new incarnation. */
bool identity_is_forcing(const struct identity *id);
/* These two enclose the change of the WAL. A start after a crash between them completes it. */
void identity_begin_force(struct identity *id, const uint64_t *former_peers, size_t count);
void identity_end_force(struct identity *id);
/* Whether a forced start has left this member behind. It is neither dialled nor heard, which also
 * protects peers of a release that does not know incarnations. */
bool identity_is_former_peer(const struct identity *id, uint64_t member_id);

/* ---- peers ---- */

uint64_t identity_incarnation(const struct identity *id);
/* Whether any member has begun it with a forced start, under a release after 0.3.0. */
bool incarnation_began_with_rescue(uint64_t incarnation);
bool identity_has_incarnation(const struct identity *id); /* false before its first WAL */
/* What anybody may be told of a WAL number, since that of a repaired WAL is its secret salt. 0 stays 0. */
uint64_t identity_log_digest(uint64_t log);

/* What this member knows of a peer. */
struct identity_peer {
    uint64_t id;
    bool is_member; /* in this member's table, and not removed */
    uint64_t log;   /* the WAL by which it is known, or 0 */
};

/* Fills in what a caller is told. Returns false before this member has an incarnation. */
bool identity_introduce(const struct identity *id, const struct identity_peer *caller,
                        struct peer_introduction *ret);
/* Judges a dialled member of this cluster, and logs a refusal once. */
bool identity_accepts(struct identity *id, const struct identity_peer *peer,
                      const struct peer_introduction *theirs);
/* For a member without a WAL: whether a dialled member is of a restored or rescued cluster. */
bool identity_has_met_later_incarnation(const struct identity *id);
/* Likewise: whether that member had a WAL when it was dialled. */
bool identity_peer_has_log(const struct identity *id, uint64_t member_id);
/* For a member without a WAL: the incarnation that another member has named, or 0. */
uint64_t identity_incarnation_of(const struct identity *id, uint64_t member_id);

#endif
