/*
 * A pass has these stages, at the lowest pace of long jobs (engine/engine_pace.h):
 *
 *     LISTING     CURRENT, the MANIFEST and the logs
 *     TABLES      every block of every table, from the device
 *     CHECKPOINT  the checkpoint file
 *     RECORDS     every version against its extent's digest, as LevelDB returns it
 *
 * The files show what the next start would find, and the records what a read would get. A corrupt
 * checkpoint is simply written again, because the index is in memory.
 */
#include "stored/upkeep/scrub.h"

#include <errno.h>
#include <fcntl.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <time.h>
#include <unistd.h>

#include "lib/datadir/names.h"
#include "lib/log/log.h"
#include "lib/loop/loop.h"
#include "lib/metrics/metrics.h"
#include "lib/util/macros.h"
#include "lib/util/fs/page_cache.h"
#include "lib/util/xmalloc.h"
#include "stored/engine/engine_leveldb.h"
#include "stored/engine/engine_pace.h"
#include "stored/engine/engine_verify.h"
#include "stored/kv/kv.h"
#include "stored/engine/kv_engine.h"
#include "stored/kv/disk/kv_scrub.h"
#include "stored/state/state.h"
#include "stored/state/stored_dir.h"
#include "stored/stored_conf.h"
#include "stored/turn/turn.h"
#include "stored/upkeep/checkpoint.h"

enum {
    FIRST_PASS_MS = 1000,
    RETRY_MS = 60000,
    CHECKPOINT_STEP_BYTES = 1 << 20,
};

enum stage { LISTING, TABLES, CHECKPOINT, RECORDS };

struct pass {
    struct stored_scrub *scrub;
    uint64_t begun_ms;
    struct kv_scrub *records;
    bool job_running, cancelled;
    struct engine_pace pace;

    /* A running job owns the fields below. */
    enum stage stage;
    char *dir;
    struct engine_tables tables;
    size_t table_at;
    int checkpoint_fd;
    struct kv_checkpoint_check checkpoint;
    bool is_checkpoint_corrupt;
    uint64_t bytes; /* that the job has read */
    int result;
    char *error;
};

struct stored_scrub {
    struct stored_scrub_args args;
    struct loop_timer *timer; /* until the next pass */
    struct pass *pass;
    uint64_t pass_count, bytes, completed_unix;
};

static void pass_free(struct pass *p)
{
    closep(&p->checkpoint_fd);
    free(p->tables.list);
    free(p->dir);
    free(p->error);
    free(p);
}

static void end_pass(struct stored_scrub *scrub)
{
    struct pass *p = TAKE(scrub->pass);

    if (p == NULL)
        return;
    kv_scrub_free(TAKE(p->records));
    p->cancelled = true;
    if (!p->job_running)
        pass_free(p);
}

static uint64_t interval_ms(const struct stored_scrub *scrub)
{
    return loop_ms_from_ns(scrub->args.conf->scrub_interval_ns);
}

/* ---- files; on a worker ---- */

static bool has_name(int fd)
{
    struct stat st;

    return fstat(fd, &st) == 0 && st.st_nlink > 0;
}

static void check_checkpoint(struct pass *p)
{
    CLEANUP(freep) char *path = xasprintf("%s/" DATA_CHECKPOINT, p->dir);
    CLEANUP(freep) uint8_t *piece = xmalloc(CHECKPOINT_STEP_BYTES);
    ssize_t n;

    if (p->checkpoint_fd < 0) {
        p->checkpoint_fd = open(path, O_RDONLY | O_CLOEXEC);
        if (p->checkpoint_fd < 0) {
            p->stage = RECORDS; /* A start does without one. */
            return;
        }
        page_cache_drop(p->checkpoint_fd);
    }
    n = read(p->checkpoint_fd, piece, CHECKPOINT_STEP_BYTES);
    p->bytes = (uint64_t)MAX(n, 0);
    if (n > 0 && kv_checkpoint_check(&p->checkpoint, bytes_of(piece, (size_t)n)))
        return;
    /* A file that is replaced meanwhile shrinks in steps, and has no name any more. */
    p->is_checkpoint_corrupt = (n != 0 || !p->checkpoint.is_complete) && has_name(p->checkpoint_fd);
    p->stage = RECORDS;
}

static void job_run(void *arg)
{
    struct pass *p = arg;

    p->bytes = 0;
    if (p->stage == LISTING) {
        p->result = engine_verify_open(p->dir, &p->tables, &p->error);
        p->stage = TABLES;
    } else if (p->table_at < p->tables.count) {
        p->bytes = p->tables.list[p->table_at].bytes;
        p->result = engine_verify_table(p->dir, p->tables.list[p->table_at++], &p->error);
    } else {
        p->stage = CHECKPOINT;
        check_checkpoint(p);
    }
    p->pace.piece_bytes = p->bytes;
}

/* ---- the loop's side ---- */

static void job_done(void *arg)
{
    struct pass *p = arg;
    struct stored_scrub *scrub = p->scrub;

    p->job_running = false;
    if (p->cancelled) {
        pass_free(p);
    } else if (p->result == -EBADMSG) {
        stored_turn_corrupt(scrub->args.turn, p->error);
    } else if (p->result < 0) {
        log_warn("scrub: %s; retrying later", p->error);
        end_pass(scrub);
        loop_timer_start(scrub->timer, MIN(interval_ms(scrub), (uint64_t)RETRY_MS), 0);
    } else {
        if (p->is_checkpoint_corrupt) {
            log_warn("scrub: %s/" DATA_CHECKPOINT " is corrupt; writing a new one", p->dir);
            stored_checkpoint_rewrite(scrub->args.checkpoint);
        }
        scrub->bytes += p->bytes;
    }
}

static void complete_pass(struct stored_scrub *scrub)
{
    uint64_t took_ms = loop_now_ms(scrub->args.loop) - scrub->pass->begun_ms;

    scrub->pass_count++;
    scrub->completed_unix = (uint64_t)time(NULL);
    end_pass(scrub);
    loop_timer_start(scrub->timer, interval_ms(scrub) - MIN(took_ms, interval_ms(scrub) / 2), 0);
}

static void check_records(struct stored_scrub *scrub)
{
    uint64_t bytes = 0;
    int r;

    if (scrub->pass->records == NULL)
        scrub->pass->records = kv_scrub_new(stored_state_kv(scrub->args.state));
    while ((r = kv_scrub_step(scrub->pass->records, &bytes)) == 1) {
        scrub->bytes += bytes;
        engine_leveldb_reopen_if_due(stored_state_engine(scrub->args.state));
        if (stored_turn_has_failed(scrub->args.turn))
            return;
    }
    if (r == 0)
        complete_pass(scrub);
    else if (r != -EAGAIN)
        stored_turn_fatal(scrub->args.turn, "scrub: the engine cannot be read");
}

void stored_scrub_work(struct stored_scrub *scrub)
{
    struct pass *p = scrub->pass;

    if (p == NULL || p->job_running || stored_turn_has_failed(scrub->args.turn))
        return;
    if (p->stage == RECORDS) {
        check_records(scrub);
        return;
    }
    p->job_running = true;
    kv_engine_submit(engine_leveldb_kv(stored_state_engine(scrub->args.state)),
                     (struct kv_engine_job){.run = job_run,
                                            .done = job_done,
                                            .arg = p,
                                            .cancelled = &p->cancelled,
                                            .pace = &p->pace});
}

static void on_timer(void *user)
{
    struct stored_scrub *scrub = user;

    if (scrub->pass == NULL) {
        scrub->pass = xmalloc(sizeof(*scrub->pass));
        *scrub->pass = (struct pass){.scrub = scrub,
                                     .begun_ms = loop_now_ms(scrub->args.loop),
                                     .dir = xstrdup(stored_state_dir(scrub->args.state)->db),
                                     .pace.urgency = ENGINE_PATIENT,
                                     .checkpoint_fd = -1};
    }
    stored_turn_request(scrub->args.turn);
}

void stored_scrub_state_open(struct stored_scrub *scrub)
{
    if (interval_ms(scrub) > 0)
        loop_timer_start(scrub->timer, MIN(interval_ms(scrub), (uint64_t)FIRST_PASS_MS), 0);
}

void stored_scrub_abandon(struct stored_scrub *scrub)
{
    loop_timer_stop(scrub->timer);
    end_pass(scrub);
}

void stored_scrub_metrics(const struct stored_scrub *scrub, struct buf *b)
{
    metrics_u64(b, "conclave_stored_scrub_passes_total", "counter",
                "Completed passes of the keyspace scrub.", scrub->pass_count);
    metrics_u64(b, "conclave_stored_scrub_bytes_total", "counter",
                "Bytes that the keyspace scrub has verified.", scrub->bytes);
    metrics_u64(b, "conclave_stored_scrub_last_completed_timestamp_seconds", "gauge",
                "Unix time at which the last pass of the keyspace scrub ended; 0 before the first.",
                scrub->completed_unix);
}

struct stored_scrub *stored_scrub_new(const struct stored_scrub_args *args)
{
    struct stored_scrub *scrub = xcalloc(1, sizeof(*scrub));

    scrub->args = *args;
    scrub->timer = loop_timer_new(args->loop, "scrub", on_timer, scrub);
    return scrub;
}

void stored_scrub_free(struct stored_scrub *scrub)
{
    if (scrub == NULL)
        return;
    end_pass(scrub);
    loop_timer_free(scrub->timer);
    free(scrub);
}
