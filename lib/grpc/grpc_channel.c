/*
 * See grpc_channel.h. An endpoint is idle, connecting or up; one that failed, or took the connection
 * and ended it without a word, is tried again after a pause that doubles. Calls that have no
 * connection wait in `waiting` and start when one is up. Each call (grpc_rpc.c) owns its framed
 * requests until it is answered, so that it can be sent again.
 */
#include "lib/grpc/grpc_channel_internal.h"

#include <errno.h>
#include <stdlib.h>
#include <string.h>
#include "lib/http/http_client.h"
#include "lib/http/http_endpoint.h"
#include "lib/loop/loop.h"
#include "lib/util/text/go_text.h"
#include "lib/util/containers/list.h"
#include "lib/util/macros.h"
#include "lib/util/net/network.h"
#include "lib/util/xmalloc.h"

enum {
    PAUSE_MS_MAX = 3000,
    ADDRESS_MS = 1000, /* for TCP, while a name has further addresses; it grows with the pause */
    OUTAGE_MARGIN_MS = 500, /* after dial_ms, so that an attempt has failed and has a cause */
    OUTAGE_CHECK_MS = 1000,
    OUTAGE_REPEAT_MS = 30000,
};

/* ---- errors ---- */

char *grpc_error_text(int code, const char *message)
{
    if (strncmp(message, "etcdserver: ", 12) == 0)
        return xstrdup(message);
    if (code == GRPC_DEADLINE_EXCEEDED)
        return xstrdup("context deadline exceeded");
    if (code == GRPC_CANCELED)
        return xstrdup("context canceled");
    return xasprintf("rpc error: code = %s desc = %s", grpc_code_name(code), message);
}

void grpc_error_fini(struct grpc_error *e)
{
    free(e->message);
    *e = (struct grpc_error){0};
}

/* ---- outages ---- */

/* A TLS port hangs up on HTTP/2 in plain text, and does not say why. */
const char *grpc_endpoint_tls_hint(const struct endpoint *e)
{
    return e->up && !e->is_ready && !e->at.tls && !e->at.local
               ? "; the server may require TLS, which needs https:// and its CA certificate"
               : "";
}

/* etcd's client tunnels through that proxy to all hosts but its own. */
static bool is_meant_for_http_proxy(const struct endpoint *e)
{
    const char *lower = getenv("https_proxy"), *upper = getenv("HTTPS_PROXY");
    struct network address;

    return ((lower != NULL && *lower != '\0') || (upper != NULL && *upper != '\0')) &&
           !e->at.local && strcmp(e->at.host, "localhost") != 0 &&
           !(network_parse_address(bytes_str(e->at.host), &address) &&
             network_is_loopback(&address));
}

void grpc_endpoint_report(const struct endpoint *e, const char *why)
{
    CLEANUP(freep) char *text = xasprintf(
        "%s%s", why,
        !e->is_ready && is_meant_for_http_proxy(e) ? "; https_proxy is set, but is not used" : "");

    if (e->channel->on_unreachable != NULL)
        e->channel->on_unreachable(e->at.text, text);
}

bool grpc_channel_report_outage(const struct grpc_channel *channel)
{
    for (size_t i = 0; i < channel->endpoint_count; i++)
        if (channel->endpoints[i].is_ready && channel->endpoints[i].refusal == NULL)
            return false;
    for (size_t i = 0; i < channel->endpoint_count; i++) {
        const struct endpoint *e = &channel->endpoints[i];

        grpc_endpoint_report(e, e->is_ready        ? e->refusal
                                : e->error != NULL ? e->error
                                                   : "no response in time");
    }
    return true;
}

static void on_outage(void *user)
{
    struct grpc_channel *channel = user;

    loop_timer_start(channel->outage,
                     grpc_channel_report_outage(channel) ? OUTAGE_REPEAT_MS : OUTAGE_CHECK_MS, 0);
}

void grpc_channel_expect_response(struct grpc_channel *channel)
{
    if (channel->on_unreachable != NULL && !loop_timer_active(channel->outage))
        loop_timer_start(channel->outage, channel->dial_ms + OUTAGE_MARGIN_MS, 0);
}

/* ---- endpoints ---- */

static void endpoint_resolve(struct endpoint *e)
{
    CLEANUP(freep) char *why = http_endpoint_resolve(&e->at);

    if (why == NULL)
        return;
    free(e->error);
    e->error =
        xasprintf("connection error: desc = \"transport: Error while dialing: dial tcp: %s\"", why);
}

static void endpoint_connect(void *user);

static void endpoint_pause(struct endpoint *e)
{
    loop_timer_start(e->timer, e->pause_ms, 0);
    e->pause_ms = MIN(e->pause_ms * 2, (uint64_t)PAUSE_MS_MAX);
}

static void on_connected(void *user, struct http_client *http)
{
    struct endpoint *e = user;

    loop_timer_stop(e->timer);
    e->up = true;
    e->answers = false;
    grpc_calls_start(e->channel);
}

static void on_settings(void *user, struct http_client *http)
{
    struct endpoint *e = user;

    e->is_ready = true;
    free(TAKE(e->error));
    free(TAKE(e->refusal));
    grpc_calls_start(e->channel);
}

/* Streams can keep such a connection open for long, so new calls get another. */
static void on_goaway(void *user, struct http_client *http)
{
    struct endpoint *e = user;

    if (e->former != NULL || !e->answers)
        return;
    e->former = TAKE(e->http);
    e->up = e->is_ready = false;
    endpoint_pause(e);
}

static void on_disconnected(void *user, struct http_client *http, int error)
{
    struct endpoint *e = user;
    bool was_up = e->up, worked = e->up && e->answers;

    if (http == e->former) {
        http_client_free(TAKE(e->former));
        return;
    }
    if (!worked) {
        const char *tls_error = http_client_tls_error(http);
        CLEANUP(freep) char *why = go_text_errno(error < 0 ? -error : ECONNRESET);
        CLEANUP(freep) char *target = http_endpoint_target(&e->at);

        free(e->error);
        if (tls_error != NULL && tls_error[0] != '\0')
            e->error = xasprintf("connection error: desc = \"transport: authentication handshake "
                                 "failed: %s\"",
                                 tls_error);
        else if (was_up) /* with TLS 1.3 that is how a refused certificate looks */
            e->error = xasprintf("connection error: desc = \"error reading server preface: %s\"%s",
                                 error == 0 ? "EOF" : why,
                                 error != -ETIMEDOUT ? grpc_endpoint_tls_hint(e) : "");
        else
            e->error = xasprintf("connection error: desc = \"transport: Error while dialing: dial "
                                 "%s: connect: %s\"",
                                 target, why);
    }
    if (!worked || error == -ETIMEDOUT) /* A host that is frozen still accepts connections. */
        e->at.address_next++;
    e->up = e->is_ready = false;
    e->http = NULL;
    http_client_free(http);
    if (worked || e->at.address_next < e->at.address_count)
        loop_timer_start(e->timer, 0, 0);
    else
        endpoint_pause(e);
}

static void endpoint_connect(void *user)
{
    static const struct http_client_handler handler = {.on_connected = on_connected,
                                                       .on_disconnected = on_disconnected};
    struct endpoint *e = user;
    struct grpc_channel *channel = e->channel;

    if (e->http != NULL) {
        if (http_client_was_accepted(e->http))
            return;
        http_client_free(TAKE(e->http));
        e->at.address_next++;
    }
    if (e->at.address_next >= e->at.address_count)
        endpoint_resolve(e);
    for (; e->at.address_next < e->at.address_count; e->at.address_next++) {
        CLEANUP(freep) char *target = NULL;
        struct http_client_options options = {
            .version = HTTP_VERSION_2,
            .connect_ms_max = channel->dial_ms,
            .on_goaway = on_goaway,
            .on_settings = on_settings,
            .authority = e->at.authority,
            .keepalive_ms = channel->keepalive_ms,
            .keepalive_timeout_ms = channel->keepalive_timeout_ms,
            .tls = e->at.tls ? channel->tls : NULL,
            .tls_name = channel->tls_name != NULL ? channel->tls_name
                        : e->at.local             ? "localhost"
                                                  : e->at.host,
        };

        e->http = http_client_connect(channel->loop, e->at.addresses[e->at.address_next],
                                      e->at.port, &options, &handler, e);
        if (e->http != NULL && e->at.address_next + 1 < e->at.address_count)
            loop_timer_start(e->timer, ADDRESS_MS - PAUSE_MS_MIN + e->pause_ms, 0);
        if (e->http != NULL)
            return;
        target = http_endpoint_target(&e->at);
        free(e->error);
        e->error = xasprintf("connection error: desc = \"transport: Error while dialing: dial "
                             "%s: %s\"",
                             target, strerror(errno));
    }
    endpoint_pause(e);
}

struct grpc_channel *grpc_channel_new(struct loop *loop, const struct grpc_channel_conf *conf,
                                      char **ret_error)
{
    struct grpc_channel *channel = xcalloc(1, sizeof(*channel));

    channel->loop = loop;
    channel->tls = conf->tls;
    channel->tls_name = conf->tls_name != NULL ? xstrdup(conf->tls_name) : NULL;
    channel->dial_ms = conf->dial_ms;
    channel->keepalive_ms = conf->keepalive_ms;
    channel->keepalive_timeout_ms = conf->keepalive_timeout_ms;
    channel->user_agent = conf->user_agent;
    channel->on_unreachable = conf->on_unreachable;
    channel->outage = loop_timer_new(loop, "outage", on_outage, channel);
    channel->request_bytes_max =
        conf->request_bytes_max != 0 ? conf->request_bytes_max : GRPC_REQUEST_BYTES_DEFAULT;
    channel->answer_bytes_max =
        MIN(conf->answer_bytes_max != 0 ? conf->answer_bytes_max : (uint64_t)INT32_MAX, UINT32_MAX);
    grpc_channel_set_token(channel, conf->token);
    list_init(&channel->waiting);
    list_init(&channel->started);
    list_init(&channel->renewal);
    channel->endpoints = xcalloc(conf->endpoint_count, sizeof(channel->endpoints[0]));
    for (size_t i = 0; i < conf->endpoint_count; i++) {
        struct endpoint *e = &channel->endpoints[i];

        channel->endpoint_count++;
        e->channel = channel;
        e->pause_ms = PAUSE_MS_MIN;
        e->timer = loop_timer_new(loop, "endpoint", endpoint_connect, e);
        if (http_endpoint_parse(&e->at, conf->endpoints[i], ret_error) != 0) {
            grpc_channel_free(channel);
            return NULL;
        }
        if (channel->tls != NULL && !e->at.plain)
            e->at.tls = true; /* certificates were given and the endpoint does not say otherwise */
    }
    return channel;
}

void grpc_channel_free(struct grpc_channel *channel)
{
    if (channel == NULL)
        return;
    for (struct list *lists[] = {&channel->waiting, &channel->started, &channel->renewal},
                     **l = lists;
         l < lists + 3; l++)
        while (!list_empty(*l))
            grpc_call_destroy(LIST_ENTRY((*l)->next, struct grpc_rpc, link));
    for (size_t i = 0; i < channel->endpoint_count; i++) {
        struct endpoint *e = &channel->endpoints[i];

        http_client_free(e->http);
        http_client_free(e->former);
        loop_timer_free(e->timer);
        http_endpoint_fini(&e->at);
        free(e->error);
        free(e->refusal);
    }
    free(channel->endpoints);
    free(channel->tls_name);
    loop_timer_free(channel->outage);
    free(channel->token);
    free(channel->user);
    free(channel->password);
    free(channel);
}

void grpc_channel_set_token(struct grpc_channel *channel, const char *token)
{
    free(channel->token);
    channel->token = token != NULL && *token != '\0' ? xstrdup(token) : NULL;
}

bool grpc_channel_has_token(const struct grpc_channel *channel)
{
    return channel->token != NULL;
}

void grpc_channel_set_user(struct grpc_channel *channel, const char *name, const char *password)
{
    free(channel->user);
    free(channel->password);
    channel->user = xstrdup(name);
    channel->password = xstrdup(password);
}

/* The next endpoint that is up; starts connecting those that are idle. If there is a choice, it must
 * have sent its SETTINGS, which a member that hangs or takes no connections does not. */
struct endpoint *grpc_endpoint_pick(struct grpc_channel *channel)
{
    for (size_t i = 0; i < channel->endpoint_count; i++) {
        struct endpoint *e = &channel->endpoints[i];

        if (e->http == NULL && !loop_timer_active(e->timer))
            endpoint_connect(e);
    }
    for (size_t i = 0; i < channel->endpoint_count; i++) {
        struct endpoint *e = &channel->endpoints[(channel->next + i) % channel->endpoint_count];

        if (e->up && http_client_connected(e->http) && http_client_accepts_calls(e->http) &&
            (e->is_ready || channel->endpoint_count == 1)) {
            channel->next = (size_t)(e - channel->endpoints) + 1;
            return e;
        }
    }
    return NULL;
}
