/*
 * Checks the first entry after the database's index that has made a revision in a replay. etcd 3.4
 * stores its index with each revision, but not with leases and alarms, so those may be of later
 * entries. If this entry made a revision in etcd too, the database is older, and the rest is not ambiguous.
 */
#ifndef CONCLAVE_RESTORE_ETCD_FIRST_WRITE_H
#define CONCLAVE_RESTORE_ETCD_FIRST_WRITE_H

#include <stdint.h>

struct etcd_log;
struct etcd_rules;

/* Returns 0, or -EBADMSG with *ret_error (free()) if the entry may have failed in etcd. */
int etcd_first_write_check(const struct etcd_rules *rules, const struct etcd_log *log,
                           uint64_t index, char **ret_error);

#endif
