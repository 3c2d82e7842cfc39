/* The cursor is a position and not an extent's number, because extents are joined meanwhile. */
#include "stored/kv/disk/kv_scrub.h"

#include <errno.h>
#include <stdlib.h>

#include "lib/util/macros.h"
#include "lib/util/xmalloc.h"
#include "stored/engine/engine_pace.h"
#include "stored/kv/kv_internal.h"
#include "stored/kv/disk/kv_scan.h"

struct kv_scrub {
    struct kv *kv;
    struct kv_position done, last;
    struct kv_scan *scan;
    uint64_t scan_bytes;
    struct engine_pace pace;
};

struct kv_scrub *kv_scrub_new(struct kv *kv)
{
    struct kv_scrub *s = xcalloc(1, sizeof(*s));

    s->kv = kv;
    s->pace.urgency = ENGINE_PATIENT;
    s->last = kv_position_now(kv);
    return s;
}

void kv_scrub_free(struct kv_scrub *s)
{
    if (s == NULL)
        return;
    kv_scan_free(s->scan);
    free(s);
}

/* False: the engine has not written the next extent yet. */
static bool begin_scan(struct kv_scrub *s)
{
    struct kv *kv = s->kv;
    size_t i =
        kv_extents_find(&kv->extents, (struct kv_position){s->done.revision, s->done.index + 1});
    const struct kv_extent *e = &kv->extents.list[i];
    struct kv_position end = e == kv_extents_open(&kv->extents) ? kv_position_now(kv) : e->end;

    if (end.revision > kv->written_revision || !kv_has_written(kv, 0))
        return false;
    s->scan = kv_scan_new(&(struct kv_scan_args){.engine = kv->engine,
                                                 .after = kv_extents_start(&kv->extents, i),
                                                 .last = end,
                                                 .detail = KV_SCAN_NOTHING,
                                                 .digest = e->digest,
                                                 .pace = &s->pace});
    s->scan_bytes = e->version_bytes + e->batch_bytes;
    s->done = end;
    return true;
}

int kv_scrub_step(struct kv_scrub *s, uint64_t *ret_bytes)
{
    struct kv_scanned none;
    int r;

    if (s->scan == NULL && kv_position_cmp(s->done, s->last) >= 0)
        return 0;
    if (s->scan == NULL && !begin_scan(s))
        return -EAGAIN;
    r = kv_scan_next(s->scan, &none);
    if (r < 0)
        return r;
    kv_scan_free(TAKE(s->scan));
    *ret_bytes = s->scan_bytes;
    return 1;
}
