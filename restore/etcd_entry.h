/*
 * Entries of etcd's log as entries of ours (lib/proto/entry.h, proto_carried): what a client asked for, and who
 * it was. Passwords become hashes, and logins are left out: no password is in a log of ours.
 */
#ifndef CONCLAVE_RESTORE_ETCD_ENTRY_H
#define CONCLAVE_RESTORE_ETCD_ENTRY_H

#include "lib/proto/entry.h"
#include "lib/util/buf.h"
#include "restore/etcd_log.h"

/* What the entry did to etcd's store of API 2 (etcd_tree.h). */
struct etcd_v2_effect {
    bool is_any;
    uint64_t index; /* after it */
    int64_t now_ns; /* what is left of TTLs is counted from */
};
/* Appends the payload. 0, or -EBADMSG with *ret_error (free()): nobody knows what it would do. */
int etcd_entry_carry(const struct etcd_entry *e, const struct etcd_v2_effect *v2,
                     struct buf *payload, char **ret_error);

/* A request of API 2, which is a message of its own: etcdserverpb.Request. */
bool etcd_entry_is_v2(struct bytes data);

/* What an entry of type conf changes. `text` holds what *ret points to. 0, or -EBADMSG with *ret_error. */
int etcd_entry_conf_change(const struct etcd_entry *e, struct proto_conf_change *ret,
                           struct buf *text, char **ret_error);

/* A member as etcd writes it as JSON, without its id; likewise. False: not JSON of a member. */
bool etcd_member_read(struct bytes json, struct proto_member *ret, bool *ret_promote,
                      struct buf *text);

#endif
