/*
 * Decides when a checkpoint is due and takes it through these states:
 *
 *     idle --timer or entries--> PRODUCING (slices on the loop, paced file writes on a worker)
 *          --> SYNCING (worker) --> WAITING for the engine --> RENAMING (worker)
 *          --> PLACED (the keyspace is told) --> idle
 *
 * A checkpoint gets its name only when the engine is durable up to its index; otherwise it could be
 * ahead of the engine after a crash of the host. The file lives in the engine's directory, so that
 * activating a received state cannot combine one state's checkpoint with another's log.
 *
 * The cost of a checkpoint grows with the number of keys, and the cost of a start with the changes
 * since the last checkpoint. A large store therefore waits for more changes than
 * checkpoint-entries. A clean stop writes a checkpoint in one go, unless replaying the changes is
 * faster and hardly delays the next start. A member that has become idle writes that one in advance.
 */
#include "stored/upkeep/checkpoint.h"

#include <errno.h>
#include <fcntl.h>
#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#include "lib/datadir/names.h"
#include "lib/log/log.h"
#include "lib/loop/loop.h"
#include "lib/util/fs/atomic_file.h"
#include "lib/util/buf.h"
#include "lib/util/fs/gentle_io.h"
#include "lib/util/macros.h"
#include "lib/util/xmalloc.h"
#include "stored/engine/engine_leveldb.h"
#include "stored/engine/engine_pace.h"
#include "stored/engine/kv_engine.h"
#include "stored/kv/kv.h"
#include "stored/state/state.h"
#include "stored/state/stored_dir.h"
#include "stored/stored_conf.h"
#include "stored/turn/turn.h"
#include "stored/v2/v2_store.h"

enum {
    STEP_BYTES = 4 << 10,
    BLOCK_BYTES = 1 << 20, /* written at once at a stop */
    TABLES_PART_BYTES =
        128 << 10,              /* what a part of 64 KiB costs, because LevelDB merges it again */
    RETRY_NS = 2000000000,      /* after a failed write */
    POLL_MS = 1000,             /* between checks whether a checkpoint is due */
    KEYS_PER_CHANGE = 10,       /* a checkpoint is due after one change for every ten keys */
    BYTES_PER_CHANGE = 512,     /* larger values count as several changes */
    KEYS_PER_CHANGE_STOP = 32,  /* replaying a change costs as much as writing this many keys */
    CHANGES_AT_STOP_MAX = 5000, /* a start replays so many in a tenth of a second */
    IDLE_MS = 3000,
    KEYS_PER_IDLE_MS = 200, /* That is ten times as long as writing them takes. */
};

enum checkpoint_state { PRODUCING, SYNCING, WAITING, RENAMING, PLACED };

/* A checkpoint being written. While job_running, the worker owns fd, block, the paths and
 * result. */
struct checkpoint_file {
    struct stored_checkpoint *cp; /* NULL: abandoned; job_done frees this struct */
    enum checkpoint_state state;
    struct kv_checkpoint *source;
    uint64_t index, changes, put_bytes;
    struct engine_pace pace;
    size_t next_bytes; /* A piece is produced before the pace is asked, so it has the last size. */
    size_t tables_bytes; /* since the last piece */
    int fd;
    char *tmp_path, *path;
    struct buf block;
    uint64_t bytes;
    bool last_block, no_fsync, job_running, cancelled;
    bool is_hurried; /* disk space waits for it */
    int result;
};

struct stored_checkpoint {
    struct stored_checkpoint_args args;
    struct loop_timer *timer;
    struct checkpoint_file *file; /* being written; NULL: idle */
    uint64_t index;               /* of the checkpoint in place */
    uint64_t changes;             /* kv_stats.change_count as of that index */
    uint64_t put_bytes;           /* likewise */
    uint64_t begun_ns;
    uint64_t seen_changes, seen_ms; /* kv_stats.change_count, and since when it has been that */
    uint64_t failed_ns;             /* 0: the last one did not fail */
    bool is_wanted;                 /* there is no usable file in place */
};

static struct kv *kv_of(const struct stored_checkpoint *cp)
{
    return stored_state_kv(cp->args.state);
}

static void checkpoint_free(struct checkpoint_file *c)
{
    closep(&c->fd);
    buf_fini(&c->block);
    free(c->tmp_path);
    free(c->path);
    free(c);
}

static void paths_init(struct checkpoint_file *c, const struct stored_checkpoint *cp)
{
    c->path = xasprintf("%s/" DATA_CHECKPOINT, stored_state_dir(cp->args.state)->db);
    c->tmp_path = xasprintf("%s/" DATA_CHECKPOINT ".tmp", stored_state_dir(cp->args.state)->db);
    c->no_fsync = cp->args.conf->unsafe_no_fsync;
    c->fd = -1;
}

/* ---- file work; on a worker, or on the loop at stop ---- */

static int write_block(struct checkpoint_file *c)
{
    if (c->fd < 0)
        c->fd = open(c->tmp_path, O_WRONLY | O_CREAT | O_TRUNC | O_CLOEXEC, 0600);
    return c->fd < 0 ? -errno : file_write_all(c->fd, buf_bytes(&c->block));
}

/* Not fdatasync, which would write the file back in pieces (engine/hook_write.c). */
static int sync_file(struct checkpoint_file *c)
{
    int r = c->no_fsync || fsync(c->fd) == 0 ? 0 : -errno;

    close(c->fd);
    c->fd = -1;
    return r;
}

static int write_block_gently(struct checkpoint_file *c)
{
    int r = write_block(c);

    return r < 0 || c->no_fsync ? r
                                : gentle_write_back(c->fd, c->bytes - c->block.len, c->block.len);
}

static int replace_gently(struct checkpoint_file *c)
{
    int old = open(c->path, O_WRONLY | O_CLOEXEC | O_NOFOLLOW);
    int r = atomic_file_commit(c->tmp_path, c->path, !c->no_fsync);

    gentle_close(old, false);
    return r;
}

static void job_run(void *arg)
{
    struct checkpoint_file *c = arg;

    c->next_bytes = c->pace.piece_bytes;
    c->pace.piece_bytes = c->block.len + c->tables_bytes;
    if (c->state == RENAMING)
        c->result = replace_gently(c);
    else if (c->state == SYNCING)
        c->result = sync_file(c);
    else if (c->block.len > 0)
        c->result = write_block_gently(c);
}

/* ---- the loop's side ---- */

static void drop(struct stored_checkpoint *cp)
{
    struct checkpoint_file *c = TAKE(cp->file);

    if (c == NULL)
        return;
    kv_checkpoint_free(TAKE(c->source));
    c->cancelled = true;
    if (c->job_running)
        c->cp = NULL;
    else
        checkpoint_free(c);
}

static void advance(struct stored_checkpoint *cp);

static void job_done(void *arg)
{
    struct checkpoint_file *c = arg;
    struct stored_checkpoint *cp = c->cp;

    c->job_running = false;
    if (cp == NULL) {
        checkpoint_free(c);
        return;
    }
    if (c->result < 0) {
        /* No data is lost, as the logs are whole. The engine will report a full disk soon. */
        log_error("cannot write %s: %s", c->tmp_path, strerror(-c->result));
        cp->failed_ns = loop_now_ns(cp->args.loop);
        drop(cp);
        stored_turn_request(cp->args.turn); /* A compaction may have waited for it. */
        return;
    }
    switch (c->state) {
    case PRODUCING:
        buf_clear(&c->block);
        c->tables_bytes = 0;
        if (c->last_block)
            c->state = SYNCING;
        break;
    case SYNCING:
        c->state = WAITING;
        break;
    case RENAMING:
        cp->index = c->index;
        cp->changes = c->changes;
        cp->put_bytes = c->put_bytes;
        cp->is_wanted = false;
        cp->failed_ns = 0;
        log_debug("checkpoint at index %" PRIu64 ": %" PRIu64 " bytes", c->index, c->bytes);
        c->state = PLACED;
        break;
    case WAITING:
    case PLACED:
        PANIC("checkpoint job ended in state %d", (int)c->state);
    }
    advance(cp);
}

static void submit(struct stored_checkpoint *cp)
{
    cp->file->job_running = true;
    loop_submit(cp->args.loop,
                &(struct loop_job){.run = job_run, .done = job_done, .arg = cp->file});
}

static void submit_piece(struct stored_checkpoint *cp, struct checkpoint_file *c)
{
    if (c->is_hurried)
        c->pace.urgency = ENGINE_URGENT;
    else /* At a faster pace of the tables, LevelDB would have so much to merge that entries wait. */
        c->pace.urgency = c->tables_bytes > 0 ? ENGINE_PATIENT : ENGINE_USUAL;
    c->job_running = true;
    kv_engine_submit(engine_leveldb_kv(stored_state_engine(cp->args.state)),
                     (struct kv_engine_job){.run = job_run,
                                            .done = job_done,
                                            .arg = c,
                                            .cancelled = &c->cancelled,
                                            .pace = &c->pace});
}

static void produce_tables(struct stored_checkpoint *cp, struct checkpoint_file *c)
{
    uint64_t deadline =
        stored_state_takes_upkeep(cp->args.state) ? stored_turn_take_slice(cp->args.turn) : 0;

    while (kv_checkpoint_in_tables(c->source) && c->tables_bytes < c->next_bytes &&
           loop_clock_ns() < deadline) {
        kv_checkpoint_step(c->source, STEP_BYTES, &c->block);
        c->tables_bytes += TABLES_PART_BYTES;
    }
    if (!kv_checkpoint_in_tables(c->source))
        c->tables_bytes = 0;
    else if (c->tables_bytes >= c->next_bytes)
        submit_piece(cp, c);
}

static void produce(struct stored_checkpoint *cp, struct checkpoint_file *c)
{
    uint64_t deadline;
    int r = 1;

    if (kv_checkpoint_in_tables(c->source)) {
        produce_tables(cp, c);
        return;
    }
    deadline = stored_turn_take_slice(cp->args.turn);
    while (r == 1 && c->block.len < c->next_bytes && loop_clock_ns() < deadline) {
        size_t before = c->block.len;

        r = kv_checkpoint_step(c->source, STEP_BYTES, &c->block);
        c->bytes += c->block.len - before;
    }
    if (r < 0) {
        log_error("checkpoint: %s", strerror(-r));
        drop(cp);
        return;
    }
    if (r == 0) {
        c->last_block = true;
        kv_checkpoint_free(TAKE(c->source));
        stored_state_release_checkpoint(cp->args.state);
    }
    if (r == 0 || c->block.len >= c->next_bytes)
        submit_piece(cp, c);
}

static void advance(struct stored_checkpoint *cp)
{
    struct checkpoint_file *c = cp->file;

    if (c == NULL || c->job_running || stored_turn_has_failed(cp->args.turn) ||
        kv_is_ending(kv_of(cp)))
        return;
    switch (c->state) {
    case PRODUCING:
        produce(cp, c);
        break;
    case SYNCING:
        submit(cp);
        break;
    case WAITING: /* Each write and sync of the engine requests a turn. */
        if (!kv_checkpoint_is_durable(kv_of(cp))) {
            engine_leveldb_sync_written(stored_state_engine(cp->args.state));
            break;
        }
        c->state = RENAMING;
        submit(cp);
        break;
    case RENAMING:
        break;
    case PLACED:
        kv_checkpoint_placed(kv_of(cp), c->index);
        drop(cp);
        stored_turn_request(cp->args.turn);
        break;
    }
}

void stored_checkpoint_work(struct stored_checkpoint *cp)
{
    advance(cp);
}

/* The time that a checkpoint takes grows with this count. */
static uint64_t count_keys(const struct stored_checkpoint *cp, const struct kv_stats *stats)
{
    return stats->key_count + kv_v2(kv_of(cp))->root->children.count;
}

/* Counts the entries that a start would replay, or their versions or bytes if those take longer. */
static uint64_t changes_since(const struct stored_checkpoint *cp, const struct kv_stats *stats)
{
    uint64_t count =
        MAX(kv_applied_index(kv_of(cp)) - cp->index, stats->change_count - cp->changes);

    return MAX(count, (stats->put_bytes - cp->put_bytes) / BYTES_PER_CHANGE);
}

static void begin(struct stored_checkpoint *cp)
{
    struct kv_stats stats;
    struct checkpoint_file *c = xcalloc(1, sizeof(*c));

    c->cp = cp;
    c->next_bytes = ENGINE_PIECE_BYTES_MIN;
    paths_init(c, cp);
    c->source = kv_checkpoint_new(kv_of(cp));
    c->index = kv_checkpoint_index(c->source);
    kv_get_stats(kv_of(cp), &stats);
    c->changes = stats.change_count;
    c->put_bytes = stats.put_bytes;
    cp->file = c;
    cp->begun_ns = loop_now_ns(cp->args.loop);
    advance(cp);
}

static bool may_begin(const struct stored_checkpoint *cp)
{
    return !kv_is_ending(kv_of(cp)) &&
           (cp->failed_ns == 0 || loop_now_ns(cp->args.loop) - cp->failed_ns >= RETRY_NS);
}

void stored_checkpoint_hurry(struct stored_checkpoint *cp)
{
    if (cp->file == NULL && may_begin(cp))
        begin(cp);
    if (cp->file != NULL && !cp->file->is_hurried) {
        cp->file->is_hurried = true;
        stored_turn_request(cp->args.turn);
    }
}

void stored_checkpoint_rewrite(struct stored_checkpoint *cp)
{
    cp->is_wanted = true;
}

static bool is_idle_after_many_changes(struct stored_checkpoint *cp, const struct kv_stats *stats)
{
    uint64_t now = loop_now_ms(cp->args.loop);

    if (stats->change_count != cp->seen_changes) {
        cp->seen_changes = stats->change_count;
        cp->seen_ms = now;
    }
    return stats->change_count - cp->changes >= CHANGES_AT_STOP_MAX &&
           now - cp->seen_ms >= MAX(count_keys(cp, stats) / KEYS_PER_IDLE_MS, (uint64_t)IDLE_MS);
}

static void on_timer(void *user)
{
    struct stored_checkpoint *cp = user;
    struct kv_stats stats;
    bool due;

    if (kv_of(cp) == NULL || stored_turn_has_failed(cp->args.turn) ||
        stored_turn_is_stopping(cp->args.turn))
        return;
    if (cp->file != NULL) {
        advance(cp);
        return;
    }
    if ((kv_applied_index(kv_of(cp)) == cp->index && !cp->is_wanted) || !may_begin(cp))
        return;
    kv_get_stats(kv_of(cp), &stats);
    due = cp->is_wanted ||
          changes_since(cp, &stats) >=
              MAX(cp->args.conf->checkpoint_entries, count_keys(cp, &stats) / KEYS_PER_CHANGE);
    if (cp->args.conf->checkpoint_interval_ns != 0)
        due = due || is_idle_after_many_changes(cp, &stats) ||
              loop_now_ns(cp->args.loop) - cp->begun_ns >= cp->args.conf->checkpoint_interval_ns;
    if (due)
        begin(cp);
}

void stored_checkpoint_start(struct stored_checkpoint *cp)
{
    cp->begun_ns = loop_now_ns(cp->args.loop);
    cp->timer = loop_timer_new(cp->args.loop, "checkpoint", on_timer, cp);
    loop_timer_start_chore(cp->timer, POLL_MS);
}

void stored_checkpoint_stop(struct stored_checkpoint *cp)
{
    loop_timer_free(cp->timer);
    cp->timer = NULL;
    drop(cp);
}

void stored_checkpoint_abandon(struct stored_checkpoint *cp)
{
    drop(cp);
}

/* The links are closed by now, so the file is written on the loop and without slices. */
int stored_checkpoint_final_write(struct stored_checkpoint *cp, struct checkpoint_file **ret)
{
    struct checkpoint_file *c;
    struct kv_stats stats;
    int step, r = 0;

    kv_get_stats(kv_of(cp), &stats);
    if (!cp->is_wanted &&
        changes_since(cp, &stats) <
            MIN(count_keys(cp, &stats) / KEYS_PER_CHANGE_STOP, (uint64_t)CHANGES_AT_STOP_MAX))
        return -EALREADY;
    c = xcalloc(1, sizeof(*c));
    paths_init(c, cp);
    c->source = kv_checkpoint_new(kv_of(cp));
    c->index = kv_checkpoint_index(c->source);
    if (c->index == cp->index && !cp->is_wanted) {
        kv_checkpoint_free(TAKE(c->source));
        checkpoint_free(c);
        return -EALREADY;
    }
    do {
        step = kv_checkpoint_step(c->source, BLOCK_BYTES, &c->block);
        if (step >= 0)
            r = write_block(c);
        buf_clear(&c->block);
    } while (step == 1 && r == 0);
    kv_checkpoint_free(TAKE(c->source));
    if (step < 0)
        r = step;
    if (r == 0)
        r = sync_file(c);
    if (r < 0) {
        checkpoint_free(c);
        return r;
    }
    *ret = c;
    return 0;
}

int stored_checkpoint_final_place(struct checkpoint_file *c)
{
    int r = atomic_file_commit(c->tmp_path, c->path, !c->no_fsync);

    checkpoint_free(c);
    return r;
}

void stored_checkpoint_state_open(struct stored_checkpoint *cp)
{
    struct kv_stats stats;

    kv_get_stats(kv_of(cp), &stats);
    cp->index = stats.loaded_index;
    cp->changes = cp->put_bytes = 0;
    /* The checkpoint stores the digests, without which the next start verifies less. */
    cp->is_wanted = cp->index == 0 && kv_applied_index(kv_of(cp)) > 0;
}

uint64_t stored_checkpoint_index(const struct stored_checkpoint *cp)
{
    return cp->index;
}

bool stored_checkpoint_is_running(const struct stored_checkpoint *cp)
{
    return cp->file != NULL;
}

struct stored_checkpoint *stored_checkpoint_new(const struct stored_checkpoint_args *args)
{
    struct stored_checkpoint *cp = xcalloc(1, sizeof(*cp));

    cp->args = *args;
    return cp;
}

void stored_checkpoint_free(struct stored_checkpoint *cp)
{
    if (cp == NULL)
        return;
    stored_checkpoint_stop(cp);
    free(cp);
}
