/* See slow_requests.h. The stages are those of the request's last backend call. */
#include "gatewayd/status/slow_requests.h"

#include <stdlib.h>

#include "gatewayd/gatewayd.h"
#include "gatewayd/v2/v2.h"
#include "gatewayd/v3/call.h"
#include "lib/loop/loop.h"
#include "lib/proto/stages.h"
#include "lib/server/slow_line.h"
#include "lib/util/xmalloc.h"

enum { PATIENCE_MS = 1000 };

/* A line that waits for STAGES. */
struct question {
    struct list node; /* in gatewayd.slow_requests */
    struct slow_line *line;
    struct loop_timer *timer;
    uint64_t id, answered_ns;
    bool is_write, is_whole; /* is_whole: all of the response has come from stored */
};

/* A request that stored has answered has passed every stage, whenever a daemon noticed that. */
static void pass(const struct question *q, const char *name, uint64_t until_ns)
{
    if (q->answered_ns != 0 && (until_ns == 0 || until_ns > q->answered_ns))
        until_ns = q->answered_ns;
    slow_line_pass(q->line, name, until_ns);
}

static void pass_stages(const struct question *q, const struct proto_stages *m)
{
    pass(q, "handover", m->taken_ns);
    if (q->is_write) {
        pass(q, "wal", 1); /* only for the order of the fields */
        pass(q, "replication", m->appended_ns);
        pass(q, "wal", m->durable_ns);
        pass(q, "replication", m->ready_ns);
    } else {
        pass(q, "read_index", m->ready_ns);
    }
}

/* `name` gets the time until stored's response. */
static void conclude(struct question *q, const char *name)
{
    pass(q, name, q->answered_ns);
    slow_line_pass(q->line, "respond", q->is_whole ? SLOW_LINE_END : 0);
    slow_line_write(q->line);
    list_remove(&q->node);
    loop_timer_free(q->timer);
    free(q);
}

static void on_silence(void *user)
{
    struct question *q = user;

    conclude(q, q->is_write ? "raftd" : "stored");
}

void slow_requests_on_stages(void *gatewayd, uint64_t id, struct bytes body)
{
    struct gatewayd *gw = gatewayd;
    struct proto_stages stages;

    LIST_FOREACH(it, &gw->slow_requests) {
        struct question *q = LIST_ENTRY(it, struct question, node);

        if (q->id != id)
            continue;
        if (proto_stages_decode(body, &stages) != 0) {
            conclude(q, "unknown");
            return;
        }
        pass_stages(q, &stages);
        conclude(q, q->is_write ? "apply" : "execute");
        return;
    }
}

void slow_requests_flush(struct gatewayd *gw)
{
    while (!list_empty(&gw->slow_requests))
        conclude(LIST_ENTRY(gw->slow_requests.next, struct question, node), "unknown");
}

static void ask(struct gatewayd *gw, struct slow_line *line, const struct backend_call *call)
{
    struct question *q = xmalloc(sizeof(*q));

    *q = (struct question){
        .line = line,
        .timer = loop_timer_new(gw->loop, "slow request", on_silence, q),
        .id = call->id,
        .answered_ns = call->answered_ns,
        .is_write = call->type == BACKEND_PROPOSE,
        .is_whole = call->is_answered,
    };
    list_init(&q->node);
    list_push_back(&gw->slow_requests, &q->node);
    loop_timer_start(q->timer, backend_ask_stages(gw->backend, call) ? PATIENCE_MS : 0, 0);
}

void slow_requests_on_finished(struct gatewayd *gw, const struct server_request *r)
{
    static const struct backend_call none;
    const struct backend_call *call = &none;
    struct slow_line *line;

    if (r->method != NULL && r->state != NULL) {
        call = &CONTAINER_OF((struct server_call *)r->state, struct grpc_call, base)->backend;
    } else if (r->front == &v2_front && r->state != NULL) {
        call = v2_backend_call_of(r->state);
    }
    if (call == NULL || (line = slow_line_new(r)) == NULL)
        return;
    if (call->began_ns == 0) {
        slow_line_rest(line, "prepare");
        slow_line_write(line);
        return;
    }
    slow_line_pass(line, "prepare", call->began_ns);
    slow_line_pass(line, "queued", call->sent ? call->sent_ns : 0);
    if (call->sent && (call->type == BACKEND_PROPOSE || call->type == BACKEND_READ)) {
        ask(gw, line, call);
        return;
    }
    if (call->sent)
        slow_line_rest(line, "raftd");
    slow_line_write(line);
}
