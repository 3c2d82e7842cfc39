/* Reads and writes member/repairs: a version, the fields in order, and a CRC-32C. */
#include "raftd/repair/history.h"

#include <assert.h>
#include <errno.h>
#include <stdlib.h>
#include <string.h>
#include "lib/datadir/names.h"
#include "lib/log/log.h"
#include "lib/loop/loop.h"
#include "lib/metrics/metrics.h"
#include "lib/util/fs/atomic_file.h"
#include "lib/util/hash/crc32c.h"
#include "lib/util/macros.h"
#include "lib/util/fs/small_file.h"
#include "lib/util/xmalloc.h"
#include "lib/wire/wire.h"

enum {
    FILE_VERSION = 1,
    STREAK_S = 3600,
    STREAK_FREE = 3, /* so many repairs in a row begin at once */
    DELAY_S_MIN = 5,
    DELAY_DOUBLINGS_MAX = 7, /* about ten minutes */
};

struct history_save {
    struct repair_history *history; /* NULL: it is gone */
    struct loop *loop;
    char *path;
    struct buf data;
    int result;
};

static int decode(struct bytes in, struct repair_history *h)
{
    struct wire_reader r = wire_reader(in);
    struct repair_history found = *h;
    uint32_t version = wire_get_u32(&r), crc;

    found.repairs = wire_get_u64(&r);
    found.wal_repairs = wire_get_u64(&r);
    found.streak = wire_get_u64(&r);
    found.last_s = wire_get_u64(&r);
    found.is_open = wire_get_u8(&r) != 0;
    found.is_wal = wire_get_u8(&r) != 0;
    found.must_disarm = wire_get_u8(&r) != 0;
    crc = wire_get_u32(&r);
    if (wire_reader_done(&r) != 0 || version != FILE_VERSION ||
        crc != crc32c(0, in.data, in.len - sizeof(crc)))
        return -EBADMSG;
    *h = found;
    return 0;
}

static void encode(const struct repair_history *h, struct buf *b)
{
    wire_put_u32(b, FILE_VERSION);
    wire_put_u64(b, h->repairs);
    wire_put_u64(b, h->wal_repairs);
    wire_put_u64(b, h->streak);
    wire_put_u64(b, h->last_s);
    wire_put_u8(b, h->is_open);
    wire_put_u8(b, h->is_wal);
    wire_put_u8(b, h->must_disarm);
    wire_put_u32(b, crc32c(0, b->data, b->len));
}

static void save(struct repair_history *h, struct loop *loop);

static void save_run(void *arg)
{
    struct history_save *s = arg;

    s->result = atomic_file_write(s->path, buf_bytes(&s->data), 0600, true);
}

static void save_done(void *arg)
{
    struct history_save *s = arg;

    if (s->result != 0)
        log_warn("cannot write %s: %s", s->path, strerror(-s->result));
    if (s->history != NULL) {
        s->history->saving = NULL;
        if (s->history->is_outdated)
            save(s->history, s->loop);
    }
    free(s->path);
    buf_fini(&s->data);
    free(s);
}

/* Without a loop, it blocks. */
static void save(struct repair_history *h, struct loop *loop)
{
    struct history_save *s;

    assert(loop != NULL || h->saving == NULL);
    h->is_outdated = h->saving != NULL;
    if (h->is_outdated)
        return;
    s = h->saving = xcalloc(1, sizeof(*s));
    *s = (struct history_save){.history = h, .loop = loop, .path = xstrdup(h->path)};
    encode(h, &s->data);
    if (loop != NULL) {
        loop_submit(loop, &(struct loop_job){.run = save_run, .done = save_done, .arg = s});
    } else {
        save_run(s);
        save_done(s);
    }
}

void repair_history_init(struct repair_history *h, const char *member_dir)
{
    CLEANUP(buf_fini) struct buf b = BUF_INIT;
    int e;

    *h = (struct repair_history){.path = xasprintf("%s/" DATA_REPAIRS, member_dir)};
    e = small_file_read(h->path, &b);
    if (e == 0)
        e = decode(buf_bytes(&b), h);
    if (e != 0 && e != -ENOENT)
        log_warn("repairs are counted from zero, because %s cannot be read: %s", h->path,
                 e == -EBADMSG ? "it is corrupt" : strerror(-e));
}

void repair_history_fini(struct repair_history *h)
{
    if (h->saving != NULL)
        h->saving->history = NULL;
    free(TAKE(h->path));
}

void repair_history_begin(struct repair_history *h, struct loop *loop)
{
    if (h->is_open)
        return;
    h->is_open = true;
    save(h, loop);
}

/* A clock that was set back ends the streak, so that it cannot prolong a delay. */
static bool is_recent(const struct repair_history *h, uint64_t now_s)
{
    return now_s >= h->last_s && now_s - h->last_s < STREAK_S;
}

static void extend_streak(struct repair_history *h, uint64_t now_s)
{
    h->streak = is_recent(h, now_s) ? h->streak + 1 : 1;
}

void repair_history_replace_wal(struct repair_history *h, uint64_t now_s)
{
    extend_streak(h, now_s);
    h->last_s = now_s;
    h->is_open = h->is_wal = true;
    save(h, NULL); /* No core runs, and the process ends next. */
}

void repair_history_complete(struct repair_history *h, struct loop *loop, uint64_t now_s)
{
    assert(h->is_open);
    h->repairs++;
    h->wal_repairs += h->is_wal;
    if (!h->is_wal)
        extend_streak(h, now_s);
    h->last_s = now_s;
    h->is_open = h->is_wal = false;
    h->must_disarm = true;
    save(h, loop);
}

void repair_history_disarmed(struct repair_history *h, struct loop *loop)
{
    h->must_disarm = false;
    save(h, loop);
}

uint64_t repair_history_delay_s(const struct repair_history *h, uint64_t now_s)
{
    uint64_t due_s;

    if (h->streak < STREAK_FREE || !is_recent(h, now_s))
        return 0;
    due_s = h->last_s +
            ((uint64_t)DELAY_S_MIN << MIN(h->streak - STREAK_FREE, (uint64_t)DELAY_DOUBLINGS_MAX));
    return due_s > now_s ? due_s - now_s : 0;
}

void repair_history_metrics(const struct repair_history *h, struct buf *b)
{
    static const char name[] = "conclave_repairs_total";

    metrics_family(b, name, "counter",
                   "Repairs of this member's data directory, by what was corrupt.");
    metrics_sample(b, name, "cause=\"keyspace\"", h->repairs - h->wal_repairs);
    metrics_sample(b, name, "cause=\"wal\"", h->wal_repairs);
    metrics_u64(b, "conclave_repair_last_timestamp_seconds", "gauge",
                "Unix time at which a repair last replaced the WAL or was completed, or 0.",
                h->last_s);
    metrics_u64(
        b, "conclave_repair_streak", "gauge",
        "Number of repairs in the latest series. A repair continues a series if it follows the previous repair within an hour.",
        h->streak);
}
