/*
 * The registry of etcd 3.6's discovery: keys of API 3 in a cluster that is there already.
 *
 *   /_etcd/registry/TOKEN/_config/size     how many members there will be
 *   /_etcd/registry/TOKEN/members/ID       "name=url,name=url"
 */
#include "discover/registry.h"

#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#include "lib/client/ctl_secure.h"
#include "lib/grpc/grpc_channel.h"
#include "lib/loop/loop.h"
#include "lib/etcd/rpc.pb-c.h"
#include "lib/tls/tls.h"
#include "lib/util/xmalloc.h"

enum { NS_PER_MS = 1000000, POLL_S = 1 };

struct key_registry {
    struct loop *loop;
    struct grpc_channel *client;
    uint64_t request_ns;
    char *members; /* "/_etcd/registry/TOKEN/members/" */
    char *size;
};

static ProtobufCBinaryData data_of(const char *text)
{
    return (ProtobufCBinaryData){strlen(text), (uint8_t *)(uintptr_t)text};
}

/* Tries again for as long as nobody is there; anything else is said once. */
static void *ask(struct key_registry *r, const struct etcd_method *method,
                 const ProtobufCMessage *request)
{
    unsigned int attempt = 0;
    ProtobufCMessage *answer;

    for (;;) {
        struct grpc_error error = {0};
        int code = grpc_channel_unary(r->client, method, request, r->request_ns, &answer, &error);

        if (code == 0)
            return answer;
        if (code != GRPC_UNAVAILABLE && code != GRPC_DEADLINE_EXCEEDED && code != GRPC_UNKNOWN)
            discover_fail("discovery: %s", error.message);
        registry_pause(&attempt, error.message);
        grpc_error_fini(&error);
    }
}

static char *get_size(void *user)
{
    struct key_registry *r = user;
    Etcdserverpb__RangeRequest request = ETCDSERVERPB__RANGE_REQUEST__INIT;
    Etcdserverpb__RangeResponse *answer;
    char *size = NULL;

    request.key = data_of(r->size);
    answer = ask(r, &etcd_method_range, &request.base);
    if (answer->n_kvs != 0)
        size = xstrndup((const char *)answer->kvs[0]->value.data, answer->kvs[0]->value.len);
    etcdserverpb__range_response__free_unpacked(answer, NULL);
    return size;
}

static void list(void *user, struct registry_list *ret)
{
    struct key_registry *r = user;
    CLEANUP(freep) char *end = xstrdup(r->members);
    size_t prefix = strlen(r->members);
    Etcdserverpb__RangeRequest request = ETCDSERVERPB__RANGE_REQUEST__INIT;
    Etcdserverpb__RangeResponse *answer;

    end[prefix - 1]++; /* "0" follows "/" */
    request.key = data_of(r->members);
    request.range_end = data_of(end);
    answer = ask(r, &etcd_method_range, &request.base);
    for (size_t i = 0; i < answer->n_kvs; i++) {
        const Mvccpb__KeyValue *kv = answer->kvs[i];

        if (!bytes_has_prefix(bytes_of(kv->key.data, kv->key.len), bytes_str(r->members)))
            continue;
        registry_list_add(ret, bytes_of(kv->key.data + prefix, kv->key.len - prefix),
                          bytes_of(kv->value.data, kv->value.len), (uint64_t)kv->create_revision);
    }
    etcdserverpb__range_response__free_unpacked(answer, NULL);
}

/* A plain put, as etcd does it: who comes again keeps its place. */
static bool enter(void *user, const char *id, const char *value)
{
    struct key_registry *r = user;
    CLEANUP(freep) char *key = xasprintf("%s%s", r->members, id);
    Etcdserverpb__PutRequest request = ETCDSERVERPB__PUT_REQUEST__INIT;

    request.key = data_of(key);
    request.value = data_of(value);
    etcdserverpb__put_response__free_unpacked(ask(r, &etcd_method_put, &request.base), NULL);
    return true;
}

/* Members come within seconds of each other, and there are few: no watch is needed. */
static void wait_for_change(void *user)
{
    sleep(POLL_S);
}

/* ---- the client ---- */

static void log_in(struct key_registry *r, const struct discover_conf *conf)
{
    Etcdserverpb__AuthenticateRequest request = ETCDSERVERPB__AUTHENTICATE_REQUEST__INIT;
    Etcdserverpb__AuthenticateResponse *answer;

    if (*conf->discovery_user == '\0')
        return;
    request.name = conf->discovery_user;
    request.password = conf->discovery_password;
    answer = ask(r, &etcd_method_authenticate, &request.base);
    grpc_channel_set_token(r->client, answer->token);
    grpc_channel_set_user(r->client, conf->discovery_user, conf->discovery_password);
    etcdserverpb__authenticate_response__free_unpacked(answer, NULL);
}

static struct tls_context *make_tls(const struct discover_conf *conf, const struct url_list *at)
{
    struct ctl_secure secure = {
        .cert = conf->discovery_cert,
        .key = conf->discovery_key,
        .cacert = conf->discovery_cacert,
        .wanted = !conf->discovery_insecure_transport,
        .skip_verify = conf->discovery_insecure_skip_tls_verify,
        .endpoints = at->items,
        .endpoint_count = at->count,
    };
    struct tls_context *tls;
    char *why = NULL;

    if (ctl_secure_make(&secure, &tls, &why) != 0)
        discover_fail("discovery: %s", why);
    return tls;
}

void discover_by_endpoints(const struct discover_conf *conf)
{
    static const struct registry_ops ops = {get_size, list, enter, wait_for_change,
                                            .enters_again = true};
    struct key_registry r = {
        .loop = loop_new(),
        .request_ns = conf->discovery_request_timeout_ns,
        .members = xasprintf("/_etcd/registry/%s/members/", conf->discovery_token),
        .size = xasprintf("/_etcd/registry/%s/_config/size", conf->discovery_token),
    };
    CLEANUP(freep) char *why = NULL;
    struct tls_context *tls;
    struct url_list at;

    url_list_split(bytes_str(conf->discovery_endpoints), &at);
    tls = make_tls(conf, &at);
    r.client = grpc_channel_new(
        r.loop,
        &(struct grpc_channel_conf){
            .endpoints = at.items,
            .endpoint_count = at.count,
            .dial_ms = conf->discovery_dial_timeout_ns / NS_PER_MS,
            .keepalive_ms = conf->discovery_keepalive_time_ns / NS_PER_MS,
            .keepalive_timeout_ms = conf->discovery_keepalive_timeout_ns / NS_PER_MS,
            .tls = tls,
            .user_agent = "conclavectl",
        },
        &why);
    if (r.client == NULL)
        discover_fail("discovery: %s", why);
    log_in(&r, conf);
    registry_run(conf, conf->discovery_token, &ops, &r);
    grpc_channel_free(r.client);
    tls_context_free(tls);
    url_list_fini(&at);
    loop_free(r.loop);
    free(r.members);
    free(r.size);
}
