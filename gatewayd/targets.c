/* See targets.h. */
#include "gatewayd/targets.h"

#include <jansson.h>
#include <stdlib.h>
#include <string.h>
#include "gatewayd/backend/backend.h"
#include "gatewayd/gatewayd.h"
#include "lib/http/http_server.h"
#include "lib/http/http_steer.h"
#include "lib/loop/loop.h"
#include "lib/proto/outcome.h"
#include "lib/util/net/url.h"
#include "lib/util/xmalloc.h"

enum { REFRESH_MS = 5000, ADDRESS_BYTES = 64 };

struct targets {
    struct gatewayd *gw;
    struct backend_call call;
    struct loop_timer *timer;
    struct url_list own;
    json_t *view; /* raftd's last one that had members */
};

static void on_view(struct backend_call *call, int outcome, struct bytes part, uint64_t total_bytes)
{
    struct targets *t = CONTAINER_OF(call, struct targets, call);
    json_auto_t *view =
        outcome == OUT_OK ? json_loadb((const char *)part.data, part.len, 0, NULL) : NULL;

    if (json_array_size(json_object_get(view, "members")) == 0)
        return;
    json_decref(t->view);
    t->view = json_incref(view);
}

void targets_refresh(struct targets *t)
{
    if (!backend_call_active(&t->call))
        backend_raft_view(t->gw->backend, &t->call);
}

static void on_timer(void *user)
{
    targets_refresh(user);
}

static bool has_authority(const char *url, const char *authority)
{
    const char *host = url != NULL ? strstr(url, "://") : NULL;

    return host != NULL && strcasecmp(host + strlen("://"), authority) == 0;
}

static bool is_own(const struct targets *t, const char *authority)
{
    for (size_t i = 0; i < t->own.count; i++)
        if (has_authority(t->own.items[i], authority))
            return true;
    return false;
}

static bool advertises(const json_t *member, const char *authority)
{
    const json_t *urls = json_object_get(member, "client_urls");

    for (size_t i = 0; i < json_array_size(urls); i++)
        if (has_authority(json_string_value(json_array_get(urls, i)), authority))
            return true;
    return false;
}

static size_t count_advertisers(const struct targets *t, const char *authority)
{
    const json_t *members = json_object_get(t->view, "members");
    size_t count = is_own(t, authority);

    for (size_t i = 0; i < json_array_size(members); i++) {
        const json_t *member = json_array_get(members, i);

        count += !json_equal(json_object_get(member, "id"), json_object_get(t->view, "id")) &&
                 advertises(member, authority);
    }
    return count;
}

static bool is_localhost(const char *authority, const char *port)
{
    size_t len = strlen("localhost");

    return strncmp(authority, "localhost", len) == 0 &&
           (authority[len] == '\0' || strcmp(authority + len, port) == 0);
}

size_t targets_member_count(const struct targets *t)
{
    return json_array_size(json_object_get(t->view, "members"));
}

static bool is_only_member(const struct targets *t)
{
    return targets_member_count(t) == 1 && !backend_status(t->gw->backend)->has_others;
}

enum target targets_classify(const struct targets *t, const struct http_req *req)
{
    struct bytes given = http_req_authority(req);
    char local[ADDRESS_BYTES];
    CLEANUP(freep) char *authority = NULL;
    const char *port;

    http_req_local_address(req, local, sizeof(local));
    port = strrchr(local, ':');
    if (given.len == 0 || port == NULL || is_only_member(t))
        return TARGET_MEMBER;
    authority = xstrndup((const char *)given.data, given.len);
    if (strcmp(authority, local) == 0 || is_localhost(authority, port) ||
        count_advertisers(t, authority) == 1)
        return TARGET_MEMBER;
    return *authority == '[' || authority[strspn(authority, "0123456789.:,")] == '\0'
               ? TARGET_SHARED_ADDRESS
               : TARGET_SHARED_NAME;
}

bool targets_is_advertised(const struct targets *t, const struct http_req *req)
{
    struct bytes scheme = http_req_scheme(req), authority = http_req_authority(req);
    CLEANUP(freep) char *url = xasprintf("%.*s://%.*s", (int)scheme.len, (const char *)scheme.data,
                                         (int)authority.len, (const char *)authority.data);

    for (size_t i = 0; i < t->own.count; i++)
        if (strcasecmp(t->own.items[i], url) == 0)
            return true;
    return false;
}

struct targets *targets_new(struct gatewayd *gw)
{
    struct targets *t = xcalloc(1, sizeof(*t));

    t->gw = gw;
    t->call.done = on_view;
    url_list_split(bytes_str(gw->conf->server.advertise_client_urls), &t->own);
    t->timer = loop_timer_new(gw->loop, "client URLs", on_timer, t);
    loop_timer_start_chore(t->timer, REFRESH_MS);
    return t;
}

void targets_free(struct targets *t)
{
    if (t == NULL)
        return;
    backend_cancel(t->gw->backend, &t->call);
    loop_timer_free(t->timer);
    url_list_fini(&t->own);
    json_decref(t->view);
    free(t);
}
