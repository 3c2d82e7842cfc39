/* The shared parts of lib/flow. The round-robin queue is compared with a model made of arrays. */
#include <criterion/criterion.h>
#include <inttypes.h>

#include "lib/flow/credit.h"
#include "lib/flow/rate_limit.h"
#include "lib/flow/round_robin.h"
#include "lib/flow/time_slice.h"
#include "lib/util/prng.h"

enum { CLIENTS = 5, ITEMS = 16 };

/* The model orders by the time of joining, where the real queue links nodes. A time of 0: absent. */
struct world {
    struct round_robin rr;
    struct rr_queue queues[CLIENTS];
    struct list items[ITEMS];
    uint64_t clock, client_joined[CLIENTS], item_joined[ITEMS];
    int owner[ITEMS];
};

static int model_first_item(const struct world *w, int client)
{
    int first = -1;

    for (int i = 0; i < ITEMS; i++)
        if (w->item_joined[i] != 0 && w->owner[i] == client &&
            (first < 0 || w->item_joined[i] < w->item_joined[first]))
            first = i;
    return first;
}

static int model_next_client(const struct world *w, unsigned int skipped)
{
    int next = -1;

    for (int c = 0; c < CLIENTS; c++)
        if (w->client_joined[c] != 0 && (skipped >> c & 1) == 0 &&
            (next < 0 || w->client_joined[c] < w->client_joined[next]))
            next = c;
    return next;
}

static void push_or_remove(struct world *w, int item, int client)
{
    if (w->item_joined[item] == 0) {
        rr_push(&w->rr, &w->queues[client], &w->items[item]);
        w->owner[item] = client;
        w->item_joined[item] = ++w->clock;
        if (w->client_joined[client] == 0)
            w->client_joined[client] = w->clock;
        return;
    }
    rr_remove(&w->queues[w->owner[item]], &w->items[item]);
    w->item_joined[item] = 0;
    if (model_first_item(w, w->owner[item]) < 0)
        w->client_joined[w->owner[item]] = 0;
}

/* Serves up to `count` items, and skips the clients in the bit set `blocked`. Returns whether the
 * queue and the model agree. */
static bool serve(struct world *w, uint64_t count, unsigned int blocked)
{
    struct round_robin skipped;
    struct rr_queue *q;

    rr_init(&skipped);
    while (count > 0 && (q = rr_pop(&w->rr)) != NULL) {
        int client = (int)(q - w->queues), item = model_first_item(w, client);

        if (blocked >> client & 1) {
            rr_requeue(&skipped, q);
            continue;
        }
        if (client != model_next_client(w, blocked) || item < 0 ||
            rr_queue_first(q) != &w->items[item] || rr_queue_pop(q) != &w->items[item])
            return false;
        rr_requeue(&w->rr, q);
        w->item_joined[item] = 0;
        w->client_joined[client] = model_first_item(w, client) >= 0 ? ++w->clock : 0;
        count--;
    }
    rr_prepend(&w->rr, &skipped);
    return rr_is_empty(&skipped) && (count == 0 || model_next_client(w, blocked) < 0);
}

static bool places_agree(const struct world *w)
{
    int next = model_next_client(w, 0);

    for (int c = 0; c < CLIENTS; c++)
        if (rr_queue_has_place(&w->queues[c]) != (w->client_joined[c] != 0) ||
            rr_queue_is_empty(&w->queues[c]) != (model_first_item(w, c) < 0))
            return false;
    return rr_first(&w->rr) == (next < 0 ? NULL : &w->queues[next]);
}

Test(round_robin, serves_in_the_order_of_a_model)
{
    for (uint64_t seed = 1; seed <= 200; seed++) {
        struct world w = {0};
        struct prng p;
        bool agrees = true;

        prng_init(&p, seed);
        rr_init(&w.rr);
        for (int c = 0; c < CLIENTS; c++)
            rr_queue_init(&w.queues[c]);
        for (int step = 0; step < 1000 && agrees; step++) {
            uint64_t choice = prng_below(&p, 1 << 30);

            if (prng_below(&p, 5) != 0)
                push_or_remove(&w, (int)(choice % ITEMS), (int)(choice / ITEMS % CLIENTS));
            else
                agrees = serve(&w, choice % 4, (unsigned int)prng_below(&p, 1 << CLIENTS));
            agrees = agrees && places_agree(&w);
        }
        cr_assert(agrees, "seed %" PRIu64, seed);
    }
}

Test(round_robin, a_queue_keeps_its_place_while_it_is_served)
{
    struct round_robin rr;
    struct rr_queue a, b;
    struct list items[3];

    rr_init(&rr);
    rr_queue_init(&a);
    rr_queue_init(&b);
    rr_push(&rr, &a, &items[0]);
    rr_push(&rr, &b, &items[1]);
    cr_expect_eq(rr_queue_pop(&a), &items[0]);
    cr_expect_null(rr_queue_pop(&a));
    rr_push(&rr, &a, &items[2]);
    cr_expect_eq(rr_first(&rr), &a);
    rr_requeue(&rr, &a);
    cr_expect_eq(rr_first(&rr), &b);
}

Test(time_slice, starts_again_in_each_iteration)
{
    struct time_slice s = {0};

    cr_expect_eq(time_slice_charge(&s, 7, 30), 30);
    cr_expect_eq(time_slice_charge(&s, 7, 12), 42);
    cr_expect_eq(time_slice_used(&s, 7), 42);
    cr_expect_eq(time_slice_used(&s, 8), 0);
    cr_expect_eq(time_slice_charge(&s, 8, 5), 5);
    cr_expect_eq(time_slice_charge(&s, 20, 1), 1);
}

Test(credit, only_a_possible_acknowledgement_opens_the_window)
{
    struct credit c = {.sent = 90};

    cr_expect(credit_allows(&c, 10, 100));
    cr_expect_not(credit_allows(&c, 11, 100));
    cr_expect_not(credit_ack(&c, 91));
    cr_expect(credit_ack(&c, 40));
    cr_expect(credit_ack(&c, 40));
    cr_expect_not(credit_ack(&c, 39));
    cr_expect_eq(credit_unacked(&c), 50);
    cr_expect(credit_allows(&c, 50, 100));
}

Test(rate_limit, a_pause_saves_no_more_than_the_burst)
{
    struct rate_limit l = {0};

    cr_expect_eq(rate_limit_refill(&l, 100, 60), 60);
    cr_expect_eq(rate_limit_refill(&l, 100, 5000), 100);
    rate_limit_charge(&l, 70);
    cr_expect_eq(rate_limit_wait_ns(&l, 5000), 0);
    rate_limit_charge(&l, 70);
    cr_expect_eq(rate_limit_wait_ns(&l, 5000), 40);
    cr_expect_eq(rate_limit_refill(&l, 100, 5010), 0);
    cr_expect_eq(rate_limit_wait_ns(&l, 5010), 30, "a refill forgives no debt");
    cr_expect_eq(rate_limit_refill(&l, 100, 5065), 25);
}
