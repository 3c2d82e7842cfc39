/* A piece ends between two revisions, unless a revision is much larger than a piece should be. */
#include "stored/kv/read/kv_log_piece.h"

#include <assert.h>
#include <stdlib.h>

#include "lib/util/macros.h"
#include "lib/util/xmalloc.h"
#include "stored/engine/kv_engine.h"
#include "stored/kv/kv_internal.h"

enum {
    KEPT_BYTES = 256 << 10,
    READ_BYTES = 2 << 20,
    WITHIN_REVISION_FACTOR = 8, /* of both; watchers get a revision in parts of 1 MB */
};

/* The record of a put or the key of a deletion follows it. */
struct copied {
    int64_t main;
    uint32_t sub, len, key_at, key_len;
    bool is_delete;
};

struct kv_log_piece {
    bool job_running, abandoned;

    /* A running job owns the fields below. */
    struct kv_log_iter *it;
    struct buf keys;
    struct kv_bounds bounds;
    int64_t last;
    struct kv_revision end;
    struct buf events;
    int result;
};

static void copy_event(struct kv_log_piece *p, const struct kv_event *e)
{
    struct bytes data = e->is_delete ? e->key : e->record;
    struct copied c = {.main = e->main,
                       .sub = e->sub,
                       .len = (uint32_t)data.len,
                       .key_at = (uint32_t)(e->key.data - data.data),
                       .key_len = (uint32_t)e->key.len,
                       .is_delete = e->is_delete};

    buf_append(&p->events, &c, sizeof(c));
    buf_append_bytes(&p->events, data);
}

static void job_run(void *arg)
{
    struct kv_log_piece *p = arg;
    size_t read_bytes = 0;
    struct kv_event e;

    p->end = (struct kv_revision){p->last + 1, 0};
    while (kv_log_iter_next(p->it, &e) && e.main <= p->last) {
        size_t factor = e.sub == 0 ? 1 : WITHIN_REVISION_FACTOR;

        if (p->events.len >= factor * KEPT_BYTES || read_bytes >= factor * READ_BYTES) {
            p->end = (struct kv_revision){e.main, e.sub};
            break;
        }
        read_bytes += sizeof(e) + e.key.len + e.record.len;
        if (bytes_cmp(e.key, p->bounds.from) >= 0 && !kv_bounds_past(&p->bounds, e.key))
            copy_event(p, &e);
    }
    p->result = kv_log_iter_result(p->it);
}

static void job_done(void *arg)
{
    struct kv_log_piece *p = arg;

    kv_log_iter_free(TAKE(p->it));
    p->job_running = false;
    if (p->abandoned)
        kv_log_piece_free(p);
}

struct kv_log_piece *kv_log_piece_new(struct kv *kv, int64_t main, uint32_t sub, int64_t last,
                                      struct bytes key, struct bytes range_end)
{
    struct kv_log_piece *p = xcalloc(1, sizeof(*p));

    assert(main <= last);
    assert(last <= kv->written_revision);
    buf_reserve(&p->keys, key.len + range_end.len + 1);
    buf_append_bytes(&p->keys, key);
    buf_append_bytes(&p->keys, range_end);
    p->bounds =
        kv_bounds(bytes_of(p->keys.data, key.len), bytes_of(p->keys.data + key.len, range_end.len));
    p->last = sub > 0 ? main : last;
    p->it = kv_log_iter_new(kv, main, sub); /* It sees no later erasing. */
    p->job_running = true;
    kv_engine_submit(kv->engine, (struct kv_engine_job){.run = job_run,
                                                        .done = job_done,
                                                        .arg = p,
                                                        .cancelled = &p->abandoned,
                                                        .queue = KV_QUEUE_WATCHES});
    return p;
}

void kv_log_piece_free(struct kv_log_piece *p)
{
    if (p == NULL)
        return;
    p->abandoned = true;
    if (p->job_running)
        return;
    buf_fini(&p->keys);
    buf_fini(&p->events);
    free(p);
}

bool kv_log_piece_waits(const struct kv_log_piece *p)
{
    return p->job_running;
}

int kv_log_piece_next(const struct kv_log_piece *p, size_t *position, struct kv_event *ret)
{
    const uint8_t *data;
    struct copied c;

    assert(!p->job_running);
    if (p->result < 0)
        return p->result;
    if (*position == p->events.len) {
        *ret = (struct kv_event){.main = p->end.main, .sub = p->end.sub};
        return 0;
    }
    memcpy(&c, p->events.data + *position, sizeof(c));
    data = p->events.data + *position + sizeof(c);
    *position += sizeof(c) + c.len;
    *ret = (struct kv_event){.main = c.main,
                             .sub = c.sub,
                             .is_delete = c.is_delete,
                             .key = bytes_of(data + c.key_at, c.key_len),
                             .record = c.is_delete ? BYTES_EMPTY : bytes_of(data, c.len)};
    return 1;
}
