/* Behind a load balancer, checks the member of each connection of a pool, and leaves one that fails. */
#include <inttypes.h>

#include "lib/log/log.h"
#include "lib/util/macros.h"
#include "lib/util/net/url.h"
#include "proxyd/upstream/pool_internal.h"
#include "proxyd/upstream/pulse.h"

enum {
    LEAVE_BEATS = 2,   /* by then the control connection has told of an election too */
    BULK_BYTES = 4096, /* far more than the pulses of a second */
};

/* On a saturated link, a response queues behind the data of other connections. The pulses of those
 * must not count: they may come from another proxy in front of the same member. */
uint64_t connection_bytes_from_member(void *connection)
{
    const struct connection *c = connection;
    const struct pool *pool = c->pool;
    uint64_t others = 0;

    for (size_t i = 0; i < TRAFFIC_COUNT; i++) {
        LIST_FOREACH(it, &pool->classes[i]) {
            const struct connection *other = LIST_ENTRY(it, struct connection, link);

            if (other != c &&
                (!pool->is_balanced || other->identity.member_id == c->identity.member_id))
                others += other->load->bytes_in_total;
        }
    }
    return c->load->bytes_in_total + (pool->is_balanced ? others / BULK_BYTES : others);
}

static enum fitness fitness_of(const struct connection *c)
{
    const struct pool_args *args = &c->pool->args;
    enum fitness told = pulse_fitness(c->pulse);

    return told == FITNESS_FIT && args->avoids(args->user, c->identity.member_id) ? FITNESS_REFUSING
                                                                                  : told;
}

/* If the member of the control connection is no better, the whole cluster may be in trouble. */
static bool should_leave(const struct connection *c)
{
    return fitness_of(c) != FITNESS_FIT && c->pool->args.is_fit(c->pool->args.user);
}

static void on_pulse_news(void *user)
{
    struct connection *c = user;

    if (!http_client_connected(c->client) || c->is_verified || c->is_draining)
        return;
    if (should_leave(c))
        connection_fail(c, "it has led to a member that does not serve");
    else
        connection_release(c);
}

static void on_pulse_beat(void *user)
{
    struct connection *c = user;
    bool is_queued = http_client_call_count(c->client) > c->streams_max;

    c->unfit_beats = should_leave(c) && !is_queued ? c->unfit_beats + 1 : 0;
    if (c->is_abandoned || c->unfit_beats < LEAVE_BEATS)
        return;
    log_info("closing a connection to %s: it leads to member %" PRIx64 ", which %s",
             c->pool->args.url->text, c->identity.member_id, fitness_text(fitness_of(c)));
    c->pool->wary_ticks = WARY_TICKS;
    c->is_abandoned = c->is_orphan = true;
    c->quiet_ticks = 0;
    connection_drain(c);
    http_client_abort_repeatable(c->client);
}

void pool_start_pulses(struct pool *pool)
{
    pool->is_balanced = true;
    for (size_t i = 0; i < TRAFFIC_COUNT; i++) {
        LIST_FOREACH(it, &pool->classes[i]) {
            struct connection *c = LIST_ENTRY(it, struct connection, link);

            if (c->pulse == NULL && c->probe == NULL)
                c->pulse =
                    pulse_new(&(struct pulse_args){.p = pool->args.p,
                                                   .client = c->client,
                                                   .is_only_check = true,
                                                   .bytes_received = connection_bytes_from_member,
                                                   .on_news = on_pulse_news,
                                                   .on_beat = on_pulse_beat,
                                                   .user = c});
        }
    }
}
