/* Keeps each lease in a heap, by the time at which it next needs an entry. */
#include "stored/lease/lease_keeper.h"

#include <assert.h>
#include <stdlib.h>

#include "lib/util/macros.h"
#include "lib/util/sim_bug.h"
#include "lib/util/xmalloc.h"
#include "lib/wire/wire.h"

enum state { UNSETTLED, STATED, SETTLED, CLEARING, ENDING };

/* ---- the heap ---- */

static bool is_before(const struct lease *a, const struct lease *b)
{
    if (a->local.wake_ms != b->local.wake_ms)
        return a->local.wake_ms < b->local.wake_ms;
    return a->id < b->id;
}

static void place(struct lease_keeper *k, size_t pos, struct lease *l)
{
    k->heap[pos] = l;
    l->local.heap_pos = (uint32_t)pos;
}

static void sift_up(struct lease_keeper *k, size_t pos, struct lease *l)
{
    for (; pos > 1 && is_before(l, k->heap[pos / 2]); pos /= 2)
        place(k, pos, k->heap[pos / 2]);
    place(k, pos, l);
}

static void sift_down(struct lease_keeper *k, size_t pos, struct lease *l)
{
    for (;;) {
        size_t child = pos * 2;

        if (child < k->heap_count && is_before(k->heap[child + 1], k->heap[child]))
            child++;
        if (child > k->heap_count || !is_before(k->heap[child], l))
            break;
        place(k, pos, k->heap[child]);
        pos = child;
    }
    place(k, pos, l);
}

static void heap_remove(struct lease_keeper *k, struct lease *l)
{
    size_t pos = l->local.heap_pos;
    struct lease *last;

    if (pos == 0)
        return;
    assert(pos <= k->heap_count && k->heap[pos] == l);
    l->local.heap_pos = 0;
    last = k->heap[k->heap_count--];
    if (last == l)
        return;
    if (pos > 1 && is_before(last, k->heap[pos / 2]))
        sift_up(k, pos, last);
    else
        sift_down(k, pos, last);
}

static void heap_set(struct lease_keeper *k, struct lease *l, uint64_t wake_ms)
{
    heap_remove(k, l);
    l->local.wake_ms = wake_ms;
    assert(k->heap_count < UINT32_MAX);
    if (k->heap_count + 1 >= k->heap_cap) {
        k->heap_cap = k->heap_cap == 0 ? 64 : k->heap_cap * 2;
        k->heap = xreallocarray(k->heap, k->heap_cap, sizeof(struct lease *));
    }
    sift_up(k, ++k->heap_count, l);
}

/* ---- states ---- */

static void move(struct lease_keeper *k, struct lease *l, enum state to)
{
    struct list *lists[] = {NULL, &k->stated, NULL, NULL, &k->ending};

    if (l->local.state == ENDING)
        k->ending_count--;
    list_remove(&l->local.node);
    l->local.state = (uint8_t)to;
    if (lists[to] != NULL)
        list_push_back(lists[to], &l->local.node);
    if (to == ENDING)
        k->ending_count++;
}

static uint64_t monotonic_ms(const struct lease_keeper *k)
{
    return k->args.clock_ms(k->args.user);
}

uint64_t lease_keeper_now(const struct lease_keeper *k)
{
    return lease_time_tentative_ms(&k->time, monotonic_ms(k));
}

/* A deadline must not be counted from the end of a stall that is yet to be dropped. */
static uint64_t checked_ms(struct lease_keeper *k)
{
    uint64_t now_ms = monotonic_ms(k);

    lease_time_check(&k->time, now_ms);
    return now_ms;
}

static uint64_t ttl_ms(const struct lease *l)
{
    return (uint64_t)l->ttl * 1000;
}

/* One more than needed: now is rounded down. */
static uint64_t due_after(uint64_t now_ms, const struct lease *l)
{
    return now_ms + ttl_ms(l) + 1;
}

/* TTLs are chosen longer where the election timeout is. */
static uint64_t silence_min_ms(const struct lease_keeper *k)
{
    return MAX((uint64_t)LEASE_SILENCE_MS, LEASE_SILENCE_MS * k->time.election_ms / 1000);
}

/* How long after a keep-alive the deadline is recorded. A successor knows nothing of that time, so
 * it is no longer than the client's habits require. */
static uint64_t silence_ms(const struct lease_keeper *k, const struct lease *l)
{
    uint64_t usual_ms = (uint64_t)l->local.pace_ms * 3 / 2;

    return MIN(MAX(usual_ms, silence_min_ms(k)), ttl_ms(l) / 2 + 1000);
}

/* Clients renew after a third of the TTL. With a short one they cannot afford to wait for an entry. */
static bool is_renewed_soon(const struct lease_keeper *k, const struct lease *l)
{
    return !v2_lease_is(l->id) && ttl_ms(l) / 3 < silence_min_ms(k);
}

/* Deadlines that are recorded within one tick share an entry. */
static void settle_at(struct lease_keeper *k, struct lease *l, uint64_t at_ms)
{
    move(k, l, UNSETTLED);
    heap_set(k, l, MIN(at_ms + LEASE_TICK_MS - at_ms % LEASE_TICK_MS, l->local.due_ms));
}

static void settle_now(struct lease_keeper *k, struct lease *l)
{
    move(k, l, UNSETTLED);
    heap_set(k, l, k->time.proven_ms);
}

/* A v2 TTL runs on through an outage, so its deadline on the lease clock moves closer. */
static void shorten_v2(struct lease_keeper *k, struct lease *l, uint64_t by_ms)
{
    assert(v2_lease_is(l->id));
    assert(l->local.due_ms > 0);
    if (by_ms == 0 || l->local.state == ENDING)
        return;
    l->local.due_ms -= MIN(by_ms, l->local.due_ms - 1);
    settle_now(k, l);
}

static void take_over_v2(struct lease_keeper *k, struct lease *l)
{
    uint64_t left_ms, now;

    l->local.lost_ms = k->base_lost_ms;
    if (l->deadline_ms != 0)
        shorten_v2(k, l, k->base_lost_ms);
    if (k->doubt_ms == 0)
        return;
    /* No monotonic clock has measured this part of the outage. */
    left_ms = k->args.v2_left_ms(k->args.user, l);
    now = lease_keeper_now(k) + (k->time.lost_ms - k->base_lost_ms);
    if (l->local.due_ms > now && l->local.due_ms - now > left_ms)
        shorten_v2(k, l, MIN(l->local.due_ms - now - left_ms, k->doubt_ms));
}

/* Precedes anything else that is done with a lease. An unknown deadline is recorded at once, so that
 * the next primary does not grant a full TTL again. */
static void take_over(struct lease_keeper *k, struct lease *l)
{
    if (l->local.reign == k->reign)
        return;
    l->local = (struct lease_local){.reign = k->reign, .due_ms = l->deadline_ms};
    list_init(&l->local.node);
    if (l->deadline_ms != 0 && !SIM_BUG(LEASE_FULL_TTL)) {
        move(k, l, SETTLED);
        heap_set(k, l, l->local.due_ms);
    } else {
        bool has_margin = !v2_lease_is(l->id) && !SIM_BUG(LEASE_NO_MARGIN);

        l->local.due_ms = due_after(k->base_ms + (has_margin ? LEADER_LEASE_MS : 0), l);
        settle_now(k, l);
    }
    if (v2_lease_is(l->id))
        take_over_v2(k, l);
}

static void on_granted(void *user, struct lease *l)
{
    struct lease_keeper *k = user;
    uint64_t now;

    if (lease_table_count(k->table) == 1)
        lease_time_skip(&k->time, monotonic_ms(k));
    now = lease_time_tentative_ms(&k->time, checked_ms(k));
    l->local.reign = k->reign;
    l->local.due_ms = due_after(now, l);
    if (v2_lease_is(l->id))
        l->local.lost_ms = k->time.lost_ms;
    settle_at(k, l, now + (is_renewed_soon(k, l) ? silence_ms(k, l) : LEASE_SETTLE_MS));
}

static void on_removed(void *user, struct lease *l)
{
    struct lease_keeper *k = user;

    if (l->local.reign != k->reign)
        return;
    heap_remove(k, l);
    move(k, l, SETTLED); /* out of every list */
}

static void on_deadline_set(void *user, struct lease *l)
{
    struct lease_keeper *k = user;

    take_over(k, l);
    if (l->local.state == STATED && l->deadline_ms != 0)
        move(k, l, SETTLED);
    /* An entry with an earlier clock repeats an earlier clearing. The deadline still follows it. */
    if (l->local.state == CLEARING && l->deadline_ms == 0 &&
        k->table->clock_ms >= l->local.stated_ms)
        settle_at(k, l, lease_keeper_now(k) + silence_ms(k, l));
}

static const struct lease_observer observer = {
    .granted = on_granted, .deadline_set = on_deadline_set, .removed = on_removed};

/* ---- life ---- */

void lease_keeper_init(struct lease_keeper *k, const struct lease_keeper_args *args)
{
    *k = (struct lease_keeper){.args = *args};
    list_init(&k->stated);
    list_init(&k->ending);
}

void lease_keeper_fini(struct lease_keeper *k)
{
    lease_keeper_stop(k);
    free(k->heap);
    k->heap = NULL;
    k->heap_cap = 0;
}

void lease_keeper_start(struct lease_keeper *k, struct lease_table *table,
                        const struct lease_clock *noted)
{
    assert(k->table == NULL);
    assert(table->observer == NULL);
    assert(noted->seen_ms == table->clock_ms);
    k->table = table;
    lease_time_start(&k->time, noted, monotonic_ms(k));
    k->base_ms = k->time.proven_ms;
    k->base_lost_ms = k->v2_lost_ms = k->time.lost_ms;
    k->doubt_ms = noted->informed ? noted->doubt_ms : UINT64_MAX;
    k->reign++;
    k->next_id = 0;
    k->sweeping = true;
    table->observer = &observer;
    table->observer_user = k;
}

/* What leases say of the keeper's lists is not read again: they are of another reign then. */
void lease_keeper_stop(struct lease_keeper *k)
{
    if (k->table == NULL)
        return;
    k->heap_count = k->ending_count = 0;
    list_init(&k->stated);
    list_init(&k->ending);
    k->table->observer = NULL;
    k->table->observer_user = NULL;
    k->table = NULL;
}

/* Waits until the clock has moved after the outage, for the reason given in lease_time_start. */
static void begin_v2_sweep(struct lease_keeper *k)
{
    if (k->v2_lost_ms == k->time.lost_ms || k->time.outage_ms != 0)
        return;
    k->v2_lost_ms = k->time.lost_ms;
    k->next_id = k->sweeping ? MIN(k->next_id, V2_LEASE_PREFIX) : V2_LEASE_PREFIX;
    k->sweeping = true;
}

static void sweep_some(struct lease_keeper *k)
{
    struct omap_iter it = omap_seek(&k->table->by_id, k->next_id);
    uint64_t id;
    void *item;

    for (size_t i = 0; i < LEASE_TAKE_OVER_MAX; i++) {
        struct lease *l;

        if (!omap_next(&it, &id, &item)) {
            k->sweeping = false;
            return;
        }
        l = item;
        take_over(k, l);
        if (v2_lease_is(l->id) && l->local.lost_ms < k->v2_lost_ms) {
            shorten_v2(k, l, k->v2_lost_ms - l->local.lost_ms);
            l->local.lost_ms = k->v2_lost_ms;
        }
        k->next_id = id + 1;
        k->sweeping = k->next_id != 0; /* no id is higher than -1 */
    }
}

/* ---- keep-alives ---- */

enum lease_renewal lease_keeper_renew(struct lease_keeper *k, struct lease *l)
{
    uint64_t now_ms = checked_ms(k), now = lease_time_tentative_ms(&k->time, now_ms);
    uint64_t due_ms = due_after(now, l);

    assert(!v2_lease_is(l->id));
    take_over(k, l);
    if (l->local.state == ENDING)
        return LEASE_WAIT;
    if (due_ms > l->local.due_ms) { /* A predecessor may have promised more. */
        uint64_t pace_ms = MIN(due_ms - l->local.due_ms, (uint64_t)UINT32_MAX);

        l->local.pace_ms = MAX(l->local.pace_ms, (uint32_t)pace_ms);
        l->local.due_ms = due_ms;
    }
    if (l->local.state == UNSETTLED || SIM_BUG(LEASE_NO_CLEAR)) {
        settle_at(k, l, now + silence_ms(k, l));
        return LEASE_RENEWED;
    }
    heap_set(k, l, l->local.due_ms);
    if (l->local.state == CLEARING && now_ms < l->local.asked_ms + LEASE_ASK_AGAIN_MS)
        return LEASE_WAIT;
    l->local.asked_ms = now_ms;
    move(k, l, CLEARING);
    return LEASE_MUST_CLEAR;
}

uint64_t lease_keeper_due_ms(struct lease_keeper *k, struct lease *l)
{
    take_over(k, l);
    return l->local.due_ms;
}

int64_t lease_keeper_remaining(struct lease_keeper *k, struct lease *l)
{
    uint64_t now = lease_keeper_now(k), due = lease_keeper_due_ms(k, l);

    return due > now ? MIN((int64_t)((due - now) / 1000), l->ttl) : 0;
}

/* ---- entries ---- */

/* What one call of lease_keeper_take has collected. */
struct batch {
    struct buf *deadlines, *ids;
    uint64_t now_ms;
    size_t steps, ended, keys;
};

static struct lease *first_lost(const struct list *list, uint64_t now_ms)
{
    struct lease_local *first;

    if (list_empty(list))
        return NULL;
    first = LIST_ENTRY(list->next, struct lease_local, node);
    return first->asked_ms + LEASE_ASK_AGAIN_MS <= now_ms ? CONTAINER_OF(first, struct lease, local)
                                                          : NULL;
}

/* Returns false if the entry is full. */
static bool end(struct lease_keeper *k, struct lease *l, struct batch *b)
{
    if (b->ended == LEASE_EXPIRE_MAX ||
        (b->ended > 0 && b->keys + l->keys.count > LEASE_EXPIRE_KEYS_MAX))
        return false;
    heap_remove(k, l);
    l->local.asked_ms = b->now_ms;
    move(k, l, ENDING);
    wire_put_i64(b->ids, l->id);
    b->ended++;
    b->keys += l->keys.count;
    return true;
}

static void state(struct lease_keeper *k, struct lease *l, struct batch *b)
{
    if (l->local.state == UNSETTLED && !v2_lease_is(l->id))
        l->local.stated_ms = k->time.proven_ms;
    l->local.asked_ms = b->now_ms;
    move(k, l, STATED);
    wire_put_i64(b->deadlines, l->id);
    wire_put_u64(b->deadlines, l->local.due_ms);
}

static uint64_t end_ms(const struct lease_keeper *k, const struct lease *l)
{
    return v2_lease_is(l->id) || SIM_BUG(LEASE_RUNS_ON)
               ? l->local.due_ms
               : lease_grace_end_ms(&k->time.grace, l->local.due_ms);
}

bool lease_keeper_take(struct lease_keeper *k, struct buf *deadlines, struct buf *ids)
{
    struct batch b = {.deadlines = deadlines, .ids = ids, .now_ms = monotonic_ms(k)};
    struct lease *l;

    begin_v2_sweep(k);
    if (k->sweeping)
        sweep_some(k);
    while ((l = first_lost(&k->ending, b.now_ms)) != NULL)
        if (!end(k, l, &b))
            return true;
    while ((l = first_lost(&k->stated, b.now_ms)) != NULL) {
        if (b.steps++ == LEASE_STATE_MAX)
            return true;
        state(k, l, &b);
    }
    while (k->heap_count > 0 && (l = k->heap[1])->local.wake_ms <= k->time.proven_ms) {
        if (b.steps++ == LEASE_STATE_MAX)
            return true;
        if (end_ms(k, l) > k->time.proven_ms) {
            if (l->local.state == UNSETTLED)
                state(k, l, &b);
            heap_set(k, l, end_ms(k, l));
        } else if (k->ending_count >= LEASE_ENDING_MAX) {
            break;
        } else if (!end(k, l, &b)) {
            return true;
        }
    }
    return false;
}

uint64_t lease_keeper_quiet_ms(const struct lease_keeper *k)
{
    uint64_t now = lease_keeper_now(k);

    if (k->heap_count == 0)
        return UINT64_MAX;
    return k->heap[1]->local.wake_ms - MIN(k->heap[1]->local.wake_ms, now);
}
