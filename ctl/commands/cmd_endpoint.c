/*
 * endpoint health, status, hashkv: every endpoint is asked over a connection of its own, all of
 * the cluster's members with --cluster.
 */
#include <assert.h>
#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include "ctl/cmd.h"
#include "ctl/ctl.h"
#include "lib/cli/ctl_text.h"
#include "ctl/print/print.h"
#include "lib/loop/loop.h"
#include "lib/util/buf.h"
#include "lib/util/text/text.h"
#include "lib/util/xmalloc.h"

size_t cmd_endpoint_list(struct ctl *c, bool cluster, char ***ret)
{
    Etcdserverpb__MemberListRequest request = ETCDSERVERPB__MEMBER_LIST_REQUEST__INIT;
    Etcdserverpb__MemberListResponse *r;
    ProtobufCMessage *answer = NULL;
    struct grpc_error error = {0};
    size_t count = 0;

    ctl_globals(c);
    if (!cluster) {
        *ret = c->endpoints;
        return c->endpoint_count;
    }
    request.linearizable = true;
    if (ctl_try(c, &etcd_method_member_list, &request, &answer, &error) != 0)
        ctl_die(CTL_EXIT_ERROR, "failed to fetch endpoints from etcd cluster member list: %s",
                error.message);
    r = (Etcdserverpb__MemberListResponse *)(void *)answer;
    *ret = NULL;
    for (size_t i = 0; i < r->n_members; i++)
        for (size_t j = 0; j < r->members[i]->n_clienturls; j++) {
            *ret = xreallocarray(*ret, count + 1, sizeof(char *));
            (*ret)[count++] = xstrdup(r->members[i]->clienturls[j]);
        }
    ctl_answer_free(answer);
    return count;
}

/* A local proxy or the admin socket needs no certificate, so the user may not know of any. */
void cmd_endpoint_advise(const struct ctl_args *a, char **endpoints, size_t count)
{
    bool has_tls = false;

    for (size_t i = 0; i < count; i++)
        has_tls = has_tls || starts_with(endpoints[i], "https://");
    if (!has_tls || !ctl_args_bool(a, "cluster") || *ctl_args_string(a, "cert") != '\0')
        return;
    ctl_flush();
    fputs(
        "Note: --cluster connects to each member directly. In a managed cluster, that needs a client "
        "certificate: give the files of `conclave cert issue` in --cacert, --cert and --key, and a "
        "member's URL in --endpoints.\n",
        stderr);
}

/* Asks one endpoint. 0 and *ret, or the code. */
static int ask_one(struct ctl *c, char *endpoint, const struct etcd_method *method,
                   const void *request, ProtobufCMessage **ret, struct grpc_error *ret_error)
{
    struct grpc_channel *client = ctl_connect_one(c, endpoint, ret_error);
    int code;

    if (client == NULL)
        return ret_error->code;
    code = grpc_channel_unary(client, method, request, c->command_ns, ret, ret_error);
    grpc_channel_free(client);
    return code;
}

#define CLUSTER_FLAG                                                                               \
    {                                                                                              \
        .name = "cluster", .type = CTL_FLAG_BOOL, .initial = "false", .inherited = true,           \
        .usage = "use the client URLs of all members instead of --endpoints"                       \
    }

/* ---- health ---- */

struct health {
    char *endpoint;
    bool healthy;
    char *took;
    char *error; /* "" */
    struct grpc_channel *client;
    uint64_t start_ns;
    int code;
    size_t order, *answered;
};

static char *alarm_text(const Etcdserverpb__AlarmResponse *r)
{
    struct buf text = BUF_INIT;

    buf_appendf(&text, "Active Alarm(s): ");
    for (size_t i = 0; i < r->n_alarms; i++)
        buf_appendf(&text, "%s ",
                    r->alarms[i]->alarm == ETCDSERVERPB__ALARM_TYPE__NOSPACE   ? "NOSPACE"
                    : r->alarms[i]->alarm == ETCDSERVERPB__ALARM_TYPE__CORRUPT ? "CORRUPT"
                                                                               : "UNKNOWN");
    buf_append_u8(&text, 0);
    return (char *)text.data;
}

static void on_health_message(void *user, struct bytes message)
{
    (void)user; /* that there is one is enough */
}

static void on_health_done(void *user, int code, const char *message)
{
    struct health *h = user;

    h->took = ctl_text_duration((int64_t)(loop_clock_ns() - h->start_ns));
    h->code = code;
    h->healthy = code == 0 || code == GRPC_PERMISSION_DENIED;
    h->error = xstrdup(h->healthy ? "" : message);
    h->order = ++*h->answered;
}

/* One linearizable read; `health` means nothing. */
static void health_start(struct ctl *c, struct health *h)
{
    static const struct grpc_rpc_handler handler = {.on_message = on_health_message,
                                                    .on_done = on_health_done};
    Etcdserverpb__RangeRequest range = ETCDSERVERPB__RANGE_REQUEST__INIT;
    struct grpc_error error = {0};

    h->start_ns = loop_clock_ns();
    h->client = ctl_connect_one(c, h->endpoint, &error);
    if (h->client == NULL) {
        on_health_done(h, error.code, error.message);
        grpc_error_fini(&error);
        return;
    }
    range.key = ctl_data("health");
    grpc_rpc_start(h->client, &(struct grpc_rpc_args){.method = &etcd_method_range,
                                                      .request = &range.base,
                                                      .timeout_ns = c->command_ns,
                                                      .handler = &handler,
                                                      .user = h});
}

static void health_alarms(struct ctl *c, struct health *h)
{
    Etcdserverpb__AlarmRequest alarm = ETCDSERVERPB__ALARM_REQUEST__INIT;
    ProtobufCMessage *answer = NULL;
    struct grpc_error error = {0};
    char *found = NULL;
    int code;

    alarm.action = ETCDSERVERPB__ALARM_REQUEST__ALARM_ACTION__GET;
    code = grpc_channel_unary(h->client, &etcd_method_alarm, &alarm.base, c->command_ns, &answer,
                              &error);
    if (code == 0) {
        const Etcdserverpb__AlarmResponse *r = (const void *)answer;

        if (r->n_alarms > 0)
            found = alarm_text(r);
        ctl_answer_free(answer);
    } else if (code != GRPC_PERMISSION_DENIED) {
        found = xstrdup("Unable to fetch the alarm list");
    }
    grpc_error_fini(&error);
    if (found != NULL) {
        h->healthy = false;
        free(h->error);
        h->error = found;
    }
}

static int health_cmp(const void *a, const void *b)
{
    const struct health *x = a, *y = b;

    return x->order < y->order ? -1 : x->order > y->order;
}

static void health_print(const struct ctl *c, const struct health *list, size_t count)
{
    static const char *const headers[] = {"ENDPOINT", "HEALTH", "TOOK", "ERROR"};
    char **cells = xcalloc(count * 4 + 1, sizeof(*cells));

    for (size_t i = 0; i < count; i++) {
        const struct health *h = &list[i];

        cells[i * 4] = h->endpoint;
        cells[i * 4 + 1] = (char *)(uintptr_t)(h->healthy ? "true" : "false");
        cells[i * 4 + 2] = h->took;
        cells[i * 4 + 3] = h->error;
        if (c->format == CTL_FORMAT_JSON) {
            printf("%s{\"endpoint\":", i == 0 ? "[" : ",");
            ctl_text_json_string(stdout, h->endpoint);
            printf(",\"health\":%s,\"took\":", h->healthy ? "true" : "false");
            ctl_text_json_string(stdout, h->took);
            if (*h->error != '\0') {
                fputs(",\"error\":", stdout);
                ctl_text_json_string(stdout, h->error);
            }
            putchar('}');
        } else if (c->format == CTL_FORMAT_FIELDS) {
            print_quoted_field("", "Endpoint", h->endpoint, strlen(h->endpoint));
            printf("\"Health\" : %s\n\"Took\" : %s\n\"Error\" : %s\n\n",
                   h->healthy ? "true" : "false", h->took, h->error);
        } else if (c->format == CTL_FORMAT_SIMPLE && h->healthy) {
            printf("%s is healthy: successfully committed proposal: took = %s\n", h->endpoint,
                   h->took);
        } else if (c->format == CTL_FORMAT_SIMPLE) {
            ctl_flush();
            fprintf(stderr, "%s is unhealthy: failed to commit proposal: %s\n", h->endpoint,
                    h->error);
        }
    }
    if (c->format == CTL_FORMAT_JSON)
        puts(count > 0 ? "]" : "[]");
    if (c->format == CTL_FORMAT_TABLE)
        print_table(headers, 4, cells, count);
    free(cells);
}

static int run_health(struct ctl *c, struct ctl_args *a)
{
    char **endpoints;
    size_t count = cmd_endpoint_list(c, ctl_args_bool(a, "cluster"), &endpoints);
    struct health *list = xcalloc(count + 1, sizeof(*list));
    size_t answered = 0;
    bool all = true;

    for (size_t i = 0; i < count; i++) {
        list[i].endpoint = endpoints[i];
        list[i].answered = &answered;
        health_start(c, &list[i]);
    }
    while (answered < count)
        loop_run_once(c->loop, 1000);
    for (size_t i = 0; i < count; i++) {
        if (list[i].code == 0)
            health_alarms(c, &list[i]);
        grpc_channel_free(list[i].client);
        all = all && list[i].healthy;
    }
    qsort(list, count, sizeof(*list), health_cmp);
    if (c->format == CTL_FORMAT_PROTOBUF)
        print_marshal_unsupported("[]command.epHealth");
    health_print(c, list, count);
    for (size_t i = 0; i < count; i++) {
        free(list[i].took);
        free(list[i].error);
    }
    free(list);
    if (!all) {
        cmd_endpoint_advise(a, endpoints, count);
        ctl_die(CTL_EXIT_ERROR, "unhealthy cluster");
    }
    return CTL_EXIT_SUCCESS;
}

static const struct ctl_flag health_flags[] = {CLUSTER_FLAG, CTL_FLAGS_END};
static const struct ctl_command cmd_health = {
    .use = "health",
    .summary = "Check that each endpoint can serve a linearizable read",
    .flags = health_flags,
    .run = run_health};

/* ---- status ---- */

/* etcdctl 3.7's columns. The default are those of 3.5, which scripts count on. */
static const struct {
    const char *header;
    bool is_wide;
} status_columns[] = {
    {"ENDPOINT", false},
    {"ID", false},
    {"VERSION", false},
    {"STORAGE VERSION", true},
    {"DB SIZE", false},
    {"IN USE", true},
    {"PERCENTAGE NOT IN USE", true},
    {"QUOTA", true},
    {"IS LEADER", false},
    {"IS LEARNER", false},
    {"RAFT TERM", false},
    {"RAFT INDEX", false},
    {"RAFT APPLIED INDEX", false},
    {"ERRORS", false},
    {"DOWNGRADE TARGET VERSION", true},
    {"DOWNGRADE ENABLED", true},
};

static char *join_errors(const Etcdserverpb__StatusResponse *r, const char *separator)
{
    struct buf errors = BUF_INIT;

    for (size_t i = 0; i < r->n_errors; i++)
        buf_appendf(&errors, "%s%s", i > 0 ? separator : "", r->errors[i]);
    buf_append_u8(&errors, 0);
    return (char *)errors.data;
}

static const Etcdserverpb__DowngradeInfo *downgrade_of(const Etcdserverpb__StatusResponse *r)
{
    static const Etcdserverpb__DowngradeInfo none = ETCDSERVERPB__DOWNGRADE_INFO__INIT;

    return r->downgradeinfo != NULL ? r->downgradeinfo : &none;
}

static void status_row(char **row, const char *endpoint, const Etcdserverpb__StatusResponse *r,
                       bool wide)
{
    uint64_t id = r->header != NULL ? r->header->member_id : 0;
    uint64_t size = (uint64_t)r->dbsize, in_use = MIN((uint64_t)r->dbsizeinuse, size);
    char *all[] = {
        xstrdup(endpoint),
        xasprintf("%" PRIx64, id),
        xstrdup(r->version),
        xstrdup(r->storageversion),
        ctl_text_size(size),
        ctl_text_size((uint64_t)r->dbsizeinuse),
        xasprintf("%" PRIu64 "%%", size != 0 ? 100 - in_use * 100 / size : 0),
        ctl_text_size((uint64_t)MAX(r->dbsizequota, INT64_C(0))),
        xstrdup(r->leader == id ? "true" : "false"),
        xstrdup(r->islearner ? "true" : "false"),
        xasprintf("%" PRIu64, r->raftterm),
        xasprintf("%" PRIu64, r->raftindex),
        xasprintf("%" PRIu64, r->raftappliedindex),
        join_errors(r, ", "),
        xstrdup(downgrade_of(r)->targetversion),
        xstrdup(downgrade_of(r)->enabled ? "true" : "false"),
    };

    static_assert(ARRAY_LEN(all) == ARRAY_LEN(status_columns), "one cell for each column");
    for (size_t i = 0; i < ARRAY_LEN(all); i++) {
        if (wide || !status_columns[i].is_wide)
            *row++ = all[i];
        else
            free(all[i]);
    }
}

static void status_fields(const char *endpoint, const Etcdserverpb__StatusResponse *r, bool wide)
{
    const Etcdserverpb__DowngradeInfo *downgrade = downgrade_of(r);
    CLEANUP(freep) char *errors = join_errors(r, " ");

    print_header_fields(r->header);
    print_quoted_field("", "Version", r->version, strlen(r->version));
    if (wide)
        print_quoted_field("", "StorageVersion", r->storageversion, strlen(r->storageversion));
    printf("\"DBSize\" : %" PRId64 "\n", r->dbsize);
    if (wide)
        printf("\"DBSizeInUse\" : %" PRId64 "\n\"DBSizeQuota\" : %" PRId64 "\n", r->dbsizeinuse,
               r->dbsizequota);
    printf("\"Leader\" : %" PRIu64 "\n\"IsLearner\" : %s\n", r->leader,
           r->islearner ? "true" : "false");
    printf("\"RaftIndex\" : %" PRIu64 "\n\"RaftTerm\" : %" PRIu64
           "\n\"RaftAppliedIndex\" : %" PRIu64 "\n\"Errors\" : [%s]\n",
           r->raftindex, r->raftterm, r->raftappliedindex, errors);
    print_quoted_field("", "Endpoint", endpoint, strlen(endpoint));
    if (wide) {
        print_quoted_field("", "DowngradeTargetVersion", downgrade->targetversion,
                           strlen(downgrade->targetversion));
        printf("\"DowngradeEnabled\" : %s\n", downgrade->enabled ? "true" : "false");
    }
    putchar('\n');
}

static int run_status(struct ctl *c, struct ctl_args *a)
{
    const char *headers[ARRAY_LEN(status_columns)];
    Etcdserverpb__StatusRequest request = ETCDSERVERPB__STATUS_REQUEST__INIT;
    char **endpoints, **cells;
    size_t count = cmd_endpoint_list(c, ctl_args_bool(a, "cluster"), &endpoints), rows = 0;
    bool failed = false, any = false, wide = ctl_args_bool(a, "wide");
    size_t columns = 0;

    for (size_t i = 0; i < ARRAY_LEN(status_columns); i++)
        if (wide || !status_columns[i].is_wide)
            headers[columns++] = status_columns[i].header;
    cells = xcalloc(count * columns + 1, sizeof(*cells));
    for (size_t i = 0; i < count; i++) {
        ProtobufCMessage *answer = NULL;
        struct grpc_error error = {0};
        const Etcdserverpb__StatusResponse *r;
        char **row = cells + rows * columns;

        if (ask_one(c, endpoints[i], &etcd_method_status, &request, &answer, &error) != 0) {
            ctl_flush();
            fprintf(stderr, "Failed to get the status of endpoint %s (%s)\n", endpoints[i],
                    error.message);
            grpc_error_fini(&error);
            failed = true;
            continue;
        }
        r = (const void *)answer;
        if (c->format == CTL_FORMAT_JSON) {
            printf("%s{\"Endpoint\":", any ? "," : "[");
            ctl_text_json_string(stdout, endpoints[i]);
            fputs(",\"Status\":", stdout);
            ctl_json_message(stdout, answer);
            putchar('}');
        } else if (c->format == CTL_FORMAT_FIELDS) {
            status_fields(endpoints[i], r, wide);
        } else if (c->format != CTL_FORMAT_PROTOBUF) {
            status_row(row, endpoints[i], r, wide);
            rows++;
        }
        if (c->format == CTL_FORMAT_SIMPLE)
            print_row(row, columns);
        any = true;
        ctl_answer_free(answer);
    }
    if (c->format == CTL_FORMAT_JSON)
        puts(any ? "]" : "[]");
    if (c->format == CTL_FORMAT_TABLE)
        print_table(headers, columns, cells, rows);
    ctl_words_free(cells, rows * columns);
    if (c->format == CTL_FORMAT_PROTOBUF)
        print_marshal_unsupported("[]command.epStatus");
    if (failed)
        cmd_endpoint_advise(a, endpoints, count);
    return failed ? CTL_EXIT_ERROR : CTL_EXIT_SUCCESS;
}

static const struct ctl_flag status_flags[] = {
    CLUSTER_FLAG,
    CTL_BOOL(
        "wide",
        "print etcdctl 3.7's columns, with storage version, space in use, quota and downgrade"),
    CTL_FLAGS_END};
static const struct ctl_command cmd_status = {
    .use = "status",
    .summary = "Show the version, size and Raft state of each endpoint",
    .description = "Prints one line per endpoint: endpoint, ID, version, db size, is leader,\n"
                   "is learner, raft term, raft index, raft applied index, errors.",
    .flags = status_flags,
    .run = run_status};

/* ---- hashkv ---- */

static void hash_print(const struct ctl *c, const char *endpoint,
                       const Etcdserverpb__HashKVResponse *r, bool first, bool wide)
{
    if (c->format == CTL_FORMAT_JSON) {
        printf("%s{\"Endpoint\":", first ? "[" : ",");
        ctl_text_json_string(stdout, endpoint);
        fputs(",\"HashKV\":", stdout);
        ctl_json_message(stdout, &r->base);
        putchar('}');
    } else if (c->format == CTL_FORMAT_FIELDS) {
        print_header_fields(r->header);
        print_quoted_field("", "Endpoint", endpoint, strlen(endpoint));
        printf("\"Hash\" : %" PRIu32 "\n", r->hash);
        if (wide)
            printf("\"HashRevision\" : %" PRId64 "\n", r->hash_revision);
        putchar('\n');
    }
}

static int run_hashkv(struct ctl *c, struct ctl_args *a)
{
    static const char *const headers[] = {"ENDPOINT", "HASH", "HASH REVISION"};
    bool wide = ctl_args_bool(a, "wide");
    size_t columns = wide ? 3 : 2;
    Etcdserverpb__HashKVRequest request = ETCDSERVERPB__HASH_KVREQUEST__INIT;
    char **endpoints, **cells;
    size_t count = cmd_endpoint_list(c, ctl_args_bool(a, "cluster"), &endpoints), rows = 0;
    char *last_error = NULL;

    cells = xcalloc(count * columns + 1, sizeof(*cells));
    request.revision = ctl_args_int(a, "rev");
    for (size_t i = 0; i < count; i++) {
        ProtobufCMessage *answer = NULL;
        struct grpc_error error = {0};
        const Etcdserverpb__HashKVResponse *r;
        char **row = cells + rows * columns;

        if (ask_one(c, endpoints[i], &etcd_method_hash_kv, &request, &answer, &error) != 0) {
            ctl_flush();
            fprintf(stderr, "Failed to get the hash of endpoint %s (%s)\n", endpoints[i],
                    error.message);
            free(last_error);
            last_error = TAKE(error.message);
            continue;
        }
        r = (const void *)answer;
        hash_print(c, endpoints[i], r, rows == 0, wide);
        row[0] = xstrdup(endpoints[i]);
        row[1] = xasprintf("%" PRIu32, r->hash);
        if (wide)
            row[2] = xasprintf("%" PRId64, r->hash_revision);
        if (c->format == CTL_FORMAT_SIMPLE)
            print_row(row, columns);
        rows++;
        ctl_answer_free(answer);
    }
    if (c->format == CTL_FORMAT_JSON)
        puts(rows > 0 ? "]" : "[]");
    if (c->format == CTL_FORMAT_TABLE)
        print_table(headers, columns, cells, rows);
    ctl_words_free(cells, rows * columns);
    if (c->format == CTL_FORMAT_PROTOBUF)
        print_marshal_unsupported("[]command.epHashKV");
    if (last_error != NULL) {
        cmd_endpoint_advise(a, endpoints, count);
        ctl_die(CTL_EXIT_ERROR, "%s", last_error);
    }
    return CTL_EXIT_SUCCESS;
}

static const struct ctl_flag hashkv_flags[] = {
    CTL_INT("rev", "0", "hash the history up to this revision; 0 means the latest"), CLUSTER_FLAG,
    CTL_BOOL("wide", "print etcdctl 3.7's columns, with the revision of the hash"), CTL_FLAGS_END};
static const struct ctl_command cmd_hashkv = {.use = "hashkv",
                                              .summary =
                                                  "Print a hash of each endpoint's key history",
                                              .flags = hashkv_flags,
                                              .run = run_hashkv};

static const struct ctl_command *const children[] = {&cmd_health, &cmd_status, &cmd_hashkv, NULL};
const struct ctl_command cmd_endpoint = {.use = "endpoint <subcommand>",
                                         .summary = "Inspect individual endpoints",
                                         .flags = health_flags,
                                         .children = children};
