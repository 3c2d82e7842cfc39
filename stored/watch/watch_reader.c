/*
 * Keeps what jobs read from the engine for the cohorts that are behind. Each reader may hold a few
 * megabytes, so a hub has only so many. A cohort whose client has stopped reading gives its own up.
 */
#include "stored/watch/watch_internal.h"

#include <stdlib.h>

#include "lib/util/macros.h"
#include "lib/util/xmalloc.h"
#include "stored/kv/read/kv_log_piece.h"

enum { READERS_MAX = 64 };

static struct watch_cohort *cohort_of(const struct list *node)
{
    return LIST_ENTRY(node, struct watch_reader, node)->cohort;
}

static bool make_room(struct watch_hub *hub)
{
    LIST_FOREACH(it, &hub->readers) {
        if (!watch_stream_has_credit(hub, cohort_of(it)->stream)) {
            watch_reader_drop(hub, cohort_of(it));
            return true;
        }
    }
    hub->lacks_readers = true;
    return false;
}

struct watch_reader *watch_reader_get(struct watch_hub *hub, struct watch_cohort *c)
{
    if (c->reader != NULL || (hub->reader_count == READERS_MAX && !make_room(hub)))
        return c->reader;
    c->reader = xcalloc(1, sizeof(*c->reader));
    c->reader->cohort = c;
    c->reader->loads.queue = KV_QUEUE_WATCHES;
    list_push_back(&hub->readers, &c->reader->node);
    hub->reader_count++;
    c->stream->reader_count++;
    return c->reader;
}

void watch_reader_drop(struct watch_hub *hub, struct watch_cohort *c)
{
    struct watch_reader *reader = TAKE(c->reader);

    if (reader == NULL)
        return;
    list_remove(&reader->node);
    hub->reader_count--;
    c->stream->reader_count--;
    kv_loads_fini(&reader->loads);
    kv_log_piece_free(reader->piece);
    free(reader);
}

bool watch_reader_waits(const struct watch_reader *reader)
{
    return kv_loads_wait(&reader->loads) ||
           (reader->piece != NULL && kv_log_piece_waits(reader->piece));
}

void watch_readers_wake(struct watch_hub *hub)
{
    LIST_FOREACH(it, &hub->readers) {
        struct watch_cohort *c = cohort_of(it);

        if (watch_reader_waits(c->reader))
            continue;
        list_remove(&c->node);
        list_push_front(&c->stream->behind, &c->node);
    }
}

bool watch_hub_reads_history(const struct watch_hub *hub)
{
    const struct kv *kv = watch_log_kv(hub->args.log);
    struct kv_state state;

    if (kv == NULL || !kv_compact_pending(kv) || !hub->args.sink->writable(hub->args.user))
        return false;
    kv_get_state(kv, &state);
    LIST_FOREACH(it, &hub->missed) {
        const struct watch_cohort *c = LIST_ENTRY(it, struct watch_cohort, missed_node);

        if (c->next <= MIN(state.compact_revision, hub->head) &&
            watch_stream_has_credit(hub, c->stream))
            return true;
    }
    return false;
}

void watch_hub_drop_readers(struct watch_hub *hub)
{
    while (hub != NULL && !list_empty(&hub->readers))
        watch_reader_drop(hub, cohort_of(hub->readers.next));
}
