/*
 * Each watch begins at the last revision that the feed already has, and compares its fingerprint.
 * That finds a cluster that was wiped or rolled back under the same IDs. A compaction keeps all
 * events of its own revision, so a watch may also begin there, but it compares nothing then. That
 * is allowed only while the member has not restarted since a comparison.
 */
#include "archive/upload/feed.h"

#include <assert.h>
#include <inttypes.h>
#include <stdlib.h>
#include "lib/etcd/fields.h"
#include "lib/etcd/history.pb-c.h"
#include "lib/etcd/lease_origin.h"
#include "lib/etcd/rpc.pb-c.h"
#include "lib/loop/loop.h"
#include "lib/util/hash/crc32c.h"
#include "lib/util/fs/disk_space.h"
#include "lib/util/containers/hmap.h"
#include "lib/util/containers/list.h"
#include "lib/util/xmalloc.h"

enum {
    SEGMENT_BYTES = 12 << 20, /* but a revision is never split */
    MEMORY_BYTES = 15 << 20,  /* A segment that gets larger goes to the disk. */
    LOOKUPS_MAX = 64,         /* of leases, in flight */
    REPEATS_MAX = 64,         /* of lookups between two observations that are made at once */
    TIMES_MAX = 10000,        /* in one request */
    ARRIVAL_STEP_MS = 50,
};

/* A lease ID that a segment's puts use. */
struct lease_use {
    struct list node; /* in spool.due or spool.deferred, or in neither */
    int64_t id, last_put;
    int64_t asked_up_to; /* A later put may belong to another lease with this ID. */
    size_t result;       /* its latest in spool.leases, from 1 */
    bool is_in_flight;
};

struct spool {
    struct scratch file;
    uint64_t whole_bytes; /* up to the end of revision `last` */
    int64_t first, last;
    struct segment_link to_segment, to_revision; /* the ones before it */
    struct time_mark *arrivals;
    struct lease_ttl *leases;
    size_t arrival_count, lease_count;
    int64_t arrival_began_ms;
    struct hmap uses; /* by ID */
    struct list due, deferred;
};

struct lookup {
    struct feed *feed;
    struct grpc_rpc *call; /* NULL: unused */
    struct spool *spool;
    struct lease_use *use;
};

struct feed {
    struct member *member;
    const char *dir;
    struct spool *open, *closed;
    struct lease_feed *leases;
    struct sealed sealed;
    struct buf recycled;   /* the memory of a full segment, which is cheaper than new pages */
    uint32_t tail;         /* of open->last; 0: unknown */
    int64_t until_ms;      /* of what precedes the open segment */
    int64_t made_after_ms; /* Every revision that is yet to arrive was made later. */

    struct grpc_rpc *watch;
    bool is_over;           /* the watch is to be closed */
    bool is_created;        /* the member has accepted it */
    bool is_confirmed;      /* since then, the member was seen to be of the same cluster */
    bool has_unconfirmed;   /* it has sent something before that */
    bool skips_check;       /* open->last is compacted, but the next revision is not */
    int64_t reading;        /* the revision of which only a part has arrived, or 0 */
    int64_t now_ms;         /* when the latest response arrived */
    uint32_t crc, link_crc; /* of that revision, without and with the values */
    uint64_t opened_generation, checked_generation; /* of the member */
    struct feed_state state;
    struct io_error error;

    struct lookup lookups[LOOKUPS_MAX];
    size_t lookup_count, repeats;
};

static struct spool *spool_new(struct feed *f, int64_t after)
{
    struct spool *s = xcalloc(1, sizeof(*s));

    s->file = (struct scratch){.dir = f->dir,
                               .free_min = DISK_SPACE_LOW_BYTES,
                               .memory_max = MEMORY_BYTES,
                               .pending = f->recycled};
    f->recycled = BUF_INIT;
    list_init(&s->due);
    list_init(&s->deferred);
    segment_begin(&s->file.pending);
    s->whole_bytes = scratch_size(&s->file);
    s->first = after + 1;
    s->last = after;
    return s;
}

static void spool_free(struct spool *s)
{
    uint64_t id;
    void *use;

    if (s == NULL)
        return;
    scratch_fini(&s->file);
    for (size_t pos = 0; hmap_next(&s->uses, &pos, &id, &use);)
        free(use);
    hmap_fini(&s->uses);
    free(s->arrivals);
    free(s->leases);
    free(s);
}

/* ---- the TTLs of leases: asked at once, since a lease may end before its segment does ---- */

static void ask_leases(struct feed *f);

static void move_uses(struct list *from, struct list *to)
{
    for (struct list *node; (node = list_pop_front(from)) != NULL;)
        list_push_back(to, node);
}

/* A lease that is put all the time would keep a lookup in flight, so repeats are rationed. */
static void queue_use(struct feed *f, struct spool *s, struct lease_use *use)
{
    bool is_due;

    if (use->is_in_flight || !list_empty(&use->node) || use->last_put <= use->asked_up_to)
        return;
    is_due = use->asked_up_to == 0 || s == f->closed || f->repeats++ < REPEATS_MAX;
    list_push_back(is_due ? &s->due : &s->deferred, &use->node);
}

static void note_use(struct feed *f, const struct change *c)
{
    struct lease_use *use = hmap_get(&f->open->uses, (uint64_t)c->lease);

    if (use == NULL) {
        use = xcalloc(1, sizeof(*use));
        list_init(&use->node);
        use->id = c->lease;
        hmap_put(&f->open->uses, (uint64_t)c->lease, use);
    }
    use->last_put = c->revision;
    queue_use(f, f->open, use);
}

static void on_ttl(void *user, struct bytes message)
{
    struct lookup *l = user;
    struct lease_use *use = l->use;
    struct spool *s = l->spool;
    struct bytes header = pb_find_bytes(message, PB_LEASE_TIME_TO_LIVE_RESPONSE__HEADER);
    struct lease_ttl found = {
        .id = use->id,
        .ttl = (int64_t)pb_find_u64(message, PB_LEASE_TIME_TO_LIVE_RESPONSE__GRANTED_TTL),
        .from = (int64_t)pb_find_u64(message, LEASE_ORIGIN__SINCE),
        .to = (int64_t)pb_find_u64(header, PB_RESPONSE_HEADER__REVISION),
        .is_grant = pb_find_u64(message, LEASE_ORIGIN__IS_GRANT) != 0};

    use->asked_up_to = MAX(use->asked_up_to, found.to);
    if (found.from == 0) /* The member does not know the field. */
        found.from = found.to;
    if (found.ttl <= 0 || found.from > found.to)
        return;
    if (use->result == 0 || s->leases[use->result - 1].from != found.from) {
        APPEND(s->leases, s->lease_count) = found;
        use->result = s->lease_count;
    }
    s->leases[use->result - 1].to = found.to;
}

static void on_ttl_done(void *user, int code, const char *message)
{
    struct lookup *l = user;

    l->call = NULL;
    l->feed->lookup_count--;
    l->use->is_in_flight = false;
    if (code == 0) {
        queue_use(l->feed, l->spool, l->use);
    } else { /* Without a leader each would wait in vain, and delay the upload. */
        list_push_back(&l->spool->deferred, &l->use->node);
        move_uses(&l->spool->due, &l->spool->deferred);
    }
    ask_leases(l->feed);
}

static void ask_leases_of(struct feed *f, struct spool *s)
{
    static const struct grpc_rpc_handler handler = {.on_message = on_ttl, .on_done = on_ttl_done};
    Etcdserverpb__LeaseTimeToLiveRequest request = ETCDSERVERPB__LEASE_TIME_TO_LIVE_REQUEST__INIT;
    struct lookup *l = f->lookups;
    uint8_t yes = 1;

    request.base.n_unknown_fields = 1;
    request.base.unknown_fields =
        &(ProtobufCMessageUnknownField){.tag = LEASE_ORIGIN__WANTED,
                                        .wire_type = PROTOBUF_C_WIRE_TYPE_VARINT,
                                        .len = 1,
                                        .data = &yes};
    while (f->lookup_count < LOOKUPS_MAX && !list_empty(&s->due)) {
        struct lease_use *use = LIST_ENTRY(s->due.next, struct lease_use, node);

        list_remove(&use->node);
        use->is_in_flight = true;
        use->asked_up_to = use->last_put;
        while (l->call != NULL)
            l++;
        request.id = use->id;
        *l = (struct lookup){.feed = f, .spool = s, .use = use};
        l->call = grpc_rpc_start(f->member->channel,
                                 &(struct grpc_rpc_args){.method = &etcd_method_lease_ttl,
                                                         .request = &request.base,
                                                         .timeout_ns = MEMBER_TIMEOUT_NS,
                                                         .handler = &handler,
                                                         .user = l});
        f->lookup_count++;
    }
}

static void ask_leases(struct feed *f)
{
    if (f->closed != NULL)
        ask_leases_of(f, f->closed);
    ask_leases_of(f, f->open);
}

static bool is_asking(const struct feed *f, const struct spool *s)
{
    for (size_t i = 0; i < LOOKUPS_MAX; i++)
        if (f->lookups[i].call != NULL && f->lookups[i].spool == s)
            return true;
    return !list_empty(&s->due);
}

/* ---- the watch ---- */

static void note_observation(struct feed *f)
{
    const struct observation *o = &f->member->seen;

    if (o->confirmed_ms != 0 && o->revision <= f->open->last)
        f->made_after_ms = o->confirmed_ms;
}

/* A prompt arrival is as good as the cluster's time, which a member that has stopped cannot tell. */
static void note_arrival(struct feed *f)
{
    struct spool *s = f->open;
    bool is_late;

    note_observation(f);
    is_late = llabs(f->now_ms - f->made_after_ms) > LAYOUT_TIME_ERROR_MS;
    if (s->arrival_count == 0 || s->arrivals[s->arrival_count - 1].is_arrival != is_late ||
        llabs(f->now_ms - s->arrival_began_ms) > ARRIVAL_STEP_MS) {
        APPEND(s->arrivals, s->arrival_count).is_arrival = is_late;
        s->arrival_began_ms = f->now_ms;
    }
    s->arrivals[s->arrival_count - 1].revision = f->reading;
    s->arrivals[s->arrival_count - 1].time_ms = f->now_ms;
}

static void end_revision(struct feed *f)
{
    struct spool *s = f->open;
    uint32_t tail = fingerprint_of(f->crc);

    if (f->reading == 0)
        return;
    if (f->reading == s->last ? f->tail != 0 && f->tail != tail : !f->state.is_checked) {
        f->state.is_diverged = f->is_over = true;
        return;
    }
    if (f->reading < s->first && s->to_revision.first == 0)
        s->to_revision = (struct segment_link){f->reading, f->link_crc};
    if (f->reading > s->last) {
        note_arrival(f);
        s->last = f->reading;
        s->whole_bytes = scratch_size(&s->file);
        f->has_unconfirmed = f->has_unconfirmed || !f->is_confirmed;
        f->skips_check = false;
    }
    f->tail = tail;
    f->state.is_checked = true;
    f->reading = 0;
    f->crc = f->link_crc = 0;
    f->is_over = s->whole_bytes >= 2 * (uint64_t)SEGMENT_BYTES;
}

static void take_event(struct feed *f, struct bytes event)
{
    struct spool *s = f->open;
    struct change c;

    if (!change_of_event(event, &c)) {
        f->is_over = io_fail(&f->error, IO_FAILED, "the member has sent a malformed event");
        return;
    }
    if (c.revision != f->reading)
        end_revision(f);
    if (f->is_over)
        return;
    if (c.revision != s->last && c.revision != s->last + 1) {
        f->is_over =
            io_fail(&f->error, IO_FAILED, "the member has sent revision %" PRId64 " after %" PRId64,
                    c.revision, s->last);
        return;
    }
    f->reading = c.revision;
    f->crc = fingerprint_add(f->crc, &c);
    if (c.revision == s->last) {
        f->link_crc = crc32c(f->link_crc, event.data, event.len);
        return;
    }
    if (c.lease != 0)
        note_use(f, &c);
    segment_put_event(&s->file.pending, event);
    f->is_over = scratch_spill(&s->file, &f->error) != 0;
}

static void forget_watch(struct feed *f)
{
    f->watch = NULL;
    f->reading = 0;
    f->crc = f->link_crc = 0;
    scratch_truncate(&f->open->file, f->open->whole_bytes);
}

static void on_response(void *user, struct bytes message)
{
    struct feed *f = user;
    struct pb_reader r = pb_reader(message);
    struct pb_field field;
    int64_t compacted = 0;
    bool is_fragment = false, has_events = false, is_canceled = false;

    f->now_ms = member_now_ms(f->member);
    while (!f->is_over && pb_next(&r, &field)) {
        if (field.number == PB_WATCH_RESPONSE__EVENTS && field.type == PB_LENGTH) {
            has_events = true;
            take_event(f, field.bytes);
        } else if (field.number == PB_WATCH_RESPONSE__COMPACT_REVISION) {
            compacted = (int64_t)field.value;
        }
        is_fragment |= field.number == PB_WATCH_RESPONSE__FRAGMENT;
        is_canceled |= field.number == PB_WATCH_RESPONSE__CANCELED;
        f->is_created |= field.number == PB_WATCH_RESPONSE__CREATED;
    }
    if (!f->is_over && !r.bad && has_events && !is_fragment)
        end_revision(f);
    f->has_unconfirmed = f->has_unconfirmed || (compacted != 0 && !f->is_confirmed);
    if (compacted > f->open->last + 1)
        f->state.lost = compacted - 1;
    f->state.compact_revision = MAX(f->state.compact_revision, compacted);
    f->state.is_compacted = f->state.is_compacted || compacted > f->open->last;
    ask_leases(f);
    if (has_events)
        lease_feed_poll(f->leases);
    if (f->is_over || r.bad || is_canceled || compacted != 0) {
        grpc_rpc_free(f->watch);
        forget_watch(f);
    }
}

static void on_watch_done(void *user, int code, const char *message)
{
    struct feed *f = user;

    forget_watch(f);
    lease_feed_pause(f->leases);
}

/* Unless it is open, or would be of no use. */
static void open_watch(struct feed *f)
{
    static const struct grpc_rpc_handler handler = {.on_message = on_response,
                                                    .on_done = on_watch_done};
    Etcdserverpb__WatchRequest request = ETCDSERVERPB__WATCH_REQUEST__INIT;
    Etcdserverpb__WatchCreateRequest create = ETCDSERVERPB__WATCH_CREATE_REQUEST__INIT;
    uint8_t zero = 0;

    if (f->watch != NULL || f->open->whole_bytes >= SEGMENT_BYTES || f->state.is_compacted ||
        f->state.is_diverged || f->error.code != IO_OK)
        return;
    create.key = create.range_end = (ProtobufCBinaryData){.len = 1, .data = &zero};
    create.start_revision = f->open->last + f->skips_check;
    create.fragment = true;
    request.request_union_case = ETCDSERVERPB__WATCH_REQUEST__REQUEST_UNION_CREATE_REQUEST;
    request.create_request = &create;
    f->is_over = f->is_created = f->is_confirmed = false;
    f->opened_generation = f->member->seen.generation;
    f->state.is_checked = f->tail == 0 || f->skips_check;
    f->watch =
        grpc_rpc_start(f->member->channel, &(struct grpc_rpc_args){.method = &etcd_method_watch,
                                                                   .request = &request.base,
                                                                   .stream = true,
                                                                   .handler = &handler,
                                                                   .user = f});
}

struct feed *feed_new(struct member *member, const char *dir, const struct head *head)
{
    struct feed *f = xcalloc(1, sizeof(*f));

    f->member = member;
    f->dir = dir;
    f->open = spool_new(f, head->revision);
    f->leases = lease_feed_new(member, head);
    f->tail = head->tail;
    f->until_ms = head->until_ms;
    open_watch(f);
    return f;
}

void feed_free(struct feed *f)
{
    if (f == NULL)
        return;
    grpc_rpc_free(f->watch);
    for (size_t i = 0; i < LOOKUPS_MAX; i++)
        grpc_rpc_free(f->lookups[i].call);
    lease_feed_free(f->leases);
    spool_free(f->open);
    spool_free(f->closed);
    buf_fini(&f->recycled);
    free(f);
}

static void follow_member(struct feed *f)
{
    uint64_t generation = f->member->seen.generation;

    if (f->skips_check && generation != f->checked_generation) {
        grpc_rpc_free(f->watch);
        forget_watch(f);
        f->skips_check = f->state.is_checked = false;
    }
    if (f->state.is_checked && f->tail != 0 && !f->state.is_compacted &&
        (f->watch != NULL || f->opened_generation == generation))
        f->checked_generation = generation;
    if (!f->state.is_compacted || f->state.lost != 0)
        return;
    if (generation != 0 && generation == f->checked_generation) {
        f->skips_check = true;
        f->state.is_compacted = false;
    } else {
        f->state.lost = f->open->last + 1;
    }
}

/* Whether the member's present process has shown that it has the history. */
static bool is_proven(const struct feed *f)
{
    return f->state.is_checked && !f->state.is_diverged &&
           (f->watch != NULL || f->opened_generation == f->member->seen.generation);
}

int feed_resume(struct feed *f, struct io_error *e)
{
    int r = 0;

    follow_member(f);
    note_observation(f);
    f->is_confirmed = f->is_created;
    f->has_unconfirmed = false;
    if (f->error.code != IO_OK) {
        *e = f->error;
        f->error.code = IO_OK;
        return -1;
    }
    f->repeats = 0;
    if (f->member->seen.is_current) {
        move_uses(&f->open->deferred, &f->open->due);
        ask_leases(f);
    }
    if (!is_proven(f))
        lease_feed_pause(f->leases);
    else if (!lease_feed_state(f->leases).is_full)
        r = lease_feed_sync(f->leases, e);
    open_watch(f);
    return r;
}

struct feed_state feed_state(const struct feed *f)
{
    struct feed_state state = f->state;

    state.has_revisions = f->open->last >= f->open->first && !f->has_unconfirmed;
    state.is_watching = f->watch != NULL;
    state.last = f->open->last;
    state.tail = f->tail;
    state.bytes = f->open->whole_bytes;
    state.is_full = f->open->whole_bytes >= SEGMENT_BYTES;
    if (f->has_unconfirmed)
        state.lost = 0;
    return state;
}

struct lease_feed *feed_leases(const struct feed *f)
{
    return f->leases;
}

/* ---- sealing ---- */

/* Ends the closed segment with this revision. The watch has to deliver the later ones again. */
static int cut_back(struct feed *f, int64_t last, struct io_error *e)
{
    struct spool *s = f->closed;
    struct bytes content, event;
    struct pb_reader r;
    struct change c;
    uint32_t sum = 0;

    if (scratch_view(&s->file, &content, e) != 0)
        return -1;
    for (r = pb_reader(segment_events_of(content));
         segment_next_event(&r, &event, &c) && c.revision <= last;) {
        sum = c.revision == last ? fingerprint_add(sum, &c) : 0;
        s->whole_bytes = (uint64_t)(r.pos - content.data);
    }
    scratch_truncate(&s->file, s->whole_bytes);
    s->last = f->sealed.object.last = last;
    f->sealed.tail = fingerprint_of(sum);
    f->sealed.is_last = true;
    return 0;
}

/* A member that has just failed may have sent revisions whose leases it can no longer tell. */
static int cover_by_leases(struct feed *f, struct io_error *e)
{
    struct lease_feed_state leases = lease_feed_state(f->leases);
    const struct spool *s = f->closed;

    if (leases.cursor.revision >= s->last)
        return 0;
    io_fail(e, IO_TRANSIENT, "the member has not reported the leases of revision %" PRId64,
            s->first);
    if (leases.is_running && lease_feed_sync(f->leases, e) == 0)
        leases = lease_feed_state(f->leases);
    if (leases.cursor.revision < s->first)
        return -1;
    return leases.cursor.revision < s->last ? cut_back(f, leases.cursor.revision, e) : 0;
}

/* The second link serves a restore whose backup lies inside the closed segment. */
static int link_segments(struct feed *f, struct io_error *e)
{
    struct spool *s = f->closed;
    struct bytes content, events;

    if (scratch_view(&s->file, &content, e) != 0)
        return -1;
    events = segment_events_of(content);
    if (s->first < s->last)
        f->open->to_segment =
            (struct segment_link){s->first, segment_crc(events, s->first, s->last)};
    f->open->to_revision = (struct segment_link){s->last, segment_crc(events, s->last, s->last)};
    segment_put_link(&s->file.pending, &s->to_segment);
    segment_put_link(&s->file.pending, &s->to_revision);
    return 0;
}

/* Returns the latest of the cluster's times, or 0. An arrival does not count: it can be days late,
 * and the cluster may have gone on meanwhile. */
static int64_t put_marks(struct feed *f, struct spool *s, int64_t *ret_compact_revision)
{
    CLEANUP(freep) int64_t *revisions = xcalloc(TIMES_MAX, sizeof(*revisions));
    const struct time_mark *arrival = s->arrivals;
    struct time_mark mark = {0};
    bool asks = f->member->seen.is_current;
    int64_t latest_ms = 0;

    for (int64_t from = s->first; from <= s->last; from += TIMES_MAX) {
        Conclavepb__TimesRequest request = CONCLAVEPB__TIMES_REQUEST__INIT;
        CLEANUP(member_free_response) Conclavepb__TimesResponse *known = NULL;
        struct io_error ignored;

        request.revisions = revisions;
        request.n_revisions = (size_t)MIN(s->last - from + 1, TIMES_MAX);
        for (size_t i = 0; i < request.n_revisions; i++)
            revisions[i] = from + (int64_t)i;
        if (asks)
            known = member_call(f->member, &etcd_method_times, &request.base, &ignored);
        asks = known != NULL && known->n_times_ms == request.n_revisions;
        if (asks)
            *ret_compact_revision = MIN(MAX(known->compact_revision, 0), s->last);
        for (size_t i = 0; i < request.n_revisions; i++) {
            struct time_mark next = {revisions[i], asks ? known->times_ms[i] : 0, false};

            while (arrival->revision < revisions[i])
                arrival++;
            latest_ms = MAX(latest_ms, next.time_ms);
            if (next.time_ms == 0)
                next = (struct time_mark){revisions[i], arrival->time_ms, arrival->is_arrival};
            f->sealed.made_ms = next.is_arrival ? 0 : next.time_ms;
            if (next.is_arrival)
                f->sealed.undated_ms = MAX(f->sealed.undated_ms, next.time_ms);
            if (mark.revision != 0 &&
                (mark.time_ms != next.time_ms || mark.is_arrival != next.is_arrival))
                segment_put_mark(&s->file.pending, &mark);
            mark = next;
        }
    }
    segment_put_mark(&s->file.pending, &mark);
    return latest_ms;
}

int feed_seal(struct feed *f, const struct timeline_id *id, uint64_t wal, struct io_error *e)
{
    const struct observation *o = &f->member->seen;
    struct segment_object *object = &f->sealed.object;
    struct spool *s = f->open;
    int64_t compact_revision = 0;

    assert(f->closed == NULL);
    assert(s->last >= s->first);
    if (f->reading != 0) { /* The rest of that revision may never come. */
        grpc_rpc_free(f->watch);
        forget_watch(f);
    }
    f->closed = s;
    f->open = spool_new(f, s->last);
    f->sealed = (struct sealed){.object = {.first = s->first, .last = s->last}, .tail = f->tail};
    open_watch(f);
    if (cover_by_leases(f, e) != 0 || link_segments(f, e) != 0)
        return -1;
    segment_put_lease_index(&s->file.pending, lease_feed_state(f->leases).cursor.index);
    if (o->is_current)
        move_uses(&s->deferred, &s->due);
    else
        move_uses(&s->due, &s->deferred);
    ask_leases(f);
    while (is_asking(f, s))
        loop_run_once(f->member->loop, 100);
    for (size_t i = 0; i < s->lease_count; i++)
        segment_put_lease(&s->file.pending, &s->leases[i]);
    object->until_ms = put_marks(f, s, &compact_revision);
    if (o->is_current && o->revision <= s->last && lease_feed_state(f->leases).is_up_to_date)
        object->until_ms = MAX(object->until_ms, o->confirmed_ms);
    if (object->until_ms == 0)
        object->until_ms = f->until_ms;
    f->until_ms = object->until_ms;
    if (segment_end(&s->file, id, wal, object, compact_revision, e) != 0)
        return -1;
    return scratch_view(&s->file, &f->sealed.content, e);
}

const struct sealed *feed_sealed(const struct feed *f)
{
    return f->closed != NULL ? &f->sealed : NULL;
}

void feed_release(struct feed *f)
{
    assert(f->recycled.cap == 0);
    if (f->closed->whole_bytes >= SEGMENT_BYTES) {
        f->recycled = f->closed->file.pending;
        f->closed->file.pending = BUF_INIT;
        buf_clear(&f->recycled);
    }
    spool_free(TAKE(f->closed));
}
