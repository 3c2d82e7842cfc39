/*
 * See pool.h. A call takes the first connection of its class that has room, so later ones become idle and are
 * closed. If none has room, the call waits on a new one for a few round trips. If that fails, the call
 * ends as refused and its owner sends it again.
 *
 * No connection sends HTTP/2 pings, because a member's grpc-keepalive-min-time is not known here. The
 * health checks find a member that hangs, and TCP keep-alive finds a single broken connection.
 */
#include "proxyd/upstream/pool.h"

#include <errno.h>
#include <stdlib.h>
#include <string.h>

#include "lib/util/containers/list.h"
#include "lib/util/macros.h"
#include "lib/util/xmalloc.h"
#include "proxyd/proxyd.h"
#include "proxyd/upstream/dial.h"
#include "proxyd/upstream/pin.h"
#include "proxyd/upstream/pool_internal.h"
#include "proxyd/upstream/probe.h"
#include "proxyd/upstream/pulse.h"

enum {
    /* In ticks, so that a pause of this process does not look like one of the member. */
    SILENT_TICKS = 10,
    VERIFY_TICKS = 3,
    IDLE_TICKS = 10,
    /* A member tolerates 1,000 resets at once and 100 a second, and then sends GOAWAY. */
    RESETS_MAX = 500,
    RESETS_PER_TICK = 100,
    /* The member can let a quiet watch pass busy ones only with what it has not sent yet. */
    WAIT_WINDOW_BYTES = 1 << 20,
    POOL_CONNECTIONS_MIN = TRAFFIC_COUNT + 3, /* with the control connection and two that drain */
    CALLS_MAX = 1000000000,                   /* stream IDs last for 2^30 */
};

/* What paused readers leave unread counts against the member's queue limit for the connection. */
static const size_t blocked_calls_max[TRAFFIC_COUNT] = {
    [TRAFFIC_SHORT] = 1, [TRAFFIC_KEEP_ALIVE] = 1, [TRAFFIC_GET] = 8,
    [TRAFFIC_BULK] = 8,  [TRAFFIC_UPLOAD] = 8,     [TRAFFIC_WAIT] = 32,
};

/* ---- opening and closing ---- */

/* A member with the pinned marks, or one that the control connection checks, can only lag. */
static bool seems_wiped(const struct connection *c)
{
    const struct pin *pin = c->pool->args.pin;

    return c->identity.member_id != c->pool->control->identity.member_id &&
           !marks_overlap(&c->identity.incarnation.marks, &pin->incarnation.marks) &&
           pin_suspects_wipe(pin, &c->identity, false);
}

/* This can become true while the connection is open. */
static bool is_outside_pin(const struct connection *c)
{
    const struct incarnation *pinned = &c->pool->args.pin->incarnation;

    return incarnations_differ(c->identity.incarnation, *pinned) ||
           (c->identity.incarnation.awaits_marks && marks_are_known(&pinned->marks));
}

static void on_probed(void *user, const struct probe_result *result)
{
    struct connection *c = user;
    struct pool *pool = c->pool;

    c->probe = NULL;
    c->identity = result->identity;
    if (!http_client_connected(c->client))
        return; /* on_disconnected follows, and has the cause */
    if (result->is_loop) {
        pool_lose(pool, result->error, true);
    } else if (result->error != NULL) {
        CLEANUP(freep) char *why = xasprintf("it does not report its cluster: %s", result->error);

        connection_fail(c, why);
    } else if (c != pool->control && result->identity.cluster_id != pool->cluster_id) {
        pool->is_balanced |= c->identity.member_id != pool->control->identity.member_id;
        pool_lose(pool, "its connections lead to different clusters", false);
    } else if (c != pool->control && (is_outside_pin(c) || seems_wiped(c))) {
        pool->is_balanced |= c->identity.member_id != pool->control->identity.member_id;
        connection_fail(c, "it has led to a member of another bootstrap or incarnation");
    } else if (c != pool->control &&
               (pool->is_balanced || c->identity.member_id != pool->control->identity.member_id)) {
        c->quiet_ticks = 0;
        pool_start_pulses(pool);
    } else {
        connection_release(c);
        pool->cluster_id = result->identity.cluster_id;
        if (c == pool->control)
            pool->args.on_open(pool->args.user, &result->identity);
    }
}

static void on_goaway(void *user, struct http_client *client)
{
    connection_fail(user, "it is stopping");
}

static void connection_free(struct connection *c)
{
    list_remove(&c->link);
    c->pool->count--;
    probe_forget(c->probe);
    pulse_free(c->pulse);
    http_client_free(c->client);
    free(c);
}

static void on_disconnected(void *user, struct http_client *client, int error)
{
    struct connection *c = user;
    CLEANUP(freep) char *why = dial_error(c->pool->args.p, client, error, c->pool->args.url, false);

    connection_fail(c, why);
    connection_free(c);
}

/* NULL with errno. */
static struct connection *connection_new(struct pool *pool, uint32_t window_bytes)
{
    static const struct http_client_handler handler = {.on_disconnected = on_disconnected};
    struct connection *c = xcalloc(1, sizeof(*c));

    c->client = dial(pool->args.p, &(struct dial_args){.url = pool->args.url,
                                                       .address = pool->address,
                                                       .tls = pool->args.tls,
                                                       .window_bytes = window_bytes,
                                                       .handler = &handler,
                                                       .on_goaway = on_goaway,
                                                       .user = c});
    if (c->client == NULL) {
        free(c);
        return NULL;
    }
    list_init(&c->link);
    c->pool = pool;
    c->load = http_client_load(c->client);
    c->streams_max = pool->control != NULL ? pool->control->streams_max : 0;
    c->probe = probe_start(
        c->client,
        &(struct probe_args){.proxy_id = pool->args.p->id, .done = on_probed, .user = c});
    pool->count++;
    return c;
}

/* ---- the choice for a call ---- */

static size_t client_calls(const struct connection *c)
{
    return http_client_call_count(c->client) - (c->probe != NULL) - pulse_open_calls(c->pulse);
}

/* The next connection may hang too, so small calls do not wait for it. */
static struct http_client *client_for(const struct connection *c, enum traffic traffic)
{
    bool is_small =
        traffic == TRAFFIC_SHORT || traffic == TRAFFIC_GET || traffic == TRAFFIC_KEEP_ALIVE;
    const struct pool *pool = c->pool;

    if (!c->is_verified && pool->wary_ticks != 0 && is_small && pool->args.is_fit(pool->args.user))
        return pool->control->client;
    return c->client;
}

static bool has_room(const struct connection *c, enum traffic traffic)
{
    return client_calls(c) + (c->pulse != NULL && c->streams_max > 1) < c->streams_max &&
           c->load->blocked_calls < blocked_calls_max[traffic] &&
           c->load->refusals_total == c->seen_refusals &&
           c->load->resets_total - c->forgiven_resets < RESETS_MAX;
}

static bool is_less_loaded(const struct connection *a, const struct connection *b)
{
    if (a->load->blocked_calls != b->load->blocked_calls)
        return a->load->blocked_calls < b->load->blocked_calls;
    return http_client_call_count(a->client) < http_client_call_count(b->client);
}

/* No class takes so many that another cannot open its first, or replace one after GOAWAY. */
static bool may_grow(const struct pool *pool, size_t class_count)
{
    if (class_count == 0)
        return pool->count < pool->count_max;
    return pool->count + POOL_CONNECTIONS_MIN <= pool->count_max &&
           class_count < pool->count_max / 3;
}

static struct connection *grow(struct pool *pool, enum traffic traffic, size_t class_count)
{
    struct connection *c;

    if (pool->no_dial_ticks != 0)
        return NULL;
    if (!may_grow(pool, class_count)) {
        pool_warn_shared(pool, "the descriptors that are reserved for members are in use");
        return NULL;
    }
    c = connection_new(pool, traffic == TRAFFIC_WAIT ? WAIT_WINDOW_BYTES : 0);
    if (c != NULL) {
        list_push_back(&pool->classes[traffic], &c->link);
        return c;
    }
    pool->no_dial_ticks = NO_DIAL_TICKS;
    pool_warn_shared(pool, strerror(errno));
    return NULL;
}

struct http_client *pool_client(struct pool *pool, enum traffic traffic)
{
    struct connection *best = NULL, *c;
    size_t class_count = 0;

    LIST_FOREACH(it, &pool->classes[traffic]) {
        c = LIST_ENTRY(it, struct connection, link);
        if (!http_client_accepts_calls(c->client) ||
            (c->identity.incarnation.awaits_marks && is_outside_pin(c)))
            continue;
        if (has_room(c, traffic))
            return client_for(c, traffic);
        if (best == NULL || is_less_loaded(c, best))
            best = c;
        class_count++;
    }
    c = grow(pool, traffic, class_count);
    if (c == NULL)
        c = best != NULL ? best : pool->control;
    return client_for(c, traffic);
}

struct http_client *pool_control(const struct pool *pool)
{
    return pool->control->client;
}

/* ---- once a second ---- */

static void tick_connection(struct connection *c, bool is_kept)
{
    const struct http_client_load *load = c->load;
    uint64_t calls_total = load->calls_total - pulse_calls_total(c->pulse);
    bool is_idle = client_calls(c) == 0 && calls_total == c->seen_calls;

    c->quiet_ticks = is_idle || !c->is_verified ? c->quiet_ticks + 1 : 0;
    c->seen_calls = calls_total;
    if (load->blocked_calls == 0)
        c->seen_refusals = load->refusals_total;
    c->forgiven_resets = MIN(c->forgiven_resets + RESETS_PER_TICK, load->resets_total);
    if (!c->is_verified && c->quiet_ticks >= VERIFY_TICKS)
        connection_fail(c, "it does not respond");
    else if (load->calls_total > CALLS_MAX || (c->quiet_ticks >= IDLE_TICKS && !is_kept) ||
             is_outside_pin(c))
        connection_drain(c);
}

static bool has_long_been_silent(struct connection *c)
{
    bool is_silent =
        http_client_call_count(c->client) != 0 && c->load->bytes_in_total == c->seen_bytes;

    c->seen_bytes = c->load->bytes_in_total;
    c->quiet_ticks = is_silent ? c->quiet_ticks + 1 : 0;
    return c->quiet_ticks >= SILENT_TICKS;
}

/* A watch would keep a draining connection open for ever, so it moves when descriptors get scarce. */
static void tick_draining(struct connection *c)
{
    if (client_calls(c) == 0 || (c->is_abandoned && has_long_been_silent(c)))
        http_client_close(c->client);
    else if (c->is_orphan || c->pool->count > c->pool->count_max / 2)
        http_client_abort_repeatable(c->client);
}

static void tick_control(struct connection *c)
{
    if (!has_long_been_silent(c))
        return;
    pool_abort_all(c->pool);
    connection_fail(c, strerror(ETIMEDOUT));
}

void pool_set_limit(struct pool *pool, size_t connections_max)
{
    pool->count_max = MAX(connections_max, (size_t)POOL_CONNECTIONS_MIN);
}

void pool_tick(struct pool *pool)
{
    pool->no_dial_ticks -= pool->no_dial_ticks != 0;
    pool->wary_ticks -= pool->wary_ticks != 0;
    for (size_t i = 0; i < TRAFFIC_COUNT; i++) {
        LIST_FOREACH_SAFE(it, tmp, &pool->classes[i])
            tick_connection(LIST_ENTRY(it, struct connection, link), it == pool->classes[i].next);
    }
    LIST_FOREACH(it, &pool->draining)
        tick_draining(LIST_ENTRY(it, struct connection, link));
    if (pool->control != NULL)
        tick_control(pool->control);
}

/* ---- all connections ---- */

static void for_each_client(struct pool *pool, void (*fn)(struct http_client *client))
{
    for (size_t i = 0; i <= TRAFFIC_COUNT; i++) {
        LIST_FOREACH(it, i < TRAFFIC_COUNT ? &pool->classes[i] : &pool->draining)
            fn(LIST_ENTRY(it, struct connection, link)->client);
    }
}

void pool_abort_repeatable(struct pool *pool)
{
    for_each_client(pool, http_client_abort_repeatable);
    if (pool->control != NULL)
        http_client_abort_repeatable(pool->control->client);
}

void pool_abort_all(struct pool *pool)
{
    for_each_client(pool, http_client_close);
}

size_t pool_call_count(const struct pool *pool)
{
    size_t count = 0;

    for (size_t i = 0; i <= TRAFFIC_COUNT; i++) {
        LIST_FOREACH(it, i < TRAFFIC_COUNT ? &pool->classes[i] : &pool->draining)
            count += client_calls(LIST_ENTRY(it, struct connection, link));
    }
    return count;
}

static const struct connection *connection_of(const struct pool *pool,
                                              const struct http_client *client)
{
    for (size_t i = 0; i <= TRAFFIC_COUNT; i++) {
        LIST_FOREACH(it, i < TRAFFIC_COUNT ? &pool->classes[i] : &pool->draining)
            if (LIST_ENTRY(it, struct connection, link)->client == client)
                return LIST_ENTRY(it, struct connection, link);
    }
    return pool->control != NULL && pool->control->client == client ? pool->control : NULL;
}

uint64_t pool_member_of(const struct pool *pool, const struct http_client *client)
{
    const struct connection *c = connection_of(pool, client);

    return c != NULL ? c->identity.member_id : 0;
}

bool pool_is_turned_away(const struct pool *pool, const struct http_client *client)
{
    const struct connection *c = connection_of(pool, client);

    return c != NULL && !c->is_draining && c->load->refusals_total != c->seen_refusals &&
           c->load->blocked_calls == 0;
}

bool pool_is_balanced(const struct pool *pool)
{
    return pool->is_balanced;
}

bool pool_has_tls_error(const struct pool *pool)
{
    return pool->has_tls_error;
}

size_t pool_connection_count(const struct pool *pool)
{
    return pool->count;
}

uint64_t pool_bytes_received(const struct pool *pool)
{
    return pool->control != NULL ? connection_bytes_from_member(pool->control) : 0;
}

int pool_open(struct pool *pool, const char *address)
{
    free(pool->address);
    pool->address = xstrdup(address);
    pool->no_dial_ticks = 0;
    pool->control = connection_new(pool, 0);
    return pool->control != NULL ? 0 : -errno;
}

struct pool *pool_new(const struct pool_args *args)
{
    struct pool *pool = xcalloc(1, sizeof(*pool));

    pool->args = *args;
    pool->count_max = POOL_CONNECTIONS_MIN;
    list_init(&pool->draining);
    for (size_t i = 0; i < TRAFFIC_COUNT; i++)
        list_init(&pool->classes[i]);
    return pool;
}

void pool_free(struct pool *pool)
{
    for (size_t i = 0; i <= TRAFFIC_COUNT; i++) {
        struct list *list = i < TRAFFIC_COUNT ? &pool->classes[i] : &pool->draining;

        while (!list_empty(list))
            connection_free(LIST_ENTRY(list->next, struct connection, link));
    }
    if (pool->control != NULL)
        connection_free(pool->control);
    free(pool->address);
    free(pool);
}
