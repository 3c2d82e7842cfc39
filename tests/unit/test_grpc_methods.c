/* The table of gRPC methods against the services of etcd's .proto files. */
#include <criterion/criterion.h>
#include <signal.h>

#include "gatewayd/gatewayd.h"
#include "gatewayd/grpc.h"
#include "lib/loop/loop.h"
#include "lib/etcd/health.pb-c.h"
#include "lib/etcd/rpc.pb-c.h"
#include "lib/etcd/v3election.pb-c.h"
#include "lib/etcd/v3lock.pb-c.h"
#include "lib/util/macros.h"
#include "lib/util/xmalloc.h"

static const ProtobufCServiceDescriptor *const services[] = {
    &etcdserverpb__kv__descriptor,
    &etcdserverpb__watch__descriptor,
    &etcdserverpb__lease__descriptor,
    &etcdserverpb__cluster__descriptor,
    &etcdserverpb__maintenance__descriptor,
    &etcdserverpb__auth__descriptor,
    &v3lockpb__lock__descriptor,
    &v3electionpb__election__descriptor,
    &grpc__health__v1__health__descriptor,
};

/* That each has a rule and paths of its own is checked by grpc_service_new. */
Test(grpc_methods, all_of_the_services_are_there)
{
    struct gatewayd gw = {.loop = loop_new()};

    gw.grpc = grpc_service_new(&gw);
    for (size_t i = 0; i < ARRAY_LEN(services); i++) {
        for (unsigned int k = 0; k < services[i]->n_methods; k++) {
            CLEANUP(freep)
            char *path = xasprintf("/%s/%s", services[i]->name, services[i]->methods[k].name);
            const struct grpc_method *m = grpc_find_method(gw.grpc, bytes_str(path));

            cr_assert(m != NULL && m->handler != NULL, "%s is not served", path);
            for (size_t j = 0; j < ARRAY_LEN(m->json) && m->json[j] != NULL; j++)
                cr_assert_eq(grpc_find_json_method(gw.grpc, bytes_str(m->json[j])), m);
        }
    }
    grpc_service_free(gw.grpc);
    loop_free(gw.loop);
}

Test(grpc_methods, one_without_a_rule_stops_the_start, .signal = SIGABRT)
{
    struct gatewayd gw = {.loop = loop_new()};

    grpc_kv_methods[0].auth = GRPC_AUTH_UNKNOWN;
    grpc_service_new(&gw);
}

Test(grpc_methods, two_with_one_path_stop_the_start, .signal = SIGABRT)
{
    struct gatewayd gw = {.loop = loop_new()};

    grpc_kv_methods[0].json[1] = "/lock/lock";
    grpc_service_new(&gw);
}
