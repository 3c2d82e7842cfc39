/*
 * Compares the settings of a first start with the member table. Once a member has data, the table
 * counts, so an operator who has changed those settings has to be told.
 */
#ifndef CONCLAVE_RAFTD_MEMBERS_MISMATCH_H
#define CONCLAVE_RAFTD_MEMBERS_MISMATCH_H

#include <stdbool.h>
#include <stdint.h>

struct raftd_members;
struct raftd_self;
struct url_list;

/* What a restore or a bootstrap lists if it is given no peer URL. */
#define DEFAULT_PEER_URL "http://localhost:2380"

enum mismatch {
    /* The data is of a cluster of one that a restore has made without this member's settings, and
     * initial-cluster lists others. Each of them may have done the same. */
    MISMATCH_RESTORED_ALONE = 1 << 0,
    /* The only member is listed at the default peer URL, which nobody has chosen. */
    MISMATCH_DEFAULT_URL = 1 << 1,
    MISMATCH_PEER_URL = 1 << 2, /* This member is listed at other URLs than it advertises. */
    MISMATCH_LONGER = 1 << 3,   /* initial-cluster has more strangers than removals explain. */
    MISMATCH_OUTDATED = 1 << 4, /* It differs as it does after changes of the members. */
};

struct mismatch_args {
    const struct raftd_members *members;
    uint64_t member_id;
    const char *name, *initial_cluster;
    const struct url_list *advertised;
    bool is_unused; /* The data has seen no election. */
};

/* Returns a set of enum mismatch. A pure function, which resolves no names. */
unsigned int mismatch_find(const struct mismatch_args *args);

/* The same for a running member, without what its commands or its leader adjust by themselves. */
unsigned int mismatch_of(const struct raftd_self *self, const struct raftd_members *members);
/* Logs each mismatch of a running member, with its remedy. */
void mismatch_log(const struct raftd_self *self, const struct raftd_members *members);
/* Ends the process if starting on this data could split a cluster. `term` is that of the WAL. */
void mismatch_check_start(const struct raftd_self *self, const struct raftd_members *members,
                          uint64_t term);

#endif
