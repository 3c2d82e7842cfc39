/*
 * See endpoint.h.
 *
 *   idle --timer--> name lookup --> dialing and probing --> up --lost--> idle
 *
 * A check has up to three parts: gRPC's health check and a linearizable read (fitness.h), and Status for
 * the leader and the revision. A check has no deadline; the pool gives up a member that stays silent.
 * A member that reports its own state is also asked for that, and more often (pulse.h).
 */
#include "proxyd/upstream/endpoint.h"

#include <assert.h>
#include <stdlib.h>
#include <string.h>

#include "lib/api/methods.h"
#include "lib/log/log.h"
#include "lib/loop/lookup.h"
#include "lib/loop/loop.h"
#include "lib/server/request.h"
#include "lib/util/macros.h"
#include "lib/util/xmalloc.h"
#include "proxyd/proxyd.h"
#include "proxyd/upstream/dial.h"
#include "proxyd/upstream/grpc_call.h"
#include "proxyd/upstream/pin.h"
#include "proxyd/upstream/pool.h"
#include "proxyd/upstream/pulse.h"
#include "proxyd/upstream/refusers.h"

enum {
    RETRY_MS_MIN = 100,
    CHECK_MS = 1000, /* between two checks, and for the response to one */
    CHECK_STALLED_MS = 100,
};

static void report(struct endpoint *e, enum endpoint_event event)
{
    e->args.on_event(e->args.user, e, event);
}

/* A member that has just started may lag behind, but not after a linearizable read. */
static bool may_be_restored(const struct endpoint *e)
{
    return e->revision_due != 0 && e->revision_due_epoch == e->args.pin->epoch;
}

/* A check that is late or fails cannot tell a slow member from a hung one, so the member's own word
 * overrules it. Only a linearizable read can rule out a restore, though. */
static enum fitness judge(const struct endpoint *e)
{
    enum fitness told = pulse_fitness(e->pulse);

    if (told == FITNESS_UNKNOWN || e->checked == FITNESS_UNKNOWN)
        return e->checked;
    if (told != FITNESS_FIT)
        return told;
    if (may_be_restored(e))
        return e->checked;
    return e->is_low_on_space ? FITNESS_LOW_ON_SPACE : FITNESS_FIT;
}

static bool is_refuser(const struct endpoint *e, uint64_t member_id)
{
    return refusers_has(e->args.refusers, member_id, loop_now_ms(e->args.p->loop));
}

static void update_fitness(struct endpoint *e)
{
    enum fitness before = e->fitness, fitness = judge(e);
    bool was_healthy = before >= FITNESS_REFUSING, is_healthy = fitness == FITNESS_FIT;
    const char *text = fitness_text(fitness); /* members_cluster.c logs the causes of refusals */

    if (is_healthy && is_refuser(e, e->identity.member_id))
        fitness = FITNESS_REFUSING;
    if (fitness == before)
        return;
    if (!e->is_candidate && (!is_healthy || (before != FITNESS_UNKNOWN && !was_healthy)))
        log_info("the member at %s %s", e->url.text, text);
    e->fitness = fitness;
    report(e, was_healthy && !is_healthy ? ENDPOINT_FAILED : ENDPOINT_CHANGED);
}

static void set_fitness(struct endpoint *e, enum fitness checked)
{
    e->checked = checked;
    if (checked >= FITNESS_LOW_ON_SPACE)
        e->is_low_on_space = checked == FITNESS_LOW_ON_SPACE;
    update_fitness(e);
}

bool endpoint_is_usable(const struct endpoint *e)
{
    if (e->args.p->is_contested || e->is_wiped || (e->was_empty && may_be_restored(e)))
        return false;
    return e->is_up && !e->is_loop && !e->is_gone && pin_admits(e->args.pin, &e->identity) &&
           http_client_connected(pool_control(e->pool));
}

/* ---- checks ---- */

/* A response on a control connection that was lost meanwhile means nothing. */
static bool is_connected(const struct endpoint *e)
{
    return e->is_up && http_client_connected(pool_control(e->pool));
}

void endpoint_reconnect(struct endpoint *e)
{
    pool_abort_all(e->pool);
    if (e->is_up)
        http_client_close(pool_control(e->pool));
}

/* A proxy can follow a restore, and a member can learn its incarnation or its marks. */
static void follow_incarnation(struct endpoint *e, struct incarnation now)
{
    struct incarnation *known = &e->identity.incarnation;

    if (incarnations_differ(now, *known)) {
        endpoint_reconnect(e);
    } else if (now.is_known && (!known->is_known || now.awaits_marks != known->awaits_marks ||
                                memcmp(&now.marks, &known->marks, sizeof(now.marks)) != 0)) {
        *known = now;
        e->is_logged_as_foreign = e->is_logged_as_foreign && !pin_admits(e->args.pin, &e->identity);
        report(e, ENDPOINT_CHANGED);
    }
}

static void on_revision(void *user, const struct probe_result *result)
{
    struct endpoint *e = user;
    uint64_t revision = result->identity.revision;
    bool is_restored = may_be_restored(e) && revision != 0 && revision < e->revision_due;

    e->probe = NULL;
    if (result->error != NULL || !is_connected(e))
        return;
    e->revision_due = 0;
    e->identity.revision = revision;
    e->is_wiped = e->was_empty = e->was_empty && is_restored;
    if (is_restored && pin_admits(e->args.pin, &e->identity))
        report(e, e->is_wiped ? ENDPOINT_CHANGED : ENDPOINT_RESTORED);
    set_fitness(e, FITNESS_FIT);
}

static void on_identity(void *user, const struct probe_result *result)
{
    struct endpoint *e = user;

    e->probe = NULL;
    if (result->error != NULL || result->identity.cluster_id == 0 || !is_connected(e))
        return;
    e->is_suspect = false;
    if (result->identity.cluster_id == e->identity.cluster_id &&
        !incarnations_differ(result->identity.incarnation, e->identity.incarnation)) {
        if (!e->is_wiped && !e->is_candidate)
            pin_note_revision(e->args.pin, &result->identity);
        return;
    }
    endpoint_reconnect(e);
}

static void on_status(void *user, const struct probe_result *result)
{
    struct endpoint *e = user;

    e->identity.leader_id = result->identity.leader_id;
    e->refuses_status = result->is_refused;
    on_identity(e, result);
}

static void start_probe(struct endpoint *e, void (*done)(void *, const struct probe_result *))
{
    if (e->probe == NULL)
        e->probe = probe_start(pool_control(e->pool),
                               &(struct probe_args){.proxy_id = e->args.p->id,
                                                    .status_only = done == on_status,
                                                    .done = done,
                                                    .user = e});
}

/* Requests wait for the verdict on a restore, because their writes would hide it. */
static void after_read(struct endpoint *e, enum fitness fitness)
{
    if (fitness != FITNESS_STALLED && may_be_restored(e)) {
        start_probe(e, on_revision);
        return;
    }
    if (!e->refuses_status)
        start_probe(e, on_status);
    else if (e->is_suspect)
        start_probe(e, on_identity);
    set_fitness(e, fitness);
}

static void on_range(void *user, struct http_call *call, int error)
{
    struct endpoint *e = user;
    int code = grpc_status_of_call(call, error);
    bool failed =
        code == GRPC_RESOURCE_EXHAUSTED || refusal_is_temporary(code, grpc_message_of_call(call));

    e->is_reading = false;
    if (is_connected(e))
        after_read(e, failed ? FITNESS_STALLED : FITNESS_FIT);
}

/* etcd checks the permissions of a read only after it has caught up, so a refusal does as well. */
static struct http_call *start_range(struct endpoint *e)
{
    static const struct http_call_handler handler = {.on_closed = on_range};

    return grpc_call_start(pool_control(e->pool),
                           &(struct grpc_call_args){.proxy_id = e->args.p->id,
                                                    .path = etcd_method_range.path,
                                                    /* key: "\0" */
                                                    .frames = BYTES_LIT("\0\0\0\0\x03\x0a\x01\0"),
                                                    .handler = &handler,
                                                    .user = e});
}

static void on_readyz(void *user, struct http_call *call, int error)
{
    struct endpoint *e = user;
    int status = http_call_status(call);

    e->is_reading = false;
    if (!is_connected(e))
        return;
    if (http_call_reset_code(call) == HTTP_RESET_REFUSED_STREAM) {
        after_read(e, FITNESS_STALLED); /* it is at a limit, and may well have the route */
        return;
    }
    e->lacks_readyz = (status != 200 && status != 503 && status != 507) ||
                      http_call_header(call, "grpc-status").data != NULL;
    if (e->lacks_readyz && may_be_restored(e))
        e->is_reading = start_range(e) != NULL;
    else
        after_read(e, status == 503   ? FITNESS_STALLED
                      : status == 507 ? FITNESS_LOW_ON_SPACE
                                      : FITNESS_FIT);
}

static struct http_call *start_readyz(struct endpoint *e)
{
    static const struct http_call_handler handler = {.on_closed = on_readyz};
    const struct http_header via = {BYTES_LIT(SERVER_PROXY_FIELD), bytes_str(e->args.p->id)};

    return http_call_start(pool_control(e->pool),
                           &(struct http_call_args){
                               .method = BYTES_LIT("GET"),
                               .path = BYTES_LIT("/readyz/linearizable_read?space"),
                               .headers = &via,
                               .header_count = 1,
                               .handler = &handler,
                               .user = e,
                           });
}

static void check_reads(struct endpoint *e)
{
    if (e->lacks_readyz && !may_be_restored(e))
        after_read(e, FITNESS_FIT);
    else if (e->is_reading || (e->lacks_readyz ? start_range(e) : start_readyz(e)) == NULL)
        set_fitness(e, FITNESS_STALLED);
    else
        e->is_reading = true;
}

static void mark_loop(struct endpoint *e)
{
    if (!e->is_loop && *e->args.p->conf->endpoints != '\0')
        log_error("%s, one of proxy-endpoints, leads back to this proxy", e->url.text);
    else if (!e->is_loop)
        log_error("%s, a member's advertised client URL, leads back to this proxy: the member's "
                  "advertise-client-urls are wrong",
                  e->url.text);
    e->is_loop = true;
}

bool endpoint_note_loop(struct endpoint *e, const struct http_call *call)
{
    if (!call_came_back(call))
        return false;
    mark_loop(e);
    return true;
}

static void on_checked(void *user, struct http_call *call, int error)
{
    struct endpoint *e = user;
    enum fitness fitness = fitness_of_check(call, error);

    e->is_checking = false;
    if (error == 0) /* a connection alone proves nothing: the port may hang up at once */
        e->pause_ms = 0;
    if (!is_connected(e) || endpoint_note_loop(e, call))
        return;
    follow_incarnation(e, incarnation_of_response(call));
    if (!is_connected(e))
        return;
    if (fitness == FITNESS_FIT)
        check_reads(e);
    else
        set_fitness(e, fitness);
    if (fitness == FITNESS_STALLED)
        loop_timer_start(e->timer, CHECK_STALLED_MS, 0);
}

static void check(struct endpoint *e)
{
    static const struct http_call_handler handler = {.on_closed = on_checked};
    const struct grpc_call_args args = {
        .proxy_id = e->args.p->id,
        .path = "/grpc.health.v1.Health/Check",
        .caller = &(struct caller){.requires_leader = true},
        .frames = GRPC_EMPTY_FRAME,
        .asks_incarnation = true,
        .handler = &handler,
        .user = e,
    };

    loop_timer_start(e->timer, CHECK_MS, 0);
    if (e->is_checking || grpc_call_start(pool_control(e->pool), &args) == NULL)
        set_fitness(e, FITNESS_SILENT);
    else
        e->is_checking = true;
}

void endpoint_update_fitness(struct endpoint *e)
{
    if (is_connected(e))
        update_fitness(e);
}

static void on_pulse_news(void *user)
{
    endpoint_update_fitness(user);
}

static uint64_t bytes_received(void *user)
{
    const struct endpoint *e = user;

    return pool_bytes_received(e->pool);
}

static void on_pulse_beat(void *user)
{
    report(user, ENDPOINT_BEAT);
}

/* ---- the connection ---- */

static void on_open(void *user, const struct identity *identity)
{
    struct endpoint *e = user;
    struct pin *pin = e->args.pin;
    bool is_behind = pin_admits(pin, identity) && identity->revision < pin->revision;

    if (!e->is_candidate)
        log_info("connected to the member at %s", e->url.text);
    e->dialed_ms = 0;
    free(TAKE(e->error));
    e->is_up = true;
    e->identity = *identity;
    e->first_revision = identity->revision;
    e->fitness = e->checked = FITNESS_UNKNOWN;
    e->lacks_readyz = e->refuses_status = e->is_suspect = e->is_logged_as_foreign = false;
    e->was_empty = pin_suspects_wipe(pin, identity, e->was_empty);
    e->is_wiped = e->is_low_on_space = false;
    e->revision_due = is_behind ? pin->revision : 0;
    e->revision_due_epoch = pin->epoch;
    e->passed_over_beats = 0;
    e->pulse = pulse_new(&(struct pulse_args){.p = e->args.p,
                                              .client = pool_control(e->pool),
                                              .bytes_received = bytes_received,
                                              .on_news = on_pulse_news,
                                              .on_beat = on_pulse_beat,
                                              .user = e});
    check(e);
    report(e, ENDPOINT_CHANGED);
    if (!e->is_candidate)
        pin_note_revision(pin, identity);
}

static void on_lost(void *user, const char *why, bool is_loop)
{
    struct endpoint *e = user;
    uint64_t longest_ms = dial_bounded_ms(e->args.p->conf->failure_wait_ms);
    bool is_news = e->error == NULL;

    if (is_loop && !e->is_candidate)
        mark_loop(e);
    else if (is_news && !e->is_gone && !e->is_candidate)
        log_warn("member at %s cannot be reached: %s", e->url.text, why);
    if (e->is_up)
        e->lost_ns = loop_clock_ns();
    e->address_turn += !e->is_up;
    e->dialed_ms = 0;
    e->is_up = false;
    probe_forget(TAKE(e->probe));
    pulse_free(TAKE(e->pulse));
    free(e->error);
    e->error = xstrdup(why);
    e->pause_ms = MIN(MAX(e->pause_ms * 2, (uint64_t)RETRY_MS_MIN), longest_ms);
    loop_timer_start(e->timer, e->pause_ms, 0);
    report(e, is_news ? ENDPOINT_FAILED : ENDPOINT_CHANGED);
}

static bool is_fit(void *user)
{
    const struct endpoint *e = user;

    return e->fitness >= FITNESS_LOW_ON_SPACE;
}

static bool avoids(void *user, uint64_t member_id)
{
    const struct endpoint *e = user;

    return e->fitness == FITNESS_FIT && is_refuser(e, member_id);
}

/* An IPv4 and an IPv6 address are usually of one host. */
static bool are_several(char *const *addresses)
{
    size_t counts[2] = {0};

    for (; *addresses != NULL; addresses++)
        counts[strchr(*addresses, ':') != NULL]++;
    return MAX(counts[0], counts[1]) > 1;
}

bool endpoint_is_shared(const struct endpoint *e)
{
    return e->has_several_addresses || pool_is_balanced(e->pool);
}

static void on_address(void *user, char *const *addresses, const char *why)
{
    struct endpoint *e = user;
    int r = addresses != NULL ? pool_open(e->pool, dial_address(addresses, e->address_turn)) : 0;

    e->lookup = NULL;
    e->has_several_addresses = addresses != NULL && are_several(addresses);
    e->dialed_ms = loop_now_ms(e->args.p->loop);
    if (addresses == NULL || r < 0)
        on_lost(e, r < 0 ? strerror(-r) : why, false);
}

static void on_timer(void *user)
{
    struct endpoint *e = user;

    if (e->is_loop)
        return;
    if (e->is_up)
        check(e);
    else if (!e->is_gone)
        e->lookup = lookup_start(e->args.p->loop, url_dial_host(&e->url), on_address, e);
}

struct endpoint *endpoint_new(const struct endpoint_args *args, const char *url)
{
    struct endpoint *e = xcalloc(1, sizeof(*e));
    CLEANUP(freep) char *why = NULL;

    if (url_parse(bytes_str(url), &e->url, &why) != 0) {
        free(e);
        return NULL;
    }
    e->args = *args;
    e->pool = pool_new(&(struct pool_args){.p = args->p,
                                           .url = &e->url,
                                           .tls = args->tls,
                                           .pin = args->pin,
                                           .on_open = on_open,
                                           .on_lost = on_lost,
                                           .is_fit = is_fit,
                                           .avoids = avoids,
                                           .user = e});
    e->timer = loop_timer_new(args->p->loop, "member", on_timer, e);
    loop_timer_start(e->timer, 0, 0);
    return e;
}

struct endpoint *endpoint_new_candidate(struct endpoint *of,
                                        void (*on_event)(void *user, struct endpoint *e,
                                                         enum endpoint_event event),
                                        void *user)
{
    struct endpoint *e = endpoint_new(&of->args, of->url.text);

    assert(e != NULL);
    e->args.on_event = on_event;
    e->args.user = user;
    e->is_candidate = true;
    e->was_empty = of->was_empty;
    e->address_turn = of->address_turn + ++of->candidate_count;
    return e;
}

void endpoint_free(struct endpoint *e)
{
    e->is_up = false;
    lookup_forget(e->lookup);
    probe_forget(e->probe);
    pulse_free(e->pulse);
    pool_free(e->pool);
    loop_timer_free(e->timer);
    url_fini(&e->url);
    free(e->error);
    free(e);
}
