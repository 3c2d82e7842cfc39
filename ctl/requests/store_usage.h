/* How full the keyspace is: from Status, and from the metrics where Status does not tell. */
#ifndef CONCLAVE_CTL_STORE_USAGE_H
#define CONCLAVE_CTL_STORE_USAGE_H

#include "ctl/requests/member_quotas.h"

/* Starts zeroed, except for `stated_quota`. Sizes are in bytes. */
struct store_usage {
    int64_t quota;        /* 0: it or `used` is unknown; negative: no limit */
    int64_t stated_quota; /* by the user, for members that report none; 0: not given */
    int64_t used;
    int64_t file;    /* etcd's database, which its quota counts; 0 for Conclave */
    int64_t history; /* the part of `used` that a compaction frees; negative: unknown */
    bool compacts;   /* quota-auto-compaction */
    bool has_alarm;
    bool has_members;
    struct member_quotas members; /* read once, with the first `used` */
};

/* Reads the usage of a member that has applied `revision`. Returns NULL or an error text (free()). */
char *store_usage_update(struct store_usage *u, struct ctl *c, int64_t revision);

#endif
