/*
 * Two chunks take turns: the reader empties one while a job fills the other. Each job has a new
 * iterator, because an old one keeps LevelDB from removing tables.
 */
#include "stored/kv/kv_scan.h"

#include <errno.h>
#include <stdlib.h>

#include "lib/util/macros.h"
#include "lib/util/xmalloc.h"
#include "lib/wire/wire.h"
#include "stored/kv/kv_engine.h"
#include "stored/kv/kv_internal.h"

enum { CHUNK_BYTES = 256 << 10 }; /* A worker needs about half a millisecond for it. */

struct kv_scan {
    struct kv_engine *engine;
    int64_t revision;
    struct buf chunk;
    struct wire_reader unread; /* of the chunk */
    bool job_running, abandoned;

    /* A running job owns the fields below. */
    struct kv_engine_iter *it;
    uint8_t from[KV_RECORD_KEY_BYTES];
    struct buf ahead;
    int result; /* behind `ahead`: 1 for more versions, 0 for the end, or a negative errno */
};

/* Returns whether the chunk got full. */
static bool copy_versions(struct kv_scan *s)
{
    const struct kv_engine_ops *ops = s->engine->ops;
    int64_t main;
    uint32_t sub;

    for (; ops->iter_valid(s->it); ops->iter_next(s->it)) {
        if (!kv_record_key_parse(ops->iter_key(s->it), &main, &sub))
            continue;
        if (main > s->revision)
            return false;
        if (s->ahead.len >= CHUNK_BYTES) {
            kv_record_key(s->from, main, sub);
            return true;
        }
        wire_put_i64(&s->ahead, main);
        wire_put_u32(&s->ahead, sub);
        wire_put_bytes(&s->ahead, ops->iter_value(s->it));
    }
    return false;
}

static void read_ahead(void *arg)
{
    struct kv_scan *s = arg;
    bool more;
    int r;

    s->engine->ops->iter_seek(s->it, bytes_of(s->from, sizeof(s->from)));
    more = copy_versions(s);
    r = s->engine->ops->iter_result(s->it);
    s->result = r < 0 ? r : more;
}

static void read_ahead_done(void *arg)
{
    struct kv_scan *s = arg;

    s->engine->ops->iter_free(TAKE(s->it));
    s->job_running = false;
    if (s->abandoned)
        kv_scan_free(s);
}

static void submit(struct kv_scan *s)
{
    s->it = s->engine->ops->iter_new(s->engine, false);
    s->job_running = true;
    kv_engine_submit(s->engine, (struct kv_engine_job){.run = read_ahead,
                                                       .done = read_ahead_done,
                                                       .arg = s,
                                                       .cancelled = &s->abandoned});
}

struct kv_scan *kv_scan_new(struct kv_engine *engine, int64_t revision)
{
    struct kv_scan *s = xcalloc(1, sizeof(*s));

    s->engine = engine;
    s->revision = revision;
    kv_record_key(s->from, 1, 0);
    submit(s);
    return s;
}

void kv_scan_free(struct kv_scan *scan)
{
    if (scan == NULL)
        return;
    scan->abandoned = true;
    if (scan->job_running)
        return;
    buf_fini(&scan->chunk);
    buf_fini(&scan->ahead);
    free(scan);
}

bool kv_scan_waits(const struct kv_scan *scan)
{
    return scan->unread.pos == scan->unread.end && scan->job_running;
}

static void swap_chunks(struct kv_scan *s)
{
    struct buf spare = s->chunk;

    s->chunk = s->ahead;
    s->unread = wire_reader(buf_bytes(&s->chunk));
    s->ahead = spare;
    buf_clear(&s->ahead);
    if (s->result == 1)
        submit(s);
}

int kv_scan_next(struct kv_scan *scan, struct kv_scanned *ret)
{
    if (scan->unread.pos == scan->unread.end) {
        if (scan->job_running)
            return -EAGAIN;
        if (scan->result < 0 || scan->ahead.len == 0)
            return scan->result;
        swap_chunks(scan);
    }
    ret->main = wire_get_i64(&scan->unread);
    ret->sub = wire_get_u32(&scan->unread);
    ret->record = wire_get_bytes(&scan->unread);
    return 1;
}
