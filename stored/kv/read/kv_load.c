/* Each record has a job of its own, so that the disk works on several at a time. */
#include "stored/kv/read/kv_load.h"

#include <errno.h>
#include <stdlib.h>

#include "lib/util/macros.h"
#include "lib/util/xmalloc.h"
#include "stored/engine/kv_engine.h"
#include "stored/kv/kv_internal.h"

struct load {
    struct load *next; /* of the same main revision */
    struct kv_loads *loads;
    uint32_t sub, size;
    bool job_running, abandoned, is_used;

    /* A running job owns the fields below. */
    struct kv_engine *engine;
    uint8_t key[KV_RECORD_KEY_BYTES];
    struct buf record;
    int result;
};

static void load_free(struct load *l)
{
    l->abandoned = true;
    if (l->job_running)
        return;
    buf_fini(&l->record);
    free(l);
}

/* A compaction may have erased the record by now, so only its reader judges the result. */
static void job_run(void *arg)
{
    struct load *l = arg;

    l->result = l->engine->ops->get(l->engine, bytes_of(l->key, sizeof(l->key)), &l->record);
}

static void job_done(void *arg)
{
    struct load *l = arg;

    l->job_running = false;
    if (l->abandoned) {
        load_free(l);
        return;
    }
    l->loads->running_count--;
    l->loads->running_bytes -= l->size;
}

static void begin(struct kv *kv, struct kv_loads *loads, const struct kv_version *v)
{
    struct load *l = xmalloc(sizeof(*l));

    *l = (struct load){
        .loads = loads, .sub = v->sub, .size = v->size, .job_running = true, .engine = kv->engine};
    kv_record_key(l->key, v->main, v->sub);
    l->next = hmap_put(&loads->by_main, (uint64_t)v->main, l);
    loads->running_count++;
    loads->running_bytes += v->size;
    kv_engine_submit(kv->engine, (struct kv_engine_job){.run = job_run,
                                                        .done = job_done,
                                                        .arg = l,
                                                        .cancelled = &l->abandoned,
                                                        .queue = loads->queue});
}

static struct load *find(const struct kv_loads *loads, const struct kv_version *v)
{
    struct load *l = loads != NULL ? hmap_get(&loads->by_main, (uint64_t)v->main) : NULL;

    while (l != NULL && l->sub != v->sub)
        l = l->next;
    return l;
}

static int read_record(struct kv *kv, const struct load *l, const struct kv_version *v,
                       bool may_wait, bool keep, struct buf *ret)
{
    uint8_t encoded[KV_RECORD_KEY_BYTES];
    struct bytes key = {encoded, sizeof(encoded)}, record;
    size_t at = ret->len;
    int r;

    if (kv_cache_get(&kv->cache, v->main, v->sub, &record)) {
        buf_append_bytes(ret, record);
        return 0;
    }
    kv_record_key(encoded, v->main, v->sub);
    if (l != NULL && !l->job_running) {
        buf_append_bytes(ret, buf_bytes(&l->record));
        r = l->result;
    } else if (may_wait) {
        r = kv->engine->ops->get(kv->engine, key, ret);
    } else {
        r = l != NULL ? -EAGAIN : kv_engine_try_get(kv->engine, key, ret);
    }
    record = ret->len > at ? bytes_of(ret->data + at, ret->len - at) : BYTES_EMPTY;
    r = kv_check_stored(kv->engine, r, v->main, v->sub,
                        record.len == v->size ? record : BYTES_EMPTY);
    if (r == 0 && keep && record.len <= kv->cache.segment_bytes)
        memcpy(kv_cache_add(&kv->cache, v->main, v->sub, record.len, 0), record.data, record.len);
    return r;
}

int kv_load_record(struct kv *kv, struct kv_loads *loads, const struct kv_version *v, bool keep,
                   struct buf *ret)
{
    struct load *l = find(loads, v);
    int r = read_record(kv, l, v, false, keep, ret);

    if (r == -EAGAIN && loads != NULL && l == NULL) {
        begin(kv, loads, v);
        l = find(loads, v);
        r = l->job_running ? r : read_record(kv, l, v, false, keep, ret);
    }
    if (r == 0 && l != NULL && !loads->looks_ahead)
        l->is_used = true;
    return r;
}

int kv_get_record(struct kv *kv, const struct kv_loads *loads, const struct kv_version *v,
                  struct buf *ret)
{
    return read_record(kv, find(loads, v), v, true, false, ret);
}

static void drop(struct kv_loads *loads, bool keeps_running, bool keeps_unused)
{
    struct hmap kept = HMAP_INIT;
    size_t pos = 0;
    uint64_t main;
    void *first;

    while (hmap_next(&loads->by_main, &pos, &main, &first)) {
        for (struct load *l = first, *next; l != NULL; l = next) {
            next = l->next;
            if (l->job_running ? keeps_running : keeps_unused && !l->is_used)
                l->next = hmap_put(&kept, main, l);
            else
                load_free(l);
        }
    }
    hmap_fini(&loads->by_main);
    loads->by_main = kept;
}

void kv_loads_drop(struct kv_loads *loads, bool also_unused)
{
    if (loads->by_main.count > 0)
        drop(loads, true, !also_unused);
}

void kv_loads_fini(struct kv_loads *loads)
{
    drop(loads, false, false);
    *loads = (struct kv_loads){.queue = loads->queue};
}
