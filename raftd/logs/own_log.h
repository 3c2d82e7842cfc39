/*
 * Judges this member's own log by the notes of other members. If they know of more than the log
 * holds, the disk was lost or replaced with an older copy. The member then takes no part, notes the
 * fact for its next start, and ends: for a repair, or with a message that names the commands to
 * replace it.
 */
#ifndef CONCLAVE_RAFTD_LOGS_OWN_LOG_H
#define CONCLAVE_RAFTD_LOGS_OWN_LOG_H

#include <stdbool.h>
#include <stdint.h>
#include "lib/util/macros.h"
#include "raftd/logs/known_logs.h"

struct consensus;
struct disk;
struct forks;
struct log_claim;
struct log_notes;
struct own_log;
struct raft;
struct raft_msg;
struct raftd_members;
struct raftd_self;

struct own_log_args {
    const struct raftd_self *self;
    const struct consensus *consensus;
    struct disk *disk;
    const struct raftd_members *members;
    struct log_notes *notes;
    struct forks *forks;
};

/* The log must be open. */
struct own_log *own_log_new(const struct own_log_args *args);
void own_log_free(struct own_log *o);
/* The claim that other members are told, up to the newest durable batch. */
struct log_claim own_log_claim(const struct own_log *o);
/* Accepts NULL, for a member that has no log yet or has lost it. */
bool own_log_is_refused(const struct own_log *o);
/* Takes another member's note on this member's log. Returns false if that member may have another
 * history, and must not count before it repeats the note. */
bool own_log_hear(struct own_log *o, const struct log_claim *known, uint64_t from);
/* The member table is loaded, so accusations can be judged from now on. */
void own_log_on_members(struct own_log *o);
/* Ends a refused member once its time is over and the notes are written. */
void own_log_tick(struct own_log *o);

/* Ends a member that lacks the log it took part with. `what` continues "member ID ...". */
NORETURN void own_log_end_member(const struct raftd_self *self, const struct raftd_members *members,
                                 const char *what);
/* Ends the member if `m` shows that a leader's log contradicts the entries committed here. */
void own_log_check_leader(const struct raftd_self *self, const struct raftd_members *members,
                          const struct raft *raft, const struct raft_msg *m);

#endif
