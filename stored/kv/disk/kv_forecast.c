/* A version is freed by a compaction at the revision of its successor, so it is counted there. */
#include "stored/kv/disk/kv_forecast.h"

#include <stdlib.h>

#include "lib/util/macros.h"
#include "lib/util/xmalloc.h"
#include "stored/kv/kv_internal.h"

enum { BUCKETS = 4096, FRAME_BYTES_MIN = 2 /* kv_framed_size */ };

struct kv_forecast {
    int64_t first, last, per_bucket; /* revisions */
    struct buf key;                  /* where the next step resumes */
    uint32_t cell;                   /* in the history of that key */
    uint64_t freed_bytes[BUCKETS];
};

uint64_t kv_live_bytes(const struct kv *kv)
{
    uint64_t live = kv->index.live_bytes - FRAME_BYTES_MIN * kv->index.live_count;

    return MIN(live, kv->index.record_bytes) + kv_v2_used_bytes(kv);
}

struct kv_forecast *kv_forecast_new(const struct kv *kv)
{
    struct kv_forecast *f = xcalloc(1, sizeof(*f));

    f->first = MAX(kv->compact_revision, (int64_t)0) + 1;
    f->last = kv->revision;
    f->per_bucket = (f->last - f->first) / BUCKETS + 1;
    return f;
}

void kv_forecast_free(struct kv_forecast *f)
{
    if (f == NULL)
        return;
    buf_fini(&f->key);
    free(f);
}

static void count_cell(struct kv_forecast *f, const struct kv_entry *e, uint32_t at)
{
    const struct kv_history *h = e->history;
    uint32_t next = at + 1;
    int64_t replaced;

    if ((h->cells[at].size & KV_CELL_DELETED) != 0)
        return; /* Deletions and generation cells do not count toward the quota. */
    while (next < h->count && (h->cells[next].size & KV_CELL_GENERATION) == KV_CELL_GENERATION)
        next++;
    replaced = next < h->count ? h->cells[next].main : e->mod_revision;
    if (replaced >= f->first && replaced <= f->last)
        f->freed_bytes[(replaced - f->first) / f->per_bucket] += h->cells[at].size;
}

bool kv_forecast_step(struct kv_forecast *f, const struct kv *kv, size_t max_versions)
{
    struct kv_index_iter it;
    const struct kv_entry *e;

    if (f->key.len > 0)
        kv_index_seek(&kv->index, buf_bytes(&f->key), &it);
    else
        kv_index_first(&kv->index, &it);
    for (; (e = kv_index_iter_get(&it)) != NULL && max_versions > 0; max_versions--) {
        if (e->history != NULL && f->cell < e->history->count) {
            count_cell(f, e, f->cell++);
        } else {
            f->cell = 0;
            kv_index_iter_next_with_history(&it);
        }
    }
    if (e == NULL)
        return false;
    buf_clear(&f->key);
    buf_append_bytes(&f->key, kv_entry_key(e));
    return true;
}

int64_t kv_forecast_revision(const struct kv_forecast *f, uint64_t bytes)
{
    int64_t revision = 0;
    uint64_t freed = 0;

    for (int64_t i = 0; i < BUCKETS && freed < bytes; i++) {
        if (f->freed_bytes[i] == 0)
            continue;
        freed += f->freed_bytes[i];
        revision = MIN(f->first + (i + 1) * f->per_bucket - 1, f->last);
    }
    return revision;
}
