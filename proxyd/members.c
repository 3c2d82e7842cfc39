/*
 * See members.h. An endpoint is one client URL of a member:
 *
 *   IDLE --timer--> LOOKING (its name) --> DIALLING --> UP --lost--> IDLE
 *
 * While it is UP, its timer checks its fitness. Only the fittest endpoints get requests.
 *
 * Beside them one question is under way at most: who the members are, asked of one peer URL after the
 * other until one answers.
 */
#include "proxyd/members.h"

#include <errno.h>
#include <stdlib.h>
#include <string.h>

#include "lib/http/http_client.h"
#include "lib/log/log.h"
#include "lib/loop/lookup.h"
#include "lib/loop/loop.h"
#include "lib/tls/tls.h"
#include "lib/util/macros.h"
#include "lib/util/xmalloc.h"
#include "proxyd/cluster_list.h"
#include "proxyd/fitness.h"
#include "proxyd/grpc_call.h"
#include "proxyd/proxyd.h"
#include "proxyd/proxyd_tls.h"
#include "proxyd/spare.h"

enum {
    ENDPOINTS_MAX = 64,  /* numbers are bits */
    LOOP_DETECTED = 508, /* HTTP's status */
    DAY_MS = 24 * 3600 * 1000,
    RETRY_MS_MIN = 100,
    ASK_MS = 5000,
    ASK_AGAIN_MS = 1000,     /* while not all is known; then ever more rarely */
    ASK_AGAIN_MS_MAX = 4000, /* while a member is missing, its successor may come at any time */
    CHECK_MS = 1000,         /* between two checks, and for the answer to one */
    CHECK_STALLED_MS = 100,
    CALLS_MAX = 1000000000, /* of one connection, whose stream ids last for 2^30 */
    KEEPALIVE_MS = 5000,    /* a member whose host is gone is noticed after twice that */
};

#define OUTAGE_NS UINT64_C(5000000000) /* a restart or an election, at most */

enum endpoint_state { IDLE, LOOKING, DIALLING, UP };

struct endpoint {
    struct members *members;
    unsigned int number;
    struct url url;
    enum endpoint_state state;
    struct lookup *lookup;
    struct http_client *client;
    struct loop_timer *timer;
    uint64_t pause_ms;
    enum fitness fitness;
    bool is_checking, is_reading; /* the two parts of a check */
    bool lacks_readyz;            /* an older etcd, or a port for gRPC alone */
    uint64_t call_count;
    size_t failure_count; /* chooses among the addresses of its name */
    bool is_loop, told;   /* told: that it is down */
    bool is_gone;         /* from the list; freed once its calls are over */
};

/* Who the members are, asked of one peer. */
struct question {
    struct url url;
    struct lookup *lookup;
    struct http_client *client;
    struct buf answer;
    bool active;
};

struct members {
    struct proxyd *p;
    struct endpoint *endpoints[ENDPOINTS_MAX]; /* by number */
    unsigned int next;                         /* round robin */
    unsigned int steady; /* for members_pick_steady; ENDPOINTS_MAX: none yet */
    uint64_t fittest;    /* bits of the endpoints that get requests */
    struct url_list peers;
    size_t peer_next, failed_rounds;
    struct question question;
    struct loop_timer *refresh;
    uint64_t ask_ms; /* until the next round of questions */
    bool asks_soon;
    size_t unanswered;                  /* of this round: each peer is asked once */
    struct tls_context *tls, *peer_tls; /* for https:// */
    bool known;                         /* somebody has told */
    uint64_t lost_ns;                   /* when the newest loss of a connection was */
    void (*on_change)(void *user);
    void *user;
};

/* They are given, and nobody is asked for others. */
static bool has_endpoints(const struct members *m)
{
    return *m->p->conf->endpoints != '\0';
}

/* Of a setting, whose values have no bounds: not busy with it, and not never. */
static uint64_t bounded(uint64_t ms)
{
    return MIN(MAX(ms, (uint64_t)RETRY_MS_MIN), (uint64_t)DAY_MS);
}

/* A member may listen on only one of the addresses of its name. */
static const char *address_in_turn(char *const *addresses, size_t turn)
{
    size_t count = 1;

    while (addresses[count] != NULL)
        count++;
    return addresses[turn % count];
}

static struct http_client *dial(struct members *m, const struct url *url, const char *address,
                                enum http_version version,
                                const struct http_client_handler *handler, void *user)
{
    bool tls = strcmp(url->scheme, "https") == 0;
    struct tls_context *context = url == &m->question.url ? m->peer_tls : m->tls;
    const struct proxyd_conf *c = m->p->conf;
    /* SRV records can be forged, so without an authority of its own a peer must prove the domain. */
    bool by_domain = url == &m->question.url && *c->srv_domain != '\0' &&
                     *c->peer_trusted_ca_file == '\0' && *c->trusted_ca_file == '\0';

    return http_client_connect(m->p->loop, address, (uint16_t)strtoul(url->port, NULL, 10),
                               &(struct http_client_options){
                                   .version = version,
                                   .connect_ms_max = bounded(m->p->conf->dial_ms),
                                   .keepalive_ms = KEEPALIVE_MS,
                                   .keepalive_timeout_ms = KEEPALIVE_MS,
                                   .tls = tls ? context : NULL,
                                   .tls_name = by_domain ? c->srv_domain : url->host,
                               },
                               handler, user);
}

/* ---- endpoints ---- */

static bool is_usable(const struct endpoint *e)
{
    return e != NULL && e->state == UP && !e->is_loop && !e->is_gone &&
           http_client_connected(e->client);
}

/* A learner refuses most requests, so it gets them only if no other member is known. */
static void find_fittest(struct members *m)
{
    enum fitness best = FITNESS_LEARNER;

    for (size_t i = 0; i < ENDPOINTS_MAX; i++) {
        const struct endpoint *e = m->endpoints[i];

        if (e != NULL && !e->is_gone && e->fitness != FITNESS_LEARNER)
            best = MAX(best, (enum fitness)FITNESS_SILENT);
        if (is_usable(e))
            best = MAX(best, e->fitness);
    }
    m->fittest = 0;
    for (size_t i = 0; i < ENDPOINTS_MAX; i++)
        if (is_usable(m->endpoints[i]) && m->endpoints[i]->fitness == best)
            m->fittest |= UINT64_C(1) << i;
}

static bool is_among_fittest(const struct members *m, size_t number)
{
    return (m->fittest >> number & 1) != 0 && is_usable(m->endpoints[number]);
}

/* A member that fails may have moved, or another one may have its place. */
static void ask_soon(struct members *m)
{
    m->ask_ms = ASK_AGAIN_MS;
    if (!m->asks_soon) /* else a series of failures would put the question off for ever */
        loop_timer_start(m->refresh, RETRY_MS_MIN, 0);
    m->asks_soon = true;
}

static void changed(struct members *m)
{
    find_fittest(m);
    if (m->on_change != NULL)
        m->on_change(m->user);
}

static void endpoint_down(struct endpoint *e, const char *why)
{
    uint64_t longest_ms = bounded(e->members->p->conf->failure_wait_ms);

    if (!e->told && !e->is_gone)
        log_warn("member at %s cannot be reached: %s", e->url.text, why);
    if (!e->told)
        ask_soon(e->members);
    e->failure_count += e->state != UP;
    e->told = true;
    e->state = IDLE;
    e->pause_ms = MIN(MAX(e->pause_ms * 2, (uint64_t)RETRY_MS_MIN), longest_ms);
    loop_timer_start(e->timer, e->pause_ms, 0);
    changed(e->members);
}

static void set_fitness(struct endpoint *e, enum fitness fitness)
{
    if (fitness == e->fitness)
        return;
    if (e->fitness != FITNESS_UNKNOWN || fitness != FITNESS_FIT)
        log_info("the member at %s %s", e->url.text, fitness_text(fitness));
    if (e->fitness == FITNESS_FIT)
        ask_soon(e->members);
    e->fitness = fitness;
    changed(e->members);
}

static void on_read(void *user, struct http_call *call, int error)
{
    struct endpoint *e = user;
    int status = http_call_status(call);

    e->is_reading = false;
    if (!is_usable(e))
        return;
    e->lacks_readyz = (status != 200 && status != 503 && status != 507) ||
                      http_call_header(call, "grpc-status").data != NULL;
    set_fitness(e, status == 503   ? FITNESS_STALLED
                   : status == 507 ? FITNESS_LOW_ON_SPACE
                                   : FITNESS_FIT);
}

static void check_reads(struct endpoint *e)
{
    static const struct http_call_handler handler = {.on_closed = on_read};
    const struct http_header via = {BYTES_LIT("x-conclave-proxy"), bytes_str(e->members->p->id)};
    const struct http_call_args args = {
        .method = BYTES_LIT("GET"),
        .path = BYTES_LIT("/readyz/linearizable_read?space"),
        .headers = &via,
        .header_count = 1,
        .handler = &handler,
        .user = e,
    };

    if (e->is_reading || http_call_start(e->client, &args) == NULL)
        set_fitness(e, FITNESS_STALLED);
    else
        e->is_reading = true;
}

static void on_checked(void *user, struct http_call *call, int error)
{
    struct endpoint *e = user;
    enum fitness fitness = fitness_of_check(call, error);

    e->is_checking = false;
    if (error == 0) /* a connection alone proves nothing: the port may hang up at once */
        e->pause_ms = 0;
    if (!is_usable(e) || endpoint_leads_back(e, call))
        return;
    if (fitness == FITNESS_FIT && !e->lacks_readyz)
        check_reads(e);
    else
        set_fitness(e, fitness);
    if (fitness == FITNESS_STALLED)
        loop_timer_start(e->timer, CHECK_STALLED_MS, 0);
}

/* A check has no deadline: while it is open, the connection's pings notice a host that is gone. */
static void check(struct endpoint *e)
{
    static const struct http_call_handler handler = {.on_closed = on_checked};
    static const uint8_t empty_frame[GRPC_PREFIX_BYTES];
    const struct grpc_call_args args = {
        .proxy_id = e->members->p->id,
        .path = "/grpc.health.v1.Health/Check",
        .caller = &(struct caller){.requires_leader = true},
        .frames = bytes_of(empty_frame, sizeof(empty_frame)),
        .handler = &handler,
        .user = e,
    };

    loop_timer_start(e->timer, CHECK_MS, 0);
    if (e->is_checking || grpc_call_start(e->client, &args) == NULL)
        set_fitness(e, FITNESS_SILENT);
    else
        e->is_checking = true;
}

static void on_connected(void *user, struct http_client *client)
{
    struct endpoint *e = user;

    e->state = UP;
    e->told = false;
    log_info("connected to the member at %s", e->url.text);
    e->fitness = FITNESS_UNKNOWN;
    e->call_count = 0;
    e->lacks_readyz = false;
    check(e);
}

static void on_disconnected(void *user, struct http_client *client, int error)
{
    struct endpoint *e = user;
    CLEANUP(freep) char *tls = xstrdup(http_client_tls_error(client));

    if (e->state == UP)
        e->members->lost_ns = loop_clock_ns();
    e->client = NULL;
    http_client_free(client);
    endpoint_down(e, *tls != '\0' ? tls : error != 0 ? strerror(-error) : "it is stopping");
}

static void on_address(void *user, char *const *addresses, const char *why)
{
    static const struct http_client_handler handler = {.on_connected = on_connected,
                                                       .on_disconnected = on_disconnected};
    struct endpoint *e = user;

    e->lookup = NULL;
    if (addresses != NULL) {
        e->state = DIALLING;
        e->client = dial(e->members, &e->url, address_in_turn(addresses, e->failure_count),
                         HTTP_VERSION_2, &handler, e);
        why = strerror(errno);
    }
    if (e->client == NULL)
        endpoint_down(e, why);
}

static void endpoint_free(struct endpoint *e)
{
    e->members->endpoints[e->number] = NULL;
    e->is_gone = true;
    lookup_forget(e->lookup);
    http_client_free(e->client);
    loop_timer_free(e->timer);
    url_fini(&e->url);
    free(e);
}

static void add_endpoint(struct members *m, const char *text);

/* Its writes may still be answered, so the connection stays until they are. */
static void retire(struct endpoint *e)
{
    e->is_gone = true;
    loop_timer_start(e->timer, 0, 0);
    find_fittest(e->members);
}

static void on_endpoint_timer(void *user)
{
    struct endpoint *e = user;
    struct members *m = e->members;

    if (e->is_gone && (e->client == NULL || http_client_call_count(e->client) == 0)) {
        endpoint_free(e);
    } else if (e->is_gone) {
        http_client_abort_repeatable(e->client);
        loop_timer_start(e->timer, CHECK_MS, 0);
    } else if (e->is_loop) {
        return;
    } else if (e->state != UP) {
        e->state = LOOKING;
        e->lookup = lookup_start(m->p->loop, url_dial_host(&e->url), on_address, e);
    } else if (e->call_count > CALLS_MAX) {
        add_endpoint(m, e->url.text);
        retire(e);
    } else {
        check(e);
        if (m->fittest != 0 && !is_among_fittest(m, e->number))
            http_client_abort_repeatable(e->client);
    }
}

static struct endpoint *find_endpoint(struct members *m, const char *url)
{
    for (size_t i = 0; i < ENDPOINTS_MAX; i++)
        if (m->endpoints[i] != NULL && !m->endpoints[i]->is_gone &&
            strcmp(m->endpoints[i]->url.text, url) == 0)
            return m->endpoints[i];
    return NULL;
}

static void add_endpoint(struct members *m, const char *text)
{
    unsigned int number = 0;
    CLEANUP(freep) char *why = NULL;
    struct endpoint *e;

    while (number < ENDPOINTS_MAX && m->endpoints[number] != NULL)
        number++;
    if (number == ENDPOINTS_MAX)
        return;
    e = xcalloc(1, sizeof(*e));
    e->members = m;
    e->number = number;
    if (url_parse(bytes_str(text), &e->url, &why) != 0) {
        free(e);
        return;
    }
    e->timer = loop_timer_new(m->p->loop, "member", on_endpoint_timer, e);
    loop_timer_start(e->timer, 0, 0);
    m->endpoints[number] = e;
}

static bool has_url(const struct url_list *urls, const char *text)
{
    for (size_t i = 0; i < urls->count; i++)
        if (strcmp(urls->items[i], text) == 0)
            return true;
    return false;
}

static void set_endpoints(struct members *m, const struct url_list *urls)
{
    for (size_t i = 0; i < ENDPOINTS_MAX; i++) {
        struct endpoint *e = m->endpoints[i];

        if (e == NULL || e->is_gone || has_url(urls, e->url.text))
            continue;
        log_info("%s is no member's any more", e->url.text);
        retire(e);
    }
    for (size_t i = 0; i < urls->count; i++)
        if (find_endpoint(m, urls->items[i]) == NULL)
            add_endpoint(m, urls->items[i]);
}

unsigned int endpoint_number(const struct endpoint *e)
{
    return e->number;
}

struct http_client *endpoint_client(const struct endpoint *e)
{
    return e->client;
}

bool endpoint_is_learner(const struct endpoint *e)
{
    return e->fitness == FITNESS_LEARNER;
}

bool endpoint_leads_back(struct endpoint *e, const struct http_call *call)
{
    if (http_call_status(call) != LOOP_DETECTED ||
        http_call_header(call, "x-conclave-proxy").data == NULL)
        return false;
    if (!e->is_loop && has_endpoints(e->members))
        log_error("%s, one of proxy-endpoints, leads back to this proxy", e->url.text);
    else if (!e->is_loop)
        log_error(
            "%s, which the cluster tells as a member's client URL, leads back to this proxy: the "
            "member's advertise-client-urls are wrong",
            e->url.text);
    e->is_loop = true;
    find_fittest(e->members);
    return true;
}

/* ---- the list ---- */

static uint64_t refresh_ms(const struct members *m)
{
    return m->p->conf->standby ? SPARE_ASK_MS : bounded(m->p->conf->refresh_ms);
}

static void question_end(struct question *q)
{
    lookup_forget(TAKE(q->lookup));
    http_client_free(TAKE(q->client));
    if (q->active)
        url_fini(&q->url);
    buf_fini(&q->answer);
    q->answer = BUF_INIT;
    q->active = false;
}

static void take_list(struct members *m, const struct cluster_list *list)
{
    int r = 0;

    set_endpoints(m, &list->clients);
    if (!url_list_eq(&m->peers, &list->peers) || !m->known) {
        url_list_fini(&m->peers);
        url_list_split(BYTES_EMPTY, &m->peers);
        for (size_t i = 0; i < list->peers.count; i++)
            url_list_add(&m->peers, bytes_str(list->peers.items[i]));
        r = cluster_list_save(m->p->conf->data_dir, &m->peers);
    }
    if (r < 0)
        log_error("cannot keep the list of members in %s/proxy: %s", m->p->conf->data_dir,
                  strerror(-r));
    m->known = true;
}

static bool all_are_up(const struct members *m)
{
    for (size_t i = 0; i < ENDPOINTS_MAX; i++)
        if (m->endpoints[i] != NULL && !m->endpoints[i]->is_gone &&
            (m->endpoints[i]->told || !is_among_fittest(m, i)))
            return false;
    return true;
}

static void on_question_data(void *user, struct http_call *call, struct bytes data)
{
    struct members *m = user;

    if (m->question.answer.len + data.len <= 1 << 20)
        buf_append_bytes(&m->question.answer, data);
}

static void on_question_closed(void *user, struct http_call *call, int error)
{
    struct members *m = user;
    struct cluster_list list = {0};

    if (error == 0 && http_call_status(call) == 200 &&
        cluster_list_parse(buf_bytes(&m->question.answer), &list) == 0) {
        take_list(m, &list);
        if (m->p->conf->standby)
            spare_on_members(m->p, buf_bytes(&m->question.answer));
        m->unanswered = 0;
        if (!list.is_whole)
            m->ask_ms = ASK_AGAIN_MS;
        else if (all_are_up(m))
            m->ask_ms = refresh_ms(m);
        m->asks_soon = false;
        loop_timer_start(m->refresh, m->ask_ms, 0);
    }
    cluster_list_fini(&list);
}

/* The one that was asked may be gone, and others know. */
static void try_next_peer(struct members *m)
{
    if (m->unanswered != 0 && m->unanswered < m->peers.count)
        loop_timer_start(m->refresh, RETRY_MS_MIN, 0);
}

/* The connection is for one question; also when nobody took it. */
static void on_question_over(void *user, struct http_client *client, int error)
{
    struct members *m = user;

    question_end(&m->question);
    try_next_peer(m);
}

static void on_question_address(void *user, char *const *addresses, const char *why)
{
    static const struct http_client_handler handler = {.on_disconnected = on_question_over};
    static const struct http_call_handler call_handler = {.on_data = on_question_data,
                                                          .on_closed = on_question_closed};
    struct members *m = user;
    struct question *q = &m->question;
    const struct http_header offer = {BYTES_LIT(SPARE_HEADER), bytes_str(m->p->conf->peer_urls)};

    q->lookup = NULL;
    if (addresses != NULL)
        q->client = dial(m, &q->url, address_in_turn(addresses, m->failed_rounds), HTTP_VERSION_1_1,
                         &handler, m);
    if (q->client == NULL) {
        question_end(q);
        try_next_peer(m);
        return;
    }
    http_call_start(q->client, &(struct http_call_args){.method = BYTES_LIT("GET"),
                                                        .path = BYTES_LIT("/members"),
                                                        .headers = &offer,
                                                        .header_count = m->p->conf->standby ? 1 : 0,
                                                        .deadline_ms = ASK_MS,
                                                        .handler = &call_handler,
                                                        .user = m});
}

/* Asks the next peer; comes again, soon as long as nobody has answered. */
static void on_refresh(void *user)
{
    struct members *m = user;
    struct question *q = &m->question;
    uint64_t longest_ms = MIN(refresh_ms(m), (uint64_t)ASK_AGAIN_MS_MAX);
    CLEANUP(freep) char *why = NULL;

    if (m->peers.count == 0)
        return;
    m->asks_soon = false;
    loop_timer_start(m->refresh, MIN(m->ask_ms, (uint64_t)ASK_MS), 0);
    if (m->unanswered >= m->peers.count) {
        m->unanswered = 0;
        m->failed_rounds++;
    }
    if (m->unanswered++ == 0 && m->known && m->fittest != 0)
        m->ask_ms = MIN(m->ask_ms * 2, longest_ms);
    question_end(q);
    if (url_parse(bytes_str(m->peers.items[m->peer_next++ % m->peers.count]), &q->url, &why) != 0)
        return;
    q->active = true;
    q->lookup = lookup_start(m->p->loop, url_dial_host(&q->url), on_question_address, m);
}

/* ---- for requests ---- */

static struct endpoint *pick_from(struct members *m, unsigned int first, uint64_t tried)
{
    for (uint64_t left = m->fittest & ~tried; left != 0;) {
        uint64_t later = left >> first << first;
        unsigned int number = (unsigned int)__builtin_ctzll(later != 0 ? later : left);

        if (is_usable(m->endpoints[number])) {
            m->endpoints[number]->call_count++;
            return m->endpoints[number];
        }
        left &= ~(UINT64_C(1) << number);
    }
    return NULL;
}

struct endpoint *members_pick(struct members *m, uint64_t tried)
{
    struct endpoint *e = pick_from(m, m->next, tried);

    if (e != NULL)
        m->next = (e->number + 1) % ENDPOINTS_MAX;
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
        m->steady = e->number;
    return e;
}

struct endpoint *members_next(struct members *m, uint64_t *tried)
{
    struct endpoint *e = members_pick(m, *tried);

    *tried = e != NULL ? *tried | UINT64_C(1) << e->number : 0;
    return e;
}

size_t members_endpoint_count(const struct members *m)
{
    size_t count = 0;

    for (size_t i = 0; i < ENDPOINTS_MAX; i++)
        count += m->endpoints[i] != NULL && !m->endpoints[i]->is_gone;
    return count;
}

bool members_may_connect(const struct members *m)
{
    for (size_t i = 0; i < ENDPOINTS_MAX; i++)
        if (m->endpoints[i] != NULL && !m->endpoints[i]->is_loop && !m->endpoints[i]->told)
            return true;
    return !m->known || loop_clock_ns() - m->lost_ns < OUTAGE_NS;
}

void members_on_change(struct members *m, void (*on_change)(void *user), void *user)
{
    m->on_change = on_change;
    m->user = user;
}

void members_json(const struct members *m, struct buf *out)
{
    const char *comma = "";

    buf_appendf(out, "{\"endpoints\":[");
    for (size_t i = 0; i < ENDPOINTS_MAX; i++) {
        if (!is_among_fittest(m, i))
            continue;
        buf_appendf(out, "%s\"%s\"", comma, m->endpoints[i]->url.text);
        comma = ",";
    }
    buf_appendf(out, "]}\n");
}

/* ---- life ---- */

int members_new(struct proxyd *p, struct members **ret)
{
    struct members *m = xcalloc(1, sizeof(*m));
    int r;

    *ret = m;
    m->p = p;
    m->steady = ENDPOINTS_MAX;
    m->ask_ms = ASK_AGAIN_MS;
    m->refresh = loop_timer_new(p->loop, "list of members", on_refresh, m);
    r = proxyd_tls_new(p->conf, PROXYD_TLS_MEMBERS, &m->tls);
    if (r == 0 && !has_endpoints(m))
        r = proxyd_tls_new(p->conf, PROXYD_TLS_PEERS, &m->peer_tls);
    if (r < 0)
        return r;
    if (has_endpoints(m)) {
        CLEANUP(url_list_fini) struct url_list urls;

        url_list_split(bytes_str(p->conf->endpoints), &urls);
        set_endpoints(m, &urls);
        m->known = true;
        return 0;
    }
    r = cluster_list_load(p->conf->data_dir, &m->peers);
    if (r == 0)
        log_info("members as of the last start, from %s/proxy/cluster", p->conf->data_dir);
    else
        cluster_list_from_setting(p->conf->initial_cluster, &m->peers);
    if (r != 0 && r != -ENOENT)
        log_warn("%s/proxy/cluster cannot be read: initial-cluster counts", p->conf->data_dir);
    loop_timer_start(m->refresh, 0, 0);
    return 0;
}

void members_free(struct members *m)
{
    if (m == NULL)
        return;
    m->on_change = NULL;
    question_end(&m->question);
    for (size_t i = 0; i < ENDPOINTS_MAX; i++)
        if (m->endpoints[i] != NULL)
            endpoint_free(m->endpoints[i]);
    loop_timer_free(m->refresh);
    tls_context_free(m->tls);
    tls_context_free(m->peer_tls);
    url_list_fini(&m->peers);
    free(m);
}
