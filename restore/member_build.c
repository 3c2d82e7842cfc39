#include "restore/member_build.h"

#include <assert.h>
#include <errno.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>

#include "lib/loop/loop.h"
#include "lib/proto/recovery.h"
#include "lib/proto/raftd_stored.h"
#include "lib/util/macros.h"
#include "lib/datadir/member_files.h"
#include "lib/datadir/uncompared.h"
#include "lib/util/hash/sha256.h"
#include "lib/util/xmalloc.h"
#include "lib/util/fs/tree.h"
#include "lib/datadir/identity_record.h"
#include "restore/etcd_password.h"
#include "restore/report.h"
#include "stored/engine/engine_leveldb.h"
#include "stored/kv/kv.h"
#include "stored/state/stored_dir.h"

enum { BATCH_BYTES = 256 << 10, WAIT_MS = 100 };

struct build {
    const struct member_build_args *args;
    struct member_build_result *result;
    char **error; /* where it goes */
    uint64_t log_number;
};

static int fail(struct build *b, int err, const char *what)
{
    *b->error = xasprintf("%s: %s", what, strerror(-err));
    return err;
}

/* ---- the state ---- */

static void on_engine(void *user, uint64_t sequence)
{
}

static void on_engine_fatal(void *user, const char *text)
{
    const struct build *b = user;

    /* any thread, and nothing can be saved: scratch.c removes the directory */
    report(REPORT_ERROR, xasprintf("%s: %s", b->args->dir, text));
    _exit(1);
}

static int open_engine(struct build *b, const char *path, struct engine_leveldb **ret)
{
    CLEANUP(freep) char *why = NULL;
    int e = engine_leveldb_open(&(struct engine_leveldb_args){.loop = b->args->loop,
                                                              .path = path,
                                                              .written = on_engine,
                                                              .durable = on_engine,
                                                              .fatal = on_engine_fatal,
                                                              .user = b},
                                ret, &why);

    if (e != 0)
        *b->error = xasprintf("%s: %s", path, why != NULL ? why : strerror(-e));
    return e;
}

/* A JWT without password_id from after the backup names an auth revision that the restored cluster
 * must never reach, or it would accept the token (stored/auth/tokens.md). All members must skip the
 * same number, so it follows from the cluster ID: two restores of one backup with the same ID use the
 * same revisions. JSON still represents the sum of thousands of restores exactly. */
static uint64_t auth_revisions_to_skip(const struct member_build_args *a)
{
    return a->is_restore ? (1 + a->who.cluster_id % 65536) << 24 : 0;
}

static int import(struct build *b, struct engine_leveldb *engine)
{
    const struct member_build_args *a = b->args;
    struct kv_import_args args = {.file = a->file,
                                  .engine = engine_leveldb_kv(engine),
                                  .index = a->index,
                                  .term = a->term,
                                  .members = a->members,
                                  .bump_revision = a->bump_revision,
                                  .bump_auth_revision = auth_revisions_to_skip(a),
                                  .without_v3 = a->without_v3,
                                  .expects_offsite = a->expects_offsite,
                                  .accepts_inconsistency = a->accepts_inconsistency,
                                  .chain_hash = a->chain_hash,
                                  .convert_password =
                                      a->chain_hash != 0 ? etcd_password_import : NULL,
                                  .fill_v2 = a->fill_v2,
                                  .user = a->user};
    struct kv_import *m;
    int e = kv_import_new(&args, &m, b->error);

    if (e != 0)
        return e;
    while ((e = kv_import_step(m, BATCH_BYTES, b->error)) == 1) {
        while (engine_leveldb_is_full(engine))
            loop_run_once(a->loop, WAIT_MS);
        if (a->on_step != NULL)
            a->on_step(a->user);
    }
    if (e == 0)
        e = kv_import_finish(m, b->error);
    kv_import_get_result(m, &b->result->imported);
    kv_import_free(m);
    return e;
}

/* What was written is opened once as stored will. */
static int try_state(struct build *b, const char *path)
{
    struct engine_leveldb *engine;
    struct kv *kv = NULL;
    int e = open_engine(b, path, &engine);

    if (e != 0)
        return e;
    e = kv_import_open(engine_leveldb_kv(engine), b->args->index, &b->result->imported, &kv,
                       b->error);
    if (e == 0 && b->args->try_state != NULL)
        e = b->args->try_state(b->args->user, kv);
    kv_free(kv);
    engine_leveldb_close(engine);
    return e;
}

static int write_state(struct build *b, bool is_tried)
{
    struct stored_dir dir;
    struct engine_leveldb *engine = NULL;
    int e = stored_dir_open(&dir, b->args->dir);

    if (e == 0)
        e = stored_dir_recv_begin(&dir);
    if (e != 0) {
        fail(b, e, b->args->dir);
        stored_dir_close(&dir);
        return e;
    }
    e = open_engine(b, dir.recv, &engine);
    if (e == 0)
        e = import(b, engine);
    engine_leveldb_close(engine); /* written and synced */
    if (e == 0 && is_tried)
        e = try_state(b, dir.recv);
    if (e == 0) {
        e = stored_dir_recv_stage(&dir);
        if (e == 0)
            e = stored_dir_activate(&dir);
        if (e != 0)
            fail(b, e, dir.path);
    }
    stored_dir_close(&dir);
    return e;
}

/* ---- the log ---- */

/* Whether other members get their keyspaces from restores of their own. */
static bool has_restored_peers(const struct member_build_args *a)
{
    return a->has_peers && !a->are_peers_empty;
}

static int append_recovery(const struct member_build_args *a, struct wal *wal)
{
    CLEANUP(buf_fini) struct buf data = BUF_INIT;
    struct wal_hard_state state = {.term = a->hard_state.term, .commit = a->index + 1};
    struct wal_entry entry = {.index = a->index + 1, .term = a->term, .type = PROTO_ENTRY_NORMAL};

    proto_recovery_encode_entry(&data, a->recovery);
    entry.data = buf_bytes(&data);
    return wal_append(
        wal, &(struct wal_batch){.entries = &entry, .entry_count = 1, .hard_state = &state}, true);
}

static int write_log(struct build *b)
{
    const struct member_build_args *a = b->args;
    CLEANUP(freep) char *snap_dir = xasprintf("%s/" DATA_MEMBER_SNAP, a->dir);
    CLEANUP(freep)
    char *wal_dir =
        *a->wal_dir != '\0' ? xstrdup(a->wal_dir) : xasprintf("%s/" DATA_MEMBER_WAL, a->dir);
    struct wal_snapshot marker = {.index = a->index, .term = a->term, .conf = a->members};
    struct wal_hard_state begin = {
        .term = a->hard_state.term, .vote = a->hard_state.vote, .commit = a->index};
    struct wal_batch first = {.snapshot = &marker, .hard_state = &begin};
    struct wal_snapshot earlier = marker;
    struct wal_batch last = {.hard_state = &a->hard_state};
    struct wal_options options = {.wal_dir = wal_dir, .snap_dir = snap_dir};
    struct wal_error why = {.text = ""};
    struct wal *wal = NULL;
    int e = mkdir(snap_dir, 0700) == 0 ? tree_make_parents(wal_dir, 0700) : -errno;

    b->result->has_made_wal_dir = e == 0 && *a->wal_dir != '\0' && access(wal_dir, F_OK) != 0;
    if (a->applied_count > 1) {
        assert(a->applied[a->applied_count - 1].index == a->index);
        earlier.index = a->applied[0].index;
        earlier.term = a->applied[0].term;
        first.snapshot = &earlier;
        first.entries = a->applied + 1;
        first.entry_count = a->applied_count - 1;
    }
    if (e == 0)
        e = wal_create(&options, &a->who, &first, &wal, &why);
    if (e == 0 && first.entry_count > 0)
        e = wal_append(wal, &(struct wal_batch){.snapshot = &marker}, a->fill_log == NULL);
    if (e == 0 && a->fill_log != NULL) {
        e = a->fill_log(a->user, wal, b->error);
        if (e == 0)
            e = wal_append(wal, &last, true);
    }
    if (e == 0 && a->recovery != NULL && !has_restored_peers(a))
        e = append_recovery(a, wal);
    if (e == 0)
        b->log_number = wal_number(wal);
    wal_close(wal);
    if (e != 0 && *b->error == NULL)
        *b->error = xasprintf("cannot write to WAL directory: %s: %s", strerror(-e), why.text);
    return e;
}

/* ---- the identity ---- */

/* Each host is restored alone, so the incarnation follows from the state. The file's bytes would not
 * do: copies of one state from different members differ in them. */
static uint64_t restored_incarnation(const struct kv_import_result *i)
{
    const uint64_t facts[] = {(uint64_t)i->revision,
                              (uint64_t)i->compact_revision,
                              i->key_count,
                              i->lease_count,
                              i->user_count,
                              i->role_count,
                              i->v2_count};
    uint64_t number = sha256_u64(bytes_of(facts, sizeof(facts)));

    /* A directory that 0.3.0 has restored skipped no auth revisions, so its users differ. */
    number += i->user_count > 0;
    return number != 0 ? number : 1;
}

static int write_owner(struct build *b, const char *member_dir)
{
    const struct wal_metadata *who = &b->args->who;
    const struct db_id owner = {.cluster_id = who->cluster_id, .member_id = who->member_id};
    int e = db_id_write(member_dir, &owner, true);

    return e != 0 ? fail(b, e, member_dir) : 0;
}

static int write_identity(struct build *b, const char *member_dir)
{
    const struct member_build_args *a = b->args;
    const struct identity_record record = {
        .cluster_id = a->who.cluster_id,
        .member_id = a->who.member_id,
        .incarnation = a->is_restore ? restored_incarnation(&b->result->imported) : 0,
        .log = b->log_number,
        .origin = a->is_restore ? ORIGIN_RESTORE : ORIGIN_MIGRATION,
        /* A forgotten setting would make a cluster of each restored member. */
        .force = a->is_restore && a->has_peers ? FORCE_SPENT : FORCE_ARMED,
    };
    int e = identity_record_write(member_dir, &record, true);

    return e != 0 ? fail(b, e, member_dir) : 0;
}

static char *format_mark(const struct member_build_args *a)
{
    if (a->recovery == NULL)
        return xstrdup(a->is_restore ? UNCOMPARED_RESTORE : UNCOMPARED_MIGRATION);
    return xasprintf(UNCOMPARED_RESTORE UNCOMPARED_RECOVERY, (long long)a->recovery->revision,
                     (long long)a->recovery->session_ttl_s, a->recovery->had_logins);
}

static int complete(struct build *b, const char *member_dir)
{
    CLEANUP(freep) char *mark = format_mark(b->args);
    int e = write_log(b);

    if (e == 0)
        e = write_identity(b, member_dir);
    if (e == 0 && (!b->args->is_restore || has_restored_peers(b->args)) &&
        (e = finding_write(member_dir, DATA_UNCOMPARED, mark, true)) != 0)
        fail(b, e, member_dir);
    if (e == 0 && ((e = tree_sync(member_dir)) != 0 || (e = tree_sync(b->args->dir)) != 0))
        fail(b, e, b->args->dir);
    return e;
}

int member_build_keyspace(const struct member_build_args *args, struct member_build_result *ret,
                          char **ret_error)
{
    struct build b = {.args = args, .result = ret, .error = ret_error};
    CLEANUP(freep) char *member = xasprintf("%s/" DATA_MEMBER, args->dir);
    int e = write_state(&b, false);

    return e == 0 ? write_owner(&b, member) : e;
}

int member_build_log(const struct member_build_args *args, struct member_build_result *ret,
                     char **ret_error)
{
    struct build b = {.args = args, .result = ret, .error = ret_error};
    CLEANUP(freep) char *member = xasprintf("%s/" DATA_MEMBER, args->dir);
    CLEANUP(freep) char *snap = xasprintf("%s/" DATA_SNAP, member);
    CLEANUP(freep) char *wal = xasprintf("%s/" DATA_WAL, member);

    tree_remove(snap);
    tree_remove(*args->wal_dir != '\0' ? args->wal_dir : wal);
    return complete(&b, member);
}

int member_build(const struct member_build_args *args, struct member_build_result *ret,
                 char **ret_error)
{
    struct build b = {.args = args, .result = ret, .error = ret_error};
    CLEANUP(freep) char *member = xasprintf("%s/" DATA_MEMBER, args->dir);
    int e;

    tree_remove(args->dir); /* of a run that was cut off */
    e = tree_make_parents(member, 0700);
    if (e != 0)
        return fail(&b, e, args->dir);
    e = write_state(&b, true);
    if (e == 0)
        e = write_owner(&b, member);
    return e == 0 ? complete(&b, member) : e;
}
