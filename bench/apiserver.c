/*
 * The connections, updates and stages of the workload "apiserver". A tick sends all that is due, so
 * a latency includes up to a millisecond in this program.
 */
#include "bench/apiserver.h"

#include <errno.h>
#include <inttypes.h>
#include <poll.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>
#include "bench/apiserver_reads.h"
#include "lib/etcd/fields.h"
#include "lib/grpc/grpc_frame.h"
#include "lib/loop/loop.h"
#include "lib/tls/tls.h"
#include "lib/util/xmalloc.h"
#include "lib/wire/pb.h"

#define NS_PER_S 1000000000ULL

enum {
    TICK_MS = 1,
    RETRY_NS = 50000000, /* between repetitions of whatever has failed */
    LIST_PAGES = 100,
    PATIENCE_S = 120, /* for each stage but UPDATING, without progress */
};

enum stage { LEARNING, WATCHING, UPDATING, DRAINING, VERIFYING };

struct connection {
    struct grpc_client *client; /* NULL: lost */
    size_t endpoint;
};

struct update {
    struct list link; /* in `idle` or `failed` */
    struct apiserver *owner;
    struct grpc_call call;
    struct buf response;
    uint64_t key, due_ns;
    bool is_uncertain; /* An earlier attempt may have been applied. */
};

struct apiserver {
    const struct load_options *options;
    struct load_result *result;
    struct loop *loop;
    struct tls_context *tls;
    struct workload workload;
    struct connection *connections; /* for updates, then one for lists and one for watchers */
    size_t turn;
    struct update *updates;
    struct list idle, failed;
    struct apiserver_model model;
    struct lister lister;
    struct watchers watchers;
    enum stage stage;
    int64_t first_revision;
    uint64_t begin_ns, retried_ns, progress_ns, progress;
    uint64_t issued, in_flight, error_count, report_count;
    struct histogram latency; /* of this interval */
};

/* ---- connections ---- */

static void on_connected(void *user)
{
}

static void on_disconnected(void *user)
{
    struct connection *c = user;

    grpc_client_free(TAKE(c->client));
    c->endpoint++;
}

static void reconnect(struct apiserver *a)
{
    static const struct grpc_client_handler handler = {on_connected, on_disconnected};

    for (size_t i = 0; i < a->options->connections + 2; i++) {
        struct connection *c = &a->connections[i];
        const struct load_endpoint *e =
            &a->options->endpoints[(i + c->endpoint) % a->options->endpoint_count];

        if (c->client == NULL)
            c->client = grpc_client_connect(a->loop, e->host, e->port, a->tls, &handler, c);
    }
}

/* NULL: not connected. */
static struct grpc_client *client_at(const struct apiserver *a, size_t i)
{
    struct grpc_client *client = a->connections[i].client;

    return client != NULL && grpc_client_connected(client) ? client : NULL;
}

static struct grpc_client *next_client(struct apiserver *a)
{
    struct grpc_client *client = NULL;

    for (size_t i = 0; i < a->options->connections && client == NULL; i++)
        client = client_at(a, a->turn++ % a->options->connections);
    return client;
}

/* ---- updates ---- */

/* The comparison can fail only because an earlier attempt was applied. */
static int64_t revision_after(const struct update *u, struct bytes response)
{
    int64_t known = -u->owner->model.revisions[u->key], revision;
    struct bytes range;

    if (pb_find_u64(response, PB_TXN_RESPONSE__SUCCEEDED) != 0)
        return apiserver_header_revision(response);
    range = pb_find_bytes(pb_find_bytes(response, PB_TXN_RESPONSE__RESPONSES),
                          PB_RESPONSE_OP__RESPONSE_RANGE);
    revision = (int64_t)pb_find_u64(pb_find_bytes(range, PB_RANGE_RESPONSE__KVS),
                                    PB_KEY_VALUE__MOD_REVISION);
    if (!u->is_uncertain || revision <= known)
        apiserver_fail("key %" PRIu64 " has revision %" PRId64 " instead of %" PRId64, u->key,
                       revision, known);
    return revision;
}

static void on_update_data(void *user, struct bytes data)
{
    buf_append_bytes(&((struct update *)user)->response, data);
}

static void on_update_closed(void *user, size_t outcome)
{
    struct update *u = user;
    struct apiserver *a = u->owner;
    struct bytes data = buf_bytes(&u->response), response;

    a->result->outcomes[outcome]++;
    if (outcome != 0 || !grpc_frame_next(&data, &response)) {
        a->error_count++;
        u->is_uncertain = true;
        list_push_back(&a->failed, &u->link);
        return;
    }
    a->model.revisions[u->key] = revision_after(u, response);
    a->model.revision = MAX(a->model.revision, a->model.revisions[u->key]);
    histogram_add(&a->latency, loop_clock_ns() - u->due_ns);
    a->in_flight--;
    list_push_front(&a->idle, &u->link);
}

static void update_send(struct update *u, struct grpc_client *client)
{
    static const struct grpc_call_handler handler = {on_update_data, on_update_closed};
    struct apiserver *a = u->owner;
    struct bytes request = workload_update(&a->workload, u->key, -a->model.revisions[u->key]);

    buf_clear(&u->response);
    if (!grpc_call_start(client, &u->call, "/etcdserverpb.KV/Txn", request, false, &handler, u))
        list_push_back(&a->failed, &u->link);
}

static void repeat_failed(struct apiserver *a)
{
    struct grpc_client *client = next_client(a);

    while (client != NULL && grpc_client_connected(client) && !list_empty(&a->failed))
        update_send(LIST_ENTRY(list_pop_front(&a->failed), struct update, link), client);
}

static uint64_t due_ns(const struct apiserver *a, uint64_t number, double rate)
{
    return a->begin_ns + (uint64_t)((double)number * 1e9 / rate);
}

static void send_updates(struct apiserver *a, uint64_t now)
{
    uint64_t keys = a->options->workload.key_space;
    struct grpc_client *client = next_client(a);

    while (client != NULL && !list_empty(&a->idle) && a->in_flight < keys &&
           due_ns(a, a->issued, a->options->rate) <= now) {
        struct update *u = LIST_ENTRY(list_pop_front(&a->idle), struct update, link);

        do
            u->key = prng_below(&a->workload.prng, keys);
        while (a->model.revisions[u->key] < 0);
        a->model.revisions[u->key] *= -1;
        u->due_ns = due_ns(a, a->issued++, a->options->rate);
        u->is_uncertain = false;
        a->in_flight++;
        update_send(u, client);
    }
}

/* ---- stages ---- */

static void send_page(struct apiserver *a, uint64_t due)
{
    struct grpc_client *client = client_at(a, a->options->connections);

    if (client != NULL)
        lister_send(&a->lister, client, due);
}

static void send_lists(struct apiserver *a, uint64_t now)
{
    const struct workload_options *o = &a->options->workload;
    uint64_t count = MIN(LIST_PAGES * o->range_limit, o->key_space);
    uint64_t due = due_ns(a, a->lister.page_count, a->options->page_rate);

    if (a->lister.next == a->lister.end && !grpc_call_is_open(&a->lister.call))
        lister_begin(&a->lister, LISTER_PAGES,
                     prng_below(&a->workload.prng, o->key_space - count + 1), count);
    if (due <= now)
        send_page(a, due);
}

static void print_latency(const char *name, const struct histogram *h)
{
    printf("\"%s\": {\"count\": %" PRIu64 ", \"p50_ms\": %.2f, \"p99_ms\": %.2f, "
           "\"p999_ms\": %.2f, \"max_ms\": %.2f, \"over_50_ms\": %" PRIu64 "}, ",
           name, h->count, (double)histogram_quantile(h, 0.5) / 1e6,
           (double)histogram_quantile(h, 0.99) / 1e6, (double)histogram_quantile(h, 0.999) / 1e6,
           (double)h->max_ns / 1e6, histogram_count_above(h, 50000000));
}

static void report(struct apiserver *a, uint64_t now)
{
    histogram_merge(&a->result->latency, &a->latency);
    printf("{");
    print_latency("interval", &a->latency);
    print_latency("all", &a->result->latency);
    print_latency("pages", &a->lister.latency);
    printf("\"elapsed_s\": %.3f, \"errors\": %" PRIu64 ", \"events\": %" PRIu64
           ", \"revision\": %" PRId64 "}\n",
           (double)(now - a->begin_ns) / 1e9,
           a->error_count + a->lister.error_count + a->watchers.error_count,
           a->watchers.event_count, a->model.revision);
    fflush(stdout);
    memset(&a->latency, 0, sizeof(a->latency));
    a->report_count++;
}

static bool is_over(const struct apiserver *a, uint64_t now)
{
    return now - a->begin_ns >= a->options->duration_ns ||
           (a->options->until_eof && poll(&(struct pollfd){.fd = STDIN_FILENO}, 1, 0) == 1);
}

static void check_progress(struct apiserver *a, uint64_t now)
{
    static const char *const waits[] = {[LEARNING] = "the first list",
                                        [WATCHING] = "the creation of the watchers",
                                        [DRAINING] = "the last updates or their events",
                                        [VERIFYING] = "the last list"};
    uint64_t progress = a->lister.next + a->watchers.event_count + a->result->outcomes[0];

    if (progress != a->progress || a->stage == UPDATING)
        a->progress_ns = now;
    a->progress = progress;
    if (now - a->progress_ns > PATIENCE_S * NS_PER_S)
        apiserver_fail("waited %d s for %s", PATIENCE_S, waits[a->stage]);
}

static void retry(struct apiserver *a, uint64_t now)
{
    struct grpc_client *client = client_at(a, a->options->connections + 1);

    a->retried_ns = now;
    check_progress(a, now);
    reconnect(a);
    repeat_failed(a);
    if (a->stage >= WATCHING && client != NULL)
        watchers_send(&a->watchers, client);
    if (a->stage == UPDATING && is_over(a, now))
        a->stage = DRAINING;
}

/* Each revision is one update, which one watcher gets. */
static bool is_drained(const struct apiserver *a)
{
    return a->in_flight == 0 && !grpc_call_is_open(&a->lister.call) &&
           (a->options->watchers == 0 ||
            a->watchers.event_count == (uint64_t)(a->model.revision - a->first_revision));
}

static void on_tick(void *user)
{
    struct apiserver *a = user;
    uint64_t now = loop_clock_ns();

    if (a->stage == UPDATING && now >= a->begin_ns + a->report_count * a->options->interval_ns)
        report(a, now);
    if (now - a->retried_ns >= RETRY_NS)
        retry(a, now);
    switch (a->stage) {
    case LEARNING:
    case VERIFYING:
        if (a->lister.next < a->lister.end)
            send_page(a, now);
        else if (!grpc_call_is_open(&a->lister.call))
            loop_stop(a->loop);
        break;
    case WATCHING:
        if (a->watchers.created >= a->options->watchers)
            loop_stop(a->loop);
        break;
    case UPDATING:
        send_updates(a, now);
        if (a->options->page_rate > 0)
            send_lists(a, now);
        break;
    case DRAINING:
        if (is_drained(a))
            loop_stop(a->loop);
        break;
    }
}

static void run_stage(struct apiserver *a, enum stage stage)
{
    a->stage = stage;
    a->progress_ns = loop_clock_ns();
    loop_run(a->loop);
}

static void run(struct apiserver *a, void (*go)(void *user), void *user)
{
    uint64_t keys = a->options->workload.key_space, cpu_ns;

    lister_begin(&a->lister, LISTER_LEARN, 0, keys);
    run_stage(a, LEARNING);
    a->first_revision = a->model.revision;
    watchers_init(&a->watchers, a->options, a->first_revision);
    run_stage(a, WATCHING);
    go(user);
    cpu_ns = load_cpu_ns();
    a->begin_ns = loop_clock_ns();
    run_stage(a, UPDATING);
    histogram_merge(&a->result->latency, &a->latency);
    a->result->elapsed_ns = loop_clock_ns() - a->begin_ns;
    a->result->cpu_ns = load_cpu_ns() - cpu_ns;
    a->result->events = a->watchers.event_count;
    lister_begin(&a->lister, LISTER_VERIFY, 0, keys);
    run_stage(a, VERIFYING);
}

int apiserver_run(const struct load_options *options, void (*go)(void *user), void *user,
                  struct load_result *ret)
{
    size_t update_count = options->connections * options->streams;
    struct apiserver a = {.options = options, .result = ret};
    struct loop_timer *tick;
    int r = load_tls_new(options, &a.tls);

    if (r != 0)
        return r;
    memset(ret, 0, sizeof(*ret));
    a.loop = loop_new();
    workload_init(&a.workload, &options->workload);
    a.model.revisions = xcalloc(options->workload.key_space, sizeof(*a.model.revisions));
    a.lister.options = options;
    a.lister.model = &a.model;
    a.connections = xcalloc(options->connections + 2, sizeof(*a.connections));
    a.updates = xcalloc(update_count, sizeof(*a.updates));
    list_init(&a.idle);
    list_init(&a.failed);
    for (size_t i = 0; i < update_count; i++) {
        a.updates[i].owner = &a;
        list_push_back(&a.idle, &a.updates[i].link);
    }
    tick = loop_timer_new(a.loop, "due requests", on_tick, &a);
    loop_timer_start(tick, TICK_MS, TICK_MS);
    run(&a, go, user);
    loop_timer_free(tick);
    for (size_t i = 0; i < options->connections + 2; i++)
        grpc_client_free(a.connections[i].client);
    for (size_t i = 0; i < update_count; i++)
        buf_fini(&a.updates[i].response);
    free(a.updates);
    free(a.connections);
    free(a.model.revisions);
    watchers_fini(&a.watchers);
    buf_fini(&a.lister.response);
    workload_fini(&a.workload);
    loop_free(a.loop);
    tls_context_free(a.tls);
    return 0;
}
