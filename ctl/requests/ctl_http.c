/* See ctl_http.h. */
#include "ctl/requests/ctl_http.h"

#include <ctype.h>
#include <stdlib.h>
#include "lib/client/v2_http.h"
#include "lib/loop/loop.h"
#include "lib/util/xmalloc.h"

enum { BODY_BYTES_MAX = 16 << 20 };

static bool get_from(struct ctl *c, const char *endpoint, const char *path,
                     const char *authorization, struct v2_answer *ret)
{
    CLEANUP(v2_peer_fini) struct v2_peer peer = {.url = endpoint};
    const struct v2_call call = {.method = "GET", .target = bytes_str(path)};
    struct v2_http http = {.loop = c->loop,
                           .authorized = authorization,
                           .tls = c->tls,
                           .tls_name = c->tls_name,
                           .connect_ns = c->dial_ns,
                           .deadline_ns = loop_clock_ns() + c->command_ns,
                           .answer_bytes_max = BODY_BYTES_MAX};
    struct v2_failure failure = {0};
    bool has_response = false;

    if (http_endpoint_parse(&peer.at, endpoint, &failure.text) == 0 &&
        (!peer.at.tls || c->tls != NULL)) {
        peer.at.tls = peer.at.tls || (c->tls != NULL && !peer.at.plain);
        has_response = v2_http_do(&http, &peer, &call, ret, &failure) == 0;
    }
    free(failure.text);
    return has_response;
}

char *ctl_http_authorization(const struct ctl *c)
{
    const char *token = ctl_args_string(c->args, "auth-jwt-token");

    if (c->user != NULL)
        return v2_http_basic(c->user, c->password);
    return *token != '\0' ? xstrdup(token) : NULL;
}

static void get(struct ctl *c, const char *path, const char *authorization, struct v2_answer *ret)
{
    for (size_t i = 0; i < c->endpoint_count; i++)
        if (get_from(c, c->endpoints[i], path, authorization, ret))
            break;
    buf_append_u8(&ret->body, 0);
}

char *ctl_http_get(struct ctl *c, const char *path, const char *authorization)
{
    CLEANUP(v2_answer_fini) struct v2_answer response = {0};

    get(c, path, authorization, &response);
    return response.status == 200 ? (char *)TAKE(response.body.data) : NULL;
}

char *ctl_http_get_at(struct ctl *c, const char *url, const char *path)
{
    CLEANUP(v2_answer_fini) struct v2_answer response = {0};

    if (!get_from(c, url, path, NULL, &response) || response.status != 200)
        return NULL;
    buf_append_u8(&response.body, 0);
    return (char *)TAKE(response.body.data);
}

int64_t ctl_http_metric(const char *metrics, const char *name, int64_t otherwise)
{
    CLEANUP(freep) char *start = xasprintf("\n%s ", name);
    const char *line = metrics != NULL ? strstr(metrics, start) : NULL;
    double value = line != NULL ? strtod(line + strlen(start), NULL) : 0;

    return line == NULL ? otherwise : value >= 0 && value < 1e18 ? (int64_t)value : -1;
}

void ctl_http_warn_of_v2(struct ctl *c, struct key_range range)
{
    CLEANUP(buf_fini) struct buf path = BUF_INIT;
    CLEANUP(v2_answer_fini) struct v2_answer response = {0};
    const uint8_t *key = range.key.data;

    buf_appendf(&path, "/v2/keys/");
    for (size_t i = key[0] == '/'; i < range.key.len && key[i] != 0; i++)
        buf_appendf(&path, isalnum(key[i]) || key[i] == '/' ? "%c" : "%%%02X", key[i]);
    buf_append_u8(&path, 0);
    get(c, (const char *)path.data, NULL, &response);
    if (response.status == 401)
        fputs("Warning: the v2 API needs its own login, so it was not checked for this key. This "
              "command does not cover v2 keys.\n",
              stderr);
    /* The root always exists, but has no name. */
    if (response.status == 200 && strstr((const char *)response.body.data, "\"key\":") != NULL)
        fputs("Warning: this key exists in the v2 API, which this command does not cover. Read it "
              "with ETCDCTL_API=2, or export it in the console.\n",
              stderr);
}
