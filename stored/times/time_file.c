/* One job at a time appends the changed marks, or replaces the file. */
#include "stored/times/time_file.h"

#include <errno.h>
#include <fcntl.h>
#include <pthread.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#include "lib/datadir/names.h"
#include "lib/log/log.h"
#include "lib/loop/loop.h"
#include "lib/util/fs/atomic_file.h"
#include "lib/util/hash/crc32c.h"
#include "lib/util/macros.h"
#include "lib/util/xmalloc.h"
#include "lib/wire/wire.h"
#include "stored/times/time_record.h"

/* The header is a slot too. A mark of revision 0 only carries the uptime. */
enum {
    SLOT_BYTES = TIME_MARK_BYTES + 4,
    MAGIC = 0x4d495443, /* "CTIM" */
    VERSION = 1,
    SPARE_SLOTS = 4096,
    LOAD_MARKS = 2048,
    PAUSE_MS = 10, /* between writes; a crash of the process loses that much */
    SYNC_MS = 2000,
    RETRY_MS = 10000,
};

struct job {
    struct time_file *file; /* NULL once that is closed */
    pthread_mutex_t lock;   /* Closing carries the job out itself, or waits for it. */
    char *path;
    struct buf header; /* if not empty, the file is replaced */
    struct buf marks;  /* struct time_mark */
    size_t slot;
    bool syncs, has_run;
    int result;
};

struct time_file {
    struct time_file_args args;
    char *path;
    uint64_t cluster_id, incarnation;
    bool is_claimed, needs_rewrite, is_unsynced, has_failed;
    size_t slot_count;
    int64_t last_first; /* of the mark in the last slot */
    struct buf changed; /* struct time_mark */
    struct job *job;
    struct loop_timer *pause, *sync;
};

static struct time_mark *marks_of(const struct buf *b, size_t *ret_count)
{
    *ret_count = b->len / sizeof(struct time_mark);
    return (struct time_mark *)(void *)b->data;
}

/* ---- on a worker ---- */

static void seal_slot(struct buf *b)
{
    wire_put_u32(b, crc32c(0, b->data + b->len - TIME_MARK_BYTES, TIME_MARK_BYTES));
}

static int write_job(struct job *job)
{
    CLEANUP(buf_fini) struct buf bytes = BUF_INIT;
    CLEANUP(closep) int fd = -1;
    size_t count;
    const struct time_mark *marks = marks_of(&job->marks, &count);
    int r;

    buf_append_bytes(&bytes, buf_bytes(&job->header));
    for (size_t i = 0; i < count; i++) {
        time_mark_write(&bytes, &marks[i], 0);
        seal_slot(&bytes);
    }
    if (job->header.len > 0)
        return atomic_file_write(job->path, buf_bytes(&bytes), 0600, job->syncs);
    fd = open(job->path, O_WRONLY | O_CLOEXEC);
    if (fd < 0 || lseek(fd, (off_t)job->slot * SLOT_BYTES, SEEK_SET) < 0)
        return -errno;
    r = file_write_all(fd, buf_bytes(&bytes));
    return r == 0 && job->syncs && fdatasync(fd) != 0 ? -errno : r;
}

static void run_job(void *arg)
{
    struct job *job = arg;

    pthread_mutex_lock(&job->lock);
    if (!job->has_run)
        job->result = write_job(job);
    job->has_run = true;
    pthread_mutex_unlock(&job->lock);
}

/* ---- writing ---- */

static void put_header(const struct time_file *f, struct buf *b)
{
    wire_put_u32(b, MAGIC);
    wire_put_u32(b, VERSION);
    wire_put_u64(b, f->cluster_id);
    wire_put_u64(b, f->incarnation);
    while (b->len < TIME_MARK_BYTES)
        wire_put_u8(b, 0);
    seal_slot(b);
}

static struct job *job_new(struct time_file *f, bool syncs)
{
    const struct time_record *record = f->args.record;
    struct job *job = xcalloc(1, sizeof(*job));
    const struct time_mark *marks;
    size_t count;

    job->file = f;
    job->path = xstrdup(f->path);
    pthread_mutex_init(&job->lock, NULL);
    if (f->needs_rewrite || f->slot_count > 2 * record->count + SPARE_SLOTS) {
        put_header(f, &job->header);
        buf_append(&job->marks, record->marks, record->count * sizeof(*record->marks));
        buf_fini(&f->changed);
        f->slot_count = 1;
        f->last_first = -1;
        f->needs_rewrite = false;
        syncs = true;
    } else {
        job->marks = f->changed;
        f->changed = BUF_INIT;
    }
    marks = marks_of(&job->marks, &count);
    /* A mark that has grown takes its old slot. */
    job->slot = f->slot_count - (count > 0 && marks[0].first == f->last_first);
    job->syncs = syncs && !f->args.no_fsync;
    f->slot_count = job->slot + count;
    f->last_first = count > 0 ? marks[count - 1].first : f->last_first;
    f->is_unsynced = !syncs;
    return job;
}

static void job_free(struct job *job)
{
    pthread_mutex_destroy(&job->lock);
    buf_fini(&job->header);
    buf_fini(&job->marks);
    free(job->path);
    free(job);
}

static void take_result(struct time_file *f, int result)
{
    if (result < 0 && !f->has_failed)
        log_warn("cannot write the times of revisions to %s: %s", f->path, strerror(-result));
    f->has_failed = result < 0;
    f->needs_rewrite = f->needs_rewrite || f->has_failed;
}

static void on_done(void *arg)
{
    struct job *job = arg;
    struct time_file *f = job->file;

    if (f != NULL) {
        f->job = NULL;
        take_result(f, job->result);
        loop_timer_start(f->pause, f->has_failed ? RETRY_MS : PAUSE_MS, 0);
    }
    job_free(job);
}

static void write_if_due(void *user)
{
    struct time_file *f = user;
    bool syncs = f->is_unsynced && !loop_timer_active(f->sync);

    if (!f->is_claimed || f->job != NULL || loop_timer_active(f->pause) ||
        (!syncs && !f->needs_rewrite && f->changed.len == 0))
        return;
    f->job = job_new(f, syncs);
    if (f->is_unsynced && !loop_timer_active(f->sync))
        loop_timer_start(f->sync, SYNC_MS, 0);
    loop_submit(f->args.loop, &(struct loop_job){.run = run_job, .done = on_done, .arg = f->job});
}

static void on_changed(void *user, const struct time_mark *mark)
{
    struct time_file *f = user;
    size_t count;
    struct time_mark *marks = marks_of(&f->changed, &count);

    if (mark == NULL)
        f->needs_rewrite = true;
    else if (count > 0 && marks[count - 1].first == mark->first)
        marks[count - 1] = *mark;
    else if (!f->needs_rewrite)
        buf_append(&f->changed, mark, sizeof(*mark));
    write_if_due(f);
}

void time_file_note_uptime(struct time_file *f, int64_t uptime_ms)
{
    on_changed(f, &(struct time_mark){.uptime_ms = uptime_ms});
}

/* ---- reading ---- */

/* Returns 1, 0 at the end of the file, or -EBADMSG. */
static int read_slot(FILE *in, uint8_t slot[SLOT_BYTES])
{
    uint32_t crc;

    if (fread(slot, SLOT_BYTES, 1, in) != 1)
        return 0;
    memcpy(&crc, slot + TIME_MARK_BYTES, sizeof(crc));
    return crc == crc32c(0, slot, TIME_MARK_BYTES) ? 1 : -EBADMSG;
}

static bool read_header(struct time_file *f, FILE *in)
{
    uint8_t slot[SLOT_BYTES] = {0};
    struct wire_reader r = wire_reader(bytes_of(slot, TIME_MARK_BYTES));

    if (read_slot(in, slot) != 1 || wire_get_u32(&r) != MAGIC || wire_get_u32(&r) != VERSION)
        return false;
    f->cluster_id = wire_get_u64(&r);
    f->incarnation = wire_get_u64(&r);
    f->slot_count = 1;
    return true;
}

/* Returns whether all marks were sound. */
static bool read_marks(struct time_file *f, FILE *in, int64_t *uptime_ms)
{
    CLEANUP(freep) struct time_mark *run = xcalloc(LOAD_MARKS, sizeof(*run));
    uint8_t slot[SLOT_BYTES] = {0};
    bool is_sound = true;
    size_t count = 0;
    int e;

    for (; (e = read_slot(in, slot)) != 0; f->slot_count++) {
        struct wire_reader r = wire_reader(bytes_of(slot, TIME_MARK_BYTES));
        struct time_mark m;

        if (e < 0 || !time_mark_read(&r, 0, &m)) {
            is_sound = false;
            continue;
        }
        *uptime_ms = MAX(*uptime_ms, m.uptime_ms);
        if (m.first == 0)
            continue;
        if (count == LOAD_MARKS || (count > 0 && m.first <= run[count - 1].last)) {
            time_record_merge(f->args.record, run, count, true);
            count = 0;
        }
        run[count++] = m;
    }
    time_record_merge(f->args.record, run, count, true);
    return is_sound && !ferror(in);
}

struct time_file *time_file_open(const struct time_file_args *args, int64_t *ret_uptime_ms)
{
    struct time_file *f = xcalloc(1, sizeof(*f));
    FILE *in;
    int fd;

    f->args = *args;
    f->path = xasprintf("%s/" DATA_TIMES, args->member_dir);
    f->pause = loop_timer_new(args->loop, "times file", write_if_due, f);
    f->sync = loop_timer_new(args->loop, "times sync", write_if_due, f);
    f->last_first = -1;
    *ret_uptime_ms = 0;
    fd = open(f->path, O_RDONLY | O_CLOEXEC | O_NONBLOCK); /* A FIFO must not hold up the start. */
    in = fd >= 0 ? fdopen(fd, "r") : NULL;
    if (in == NULL && errno != ENOENT)
        log_warn("cannot read the times of revisions in %s: %s", f->path, strerror(errno));
    f->needs_rewrite = in == NULL || !read_header(f, in) || !read_marks(f, in, ret_uptime_ms);
    if (in != NULL && f->needs_rewrite)
        log_warn("ignoring unreadable times of revisions in %s", f->path);
    if (in != NULL)
        fclose(in);
    args->record->changed = on_changed;
    args->record->user = f;
    return f;
}

bool time_file_claim(struct time_file *f, uint64_t cluster_id, uint64_t incarnation)
{
    bool is_same = f->cluster_id == cluster_id && f->incarnation == incarnation;
    bool is_foreign = !is_same && f->cluster_id != 0;

    if (is_same && f->is_claimed)
        return true;
    f->cluster_id = cluster_id;
    f->incarnation = incarnation;
    f->needs_rewrite = f->needs_rewrite || !is_same;
    if (is_foreign)
        time_record_truncate(f->args.record, 0);
    f->is_claimed = true;
    write_if_due(f);
    return !is_foreign;
}

void time_file_close(struct time_file *f, int64_t uptime_ms)
{
    struct job *job;

    if (f == NULL)
        return;
    if (f->job != NULL) {
        run_job(f->job);
        take_result(f, f->job->result);
        f->job->file = NULL;
    }
    if (f->is_claimed) {
        job = job_new(f, true);
        buf_append(&job->marks, &(struct time_mark){.uptime_ms = uptime_ms},
                   sizeof(struct time_mark));
        take_result(f, write_job(job));
        job_free(job);
    }
    f->args.record->changed = NULL;
    loop_timer_free(f->pause);
    loop_timer_free(f->sync);
    buf_fini(&f->changed);
    free(f->path);
    free(f);
}
