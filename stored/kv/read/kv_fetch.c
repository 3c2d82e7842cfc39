/*
 * Neighbors in a range were often written together, and then a step of an iterator leads from one to
 * the next for a fraction of what it costs to look one up. A lone record is looked up, because an
 * iterator reads a block of each of LevelDB's levels.
 *
 * The records of an abandoned fetch may be erased while its job runs. The job therefore only notes
 * which one it has missed, and kv_fetch_take reports that as corruption.
 */
#include "stored/kv/read/kv_fetch.h"

#include <assert.h>
#include <errno.h>
#include <stdlib.h>

#include "lib/util/xmalloc.h"
#include "stored/engine/kv_engine.h"
#include "stored/kv/kv_internal.h"

enum {
    NEAR_REVISIONS = 4, /* An iterator steps over so many, each with a batch record. */
    RUN_MIN = 4,        /* neighbors that are worth a seek */
    TRIED_MAX = 32,     /* lookups on the loop: about as long as a job takes to come back */
    LENDERS_MAX = 16,   /* Each holds a large record in memory. */
};

struct kv_fetch {
    struct kv *kv;
    bool is_started, job_running, abandoned;

    /* A running job owns the fields below. */
    struct kv_engine *engine;
    struct buf bytes; /* without the hole of `lent` */
    struct kv_hole lent;
    struct kv_engine_iter *lender; /* at that record */
    int result;
    const struct kv_hole *last; /* that was read */
    size_t count;
    struct kv_hole holes[];
};

/* Reading ends with -ENOENT for a missing record, and with -EBADMSG for an invalid one. */
static int report(struct kv_engine *engine, int result, const struct kv_hole *h)
{
    if (result != -ENOENT && result != -EBADMSG)
        return result;
    return kv_check_stored(engine, result == -ENOENT ? result : 0, h->main, h->sub, BYTES_EMPTY);
}

static int check(const struct kv_hole *h, struct bytes record)
{
    struct kv_record r;

    return record.len == h->size && kv_record_decode(record, &r) == 0 && r.mod_revision == h->main
               ? 0
               : -EBADMSG;
}

/* Puts the iterator on the hole's record. `is_near`: that lies a few steps ahead. */
static int seek(struct kv_engine *engine, struct kv_engine_iter *it, const struct kv_hole *hole,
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
    return is_found ? -EBADMSG : -ENOENT;
}

static int look_up(struct kv_engine *engine, const struct kv_hole *h, bool may_wait, uint8_t *base)
{
    CLEANUP(buf_fini) struct buf record = BUF_INIT;
    uint8_t encoded[KV_RECORD_KEY_BYTES];
    struct bytes key = {encoded, sizeof(encoded)};
    int r;

    kv_record_key(encoded, h->main, h->sub);
    r = may_wait ? engine->ops->get(engine, key, &record) : kv_engine_try_get(engine, key, &record);
    if (r == 0)
        r = check(h, buf_bytes(&record));
    if (r == 0)
        memcpy(base + h->offset, record.data, h->size);
    return r;
}

static size_t count_neighbors(const struct kv_hole *holes, size_t count)
{
    size_t n = 1;

    while (n < count && holes[n].main - holes[n - 1].main <= NEAR_REVISIONS)
        n++;
    return n;
}

static int fill(struct kv_engine *engine, const struct kv_hole *holes, size_t count, uint8_t *base,
                const struct kv_hole **ret_last)
{
    const struct kv_engine_ops *ops = engine->ops;
    struct kv_engine_iter *it = NULL;
    size_t run_end = 0;
    int r = 0;

    for (size_t i = 0; i < count && r == 0; i++) {
        bool is_near = i < run_end;

        *ret_last = &holes[i];
        if (!is_near && count_neighbors(holes + i, count - i) < RUN_MIN) {
            r = look_up(engine, &holes[i], true, base);
            continue;
        }
        if (!is_near)
            run_end = i + count_neighbors(holes + i, count - i);
        if (it == NULL)
            it = ops->iter_new(engine, true);
        r = seek(engine, it, &holes[i], is_near);
        if (r == 0)
            memcpy(base + holes[i].offset, ops->iter_value(it).data, holes[i].size);
    }
    if (r == 0 && it != NULL)
        r = ops->iter_result(it);
    ops->iter_free(it);
    return r;
}

int kv_fetch_now(struct kv_engine *engine, const struct kv_hole *holes, size_t count, uint8_t *base)
{
    const struct kv_hole *last = holes;
    int r = 0;

    if (!engine->defers_reads)
        r = fill(engine, holes, count, base, &last);
    else if (count > TRIED_MAX)
        r = -EAGAIN;
    for (size_t i = 0; engine->defers_reads && i < count && r == 0; i++) {
        last = &holes[i];
        r = look_up(engine, last, false, base);
    }
    return report(engine, r, last);
}

/* An iterator points into the engine's block, where a lookup would copy the record three times. */
static int lend(struct kv_fetch *f)
{
    const struct kv_engine_ops *ops = f->engine->ops;
    int r;

    f->last = &f->lent;
    f->lender = ops->iter_new(f->engine, false);
    r = seek(f->engine, f->lender, &f->lent, false);
    if (r == 0)
        r = ops->iter_result(f->lender);
    return r < 0 ? r : check(&f->lent, ops->iter_value(f->lender));
}

/* On a worker, a large record costs a third more, because another CPU then has it in its cache. */
bool kv_fetch_lend_now(struct kv_engine *engine, const struct kv_hole *hole, struct kv_loan *ret)
{
    const struct kv_engine_ops *ops = engine->ops;
    uint8_t encoded[KV_RECORD_KEY_BYTES];
    struct bytes key = {encoded, sizeof(encoded)};
    struct kv_engine_iter *it;

    kv_record_key(encoded, hole->main, hole->sub);
    it = engine->defers_reads ? ops->iter_try_at(engine, key) : NULL;
    if (it == NULL || !ops->iter_valid(it) || !bytes_eq(ops->iter_key(it), key) ||
        ops->iter_result(it) < 0 || check(hole, ops->iter_value(it)) < 0) {
        ops->iter_free(it);
        return false;
    }
    *ret = (struct kv_loan){.offset = hole->offset, .record = ops->iter_value(it), .it = it};
    return true;
}

static void job_run(void *arg)
{
    struct kv_fetch *f = arg;

    f->result = fill(f->engine, f->holes, f->count, f->bytes.data, &f->last);
    if (f->result == 0 && f->lent.size > 0)
        f->result = lend(f);
}

static void job_done(void *arg)
{
    struct kv_fetch *f = arg;

    f->job_running = false;
    if (f->abandoned)
        kv_fetch_free(f);
}

struct kv_fetch *kv_fetch_new(struct kv *kv, const struct kv_hole *holes, size_t count,
                              struct kv_hole lent, struct buf *out, size_t from)
{
    struct kv_fetch *f = xmalloc(sizeof(*f) + count * sizeof(holes[0]));
    size_t gap = lent.size > 0 ? lent.offset : out->len;

    *f = (struct kv_fetch){.kv = kv, .engine = kv->engine, .lent = lent, .count = count};
    for (size_t i = 0; i < count; i++) {
        assert(holes[i].offset >= from);
        assert(holes[i].offset < gap);
        f->holes[i] = holes[i];
        f->holes[i].offset -= from;
    }
    f->lent.offset = gap - from;
    buf_append(&f->bytes, out->data + from, gap - from);
    buf_append(&f->bytes, out->data + gap + lent.size, out->len - gap - lent.size);
    out->len = from;
    return f;
}

bool kv_fetch_waits(const struct kv_fetch *f)
{
    return f->is_started ? f->job_running : f->lent.size > 0 && f->kv->lender_count == LENDERS_MAX;
}

int kv_fetch_take(struct kv_fetch *f, struct buf *out, struct kv_loan *ret_loan)
{
    if (!f->is_started && !kv_fetch_waits(f)) {
        f->is_started = f->job_running = true;
        f->kv->lender_count += f->lent.size > 0;
        kv_engine_submit(
            f->engine, (struct kv_engine_job){
                           .run = job_run, .done = job_done, .arg = f, .cancelled = &f->abandoned});
    }
    if (kv_fetch_waits(f))
        return -EAGAIN;
    if (f->result < 0)
        return report(f->engine, f->result, f->last);
    buf_append(out, f->bytes.data, f->lent.offset);
    if (f->lent.size > 0) {
        *ret_loan = (struct kv_loan){
            .offset = out->len, .record = f->engine->ops->iter_value(f->lender), .it = f->lender};
        f->lender = NULL;
        buf_reserve(out, f->lent.size);
        out->len += f->lent.size;
    }
    buf_append(out, f->bytes.data + f->lent.offset, f->bytes.len - f->lent.offset);
    return 0;
}

void kv_fetch_free(struct kv_fetch *f)
{
    if (f == NULL)
        return;
    f->abandoned = true;
    if (f->job_running)
        return;
    f->kv->lender_count -= f->is_started && f->lent.size > 0;
    f->engine->ops->iter_free(f->lender);
    buf_fini(&f->bytes);
    free(f);
}
