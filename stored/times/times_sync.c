/*
 * A follower and the leader compare their clocks, and their marks page by page. The leader takes
 * what it lacks, and the follower then takes the leader's. Any message may be lost or late.
 *
 *   request   u64 epoch or 0, i64 offset, i64 from, i64 to, u8 is_digest, {u32 digest | marks}
 *   response  u64 epoch, i64 uptime, i64 offset, u8 is_confirmed, i64 to, i64 changed_from, marks
 *
 * A page is the revisions above `from` up to `to`. Marks travel with their ages.
 */
#include "stored/times/times_internal.h"

#include <errno.h>
#include <stdlib.h>
#include <string.h>

#include "lib/proto/outcome.h"
#include "lib/util/hash/crc32c.h"
#include "lib/util/macros.h"
#include "lib/util/xmalloc.h"
#include "lib/wire/wire.h"
#include "stored/kv/apply/store_members.h"
#include "stored/state/state.h"

enum {
    PAGE_MARKS = 1024,
    PAGE_PAUSE_MS = 20,
    INTERVAL_MS = 1000, /* while there are writes */
    ASK_AGAIN_MS = 5000,
    ROUND_TRIP_MS_MAX = 1500, /* for comparing clocks */
};

#define OFFSET_MS_MAX (INT64_C(1) << 53)

struct page {
    struct time_mark marks[PAGE_MARKS];
    size_t count;
};

/* ---- pages ---- */

/* Returns `to`, or less if the page is full before. The first mark may begin below the page. */
static int64_t fill_page(struct page *p, const struct time_record *r, int64_t from, int64_t to)
{
    p->count = 0;
    if (from >= to)
        return from;
    for (size_t i = time_record_find(r, from + 1); i < r->count && r->marks[i].first <= to; i++) {
        if (p->count == PAGE_MARKS)
            return p->marks[p->count - 1].last;
        p->marks[p->count] = r->marks[i];
        p->marks[p->count++].last = MIN(r->marks[i].last, to);
    }
    return to;
}

static void write_page(struct buf *b, const struct page *p, int64_t uptime_ms)
{
    for (size_t i = 0; i < p->count; i++)
        time_mark_write(b, &p->marks[i], uptime_ms);
}

/* Leaves out what lies outside of the revisions from `first` to `last`. */
static int read_page(struct wire_reader *r, struct page *p, int64_t uptime_ms, int64_t first,
                     int64_t last)
{
    int64_t previous = 0;
    struct time_mark m;

    for (p->count = 0; !r->bad && r->pos < r->end; previous = m.last) {
        if (p->count == PAGE_MARKS || !time_mark_read(r, uptime_ms, &m) || m.first <= previous ||
            m.uptime_ms > uptime_ms)
            return -EBADMSG;
        if (m.last < first || m.first > last)
            continue;
        p->marks[p->count] = m;
        p->marks[p->count++].last = MIN(m.last, last);
    }
    return wire_reader_done(r);
}

/* Without the uptimes, which differ between members. */
static uint32_t digest_of(const struct page *p)
{
    CLEANUP(buf_fini) struct buf b = BUF_INIT;

    for (size_t i = 0; i < p->count; i++)
        time_mark_write(&b, &p->marks[i], p->marks[i].uptime_ms);
    return crc32c(0, b.data, b.len);
}

static int64_t read_ms(struct wire_reader *r)
{
    int64_t ms = wire_get_i64(r);

    r->bad = r->bad || ms < -OFFSET_MS_MAX || ms > OFFSET_MS_MAX;
    return ms;
}

/* ---- the leader ---- */

void times_sync_reset(struct stored_times *t)
{
    size_t pos = 0;
    uint64_t id;
    void *peer;

    while (hmap_next(&t->peers, &pos, &id, &peer))
        free(peer);
    hmap_fini(&t->peers);
    t->peers = (struct hmap){0};
    t->follower = (struct times_follower){0};
}

void times_sync_vote(struct stored_times *t)
{
    const struct store_members *members = kv_members(stored_state_kv(t->args.state));
    int64_t offsets_ms[ARRAY_LEN(t->votes_ms)] = {t->clock.own_ms};
    size_t count = 1, voter_count = 1;

    for (size_t i = 0; i < members->count && voter_count < ARRAY_LEN(t->votes_ms); i++) {
        const struct store_member *m = &members->list[i];
        const struct times_peer *peer;

        if (m->removed || m->is_learner || m->id == t->leader_id)
            continue;
        voter_count++;
        peer = hmap_get(&t->peers, m->id);
        if (peer != NULL && peer->has_clock)
            offsets_ms[count++] = peer->offset_ms;
    }
    memcpy(t->votes_ms, offsets_ms, count * sizeof(offsets_ms[0]));
    t->vote_count = count;
    t->voter_count = voter_count;
    time_clock_vote(&t->clock, offsets_ms, count, voter_count);
}

void times_sync_changed(struct stored_times *t, int64_t revision)
{
    size_t pos = 0;
    uint64_t id;
    void *value;

    while (hmap_next(&t->peers, &pos, &id, &value)) {
        struct times_peer *peer = value;

        if (peer->changed_from == 0 || revision < peer->changed_from)
            peer->changed_from = revision;
    }
}

static struct times_peer *peer_of(struct stored_times *t, uint64_t member_id)
{
    struct times_peer *peer = hmap_get(&t->peers, member_id);

    if (peer == NULL) {
        peer = xcalloc(1, sizeof(*peer));
        hmap_put(&t->peers, member_id, peer);
    }
    return peer;
}

static uint64_t own_epoch(const struct stored_times *t)
{
    return (t->first_id ^ t->leader_id) << 1 | 1;
}

int times_sync_respond(struct stored_times *t, uint64_t member_id, struct bytes request,
                       struct buf *out)
{
    CLEANUP(freep) struct page *page = xmalloc(sizeof(*page));
    struct wire_reader r = wire_reader(request);
    uint64_t epoch = wire_get_u64(&r);
    int64_t offset_ms = read_ms(&r);
    int64_t from = wire_get_i64(&r);
    int64_t to = wire_get_i64(&r);
    bool is_digest = wire_get_u8(&r) != 0;
    uint32_t digest = is_digest ? wire_get_u32(&r) : 0;
    struct times_peer *peer;
    int64_t changed_from;

    to = MIN(to, t->kv.revision);
    if (from < 0 || read_page(&r, page, t->now.uptime_ms,
                              MAX(t->kv.compact_revision, t->record.thinned_revision + 1), to) != 0)
        return -EBADMSG;
    peer = peer_of(t, member_id);
    if (epoch == own_epoch(t)) {
        peer->has_clock = true;
        peer->offset_ms = offset_ms;
    }
    changed_from = peer->changed_from;
    if (time_record_merge(&t->record, page->marks, page->count, false))
        times_sync_changed(t, page->marks[0].first);
    peer->changed_from = 0;

    to = fill_page(page, &t->record, from, to);
    if (is_digest) {
        to = digest_of(page) == digest ? to : from;
        page->count = 0;
    }
    wire_put_u64(out, own_epoch(t));
    wire_put_i64(out, t->now.uptime_ms);
    wire_put_i64(out, t->offset_ms);
    wire_put_u8(out, t->was_confirmed);
    wire_put_i64(out, to);
    wire_put_i64(out, changed_from);
    write_page(out, page, t->now.uptime_ms);
    return OUT_OK;
}

/* ---- a follower ---- */

/* The report is relative to the leader's uptime, so it stays true however late it is read. */
static int64_t clock_report_ms(const struct stored_times *t)
{
    return t->clock.own_ms - t->follower.lead_ms;
}

static bool owes_clock(const struct stored_times *t)
{
    const struct times_follower *f = &t->follower;

    return f->epoch == 0 ||
           (f->knows_lead &&
            (!f->has_reported || llabs(clock_report_ms(t) - f->reported_ms) > TIME_CLOCK_SAME_MS));
}

/* The clocks come first, so that this member's marks are corrected before it offers them. */
static void ask(struct stored_times *t)
{
    CLEANUP(freep) struct page *page = xmalloc(sizeof(*page));
    CLEANUP(buf_fini) struct buf b = BUF_INIT;
    struct times_follower *f = &t->follower;
    bool is_introduced = f->epoch != 0 && (f->has_reported || !f->knows_lead);
    int64_t to = fill_page(page, &t->record, f->revision, is_introduced ? t->kv.revision : 0);
    bool is_digest = page->count == PAGE_MARKS && !f->page_differs;

    wire_put_u8(&b, PROTO_FORWARD_TIMES);
    wire_put_u8(&b, TIMES_OP_SYNC);
    wire_put_u64(&b, f->knows_lead ? f->epoch : 0);
    wire_put_i64(&b, clock_report_ms(t));
    wire_put_i64(&b, f->revision);
    wire_put_i64(&b, to);
    wire_put_u8(&b, is_digest);
    if (is_digest)
        wire_put_u32(&b, digest_of(page));
    else
        write_page(&b, page, t->now.uptime_ms);
    f->has_reported = f->knows_lead;
    f->reported_ms = clock_report_ms(t);
    f->asked_id = times_forward(t, &b);
    f->asked_to = to;
    f->asked_full_page = page->count == PAGE_MARKS;
    f->asked_ms = t->now.uptime_ms;
    f->due_ms = f->asked_ms + ASK_AGAIN_MS;
}

int64_t times_sync_work(struct stored_times *t)
{
    struct times_follower *f = &t->follower;

    if (t->leads || t->leader_id == 0)
        return TIMES_NEVER;
    if (f->asked_id != 0 && t->now.uptime_ms >= f->due_ms)
        *f = (struct times_follower){0}; /* The lost response may have reported a change. */
    if (f->asked_id == 0 && !owes_clock(t) && f->revision >= t->kv.revision)
        return TIMES_NEVER;
    if (t->now.uptime_ms >= f->due_ms)
        ask(t);
    return f->due_ms;
}

/* The leader read its uptime during the round trip. The estimate moves only if it has to. */
static void compare_clocks(struct stored_times *t, int64_t uptime_ms)
{
    struct times_follower *f = &t->follower;
    int64_t low_ms = uptime_ms - t->now.uptime_ms, high_ms = uptime_ms - f->asked_ms;

    if (high_ms - low_ms > ROUND_TRIP_MS_MAX)
        return;
    f->lead_ms = f->knows_lead ? MIN(MAX(f->lead_ms, low_ms), high_ms) : (low_ms + high_ms) / 2;
    f->knows_lead = true;
}

int times_sync_take(struct stored_times *t, const struct proto_forward_result *m)
{
    CLEANUP(freep) struct page *page = xmalloc(sizeof(*page));
    struct times_follower *f = &t->follower;
    struct wire_reader r = wire_reader(m->body);
    uint64_t epoch = wire_get_u64(&r);
    int64_t uptime_ms = read_ms(&r);
    int64_t offset_ms = read_ms(&r);
    bool is_confirmed = wire_get_u8(&r) != 0;
    int64_t to = wire_get_i64(&r);
    int64_t changed_from = wire_get_i64(&r);
    int64_t pause_ms = INTERVAL_MS;

    if (m->outcome != OUT_OK) {
        *f = (struct times_follower){.due_ms = t->now.uptime_ms + 4 * TIMES_RETRY_MS};
        return 0;
    }
    if (epoch == 0 || to < 0 || to > f->asked_to ||
        read_page(&r, page, t->now.uptime_ms, t->kv.compact_revision, to) != 0)
        return -EBADMSG;
    if (epoch != f->epoch) {
        *f = (struct times_follower){.epoch = epoch, .asked_ms = f->asked_ms};
        to = 0;
    }
    compare_clocks(t, uptime_ms);
    if (is_confirmed && f->knows_lead) {
        t->clock.agreed_ms = offset_ms + f->lead_ms;
        t->clock.is_confirmed = true;
    }
    time_record_merge(&t->record, page->marks, page->count, true);
    f->page_differs = to == f->revision && to < f->asked_to;
    if (f->asked_to == f->revision || (f->knows_lead && !f->has_reported))
        pause_ms = 0;
    else if (page->count == PAGE_MARKS || f->asked_full_page)
        pause_ms = PAGE_PAUSE_MS;
    f->revision = changed_from > 0 ? MIN(to, changed_from - 1) : to;
    t->shared_revision = MAX(t->shared_revision, f->revision);
    f->asked_id = 0;
    f->due_ms = t->now.uptime_ms + pause_ms;
    return 0;
}
