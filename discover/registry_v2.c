/*
 * The registry of etcd's discovery protocol: a directory of API 2, at https://discovery.etcd.io/TOKEN or
 * http://host:2379/v2/keys/ANY/TOKEN. The whole URL is the registry's name.
 */
#include "discover/registry.h"

#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#include "discover/fetch.h"
#include "lib/client/v2_json.h"
#include "lib/client/v2_url.h"
#include "lib/conf/settings_mask.h"
#include "lib/util/text/mask.h"
#include "lib/util/xmalloc.h"

enum {
    RESPONSE_S = 10,
    WAIT_S = 60, /* a missed change is noticed after this time */
    KEY_NOT_FOUND = 100,
    KEY_EXISTS = 105,
};

struct url_registry {
    struct fetch *fetch;
    char *url;         /* without a slash at its end */
    const char *shown; /* the same without secrets */
    uint64_t index;    /* of the newest list; 0: a proxy has removed the header */
    bool uncertain;    /* a request may have been applied without a response */
};

/* ---- requests ---- */

/* A gateway that gives up on its upstream may also respond with success and no body. */
static bool is_temporary(const struct fetch_response *response)
{
    return response->status >= 500 || response->status == 408 || response->status == 429 ||
           (response->status / 100 == 2 && response->body.len == 0);
}

/* Returns NULL and *ret_why (free()) after a failure that is worth a retry. */
static json_t *ask_once(struct url_registry *r, const char *url, struct bytes form, char **ret_why)
{
    CLEANUP(fetch_response_fini) struct fetch_response response = {0};
    json_t *json;

    if (!fetch_do(r->fetch, url, form, RESPONSE_S, &response)) {
        *ret_why = xasprintf("%s: %s", r->shown, response.error);
        r->uncertain = r->uncertain || response.was_sent;
        return NULL;
    }
    if (is_temporary(&response)) {
        *ret_why = xasprintf("%s responds with status %ld%s", r->shown, response.status,
                             response.body.len == 0 ? " and no body" : "");
        r->uncertain = true;
        return NULL;
    }
    json = v2_json_parse(buf_bytes(&response.body));
    if (json == NULL)
        discover_fail("discovery: bad discovery endpoint: %s responds with status %ld and no JSON",
                      r->shown, response.status);
    if (response.status / 100 != 2 && v2_json_number(json, "errorCode") == 0)
        discover_fail("discovery: bad discovery endpoint: %s responds with status %ld", r->shown,
                      response.status);
    r->index = response.etcd_index;
    return json;
}

/* A request with a form is a PUT. */
static json_t *ask(struct url_registry *r, const char *below, struct bytes form)
{
    CLEANUP(freep) char *url = xasprintf("%s%s", r->url, below);
    unsigned int attempt = 0;

    for (;;) {
        CLEANUP(freep) char *why = NULL;
        json_t *json = ask_once(r, url, form, &why);

        if (json != NULL)
            return json;
        registry_pause(&attempt, why);
    }
}

NORETURN static void refuse(const json_t *json)
{
    const char *cause = v2_json_text(json, "cause");

    /* A key's path contains the token. */
    discover_fail("discovery: %s (%s)", v2_json_text(json, "message"),
                  *cause == '/' ? "/" MASK : cause);
}

/* ---- the registry ---- */

static char *get_size(void *user)
{
    json_t *json = ask(user, "/_config/size", BYTES_EMPTY);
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
    json_t *json = ask(user, "", BYTES_EMPTY);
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
    json = ask(user, below, buf_bytes(&form));
    error = v2_json_number(json, "errorCode");
    if (error != 0 && error != KEY_EXISTS)
        refuse(json);
    json_decref(json);
    return error == 0 || r->uncertain;
}

/* However a long poll ends, the list is read again, and that request reports any lasting failure. */
static void wait_for_change(void *user)
{
    struct url_registry *r = user;
    CLEANUP(freep)
    char *url = xasprintf("%s?wait=true&recursive=true&waitIndex=%llu", r->url,
                          (unsigned long long)r->index + 1);
    CLEANUP(fetch_response_fini) struct fetch_response response = {0};
    json_t *event = NULL;

    if (r->index != 0 && fetch_do(r->fetch, url, BYTES_EMPTY, WAIT_S, &response))
        event = v2_json_parse(buf_bytes(&response.body));
    /* A service that cannot wait is polled once per second. */
    if (v2_json_number(json_object_get(event, "node"), "modifiedIndex") <= r->index)
        sleep(1);
    json_decref(event);
}

void discover_by_url(const struct discover_conf *conf)
{
    static const struct registry_ops ops = {get_size, list, enter, wait_for_change, false};
    const char *rest = strstr(conf->discovery, "://");
    const char *path = rest != NULL ? strchr(rest + 3, '/') : NULL;
    CLEANUP(freep) char *shown = settings_mask_value("discovery", conf->discovery);
    CLEANUP(freep) char *clean = NULL;
    CLEANUP(freep) char *why = NULL;
    struct url_registry r = {.shown = shown};

    if (path == NULL || path[1] == '\0')
        discover_fail("discovery: \"%s\" is no URL with a token: http://HOST/.../TOKEN", shown);
    clean = v2_url_clean(path);
    r.url = xasprintf("%.*s%s", (int)(path - conf->discovery), conf->discovery, clean);
    r.fetch = fetch_new(r.url, conf->discovery_proxy, &why);
    if (r.fetch == NULL)
        discover_fail("discovery: cannot use %s: %s", shown, why);
    registry_run(conf, conf->discovery, &ops, &r);
    fetch_free(r.fetch);
    free(r.url);
}
