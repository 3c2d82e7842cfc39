/* See attempts.h. */
#include "proxyd/forward/attempts.h"

#include "lib/http/http_client.h"
#include "lib/loop/loop.h"
#include "lib/server/client.h"
#include "lib/server/request.h"
#include "lib/server/slow_line.h"
#include "proxyd/proxyd.h"
#include "proxyd/status.h"
#include "proxyd/upstream/endpoint.h"
#include "proxyd/upstream/grpc_call.h"
#include "proxyd/upstream/members.h"

enum { PAUSE_MS = 50, RETRY_MS_MAX = 5000, PROGRESS_MS = BUDGET_STALL_MS / 5 };

bool attempts_have_time(struct attempts *a)
{
    if (a->give_up_ms == 0)
        a->give_up_ms = loop_now_ms(a->p->loop) + RETRY_MS_MAX;
    return loop_now_ms(a->p->loop) < a->give_up_ms;
}

void attempts_reset(struct attempts *a)
{
    a->tried = a->refused = a->give_up_ms = 0;
}

void attempts_fail(struct attempts *a, int status, const char *text)
{
    budget_release(&a->claim);
    status_count_dropped(a->p, a->request, status == 503 ? DROP_NO_ENDPOINT : DROP_NO_RESPONSE);
    a->ops->fail(a, status, text);
}

static struct endpoint *pick(struct attempts *a)
{
    struct members *m = a->p->members;
    struct endpoint *leader;

    if (a->order == ATTEMPT_STEADY)
        return members_pick_steady(m, a->tried);
    if (a->order == ATTEMPT_LEADER_FIRST && a->tried == 0 && (leader = members_leader(m)) != NULL)
        return leader;
    return members_pick(m, a->tried);
}

struct http_client *attempts_client(struct attempts *a, enum traffic traffic)
{
    a->client = endpoint_client_for(a->at, traffic);
    return a->client;
}

/* An endpoint that has failed in another way may yet serve the request. */
bool attempts_note_failure(struct attempts *a, struct bytes text)
{
    members_note_failure(a->p->members, a->at, a->client, text);
    if (!refusal_is_of_one_member(text))
        return false;
    a->refused |= UINT64_C(1) << endpoint_number(a->at);
    return (a->tried & ~a->refused) != 0 ||
           members_have_alternative(a->p->members, a->at, a->tried);
}

bool attempts_await_voter(struct attempts *a)
{
    return members_have_alternative(a->p->members, a->at, UINT64_MAX);
}

void attempts_next(struct attempts *a)
{
    while ((a->at = pick(a)) != NULL) {
        a->tried |= UINT64_C(1) << endpoint_number(a->at);
        a->sent_ns = loop_now_ns(a->p->loop);
        if (a->ops->send(a))
            return;
    }
    if ((a->tried != 0 || members_may_connect(a->p->members)) && attempts_have_time(a)) {
        a->tried = 0;
        list_push_back(&a->p->waiting, &a->waiting);
        if (!loop_timer_active(a->p->again))
            loop_timer_start(a->p->again, PAUSE_MS, 0);
    } else if (a->tried != 0) {
        attempts_fail(a, 502, "httpproxy: unable to get response from any endpoint");
    } else {
        attempts_fail(a, 503, members_unavailable_text(a->p->members));
    }
}

static void on_room(struct budget_claim *claim)
{
    struct attempts *a = CONTAINER_OF(claim, struct attempts, claim);

    attempts_reset(a);
    attempts_next(a);
}

bool attempts_claim(struct attempts *a, size_t bytes)
{
    if (budget_claim(&a->claim, bytes, server_request_connection_hash(a->request),
                     http_req_peer(a->request->http), on_room))
        return true;
    server_request_step_aside(a->request);
    return false;
}

static void on_progress_timer(void *user)
{
    struct attempts *a = user;

    if (*a->upstream == NULL || http_req_queued(a->request->http) == 0)
        loop_timer_stop(a->progress_timer);
    else if (http_req_stalled_ms(a->request->http) < BUDGET_STALL_MS)
        http_call_show_progress(*a->upstream);
}

void attempts_relay_progress(struct attempts *a, struct http_call *const *upstream)
{
    a->upstream = upstream;
    if (a->progress_timer == NULL)
        a->progress_timer = loop_timer_new(a->p->loop, "slow client", on_progress_timer, a);
    if (!loop_timer_active(a->progress_timer))
        loop_timer_start(a->progress_timer, PROGRESS_MS, PROGRESS_MS);
}

void attempts_start(struct attempts *a)
{
    a->began_ns = loop_now_ns(a->p->loop);
    list_init(&a->waiting);
    attempts_next(a);
}

void attempts_explain(const struct attempts *a, bool is_sent, struct slow_line *line)
{
    if (a->began_ns == 0) {
        slow_line_rest(line, "prepare");
        return;
    }
    slow_line_pass(line, "prepare", a->began_ns);
    if (is_sent) {
        slow_line_add_field(line, "endpoint", a->at->url.text);
        slow_line_pass(line, "queued", a->sent_ns);
    }
    slow_line_rest(line, is_sent ? "member" : "queued");
}

void attempts_fini(struct attempts *a)
{
    budget_release(&a->claim);
    loop_timer_free(a->progress_timer);
    if (a->waiting.next != NULL)
        list_remove(&a->waiting);
}

void attempts_resume(void *proxyd)
{
    struct proxyd *p = proxyd;
    struct list now;

    list_init(&now);
    list_move_all(&now, &p->waiting);
    while (!list_empty(&now))
        attempts_next(LIST_ENTRY(list_pop_front(&now), struct attempts, waiting));
}
