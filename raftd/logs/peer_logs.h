/*
 * Decides whose messages count, by the log that each member is known by (README.md). This is the
 * object that the rest of raftd asks; it owns the notes and the judgement of the own log.
 *
 * Functions that take a frame return 0, or -EBADMSG if the frame is malformed.
 */
#ifndef CONCLAVE_RAFTD_LOGS_PEER_LOGS_H
#define CONCLAVE_RAFTD_LOGS_PEER_LOGS_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>
#include "raftd/peer/peers.h"

struct consensus;
struct disk;
struct forks;
struct log_claim;
struct peer_logs;
struct raftd_members;
struct raftd_self;

struct peer_logs_args {
    const struct raftd_self *self;
    const struct consensus *consensus;
    struct disk *disk;
    struct forks *forks;
    struct peers *peers;
    const struct raftd_members *members;
};

struct peer_logs *peer_logs_new(const struct peer_logs_args *args);
void peer_logs_free(struct peer_logs *l);
/* To be called when this member's log is open. */
void peer_logs_start(struct peer_logs *l);
/* To be called when the member table is loaded. */
void peer_logs_on_members(struct peer_logs *l);

void peer_logs_on_up(struct peer_logs *l, uint64_t id);
/* Tells a member how far this log is durable. To be called before each Raft message to it, with
 * the lane of that message. */
void peer_logs_tell(struct peer_logs *l, uint64_t id, enum peer_lane lane);
int peer_logs_on_logs(struct peer_logs *l, const struct peer_header *h, const struct peer_frame *f);
int peer_logs_on_durable(struct peer_logs *l, const struct peer_header *h,
                         const struct peer_frame *f);

/* Gives the cluster its marks, if this member has a leader and knows none. */
void peer_logs_make_marks(struct peer_logs *l);

/* The queries below may be made before peer_logs_start too, and on a member that has no log. */

/* Whether this member's own log is refused. The member then takes no part, and ends soon. */
bool peer_logs_is_out(const struct peer_logs *l);
/* Whether another member knew of a log of this member before peer_logs_start. */
bool peer_logs_had_log(const struct peer_logs *l);
/* The best of those notes; all zero if there is none. */
const struct log_claim *peer_logs_former(const struct peer_logs *l);
/* Another member's newest claim before peer_logs_start, which has not been judged; or NULL. */
const struct log_claim *peer_logs_early_claim(const struct peer_logs *l, uint64_t id);
/* A process says that it has lost the member's log. Returns false unless it is the one at the
 * member's URLs. The member is then refused until its next claim, and is sent the notes. */
bool peer_logs_on_lost(struct peer_logs *l, uint64_t id, uint64_t process, uint64_t connection);
/* The log by which a member is known, or 0. */
uint64_t peer_logs_known_log(const struct peer_logs *l, uint64_t id);
/* Whether this member knows no log of any member, as before its first contact. */
bool peer_logs_knows_none(const struct peer_logs *l);
/* Fills `ret` with marks of the cluster, and then zeros. A member that has had no leader has none. */
void peer_logs_get_marks(const struct peer_logs *l, uint64_t *ret, size_t count);
/* Whether a frame on this connection counts. */
bool peer_logs_counts(const struct peer_logs *l, const struct peer_header *h,
                      const struct peer_frame *f);
/* Whether Raft messages to this member are held back. */
bool peer_logs_refuses(const struct peer_logs *l, uint64_t id);
uint64_t peer_logs_refused_count(const struct peer_logs *l);
/* Without pre-vote each campaign adds to the log. A member that reaches no peer therefore begins
 * none: it could not win, and an older copy would grow until it passes for the right log. */
bool peer_logs_may_campaign(const struct peer_logs *l);
void peer_logs_tick(struct peer_logs *l);

#endif
