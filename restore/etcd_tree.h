/*
 * The store of API 2 as etcd has it, from its newest snapshot and the log behind that: clients' keys below /1 go
 * into a store of ours; members below /0 and users below /2 count for the index, which all of them share
 * (etcd server/etcdserver/apply_v2.go, api/v2store).
 */
#ifndef CONCLAVE_RESTORE_ETCD_TREE_H
#define CONCLAVE_RESTORE_ETCD_TREE_H

#include <stdbool.h>
#include <stdint.h>
#include "lib/util/buf.h"
#include "lib/util/bytes.h"
#include "lib/util/containers/omap.h"
#include "stored/kv/apply/store_members.h"
#include "stored/v2/v2_store.h"

struct etcd_entry;

struct etcd_tree {
    struct v2_store *keys; /* the caller's; its index is that of all */
    struct v2_store admin; /* /2 */
    struct store_members members;
    struct omap
        raw_paths;      /* hash of a path that was not UTF-8, to the hash of its bytes in the log */
    struct buf renamed; /* the paths of such nodes since the last check, each after its length */
    int64_t now_ns;     /* what is left of TTLs is counted from */
    int64_t next_end_ns;     /* no node ends before; etcd looks twice a second */
    bool refuses_dir_update; /* as etcd 3.5 and later do; the caller sets it */
    bool is_admin_changed;   /* by the newest entry */
};

/* keys is new; its `leases` get those of nodes. */
void etcd_tree_init(struct etcd_tree *t, struct v2_store *keys, int64_t now_ns);
void etcd_tree_fini(struct etcd_tree *t);
/* json: of the snapshot; empty: there is none. 0, or -EBADMSG with *ret_error (free()). */
int etcd_tree_load(struct etcd_tree *t, struct bytes json, char **ret_error);
/* Executes an entry, whatever it is; likewise. */
int etcd_tree_apply(struct etcd_tree *t, const struct etcd_entry *e, char **ret_error);
/* Refuses if a node exists whose name in the log is not UTF-8, since its clients would no longer find it. */
int etcd_tree_check_names(struct etcd_tree *t, char **ret_error);
/* After the last entry: users and roles become those of `keys`. */
int etcd_tree_finish(struct etcd_tree *t, char **ret_error);

/* What a client's write below /1 is as one of ours, or when nodes were to end. */
enum etcd_tree_kind { ETCD_TREE_NOTHING, ETCD_TREE_WRITE, ETCD_TREE_EXPIRE };
struct etcd_tree_request {
    enum etcd_tree_kind kind;
    struct proto_v2_write write; /* borrowed from the entry and `text`; its path is as in etcd */
    struct bytes raw_path;       /* before invalid UTF-8 was replaced */
    uint64_t expire_ns;
};
/* A request of API 2, which is a message of its own: etcdserverpb.Request. */
bool etcd_entry_is_v2(struct bytes data);
/* NULL, or what is wrong. Also for entries that are no requests of API 2. `text` is empty before. */
const char *etcd_tree_read(const struct etcd_entry *e, int64_t now_ns,
                           struct etcd_tree_request *ret, struct buf *text);
/* The path below a directory of etcd's, "/1"; false: it lies elsewhere. */
bool etcd_tree_below(struct bytes path, struct bytes top, struct bytes *ret);

#endif
