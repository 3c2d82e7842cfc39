/* See member_quotas.h. */
#include "ctl/requests/member_quotas.h"

#include <inttypes.h>
#include <jansson.h>
#include <stdlib.h>
#include "ctl/requests/ctl_http.h"
#include "lib/etcd/rpc.pb-c.h"
#include "lib/util/xmalloc.h"

int64_t member_quotas_smaller(int64_t a, int64_t b)
{
    return a == 0 || (b > 0 && (a < 0 || b < a)) ? b : a;
}

/* Conclave reports no limit as 0. */
static int64_t quota_of(int64_t reported)
{
    return reported > 0 ? reported : -1;
}

int64_t member_quotas_of_metrics(const char *metrics)
{
    int64_t reported = ctl_http_metric(metrics, "etcd_server_quota_backend_bytes", INT64_MIN);

    return reported != INT64_MIN ? quota_of(reported) : 0;
}

static struct member_quotas read_status(struct ctl *c)
{
    CLEANUP(freep) char *login = ctl_http_authorization(c);
    CLEANUP(freep) char *text = ctl_http_get(c, "/conclave/status", login);
    json_auto_t *status = text != NULL ? json_loads(text, 0, NULL) : NULL;
    const json_t *members = json_object_get(status, "members");
    struct member_quotas q = {.is_complete = json_array_size(members) > 0};

    if (login != NULL)
        explicit_bzero(login, strlen(login));
    for (size_t i = 0; i < json_array_size(members); i++) {
        const json_t *quota = json_object_get(json_array_get(members, i), "quota_bytes");

        if (quota != NULL)
            q.smallest = member_quotas_smaller(q.smallest, quota_of(json_integer_value(quota)));
        else
            q.is_complete = false;
    }
    return q;
}

/* From this host, a URL such as localhost may lead to another server, so the ID is compared. */
static bool add_member(struct member_quotas *q, struct ctl *c, const Etcdserverpb__Member *m)
{
    CLEANUP(freep) char *id = xasprintf("etcd_server_id{server_id=\"%" PRIx64 "\"}", m->id);

    for (size_t i = 0; i < m->n_clienturls && m->id != 0; i++) {
        CLEANUP(freep) char *text = ctl_http_get_at(c, m->clienturls[i], "/metrics");
        int64_t quota = member_quotas_of_metrics(text);

        if (quota == 0 || ctl_http_metric(text, id, 0) == 0)
            continue;
        q->smallest = member_quotas_smaller(q->smallest, quota);
        q->largest_file =
            MAX(q->largest_file, ctl_http_metric(text, "etcd_mvcc_db_total_size_in_bytes", 0));
        return true;
    }
    return false;
}

struct member_quotas member_quotas_read(struct ctl *c, bool has_endpoint_quota)
{
    const Etcdserverpb__MemberListRequest request = ETCDSERVERPB__MEMBER_LIST_REQUEST__INIT;
    CLEANUP(grpc_error_fini) struct grpc_error error = {0};
    struct member_quotas q = read_status(c);
    const Etcdserverpb__MemberListResponse *r;
    ProtobufCMessage *response;

    if (q.smallest != 0 || ctl_try(c, &etcd_method_member_list, &request, &response, &error) != 0)
        return q;
    r = (const Etcdserverpb__MemberListResponse *)(void *)response;
    q.is_complete = r->n_members > 0;
    /* A proxy may list itself, without an ID, instead of the members. */
    if (!has_endpoint_quota || r->n_members != 1 || r->members[0]->id == 0)
        for (size_t i = 0; i < r->n_members; i++)
            q.is_complete &= add_member(&q, c, r->members[i]);
    ctl_answer_free(response);
    return q;
}
