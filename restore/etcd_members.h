/*
 * Who belongs to an etcd cluster as of an entry of its log. Who votes is what raft knows: the newest snapshot and
 * the changes behind it. Names and URLs come from the same place. The database is only a fallback, because
 * that of etcd 3.5 can lack client URLs.
 */
#ifndef CONCLAVE_RESTORE_ETCD_MEMBERS_H
#define CONCLAVE_RESTORE_ETCD_MEMBERS_H

#include <stdint.h>
#include "lib/proto/entry.h"
#include "stored/kv/apply/store_members.h"

struct bbolt;
struct etcd_entry;
struct etcd_log;
struct etcd_snapshot;

struct etcd_members_args {
    const struct etcd_log *log;
    const struct etcd_snapshot *snapshot;
    const struct store_members *in_snapshot; /* as its v2 store has them */
    const struct bbolt *db;
    uint64_t index;
    bool force_new_cluster;
};

/* 0, or -EBADMSG with *ret_error (free()). */
int etcd_members_read(const struct etcd_members_args *args, struct store_members *ret,
                      char **ret_error);

/* Whether `etcdctl backup` of the v2 API made the directory. etcd may have run on it since. */
bool etcd_members_of_backup(const struct etcd_log *log, const struct bbolt *db);

/* Whether the entry publishes a member's name and client URLs. *ret borrows from it and `text`. */
bool etcd_entry_attributes(const struct etcd_entry *e, struct proto_member *ret, struct buf *text);

/* What an entry of type conf changes. `text` holds what *ret points to. 0, or -EBADMSG with *ret_error. */
int etcd_entry_conf_change(const struct etcd_entry *e, struct proto_conf_change *ret,
                           struct buf *text, char **ret_error);

/* A member as etcd writes it as JSON, without its id; likewise. False: not JSON of a member. */
bool etcd_member_read(struct bytes json, struct proto_member *ret, bool *ret_promote,
                      struct buf *text);

#endif
