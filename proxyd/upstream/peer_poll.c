/* See peer_poll.h. A round asks the peers in turn, and ends with the first list that is accepted. */
#include "proxyd/upstream/peer_poll.h"

#include <errno.h>
#include <inttypes.h>
#include <stdlib.h>
#include <string.h>

#include "lib/log/log.h"
#include "lib/log/log_pace.h"
#include "lib/loop/lookup.h"
#include "lib/loop/loop.h"
#include "lib/proto/cluster_version.h"
#include "lib/util/macros.h"
#include "lib/util/xmalloc.h"
#include "proxyd/proxyd.h"
#include "proxyd/upstream/cluster_list.h"
#include "proxyd/upstream/dial.h"
#include "proxyd/upstream/member_hosts.h"
#include "proxyd/upstream/pin.h"
#include "proxyd/upstream/spare.h"

enum {
    SOON_MS = 100,
    REQUEST_MS = 5000,
    INTERVAL_MS_MIN = 1000, /* while not all is known; then it doubles */
    INTERVAL_MS_MAX = 4000, /* while a member is missing, its successor may come at any time */
    LIST_BYTES_MAX = 1 << 20,
    REFUSAL_REMIND_MS = 10 * 60 * 1000,
};

/* The result of the last request to one peer. */
struct peer {
    uint64_t cluster_id; /* 0: it did not respond */
    char *error;
    bool is_other_incarnation;
    bool was_reached; /* so its error is no outage that a client could wait out */
};

struct request {
    bool is_active, has_result, was_reached;
    size_t peer;
    struct url url;
    struct lookup *lookup;
    struct http_client *client;
    struct buf response;
};

struct peer_poll {
    struct peer_poll_args args;
    struct url_list configured;   /* those of the arguments, and of a managed host's file */
    struct url_list trusted, own; /* the members of that file, and this host's */
    struct url_list listed;
    struct url_list urls; /* those, and then the other configured ones */
    struct peer *peers;   /* one for each URL */
    struct request request;
    struct loop_timer *timer;
    uint64_t interval_ms;
    size_t next, failed_rounds;
    size_t asked; /* in this round */
    bool asks_soon, has_list;
    struct buf candidate; /* without a pin: the best response of this round */
    uint64_t candidate_id;
    size_t candidate_overlap;
    struct log_pace refusal_pace;
};

static void forget_peers(struct peer_poll *poll)
{
    for (size_t i = 0; i < poll->urls.count; i++)
        free(poll->peers[i].error);
    free(poll->peers);
    url_list_fini(&poll->urls);
    url_list_fini(&poll->listed);
}

static void set_peers(struct peer_poll *poll, const struct url_list *urls)
{
    const struct url_list *configured = &poll->configured;

    forget_peers(poll);
    poll->urls = poll->listed = (struct url_list){0};
    cluster_list_add_all(&poll->listed, urls);
    cluster_list_add_all(&poll->urls, urls);
    /* Not with url_list_add, which sorts. */
    poll->urls.items = xreallocarray(poll->urls.items, urls->count + configured->count + 1,
                                     sizeof(*poll->urls.items));
    for (size_t i = 0; i < configured->count; i++)
        if (!cluster_list_has(urls, configured->items[i]))
            poll->urls.items[poll->urls.count++] = xstrdup(configured->items[i]);
    poll->peers = xcalloc(poll->urls.count + 1, sizeof(*poll->peers));
}

static bool is_managed(const struct peer_poll *poll)
{
    return server_conf_is_managed(&poll->args.p->conf->server);
}

/* Not while a request is active. */
static void update_configured(struct peer_poll *poll)
{
    CLEANUP(url_list_fini) struct url_list now = {0};
    CLEANUP(url_list_fini) struct url_list listed = {0};

    cluster_list_add_all(&now, poll->args.configured);
    if (is_managed(poll)) {
        url_list_fini(&poll->trusted);
        url_list_fini(&poll->own);
        poll->trusted = poll->own = (struct url_list){0};
        member_hosts_add(poll->args.p->conf, &poll->trusted);
        member_hosts_add_own(poll->args.p->conf, &poll->own);
        cluster_list_add_all(&now, &poll->trusted);
    }
    if (url_list_eq(&now, &poll->configured))
        return;
    url_list_fini(&poll->configured);
    cluster_list_add_all(&poll->configured, &now);
    cluster_list_add_all(&listed, &poll->listed);
    set_peers(poll, &listed);
}

static bool has_most_trusted(const struct peer_poll *poll, const struct url_list *peers)
{
    return 2 * cluster_list_overlap(peers, &poll->trusted) > poll->trusted.count;
}

/* Whether the proxy has followed a rescue or restore that its host does not follow. */
static bool is_astray(const struct peer_poll *poll)
{
    const struct pin *pin = poll->args.pin;

    return poll->trusted.count != 0 && pin->incarnation.number != 0 &&
           (!has_most_trusted(poll, &poll->listed) ||
            cluster_list_overlap(&poll->own, &poll->trusted) >
                cluster_list_overlap(&poll->own, &poll->listed));
}

/* After following a rescue, the proxy still has the former list, and none of it responds. */
static size_t count_to_ask(const struct peer_poll *poll)
{
    struct incarnation pinned = poll->args.pin->incarnation;
    bool may_be_stale =
        (pinned.number != 0 || is_managed(poll)) && !poll->has_list && poll->failed_rounds != 0;

    return (pinned.is_known || marks_are_known(&poll->args.pin->left_marks) || is_managed(poll)) &&
                   (may_be_stale || is_astray(poll) || poll->args.is_outage(poll->args.user))
               ? poll->urls.count
               : poll->listed.count;
}

static bool asks_listed_peer(const struct peer_poll *poll)
{
    return cluster_list_has(&poll->listed, poll->urls.items[poll->request.peer]);
}

/* Takes the error; NULL: none. Only the first result of a request counts. */
static void set_result(struct peer_poll *poll, uint64_t cluster_id, char *error)
{
    struct request *q = &poll->request;

    if (q->has_result) {
        free(error);
        return;
    }
    q->has_result = true;
    free(poll->peers[q->peer].error);
    poll->peers[q->peer] =
        (struct peer){.cluster_id = cluster_id, .error = error, .was_reached = q->was_reached};
}

static void end_request(struct peer_poll *poll, const char *why)
{
    struct request *q = &poll->request;

    if (!q->is_active)
        return;
    set_result(poll, 0, xstrdup(why));
    lookup_forget(q->lookup);
    http_client_free(q->client);
    url_fini(&q->url);
    buf_fini(&q->response);
    *q = (struct request){0};
}

/* ---- lists ---- */

static uint64_t refresh_ms(const struct peer_poll *poll)
{
    const struct proxyd_conf *conf = poll->args.p->conf;

    return conf->standby ? SPARE_ASK_MS : dial_bounded_ms(conf->refresh_ms);
}

/* The file is read anew, because a call cannot be taken back. */
static bool may_be_promoted(const struct peer_poll *poll)
{
    return poll->args.p->conf->standby && !member_hosts_are_contested(poll->args.p->conf);
}

static void accept_list(struct peer_poll *poll, const struct cluster_list *list, struct bytes json)
{
    bool all_serve = poll->args.on_list(poll->args.user, list);

    if (!url_list_eq(&poll->listed, &list->peers))
        set_peers(poll, &list->peers);
    if (may_be_promoted(poll))
        spare_on_members(poll->args.p, json);
    if (!list->is_whole || is_astray(poll))
        poll->interval_ms = INTERVAL_MS_MIN;
    else if (all_serve)
        poll->interval_ms = refresh_ms(poll);
    poll->has_list = true;
    poll->asked = 0;
    poll->asks_soon = false;
    buf_clear(&poll->candidate);
    loop_timer_start(poll->timer, poll->interval_ms, 0);
}

/* A wiped host lists only itself, so a list with few of the configured peers waits for the others. */
static void consider_first_list(struct peer_poll *poll, const struct cluster_list *list)
{
    struct bytes json = buf_bytes(&poll->request.response);
    size_t overlap = cluster_list_overlap(&list->peers, &poll->configured);

    if (overlap * 2 > poll->configured.count) {
        accept_list(poll, list, json);
    } else if (poll->candidate.len == 0 || overlap > poll->candidate_overlap) {
        buf_clear(&poll->candidate);
        buf_append_bytes(&poll->candidate, json);
        poll->candidate_id = list->cluster_id;
        poll->candidate_overlap = overlap;
    }
}

static bool accept_candidate(struct peer_poll *poll)
{
    struct cluster_list list = {0};
    bool has_one = cluster_list_parse(buf_bytes(&poll->candidate), &list) == 0;

    list.cluster_id = poll->candidate_id;
    if (has_one)
        accept_list(poll, &list, buf_bytes(&poll->candidate));
    cluster_list_fini(&list);
    return has_one;
}

static void consider_other_list(struct peer_poll *poll, const struct cluster_list *list)
{
    size_t count = 0;

    if (poll->peers[poll->request.peer].cluster_id != list->cluster_id)
        log_warn("ignoring the member list of %s: it belongs to cluster %" PRIx64
                 ", and this proxy serves cluster %" PRIx64,
                 poll->request.url.text, list->cluster_id, poll->args.pin->cluster_id);
    set_result(poll, list->cluster_id, xasprintf("belongs to cluster %" PRIx64, list->cluster_id));
    for (size_t i = 0; i < poll->urls.count; i++)
        count += poll->peers[i].cluster_id == list->cluster_id;
    if (count * 2 > poll->listed.count ||
        (is_managed(poll) && poll->args.is_outage(poll->args.user)))
        poll->args.on_other_list(poll->args.user, list);
}

static void consider_other_incarnation(struct peer_poll *poll, const struct cluster_list *list)
{
    struct peer *peer = &poll->peers[poll->request.peer];
    CLEANUP(freep) char *why = pin_explain(poll->args.pin, &list->incarnation);

    if (!peer->is_other_incarnation)
        log_warn("ignoring the member list of %s: %s", poll->request.url.text, why);
    set_result(poll, list->cluster_id, xstrdup(pin_cause(poll->args.pin, &list->incarnation)));
    peer->is_other_incarnation = true;
    poll->args.on_other_list(poll->args.user, list);
}

static bool follows_host(struct peer_poll *poll, const struct cluster_list *list)
{
    const struct pin *pin = poll->args.pin;
    const char *url = poll->urls.items[poll->request.peer];
    bool is_own = cluster_list_has(&poll->own, url);

    if (pin->cluster_id == 0 || list->cluster_id == 0 || !list->incarnation.is_known ||
        (list->cluster_id == pin->cluster_id &&
         !incarnations_differ(list->incarnation, pin->incarnation)))
        return false;
    if (!is_own && !(pin->incarnation.number != 0 && list->has_leader &&
                     cluster_list_has(&poll->trusted, url) && has_most_trusted(poll, &list->peers)))
        return false;
    return poll->args.on_host_list(poll->args.user, list, is_own);
}

/* A replaced member keeps a valid key, and the configuration may still list it. */
static bool is_of_rescued_former_member(const struct peer_poll *poll,
                                        const struct cluster_list *list)
{
    const struct pin *pin = poll->args.pin;

    return is_managed(poll) && list->incarnation.number != 0 &&
           (!pin->incarnation.is_known ||
            incarnations_differ(list->incarnation, pin->incarnation)) &&
           !cluster_list_has(&poll->own, poll->urls.items[poll->request.peer]) &&
           member_hosts_lack(poll->args.p->conf, poll->request.url.host);
}

/* A former member's list is stale, or that of wiped hosts, unless it was rescued, or has a leader and
 * the cluster's marks: then all listed members were replaced. In a managed cluster, former members are
 * revoked. */
static bool may_be_of_unlisted_member(const struct peer_poll *poll, const struct cluster_list *list,
                                      uint64_t pinned)
{
    return is_managed(poll) || (list->cluster_id == pinned && list->incarnation.number != 0) ||
           (list->has_leader && pin_has_served(poll->args.pin, &list->incarnation.marks));
}

static void consider_list(struct peer_poll *poll, const struct cluster_list *list)
{
    uint64_t pinned = follows_host(poll, list) ? list->cluster_id : poll->args.pin->cluster_id;

    if (!asks_listed_peer(poll) && !may_be_of_unlisted_member(poll, list, pinned)) {
        set_result(poll, 0, xstrdup("is not in the member list"));
        return;
    }
    if (is_of_rescued_former_member(poll, list)) {
        set_result(poll, 0, xstrdup(PEER_POLL_FORMER_MEMBER_TEXT));
        return;
    }
    if (pinned != 0 && list->cluster_id != 0 && list->cluster_id != pinned) {
        consider_other_list(poll, list);
        return;
    }
    if (incarnations_differ(list->incarnation, poll->args.pin->incarnation)) {
        consider_other_incarnation(poll, list);
        return;
    }
    set_result(poll, list->cluster_id, NULL);
    if (pinned == 0 || (list->incarnation.is_known && !poll->args.pin->incarnation.is_known))
        consider_first_list(poll, list);
    else
        accept_list(poll, list, buf_bytes(&poll->request.response));
}

/* ---- one request ---- */

static void on_data(void *user, struct http_call *call, struct bytes data)
{
    struct peer_poll *poll = user;

    if (poll->request.response.len + data.len <= LIST_BYTES_MAX)
        buf_append_bytes(&poll->request.response, data);
}

static void log_refusal(struct peer_poll *poll, struct bytes why)
{
    if (why.len != 0 && log_pace_every(&poll->refusal_pace, REFUSAL_REMIND_MS,
                                       loop_now_ms(poll->args.p->loop), NULL))
        log_error("the member at %s refuses this standby, which serves only as a proxy: %.*s",
                  poll->request.url.text, (int)why.len, (const char *)why.data);
}

static void on_closed(void *user, struct http_call *call, int error)
{
    struct peer_poll *poll = user;
    struct cluster_list list = {0};

    if (error != 0 || poll->request.has_result)
        return; /* on_disconnected has the cause */
    poll->request.was_reached = true;
    if (http_call_status(call) != 200) {
        set_result(poll, 0,
                   xasprintf("HTTP status %d; is it a peer URL? Is its scheme %s?",
                             http_call_status(call), poll->request.url.scheme));
    } else if (cluster_list_parse(buf_bytes(&poll->request.response), &list) != 0) {
        poll->request.was_reached = false; /* It is starting. */
        set_result(poll, 0, xstrdup("it knows no client URL of a member yet"));
    } else {
        list.cluster_id = cluster_list_id(http_call_header(call, "x-etcd-cluster-id"));
        list.incarnation = incarnation_of_response(call);
        list.has_leader = cluster_list_id(http_call_header(call, "x-conclave-leader")) != 0;
        log_refusal(poll, http_call_header(call, SPARE_REFUSED_HEADER));
        consider_list(poll, &list);
    }
    cluster_list_fini(&list);
    http_client_close(poll->request.client);
}

static void request_over(struct peer_poll *poll, const char *why)
{
    end_request(poll, why);
    if (poll->asked != 0 && (poll->asked < count_to_ask(poll) || poll->candidate.len != 0))
        loop_timer_start(poll->timer, poll->candidate.len != 0 ? 0 : SOON_MS, 0);
}

static void on_disconnected(void *user, struct http_client *client, int error)
{
    struct peer_poll *poll = user;
    CLEANUP(freep) char *why = dial_error(poll->args.p, client, error, &poll->request.url, true);

    poll->request.was_reached |= *http_client_tls_error(client) != '\0' || error == -EPROTO;
    request_over(poll, why);
}

static void on_address(void *user, char *const *addresses, const char *why)
{
    static const struct http_client_handler handler = {.on_disconnected = on_disconnected};
    static const struct http_call_handler call_handler = {.on_data = on_data,
                                                          .on_closed = on_closed};
    struct peer_poll *poll = user;
    struct request *q = &poll->request;
    const struct proxyd_conf *conf = poll->args.p->conf;
    CLEANUP(freep) char *version = xasprintf("%d", CLUSTER_VERSION_MAX);
    const struct http_header offer[] = {
        {BYTES_LIT(SPARE_HEADER), bytes_str(conf->peer_urls)},
        {BYTES_LIT(SPARE_CLUSTER_HEADER), bytes_str(conf->cluster_name)},
        {BYTES_LIT(SPARE_VERSION_HEADER), bytes_str(version)},
    };

    q->lookup = NULL;
    if (addresses != NULL)
        q->client =
            dial(poll->args.p,
                 &(struct dial_args){.url = &q->url,
                                     .address = dial_address(addresses, poll->failed_rounds),
                                     .tls = poll->args.tls,
                                     .is_peer = true,
                                     .handler = &handler,
                                     .user = poll});
    if (q->client == NULL) {
        request_over(poll, addresses != NULL ? strerror(errno) : why);
        return;
    }
    http_call_start(
        q->client,
        &(struct http_call_args){
            .method = BYTES_LIT("GET"),
            .path = BYTES_LIT("/members"),
            .headers = offer,
            .header_count = may_be_promoted(poll) && asks_listed_peer(poll) ? ARRAY_LEN(offer) : 0,
            .handler = &call_handler,
            .user = poll});
}

/* Asks the next peer. The timer is also the deadline of that request. */
static void on_timer(void *user)
{
    struct peer_poll *poll = user;
    struct request *q = &poll->request;
    uint64_t longest_ms = MIN(refresh_ms(poll), (uint64_t)INTERVAL_MS_MAX);
    CLEANUP(freep) char *why = NULL;

    end_request(poll, strerror(ETIMEDOUT));
    poll->asks_soon = false;
    if (poll->asked >= count_to_ask(poll)) {
        if (count_to_ask(poll) == 0 || accept_candidate(poll))
            return;
        poll->asked = 0;
        poll->failed_rounds++;
        poll->has_list = false;
        poll->interval_ms = MIN(poll->interval_ms, (uint64_t)INTERVAL_MS_MIN);
    }
    if (poll->asked == 0)
        update_configured(poll);
    loop_timer_start(poll->timer, MIN(poll->interval_ms, (uint64_t)REQUEST_MS), 0);
    if (poll->asked++ == 0 && poll->has_list)
        poll->interval_ms = MIN(poll->interval_ms * 2, longest_ms);
    q->peer = poll->next++ % count_to_ask(poll);
    if (url_parse(bytes_str(poll->urls.items[q->peer]), &q->url, &why) != 0)
        return;
    q->is_active = true;
    q->lookup = lookup_start(poll->args.p->loop, url_dial_host(&q->url), on_address, poll);
}

void peer_poll_soon(struct peer_poll *poll)
{
    poll->interval_ms = INTERVAL_MS_MIN;
    if (!poll->asks_soon) /* otherwise a series of failures would put the request off for ever */
        loop_timer_start(poll->timer, SOON_MS, 0);
    poll->asks_soon = true;
}

void peer_poll_each_error(const struct peer_poll *poll, peer_poll_cause_cb put, struct buf *out)
{
    for (size_t i = 0; i < poll->urls.count; i++)
        if (poll->peers[i].error != NULL)
            put(out, true, poll->urls.items[i], poll->peers[i].error);
}

bool peer_poll_is_refused(const struct peer_poll *poll)
{
    bool any = false;

    for (size_t i = 0; i < poll->listed.count; i++) {
        if (poll->peers[i].error == NULL)
            return false;
        any |= poll->peers[i].was_reached;
    }
    return any;
}

struct peer_poll *peer_poll_new(const struct peer_poll_args *args, const struct url_list *peers)
{
    struct peer_poll *poll = xcalloc(1, sizeof(*poll));

    poll->args = *args;
    poll->interval_ms = INTERVAL_MS_MIN;
    set_peers(poll, peers);
    update_configured(poll);
    poll->timer = loop_timer_new(args->p->loop, "list of members", on_timer, poll);
    loop_timer_start(poll->timer, 0, 0);
    return poll;
}

void peer_poll_free(struct peer_poll *poll)
{
    if (poll == NULL)
        return;
    end_request(poll, "");
    loop_timer_free(poll->timer);
    forget_peers(poll);
    url_list_fini(&poll->configured);
    url_list_fini(&poll->trusted);
    url_list_fini(&poll->own);
    buf_fini(&poll->candidate);
    free(poll);
}
