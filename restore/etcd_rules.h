/*
 * How the etcd that wrote a log applies its entries, where releases differ from each other or from
 * stored. etcd-conversion.md lists the differences.
 */
#ifndef CONCLAVE_RESTORE_ETCD_RULES_H
#define CONCLAVE_RESTORE_ETCD_RULES_H

#include <stdbool.h>
#include <stdint.h>
#include "lib/util/bytes.h"

struct kv;

struct etcd_rules {
    int64_t lease_ttl_min; /* the seconds to which it raises a lease's TTL */
    int minor, patch;      /* of release 3.minor.patch; minor is 0 if that is unknown */
    bool is_3_5_or_later;  /* by its database */
};

/* `version` is a release such as "3.5.16"; NULL and other texts mean that it is unknown. */
struct etcd_rules etcd_rules_of(const char *version, bool is_3_5_or_later, uint64_t election_ms);
/* The checks of lib/etcd/txn_checks.h that it is known to lack. */
uint64_t etcd_omitted_txn_checks(const struct etcd_rules *rules);
/* Whether an empty password leaves a user without a hash, which no login matches. */
bool etcd_keeps_empty_password(const struct etcd_rules *rules);

/* The remedy for an entry that cannot be carried: it gets the entry into etcd's database. */
#define ETCD_APPLY_IT_THERE                                                                        \
    "start etcd once more on a majority of the members and on this one, disarm its alarms, write " \
    "any key by the v3 API, and stop it"

/* Call it after `kv` has applied a carried entry with this outcome. Returns 0 if etcd's result is the
 * same, or -EBADMSG with *ret_error (free()) if it may not be. */
int etcd_rules_check(const struct etcd_rules *rules, struct kv *kv, uint64_t index,
                     struct bytes payload, int outcome, char **ret_error);

#endif
