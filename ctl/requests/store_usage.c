/* See store_usage.h. */
#include "ctl/requests/store_usage.h"

#include <stdlib.h>
#include "ctl/requests/ctl_http.h"
#include "ctl/requests/ctl_retry.h"
#include "lib/etcd/rpc.pb-c.h"
#include "lib/etcd/status_space.h"
#include "lib/util/xmalloc.h"
#include "lib/wire/pb.h"

static void take_metrics(struct store_usage *u, struct ctl *c)
{
    CLEANUP(freep) char *text = ctl_http_get(c, "/metrics", NULL);
    int64_t used = ctl_http_metric(text, "etcd_mvcc_db_total_size_in_use_in_bytes", 0);

    if (used <= 0) /* A proxy may show its own. */
        return;
    u->used = MAX(u->used, used);
    u->quota = member_quotas_smaller(u->quota, member_quotas_of_metrics(text));
    u->history = ctl_http_metric(text, "conclave_stored_history_bytes", -1);
    u->file =
        u->history >= 0 ? 0 : ctl_http_metric(text, "etcd_mvcc_db_total_size_in_bytes", u->file);
    u->compacts = strstr(text, "\"quota-auto-compaction\",value=\"true\"") != NULL;
}

static void take_status(struct store_usage *u, const Etcdserverpb__StatusResponse *r)
{
    CLEANUP(freep) uint8_t *packed = xmalloc(protobuf_c_message_get_packed_size(&r->base) + 1);
    struct bytes space = pb_find_bytes(bytes_of(packed, protobuf_c_message_pack(&r->base, packed)),
                                       STATUS_FIELD_SPACE);

    u->used = r->dbsizeinuse != 0 ? r->dbsizeinuse : r->dbsize;
    for (size_t i = 0; i < r->n_errors; i++)
        u->has_alarm = u->has_alarm || strstr(r->errors[i], "NOSPACE") != NULL;
    if (space.data == NULL) {
        u->quota = r->dbsizequota;
        /* Only etcd's sizes are whole pages. */
        u->file = (r->dbsize | u->used) % 4096 == 0 ? r->dbsize : 0;
        return;
    }
    u->quota = r->dbsizequota != 0 ? r->dbsizequota : -1;
    u->history = (int64_t)pb_find_u64(space, STATUS_SPACE_HISTORY_BYTES);
    u->compacts = pb_find_u64(space, STATUS_SPACE_COMPACTS) != 0;
}

static int ask_status(struct store_usage *u, struct ctl *c, int64_t revision,
                      struct grpc_error *ret_error)
{
    Etcdserverpb__StatusRequest request = ETCDSERVERPB__STATUS_REQUEST__INIT;
    uint8_t yes = 1;
    ProtobufCMessageUnknownField space = {STATUS_FIELD_SPACE, PROTOBUF_C_WIRE_TYPE_VARINT, 1, &yes};
    const Etcdserverpb__StatusResponse *r;
    ProtobufCMessage *response;

    request.base.unknown_fields = &space;
    request.base.n_unknown_fields = 1;
    if (ctl_try(c, &etcd_method_status, &request, &response, ret_error) != 0)
        return ret_error->code;
    r = (const Etcdserverpb__StatusResponse *)(void *)response;
    *ret_error = (struct grpc_error){0};
    if (r->header != NULL && r->header->revision >= revision)
        take_status(u, r);
    else
        *ret_error = (struct grpc_error){GRPC_UNAVAILABLE, xstrdup("the member lags behind")};
    ctl_answer_free(response);
    return ret_error->code;
}

static void take_members(struct store_usage *u, struct ctl *c)
{
    int64_t own = u->quota;

    if (!u->has_members)
        u->members = member_quotas_read(c, own != 0);
    u->has_members = true;
    u->quota =
        member_quotas_smaller(own, member_quotas_smaller(u->members.smallest, u->stated_quota));
    u->compacts = u->compacts && u->quota == own; /* A member compacts only near its own quota. */
    if (u->file > 0)
        u->file = MAX(u->file, u->members.largest_file);
}

char *store_usage_update(struct store_usage *u, struct ctl *c, int64_t revision)
{
    CLEANUP(grpc_error_fini) struct grpc_error error = {0};
    struct store_usage now = {.stated_quota = u->stated_quota,
                              .has_members = u->has_members,
                              .members = u->members,
                              .history = -1};
    uint64_t since_ns = loop_clock_ns();
    int code;

    /* Some releases of etcd show Status only to root, and refuse others with the code Unknown. */
    do
        code = ask_status(&now, c, revision, &error);
    while (code != 0 && code != GRPC_UNKNOWN && ctl_retry(c, since_ns, &error));
    if (now.history < 0)
        take_metrics(&now, c);
    if (code != 0 && now.used == 0 &&
        (u->quota > 0 || (code != GRPC_UNKNOWN && ctl_retry_helps(code, error.message))))
        return xasprintf("cannot tell how much of the quota is in use: %s", error.message);
    if (now.quota == 0)
        now.quota = u->quota;
    if (code == 0 || now.used > 0)
        take_members(&now, c);
    *u = now;
    return NULL;
}
