/*
 * The ways out that raftd's messages suggest, with this member's paths, ID and endpoints. Every
 * function returns a text to free(), without a final period.
 */
#ifndef CONCLAVE_RAFTD_MEMBERS_ADVICE_H
#define CONCLAVE_RAFTD_MEMBERS_ADVICE_H

#include <inttypes.h>
#include <stdbool.h>
#include "lib/datadir/names.h"
#include "lib/util/process/pod.h"

struct raftd_members;
struct raftd_self;

/* Sentences on how to replace this member, without the steps that `members` shows to be done. */
char *raftd_advice_replace(const struct raftd_self *self, const struct raftd_members *members);
/* A sentence on how this host joins once it is stopped and no member. `members` may be NULL. */
char *raftd_advice_join(const struct raftd_self *self, const struct raftd_members *members);
/* The command, without backquotes, that restores a backup as a cluster of this member alone. */
char *raftd_advice_restore(const struct raftd_self *self);
/* For a member with auto-membership and no data: what to do if it is not added, and if no cluster may
 * be created. `are_all_empty`: every listed member has responded, and has no data. */
char *raftd_advice_quorum(void);
char *raftd_advice_bootstrap(bool are_all_empty);

#define RAFTD_ADVICE_POD_RESCUE                                                                    \
    "run " POD_RESCUE " for one member, and delete the claims and pods of the others"

/* Sentences that end a message about force-new-cluster, which a pod cannot be given. The first is for
 * members that differ and keep running, and the second for one that has stopped. */
#define RAFTD_ADVICE_POD_CHOOSE                                                                    \
    host_or_pod("",                                                                                \
                ". In pods, delete the claims and pods of all others at once, and run " POD_RESCUE \
                " for that member")
#define RAFTD_ADVICE_POD_FORCE                                                                     \
    host_or_pod("", ". For a forced start in a pod, see " POD_VOLUME_PAGE)

/* How to choose the member to force. Takes this member's last term and index. A deposed leader can
 * have the longest WAL, and a keyspace without a WAL can be ahead of every WAL. */
#define RAFTD_ADVICE_SURVIVOR                                                                                                                  \
    "Compare this line of all members, including those under repair, and choose the highest term, then the highest entry (here: term %" PRIu64 \
    ", entry %" PRIu64 ")"

#endif
