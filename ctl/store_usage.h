/* How full the keyspace is: from Status, and from the metrics for what etcd and 0.3.0 omit there. */
#ifndef CONCLAVE_CTL_STORE_USAGE_H
#define CONCLAVE_CTL_STORE_USAGE_H

#include "ctl/ctl.h"

/* Starts zeroed. Sizes are in bytes. */
struct store_usage {
    int64_t quota;         /* 0: unknown; negative: no limit */
    int64_t members_quota; /* the smallest; 0: not asked for yet; negative: none is known */
    int64_t used;
    int64_t file;    /* etcd's database, which its quota counts; 0 for Conclave */
    int64_t history; /* the part of `used` that a compaction frees; negative: unknown */
    bool compacts;   /* quota-auto-compaction */
    bool has_alarm;
    bool lacks_quotas; /* of other members of Conclave */
};

/* Reads the usage of a member that has applied `revision`. Returns NULL or an error text (free()). */
char *store_usage_update(struct store_usage *u, struct ctl *c, int64_t revision);

#endif
