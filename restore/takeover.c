#include "restore/takeover.h"

#include <errno.h>
#include <fcntl.h>
#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/file.h>
#include <time.h>
#include <unistd.h>

#include "lib/bbolt/etcd_release.h"
#include "lib/bbolt/snapshot_file.h"
#include "lib/datadir/names.h"
#include "lib/loop/loop.h"
#include "lib/proto/raftd_stored.h"
#include "lib/util/buf.h"
#include "lib/util/macros.h"
#include "lib/util/xmalloc.h"
#include "lib/wire/wire.h"
#include "restore/etcd_entry.h"
#include "restore/etcd_first_write.h"
#include "restore/etcd_log.h"
#include "restore/etcd_members.h"
#include "restore/etcd_peers.h"
#include "restore/etcd_snapshot.h"
#include "restore/etcd_tree.h"
#include "restore/member_build.h"
#include "restore/report.h"
#include "restore/scratch.h"
#include "restore/takeover_internal.h"
#include "lib/util/fs/tree.h"
#include "stored/kv/snapshot/etcd_buckets.h"
#include "stored/kv/kv.h"
#include "stored/lease_table/lease_table.h"

enum { BATCH_ENTRIES = 1000, BATCH_BYTES = 1 << 20 };

static int refuse(struct takeover *t, const char *why)
{
    *t->error = xstrdup(why);
    return -EBADMSG;
}

/* ---- what etcd left ---- */

/* etcd locks the file for as long as it runs. */
/* Fails if an etcd runs on the database, and keeps one from starting. */
static int lock_db(struct takeover *t, const char *path)
{
    int e;

    t->lock_fd = open(path, O_RDONLY | O_CLOEXEC);
    if (t->lock_fd >= 0 && (flock(t->lock_fd, LOCK_EX | LOCK_NB) == 0 || errno != EWOULDBLOCK))
        return 0; /* or a file system without such locks */
    e = -errno;
    *t->error = e == -EWOULDBLOCK ? xstrdup("an etcd is running on it: stop it first")
                                  : xasprintf("%s: %s", path, strerror(-e));
    return e;
}

void takeover_read_release(struct takeover *t, const struct bbolt *db)
{
    t->rules =
        etcd_rules_of(t->args->etcd_version, etcd_db_is_3_5_or_later(db), t->args->election_ms);
}

int takeover_open_db(struct takeover *t, const char *path)
{
    CLEANUP(freep) char *why = NULL;
    struct bbolt_bucket root, meta;
    struct bytes value;
    int e;

    snapshot_file_close(&t->file);
    e = snapshot_file_open(path, &t->file, &why);
    if (e == 0)
        e = bbolt_check(&t->file.db, &why);
    if (e != 0) {
        *t->error = xasprintf("%s: %s", path, why != NULL ? why : strerror(-e));
        return e;
    }
    takeover_read_release(t, &t->file.db);
    root = bbolt_root(&t->file.db);
    if (bbolt_bucket_find(&root, bytes_str(etcd_bucket_names[ETCD_META]), &meta) == 0 &&
        bbolt_get(&meta, BYTES_LIT("consistent_index"), &value) == 0 &&
        value.len == sizeof(uint64_t))
        t->index = wire_load_be64(value.data);
    return 0;
}

/* The entries that made the first members are at the beginning of every member's log, and an etcd that nobody
 * wrote to has noted nothing yet. */
static uint64_t founding_entries(const struct etcd_log *log)
{
    uint64_t count = 0;

    while (count < log->count && log->entries[count].index == count + 1 &&
           log->entries[count].type == ETCD_ENTRY_CONF &&
           log->entries[count].term == log->entries[0].term)
        count++;
    return count;
}

/* etcd records its index late, and 3.4 only with a v3 write. Committed entries that leave the v3
 * state alone are applied here, to the members and the v2 tree. */
static void skip_to_v3(struct takeover *t)
{
    const struct etcd_entry *e;

    while (t->index < t->log.commit && (e = etcd_log_find(&t->log, t->index + 1)) != NULL &&
           !etcd_entry_may_change_v3(e))
        t->index++;
}

/* A v2 backup of etcd 3.4 has no such bucket until etcd has run on it. */
static bool has_members(const struct bbolt *db)
{
    struct bbolt_bucket root = bbolt_root(db), members;

    return bbolt_bucket_find(&root, bytes_str(etcd_bucket_names[ETCD_MEMBERS]), &members) == 0;
}

/* Finds the place in the log that the database is as of. */
static int find_place(struct takeover *t)
{
    const struct etcd_log *log = &t->log;
    uint64_t first = log->count > 0 ? log->entries[0].index : t->snapshot.index + 1;
    uint64_t last = first + log->count - 1;
    const struct etcd_entry *at;

    if (t->index == 0)
        t->index = founding_entries(log);
    if (t->index > last && log->cluster_id == log->member_id + 1 && !has_members(&t->file.db))
        t->index = log->commit; /* A v2 backup of etcd 3.4 drops entries and renumbers the rest. */
    skip_to_v3(t);
    if (last == 0)
        return refuse(
            t,
            "the member was added but has received nothing yet. Move its directory `member` and its "
            "WAL aside, and start it with --initial-cluster-state existing");
    /* A running etcd takes snapshots of its own after its database was copied. */
    if (t->snapshot.index > t->index ||
        (log->live == NULL && log->snapshot_index > MAX(t->index, t->snapshot.index))) {
        return refuse(
            t, "etcd was stopped while it received a snapshot from another member: start it once "
               "more and stop it");
    }
    if (first > t->snapshot.index + 1 || t->index == 0) {
        return refuse(t, "its log begins later than its newest snapshot");
    }
    if (log->commit > last || t->index > last) {
        *t->error = xasprintf("its log ends at entry %" PRIu64 ", and entry %" PRIu64
                              " was executed or committed: a part of it is lost",
                              last, MAX(log->commit, t->index));
        return -EBADMSG;
    }
    at = etcd_log_find(log, t->index);
    t->term = at != NULL ? at->term : t->snapshot.term;
    return 0;
}

/* A snapshot from the leader counts once the log has its record. Until etcd has applied it, its
 * database is a file of its own (etcd backend.go recoverSnapshotBackend). */
static int open_snapshot_and_log(struct takeover *t)
{
    CLEANUP(freep) char *snap_dir = xasprintf("%s/" DATA_SNAP, t->place.member);
    CLEANUP(freep) char *received = NULL;
    uint64_t below = UINT64_MAX;

    do {
        int e;

        etcd_log_close(&t->log);
        etcd_snapshot_close(&t->snapshot);
        e = etcd_snapshot_open(snap_dir, below, &t->snapshot, t->error);
        if (e == 0)
            e = etcd_log_open(t->place.wal, t->snapshot.index, &t->log, t->error);
        if (e != 0 || t->snapshot.index <= t->index)
            return e;
        below = t->snapshot.index;
    } while (t->log.snapshot_index < t->snapshot.index);
    received = xasprintf("%s/%016" PRIx64 ".snap.db", snap_dir, t->snapshot.index);
    return access(received, F_OK) == 0 ? takeover_open_db(t, received) : 0;
}

int takeover_find_state(struct takeover *t)
{
    int e = find_place(t);

    if (e == 0)
        e = etcd_tree_load(&t->tree, t->snapshot.store, t->error);
    if (e == 0)
        e = etcd_members_read(
            &(struct etcd_members_args){.log = &t->log,
                                        .snapshot = &t->snapshot,
                                        .in_snapshot = &t->tree.members,
                                        .db = &t->file.db,
                                        .index = t->index,
                                        .force_new_cluster = t->args->force_new_cluster},
            &t->members, t->error);
    return e;
}

static int open_etcd(struct takeover *t)
{
    CLEANUP(freep) char *db = xasprintf("%s/" DATA_SNAP "/" DATA_DB, t->place.member);
    CLEANUP(freep) char *own = xasprintf("%s/" DATA_DB, t->place.member);
    int e;

    if (access(own, F_OK) == 0) {
        *t->error = xasprintf(
            "it has both etcd's data (%s and the WAL in %s) and Conclave's keyspace (%s). To "
            "migrate etcd's data, move %s aside",
            db, t->place.wal, own, own);
        return -EEXIST;
    }
    e = lock_db(t, db);
    if (e == 0)
        e = takeover_open_db(t, db);
    if (e == 0)
        e = open_snapshot_and_log(t);
    return e == 0 ? takeover_find_state(t) : e;
}

/* ---- what becomes of it ---- */

/* From the snapshot, which the tree has loaded, up to an entry. */
static int execute(struct takeover *t, struct etcd_tree *tree, uint64_t index, char **ret_error)
{
    int r = 0;

    tree->refuses_dir_update = t->rules.is_3_5_or_later;
    for (uint64_t i = t->snapshot.index + 1; i <= index && r == 0; i++) {
        const struct etcd_entry *e = etcd_log_find(&t->log, i);

        if (e == NULL) { /* A running etcd has replaced its log with a leader's snapshot. */
            *ret_error = xasprintf("etcd's log no longer has entry %" PRIu64, i);
            return -EBADMSG;
        }
        r = etcd_tree_apply(tree, e, ret_error);
    }
    return r;
}

static int fill_v2(void *user, struct v2_store *store, struct lease_table *leases, char **ret_error)
{
    struct takeover *t = user;
    struct etcd_tree tree;
    int r;

    lease_table_mark_migrated(leases);
    store->leases = leases;
    etcd_tree_init(&tree, store, t->now_ns);
    r = etcd_tree_load(&tree, t->snapshot.store, ret_error);
    if (r == 0)
        r = execute(t, &tree, t->index, ret_error);
    if (r == 0)
        r = etcd_tree_finish(&tree, ret_error);
    etcd_tree_fini(&tree);
    store->leases = NULL;
    /* by which v2_store_begin knows that it was taken over */
    store->index = MAX(store->index, (uint64_t)V2_FIRST_INDEX + 1);
    /* In a configuration file of etcd 3.4, enable-grpc-gateway is false by default. */
    store->json_off = t->args->is_json_unset && !t->rules.is_3_5_or_later;
    return r;
}

int takeover_advance_tree(struct takeover *t)
{
    return execute(t, &t->tree, t->index, t->error);
}

void takeover_note_revision(struct takeover *t, const struct kv *kv)
{
    struct kv_state state;

    kv_get_state(kv, &state);
    t->first_revision = state.revision;
}

int takeover_check_entry(struct takeover *t, struct kv *kv, uint64_t index, struct bytes payload,
                         int outcome)
{
    int r = etcd_rules_check(&t->rules, kv, index, payload, outcome, t->error);
    struct kv_state state;

    kv_get_state(kv, &state);
    if (r != 0 || t->first_revision == 0 || state.revision == t->first_revision)
        return r;
    t->first_revision = 0;
    return etcd_first_write_check(&t->rules, &t->log, index, t->error);
}

int takeover_rehearse(struct takeover *t, struct kv *kv)
{
    CLEANUP(buf_fini) struct buf payload = BUF_INIT;
    const struct etcd_entry *e;
    int r = 0;

    kv_begin_turn(kv); /* It never ends, so nothing is written. */
    for (uint64_t i = t->index + 1; r == 0 && (e = etcd_log_find(&t->log, i)) != NULL; i++) {
        struct proto_entry entry = {.index = i, .term = e->term, .type = PROTO_ENTRY_NORMAL};

        buf_clear(&payload);
        if (etcd_entry_may_change_v3(e) &&
            (r = etcd_entry_carry(e, &(struct etcd_v2_effect){0}, t->rules, &payload, t->error)) !=
                0)
            return r;
        entry.data = buf_bytes(&payload);
        r = kv_apply(kv, &entry, NULL);
        if (r >= 0)
            r = takeover_check_entry(t, kv, i, entry.data, r);
        else
            *t->error = xasprintf("entry %" PRIu64 " cannot be applied: %s", i, strerror(-r));
    }
    return r;
}

static int rehearse(void *user, struct kv *kv)
{
    struct takeover *t = user;

    takeover_note_revision(t, kv);
    return takeover_rehearse(t, kv);
}

int takeover_carry_entry(struct takeover *t, const struct etcd_entry *e, struct buf *payload)
{
    char **ret_error = t->error;
    uint64_t before = t->keys.index;
    int r = etcd_tree_apply(&t->tree, e, ret_error);
    struct etcd_v2_effect v2 = {t->keys.index != before, t->keys.index, t->now_ns};

    if (r == 0 && t->tree.is_admin_changed) {
        *ret_error = xstrdup(
            "the last entries of its log change users of the v2 API: start etcd once more, write "
            "any key with the v3 API, and stop it");
        r = -EBADMSG;
    }
    return r == 0 ? etcd_entry_carry(e, &v2, t->rules, payload, ret_error) : r;
}

/* What the database does not have yet goes into the new log as it is in the old one, committed or not: raft
 * decides about it. */
static int carry(void *user, struct wal *wal, char **ret_error)
{
    struct takeover *t = user;
    const struct etcd_entry *e = etcd_log_find(&t->log, t->index + 1);
    const struct etcd_entry *end = t->log.entries + t->log.count;
    struct wal_entry entries[BATCH_ENTRIES];
    CLEANUP(buf_fini) struct buf data = BUF_INIT;
    size_t ends[BATCH_ENTRIES];
    int r = 0;

    while (e != NULL && e < end && r == 0) {
        size_t count = 0;

        buf_clear(&data);
        for (; e < end && count < BATCH_ENTRIES && data.len < BATCH_BYTES; e++, count++) {
            r = takeover_carry_entry(t, e, &data);
            if (r != 0)
                return r;
            ends[count] = data.len;
            entries[count] = (struct wal_entry){
                .index = e->index,
                .term = e->term,
                .type = e->type == ETCD_ENTRY_NORMAL ? PROTO_ENTRY_NORMAL : PROTO_ENTRY_CONF,
            };
        }
        for (size_t i = 0, from = 0; i < count; from = ends[i++])
            entries[i].data = bytes_of(data.data + from, ends[i] - from);
        r = wal_append(wal, &(struct wal_batch){.entries = entries, .entry_count = count}, false);
        t->carried_count += count;
    }
    return r == 0 ? etcd_tree_check_names(&t->tree, ret_error) : r;
}

/* A v2 backup without --with-v3 has a database without keys. */
static bool is_without_v3(const struct takeover *t)
{
    struct bbolt_bucket root = bbolt_root(&t->file.db), keys;

    return t->file.map.len > 0 &&
           bbolt_bucket_find(&root, bytes_str(etcd_bucket_names[ETCD_KEY]), &keys) == -ENOENT &&
           etcd_members_of_backup(&t->log, &t->file.db);
}

struct member_build_args takeover_build_args(struct takeover *t,
                                             const struct store_members *members)
{
    const struct etcd_log *log = &t->log;

    buf_clear(&t->encoded_members);
    store_members_encode(members, &t->encoded_members);
    return (struct member_build_args){.file = &t->file,
                                      .who = {log->cluster_id, log->member_id},
                                      .index = t->index,
                                      .term = t->term,
                                      .hard_state = {.term = MAX(log->term, t->term),
                                                     .vote = log->vote,
                                                     .commit = MAX(log->commit, t->index)},
                                      .members = buf_bytes(&t->encoded_members),
                                      .without_v3 = is_without_v3(t),
                                      .accepts_inconsistency = true,
                                      .chain_hash = kv_carried_hash(t->index, t->term),
                                      .fill_v2 = fill_v2,
                                      .fill_log = carry,
                                      .try_state = rehearse,
                                      .user = t};
}

static int build(struct takeover *t, struct loop *loop)
{
    struct member_build_args args = takeover_build_args(t, &t->members);
    int e = takeover_advance_tree(t);

    tree_remove(t->place.complete);
    if (*t->place.new_wal != '\0')
        tree_remove(t->place.new_wal);
    args.loop = loop;
    args.dir = t->place.building;
    args.wal_dir = t->place.new_wal;
    if (e == 0)
        e = member_build(&args, &t->built, t->error);
    if (e != 0 && *t->place.new_wal != '\0')
        tree_remove(t->place.new_wal);
    return e;
}

/* etcd serves a history with gaps, and some of its releases leave them. A migration has no other
 * file to turn to, so gaps are reported and not refused. */
static void describe(const struct takeover *t)
{
    const struct kv_import_result *i = &t->built.imported;
    char *lines[] = {
        xasprintf("took over etcd's data in %s: member %" PRIx64 " of cluster %" PRIx64,
                  t->place.data_dir, t->log.member_id, t->log.cluster_id),
        xasprintf("it has revision %" PRId64 ", %" PRIu64 " keys in %" PRIu64 " versions, %" PRIu64
                  " leases, %" PRIu64 " users, %" PRIu64 " roles, %" PRIu64
                  " keys of API 2, and %" PRIu64 " entries of its log to execute",
                  i->revision, i->key_count, i->version_count, i->lease_count, i->user_count,
                  i->role_count, i->v2_count, t->carried_count),
        xasprintf("etcd's files are in %s%s%s, unchanged", t->place.kept,
                  *t->place.kept_wal != '\0' ? " and " : "", t->place.kept_wal),
    };

    for (size_t k = 0; k < ARRAY_LEN(lines); k++) {
        report(REPORT_PROGRESS, lines[k]);
        free(lines[k]);
    }
    if (i->inconsistent_count > 0)
        report(REPORT_WARNING, TAKEOVER_INCOMPLETE);
}

void takeover_read_clock(struct takeover *t)
{
    struct timespec now;

    clock_gettime(CLOCK_REALTIME, &now);
    t->now_ns = t->tree.now_ns = (int64_t)now.tv_sec * 1000000000 + now.tv_nsec;
}

void takeover_init(struct takeover *t, const struct takeover_args *args, char **error)
{
    *t = (struct takeover){.args = args, .error = error, .lock_fd = -1};
    v2_store_init(&t->keys);
    etcd_tree_init(&t->tree, &t->keys, 0);
    takeover_read_clock(t);
    takeover_place_init(&t->place, args->data_dir, args->wal_dir != NULL ? args->wal_dir : "");
}

void takeover_fini(struct takeover *t)
{
    buf_fini(&t->encoded_members);
    etcd_tree_fini(&t->tree);
    v2_store_fini(&t->keys);
    store_members_fini(&t->members);
    etcd_log_close(&t->log);
    etcd_snapshot_close(&t->snapshot);
    snapshot_file_close(&t->file);
    closep(&t->lock_fd);
    takeover_place_fini(&t->place);
}

int takeover(const struct takeover_args *args, char **ret_error)
{
    CLEANUP(freep) char *resumed = xasprintf("took over etcd's data in %s", args->data_dir);
    struct takeover t;
    struct loop *loop = NULL;
    bool is_new;
    int e = 0;

    takeover_init(&t, args, ret_error);
    is_new = takeover_place_has_etcd(&t.place);
    if (is_new) {
        e = open_etcd(&t);
    } else if (!takeover_place_is_begun(&t.place)) {
        *ret_error = xasprintf("there is no data of etcd in %s", args->data_dir);
        e = -ENOENT;
    }
    if (e == 0 && is_new && args->awaits_peers && !args->force_new_cluster) {
        etcd_peers_await_stop(&t);
        takeover_read_clock(&t);
    }
    if (e == 0 && is_new && (e = scratch_guard(t.place.building)) != 0)
        *ret_error = xasprintf("fork: %s", strerror(-e));
    if (e == 0 && (loop = loop_new()) == NULL) {
        *ret_error = xstrdup("there is no event loop");
        e = -EMFILE;
    }
    if (e == 0 && is_new)
        e = build(&t, loop);
    if (e == 0)
        e = takeover_place_exchange(&t.place, ret_error);
    if (e == 0 && is_new)
        describe(&t);
    else if (e == 0)
        report(REPORT_PROGRESS, resumed);
    takeover_fini(&t);
    loop_free(loop);
    return e;
}
