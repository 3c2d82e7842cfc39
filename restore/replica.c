#include "restore/replica.h"

#include <errno.h>
#include <fcntl.h>
#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#include "lib/bbolt/snapshot_file.h"
#include "lib/datadir/names.h"
#include "lib/loop/loop.h"
#include "lib/proto/raftd_stored.h"
#include "lib/util/fs/atomic_file.h"
#include "lib/util/macros.h"
#include "lib/util/xmalloc.h"
#include "stored/engine/engine_leveldb.h"
#include "stored/kv/kv.h"

enum {
    WAIT_MS = 10,
    BATCH_BYTES = 1 << 20,
    STEP_BYTES = 256 << 10,
    STEP_KEYS = 1000,
    /* A start replays a change in about the time in which it reads this many bytes. */
    CHANGE_BYTES = 4096,
    CHECKPOINT_AFTER_BYTES = 16 << 20, /* less than a tenth of a second */
};

struct replica {
    struct loop *loop;
    char *db, *path, *tmp_path;
    struct engine_leveldb *engine;
    struct kv *kv;
    bool in_turn;
    uint64_t turn_bytes, entry_bytes;
    /* The checkpoint in place, and the replay_cost as of which it was begun. */
    bool has_checkpoint;
    uint64_t placed_cost;
    uint64_t lag; /* the cost that arose while it was written */
    /* The next one: `source` while it is produced, `fd` until it is placed. */
    struct kv_checkpoint *source;
    int fd;
    uint64_t next_index, next_cost;
};

static void on_written(void *user, uint64_t sequence)
{
    const struct replica *r = user;

    if (r->kv != NULL)
        kv_on_written(r->kv, sequence);
}

static void on_durable(void *user, uint64_t sequence)
{
    const struct replica *r = user;

    if (r->kv != NULL)
        kv_on_durable(r->kv, sequence);
}

static void on_fatal(void *user, const char *text)
{
    const struct replica *r = user;

    fprintf(stderr, "Error: %s: %s\n", r->db, text); /* on any thread */
    _exit(1);
}

static int open_keyspace(struct replica *r, char **ret_error)
{
    CLEANUP(snapshot_file_close) struct snapshot_file checkpoint = {0};
    CLEANUP(freep) char *warning = NULL;
    struct kv_stats stats;
    int e = access(r->path, F_OK) == 0 ? snapshot_file_map(r->path, &checkpoint, ret_error) : 0;

    if (e == 0)
        e = kv_open(
            &(struct kv_args){.engine = engine_leveldb_kv(r->engine), .checkpoint = checkpoint.map},
            &r->kv, ret_error, &warning);
    if (e != 0)
        return e;
    kv_get_stats(r->kv, &stats);
    r->has_checkpoint = stats.loaded_index != 0;
    return 0;
}

int replica_open(struct loop *loop, const char *db, struct replica **ret, char **ret_error)
{
    struct replica *r = xmalloc(sizeof(*r));
    CLEANUP(freep) char *why = NULL;
    int e;

    *r = (struct replica){.loop = loop,
                          .db = xstrdup(db),
                          .path = xasprintf("%s/" DATA_CHECKPOINT, db),
                          .tmp_path = xasprintf("%s/" DATA_CHECKPOINT ".tmp", db),
                          .fd = -1};
    e = engine_leveldb_open(&(struct engine_leveldb_args){.loop = loop,
                                                          .path = db,
                                                          .written = on_written,
                                                          .durable = on_durable,
                                                          .fatal = on_fatal,
                                                          .user = r},
                            &r->engine, &why);
    if (e == 0)
        e = open_keyspace(r, &why);
    if (e == 0) {
        *ret = r;
        return 0;
    }
    *ret_error = xasprintf("%s: %s", db, why != NULL ? why : strerror(-e));
    replica_free(r);
    return e;
}

static void end_turn(struct replica *r)
{
    if (r->in_turn)
        kv_end_turn(r->kv);
    r->in_turn = false;
    r->turn_bytes = 0;
}

void replica_stop(struct replica *r)
{
    end_turn(r);
    kv_checkpoint_free(TAKE(r->source));
    closep(&r->fd);
    r->fd = -1;
    (void)unlink(r->tmp_path);
}

void replica_close(struct replica *r)
{
    replica_stop(r);
    engine_leveldb_close(TAKE(r->engine));
}

void replica_free(struct replica *r)
{
    if (r == NULL)
        return;
    replica_stop(r);
    kv_free(TAKE(r->kv));
    engine_leveldb_close(r->engine);
    free(r->db);
    free(r->path);
    free(r->tmp_path);
    free(r);
}

struct kv *replica_kv(const struct replica *r)
{
    return r->kv;
}

uint64_t replica_disk_bytes(const struct replica *r)
{
    struct engine_leveldb_stats stats;

    engine_leveldb_get_stats(r->engine, &stats);
    return stats.disk_bytes;
}

static void wait_for_room(struct replica *r)
{
    while (engine_leveldb_is_full(r->engine))
        loop_run_once(r->loop, WAIT_MS);
}

int replica_apply(struct replica *r, const struct proto_entry *entry, char **ret_error)
{
    int e;

    if (!r->in_turn) {
        wait_for_room(r);
        kv_begin_turn(r->kv);
        r->in_turn = true;
    }
    e = kv_apply(r->kv, entry, NULL);
    r->entry_bytes += entry->data.len;
    r->turn_bytes += entry->data.len;
    if (r->turn_bytes >= BATCH_BYTES)
        end_turn(r);
    if (e >= 0)
        return e;
    *ret_error = xasprintf("entry %" PRIu64 " cannot be applied: %s", entry->index, strerror(-e));
    return e;
}

/* ---- checkpoints ---- */

static uint64_t replay_cost(const struct replica *r)
{
    struct kv_stats stats;

    kv_get_stats(r->kv, &stats);
    return r->entry_bytes + stats.change_count * CHANGE_BYTES;
}

/* No checkpoint can be more recent than the time that it takes to write one. */
bool replica_starts_quickly(const struct replica *r)
{
    return r->has_checkpoint &&
           replay_cost(r) - r->placed_cost <= 4 * MAX(r->lag, (uint64_t)CHECKPOINT_AFTER_BYTES);
}

static int begin_checkpoint(struct replica *r)
{
    r->fd = open(r->tmp_path, O_WRONLY | O_CREAT | O_TRUNC | O_CLOEXEC, 0600);
    if (r->fd < 0)
        return -errno;
    r->source = kv_checkpoint_new(r->kv);
    r->next_index = kv_checkpoint_index(r->source);
    r->next_cost = replay_cost(r);
    return 1;
}

static int produce_checkpoint(struct replica *r)
{
    CLEANUP(buf_fini) struct buf block = BUF_INIT;
    int step = kv_checkpoint_step(r->source, STEP_BYTES, &block);
    int e = step < 0 ? step : file_write_all(r->fd, buf_bytes(&block));

    if (e == 0 && step == 0) {
        kv_checkpoint_free(TAKE(r->source));
        e = fdatasync(r->fd) == 0 ? 0 : -errno;
    }
    return e != 0 ? e : 1;
}

static int place_checkpoint(struct replica *r)
{
    int e;

    if (!kv_checkpoint_is_durable(r->kv)) {
        engine_leveldb_sync_written(r->engine);
        loop_run_once(r->loop, WAIT_MS);
        return 1;
    }
    closep(&r->fd);
    r->fd = -1;
    e = atomic_file_commit(r->tmp_path, r->path, true);
    if (e != 0)
        return e;
    kv_checkpoint_placed(r->kv, r->next_index);
    r->has_checkpoint = true;
    r->placed_cost = r->next_cost;
    r->lag = replay_cost(r) - r->next_cost;
    return 1;
}

static int step(struct replica *r)
{
    wait_for_room(r);
    if (r->source != NULL)
        return produce_checkpoint(r);
    if (r->fd >= 0)
        return place_checkpoint(r);
    if (!r->has_checkpoint ||
        replay_cost(r) - r->placed_cost >= MAX(2 * r->lag, (uint64_t)CHECKPOINT_AFTER_BYTES))
        return begin_checkpoint(r);
    if (kv_compact_needs_sync(r->kv))
        engine_leveldb_sync_written(r->engine);
    if (!kv_compact_pending(r->kv))
        return 0;
    kv_compact_step(r->kv, STEP_KEYS);
    return 1;
}

int replica_work(struct replica *r, uint64_t deadline_ns, char **ret_error)
{
    int e;

    end_turn(r);
    loop_run_once(r->loop, 0);
    while ((e = step(r)) == 1 && loop_clock_ns() < deadline_ns)
        continue;
    if (e < 0)
        *ret_error = xasprintf("%s: %s", r->tmp_path, strerror(-e));
    return e;
}
