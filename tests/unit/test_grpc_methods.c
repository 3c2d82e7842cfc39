/* The table of gRPC methods against the services of etcd's .proto files. */
#include <criterion/criterion.h>

#include "lib/api/methods.h"
#include "lib/etcd/health.pb-c.h"
#include "lib/etcd/history.pb-c.h"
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
    &conclavepb__history__descriptor,
};

Test(grpc_methods, each_method_of_each_service_has_a_row)
{
    size_t count = 0;

    for (size_t i = 0; i < ARRAY_LEN(services); i++) {
        for (unsigned int k = 0; k < services[i]->n_methods; k++, count++) {
            CLEANUP(freep)
            char *path = xasprintf("/%s/%s", services[i]->name, services[i]->methods[k].name);
            const struct etcd_method *m = etcd_method_find(bytes_str(path));

            cr_assert_not_null(m, "%s has no row", path);
            cr_assert_eq(etcd_method_types(m), &services[i]->methods[k], "%s", path);
        }
    }
    cr_assert_eq(count, (size_t)ETCD_METHOD_COUNT);
}

Test(grpc_methods, rows_are_consistent)
{
    for (size_t i = 0; i < ETCD_METHOD_COUNT; i++) {
        const struct etcd_method *m = etcd_methods[i];

        cr_assert_eq((size_t)m->index, i);
        cr_assert((m->auth == GRPC_AUTH_STREAM) == (m->type == GRPC_BIDI_STREAM), "%s", m->path);
        for (size_t k = 0; k < ARRAY_LEN(m->json) && m->json[k] != NULL; k++)
            cr_assert_eq(etcd_method_find_json(bytes_str(m->json[k])), m, "%s", m->json[k]);
        cr_assert((protobuf_c_message_descriptor_get_field_by_name(etcd_method_types(m)->input,
                                                                   "password") != NULL) ==
                      ((m->flags & METHOD_SECRET) != 0),
                  "%s", m->path);
    }
}

Test(grpc_methods, other_paths_have_no_row)
{
    static const char *const paths[] = {"/etcdserverpb.KV/", "/etcdserverpb.KV/Range?x",
                                        "/kv/range", ""};

    for (size_t i = 0; i < ARRAY_LEN(paths); i++)
        cr_expect_null(etcd_method_find(bytes_str(paths[i])), "%s", paths[i]);
    cr_expect_null(etcd_method_find_json(BYTES_LIT("/etcdserverpb.KV/Range")));
}
