/*
 * Entries of etcd's log as entries of ours (lib/proto/entry.h, proto_carried): what a client asked for, and who
 * it was. Passwords become hashes, and logins are left out: no password is in a log of ours.
 */
#ifndef CONCLAVE_RESTORE_ETCD_ENTRY_H
#define CONCLAVE_RESTORE_ETCD_ENTRY_H

#include "lib/proto/entry.h"
#include "lib/util/buf.h"
#include "restore/etcd_log.h"
#include "restore/etcd_rules.h"

/* What the entry did to etcd's store of API 2 (etcd_tree.h). */
struct etcd_v2_effect {
    bool is_any;
    uint64_t index; /* after it */
    int64_t now_ns; /* what is left of TTLs is counted from */
};
/* Appends the payload. 0, or -EBADMSG with *ret_error (free()): nobody knows what it would do. */
int etcd_entry_carry(const struct etcd_entry *e, const struct etcd_v2_effect *v2,
                     struct etcd_rules rules, struct buf *payload, char **ret_error);
/* False for membership changes, v2 requests, reads and the like. */
bool etcd_entry_may_change_v3(const struct etcd_entry *e);
/* Visits the PutRequests of an entry. The log does not show which branch of a txn was taken, so both count. */
void etcd_entry_each_put(const struct etcd_entry *e, void (*visit)(void *user, struct bytes put),
                         void *user);
/* The note that the entry is (lib/etcd/adopt_note.h), or 0. */
uint64_t etcd_entry_note(const struct etcd_entry *e, uint64_t *ret_sender);

#endif
