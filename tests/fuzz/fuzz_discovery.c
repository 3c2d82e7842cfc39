/* The responses of a discovery service, of API 2 or 3, and SRV records. This file stands in for
 * discover/output.c and the gRPC channel. */
#include <assert.h>
#include <stdlib.h>
#include <unistd.h>

#include "ctl/ctl.h"
#include "discover/discover.h"
#include "lib/datadir/names.h"
#include "lib/etcd/fields.h"
#include "lib/etcd/rpc.pb-c.h"
#include "lib/grpc/grpc_channel.h"
#include "lib/loop/loop.h"
#include "lib/wire/pb.h"
#include "tests/fuzz/fuzz_exit.h"
#include "tests/fuzz/fuzz_network.h"
#include "tests/fuzz/fuzz_wrap.h"

enum { BY_URL, BY_ENDPOINTS, BY_DNS, WAYS, AS_PROXY = WAYS };

FUZZ_WRAP(grpc_channel_new);
FUZZ_WRAP(grpc_channel_free);
FUZZ_WRAP(grpc_channel_unary);
FUZZ_WRAP(sleep);

static _Thread_local bool is_searching; /* libFuzzer has a thread that sleeps too. */
static struct loop *channel_loop;

void discover_info(const char *fmt, ...)
{
}

void discover_warn(const char *fmt, ...)
{
}

void discover_fail(const char *fmt, ...)
{
    if (channel_loop != NULL)
        loop_free(TAKE(channel_loop));
    ctl_die(CTL_EXIT_ERROR, "%s", fmt);
}

/* The supervisor would take a second line for another result. */
void discover_found(const char *cluster, const char *token)
{
    assert(strchr(cluster, '\n') == NULL);
}

void discover_surplus(const char *cluster)
{
    discover_found(cluster, NULL);
}

unsigned int __wrap_sleep(unsigned int seconds)
{
    if (!is_searching)
        return __real_sleep(seconds);
    if (fuzz_network.responses.len == 0)
        discover_fail("the input has ended");
    return 0;
}

struct grpc_channel *__wrap_grpc_channel_new(struct loop *loop,
                                             const struct grpc_channel_conf *conf, char **ret_error)
{
    assert(is_searching);
    channel_loop = loop;
    return xmalloc(1);
}

void __wrap_grpc_channel_free(struct grpc_channel *channel)
{
    channel_loop = NULL;
    free(channel);
}

int __wrap_grpc_channel_unary(struct grpc_channel *channel, const struct etcd_method *method,
                              const ProtobufCMessage *request, uint64_t timeout_ns,
                              ProtobufCMessage **ret, struct grpc_error *ret_error)
{
    struct bytes body = fuzz_take_until(&fuzz_network.responses, FUZZ_NEXT);

    *ret = protobuf_c_message_unpack(method == &etcd_method_put
                                         ? &etcdserverpb__put_response__descriptor
                                         : &etcdserverpb__range_response__descriptor,
                                     NULL, body.len, body.data);
    return *ret != NULL ? 0 : GRPC_INTERNAL;
}

static void search(struct bytes input)
{
    static void (*const ways[])(const struct discover_conf *) = {[BY_URL] = discover_by_url,
                                                                 [BY_ENDPOINTS] =
                                                                     discover_by_endpoints,
                                                                 [BY_DNS] = discover_by_dns};
    uint8_t kind = fuzz_take_byte(&input);
    char none[] = "";
    const struct discover_conf conf = {.name = xstrdup("a"),
                                       .data_dir = xstrdup(fuzz_dir()),
                                       .proxy = xstrdup(kind >= AS_PROXY ? "on" : "off"),
                                       .discovery_fallback = xstrdup("proxy"),
                                       .initial_advertise_peer_urls =
                                           xstrdup("https://a.invalid:2380"),
                                       .discovery = xstrdup("http://registry.invalid/t"),
                                       .discovery_srv = xstrdup("invalid."),
                                       .discovery_token = xstrdup("t"),
                                       .discovery_endpoints = xstrdup("http://registry.invalid:1"),
                                       .discovery_proxy = none,
                                       .discovery_srv_name = none,
                                       .discovery_user = none,
                                       .discovery_cert = none,
                                       .discovery_key = none,
                                       .discovery_cacert = none,
                                       .discovery_insecure_transport = true};

    fuzz_network.responses = input;
    ways[kind % WAYS](&conf);
}

static void run(struct bytes input)
{
    fuzz_file(DATA_DISCOVERY, BYTES_EMPTY);
    is_searching = true;
    fuzz_survives(search, input);
    is_searching = false;
}

/* ---- seeds ---- */

#define SIZE "{\"node\":{\"value\":\"1\"}}" FUZZ_NEXT
#define NOBODY "HTTP 200\nX-Etcd-Index: 4\n\n{\"node\":{\"modifiedIndex\":5}}" FUZZ_NEXT
#define MEMBERS                                                                                    \
    "{\"node\":{\"nodes\":[{\"key\":\"/t/1\",\"value\":\"b=http://b:1\",\"createdIndex\":5}]}}"

static void put_key(struct buf *out, const char *key, const char *value)
{
    CLEANUP(buf_fini) struct buf kv = BUF_INIT;

    pb_put_bytes(&kv, PB_KEY_VALUE__KEY, bytes_str(key));
    pb_put_bytes(&kv, PB_KEY_VALUE__VALUE, bytes_str(value));
    pb_put_message(out, PB_RANGE_RESPONSE__KVS, buf_bytes(&kv));
}

static void seed(struct fuzz_corpus *c)
{
    CLEANUP(buf_fini) struct buf keys = BUF_INIT;

    put_key(&keys, "/_etcd/registry/t/_config/size", "2");
    buf_appendf(&keys, FUZZ_NEXT FUZZ_NEXT FUZZ_NEXT);
    put_key(&keys, "/_etcd/registry/t/members/1", "b=http://b:1,b=https://[::1]:2");
    put_key(&keys, "/_etcd/registry/t/members/2", "c=http://c:1");
    for (uint8_t role = 0; role <= AS_PROXY; role += AS_PROXY) {
        fuzz_add_kind(c, role + BY_URL, BYTES_LIT(SIZE NOBODY NOBODY NOBODY MEMBERS));
        fuzz_add_kind(c, role + BY_ENDPOINTS, buf_bytes(&keys));
        /* One record, whose target ends with a pointer to its name. */
        fuzz_add_kind(c, role + BY_DNS,
                      BYTES_LIT("\0\1\x81\x80\0\0\0\1\0\0\0\0\7invalid\0"
                                "\0\x21\0\1\0\0\0\1\0\x0a\0\1\0\2\x09\x4c\1a\xc0\x0c"));
    }
    fuzz_add_kind(c, BY_URL, BYTES_LIT("HTTP 503\n\n" FUZZ_NEXT SIZE MEMBERS));
    fuzz_add_kind(c, BY_URL, BYTES_LIT(SIZE "HTTP 404\n\n{\"errorCode\":100,\"cause\":\"/t\"}"));
}

const struct fuzz_target fuzz_discovery = {
    .name = "discovery", .runs = 2500, .long_runs = 25000, .seed = seed, .run = run};
