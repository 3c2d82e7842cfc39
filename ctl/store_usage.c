/* See store_usage.h. */
#include "ctl/store_usage.h"

#include <jansson.h>
#include <stdlib.h>
#include "ctl/ctl_http.h"
#include "ctl/ctl_retry.h"
#include "lib/etcd/rpc.pb-c.h"
#include "lib/etcd/status_space.h"
#include "lib/util/xmalloc.h"
#include "lib/wire/pb.h"

static int64_t sample(const char *metrics, const char *name, int64_t otherwise)
{
    CLEANUP(freep) char *start = xasprintf("\n%s ", name);
    const char *line = strstr(metrics, start);
    double value = line != NULL ? strtod(line + strlen(start), NULL) : 0;

    return line == NULL ? otherwise : value >= 0 && value < 1e18 ? (int64_t)value : -1;
}

static void take_metrics(struct store_usage *u, struct ctl *c)
{
    CLEANUP(freep) char *text = ctl_http_get(c, "/metrics", NULL);
    int64_t used = text != NULL ? sample(text, "etcd_mvcc_db_total_size_in_use_in_bytes", 0) : 0;

    if (used <= 0) /* A proxy may show its own. */
        return;
    u->used = MAX(u->used, used);
    u->quota = sample(text, "etcd_server_quota_backend_bytes", u->quota);
    u->history = sample(text, "conclave_stored_history_bytes", -1);
    u->file = u->history >= 0 ? 0 : sample(text, "etcd_mvcc_db_total_size_in_bytes", u->file);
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
        u->quota = r->dbsizequota != 0 ? r->dbsizequota : u->quota;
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

static int64_t smaller_limit(int64_t a, int64_t b)
{
    return b > 0 && (a <= 0 || b < a) ? b : a;
}

static bool is_only_member(struct ctl *c)
{
    CLEANUP(grpc_error_fini) struct grpc_error error = {0};
    Etcdserverpb__MemberListRequest request = ETCDSERVERPB__MEMBER_LIST_REQUEST__INIT;
    ProtobufCMessage *response;
    size_t count;

    if (ctl_try(c, &etcd_method_member_list, &request, &response, &error) != 0)
        return false;
    count = ((const Etcdserverpb__MemberListResponse *)(void *)response)->n_members;
    ctl_answer_free(response);
    return count == 1;
}

/* Any member can raise the alarm, and the quotas differ while they are being raised. */
static void ask_members_quota(struct store_usage *u, struct ctl *c)
{
    CLEANUP(freep) char *login = ctl_http_authorization(c);
    CLEANUP(freep) char *text = ctl_http_get(c, "/conclave/status", login);
    json_auto_t *status = text != NULL ? json_loads(text, 0, NULL) : NULL;
    const json_t *members = json_object_get(status, "members");
    bool has_all = json_array_size(members) > 0;

    if (login != NULL)
        explicit_bzero(login, strlen(login));
    u->members_quota = -1;
    for (size_t i = 0; i < json_array_size(members); i++) {
        const json_t *quota = json_object_get(json_array_get(members, i), "quota_bytes");

        has_all = has_all && quota != NULL;
        u->members_quota = smaller_limit(u->members_quota, json_integer_value(quota));
    }
    u->lacks_quotas = !has_all && !is_only_member(c);
}

char *store_usage_update(struct store_usage *u, struct ctl *c, int64_t revision)
{
    CLEANUP(grpc_error_fini) struct grpc_error error = {0};
    struct store_usage now = {.quota = u->quota,
                              .members_quota = u->members_quota,
                              .lacks_quotas = u->lacks_quotas,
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
    if (now.members_quota == 0 && now.used > 0 && now.file == 0)
        ask_members_quota(&now, c);
    if (smaller_limit(now.quota, now.members_quota) != now.quota) {
        now.quota = now.members_quota;
        now.compacts = false; /* This member compacts only near its own quota. */
    }
    *u = now;
    return NULL;
}
