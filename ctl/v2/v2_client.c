/* See v2_client.h. The endpoint that answered last is asked first. */
#include "ctl/v2/v2_client.h"

#include <assert.h>
#include <errno.h>
#include <jansson.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/random.h>
#include "lib/cli/ctl_text.h"
#include "lib/client/v2_url.h"
#include "lib/http/http.h"
#include "lib/http/http_path.h"
#include "lib/loop/loop.h"
#include "lib/util/text/mask.h"
#include "lib/util/xmalloc.h"

struct endpoint {
    char *url;
    char *path;    /* of its own: "", or "/behind/a/proxy" */
    char *refused; /* why nothing can be sent there; NULL: it can */
    struct v2_peer peer;
};

struct v2_client {
    struct v2_http http;
    struct endpoint *endpoints;
    size_t endpoint_count, first;
    char *authorized;
    bool debug;
};

struct v2_client *v2_client_new(struct loop *loop, const struct v2_client_conf *conf)
{
    struct v2_client *client = xcalloc(1, sizeof(*client));

    client->http = (struct v2_http){
        .loop = loop,
        .tls_name = conf->tls_name,
        .connect_ns = conf->connect_ns,
        .headers_ns = conf->headers_ns,
    };
    client->debug = conf->debug;
    if (conf->user != NULL)
        client->http.authorized = client->authorized = v2_http_basic(conf->user, conf->password);
    return client;
}

void v2_client_set_tls(struct v2_client *client, struct tls_context *tls)
{
    client->http.tls = tls;
}

/* ---- endpoints ---- */

static void endpoint_fini(struct endpoint *e)
{
    v2_peer_fini(&e->peer);
    free(e->url);
    free(e->path);
    free(e->refused);
}

static void endpoints_free(struct v2_client *client)
{
    for (size_t i = 0; i < client->endpoint_count; i++)
        endpoint_fini(&client->endpoints[i]);
    free(client->endpoints);
}

void v2_client_free(struct v2_client *client)
{
    endpoints_free(client);
    free(client->authorized);
    free(client);
}

static int endpoint_init(struct endpoint *e, const char *text, char **ret_error)
{
    const char *behind = strstr(text, "://"), *path;
    size_t scheme = behind != NULL ? (size_t)(behind - text) : 0;
    bool local = strncmp(text, "unix", 4) == 0;

    *e = (struct endpoint){.url = xstrdup(text)};
    e->peer.url = e->url;
    if (strncmp(text, "http", 4) != 0 && !local) {
        e->refused = xasprintf("unsupported protocol scheme \"%.*s\"", (int)scheme, text);
        e->path = xstrdup("");
        return 0;
    }
    path = local || behind == NULL ? NULL : strchr(behind + 3, '/');
    e->path = xstrdup(path != NULL ? path : "");
    return http_endpoint_parse(&e->peer.at, text, ret_error);
}

/* Fisher-Yates. A poor source of chance makes a poor order, no more. */
static void shuffle(struct endpoint *endpoints, size_t count)
{
    for (size_t i = count; i > 1; i--) {
        uint32_t chance = 0;
        struct endpoint other;

        if (getrandom(&chance, sizeof(chance), GRND_NONBLOCK) < 0)
            return;
        other = endpoints[chance % i];
        endpoints[chance % i] = endpoints[i - 1];
        endpoints[i - 1] = other;
    }
}

int v2_client_set_endpoints(struct v2_client *client, char *const *endpoints, size_t count,
                            char **ret_error)
{
    struct endpoint *made = xcalloc(count + 1, sizeof(*made));

    for (size_t i = 0; i < count; i++) {
        CLEANUP(freep)
        char *text = strstr(endpoints[i], "://") != NULL ? xstrdup(endpoints[i])
                                                         : xasprintf("http://%s", endpoints[i]);

        if (endpoint_init(&made[i], text, ret_error) == 0)
            continue;
        for (size_t j = 0; j <= i; j++)
            endpoint_fini(&made[j]);
        free(made);
        return -EINVAL;
    }
    endpoints_free(client);
    shuffle(made, count);
    client->endpoints = made;
    client->endpoint_count = count;
    client->first = 0;
    return 0;
}

bool v2_client_has_endpoints(const struct v2_client *client, char *const *endpoints, size_t count)
{
    for (size_t i = 0; i < count; i++) {
        bool found = false;

        for (size_t j = 0; j < client->endpoint_count && !found; j++)
            found = strcmp(client->endpoints[j].url, endpoints[i]) == 0;
        if (!found)
            return false;
    }
    return count == client->endpoint_count;
}

char *v2_client_endpoints(const struct v2_client *client, const char *separator)
{
    struct buf text = BUF_INIT;

    for (size_t i = 0; i < client->endpoint_count; i++)
        buf_appendf(&text, "%s%s", i > 0 ? separator : "", client->endpoints[i].url);
    buf_append_u8(&text, 0);
    return (char *)text.data;
}

void v2_client_set_deadline(struct v2_client *client, uint64_t after_ns)
{
    client->http.deadline_ns = after_ns == UINT64_MAX ? 0 : loop_clock_ns() + after_ns;
}

/* ---- requests ---- */

struct v2_request v2_json_request(const char *method, const char *path, const char *json)
{
    struct v2_request request = {.method = method, .path = path};

    if (json != NULL) {
        request.content_type = "application/json";
        request.body = bytes_str(json);
        request.has_body = true;
    }
    return request;
}

void v2_error_fini(struct v2_error *error)
{
    free(error->text);
    free(error->detail);
    *error = (struct v2_error){0};
}

/* Within a JSON string or a form, the quotes of this field would be escaped. */
static void mask_password(struct bytes body, struct buf *ret)
{
    static const struct bytes field = BYTES_LIT("\"password\":\"");
    const uint8_t *found =
        body.len != 0 ? memmem(body.data, body.len, field.data, field.len) : NULL;
    size_t at = found != NULL ? (size_t)(found - body.data) + field.len : body.len;

    buf_append(ret, body.data, at);
    if (found == NULL)
        return;
    buf_append_bytes(ret, BYTES_LIT(MASK));
    while (at < body.len && body.data[at] != '"')
        at += body.data[at] == '\\' ? 2 : 1;
    if (at < body.len)
        buf_append(ret, body.data + at, body.len - at);
}

static void print_curl(const char *url, const char *target, const struct v2_request *request)
{
    CLEANUP(buf_fini) struct buf masked = BUF_INIT;
    struct buf body = BUF_INIT;

    fprintf(stderr, "cURL Command: curl -X %s %s%s", request->method, url, target);
    if (request->has_body) {
        mask_password(request->body, &masked);
        ctl_text_quote(&body, masked.data, masked.len);
        fprintf(stderr, " -d %.*s", (int)body.len, (const char *)body.data);
    }
    putc('\n', stderr);
    buf_fini(&body);
}

/* "/own/path/v2/keys/a%20b?recursive=true" */
static char *target_of(const struct endpoint *e, const struct v2_request *request)
{
    CLEANUP(freep) char *whole = xasprintf("%s%s", e->path, request->path);
    CLEANUP(freep) char *clean = v2_url_clean(whole);
    size_t len = strlen(clean);
    struct buf target = BUF_INIT;

    if (!request->keeps_slash && len > 1 && clean[len - 1] == '/')
        clean[len - 1] = '\0';
    http_escape_path(&target, bytes_str(clean));
    if (request->query.len > 0) {
        buf_append_u8(&target, '?');
        buf_append_bytes(&target, request->query);
    }
    buf_append_u8(&target, 0);
    return (char *)target.data;
}

static int send_to(struct v2_client *client, struct endpoint *e, const struct v2_request *request,
                   struct v2_answer *ret, struct v2_failure *ret_failure)
{
    struct v2_http http = client->http;
    CLEANUP(freep) char *target = target_of(e, request);
    CLEANUP(freep) char *root = xstrndup(e->url, strlen(e->url) - strlen(e->path));

    if (client->debug)
        print_curl(root, target, request);
    if (e->refused != NULL) {
        ret_failure->text = xstrdup(e->refused);
        return -EIO;
    }
    if (request->waits)
        http.headers_ns = 0;
    return v2_http_do(&http, &e->peer,
                      &(struct v2_call){.method = request->method,
                                        .target = bytes_str(target),
                                        .content_type = request->content_type,
                                        .body = request->body},
                      ret, ret_failure);
}

/* A server that cannot answer for the cluster: another one may. */
static char *server_failure(const struct endpoint *e, const struct v2_answer *answer)
{
    static const char to_tls_port[] = "to an HTTPS server";
    json_auto_t *body = NULL;
    const char *message;

    if (answer->status == 400 && answer->body.len > 0 &&
        memmem(answer->body.data, answer->body.len, to_tls_port, strlen(to_tls_port)) != NULL)
        return xasprintf("client: %s requires TLS, which needs https:// and --ca-file", e->url);
    if (answer->status / 100 != 5)
        return NULL;
    /* A proxy says why it has no member. */
    if (answer->status == 502 || answer->status == 503)
        body = json_loadb((const char *)answer->body.data, answer->body.len, 0, NULL);
    message = json_string_value(json_object_get(body, "message"));
    if (message != NULL && json_object_get(body, "errorCode") == NULL)
        return xasprintf("client: etcd member %s returns server error [%s]: %s", e->url,
                         http_status_text(answer->status), message);
    if (answer->status == 500 || answer->status == 503)
        return xasprintf("client: etcd member %s has no leader", e->url);
    return xasprintf("client: etcd member %s returns server error [%s]", e->url,
                     http_status_text(answer->status));
}

static void cluster_error(struct v2_error *ret, struct buf *text, struct buf *detail)
{
    buf_append_u8(text, 0);
    buf_append_u8(detail, 0);
    ret->text = xasprintf("client: etcd cluster is unavailable or misconfigured%s",
                          (const char *)text->data);
    ret->detail = (char *)detail->data;
    buf_fini(text);
}

int v2_client_ask(struct v2_client *client, const struct v2_request *request, struct v2_answer *ret,
                  struct v2_error *ret_error)
{
    struct buf text = BUF_INIT, detail = BUF_INIT;
    bool connection = true;

    assert(client->endpoint_count > 0);
    for (size_t i = 0; i < client->endpoint_count; i++) {
        size_t at = (client->first + i) % client->endpoint_count;
        struct endpoint *e = &client->endpoints[at];
        struct v2_failure failure = {0};

        if (send_to(client, e, request, ret, &failure) == 0) {
            failure.text = request->any ? NULL : server_failure(e, ret);
            if (failure.text == NULL) {
                client->first = at;
                buf_fini(&text);
                buf_fini(&detail);
                return 0;
            }
            v2_answer_fini(ret);
        }
        if (failure.over || request->once) {
            *ret_error = (struct v2_error){.text = failure.text, .connection = failure.connection};
            buf_fini(&text);
            buf_fini(&detail);
            return -EIO;
        }
        buf_appendf(&text, "; error #%zu: %s\n", i, failure.text);
        buf_appendf(&detail, "error #%zu: %s\n", i, failure.text);
        connection = connection && failure.connection;
        free(failure.text);
    }
    cluster_error(ret_error, &text, &detail);
    ret_error->connection = connection;
    return -EIO;
}
