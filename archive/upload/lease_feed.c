/*
 * A round reads pages until it has reached the member's applied index. It counts only if the leases
 * before it and its changes add up to the member's digest.
 *
 * The pages of a list are of different moments, while the round goes on reading the changes. Undoing
 * those gives the leases at the round's start.
 */
#include "archive/upload/lease_feed.h"

#include <stdlib.h>
#include "archive/format/lease_log.h"
#include "archive/format/lease_set.h"
#include "archive/format/segment.h"
#include "lib/api/grpc_code.h"
#include "lib/etcd/fields.h"
#include "lib/etcd/history.pb-c.h"
#include "lib/loop/loop.h"
#include "lib/util/xmalloc.h"

enum {
    FULL_BYTES = 12 << 20, /* As much again is read during the upload. */
    PAUSE_MS = 20,         /* between two rounds in the background */
    LISTS_MAX = 3,         /* in one round */
};

/* What a response says of the member. */
struct page {
    struct lease_cursor end;
    int64_t now_ms;
    struct lease_change start;
    uint64_t start_sequence, leader;
};

struct round {
    uint64_t index; /* The changes up to this one were read. */
    struct lease_change *changes;
    size_t count;
    unsigned int lists; /* that were begun; the next three fields need one */
    struct lease_change start;
    struct lease_set listed;
    uint64_t list_from;
    int64_t confirmed_ms; /* The member had all changes up to then when the round began. */
    uint32_t tail;        /* of the member's entry at the cursor */
    bool is_over;
};

struct lease_feed {
    struct member *member;
    struct lease_cursor cursor;
    uint64_t read_index, leader, uploaded_index;
    struct buf pending;

    struct round round;
    struct grpc_rpc *call;
    int64_t asked_ms;
    struct loop_timer *timer;
    bool is_running, is_wanted;
    struct io_error error;
};

/* ---- a round ---- */

static void round_clear(struct round *r)
{
    free(TAKE(r->changes));
    r->count = 0;
    lease_set_fini(&r->listed);
}

/* From the member's clock to the cluster's. The delay of the response widens both bounds. */
static struct lease_change dated(const struct lease_feed *f, const struct page *p,
                                 struct lease_change c)
{
    int64_t now_ms = member_now_ms(f->member);

    c.latest_ms = now_ms - (c.latest_ms != 0 ? p->now_ms - c.latest_ms : 0);
    if (c.earliest_ms != 0)
        c.earliest_ms += f->asked_ms - p->now_ms;
    /* The member's clock is wrong, or has been set since its checkpoint. */
    if (c.latest_ms < f->cursor.until_ms - LAYOUT_TIME_ERROR_MS ||
        c.latest_ms > now_ms + LAYOUT_TIME_ERROR_MS) {
        c.earliest_ms = 0;
        c.latest_ms = now_ms;
    }
    c.earliest_ms = MIN(MAX(c.earliest_ms, f->cursor.until_ms), c.latest_ms);
    return c;
}

static uint32_t tail_of(const struct lease_change *c)
{
    return fingerprint_of(
        (uint32_t)(lease_digest(c->id, c->ttl) + (uint64_t)c->revision + c->kind));
}

static void begin_list(struct lease_feed *f, struct lease_change start)
{
    struct round *r = &f->round;

    round_clear(r);
    r->start = start;
    r->index = start.index;
    r->list_from = 1;
    if (++r->lists > LISTS_MAX || start.index <= f->cursor.index)
        io_fail(&f->error, IO_TRANSIENT, "its leases do not match their recorded changes");
}

static bool adds_up(struct lease_feed *f, uint64_t expected)
{
    struct round *r = &f->round;
    uint64_t sum = 0;

    for (size_t i = r->count; i-- > 0;) {
        const struct lease_change *c = &r->changes[i];

        sum += lease_change_digest(c);
        if (r->lists > 0)
            lease_set_put(&r->listed, c->id, c->kind == LEASE_GRANTED ? 0 : c->ttl);
    }
    if (r->lists > 0)
        return r->listed.digest + sum == expected;
    return f->cursor.digest + sum == expected && (f->cursor.tail == 0 || r->tail == f->cursor.tail);
}

static void put_list(struct lease_feed *f)
{
    const struct round *r = &f->round;
    struct lease_change c = {.kind = LEASE_RECORD_BREAKS,
                             .index = r->start.index,
                             .revision = f->cursor.revision,
                             .earliest_ms = f->cursor.until_ms};

    if (f->cursor.index == 0)
        c.revision = 1;
    lease_log_put(&f->pending, &c);
    lease_log_put(&f->pending, &r->start);
    c = (struct lease_change){.kind = LEASE_LISTED, .index = r->start.index};
    for (struct omap_iter it = lease_set_iter(&r->listed); lease_set_next(&it, &c.id, &c.ttl);)
        lease_log_put(&f->pending, &c);
}

static void commit(struct lease_feed *f, const struct page *p)
{
    struct round *r = &f->round;
    bool has_changes = r->lists > 0 || r->count > 0;

    if (r->lists > 0)
        put_list(f);
    for (size_t i = 0; i < r->count; i++)
        lease_log_put(&f->pending, &r->changes[i]);
    if (has_changes)
        f->cursor.tail = r->count > 0 ? tail_of(&r->changes[r->count - 1]) : 0;
    f->cursor.index = MAX(r->index, UINT64_C(1));
    f->read_index = p->end.index;
    f->leader = p->leader;
    f->cursor.sequence = p->end.sequence;
    f->cursor.digest = p->end.digest;
    if (r->confirmed_ms != 0)
        f->cursor.until_ms = r->confirmed_ms;
    f->is_wanted = f->is_wanted || has_changes; /* A burst must not overflow the journal. */
}

static void take_items(struct lease_feed *f, const struct page *p, struct bytes message)
{
    struct pb_reader leases = pb_reader(message), changes = leases;
    struct round *r = &f->round;
    struct lease_change c;
    bool is_first = r->lists == 0 && r->count == 0;

    while (lease_change_next(&leases, PB_LEASES_RESPONSE__LEASES, &c))
        lease_set_put(&r->listed, c.id, c.ttl);
    r->list_from = pb_find_u64(message, PB_LEASES_RESPONSE__LIST_FROM);
    if (p->start.index > r->index && !(is_first && p->start_sequence <= f->cursor.sequence))
        begin_list(f, dated(f, p, p->start));
    if (p->start.index >= f->cursor.index) /* There is nothing to compare. */
        r->tail = f->cursor.tail;
    while (lease_change_next(&changes, PB_LEASES_RESPONSE__CHANGES, &c)) {
        if (c.index <= f->cursor.index) {
            r->tail = tail_of(&c);
            continue;
        }
        APPEND(r->changes, r->count) = dated(f, p, c);
        r->index = c.index;
    }
    if (leases.bad || changes.bad)
        io_fail(&f->error, IO_FAILED, "the response is malformed");
}

static struct page page_of(struct bytes m)
{
    struct bytes header = pb_find_bytes(m, PB_LEASES_RESPONSE__HEADER);
    struct pb_reader r = pb_reader(m);
    struct page p = {
        .end = {.index = pb_find_u64(m, PB_LEASES_RESPONSE__INDEX),
                .sequence = pb_find_u64(m, PB_LEASES_RESPONSE__SEQUENCE),
                .digest = pb_find_u64(m, PB_LEASES_RESPONSE__DIGEST),
                .revision = (int64_t)pb_find_u64(header, PB_RESPONSE_HEADER__REVISION)},
        .now_ms = (int64_t)pb_find_u64(m, PB_LEASES_RESPONSE__NOW_MS),
        .leader = pb_find_u64(m, PB_LEASES_RESPONSE__LEADER_PROCESS),
        .start_sequence = pb_find_u64(m, PB_LEASES_RESPONSE__START_SEQUENCE)};

    lease_change_next(&r, PB_LEASES_RESPONSE__START, &p.start);
    return p;
}

static void on_page(void *user, struct bytes message)
{
    struct lease_feed *f = user;
    struct round *r = &f->round;
    struct page p = page_of(message);

    /* A snapshot may be of another history, so nothing after it is covered before an observation. */
    if (pb_find_u64(message, PB_LEASES_RESPONSE__LOADED_INDEX) >
        MAX(f->read_index, f->member->seen.commit_index)) {
        io_fail(&f->error, IO_TRANSIENT, "it has just loaded its keyspace");
        return;
    }
    /* A member that lags behind the archive has nothing new. */
    if (p.end.index >= f->cursor.index) {
        take_items(f, &p, message);
        if (p.end.index < r->index)
            io_fail(&f->error, IO_TRANSIENT, "it has restarted");
        if (f->error.code != IO_OK || r->list_from != 0 ||
            pb_find_u64(message, PB_LEASES_RESPONSE__MORE) != 0)
            return;
        /* A disk that was rolled back can have the same revisions, but other leases. */
        if (!adds_up(f, p.end.digest)) {
            begin_list(f, (struct lease_change){.kind = LEASE_RECORD_BEGINS,
                                                .index = p.end.index,
                                                .revision = p.end.revision,
                                                .latest_ms = member_now_ms(f->member)});
            return;
        }
        commit(f, &p);
    }
    f->cursor.revision = MAX(f->cursor.revision, p.end.revision);
    r->is_over = true;
}

static void ask(struct lease_feed *f);

static void on_done(void *user, int code, const char *message)
{
    struct lease_feed *f = user;

    f->call = NULL;
    if (code != 0)
        io_fail(&f->error, IO_TRANSIENT, "%s", message);
    if (f->error.code == IO_OK && !f->round.is_over) {
        ask(f);
        return;
    }
    round_clear(&f->round);
    f->is_running = f->error.code == IO_OK;
    loop_timer_start(f->timer, PAUSE_MS, 0);
}

static void ask(struct lease_feed *f)
{
    static const struct grpc_rpc_handler handler = {.on_message = on_page, .on_done = on_done};
    Conclavepb__LeasesRequest request = CONCLAVEPB__LEASES_REQUEST__INIT;

    /* The last recorded entry is read again, to compare it. */
    request.after_index =
        f->round.index - (f->round.index == f->cursor.index && f->cursor.tail != 0);
    request.list_from = f->round.list_from;
    f->asked_ms = member_now_ms(f->member);
    f->call = grpc_rpc_start(f->member->channel,
                             &(struct grpc_rpc_args){.method = &etcd_method_lease_history,
                                                     .request = &request.base,
                                                     .timeout_ns = MEMBER_TIMEOUT_NS,
                                                     .handler = &handler,
                                                     .user = f});
}

static void begin_round(struct lease_feed *f)
{
    const struct observation *o = &f->member->seen;

    f->round = (struct round){.index = f->cursor.index,
                              .confirmed_ms = o->is_current ? o->confirmed_ms : 0};
    f->error.code = IO_OK;
    f->is_wanted = false;
    ask(f);
}

/* ---- when rounds run ---- */

static void poll_if_wanted(void *user)
{
    struct lease_feed *f = user;

    if (f->is_wanted && f->is_running && f->call == NULL && f->pending.len < 2 * (size_t)FULL_BYTES)
        begin_round(f);
}

void lease_feed_poll(struct lease_feed *f)
{
    f->is_wanted = true;
    if (!loop_timer_active(f->timer))
        poll_if_wanted(f);
}

void lease_feed_pause(struct lease_feed *f)
{
    grpc_rpc_free(TAKE(f->call));
    round_clear(&f->round);
    f->is_running = false;
    io_fail(&f->error, IO_TRANSIENT, "the connection has ended");
}

int lease_feed_sync(struct lease_feed *f, struct io_error *e)
{
    lease_feed_pause(f); /* A round in flight may have missed the latest changes. */
    begin_round(f);
    while (!f->is_running && f->call != NULL)
        loop_run_once(f->member->loop, 100);
    if (f->is_running)
        return 0;
    return io_fail(e, f->error.code, "cannot read the leases of the member at %s: %s",
                   f->member->endpoint, f->error.text);
}

struct lease_feed *lease_feed_new(struct member *member, const struct head *head)
{
    struct lease_feed *f = xcalloc(1, sizeof(*f));

    f->member = member;
    if (head->leases.index != 0)
        f->cursor = head->leases;
    f->uploaded_index = head->leases.index;
    f->timer = loop_timer_new(member->loop, "leases", poll_if_wanted, f);
    return f;
}

void lease_feed_free(struct lease_feed *f)
{
    lease_feed_pause(f);
    loop_timer_free(f->timer);
    buf_fini(&f->pending);
    free(f);
}

struct lease_feed_state lease_feed_state(const struct lease_feed *f)
{
    struct pb_reader r = pb_reader(buf_bytes(&f->pending));
    struct lease_change first = {.revision = f->cursor.revision};

    lease_log_next(&r, &first);
    return (struct lease_feed_state){
        .cursor = f->cursor,
        .read_index = f->read_index,
        .leader = f->leader,
        .object = {.after = f->uploaded_index, .last = f->cursor.index, .revision = first.revision},
        .changes = buf_bytes(&f->pending),
        .is_full = f->pending.len >= FULL_BYTES,
        .is_running = f->is_running,
        .is_up_to_date = f->cursor.until_ms == f->member->seen.confirmed_ms};
}

void lease_feed_release(struct lease_feed *f, const struct lease_feed_state *uploaded)
{
    struct buf rest = BUF_INIT;

    buf_append(&rest, f->pending.data + uploaded->changes.len,
               f->pending.len - uploaded->changes.len);
    buf_fini(&f->pending);
    f->pending = rest;
    f->uploaded_index = uploaded->object.last;
}
