/*
 * Catching up: a cohort that is behind reads its range's events from where it stands to the head
 * of dispatch, a slice at a time. Where from is chosen anew for every slice:
 *
 *   the log's memory     when it reaches back far enough
 *   the index            one key, or few keys over many revisions: places, then their records
 *   the engine's log     else; a job looks at every record (kv_log_piece.h)
 *
 * A slice ends between two revisions. A revision that is larger than PART_BYTES is sent in parts
 * (`more`), and the cohort's place is then (next, next_sub).
 *
 * A slice also ends before a revision that needs a record from the disk. It then only looks ahead,
 * so that the records of the following events are read at the same time.
 */
#include "stored/watch/watch_internal.h"

#include <assert.h>
#include <errno.h>
#include <stdlib.h>

#include "lib/proto/messages.h"
#include "lib/proto/outcome.h"
#include "lib/util/macros.h"
#include "lib/util/xmalloc.h"
#include "stored/kv/read/kv_log_piece.h"

enum {
    SLICE_BYTES = 64 << 10, /* of one cohort's responses together */
    PART_BYTES = 1 << 20,
    COHORT_BYTES_MAX = 4 << 20, /* above it, fewer watchers at a time */
    SLICE_RECORDS = 2000,       /* looked at in one slice */
    KEY_PLACES = 256,
    RANGE_KEYS_MAX = 16384, /* looked up in the index, in the time of one slice of the log, */
    RANGE_PLACES_MAX = 4096,
    RANGE_REVISIONS_MIN = 512, /* when the log is longer than this */
    NARROW_SLICES = 32,        /* share the cost of a walk that has failed */
    AHEAD_EVENTS = 128,
    AHEAD_BYTES = 1 << 20,
};

enum more {
    MORE, /* go on with the next event */
    STOP, /* the slice is full; the place is set */
};

struct slice {
    struct watch_hub *hub;
    struct watch_cohort *c;
    size_t limit;    /* of buf */
    size_t records;  /* looked at */
    int64_t main;    /* revision of the events at hand; 0: none yet */
    size_t boundary; /* where its events begin in hub->slice */
    bool earlier;    /* whole revisions before it were passed in this slice */
    int64_t next;    /* where it ended */
    uint32_t next_sub;
    struct buf record; /* of an event that the index has listed */
    bool looks_ahead;  /* It has ended, because a record is on the disk. */
    size_t ahead_events, ahead_bytes;
};

static struct kv *kv_of(const struct slice *s)
{
    return watch_log_kv(s->hub->args.log);
}

/* Ends the slice before this place. A revision that it has not begun with goes with the next one. */
static void stop_at(struct slice *s, int64_t main, uint32_t sub)
{
    s->next = main;
    s->next_sub = main == s->c->next ? sub : 0;
    if (main == s->main && main != s->c->next)
        s->hub->slice.len = s->boundary;
}

/* Ends the slice before this event. What there is of its revision goes with this slice only when
 * it cannot go as a whole with the next one. */
static enum more stop_before(struct slice *s, const struct kv_event *e)
{
    s->next = e->main;
    s->next_sub = 0;
    if (e->main != s->main)
        return STOP;
    if (s->earlier) {
        s->hub->slice.len = s->boundary;
        return STOP;
    }
    s->next_sub = e->sub;
    return STOP;
}

/* Reads what the event lacks: its record, if `at` is given, and the previous value. */
static int read_records(struct slice *s, struct kv_loads *loads, struct kv_event *e,
                        const struct kv_event_place *at)
{
    struct buf *prev = &s->hub->prev;
    int r = 0, prev_result = 0;

    buf_clear(&s->record);
    buf_clear(prev);
    if (at != NULL && !e->is_delete) {
        r = kv_event_record(kv_of(s), loads, at, &s->record);
        e->record = buf_bytes(&s->record);
    }
    if ((s->c->group->flags & PROTO_WATCH_PREV_KV) != 0 && !watch_event_creates(e))
        prev_result = !list_empty(&s->c->missed_node)
                          ? kv_event_prev_kept(kv_of(s), loads, e->key, e->main, prev)
                          : kv_event_prev(kv_of(s), loads, e->key, e->main, prev);
    return r == 0 || (r == -EAGAIN && prev_result < 0) ? prev_result : r;
}

/* Returns as kv_load_record does. */
static int complete(struct slice *s, struct kv_event *e, const struct kv_event_place *at)
{
    struct watch_reader *reader = s->c->reader;
    int r = read_records(s, reader != NULL ? &reader->loads : NULL, e, at);

    if (r != -EAGAIN || reader != NULL)
        return r;
    reader = watch_reader_get(s->hub, s->c);
    return reader != NULL ? read_records(s, &reader->loads, e, at) : r;
}

static bool is_wanted(const struct slice *s, const struct kv_event *e)
{
    return watch_flags_want(s->c->group->flags, e->is_delete) &&
           watch_range_contains(s->c->group->range, e->key);
}

static enum more look_ahead(struct slice *s, struct kv_event e, const struct kv_event_place *at,
                            int *ret_result)
{
    int r;

    if (s->c->reader == NULL || s->records++ >= 2 * SLICE_RECORDS ||
        s->ahead_events == AHEAD_EVENTS ||
        s->ahead_bytes + s->c->reader->loads.running_bytes >= AHEAD_BYTES)
        return STOP;
    if (!is_wanted(s, &e))
        return MORE;
    s->c->reader->loads.looks_ahead = true;
    r = complete(s, &e, at);
    s->c->reader->loads.looks_ahead = false;
    s->ahead_events++;
    s->ahead_bytes += s->record.len + s->hub->prev.len;
    *ret_result = r == -EAGAIN ? 0 : r;
    return *ret_result < 0 ? STOP : MORE;
}

/* `at` is given if the event lacks its record. */
static enum more take(struct slice *s, const struct kv_event *e, const struct kv_event_place *at,
                      int *ret_result)
{
    struct watch_hub *hub = s->hub;
    struct kv_event whole = *e;
    int r;

    if (s->looks_ahead)
        return look_ahead(s, whole, at, ret_result);
    if (e->main != s->main) {
        /* what is left of a revision that was sent in parts goes alone: all who get it get the
         * same bytes, and gatewayd keeps them once */
        if (s->main != 0 && s->c->next_sub > 0 && s->main == s->c->next)
            return stop_before(s, e);
        s->earlier = s->main != 0;
        if (s->earlier && (hub->slice.len >= s->limit || s->records >= SLICE_RECORDS))
            return stop_before(s, e);
        s->main = e->main;
        s->boundary = hub->slice.len;
    } else if (hub->slice.len - s->boundary >= PART_BYTES || s->records >= 2 * SLICE_RECORDS) {
        return stop_before(s, e);
    }
    s->records++;
    if (!is_wanted(s, e))
        return MORE;
    r = complete(s, &whole, at);
    if (r == -EAGAIN) {
        stop_at(s, e->main, s->c->next_sub);
        hub->slice.len = s->boundary;
        s->looks_ahead = true;
        return MORE;
    }
    *ret_result = r;
    if (r < 0)
        return STOP;
    kv_event_encode(&whole, buf_bytes(&hub->prev), &hub->slice);
    return MORE;
}

static int read_memory(struct slice *s)
{
    const struct watch_log *log = s->hub->args.log;
    uint64_t end = watch_log_end(log);
    uint64_t place = watch_log_find(log, s->c->next) + s->c->next_sub; /* all its subs are there */
    int r = 0;

    s->next = s->hub->head + 1;
    for (; place < end; place++) {
        struct kv_event e = watch_log_at(log, place);

        if (e.main > s->hub->head || take(s, &e, NULL, &r) == STOP)
            break;
    }
    return r;
}

static struct kv_log_piece *piece_of(const struct watch_cohort *c)
{
    return c->reader != NULL ? c->reader->piece : NULL;
}

static int read_log(struct slice *s)
{
    const struct watch_range *range = s->c->group->range;
    int64_t last = MIN(s->hub->head, kv_written_revision(kv_of(s)));
    struct kv_event e = {.main = s->c->next, .sub = s->c->next_sub};
    struct kv_log_piece *piece = piece_of(s->c);
    size_t position = 0;
    int r = 0, more;

    stop_at(s, e.main, e.sub);
    if (last < e.main || watch_reader_get(s->hub, s->c) == NULL)
        return 0;
    if (piece == NULL)
        piece = s->c->reader->piece =
            kv_log_piece_new(kv_of(s), e.main, e.sub, last, range->key, range->range_end);
    if (kv_log_piece_waits(piece))
        return 0;
    while ((more = kv_log_piece_next(piece, &position, &e)) == 1) {
        if (e.main < s->c->next || (e.main == s->c->next && e.sub < s->c->next_sub))
            continue; /* An earlier slice has had it. */
        if (take(s, &e, NULL, &r) == STOP)
            return r;
    }
    if (more == 0 && !s->looks_ahead) {
        stop_at(s, e.main, e.sub);
        kv_log_piece_free(TAKE(s->c->reader->piece));
    }
    return more;
}

/* Before the place where the cohort stands? Then it was sent with an earlier part. */
static bool is_sent(const struct slice *s, int64_t main, uint32_t sub)
{
    return main == s->c->next && sub < s->c->next_sub;
}

/* From places of the index. */
static enum more take_place(struct slice *s, struct bytes key, const struct kv_event_place *at,
                            int *ret_result)
{
    struct kv_event e = {.main = at->main, .sub = at->sub, .is_delete = at->is_delete, .key = key};

    return is_sent(s, at->main, at->sub) ? MORE : take(s, &e, at, ret_result);
}

static int read_key(struct slice *s)
{
    struct kv_event_place places[KEY_PLACES];
    struct bytes key = s->c->group->range->key;
    size_t count = kv_key_events(kv_of(s), key, s->c->next, s->hub->head, places, KEY_PLACES);
    int r = 0;

    s->next = s->hub->head + 1;
    for (size_t i = 0; i < count; i++) {
        /* More places may follow, also in the same revision. */
        if (i == KEY_PLACES - 1 && !s->looks_ahead)
            stop_before(s, &(struct kv_event){.main = places[i].main, .sub = places[i].sub});
        else if (take_place(s, key, &places[i], &r) == STOP)
            break;
    }
    return r;
}

static int cmp_places(const void *a, const void *b)
{
    const struct kv_key_place *x = a, *y = b;

    if (x->at.main != y->at.main)
        return x->at.main < y->at.main ? -1 : 1;
    return x->at.sub < y->at.sub ? -1 : x->at.sub > y->at.sub;
}

/* False: too many keys or versions, read the log instead. */
static bool read_range(struct slice *s, int *ret_result)
{
    CLEANUP(freep) struct kv_key_place *places = NULL;
    const struct watch_range *range = s->c->group->range;
    size_t count, keys_max = RANGE_KEYS_MAX;

    *ret_result = 0;
    if (s->hub->head - s->c->next < RANGE_REVISIONS_MIN)
        return false;
    if (s->c->narrow_slices > 0) {
        s->c->narrow_slices--;
        keys_max /= NARROW_SLICES;
    }
    places = xreallocarray(NULL, RANGE_PLACES_MAX, sizeof(*places));
    count = kv_range_events(watch_log_kv(s->hub->args.log), range->key, range->range_end,
                            s->c->next, s->hub->head, keys_max, places, RANGE_PLACES_MAX);
    /* A slice of large values has only a few records, so a failed walk costs far more than it. */
    if (count == SIZE_MAX && keys_max == RANGE_KEYS_MAX)
        s->c->narrow_slices = NARROW_SLICES;
    if (count == SIZE_MAX)
        return false;
    qsort(places, count, sizeof(places[0]), cmp_places);
    s->next = s->hub->head + 1;
    for (size_t i = 0; i < count; i++) {
        if (take_place(s, places[i].key, &places[i].at, ret_result) == STOP)
            return true;
    }
    return true;
}

/* ---- a slice ---- */

static void send_slice(struct slice *s, bool more)
{
    struct watch_hub *hub = s->hub;
    struct watch_cohort *c = s->c;
    struct buf *out = hub->args.sink->begin(hub->args.user, PROTO_WATCH_HISTORY, 0);

    watch_stream_charge(hub, c->stream, c->count * proto_watch_units(hub->slice.len));
    if (out == NULL)
        return;
    proto_watch_history_begin(out, &(struct proto_watch_history){.next = s->next,
                                                                 .revision = hub->head,
                                                                 .at_head = s->next > hub->head,
                                                                 .more = more});
    proto_watch_ids_put(out, c->ids, c->count);
    buf_append_bytes(out, buf_bytes(&hub->slice));
    hub->args.sink->end(hub->args.user);
}

static int read_slice(struct slice *s)
{
    int r;

    if (s->c->next >= watch_log_floor(s->hub->args.log)) {
        if (piece_of(s->c) != NULL)
            kv_log_piece_free(TAKE(s->c->reader->piece));
        r = read_memory(s);
    } else if (s->c->group->range->is_single) {
        r = read_key(s);
    } else if (piece_of(s->c) != NULL || !read_range(s, &r)) {
        r = read_log(s);
    }
    buf_fini(&s->record);
    return r;
}

/* Before a new miss, a slice has used all records that it will ever need. */
static void release_reader(const struct slice *s)
{
    struct watch_reader *reader = s->c->reader;

    if (reader == NULL)
        return;
    kv_loads_drop(&reader->loads, s->looks_ahead);
    if (reader->piece == NULL && reader->loads.by_main.count == 0)
        watch_reader_drop(s->hub, s->c);
}

int watch_history_step(struct watch_hub *hub, struct watch_cohort *c)
{
    struct slice s = {.hub = hub, .c = c, .limit = SLICE_BYTES / c->count};
    struct kv_state state;
    bool more;
    int r;

    assert(!c->at_head);
    kv_get_state(watch_log_kv(hub->args.log), &state);
    if (c->next < state.compact_revision && c->next < watch_log_floor(hub->args.log)) {
        watch_cohort_cancel(hub, c, OUT_COMPACTED);
        return 1;
    }
    if (c->next > hub->head)
        return 0; /* A snapshot has replaced a divergent keyspace that had more revisions. */
    if (c->reader != NULL && watch_reader_waits(c->reader))
        return 0;
    buf_clear(&hub->slice);
    r = read_slice(&s);
    if (r < 0)
        return r;
    if (s.next == c->next && s.next_sub == c->next_sub && hub->slice.len == 0)
        return 0; /* what comes next is not written or read yet */
    release_reader(&s);
    assert(s.next >= c->next); /* gatewayd resumes the watch from there. */
    more = s.next_sub > 0;
    if (c->count > 1 && hub->slice.len * c->count > COHORT_BYTES_MAX)
        watch_cohort_split(hub, c, (uint32_t)MAX(COHORT_BYTES_MAX / hub->slice.len, (size_t)1));
    if (hub->slice.len > 0 || (c->part_open && !more) || s.next > hub->head)
        send_slice(&s, more);
    c->part_open = more && (c->part_open || hub->slice.len > 0);
    c->next = s.next;
    c->next_sub = s.next_sub;
    if (c->next > hub->head)
        watch_cohort_join_head(hub, c);
    else
        watch_stream_schedule(hub, c->stream);
    return 1;
}
