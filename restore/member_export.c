#include "restore/member_export.h"

#include <errno.h>
#include <fcntl.h>
#include <inttypes.h>
#include <stdbool.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/file.h>
#include <sys/resource.h>
#include <unistd.h>

#include "lib/bbolt/snapshot_file.h"
#include "lib/datadir/names.h"
#include "lib/loop/loop.h"
#include "lib/proto/raftd_stored.h"
#include "lib/util/fs/atomic_file.h"
#include "lib/util/buf.h"
#include "lib/util/macros.h"
#include "lib/util/fs/tree.h"
#include "lib/util/xmalloc.h"
#include "raftd/wal/wal.h"
#include "restore/dir_image.h"
#include "stored/engine/engine_leveldb.h"
#include "stored/kv/kv.h"
#include "stored/kv/snapshot/kv_export.h"
#include "stored/kv/apply/store_members.h"

enum {
    WAIT_MS = 100,
    READ_BYTES = 1 << 20,  /* of the log at once, executed in one turn */
    WRITE_BYTES = 1 << 20, /* of the file */
    LEASES = 100000,
    RECORDS = 100000,
    ATTEMPTS = 5, /* at copying a running member */
};

struct job {
    const struct member_export_args *args;
    char **error;
    int lock_fd, wal_lock_fd;
    bool is_running;
    char *db, *wal_dir; /* the copies */
    struct engine_leveldb *engine;
    struct kv *kv;
    struct wal *wal;
};

static int fail(struct job *j, int err, const char *what)
{
    *j->error = xasprintf("%s: %s", what, strerror(-err));
    return err;
}

/* ---- the directory ---- */

/* Keeps a stopped member from starting meanwhile. A copy may have no such file. */
static int lock(struct job *j, const char *path, int *ret_fd)
{
    *ret_fd = open(path, O_RDONLY | O_CLOEXEC);
    if (*ret_fd < 0)
        return errno == ENOENT ? 0 : fail(j, -errno, path);
    if (flock(*ret_fd, LOCK_EX | LOCK_NB) != 0 && errno == EWOULDBLOCK)
        j->is_running = true;
    return 0;
}

/* The keyspace is taken first: the WAL then has the entries that follow it. */
static int copy_files(struct job *j, const char *db, const char *wal)
{
    CLEANUP(dir_image_fini) struct dir_image db_image = {0};
    CLEANUP(dir_image_fini) struct dir_image wal_image = {0};
    int e = dir_image_take(&db_image, db);

    if (e != 0)
        return fail(j, e, db);
    e = dir_image_take(&wal_image, wal);
    if (e != 0 && j->args->inspect == NULL)
        return fail(j, e, wal);
    e = dir_image_copy(&db_image, j->db);
    if (e == 0)
        e = dir_image_copy(&wal_image, j->wal_dir);
    if (e != 0)
        *j->error = xasprintf("cannot copy %s to %s: %s", j->args->data_dir, j->args->scratch,
                              strerror(-e));
    return e;
}

static int copy_member(struct job *j)
{
    const struct member_export_args *a = j->args;
    CLEANUP(freep) char *lock_file = xasprintf("%s/" DATA_LOCK, a->data_dir);
    CLEANUP(freep) char *db = xasprintf("%s/" DATA_MEMBER_DB, a->data_dir);
    CLEANUP(freep)
    char *wal = a->wal_dir != NULL && *a->wal_dir != '\0'
                    ? xstrdup(a->wal_dir)
                    : xasprintf("%s/" DATA_MEMBER_WAL, a->data_dir);
    int e = lock(j, lock_file, &j->lock_fd);

    if (e == 0 && !j->is_running)
        e = lock(j, wal, &j->wal_lock_fd);
    if (e == 0 && access(db, F_OK) != 0) {
        *j->error =
            xasprintf("%s is not the data directory of a member: there is no %s", a->data_dir, db);
        e = -ENOENT;
    }
    return e == 0 ? copy_files(j, db, wal) : e;
}

/* ---- the state ---- */

static void on_written(void *user, uint64_t sequence)
{
    const struct job *j = user;

    if (j->kv != NULL)
        kv_on_written(j->kv, sequence);
}

static void on_durable(void *user, uint64_t sequence)
{
}

static void on_fatal(void *user, const char *text)
{
    const struct job *j = user;

    /* any thread; it is a copy, and what was begun is removed by the next run */
    fprintf(stderr, "Error: %s: %s\n", j->args->data_dir, text);
    _exit(1);
}

/* The checkpoint's index is the one witness of the keys that does not come from LevelDB. */
static int open_keyspace(struct job *j, char **ret_error)
{
    CLEANUP(snapshot_file_close) struct snapshot_file checkpoint = {0};
    CLEANUP(freep) char *path = xasprintf("%s/" DATA_CHECKPOINT, j->db);
    CLEANUP(freep) char *warning = NULL;
    int e = access(path, F_OK) == 0 ? snapshot_file_map(path, &checkpoint, ret_error) : 0;

    if (e == 0)
        e = kv_open(
            &(struct kv_args){.engine = engine_leveldb_kv(j->engine), .checkpoint = checkpoint.map},
            &j->kv, ret_error, &warning);
    if (warning != NULL)
        fprintf(stderr, "Warning: %s: %s\n", j->args->data_dir, warning);
    return e;
}

static int open_state(struct job *j)
{
    CLEANUP(freep) char *why = NULL;
    struct wal_error wal_why = {.text = ""};
    int e = engine_leveldb_open(&(struct engine_leveldb_args){.loop = j->args->loop,
                                                              .path = j->db,
                                                              .no_fsync = true,
                                                              .written = on_written,
                                                              .durable = on_durable,
                                                              .fatal = on_fatal,
                                                              .user = j},
                                &j->engine, &why);

    if (e == 0)
        e = open_keyspace(j, &why);
    if (e != 0) {
        *j->error = xasprintf("%s: %s", j->args->data_dir, why != NULL ? why : strerror(-e));
        return e;
    }
    e = wal_open(&(struct wal_options){.wal_dir = j->wal_dir, .unsafe_no_fsync = true}, NULL,
                 &j->wal, &wal_why);
    if (e != 0)
        *j->error = xasprintf("%s: its log cannot be read: %s", j->args->data_dir,
                              *wal_why.text != '\0' ? wal_why.text : strerror(-e));
    return e;
}

/* What is in the log of the only voter is committed; of several, what this one had heard of. */
static uint64_t committed_index(const struct job *j)
{
    const struct store_members *members = kv_members(j->kv);
    const struct wal_info *info = wal_info(j->wal);
    size_t voters = 0;

    for (size_t i = 0; i < members->count; i++)
        voters += !members->list[i].removed && !members->list[i].is_learner;
    return voters == 1 ? info->last_index : info->hard_state.commit;
}

static int execute(struct job *j, const struct wal_entries *entries)
{
    int r = 0;

    while (engine_leveldb_is_full(j->engine))
        loop_run_once(j->args->loop, WAIT_MS);
    kv_begin_turn(j->kv);
    for (size_t i = 0; i < entries->count && r >= 0; i++) {
        const struct wal_entry *e = &entries->entries[i];

        if (i > 0 && e[-1].type == PROTO_ENTRY_CONF)
            break; /* there may be other voters now: see what is committed */
        r = kv_apply(j->kv,
                     &(struct proto_entry){.index = e->index,
                                           .term = e->term,
                                           .type = (enum proto_entry_type)e->type,
                                           .data = e->data},
                     NULL);
    }
    kv_end_turn(j->kv);
    return r < 0 ? fail(j, r, "an entry of its log cannot be executed") : 0;
}

static int replay(struct job *j)
{
    struct wal_entries entries = WAL_ENTRIES_INIT;
    uint64_t next;
    int e = 0;

    while (e == 0 && (next = kv_applied_index(j->kv) + 1) <= committed_index(j)) {
        e = wal_read_entries(j->wal, next, committed_index(j), READ_BYTES, &entries);
        if (e == -ENOENT)
            *j->error =
                xasprintf("%s: its keys end at entry %" PRIu64
                          " and its log begins later: start the member once, so that it is sent "
                          "what is missing",
                          j->args->data_dir, next - 1);
        else if (e != 0)
            fail(j, e, "its log cannot be read");
        else
            e = execute(j, &entries);
    }
    wal_entries_fini(&entries);
    return e;
}

/* ---- the file ---- */

static int write_file(struct job *j, struct kv_export *x)
{
    CLEANUP(closep) int fd = open(j->args->path, O_WRONLY | O_CREAT | O_EXCL | O_CLOEXEC, 0600);
    CLEANUP(buf_fini) struct buf block = BUF_INIT;
    int r = fd >= 0 ? 1 : -errno;

    while (r == 1) {
        int e;

        buf_clear(&block);
        r = kv_export_step(x, WRITE_BYTES, &block);
        e = r >= 0 ? file_write_all(fd, buf_bytes(&block)) : 0;
        if (e != 0)
            r = e;
    }
    return r;
}

static int export(struct job *j)
{
    struct kv_export *x = kv_export_new(j->kv);
    int r = 1;

    while (!kv_export_take_leases(x, LEASES))
        ;
    while (!kv_export_ready(x))
        loop_run_once(j->args->loop, WAIT_MS);
    while (r == 1)
        r = kv_export_measure(x, RECORDS);
    if (r == 0)
        r = write_file(j, x);
    kv_export_free(x);
    return r != 0 ? fail(j, r, j->args->path) : 0;
}

static int attempt_export(const struct member_export_args *args, uint64_t *ret_key_count,
                          bool *ret_may_retry, char **ret_error)
{
    struct job j = {.args = args,
                    .error = ret_error,
                    .lock_fd = -1,
                    .wal_lock_fd = -1,
                    .db = xasprintf("%s/" DATA_DB, args->scratch),
                    .wal_dir = xasprintf("%s/" DATA_WAL, args->scratch)};
    int e = copy_member(&j);

    if (e == 0)
        e = open_state(&j);
    if (e == 0)
        e = replay(&j);
    /* A running member may have replaced its keyspace or removed a file at the wrong moment. */
    *ret_may_retry = j.is_running && (e == -EAGAIN || e == -EBADMSG || e == -ENOENT);
    if (args->inspect != NULL && j.kv != NULL) {
        args->inspect(args->user, j.kv);
        *ret_may_retry = false;
        e = 0;
    } else if (e == 0) {
        e = export(&j);
    }
    if (e == 0) {
        struct kv_stats stats;

        kv_get_stats(j.kv, &stats);
        *ret_key_count = stats.key_count;
    }
    wal_close(j.wal);
    kv_free(j.kv);
    engine_leveldb_close(j.engine);
    closep(&j.lock_fd);
    closep(&j.wal_lock_fd);
    tree_remove(j.db);
    tree_remove(j.wal_dir);
    free(j.db);
    free(j.wal_dir);
    return e;
}

int member_export(const struct member_export_args *args, uint64_t *ret_key_count, char **ret_error)
{
    struct rlimit files;

    if (getrlimit(RLIMIT_NOFILE, &files) == 0) { /* every table is held open */
        files.rlim_cur = files.rlim_max;
        (void)setrlimit(RLIMIT_NOFILE, &files);
    }
    for (int attempt = 1;; attempt++) {
        bool may_retry;
        int e = attempt_export(args, ret_key_count, &may_retry, ret_error);

        if (!may_retry || attempt == ATTEMPTS)
            return e;
        free(TAKE(*ret_error));
    }
}
