/*
 * Requests that wait for an event of API 2. stored finds the events; here stands who waits and how
 * far each has come, so that a stored that comes back is asked to go on from there: its clients
 * see nothing of a restart (lib/proto/v2.h).
 *
 *   ASKED -> WAITING -> over          (a stream stays WAITING)
 *     ^         |
 *     +- link --+- or the client is slow: PAUSED until it took what there is
 *
 * A wait costs its struct and its path. What came with the request is let go (http_req_park). A
 * large event is kept once for all its waits, and written to each as fast as its client reads.
 */
#include <assert.h>
#include <stdlib.h>

#include "gatewayd/activity/traffic.h"
#include "gatewayd/gatewayd.h"
#include "lib/server/client.h"
#include "lib/server/request.h"
#include "gatewayd/v2/v2.h"
#include "lib/http/http_server.h"
#include "lib/proto/messages.h"
#include "lib/proto/outcome.h"
#include "lib/server/budget.h"
#include "lib/util/containers/hmap.h"
#include "lib/util/macros.h"
#include "lib/util/xmalloc.h"

enum {
    QUEUED_BYTES_MAX = 256 << 10, /* of a stream whose client does not read */
    PIECE_BYTES = 64 << 10,       /* of a large event */
};

struct event_json {
    size_t wait_count; /* that have yet to write it; the budget is charged while there are any */
    bool is_last;      /* v2_waits.last_event */
    size_t len;
    uint8_t data[];
};

/* What remains to be written of an event. */
struct unsent {
    struct list node;
    struct event_json *json;
    size_t at;
};

enum wait_state {
    WAIT_ASKED,   /* or to be asked, when there is no link */
    WAIT_WAITING, /* everything before `since` was delivered */
    WAIT_PAUSED,
};

struct v2_wait {
    struct v2_task task;
    struct gatewayd *gw;
    struct http_req *req;
    uint64_t id;
    uint64_t since; /* the next index of interest; 0: whatever comes */
    struct list unsent;
    struct budget_claim claim; /* for a large event from the history */
    enum wait_state state : 8;
    uint8_t flags;
    bool begun : 1;        /* the client has its headers */
    bool is_anonymous : 1; /* neither a v2 user nor a v3 user */
    uint16_t path_len;
    uint32_t identity_len;
    uint8_t texts[]; /* path, identity */
};

struct v2_waits {
    struct gatewayd *gw;
    struct hmap by_id;
    uint64_t last_id;
    uint64_t told; /* everybody who is WAITING has what happened up to here */
    struct event_json *last_event;
    bool linked;
};

/* ---- events ---- */

static void event_json_free_if_unused(struct event_json *json)
{
    if (json->wait_count == 0 && !json->is_last)
        free(json);
}

static void forget_last_event(struct v2_waits *ws)
{
    if (ws->last_event == NULL)
        return;
    ws->last_event->is_last = false;
    event_json_free_if_unused(TAKE(ws->last_event));
}

static void set_last_event(struct v2_waits *ws, struct bytes text)
{
    forget_last_event(ws);
    ws->last_event = xmalloc(sizeof(*ws->last_event) + text.len);
    *ws->last_event = (struct event_json){.is_last = true, .len = text.len};
    memcpy(ws->last_event->data, text.data, text.len);
}

static void unsent_add(struct v2_wait *w, struct event_json *json)
{
    struct unsent *u = xcalloc(1, sizeof(*u));

    u->json = json;
    if (json->wait_count++ == 0)
        budget_add(json->len);
    list_push_back(&w->unsent, &u->node);
}

static void unsent_free(struct unsent *u)
{
    if (--u->json->wait_count == 0)
        budget_remove(u->json->len);
    event_json_free_if_unused(u->json);
    list_remove(&u->node);
    free(u);
}

static size_t unread_bytes(const struct v2_wait *w)
{
    size_t bytes = http_req_queued(w->req);

    LIST_FOREACH(it, &w->unsent) {
        const struct unsent *u = LIST_ENTRY(it, struct unsent, node);

        bytes += u->json->len - u->at;
    }
    return bytes;
}

/* ---- what stored is told ---- */

static void send_wait(struct v2_wait *w)
{
    struct buf *body = backend_stored_begin(w->gw->backend, PROTO_V2_WAIT, w->id);

    w->state = WAIT_ASKED;
    if (body == NULL)
        return; /* on_up does it */
    proto_v2_wait_encode(body, &(struct proto_v2_wait){
                                   .flags = w->flags,
                                   .since = w->since,
                                   .identity = bytes_of(w->texts + w->path_len, w->identity_len),
                                   .path = bytes_of(w->texts, w->path_len),
                               });
    backend_stored_end(w->gw->backend);
}

static void send_unwait(const struct v2_wait *w)
{
    if (w->gw->v2_waits->linked &&
        backend_stored_begin(w->gw->backend, PROTO_V2_UNWAIT, w->id) != NULL)
        backend_stored_end(w->gw->backend);
}

/* Whatever still comes for the old number finds nobody. */
static void ask_anew(struct v2_wait *w)
{
    struct v2_waits *ws = w->gw->v2_waits;

    hmap_remove(&ws->by_id, w->id);
    w->id = ++ws->last_id;
    hmap_put(&ws->by_id, w->id, w);
    send_wait(w);
}

/* ---- the client ---- */

/* stored is done with it; the request may still be open. */
static void wait_over(struct v2_wait *w)
{
    hmap_remove(&w->gw->v2_waits->by_id, w->id);
    w->id = 0;
}

/* Small events are written at once, and a large one piece by piece. */
static void write_unsent(struct v2_wait *w)
{
    while (!list_empty(&w->unsent)) {
        struct unsent *u = LIST_ENTRY(w->unsent.next, struct unsent, node);
        struct bytes piece =
            bytes_of(u->json->data + u->at, MIN(u->json->len - u->at, (size_t)PIECE_BYTES));

        if (u->json->len > PIECE_BYTES && http_req_queued(w->req) >= PIECE_BYTES)
            return;
        http_respond_data(w->req, &piece, 1);
        activity_on_v2_data(w->gw, server_request_of(w->req), bytes_of(w->texts, w->path_len),
                            (w->flags & PROTO_V2_WAIT_RECURSIVE) != 0, piece.len);
        u->at += piece.len;
        if (u->at == u->json->len)
            unsent_free(u);
    }
    if (w->id == 0)
        http_respond_end(w->req, NULL, 0);
}

static void resume_if_read(struct v2_wait *w)
{
    if (w->id != 0 && w->state == WAIT_PAUSED && !w->claim.is_waiting && unread_bytes(w) == 0)
        ask_anew(w);
}

static void drained(struct v2_task *task)
{
    struct v2_wait *w = CONTAINER_OF(task, struct v2_wait, task);

    write_unsent(w);
    resume_if_read(w);
}

static void closed(struct v2_task *task)
{
    struct v2_wait *w = CONTAINER_OF(task, struct v2_wait, task);

    if (w->id != 0) {
        if (w->state != WAIT_PAUSED)
            send_unwait(w);
        wait_over(w);
    }
    while (!list_empty(&w->unsent))
        unsent_free(LIST_ENTRY(w->unsent.next, struct unsent, node));
    budget_release(&w->claim);
    free(w);
}

static const struct v2_task_ops wait_ops = {.drained = drained, .closed = closed};

static void begin_answer(struct v2_wait *w, const struct proto_v2_head *head)
{
    struct v2_headers headers;

    if (w->begun)
        return;
    w->begun = true;
    v2_headers_make(w->gw, head, &headers);
    server_respond_begin(w->req, head->status, "application/json", headers.list, headers.count);
    http_req_park(w->req);
}

void v2_wait_begin(struct v2_call *call, const struct proto_v2_wait *m)
{
    struct v2_waits *ws = call->gw->v2_waits;
    struct v2_wait *w = xmalloc(sizeof(*w) + m->path.len + m->identity.len);

    static_assert((int)PROTO_V2_PATH_BYTES_MAX <= (int)UINT16_MAX, "path_len has it");
    *w = (struct v2_wait){
        .task.ops = &wait_ops,
        .gw = call->gw,
        .req = call->req,
        .id = ++ws->last_id,
        .since = m->since,
        .flags = m->flags,
        .is_anonymous = call->stamp == NULL,
        .path_len = (uint16_t)m->path.len,
        .identity_len = (uint32_t)m->identity.len,
    };
    list_init(&w->unsent);
    memcpy(w->texts, m->path.data, m->path.len);
    if (m->identity.len != 0)
        memcpy(w->texts + m->path.len, m->identity.data, m->identity.len);
    hmap_put(&ws->by_id, w->id, w);
    v2_call_fini(call);
    server_request_of(w->req)->state = &w->task;
    send_wait(w);
}

/* ---- what stored says ---- */

static void on_waiting(struct v2_wait *w, struct bytes body)
{
    struct proto_v2_head head;

    if (proto_v2_head_decode(&body, &head) != 0)
        return;
    if (w->state == WAIT_PAUSED)
        return; /* events were dropped since, so its position must not advance */
    w->state = WAIT_WAITING;
    w->since = MAX(w->since, head.index + 1);
    begin_answer(w, &head);
}

/* An answer that has begun cannot say that the history is gone: the client asks again, and hears. */
static void refuse(struct v2_wait *w, const struct proto_v2_head *head, struct bytes json)
{
    struct v2_headers headers;

    wait_over(w);
    if (w->begun) {
        http_req_reset(w->req, HTTP_RESET_CANCEL);
        return;
    }
    v2_headers_make(w->gw, head, &headers);
    server_respond_with(w->req, head->status, "application/json", headers.list, headers.count,
                        json);
}

static void pause_wait(struct v2_wait *w)
{
    send_unwait(w);
    w->state = WAIT_PAUSED;
}

static void deliver(struct v2_wait *w, struct event_json *json)
{
    unsent_add(w, json);
    if ((w->flags & PROTO_V2_WAIT_STREAM) == 0)
        wait_over(w);
    write_unsent(w);
    if (w->id != 0 && unread_bytes(w) > QUEUED_BYTES_MAX)
        pause_wait(w);
}

static void on_room(struct budget_claim *claim)
{
    resume_if_read(CONTAINER_OF(claim, struct v2_wait, claim));
}

/* An event from the history is this wait's alone, and can be asked for again. */
static bool has_room_for(struct v2_wait *w, const struct event_json *json)
{
    if (w->state == WAIT_ASKED && json->len > BUDGET_SMALL_BYTES &&
        !budget_claim(&w->claim, json->len,
                      server_request_connection_hash(server_request_of(w->req)),
                      http_req_peer(w->req), on_room))
        return false;
    budget_release(&w->claim);
    return true;
}

/* w is NULL if the wait has ended; the event's JSON may still be meant for others. */
static void on_event(struct v2_waits *ws, struct v2_wait *w, struct bytes body)
{
    struct proto_v2_event event;
    struct proto_v2_head head;

    if (proto_v2_event_decode(body, &event) != 0 || proto_v2_head_decode(&event.answer, &head) != 0)
        return;
    if (event.event_index != 0 && event.answer.len != 0)
        set_last_event(ws, event.answer);
    if (w == NULL || w->state == WAIT_PAUSED)
        return;
    if (event.event_index == 0) {
        refuse(w, &head, event.answer);
    } else if (ws->last_event == NULL) {
        http_req_reset(w->req, HTTP_RESET_INTERNAL_ERROR);
    } else if (!has_room_for(w, ws->last_event)) {
        pause_wait(w);
    } else {
        w->since = event.event_index + 1;
        begin_answer(w, &head);
        deliver(w, ws->last_event);
    }
}

static void on_batch_end(struct v2_wait *w)
{
    w->state = WAIT_PAUSED;
    resume_if_read(w);
}

static void on_up(void *user)
{
    struct v2_waits *ws = ((struct gatewayd *)user)->v2_waits;
    uint64_t id;
    void *w;

    ws->linked = true;
    for (size_t at = 0; hmap_next(&ws->by_id, &at, &id, &w);)
        if (((struct v2_wait *)w)->state != WAIT_PAUSED)
            send_wait(w);
}

static void on_down(void *user)
{
    struct v2_waits *ws = ((struct gatewayd *)user)->v2_waits;
    uint64_t id;
    void *each;

    for (size_t at = 0; hmap_next(&ws->by_id, &at, &id, &each);) {
        struct v2_wait *w = each;

        if (w->state == WAIT_WAITING) {
            w->since = MAX(w->since, ws->told + 1);
            w->state = WAIT_ASKED;
        }
    }
    ws->linked = false;
    ws->told = 0;
}

static void wait_again(void *user)
{
    on_down(user);
    on_up(user);
}

static void on_message(void *user, uint16_t type, uint64_t id, struct bytes body)
{
    struct v2_waits *ws = ((struct gatewayd *)user)->v2_waits;
    struct v2_wait *w = hmap_get(&ws->by_id, id);
    struct proto_u64 told;

    if (type == PROTO_V2_TOLD && proto_u64_decode(body, &told) == 0)
        ws->told = MAX(ws->told, told.value);
    else if (type == PROTO_V2_WAIT_AGAIN && id == 0)
        wait_again(user);
    else if (type == PROTO_V2_WAIT_AGAIN && w != NULL)
        on_batch_end(w);
    else if (type == PROTO_V2_WAITING && w != NULL)
        on_waiting(w, body);
    else if (type == PROTO_V2_EVENT)
        on_event(ws, w, body);
}

const struct backend_watch_ops v2_wait_backend_ops = {on_up, on_down, on_message};

/* ---- changes of authentication ---- */

static void end_closed(struct v2_wait *w, const char *cause)
{
    if (w->state != WAIT_PAUSED)
        send_unwait(w);
    wait_over(w);
    if (w->begun)
        http_req_reset(w->req, HTTP_RESET_CANCEL);
    else
        v2_refuse(w->gw, w->req, V2_NOT_PERMITTED, cause);
}

/* stored checks permissions when a wait is sent. Events that are already on their way are dropped,
 * and come again from the history if the wait is still permitted. */
static void recheck(struct v2_wait *w)
{
    const struct v2_waits *ws = w->gw->v2_waits;

    if (!ws->linked || w->state == WAIT_PAUSED)
        return; /* it will be sent again anyway */
    if (w->state == WAIT_WAITING)
        w->since = MAX(w->since, ws->told + 1);
    send_unwait(w);
    ask_anew(w);
}

void v2_waits_recheck(struct v2_waits *ws, const char *closed_cause)
{
    bool has_v2_auth = backend_auth_state(ws->gw->backend)->v2_enabled;
    size_t count = 0;
    uint64_t *ids;
    uint64_t id;
    void *each;

    if (ws->by_id.count == 0)
        return;
    ids = xcalloc(ws->by_id.count, sizeof(*ids)); /* the second loop changes the map */
    for (size_t at = 0; hmap_next(&ws->by_id, &at, &id, &each);)
        ids[count++] = id;
    for (size_t i = 0; i < count; i++) {
        struct v2_wait *w = hmap_get(&ws->by_id, ids[i]);

        if (closed_cause != NULL && w->is_anonymous)
            end_closed(w, closed_cause);
        else if (has_v2_auth)
            recheck(w);
    }
    free(ids);
}

/* ---- life ---- */

struct v2_waits *v2_waits_new(struct gatewayd *gw)
{
    struct v2_waits *ws = xcalloc(1, sizeof(*ws));

    ws->gw = gw;
    return ws;
}

void v2_waits_free(struct v2_waits *ws)
{
    if (ws == NULL)
        return;
    forget_last_event(ws);
    hmap_fini(&ws->by_id);
    free(ws);
}

void v2_waits_end(struct v2_waits *ws, uint64_t before_ms)
{
    uint64_t id;
    void *each;

    for (size_t at = 0; hmap_next(&ws->by_id, &at, &id, &each);) {
        struct v2_wait *w = each;

        if (http_req_start_ms(w->req) < before_ms)
            http_req_reset(w->req, HTTP_RESET_NO_ERROR);
    }
}
