/*
 * Neighbors in a range were often written together, and then a step of an iterator leads from one to
 * the next for a fraction of what it costs to look one up.
 */
#include "stored/kv/kv_fetch.h"

#include <assert.h>
#include <errno.h>
#include <stdlib.h>

#include "lib/util/xmalloc.h"
#include "stored/engine/kv_engine.h"
#include "stored/kv/kv_internal.h"

/* An iterator steps over so many, each with a batch record, rather than to seek. */
enum { NEAR_REVISIONS = 4 };

struct kv_fetch {
    struct kv_engine *engine;
    bool job_running, abandoned;

    /* A running job owns the fields below. */
    struct kv_engine_iter *it;
    struct buf bytes;
    int result;
    size_t count;
    struct kv_hole holes[];
};

int kv_fetch_seek(struct kv_engine *engine, struct kv_engine_iter *it, const struct kv_hole *hole,
                  bool is_near)
{
    const struct kv_engine_ops *ops = engine->ops;
    uint8_t encoded[KV_RECORD_KEY_BYTES];
    struct bytes key = {encoded, sizeof(encoded)};
    bool is_found;
    int r = -1;

    kv_record_key(encoded, hole->main, hole->sub);
    for (int i = 0; is_near && i < 2 * NEAR_REVISIONS && ops->iter_valid(it); i++) {
        r = bytes_cmp(ops->iter_key(it), key);
        if (r >= 0)
            break;
        ops->iter_next(it);
    }
    if (r != 0)
        ops->iter_seek(it, key);
    is_found = ops->iter_valid(it) && bytes_eq(ops->iter_key(it), key);
    if (is_found && ops->iter_value(it).len == hole->size)
        return 0;
    if (ops->iter_result(it) < 0)
        return -EIO;
    return kv_check_stored(engine, is_found ? 0 : -ENOENT, hole->main, hole->sub, BYTES_EMPTY);
}

int kv_fetch_now(struct kv_engine *engine, struct kv_engine_iter *it, const struct kv_hole *holes,
                 size_t count, uint8_t *base)
{
    for (const struct kv_hole *h = holes; h < holes + count; h++) {
        int r = kv_fetch_seek(engine, it, h, h > holes && h->main - h[-1].main <= NEAR_REVISIONS);

        if (r < 0)
            return r;
        memcpy(base + h->offset, engine->ops->iter_value(it).data, h->size);
    }
    return engine->ops->iter_result(it);
}

static void job_run(void *arg)
{
    struct kv_fetch *f = arg;

    f->result = kv_fetch_now(f->engine, f->it, f->holes, f->count, f->bytes.data);
}

static void job_done(void *arg)
{
    struct kv_fetch *f = arg;

    f->engine->ops->iter_free(TAKE(f->it));
    f->job_running = false;
    if (f->abandoned)
        kv_fetch_free(f);
}

struct kv_fetch *kv_fetch_new(struct kv_engine *engine, const struct kv_hole *holes, size_t count,
                              struct buf *out, size_t from)
{
    struct kv_fetch *f = xmalloc(sizeof(*f) + count * sizeof(holes[0]));

    *f = (struct kv_fetch){.engine = engine, .job_running = true, .count = count};
    for (size_t i = 0; i < count; i++) {
        assert(holes[i].offset >= from);
        f->holes[i] = holes[i];
        f->holes[i].offset -= from;
    }
    buf_append(&f->bytes, out->data + from, out->len - from);
    out->len = from;
    f->it = engine->ops->iter_new(engine, true);
    kv_engine_submit(engine,
                     (struct kv_engine_job){
                         .run = job_run, .done = job_done, .arg = f, .cancelled = &f->abandoned});
    return f;
}

bool kv_fetch_waits(const struct kv_fetch *f)
{
    return f->job_running;
}

int kv_fetch_take(const struct kv_fetch *f, struct buf *out)
{
    assert(!f->job_running);
    if (f->result == 0)
        buf_append_bytes(out, buf_bytes(&f->bytes));
    return f->result;
}

void kv_fetch_free(struct kv_fetch *f)
{
    if (f == NULL)
        return;
    f->abandoned = true;
    if (f->job_running)
        return;
    buf_fini(&f->bytes);
    free(f);
}
