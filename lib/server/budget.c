/*
 * See budget.h. A timer enforces the budget, so a response on the hot path only updates a sum.
 */
#include "lib/server/budget.h"

#include <assert.h>
#include <malloc.h>
#include <stdlib.h>
#include "lib/flow/round_robin.h"
#include "lib/http/http_server.h"
#include "lib/loop/loop.h"
#include "lib/metrics/metrics.h"
#include "lib/server/limits.h"
#include "lib/util/containers/hmap.h"
#include "lib/util/xmalloc.h"

enum {
    CHECK_MS = 1000,
    WAITING_CHECK_MS = 5, /* while claims wait: readers make room all the time */
    PASSED_MAX = 16,      /* at a time, so that they cannot keep all room from those that wait */
    EVICT_MS = 250,       /* between two searches through all requests */
    WRITE_RESPONSE_BYTES_MIN = 2 << 20, /* a put with prev_kv is smaller, by default */
};

/* A connection that has claims. */
struct budget_client {
    struct rr_queue waiting; /* claims */
    struct list new_node;    /* in budget.newcomers, until it is first served */
    uint64_t id;
    size_t claim_count;
};

static struct {
    struct loop *loop;
    struct http_server *server; /* NULL: not started */
    uint64_t bytes_max;
    uint64_t outside_bytes; /* budget_add and granted claims */
    struct round_robin waiting;
    struct list newcomers; /* clients, oldest first */
    struct hmap clients;
    unsigned int passed_count;
    bool newest_is_next;
    uint64_t evict_ms; /* when the next search is due */
    struct loop_timer *check, *waiting_check;
} budget;

uint64_t budget_used_bytes(void)
{
    return budget.outside_bytes +
           (budget.server != NULL ? http_server_counters(budget.server)->unread_bytes : 0);
}

static bool has_room(bool may_use_reserve)
{
    return budget.server == NULL ||
           budget_used_bytes() < budget.bytes_max - (may_use_reserve ? 0 : budget.bytes_max / 8);
}

static bool is_exhausted(void)
{
    return !has_room(rr_is_empty(&budget.waiting));
}

static bool wants_eviction(void *user, const char *peer)
{
    bool *evicted = user;

    if (!is_exhausted())
        return false;
    limit_hit(LIMIT_RESPONSE_BUDGET, budget.bytes_max, peer);
    *evicted = true;
    return true;
}

static void evict_if_due(void)
{
    bool evicted = false;

    if (!is_exhausted() || loop_now_ms(budget.loop) < budget.evict_ms)
        return;
    budget.evict_ms = loop_now_ms(budget.loop) + EVICT_MS;
    http_server_evict(budget.server, BUDGET_STALL_MS, wants_eviction, &evicted);
    if (evicted)
        malloc_trim(0); /* the freed chunks lie between others, so free(3) keeps their pages */
}

/* The oldest and the newest alternate: none starves, and a burst from one client that does not
 * read cannot make the next client wait for all of its connections. */
static void grant_waiting(void)
{
    while (!rr_is_empty(&budget.waiting) && !is_exhausted()) {
        struct budget_client *client =
            budget.newest_is_next && !list_empty(&budget.newcomers)
                ? LIST_ENTRY(budget.newcomers.prev, struct budget_client, new_node)
                : CONTAINER_OF(rr_first(&budget.waiting), struct budget_client, waiting);
        struct budget_claim *claim =
            LIST_ENTRY(rr_queue_first(&client->waiting), struct budget_claim, node);

        list_remove(&client->new_node);
        rr_requeue(&budget.waiting, &client->waiting);
        budget.newest_is_next = !budget.newest_is_next;
        budget_resize(claim, claim->bytes);
        claim->on_granted(claim);
    }
}

static void on_check(void *user)
{
    evict_if_due();
    grant_waiting();
    if (rr_is_empty(&budget.waiting))
        loop_timer_stop(budget.waiting_check);
}

void budget_start(struct loop *loop, struct http_server *server, uint64_t bytes_max)
{
    assert(budget.server == NULL);
    budget.loop = loop;
    budget.server = server;
    budget.bytes_max = bytes_max;
    rr_init(&budget.waiting);
    list_init(&budget.newcomers);
    budget.check = loop_timer_new(loop, "response budget", on_check, NULL);
    budget.waiting_check = loop_timer_new(loop, "response budget", on_check, NULL);
    loop_timer_start_chore(budget.check, CHECK_MS);
}

void budget_stop(void)
{
    loop_timer_free(TAKE(budget.check));
    loop_timer_free(TAKE(budget.waiting_check));
    budget.server = NULL;
}

void budget_add(size_t bytes)
{
    budget.outside_bytes += bytes;
}

void budget_remove(size_t bytes)
{
    assert(bytes <= budget.outside_bytes);
    budget.outside_bytes -= bytes;
}

static struct budget_client *add_to_client(const struct budget_claim *claim, uint32_t connection)
{
    uint64_t id = connection != 0 ? connection : (uintptr_t)claim;
    struct budget_client *client = hmap_get(&budget.clients, id);

    if (client == NULL) {
        client = xcalloc(1, sizeof(*client));
        client->id = id;
        rr_queue_init(&client->waiting);
        hmap_put(&budget.clients, id, client);
    }
    client->claim_count++;
    return client;
}

static bool passes(struct budget_claim *claim)
{
    claim->has_passed =
        claim->client->claim_count == 1 && has_room(true) && budget.passed_count < PASSED_MAX;
    budget.passed_count += claim->has_passed;
    return claim->has_passed;
}

bool budget_claim(struct budget_claim *claim, size_t bytes, uint32_t connection, const char *peer,
                  void (*on_granted)(struct budget_claim *claim))
{
    assert(!claim->is_waiting);
    if (claim->client == NULL)
        claim->client = add_to_client(claim, connection);
    if (claim->is_granted || budget.server == NULL ||
        (has_room(false) && rr_is_empty(&budget.waiting)) || passes(claim)) {
        budget_resize(claim, bytes);
        return true;
    }
    limit_hit(LIMIT_RESPONSE_BUDGET_WAIT, budget.bytes_max, peer);
    claim->bytes = bytes;
    claim->is_waiting = true;
    claim->on_granted = on_granted;
    if (rr_queue_is_empty(&claim->client->waiting))
        list_push_back(&budget.newcomers, &claim->client->new_node);
    rr_push(&budget.waiting, &claim->client->waiting, &claim->node);
    if (!loop_timer_active(budget.waiting_check))
        loop_timer_start(budget.waiting_check, 0, WAITING_CHECK_MS);
    return false;
}

static void end_wait_or_grant(struct budget_claim *claim)
{
    if (claim->is_waiting) {
        rr_remove(&claim->client->waiting, &claim->node);
        if (rr_queue_is_empty(&claim->client->waiting))
            list_remove(&claim->client->new_node);
    }
    if (claim->is_granted)
        budget_remove(claim->bytes);
    claim->is_waiting = claim->is_granted = false;
}

void budget_resize(struct budget_claim *claim, size_t bytes)
{
    end_wait_or_grant(claim);
    claim->is_granted = true;
    claim->bytes = bytes;
    budget_add(bytes);
}

void budget_release(struct budget_claim *claim)
{
    end_wait_or_grant(claim);
    if (claim->client != NULL && --claim->client->claim_count == 0)
        free(hmap_remove(&budget.clients, claim->client->id));
    budget.passed_count -= claim->has_passed;
    claim->client = NULL;
    claim->has_passed = false;
}

bool budget_admits_write_response(uint64_t bytes, const char *peer)
{
    if (bytes < WRITE_RESPONSE_BYTES_MIN || budget.server == NULL ||
        budget_used_bytes() / 2 < budget.bytes_max)
        return true;
    limit_hit(LIMIT_WRITE_RESPONSE, 2 * budget.bytes_max, peer);
    return false;
}

void budget_put_metrics(struct buf *b)
{
    metrics_u64(b, "conclave_response_budget_bytes", "gauge",
                "Memory that responses may take until their clients read them.", budget.bytes_max);
    metrics_u64(b, "conclave_response_budget_used_bytes", "gauge",
                "Memory taken by or reserved for responses that their clients have not read.",
                budget_used_bytes());
}
