/* See visit.h. */
#include "lib/survey/visit.h"

#include <string.h>
#include "lib/api/errors.h"
#include "lib/etcd/rpc.pb-c.h"
#include "lib/grpc/grpc_channel.h"
#include "lib/proto/outcome.h"

enum { NS_PER_MS = 1000000 };

/* etcd answers a missing user and a wrong password with InvalidArgument. */
static bool is_denied(const struct grpc_error *e)
{
    return e->code == GRPC_PERMISSION_DENIED || e->code == GRPC_UNAUTHENTICATED ||
           (e->code == GRPC_INVALID_ARGUMENT && grpc_outcome_of_text(bytes_str(e->message)) >= 0);
}

/* gRPC would retry until its deadline, and then hide the reason. */
static bool is_hopeless(const struct contact *c)
{
    return c->reach != REACH_RESPONDS && c->refusal != REFUSAL_PROTOCOL;
}

static void answer_free(void *answer)
{
    if (answer != NULL)
        protobuf_c_message_free_unpacked(answer, NULL);
}

/* Returns the response, or NULL and *error. */
static void *ask(const struct visit *v, struct grpc_channel *channel,
                 const struct etcd_method *method, const void *request, struct grpc_error *error)
{
    ProtobufCMessage *answer = NULL;

    if (channel != NULL)
        (void)grpc_channel_unary(channel, method, request, v->access.timeout_ms * NS_PER_MS,
                                 &answer, error);
    return answer;
}

static bool read_key(const struct visit *v, struct grpc_channel *channel, bool is_serializable,
                     struct grpc_error *error)
{
    static uint8_t key[] = "health";
    Etcdserverpb__RangeRequest range = ETCDSERVERPB__RANGE_REQUEST__INIT;
    void *answer;

    range.key = (ProtobufCBinaryData){sizeof(key) - 1, key};
    range.serializable = is_serializable;
    answer = ask(v, channel, &etcd_method_range, &range, error);
    if (answer == NULL)
        return false;
    answer_free(answer);
    return true;
}

/* Such a member would refuse Status and MemberList, and log a warning about an old client. */
static bool misses_a_user(const struct visit *v, struct grpc_channel *channel,
                          const struct facts *facts)
{
    CLEANUP(grpc_error_fini) struct grpc_error error = {0};

    return channel != NULL && fact_is(facts, M_AUTH_ENABLED) &&
           strcmp(facts_setting(facts, "auth-open-cluster-info").text, "false") == 0 &&
           !read_key(v, channel, true, &error) &&
           grpc_outcome_of_text(bytes_str(error.message)) == OUT_USER_EMPTY;
}

/* A login needs a quorum, so a failed one falls back to a channel without a user. */
static struct grpc_channel *connect_to(struct visit *v, const char *url, struct grpc_error *error)
{
    struct grpc_channel *channel = v->connect(v->user, url, true, error);

    if (channel != NULL || v->access.authorization == NULL)
        return channel;
    if (!v->is_login_denied)
        v->login_error =
            pool_printf(&v->checkup->survey->pool, "no login at %s: %s", url, error->message);
    v->is_login_denied = v->is_login_denied || is_denied(error);
    grpc_error_fini(error);
    return v->connect(v->user, url, false, error);
}

static bool get(const struct visit *v, const char *url, const char *path, bool logs_in,
                struct reply *ret)
{
    struct request_args args = v->access;

    args.url = url;
    args.path = path;
    args.authorization = logs_in ? args.authorization : NULL;
    return request_send(&args, ret);
}

/* ---- the endpoints ---- */

static void list_members(struct visit *v, struct grpc_channel *channel)
{
    Etcdserverpb__MemberListRequest request = ETCDSERVERPB__MEMBER_LIST_REQUEST__INIT;
    CLEANUP(grpc_error_fini) struct grpc_error error = {0};
    Etcdserverpb__MemberListResponse *list =
        ask(v, channel, &etcd_method_member_list, &request, &error);
    struct arena *pool = &v->checkup->survey->pool;

    for (size_t i = 0; list != NULL && i < list->n_members; i++) {
        const Etcdserverpb__Member *m = list->members[i];
        struct listed *listed = POOL_PUSH(pool, v->members.members, v->members.count);

        *listed = (struct listed){
            .id = m->id, .name = pool_printf(pool, "%s", m->name), .is_learner = m->islearner};
        FOR_EACH(url, m->peerurls, m->n_peerurls)
            texts_add(pool, &listed->peer_urls, *url);
        FOR_EACH(url, m->clienturls, m->n_clienturls)
            texts_add(pool, &listed->client_urls, *url);
    }
    answer_free(list);
}

/* The v3 list needs a login, which needs a quorum. The v2 list needs at most a password. */
static void list_v2_members(struct visit *v, const char *url)
{
    CLEANUP(reply_fini) struct reply r = {0};

    if (get(v, url, "/v2/members", true, &r))
        view_read_etcd_list(&v->checkup->survey->pool, &v->members, r.text);
}

static void enter(struct visit *v, const char *url)
{
    CLEANUP(grpc_error_fini) struct grpc_error error = {0};
    CLEANUP(reply_fini) struct reply knock = {0};
    bool needs_list = v->checkup->host == NULL; /* A host has made its survey already. */
    struct grpc_channel *channel;
    bool has_read;

    if (!get(v, url, FACTS_PATH, false, &knock) && is_hopeless(&knock.contact)) {
        v->read_error = pool_printf(&v->checkup->survey->pool, "%s", knock.contact.why);
        return;
    }
    if (knock.error_text != NULL && strstr(knock.error_text, "to an HTTPS server") != NULL) {
        v->read_error = "the server requires TLS, which needs https:// and its CA certificate";
        return;
    }
    channel = connect_to(v, url, &error);
    has_read = read_key(v, channel, false, &error);
    if (needs_list && v->members.count == 0 &&
        !misses_a_user(v, channel, &(struct facts){.page = knock.text}))
        list_members(v, channel);
    if (needs_list && v->members.count == 0)
        list_v2_members(v, url);
    /* Permissions are checked after the read index, so a denial proves the quorum too. */
    if (has_read || (channel != NULL && is_denied(&error)))
        v->channel = TAKE(channel);
    else
        v->read_error = pool_printf(&v->checkup->survey->pool, "%s", error.message);
    if (channel != NULL)
        grpc_channel_free(channel);
}

void visit_endpoints(struct visit *v)
{
    v->read_error = "none is known";
    for (size_t i = 0; i < v->endpoints.count && v->channel == NULL; i++)
        enter(v, v->endpoints.items[i]);
}

/* ---- the members ---- */

static void visit_member(struct visit *v, struct survey_member *m)
{
    Etcdserverpb__StatusRequest request = ETCDSERVERPB__STATUS_REQUEST__INIT;
    CLEANUP(grpc_error_fini) struct grpc_error error = {0};
    const struct source *at = m->ports[PORT_CLIENT];
    struct arena *pool = &v->checkup->survey->pool;
    Etcdserverpb__StatusResponse *status;
    struct grpc_channel *channel;

    if (at == NULL || is_hopeless(&at->contact) || m->is_displaced ||
        fact(m->facts, M_HAS_LEADER) == 0)
        return;
    channel = connect_to(v, at->url, &error);
    if (misses_a_user(v, channel, m->facts)) {
        grpc_channel_free(channel);
        return;
    }
    status = ask(v, channel, &etcd_method_status, &request, &error);
    if (channel != NULL)
        grpc_channel_free(channel);
    if (status == NULL && !is_denied(&error))
        m->rpc_error = at->page == NULL ? at->contact.why : pool_printf(pool, "%s", error.message);
    m->is_displaced = status != NULL && m->id != 0 && status->header != NULL &&
                      status->header->member_id != m->id;
    m->has_status = status != NULL && !m->is_displaced;
    for (size_t i = 0; m->has_status && i < status->n_errors && m->alarm == NULL; i++)
        if (strstr(status->errors[i], "alarm") != NULL)
            m->alarm = pool_printf(pool, "%s", status->errors[i]);
    answer_free(status);
}

void visit_members(struct visit *v)
{
    static const struct listed unlisted = {.name = ""};
    struct checkup *d = v->checkup;

    d->visit = v;
    d->members = d->survey->members;
    d->member_count = d->survey->member_count;
    for (size_t i = 0; i < v->endpoints.count && d->survey->member_count == 0; i++) {
        const struct source *s = survey_find_source(d->survey, v->endpoints.items[i]);

        if (s != NULL)
            *POOL_PUSH(&d->survey->pool, d->members, d->member_count) = (struct survey_member){
                .listed = &unlisted, .name = s->url, .facts = s->page, .ports[PORT_CLIENT] = s};
    }
    FOR_EACH(m, d->members, d->member_count)
        visit_member(v, m);
}

void visit_fini(struct visit *v)
{
    if (v->channel != NULL)
        grpc_channel_free(v->channel);
}
