/*
 * See members.h. This file keeps the set of endpoints (endpoint.h) equal to the member list, and
 * picks one for each request. members_cluster.c decides which cluster they must belong to.
 */
#include "proxyd/upstream/members.h"
#include "proxyd/upstream/members_internal.h"

#include <inttypes.h>
#include <stdlib.h>
#include <string.h>
#include <sys/resource.h>

#include "lib/log/log.h"
#include "lib/loop/loop.h"
#include "lib/tls/tls.h"
#include "lib/util/macros.h"
#include "lib/util/xmalloc.h"
#include "proxyd/proxyd.h"
#include "proxyd/upstream/member_hosts.h"
#include "proxyd/upstream/endpoint_sync.h"
#include "proxyd/upstream/grpc_call.h"
#include "proxyd/upstream/peer_poll.h"
#include "proxyd/upstream/pool.h"
#include "proxyd/upstream/pulse.h"
#include "proxyd/upstream/scout.h"
#include "proxyd/upstream/tls.h"

enum {
    TICK_MS = 1000,
    LEAVE_BEATS = 2, /* by then all members have told of an election, and nothing moves for it */
    REFUSAL_LOG_MS = 60000,
    DESCRIPTORS_MIN = 104, /* enough for the pools of seven members */
    DESCRIPTORS_MAX = 1024,
    DESCRIPTORS_OTHER = 40, /* the daemon's own, name lookups, a peer, the cache, certificates */
};

#define OUTAGE_NS UINT64_C(5000000000) /* a restart or an election, at most */

/* A member that refuses some calls keeps its share of the others. */
static enum fitness rank_of(const struct endpoint *e)
{
    return e->fitness == FITNESS_REFUSING ? FITNESS_FIT : e->fitness;
}

/* A learner refuses most requests, so it gets them only if no other member is known. */
static void find_fittest(struct members *m)
{
    enum fitness best = FITNESS_LEARNER;

    FOR_EACH_ENDPOINT(e, m) {
        if (e->fitness != FITNESS_LEARNER)
            best = MAX(best, (enum fitness)FITNESS_SILENT);
        if (endpoint_is_usable(e))
            best = MAX(best, rank_of(e));
    }
    m->fittest = 0;
    FOR_EACH_ENDPOINT(e, m)
        if (endpoint_is_usable(e) && rank_of(e) == best)
            m->fittest |= UINT64_C(1) << e->args.number;
}

static bool is_among_fittest(const struct members *m, size_t number)
{
    return (m->fittest >> number & 1) != 0 && endpoint_is_usable(m->endpoints[number]);
}

/* Its reads, watches and keep-alives should move to another. */
static bool is_passed_over(const struct members *m, const struct endpoint *e)
{
    return m->fittest != 0 && !is_among_fittest(m, e->args.number);
}

static void review(struct members *m)
{
    members_update_pin(m);
    members_learn_marks(m);
    FOR_EACH_ENDPOINT(e, m)
        members_log_foreign(m, e);
    find_fittest(m);
    scout_wake(m->scout);
    if (m->on_change != NULL)
        m->on_change(m->change_user);
}

static void on_endpoint_event(void *user, struct endpoint *e, enum endpoint_event event)
{
    struct members *m = user;

    if (e->is_gone)
        return;
    if (event == ENDPOINT_BEAT) {
        e->passed_over_beats = is_passed_over(m, e) ? e->passed_over_beats + 1 : 0;
        if (e->passed_over_beats >= LEAVE_BEATS)
            pool_abort_repeatable(e->pool);
        return;
    }
    if (event == ENDPOINT_RESTORED) {
        log_warn("following a restore: the revision at %s went back from %" PRIu64 " to %" PRIu64,
                 e->url.text, m->pin.revision, e->identity.revision);
        members_begin_epoch(m, e->identity.revision);
    }
    if (event == ENDPOINT_FAILED && m->poll != NULL)
        peer_poll_soon(m->poll);
    review(m);
}

/* ---- the list ---- */

size_t members_descriptors_needed(void)
{
    struct rlimit limit = {0};

    (void)getrlimit(RLIMIT_NOFILE, &limit);
    return (size_t)MIN(MAX(limit.rlim_cur / 8, (rlim_t)DESCRIPTORS_MIN), (rlim_t)DESCRIPTORS_MAX);
}

static size_t connections_per_endpoint(const struct members *m)
{
    return (members_descriptors_needed() - DESCRIPTORS_OTHER) /
           MAX(members_endpoint_count(m), (size_t)1);
}

static struct endpoint *find_endpoint(const struct members *m, const char *url)
{
    FOR_EACH_ENDPOINT(e, m)
        if (strcmp(e->url.text, url) == 0)
            return e;
    return NULL;
}

/* ENDPOINTS_MAX: there is none. */
static unsigned int free_number(const struct members *m)
{
    unsigned int number = 0;

    while (number < ENDPOINTS_MAX && m->endpoints[number] != NULL)
        number++;
    return number;
}

static void retire(struct endpoint *e)
{
    e->is_gone = true;
    pool_abort_repeatable(e->pool);
}

static bool replace_endpoint(struct members *m, struct endpoint *e)
{
    struct endpoint *former = find_endpoint(m, e->url.text);
    unsigned int number = free_number(m);

    if (former == NULL || number == ENDPOINTS_MAX)
        return false;
    /* A member that a restore has left behind must not hide the restored cluster from the pin. */
    if (former->is_up && members_has_leader(former) && !members_has_leader(e))
        return false;
    log_info("%s also leads to member %" PRIx64 ", which %s: moving there", e->url.text,
             e->identity.member_id, fitness_text(e->fitness));
    retire(former);
    e->args = former->args;
    e->args.number = number;
    e->is_candidate = false;
    m->endpoints[number] = e;
    pool_set_limit(e->pool, connections_per_endpoint(m));
    review(m);
    return true;
}

static void add_endpoint(struct members *m, const char *url)
{
    unsigned int number = free_number(m);

    if (find_endpoint(m, url) != NULL || number == ENDPOINTS_MAX)
        return;
    m->added_tick = m->tick_count;
    m->endpoints[number] = endpoint_new(&(struct endpoint_args){.p = m->p,
                                                                .tls = m->tls,
                                                                .pin = &m->pin,
                                                                .refusers = &m->refusers,
                                                                .number = number,
                                                                .on_event = on_endpoint_event,
                                                                .user = m},
                                        url);
}

static void set_endpoints(struct members *m, const struct url_list *urls)
{
    FOR_EACH_ENDPOINT(e, m) {
        if (cluster_list_has(urls, e->url.text))
            continue;
        log_info("removed endpoint %s, which is no longer in the member list", e->url.text);
        retire(e);
    }
    for (size_t i = 0; i < urls->count; i++)
        add_endpoint(m, urls->items[i]);
    FOR_EACH_ENDPOINT(e, m)
        pool_set_limit(e->pool, connections_per_endpoint(m));
    m->has_list = true;
    find_fittest(m);
    scout_wake(m->scout);
}

static bool on_peer_list(void *user, const struct cluster_list *list)
{
    struct members *m = user;
    bool all_serve = true;

    m->member_count = list->member_count;
    list_cache_update(&m->cache, list->cluster_id != 0 ? list->cluster_id : m->pin.cluster_id,
                      &list->peers, NULL);
    if (m->pin.cluster_id == 0 && list->cluster_id != 0)
        members_pin_cluster(m, list->cluster_id, NULL);
    set_endpoints(m, &list->clients);
    FOR_EACH_ENDPOINT(e, m)
        all_serve = all_serve && is_among_fittest(m, e->args.number);
    return all_serve;
}

/* Its endpoints get no requests unless the rules of pin.h find that it is this cluster, restored. */
static void on_other_list(void *user, const struct cluster_list *list)
{
    struct members *m = user;

    /* Its endpoints then tell the log and the clients why they are refused. */
    if (!m->has_list && pin_is_second_bootstrap(&m->pin, list->cluster_id, &list->incarnation))
        set_endpoints(m, &list->clients);
    if (list->cluster_id == m->pin.cluster_id
            ? !members_is_outage(m) || pin_has_left(&m->pin, list->incarnation)
            : members_is_led(m) || pin_has_left_cluster(&m->pin, list->cluster_id))
        return;
    if (members_must_stay(m) || members_own_member(m) != NULL)
        return;
    set_endpoints(m, &list->clients);
    review(m);
}

static bool on_host_list(void *user, const struct cluster_list *list, bool is_own)
{
    struct members *m = user;

    /* What trustd knows may be outdated, so it does not end the service of members that work. */
    if (!is_own &&
        (members_own_member(m) != NULL || !(members_is_outage(m) || members_must_stay(m))))
        return false;
    members_follow_host(m, list->cluster_id, list->incarnation, is_own);
    return true;
}

static bool is_outage_for_poll(void *user)
{
    return members_is_outage(user);
}

static struct http_client *pick_for_sync(void *user)
{
    struct endpoint *e = members_pick(user, 0);

    return e != NULL ? endpoint_client(e) : NULL;
}

static void on_synced_list(void *user, const struct cluster_list *list)
{
    struct members *m = user;

    if (list->cluster_id != m->pin.cluster_id)
        return;
    m->member_count = list->member_count;
    list_cache_update(&m->cache, m->pin.cluster_id, NULL, &list->clients);
    set_endpoints(m, &list->clients);
}

/* All synced members may have been replaced. Marks show whether a configured URL still leads to
 * their cluster, and the next list removes it again. */
static void try_configured_endpoints(struct members *m)
{
    if (m->sync == NULL || !marks_are_known(&m->pin.incarnation.marks))
        return;
    for (size_t i = 0; i < m->cache.configured.count; i++)
        add_endpoint(m, m->cache.configured.items[i]);
}

static void follow_contest(struct members *m)
{
    bool is_contested = member_hosts_are_contested(m->p->conf);

    if (is_contested == m->p->is_contested)
        return;
    m->p->is_contested = is_contested;
    review(m);
    for (size_t i = 0; i < ENDPOINTS_MAX && is_contested; i++)
        if (m->endpoints[i] != NULL)
            pool_abort_all(m->endpoints[i]->pool);
}

/* The writes of an endpoint that is gone may still get their responses, so it stays until then. */
static void on_tick(void *user)
{
    struct members *m = user;

    loop_timer_start(m->tick, TICK_MS, 0);
    m->tick_count++;
    if (m->tls != NULL)
        tls_context_refresh(m->tls);
    if (m->peer_tls != NULL)
        tls_context_refresh(m->peer_tls);
    if (members_is_managed(m)) {
        free(m->own_address);
        m->own_address = member_hosts_own_address(m->p->conf);
        follow_contest(m);
    }
    if (members_is_led(m))
        m->led_tick = m->tick_count;
    if (members_is_outage(m))
        try_configured_endpoints(m);
    if (m->tick_count - m->added_tick == CONNECT_TICKS || members_is_outage(m))
        review(m);
    for (size_t i = 0; i < ENDPOINTS_MAX; i++) {
        struct endpoint *e = m->endpoints[i];

        if (e == NULL)
            continue;
        pool_tick(e->pool);
        if (e->is_gone && pool_call_count(e->pool) == 0)
            endpoint_free(TAKE(m->endpoints[i]));
        else if (e->is_gone || (pulse_fitness(e->pulse) == FITNESS_UNKNOWN && is_passed_over(m, e)))
            pool_abort_repeatable(e->pool);
    }
    members_report(m);
}

/* ---- for requests ---- */

static struct endpoint *pick_from(struct members *m, unsigned int first, uint64_t tried)
{
    for (uint64_t left = m->fittest & ~tried; left != 0;) {
        uint64_t later = left >> first << first;
        unsigned int number = (unsigned int)__builtin_ctzll(later != 0 ? later : left);

        if (endpoint_is_usable(m->endpoints[number]))
            return m->endpoints[number];
        left &= ~(UINT64_C(1) << number);
    }
    return NULL;
}

struct endpoint *members_pick(struct members *m, uint64_t tried)
{
    struct endpoint *e = pick_from(m, m->next, tried);

    if (e != NULL)
        m->next = (e->args.number + 1) % ENDPOINTS_MAX;
    return e;
}

/* The proxy's random id chooses, so that the proxies of a cluster do not all load the same member. */
struct endpoint *members_pick_steady(struct members *m, uint64_t tried)
{
    struct endpoint *e;

    if (m->steady == ENDPOINTS_MAX || !is_among_fittest(m, m->steady))
        m->steady = (unsigned int)(strtoull(m->p->id, NULL, 16) %
                                   MAX(members_endpoint_count(m), (size_t)1));
    e = pick_from(m, m->steady, tried);
    if (e != NULL)
        m->steady = e->args.number;
    return e;
}

struct endpoint *members_next(struct members *m, uint64_t *tried)
{
    struct endpoint *e = members_pick(m, *tried);

    *tried = e != NULL ? *tried | UINT64_C(1) << e->args.number : 0;
    return e;
}

struct endpoint *members_leader(struct members *m)
{
    FOR_EACH_ENDPOINT(e, m)
        if (endpoint_is_usable(e) && members_has_leader(e) && e->identity.leader_id != 0 &&
            e->identity.leader_id == e->identity.member_id)
            return e;
    return NULL;
}

size_t members_endpoint_count(const struct members *m)
{
    size_t count = 0;

    FOR_EACH_ENDPOINT(e, m)
        count++;
    return count;
}

/* The counts are also equal if three members each advertise the same three balancers. */
bool members_have_own_urls(const struct members *m)
{
    FOR_EACH_ENDPOINT(a, m)
        FOR_EACH_ENDPOINT(b, m)
            if (a != b && a->is_up && b->is_up && a->identity.member_id != 0 &&
                a->identity.member_id == b->identity.member_id)
                return false;
    return m->member_count != 0 && members_endpoint_count(m) == m->member_count;
}

bool members_may_connect(const struct members *m)
{
    if (m->p->is_contested)
        return false;
    FOR_EACH_ENDPOINT(e, m) {
        bool is_foreign = e->is_up && e->is_logged_as_foreign;

        if ((!e->is_loop && !is_foreign && e->error == NULL) ||
            (e->lost_ns != 0 && loop_clock_ns() - e->lost_ns < OUTAGE_NS))
            return true;
    }
    return !m->has_list && (m->poll == NULL || !peer_poll_is_refused(m->poll));
}

unsigned int endpoint_number(const struct endpoint *e)
{
    return e->args.number;
}

struct http_client *endpoint_client_for(struct endpoint *e, enum traffic traffic)
{
    return pool_client(e->pool, traffic);
}

struct http_client *endpoint_client(struct endpoint *e)
{
    return endpoint_client_for(e, TRAFFIC_SHORT);
}

void endpoint_suspect(struct endpoint *e)
{
    e->is_suspect = true;
}

bool endpoint_is_learner(const struct endpoint *e)
{
    return e->fitness == FITNESS_LEARNER;
}

void members_note_failure(struct members *m, struct endpoint *e, const struct http_client *client,
                          struct bytes text)
{
    uint64_t now_ms = loop_now_ms(m->p->loop), member_id;

    if (!refusal_is_of_one_member(text) &&
        !(bytes_eq(text, REFUSAL_NOT_SENT) && pool_is_turned_away(e->pool, client)))
        return;
    member_id = pool_member_of(e->pool, client);
    if (log_pace_every(&m->refusal_pace, REFUSAL_LOG_MS, now_ms, NULL))
        log_warn("member %" PRIx64
                 " at %s refuses some calls, which go to another member if possible: %.*s",
                 member_id, e->url.text, (int)text.len, (const char *)text.data);
    refusers_add(&m->refusers, member_id, now_ms);
    FOR_EACH_ENDPOINT(each, m)
        endpoint_update_fitness(each);
}

/* If `e` is still fit, a balancer has led the call to another member than the checks. */
bool members_have_alternative(struct members *m, const struct endpoint *e, uint64_t tried)
{
    return pick_from(m, 0, tried) != NULL || e->fitness == FITNESS_FIT ||
           scout_is_searching(m->scout);
}

bool endpoint_leads_back(struct endpoint *e, const struct http_call *call)
{
    return endpoint_note_loop(e, call);
}

bool endpoint_has_moved(struct endpoint *e, const struct http_call *call)
{
    if (!incarnations_differ(incarnation_of_response(call), e->args.pin->incarnation))
        return false;
    endpoint_reconnect(e);
    return true;
}

uint64_t members_epoch(const struct members *m)
{
    return m->pin.epoch;
}

void members_put_incarnation(const struct members *m, struct buf *out)
{
    incarnation_put(out, &m->pin.incarnation);
}

void members_note_revision(struct members *m, uint64_t cluster_id, uint64_t revision)
{
    pin_note_revision(&m->pin, &(struct identity){.cluster_id = cluster_id, .revision = revision});
}

void members_on_change(struct members *m, void (*on_change)(void *user),
                       void (*on_epoch)(void *user), void *user)
{
    m->on_epoch = on_epoch;
    m->on_change = on_change;
    m->change_user = user;
}

/* ---- life ---- */

static int start_polling(struct members *m)
{
    int r = proxyd_tls_new(m->p->conf, PROXYD_TLS_PEERS, &m->peer_tls);

    if (r == 0)
        m->poll = peer_poll_new(&(struct peer_poll_args){.p = m->p,
                                                         .tls = m->peer_tls,
                                                         .pin = &m->pin,
                                                         .configured = &m->cache.configured,
                                                         .on_list = on_peer_list,
                                                         .on_other_list = on_other_list,
                                                         .on_host_list = on_host_list,
                                                         .is_outage = is_outage_for_poll,
                                                         .user = m},
                                &m->cache.list.peers);
    return r;
}

int members_new(struct proxyd *p, struct members **ret)
{
    struct members *m = xcalloc(1, sizeof(*m));
    int r;

    *ret = m;
    m->p = p;
    p->is_contested = member_hosts_are_contested(p->conf);
    m->steady = ENDPOINTS_MAX;
    m->scout = scout_new(m, replace_endpoint);
    m->tick = loop_timer_new(p->loop, "members", on_tick, m);
    loop_timer_start(m->tick, TICK_MS, 0);
    list_cache_init(&m->cache, p->loop, p->conf);
    m->pin.cluster_id = m->cache.list.cluster_id;
    m->pin.incarnation = m->cache.list.incarnation;
    m->pin.left = m->cache.list.left_incarnation;
    m->pin.left_clusters = m->cache.list.left_clusters;
    m->pin.left_marks = m->cache.list.left_marks;
    r = proxyd_tls_new(p->conf, PROXYD_TLS_MEMBERS, &m->tls);
    if (r < 0)
        return r;
    if (*p->conf->endpoints == '\0')
        return start_polling(m);
    set_endpoints(m, &m->cache.list.clients);
    if (p->conf->sync_ns != 0)
        m->sync = endpoint_sync_new(&(struct endpoint_sync_args){
            .p = p, .pick = pick_for_sync, .on_list = on_synced_list, .user = m});
    return 0;
}

void members_free(struct members *m)
{
    if (m == NULL)
        return;
    m->fittest = 0;
    peer_poll_free(m->poll);
    endpoint_sync_free(m->sync);
    for (size_t i = 0; i < ENDPOINTS_MAX; i++)
        if (m->endpoints[i] != NULL)
            endpoint_free(TAKE(m->endpoints[i]));
    scout_free(m->scout);
    loop_timer_free(m->tick);
    tls_context_free(m->tls);
    tls_context_free(m->peer_tls);
    list_cache_fini(&m->cache);
    free(m->own_address);
    free(m->status);
    buf_fini(&m->unavailable_text);
    free(m);
}
