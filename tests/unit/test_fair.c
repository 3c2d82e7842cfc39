/*
 * lib/flow/admission: seeded searches of the queue against an oracle, and of classes in front of a simulated
 * cluster. FAIR_SEEDS sets the number of seeds, and FAIR_FIRST_SEED the first.
 */
#include <criterion/criterion.h>
#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>

#include "lib/flow/admission/request_class.h"
#include "lib/util/prng.h"
#include "lib/util/xmalloc.h"

#define US UINT64_C(1000)
#define MS UINT64_C(1000000)
#define SECOND UINT64_C(1000000000)
#define PICK(p, ...)                                                                               \
    ((uint64_t[]){__VA_ARGS__})[prng_below(p, ARRAY_LEN(((uint64_t[]){__VA_ARGS__})))]
#define FOR_SEEDS(seed, count)                                                                     \
    for (uint64_t seed = setting("FAIR_FIRST_SEED", 1), end = seed + setting("FAIR_SEEDS", count); \
         seed < end; seed++)
/* cr_assert is too slow for millions of steps. */
#define CHECK(condition, seed)                                                                     \
    do {                                                                                           \
        if (!(condition))                                                                          \
            cr_assert_fail("seed %" PRIu64 ": %s", seed, #condition);                              \
    } while (0)

enum { COST = REQUEST_BASE_COST };

static const struct request_class_rules rules = {.window = 1536 * COST, .reserve = 2 * COST};

static uint64_t setting(const char *name, uint64_t otherwise)
{
    return getenv(name) != NULL ? strtoull(getenv(name), NULL, 10) : otherwise;
}

struct request {
    struct ticket ticket;
    struct list stage;
    uint64_t address, user, connection, number;
    uint64_t sent_ns, due_ns, work_ns;
    size_t member;
};

static struct request *request_of(struct ticket *t)
{
    return t != NULL ? CONTAINER_OF(t, struct request, ticket) : NULL;
}

static bool submit(struct request_class *rc, struct request *r, uint64_t bytes, uint64_t now_ns)
{
    uint64_t user = r->address << 8 | r->user;
    const uint64_t ids[] = {r->address, user, user << 16 | r->connection};

    r->ticket = (struct ticket){.item = {.cost = COST + bytes, .bytes = bytes + 1}};
    request_class_note_client(rc, ids, now_ns);
    return request_class_try_start(rc, &r->ticket, now_ns) ||
           request_class_start_or_wait(rc, &r->ticket, ids, now_ns);
}

static struct request *next(struct request_class *rc, uint64_t now_ns)
{
    uint64_t waited_ns;

    return request_of(request_class_next(rc, now_ns, &waited_ns));
}

static void end_all(struct request_class *rc, struct request *all, size_t count, uint64_t now_ns)
{
    for (struct request *r = all; r < all + count; r++)
        if (r->ticket.state != TICKET_NONE)
            request_class_end(rc, &r->ticket, TICKET_UNSERVED, 0, now_ns);
    request_class_fini(rc); /* asserts that no flow and no cost is left */
}

/* ---- any sequence of calls ---- */

enum { SLOTS = 300, FAN = 3 };

static void check_longest(const struct request_class *rc, const struct request *all, uint64_t seed)
{
    uint64_t addresses[FAN] = {0}, users[FAN] = {0}, connections[FAN] = {0};
    const struct request *last =
        CONTAINER_OF(fair_queue_last_of_longest(&rc->queue), struct request, ticket.item);
    size_t waiting = 0;

    for (const struct request *r = all; r < all + SLOTS; r++) {
        uint64_t bytes = r->ticket.state == TICKET_WAITING ? r->ticket.item.bytes : 0;

        waiting += bytes != 0;
        addresses[r->address] += bytes;
        if (bytes == 0 || r->address != last->address)
            continue;
        users[r->user] += bytes;
        connections[r->connection] += r->user == last->user ? bytes : 0;
        CHECK(r->user != last->user || r->connection != last->connection ||
                  r->number <= last->number,
              seed);
    }
    CHECK(waiting == rc->queue.count, seed);
    for (size_t i = 0; i < FAN; i++)
        CHECK(addresses[i] <= addresses[last->address] && users[i] <= users[last->user] &&
                  connections[i] <= connections[last->connection],
              seed);
}

Test(fair, connections_keep_their_order_and_nothing_is_lost)
{
    FOR_SEEDS(seed, 30)
    {
        struct request all[SLOTS] = {0}, *r;
        uint64_t started[FAN][FAN][FAN] = {0}, now_ns = SECOND;
        struct prng p;
        struct request_class rc;

        prng_init(&p, seed);
        request_class_init(&rc,
                           &(struct request_class_rules){PICK(&p, 1, 4, 32) * COST, COST,
                                                         PICK(&p, 0, MS), PICK(&p, false, true)});
        for (int step = 0; step < 3000 || rc.queue.count > 0; step++) {
            CHECK(step < 4000, seed); /* Without any response, the queue still empties. */
            now_ns += step >= 3000               ? (rc.rules.is_strict ? 120 * SECOND : 100 * MS)
                      : prng_below(&p, 500) == 0 ? SECOND
                                                 : PICK(&p, 0, MS);
            r = &all[prng_below(&p, SLOTS)];
            if (step >= 3000) {
                r = NULL;
            } else if (r->ticket.state != TICKET_NONE) {
                request_class_end(&rc, &r->ticket, (enum ticket_end)prng_below(&p, 3),
                                  PICK(&p, 0, 1 << 20), now_ns);
                r = NULL;
            } else {
                *r = (struct request){.address = prng_below(&p, FAN),
                                      .user = prng_below(&p, FAN),
                                      .connection = prng_below(&p, FAN),
                                      .number = (uint64_t)step + 1};
                r = submit(&rc, r, PICK(&p, 0, 0, 300, 6000, 1 << 20), now_ns) ? r : NULL;
            }
            for (; r != NULL || (r = next(&rc, now_ns)) != NULL; r = NULL) {
                CHECK(r->number > started[r->address][r->user][r->connection], seed);
                started[r->address][r->user][r->connection] = r->number;
            }
            if (rc.queue.count > 0 && step % 16 == 0)
                check_longest(&rc, all, seed);
        }
        end_all(&rc, all, SLOTS, now_ns);
    }
}

/* The oracle divides the cost equally at each level. */
Test(fair, backlogs_share_the_cost_equally_at_each_level)
{
    enum { BACKLOG = 40, TOTAL = 400 << 20 };

    FOR_SEEDS(seed, 10)
    {
        struct request all[FAN * FAN * FAN * BACKLOG] = {0}, *r = all;
        uint64_t bytes[FAN][FAN][FAN] = {0};
        double share[FAN][FAN][FAN] = {0};
        struct prng p;
        struct request_class rc;

        prng_init(&p, seed);
        request_class_init(&rc, &(struct request_class_rules){.window = 1});
        rc.queue.root.clock = UINT64_MAX - (TOTAL / 8 * UINT64_C(65536)); /* It wraps on the way. */
        for (uint64_t a = 0; a < FAN; a++)
            for (uint64_t u = 0, users = 1 + prng_below(&p, FAN); u < users; u++)
                for (uint64_t c = 0, count = 1 + prng_below(&p, FAN); c < count; c++) {
                    share[a][u][c] = (double)TOTAL / (double)(FAN * users * count);
                    bytes[a][u][c] = PICK(&p, 0, 6000, 200000);
                    for (size_t i = 0; i < BACKLOG; i++, r++) {
                        *r = (struct request){.address = a, .user = u, .connection = c};
                        submit(&rc, r, bytes[a][u][c], SECOND);
                    }
                }
        r = all;
        for (uint64_t served = 0; served < TOTAL; r = next(&rc, SECOND)) {
            served += r->ticket.item.cost;
            share[r->address][r->user][r->connection] -= (double)r->ticket.item.cost;
            request_class_end(&rc, &r->ticket, TICKET_UNSERVED, 0, SECOND);
            CHECK(!submit(&rc, r, bytes[r->address][r->user][r->connection], SECOND), seed);
        }
        for (size_t i = 0; i < FAN * FAN * FAN; i++)
            CHECK(abs((int)share[i / FAN / FAN][i / FAN % FAN][i % FAN]) < 600000, seed);
        end_all(&rc, all, ARRAY_LEN(all), SECOND);
    }
}

/* ---- single rules ---- */

/* Each request of the flood has its own connection. */
static void flood(struct request_class *rc, struct request *all, size_t count, uint64_t bytes)
{
    for (size_t i = 0; i < count; i++) {
        all[i].connection = i;
        submit(rc, &all[i], bytes, SECOND);
    }
}

Test(fair, a_cheaper_request_overtakes_a_thousand_connections_of_its_own_user)
{
    static struct request all[1001] = {[1000].connection = 1000};
    struct request_class rc;

    request_class_init(&rc, &rules);
    flood(&rc, all, 1000, 1 << 20);
    cr_assert_not(submit(&rc, &all[1000], 100000, SECOND), "it is too large for the reserve");
    request_class_end(&rc, &all[0].ticket, TICKET_SERVED, 0, SECOND + 20 * MS);
    cr_assert_eq(next(&rc, SECOND + 20 * MS), &all[1000]);
    end_all(&rc, all, ARRAY_LEN(all), 2 * SECOND);
}

Test(fair, a_flood_leaves_some_of_the_reserve_to_other_users_and_addresses)
{
    static struct request all[2002] = {[2000].user = 1, [2001].address = 1};
    struct request_class rc;

    request_class_init(&rc, &rules);
    flood(&rc, all, 2000, 0);
    cr_assert(submit(&rc, &all[2000], 0, SECOND) && submit(&rc, &all[2001], 0, SECOND));
    end_all(&rc, all, ARRAY_LEN(all), SECOND);
}

Test(fair, one_connection_leaves_the_reserve_to_others_of_its_user)
{
    for (int is_narrowed = 0; is_narrowed < 2; is_narrowed++) {
        static struct request all[2001];
        struct request_class rc;

        all[2000].connection = 1;
        request_class_init(
            &rc, &(struct request_class_rules){.window = is_narrowed ? rules.window : 32 * COST,
                                               .reserve = rules.reserve});
        for (size_t i = 0; i < 2000; i++)
            submit(&rc, &all[i], is_narrowed ? 0 : 47 * COST, SECOND);
        rc.window.size.current = rc.window.size.floor = 32 * COST;
        cr_assert(submit(&rc, &all[2000], 0, SECOND), "%s",
                  is_narrowed ? "after the window has narrowed" : "next to expensive requests");
        end_all(&rc, all, ARRAY_LEN(all), SECOND);
    }
}

Test(fair, a_new_login_overtakes_an_old_backlog)
{
    static struct request all[101] = {[100].connection = 100};
    struct request_class rc;

    request_class_init(&rc, &(struct request_class_rules){.window = 1, .overtake_ns = 500 * MS});
    flood(&rc, all, 100, 0);
    cr_assert_not(submit(&rc, &all[100], 0, SECOND + 500 * MS));
    request_class_end(&rc, &all[0].ticket, TICKET_SERVED, 0, SECOND + 600 * MS);
    cr_assert_eq(next(&rc, SECOND + 600 * MS), &all[100]);
    end_all(&rc, all, ARRAY_LEN(all), 2 * SECOND);
}

Test(fair, only_a_light_client_next_to_a_flood_lowers_the_target)
{
    static struct request all[5001] = {[5000].connection = 1};
    struct request_class rc;
    uint64_t target_ns;

    request_class_init(&rc, &rules);
    target_ns = window_target_ns(&rc.window);
    request_class_note_client(&rc, NULL, SECOND);
    for (size_t i = 0; i < 5000; i++)
        submit(&rc, &all[i], 0, SECOND);
    cr_assert_eq(window_target_ns(&rc.window), target_ns, "that was the flooder");
    submit(&rc, &all[5000], 0, SECOND + MS);
    cr_assert_eq(window_target_ns(&rc.window), target_ns / 4);
    next(&rc, 3 * SECOND);
    cr_assert_eq(window_target_ns(&rc.window), target_ns, "the light client has left");
    request_class_note_client(&rc, NULL, 3 * SECOND);
    cr_assert_eq(window_target_ns(&rc.window), target_ns / 4, "one is at another member");
    end_all(&rc, all, ARRAY_LEN(all), 3 * SECOND);
}

Test(fair, large_requests_go_one_at_a_time_next_to_a_light_client)
{
    struct request all[50] = {0};
    struct request_class rc;

    request_class_init(&rc, &rules);
    for (size_t i = 0; i < ARRAY_LEN(all); i++)
        submit(&rc, &all[i], 1 << 20, SECOND);
    cr_assert_eq(rc.window.count, 2);
    request_class_note_client(&rc, NULL, SECOND);
    for (size_t i = 0; i < 10; i++) {
        request_class_end(&rc, &all[i].ticket, TICKET_SERVED, 0, SECOND + (i + 1) * MS);
        while (next(&rc, SECOND + (i + 1) * MS) != NULL)
            continue;
        cr_assert_eq(rc.window.count, 1);
    }
    end_all(&rc, all, ARRAY_LEN(all), 2 * SECOND);
}

/* Otherwise it would hold nothing back when the disk becomes slow. */
Test(fair, a_window_does_not_grow_while_requests_wait_for_the_processor)
{
    enum { AT_ONCE = 16, LATENCY_NS = 1000000 };
    uint64_t now_ns = 0;
    struct window w;

    window_init(&w, 4 * AT_ONCE * COST);
    for (int turn = 0; turn < 1000; turn++) {
        struct window_result r[AT_ONCE];

        cr_assert(window_has_room(&w, now_ns));
        for (size_t i = 0; i < AT_ONCE; i++)
            r[i] = (struct window_result){COST, window_enter(&w, COST), LATENCY_NS, false, true};
        now_ns += LATENCY_NS;
        for (size_t i = 0; i < AT_ONCE; i++)
            window_leave(&w, &r[i], now_ns);
    }
    cr_expect_leq(w.size.current, 8 * AT_ONCE * COST);
}

Test(fair, canceled_and_stuck_requests_hold_the_window_for_a_time_only)
{
    struct request all[5] = {0};
    struct request_class rc;

    request_class_init(&rc, &(struct request_class_rules){.window = COST});
    flood(&rc, all, ARRAY_LEN(all), 0);
    request_class_end(&rc, &all[0].ticket, TICKET_UNOBSERVED, 0, SECOND);
    cr_assert_null(next(&rc, SECOND + MS), "the cluster still works on the canceled one");
    cr_assert_not_null(next(&rc, SECOND + WINDOW_SLACK_NS));
    cr_assert_null(next(&rc, 2 * SECOND));
    cr_assert_not_null(next(&rc, 3 * SECOND), "the previous one is overdue");
    cr_assert_null(next(&rc, 3 * SECOND));
    while (next(&rc, 4 * SECOND) != NULL)
        continue;
    cr_assert_eq(rc.queue.count, 0, "in an outage all are let through");
    end_all(&rc, all, ARRAY_LEN(all), 4 * SECOND);
}

Test(fair, slow_requests_of_a_strict_class_go_one_at_a_time)
{
    struct request all[10] = {0}, *r = all;
    struct request_class rc;
    uint64_t now_ns = SECOND;

    request_class_init(&rc, &(struct request_class_rules){.window = COST, .is_strict = true});
    flood(&rc, all, ARRAY_LEN(all), 0);
    for (int round = 0; round < 5; round++) {
        for (int i = 0; i < 40; i++)
            cr_assert_null(next(&rc, now_ns += 100 * MS));
        request_class_end(&rc, &r->ticket, TICKET_SERVED, 0, now_ns);
        cr_assert_not_null(r = next(&rc, now_ns));
    }
    cr_assert_not_null(next(&rc, now_ns += 60 * SECOND),
                       "one that is stuck does not count forever");
    cr_assert_null(next(&rc, now_ns));
    end_all(&rc, all, ARRAY_LEN(all), now_ns);
}

Test(fair, a_client_that_gives_up_early_does_not_get_window_after_window)
{
    static struct request all[100];
    struct request_class rc;
    struct request *r;
    uint64_t now_ns = SECOND;

    request_class_init(&rc, &(struct request_class_rules){.window = 10 * COST});
    flood(&rc, all, ARRAY_LEN(all), 0);
    for (size_t i = 0; i < 10; i++)
        request_class_end(&rc, &all[i].ticket, TICKET_ABANDONED, 0, now_ns + MS);
    for (int round = 0; round < 3; round++) {
        now_ns += 100 * MS;
        cr_assert_not_null(r = next(&rc, now_ns));
        cr_assert_null(next(&rc, now_ns), "one at a time");
        request_class_end(&rc, &r->ticket, round < 2 ? TICKET_ABANDONED : TICKET_SERVED, 0,
                          now_ns + MS);
    }
    cr_assert(next(&rc, now_ns + MS) != NULL && next(&rc, now_ns + MS) != NULL);
    end_all(&rc, all, ARRAY_LEN(all), 2 * SECOND);
}

/* ---- a simulated cluster: group commit, then a delay, then one processor ---- */

enum { MEMBERS = 3, LIGHT_ADDRESS = 1 };
#define STEP_NS (250 * US)

struct world {
    uint64_t members, connections, in_flight, bytes, work_ns; /* of the flood */
    uint64_t fsync_ns, delay_ns;
    uint64_t first_fsync_ns; /* until the first second is over */
    uint64_t stall_at_ns;    /* an election of half a second; 0: none */
    uint64_t light_member, wall_ns;
    struct prng *noise; /* if not NULL, it prolongs the fsyncs after the first second */
};

struct run {
    const struct world *world;
    struct request_class classes[MEMBERS];
    struct list unsynced, syncing, synced;
    uint64_t now_ns, synced_at_ns, busy_until_ns;
    bool is_scheduled;
    uint64_t served, light_count, light_late;
};

static void send_request(struct run *s, struct request *r)
{
    uint64_t bytes = r->address == LIGHT_ADDRESS ? 100 : s->world->bytes;

    r->sent_ns = s->now_ns;
    for (size_t m = 0; m < MEMBERS && r->address == LIGHT_ADDRESS; m++)
        if (m != r->member)
            request_class_note_client(&s->classes[m], NULL, s->now_ns);
    if (!s->is_scheduled || submit(&s->classes[r->member], r, bytes, s->now_ns))
        list_push_back(&s->unsynced, &r->stage);
}

static struct request *first_in(const struct list *stage)
{
    return list_empty(stage) ? NULL : LIST_ENTRY(stage->next, struct request, stage);
}

static void run_disk(struct run *s, uint64_t elapsed_ns)
{
    const struct world *w = s->world;
    bool is_stalled = w->stall_at_ns != 0 && elapsed_ns - w->stall_at_ns < 500 * MS;

    if (s->now_ns < s->synced_at_ns || is_stalled)
        return;
    while (!list_empty(&s->syncing)) {
        first_in(&s->syncing)->due_ns = s->now_ns + w->delay_ns;
        list_push_back(&s->synced, list_pop_front(&s->syncing));
    }
    if (!list_empty(&s->unsynced))
        s->synced_at_ns = s->now_ns + (elapsed_ns < SECOND ? w->first_fsync_ns : w->fsync_ns);
    if (!list_empty(&s->unsynced) && w->noise != NULL && elapsed_ns >= SECOND)
        s->synced_at_ns += PICK(w->noise, 0, 0, 2, 5, 10, 20, 30, 70) * MS;
    while (!list_empty(&s->unsynced))
        list_push_back(&s->syncing, list_pop_front(&s->unsynced));
}

/* Counts from `from_ns` on. The light client pauses for 20 ms between its requests, and is absent if
 * `light_ns_max` is 0. */
static struct run simulate(const struct world *w, bool is_scheduled, uint64_t from_ns,
                           uint64_t until_ns, uint64_t light_ns_max)
{
    struct run s = {.world = w, .now_ns = SECOND, .is_scheduled = is_scheduled};
    CLEANUP(freep) struct request *all = xcalloc(w->in_flight + 1, sizeof(*all));
    struct request *light = &all[w->in_flight], *r;
    uint64_t light_at_ns = light_ns_max != 0 ? s.now_ns : 0;

    list_init(&s.unsynced);
    list_init(&s.syncing);
    list_init(&s.synced);
    for (size_t m = 0; m < MEMBERS; m++) {
        request_class_init(&s.classes[m], &rules);
        s.classes[m].window.wall_offset_ns = w->wall_ns + m * 300 * US;
    }
    *light = (struct request){.address = LIGHT_ADDRESS, .member = w->light_member, .work_ns = US};
    for (size_t i = 0; i < w->in_flight; i++) {
        all[i] = (struct request){
            .connection = i % w->connections, .member = i % w->members, .work_ns = w->work_ns};
        send_request(&s, &all[i]);
    }
    for (uint64_t elapsed_ns = 0; elapsed_ns < until_ns;
         elapsed_ns += STEP_NS, s.now_ns += STEP_NS) {
        if (s.now_ns == light_at_ns)
            send_request(&s, light);
        run_disk(&s, elapsed_ns);
        while ((r = first_in(&s.synced)) != NULL &&
               MAX(s.busy_until_ns, r->due_ns) + r->work_ns <= s.now_ns) {
            s.busy_until_ns = MAX(s.busy_until_ns, r->due_ns) + r->work_ns;
            list_remove(&r->stage);
            if (is_scheduled)
                request_class_end(&s.classes[r->member], &r->ticket, TICKET_SERVED, 30, s.now_ns);
            if (r != light) {
                s.served += elapsed_ns >= from_ns;
                send_request(&s, r);
                continue;
            }
            s.light_count += elapsed_ns >= from_ns;
            s.light_late += elapsed_ns >= from_ns && s.now_ns - r->sent_ns > light_ns_max;
            light_at_ns = s.now_ns + 20 * MS;
        }
        for (size_t m = 0; m < MEMBERS; m++)
            while ((r = next(&s.classes[m], s.now_ns)) != NULL)
                list_push_back(&s.unsynced, &r->stage);
    }
    for (r = all; r <= light; r++)
        if (r->ticket.state != TICKET_NONE)
            request_class_end(&s.classes[r->member], &r->ticket, TICKET_UNSERVED, 0, s.now_ns);
    for (size_t m = 0; m < MEMBERS; m++)
        request_class_fini(&s.classes[m]);
    return s;
}

static struct world random_world(struct prng *p)
{
    static const uint64_t floods[][3] = {
        /* in flight, bytes, work */
        {10000, 300, 20 * US},   {1000, 300, 20 * US},   {10000, 6000, 80 * US},
        {1000, 1 << 20, 3 * MS}, {10000, 100, 500 * US}, {300, 100, 2 * MS},
    };
    const uint64_t *f = floods[prng_below(p, ARRAY_LEN(floods))];
    struct world w = {.in_flight = f[0], .bytes = f[1], .work_ns = f[2]};

    /* Three windows need longer than this simulation to find out that small requests are heavy. */
    w.members = w.bytes > 100 ? PICK(p, 1, MEMBERS) : 1;
    w.connections = PICK(p, 1, 100, 10000);
    w.first_fsync_ns = w.fsync_ns = PICK(p, 500 * US, 2 * MS, 20 * MS);
    w.delay_ns = w.fsync_ns < 20 * MS ? PICK(p, 0, 0, 20 * MS) : 0;
    w.light_member = prng_below(p, MEMBERS);
    w.wall_ns = prng_next(p) >> 4;
    if (prng_below(p, 4) == 0)
        w.first_fsync_ns = PICK(p, 500 * US, 20 * MS);
    else if (prng_below(p, 4) == 0)
        w.stall_at_ns = MS + prng_below(p, SECOND);
    return w;
}

static void check_world(uint64_t seed)
{
    struct prng p;
    struct world w;
    struct run with, alone, without;
    uint64_t light_ns_max, from_ns, served_min;

    prng_init(&p, seed);
    w = random_world(&p);
    light_ns_max = MAX(50 * MS, 5 * (w.fsync_ns + w.delay_ns + w.work_ns));
    /* Each window rounds up to whole requests, and its reserve takes them for light. */
    if (w.members > 1 || w.bytes <= 100)
        light_ns_max += light_ns_max / 2;
    /* A change of the base takes two common probes, and a stall can mislead one. */
    from_ns = w.first_fsync_ns != w.fsync_ns || (w.stall_at_ns != 0 && w.bytes <= 100) ? 10 * SECOND
                                                                                       : 3 * SECOND;
    with = simulate(&w, true, from_ns, from_ns + 5 * SECOND, light_ns_max);
    alone = simulate(&w, true, from_ns, from_ns + 5 * SECOND, 0);
    without = simulate(&w, false, from_ns, from_ns + 5 * SECOND, 0);
    /* Next to the light client, large requests go one at a time. */
    served_min = w.bytes < 1 << 20 ? without.served * 95 / 100
                                   : 5 * SECOND / (2 * w.fsync_ns + w.delay_ns + 2 * w.work_ns);
    cr_expect(alone.served >= without.served * 95 / 100 && with.served >= served_min &&
                  with.light_count > 0 && with.light_late <= with.light_count / 50,
              "seed %" PRIu64 ": %" PRIu64 ", or alone %" PRIu64 ", of %" PRIu64 " served, %" PRIu64
              " of %" PRIu64 " light requests late; members %" PRIu64 ", connections %" PRIu64
              ", work %" PRIu64 " us, fsync %" PRIu64 " then %" PRIu64 " us, delay %" PRIu64
              " us, stall at %" PRIu64 " ms",
              seed, with.served, alone.served, without.served, with.light_late, with.light_count,
              w.members, w.connections, w.work_ns / US, w.first_fsync_ns / US, w.fsync_ns / US,
              w.delay_ns / US, w.stall_at_ns / MS);
}

Test(fair, a_lone_flood_keeps_its_rate_and_a_light_client_its_latency, .timeout = 3600)
{
    FOR_SEEDS(seed, 12)
    {
        check_world(seed);
    }
    check_world(103); /* With a slow disk, heavy requests can pass for light ones in a probe. */
    check_world(234); /* The disk slows down to just below the target. */
}

Test(fair, a_noisy_host_does_not_squeeze_a_lone_client)
{
    struct world w = {.members = 1, .connections = 6, .in_flight = 500, .bytes = 1900};
    uint64_t served[2] = {0};

    w.work_ns = 20 * US;
    w.first_fsync_ns = w.fsync_ns = MS;
    FOR_SEEDS(seed, 8)
    {
        for (int is_scheduled = 0; is_scheduled < 2; is_scheduled++) {
            struct prng p;

            prng_init(w.noise = &p, seed);
            served[is_scheduled] += simulate(&w, is_scheduled, SECOND, 9 * SECOND, 0).served;
        }
    }
    cr_assert_geq(served[1], served[0] * 9 / 10, "%" PRIu64 " of %" PRIu64, served[1], served[0]);
}
