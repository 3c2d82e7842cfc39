/* Two chunks take turns: the reader empties one while a job fills the other. */
#include "stored/kv/disk/kv_scan.h"

#include <errno.h>
#include <inttypes.h>
#include <stdlib.h>

#include "lib/util/macros.h"
#include "lib/util/xmalloc.h"
#include "lib/wire/wire.h"
#include "stored/engine/engine_pace.h"
#include "stored/engine/kv_engine.h"
#include "stored/kv/kv_internal.h"

enum {
    CHUNK_BYTES = 256 << 10, /* A worker needs about half a millisecond for it. */
    READ_BYTES = 2 << 20,    /* per job, if most of what it reads is not copied */
};

struct kv_scan {
    struct kv_scan_args args;
    struct buf chunk;
    struct wire_reader unread; /* of the chunk */
    bool job_running, abandoned;
    struct engine_pace pace; /* a copy, because an abandoned job outlives the caller's */

    /* A running job owns the fields below. */
    struct kv_engine_iter *it;
    bool is_positioned;
    uint64_t digest;
    struct buf ahead; /* each a struct kv_scanned and its data */
    int result;       /* behind `ahead`: 1 for more records, 0 for the end, or a negative errno */
};

static void copy_record(struct kv_scan *s, struct bytes key, struct bytes value)
{
    struct kv_scanned v = {.size = (uint32_t)value.len};
    struct kv_record record;

    if (kv_record_key_parse(key, &v.main, &v.sub)) {
        v.hash = kv_version_hash(v.main, v.sub, value);
        s->digest += v.hash;
        if (s->args.detail == KV_SCAN_KEYS && kv_record_decode(value, &record) == 0) {
            v.data = record.key;
            v.is_delete = record.is_delete;
        }
    } else if (s->args.detail == KV_SCAN_KEYS && kv_batch_key_parse(key, &v.main, &v.index)) {
        v.is_batch = true;
    } else {
        return;
    }
    if (s->args.detail == KV_SCAN_NOTHING)
        return;
    buf_append(&s->ahead, &v, sizeof(v));
    buf_append_bytes(&s->ahead, v.data);
}

/* Returns whether there are more records. */
static bool copy_records(struct kv_scan *s)
{
    const struct kv_engine_ops *ops = s->args.engine->ops;
    uint8_t last[KV_BATCH_KEY_BYTES];
    size_t max_bytes = s->args.pace != NULL ? engine_pace_piece_bytes(&s->pace) : READ_BYTES;
    size_t read_bytes = 0;

    kv_batch_key(last, s->args.last.revision, s->args.last.index);
    for (; ops->iter_valid(s->it); ops->iter_next(s->it)) {
        struct bytes key = ops->iter_key(s->it), value = ops->iter_value(s->it);

        if (bytes_cmp(key, bytes_of(last, sizeof(last))) > 0)
            return false;
        if (s->ahead.len >= CHUNK_BYTES || read_bytes >= max_bytes)
            return true;
        copy_record(s, key, value);
        read_bytes += key.len + value.len;
    }
    return false;
}

static void read_ahead(void *arg)
{
    struct kv_scan *s = arg;
    uint8_t first[KV_BATCH_KEY_BYTES];
    bool more;
    int r;

    if (!s->is_positioned) {
        kv_batch_key(first, s->args.after.revision, s->args.after.index + 1);
        s->args.engine->ops->iter_seek(s->it, bytes_of(first, sizeof(first)));
        s->is_positioned = true;
    }
    more = copy_records(s);
    r = s->args.engine->ops->iter_result(s->it);
    if (r == 0 && !more && s->digest != s->args.digest)
        r = kv_report_corruption(s->args.engine,
                                 "a record of the revisions %" PRId64 " to %" PRId64
                                 " is missing or changed",
                                 s->args.after.revision + 1, s->args.last.revision);
    s->result = r < 0 ? r : more;
}

static void read_ahead_done(void *arg)
{
    struct kv_scan *s = arg;

    s->job_running = false;
    if (s->abandoned)
        kv_scan_free(s);
    else if (s->args.pace != NULL)
        *s->args.pace = s->pace;
}

static void submit(struct kv_scan *s)
{
    s->job_running = true;
    kv_engine_submit(s->args.engine,
                     (struct kv_engine_job){.run = read_ahead,
                                            .done = read_ahead_done,
                                            .arg = s,
                                            .cancelled = &s->abandoned,
                                            .pace = s->args.pace != NULL ? &s->pace : NULL,
                                            .queue = KV_QUEUE_WRITES});
}

struct kv_scan *kv_scan_new(const struct kv_scan_args *args)
{
    struct kv_scan *s = xcalloc(1, sizeof(*s));

    s->args = *args;
    if (args->pace != NULL)
        s->pace = *args->pace;
    s->it = args->engine->ops->iter_new(args->engine, false);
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
    scan->args.engine->ops->iter_free(scan->it);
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

static void take_scanned(struct wire_reader *r, struct kv_scanned *ret)
{
    wire_take(r, ret, sizeof(*ret));
    ret->data.data = r->pos;
    r->pos += ret->data.len;
}

size_t kv_scan_peek(const struct kv_scan *scan, struct bytes *ret, size_t max)
{
    struct wire_reader r = scan->unread;
    struct kv_scanned v;
    size_t count = 0;

    while (count < max && r.pos < r.end) {
        take_scanned(&r, &v);
        ret[count++] = v.data;
    }
    return count;
}

int kv_scan_next(struct kv_scan *scan, struct kv_scanned *ret)
{
    while (scan->unread.pos == scan->unread.end) {
        if (scan->job_running)
            return -EAGAIN;
        if (scan->result < 0 || (scan->result == 0 && scan->ahead.len == 0))
            return scan->result;
        swap_chunks(scan);
    }
    take_scanned(&scan->unread, ret);
    return 1;
}

struct warming {
    const struct kv_engine_ops *ops;
    struct kv_engine_iter *it;
    uint8_t first[KV_BATCH_KEY_BYTES];
};

static void warm(void *arg)
{
    struct warming *w = arg;

    w->ops->iter_seek(w->it, bytes_of(w->first, sizeof(w->first)));
    while (w->ops->iter_valid(w->it))
        w->ops->iter_next(w->it);
}

static void warm_done(void *arg)
{
    struct warming *w = arg;

    w->ops->iter_free(w->it);
    free(w);
}

void kv_scan_warm(struct kv_engine *engine, struct kv_position after)
{
    static const bool never = false;
    struct warming *w = xmalloc(sizeof(*w));

    w->ops = engine->ops;
    w->it = engine->ops->iter_new(engine, false);
    kv_batch_key(w->first, after.revision, after.index + 1);
    kv_engine_submit(engine, (struct kv_engine_job){
                                 .run = warm, .done = warm_done, .arg = w, .cancelled = &never});
}
