/*
 * The registry of etcd's discovery protocol: a directory of API 2, at https://discovery.etcd.io/TOKEN or
 * http://host:2379/v2/keys/ANY/TOKEN. The whole URL is the registry's name.
 */
#include "discover/registry.h"

#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#include "ctl/v2/v2_http.h"
#include "ctl/v2/v2_json.h"
#include "ctl/v2/v2_url.h"
#include "discover/tunnel.h"
#include "lib/loop/loop.h"
#include "lib/tls/tls.h"
#include "lib/util/xmalloc.h"

#define NS_PER_S UINT64_C(1000000000)

enum {
    CONNECT_S = 5,
    ANSWER_S = 10,
    WAIT_S = 60, /* a missed change is found out after so long */
    KEY_NOT_FOUND = 100,
    KEY_EXISTS = 105,
};

struct url_registry {
    struct v2_http http;
    struct v2_peer peer;
    struct http_endpoint tunnel_proxy; /* of an https:// registry */
    char *base;     /* what stands in front of a path: "", or scheme and host for a proxy */
    char *path;     /* of the registry */
    uint64_t index; /* of the newest list */
    bool uncertain; /* a request may have been executed, and nobody said so */
};

/* ---- requests ---- */

/* NULL: no answer, or not one of API 2: *ret_why (free()). */
static json_t *ask_once(struct url_registry *r, const struct v2_call *call, uint64_t wait_s,
                        char **ret_why)
{
    struct v2_answer answer = {0};
    struct v2_failure failure = {0};
    json_t *json;

    r->http.deadline_ns = loop_clock_ns() + wait_s * NS_PER_S;
    if (v2_http_do(&r->http, &r->peer, call, &answer, &failure) != 0) {
        *ret_why = failure.text;
        r->uncertain = r->uncertain || !failure.connection || failure.over;
        return NULL;
    }
    json = v2_json_parse(buf_bytes(&answer.body));
    if (answer.status >= 500) {
        *ret_why = xasprintf("%s answers with status %d", r->peer.url, answer.status);
        r->uncertain = true;
        json_decref(json);
        json = NULL;
    } else if (json == NULL) {
        discover_fail("discovery: bad discovery endpoint: %s answers with status %d and no JSON",
                      r->peer.url, answer.status);
    }
    r->index = answer.etcd_index;
    v2_answer_fini(&answer);
    return json;
}

static json_t *ask(struct url_registry *r, const char *method, const char *below, struct bytes form)
{
    CLEANUP(freep) char *target = xasprintf("%s%s%s", r->base, r->path, below);
    struct v2_call call = {.method = method, .target = bytes_str(target), .body = form};
    unsigned int attempt = 0;
    json_t *json;

    if (form.len != 0)
        call.content_type = "application/x-www-form-urlencoded";
    for (;;) {
        CLEANUP(freep) char *why = NULL;

        json = ask_once(r, &call, ANSWER_S, &why);
        if (json != NULL)
            return json;
        registry_pause(&attempt, why);
    }
}

NORETURN static void refuse(const json_t *json)
{
    discover_fail("discovery: %s (%s)", v2_json_text(json, "message"), v2_json_text(json, "cause"));
}

/* ---- the registry ---- */

static char *get_size(void *user)
{
    json_t *json = ask(user, "GET", "/_config/size", BYTES_EMPTY);
    uint64_t error = v2_json_number(json, "errorCode");
    const json_t *node = json_object_get(json, "node");
    char *size = NULL;

    if (error != 0 && error != KEY_NOT_FOUND)
        refuse(json);
    if (error == 0)
        size = xstrdup(v2_json_text(node, "value"));
    json_decref(json);
    return size;
}

static void list(void *user, struct registry_list *ret)
{
    json_t *json = ask(user, "GET", "", BYTES_EMPTY);
    const json_t *nodes = json_object_get(json_object_get(json, "node"), "nodes"), *node;
    size_t i;

    if (v2_json_number(json, "errorCode") != 0)
        refuse(json);
    json_array_foreach(nodes, i, node) {
        struct bytes key = v2_json_bytes(node, "key");
        const uint8_t *slash = key.len != 0 ? memrchr(key.data, '/', key.len) : NULL;

        if (slash == NULL || slash[1] == '_' || json_is_true(json_object_get(node, "dir")))
            continue;
        registry_list_add(ret, bytes_of(slash + 1, key.len - (size_t)(slash + 1 - key.data)),
                          v2_json_bytes(node, "value"), v2_json_number(node, "createdIndex"));
    }
    json_decref(json);
}

static bool enter(void *user, const char *id, const char *value)
{
    struct url_registry *r = user;
    CLEANUP(freep) char *below = xasprintf("/%s?prevExist=false", id);
    CLEANUP(buf_fini) struct buf form = BUF_INIT;
    json_t *json;
    uint64_t error;

    v2_url_add_text(&form, "value", value);
    r->uncertain = false;
    json = ask(user, "PUT", below, buf_bytes(&form));
    error = v2_json_number(json, "errorCode");
    if (error != 0 && error != KEY_EXISTS)
        refuse(json);
    json_decref(json);
    return error == 0 || r->uncertain;
}

static void wait_for_change(void *user)
{
    struct url_registry *r = user;
    CLEANUP(freep) char *target = xasprintf("%s%s?wait=true&recursive=true&waitIndex=%llu", r->base,
                                            r->path, (unsigned long long)r->index + 1);
    CLEANUP(freep) char *why = NULL;
    uint64_t began_ns = loop_clock_ns();
    json_t *json =
        ask_once(r, &(struct v2_call){.method = "GET", .target = bytes_str(target)}, WAIT_S, &why);

    json_decref(json);
    if (json == NULL && loop_clock_ns() - began_ns < NS_PER_S)
        sleep(1); /* a server that does not let wait is asked now and then */
}

/* ---- the URL ---- */

static void parse_endpoint(struct http_endpoint *at, const char *text)
{
    CLEANUP(freep) char *why = NULL;

    if (http_endpoint_parse(at, text, &why) != 0)
        discover_fail("discovery: %s", why);
}

static int dial_by_proxy(void *user, const struct http_endpoint *to, char **ret_error)
{
    return tunnel_open(user, to, ret_error);
}

/* As in Go's HTTP client: https:// goes through a tunnel, and for http:// the proxy is asked for
 * whole URLs in the name of their host. */
static void go_by_proxy(struct url_registry *r, const char *proxy)
{
    CLEANUP(freep) char *with_scheme =
        strstr(proxy, "://") != NULL ? xstrdup(proxy) : xasprintf("http://%s", proxy);
    struct http_endpoint target = r->peer.at;

    if (strchr(proxy, '@') != NULL)
        discover_fail("discovery: --discovery-proxy cannot have a user or a password");
    if (target.tls) {
        parse_endpoint(&r->tunnel_proxy, with_scheme);
        if (r->tunnel_proxy.tls || r->tunnel_proxy.local)
            discover_fail("discovery: for an https:// URL, --discovery-proxy must be http://");
        r->http.dial = dial_by_proxy;
        r->http.dial_user = &r->tunnel_proxy;
        return;
    }
    free(r->base);
    r->base = xasprintf("http://%s", target.authority);
    r->peer.at = (struct http_endpoint){0};
    parse_endpoint(&r->peer.at, with_scheme);
    free(r->peer.at.authority);
    r->peer.at.authority = xstrdup(target.authority);
    http_endpoint_fini(&target);
}

void discover_by_url(const struct discover_conf *conf)
{
    static const struct registry_ops ops = {get_size, list, enter, wait_for_change, false};
    const char *rest = strstr(conf->discovery, "://");
    const char *path = rest != NULL ? strchr(rest + 3, '/') : NULL;
    struct url_registry r = {.http = {.connect_ns = CONNECT_S * NS_PER_S},
                             .peer = {.url = conf->discovery},
                             .base = xstrdup("")};
    CLEANUP(freep) char *why = NULL;

    if (path == NULL || path[1] == '\0')
        discover_fail("discovery: \"%s\" is no URL with a token: http://HOST/.../TOKEN",
                      conf->discovery);
    r.path = v2_url_clean(path);
    parse_endpoint(&r.peer.at, conf->discovery);
    if (*conf->discovery_proxy != '\0')
        go_by_proxy(&r, conf->discovery_proxy);
    r.http.loop = loop_new();
    if (r.peer.at.tls &&
        tls_context_new(&(struct tls_args){.role = TLS_CLIENT}, &r.http.tls, &why) != 0)
        discover_fail("discovery: %s", why);
    registry_run(conf, conf->discovery, &ops, &r);
    v2_peer_fini(&r.peer);
    http_endpoint_fini(&r.tunnel_proxy);
    tls_context_free(r.http.tls);
    loop_free(r.http.loop);
    free(r.base);
    free(r.path);
}
