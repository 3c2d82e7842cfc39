/*
 * Moves the connections of a pool through their states:
 *
 *   dialed, calls are held --probe--> verified --GOAWAY, stream IDs, pool lost--> draining --> closed
 */
#include "lib/log/log.h"
#include "lib/loop/loop.h"
#include "lib/util/macros.h"
#include "lib/util/net/url.h"
#include "proxyd/proxyd.h"
#include "proxyd/upstream/pool_internal.h"

enum { WARNING_MS = 60000 };

void connection_drain(struct connection *c)
{
    list_remove(&c->link);
    list_push_back(&c->pool->draining, &c->link);
    c->is_draining = true;
    probe_forget(TAKE(c->probe));
    if (!c->is_verified || http_client_call_count(c->client) == 0)
        http_client_close(c->client);
}

void pool_lose(struct pool *pool, const char *why, bool is_loop)
{
    struct connection *control = TAKE(pool->control);

    pool->has_tls_error = *http_client_tls_error(control->client) != '\0';
    connection_drain(control);
    http_client_close(control->client);
    for (size_t i = 0; i < TRAFFIC_COUNT; i++)
        while (!list_empty(&pool->classes[i]))
            connection_drain(LIST_ENTRY(pool->classes[i].next, struct connection, link));
    LIST_FOREACH(it, &pool->draining)
        LIST_ENTRY(it, struct connection, link)->is_orphan = true;
    pool->args.on_lost(pool->args.user, why, is_loop);
}

void pool_warn_shared(struct pool *pool, const char *why)
{
    if (!log_pace_every(&pool->warning_pace, WARNING_MS, loop_now_ms(pool->args.p->loop), NULL))
        return;
    log_warn("cannot open another connection to %s, so calls share the open ones: %s",
             pool->args.url->text, why);
}

void connection_fail(struct connection *c, const char *why)
{
    struct pool *pool = c->pool;

    if (c == pool->control) {
        pool_lose(pool, why, false);
        return;
    }
    if (!c->is_verified && !c->is_draining) {
        pool->no_dial_ticks = NO_DIAL_TICKS;
        pool->wary_ticks = pool->is_balanced ? WARY_TICKS : 0;
        pool_warn_shared(pool, why);
    }
    connection_drain(c);
}

void connection_release(struct connection *c)
{
    c->is_verified = true;
    c->quiet_ticks = 0;
    c->streams_max = http_client_streams_max(c->client);
    http_client_release(c->client);
}
