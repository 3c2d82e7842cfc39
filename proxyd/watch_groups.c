/*
 * See watch_groups.h. A group is one stream to one member with one watch on it:
 *
 *   CALLING --created--> LIVE --lost--> CALLING (from `known` + 1) ...
 *
 * A client that wants what comes from now on stands once the cluster has said what now is (now.h). One that
 * names a revision joins when nothing has happened since. Members are asked for the revision before the first
 * that somebody wants: one that is still to come gets no answers about progress.
 *
 * A client that cannot join gets a group of its own, which merges into the shared one once it has
 * caught up. A quiet group asks for progress now and then, so that it can resume after a compaction.
 */
#include "proxyd/watch_groups.h"

#include <errno.h>
#include <stdlib.h>
#include <string.h>
#include <xxhash.h>

#include "lib/etcd/fields.h"
#include "lib/http/http_client.h"
#include "lib/loop/loop.h"
#include "lib/util/hmap.h"
#include "lib/util/macros.h"
#include "lib/util/shared_bytes.h"
#include "lib/util/xmalloc.h"
#include "lib/wire/pb.h"
#include "proxyd/grpc_call.h"
#include "proxyd/members.h"
#include "proxyd/now.h"
#include "proxyd/proxyd.h"
#include "proxyd/watch_message.h"

enum {
    AGAIN_MS = 50,
    TEND_MS_MIN = 1000,
    LEADERLESS_S = 10, /* then who requires a leader is told */
};

struct watch_groups {
    struct proxyd *p;
    struct hmap
        by_key; /* hash of a group's key; those that share theirs with another are not in it */
    struct list all;
    size_t count;
    struct buf newest; /* ResponseHeader that any member sent */
    int64_t newest_revision;
};

struct watch_group {
    struct watch_groups *gs;
    struct list link;
    struct list watchers;
    size_t watcher_count;
    uint64_t hash;
    struct buf key; /* identity and wish: what makes two watches the same */
    struct buf wish;
    struct caller caller;
    struct endpoint *at;
    struct http_call *call; /* with that */
    uint64_t tried;
    struct buf in, header;
    size_t held_bytes;        /* of `in`: fragments of a response whose end has not come */
    int64_t last_tended;      /* `last` at the previous tick */
    struct loop_timer *timer; /* calls again, tends a live group, or frees */
    int64_t start;            /* as the first client wished */
    int64_t known;            /* all events up to here have been passed on */
    int64_t since, last;      /* nothing is known of before; the newest event */
    bool live, was_live, is_over;
    uint64_t lost_ns;
    struct now *now; /* under way, for those up to this number */
    uint64_t now_wanted, now_asking, now_answered;
    struct buf now_header; /* of its last answer */
    int64_t now_revision;
    /* questions for progress, counted: wanted by somebody, under way, answered */
    uint64_t wanted, asking, answered;
};

struct watch_groups *watch_groups_new(struct proxyd *p)
{
    struct watch_groups *gs = xcalloc(1, sizeof(*gs));

    gs->p = p;
    gs->by_key = HMAP_INIT;
    gs->newest = BUF_INIT;
    list_init(&gs->all);
    return gs;
}

static void group_free(struct watch_group *g)
{
    if (hmap_get(&g->gs->by_key, g->hash) == g)
        hmap_remove(&g->gs->by_key, g->hash);
    if (g->call != NULL)
        http_call_cancel(g->call);
    now_forget(g->now);
    buf_fini(&g->now_header);
    list_remove(&g->link);
    g->gs->count--;
    loop_timer_free(g->timer);
    buf_fini(&g->key);
    buf_fini(&g->wish);
    buf_fini(&g->in);
    buf_fini(&g->header);
    caller_fini(&g->caller);
    free(g);
}

void watch_groups_free(struct watch_groups *gs)
{
    if (gs == NULL)
        return;
    while (!list_empty(&gs->all))
        group_free(LIST_ENTRY(gs->all.next, struct watch_group, link));
    hmap_fini(&gs->by_key);
    buf_fini(&gs->newest);
    free(gs);
}

/* From within its own callbacks: it goes in a moment. */
static void group_over(struct watch_group *g)
{
    if (g->is_over)
        return;
    g->is_over = true;
    if (hmap_get(&g->gs->by_key, g->hash) == g)
        hmap_remove(&g->gs->by_key, g->hash);
    if (g->call != NULL)
        http_call_cancel(TAKE(g->call));
    loop_timer_start(g->timer, 0, 0);
}

/* ---- all watchers of a group: any of them may leave meanwhile ---- */

static void take_all(struct watch_group *g, struct list *ret)
{
    list_init(ret);
    while (!list_empty(&g->watchers))
        list_push_back(ret, list_pop_front(&g->watchers));
}

static struct watcher *next_of(struct watch_group *g, struct list *from)
{
    struct watcher *w;

    if (list_empty(from))
        return NULL;
    w = LIST_ENTRY(list_pop_front(from), struct watcher, link);
    list_push_back(&g->watchers, &w->link);
    return w;
}

/* NULL: no more. It is in no group then. */
static struct watcher *let_go(struct watch_group *g)
{
    struct watcher *w;

    if (list_empty(&g->watchers))
        return NULL;
    w = LIST_ENTRY(list_pop_front(&g->watchers), struct watcher, link);
    w->group = NULL;
    g->watcher_count--;
    return w;
}

static void fail_all(struct watch_group *g, int code, struct bytes message)
{
    struct watcher *w;

    while ((w = let_go(g)) != NULL)
        w->ops->failed(w, code, message);
    group_over(g);
}

/* ---- what the member says ---- */

static void ask_now(struct watch_group *g);
static void go_on_apart(struct watch_group *g, struct watcher *w);
static void stand_apart(struct watch_group *g, struct watcher *w, struct bytes header,
                        int64_t start);

static void stand(struct watcher *w, struct bytes header, int64_t revision)
{
    w->stands = true;
    if (w->start == 0)
        w->start = revision + 1;
    w->ops->created(w, header, revision);
}

static void send_question(struct watch_group *g)
{
    CLEANUP(buf_fini) struct buf request = BUF_INIT;

    if (!g->live || g->call == NULL || g->asking > g->answered || g->wanted == g->answered)
        return;
    g->asking = g->wanted;
    watch_progress_put(&request);
    http_call_data(g->call, buf_bytes(&request));
}

/* The cluster has said what now is, to all who wanted to know before it was asked. */
static void on_now(void *user, struct bytes header, int64_t revision)
{
    struct watch_group *g = user;
    struct watcher *w;
    struct list todo;

    g->now = NULL;
    g->now_answered = g->now_asking;
    buf_clear(&g->now_header);
    buf_append_bytes(&g->now_header, header);
    g->now_revision = revision;
    if (!g->was_live) { /* refused: so will the watch be, and say why */
        g->start = revision;
        loop_timer_start(g->timer, 0, 0);
        return;
    }
    take_all(g, &todo);
    while ((w = next_of(g, &todo)) != NULL) {
        int64_t first = w->start != 0 ? w->start : revision + 1;

        if (w->stands || w->after > g->now_answered)
            continue;
        if (header.len == 0)
            stand_apart(g, w, header, w->start);
        else if (first <= MAX(g->since, g->last)) /* it has gone by meanwhile */
            stand_apart(g, w, header, w->start != 0 ? w->start : revision);
        else
            stand(w, header, revision);
    }
    ask_now(g);
}

static void ask_now(struct watch_group *g)
{
    bool is_calling = !g->was_live && g->now_answered != 0; /* it asks when it is live */
    CLEANUP(buf_fini) struct buf range = BUF_INIT;

    if (g->now != NULL || g->now_wanted == g->now_answered || g->is_over || is_calling)
        return;
    g->now_asking = g->now_wanted;
    watch_wish_range(buf_bytes(&g->wish), &range);
    g->now = now_ask(g->gs->p, buf_bytes(&range), &g->caller, on_now, g);
}

static void on_created(struct watch_group *g, const struct watch_response *m)
{
    struct bytes header = g->now_header.len != 0 ? buf_bytes(&g->now_header) : m->header;
    int64_t revision = MAX(g->start - 1, m->header_revision);

    struct watcher *w;
    struct list todo;

    g->live = true;
    loop_timer_start(g->timer, TEND_MS_MIN, 0);
    g->tried = 0;
    if (!g->was_live)
        g->known = g->since = g->last = g->start > 0 ? g->start - 1 : m->header_revision;
    g->was_live = true;
    take_all(g, &todo);
    while ((w = next_of(g, &todo)) != NULL)
        if (!w->stands && w->after <= g->now_answered)
            stand(w, header, g->now_header.len != 0 ? g->now_revision : revision);
    g->asking = g->answered; /* what was asked on another stream is not answered here */
    send_question(g);
    ask_now(g); /* for those who came meanwhile */
}

static void on_canceled(struct watch_group *g, const struct watch_response *m,
                        struct bytes response)
{
    struct watcher *w;
    struct list todo;

    take_all(g, &todo);
    while (m->compact_revision != 0 && (w = next_of(g, &todo)) != NULL)
        if (w->stands && w->start > m->compact_revision)
            go_on_apart(g, w);
    while (!list_empty(&todo))
        list_push_back(&g->watchers, list_pop_front(&todo));
    while ((w = let_go(g)) != NULL)
        w->ops->canceled(w, response);
    group_over(g);
}

static void on_answer(struct watch_group *g, const struct watch_response *m)
{
    struct watcher *w;
    struct list todo;

    g->known = MAX(g->known, m->header_revision);
    g->answered = g->asking;
    take_all(g, &todo);
    while ((w = next_of(g, &todo)) != NULL) {
        if (w->asked != 0 && w->asked <= g->answered) {
            w->asked = 0;
            w->ops->progress(w, m->header, m->header_revision);
        }
    }
    send_question(g);
}

static void tell_progress(struct watch_group *g, const struct watch_response *m,
                          struct bytes response)
{
    struct shared_bytes *shared = shared_bytes_new(response);
    struct watcher *w;
    struct list todo;

    g->known = MAX(g->known, m->header_revision);
    take_all(g, &todo);
    while ((w = next_of(g, &todo)) != NULL)
        if (w->stands && w->wants_progress)
            w->ops->response(w, shared);
    shared_bytes_unref(shared);
}

static void tell_events(struct watch_group *g, const struct watch_response *m,
                        struct bytes response)
{
    struct shared_bytes *shared = shared_bytes_new(response);
    struct watcher *w;
    struct list todo;

    g->last = m->last;
    if (!m->fragment)
        g->known = MAX(g->known, m->last);
    take_all(g, &todo);
    while ((w = next_of(g, &todo)) != NULL) {
        CLEANUP(buf_fini) struct buf later = BUF_INIT;
        struct shared_bytes *own;

        if (!w->stands || m->last < w->start)
            continue;
        if (m->first >= w->start) {
            w->ops->response(w, shared);
            continue;
        }
        watch_response_from(response, w->start, &later);
        own = shared_bytes_new(buf_bytes(&later));
        w->ops->response(w, own);
        shared_bytes_unref(own);
    }
    shared_bytes_unref(shared);
}

static void take_message(struct watch_group *g, struct bytes message)
{
    CLEANUP(buf_fini) struct buf rest = BUF_INIT;
    CLEANUP(buf_fini) struct buf named = BUF_INIT;
    struct watch_response m;

    if (!watch_leave_namespace(g->gs->p->conf->namespace, &message, &named) ||
        !watch_response_read(message, &m, &rest)) {
        fail_all(g, GRPC_UNAVAILABLE, BYTES_LIT("httpproxy: a member's answer makes no sense"));
        return;
    }
    buf_clear(&g->header);
    buf_append_bytes(&g->header, m.header);
    if (m.header_revision >= g->gs->newest_revision) {
        g->gs->newest_revision = m.header_revision;
        buf_clear(&g->gs->newest);
        buf_append_bytes(&g->gs->newest, m.header);
    }
    if (m.canceled)
        on_canceled(g, &m, buf_bytes(&rest));
    else if (m.created)
        on_created(g, &m);
    else if (m.last != 0)
        tell_events(g, &m, buf_bytes(&rest));
    else if (m.watch_id < 0)
        on_answer(g, &m);
    else
        tell_progress(g, &m, buf_bytes(&rest));
}

/* Moves the clients of a group that stands apart to the shared group, if that has had the same events. */
static void merge(struct watch_group *g)
{
    struct watch_group *shared = hmap_get(&g->gs->by_key, g->hash);
    struct watcher *w;

    if (shared == g || !g->live || g->is_over)
        return;
    if (shared == NULL || (shared->since > g->gs->newest_revision && shared->since > g->since)) {
        hmap_remove(&g->gs->by_key, g->hash); /* nobody can join a watch of the future */
        hmap_put(&g->gs->by_key, g->hash, g);
        return;
    }
    if (!shared->live || MAX(shared->since, shared->last) > g->known || shared->known < g->last ||
        !bytes_eq(buf_bytes(&shared->key), buf_bytes(&g->key)))
        return;
    LIST_FOREACH(node, &g->watchers) {
        w = LIST_ENTRY(node, struct watcher, link);
        if (!w->stands || w->asked != 0)
            return;
    }
    while ((w = let_go(g)) != NULL) {
        w->start = MAX(w->start, g->known + 1);
        w->group = shared;
        list_push_back(&shared->watchers, &w->link);
        shared->watcher_count++;
    }
    group_over(g);
}

/* Fragments wait for the last one, so that the loss of a member leaves no client with half a revision. */
static void on_data(void *user, struct http_call *call, struct bytes data)
{
    struct watch_group *g = user;
    struct bytes rest, whole, message;
    size_t whole_bytes = 0;

    buf_append_bytes(&g->in, data);
    rest = bytes_of(g->in.data + g->held_bytes, g->in.len - g->held_bytes);
    while (grpc_frame_next(&rest, &message))
        if (pb_find_u64(message, PB_WATCH_RESPONSE__FRAGMENT) == 0)
            whole_bytes = g->in.len - rest.len;
    g->held_bytes = g->in.len - rest.len - whole_bytes;
    whole = bytes_of(g->in.data, whole_bytes);
    while (!g->is_over && grpc_frame_next(&whole, &message))
        take_message(g, message);
    buf_consume(&g->in, whole_bytes);
    if (g->in.len == 0)
        buf_trim(&g->in, 0);
    merge(g);
}

/* ---- the stream ---- */

static void on_closed(void *user, struct http_call *call, int error)
{
    struct watch_group *g = user;
    int code;

    if (error == -ECANCELED)
        return; /* the group may be gone */
    g->call = NULL;
    (void)endpoint_leads_back(g->at, call);
    code = grpc_status_of_call(call, error);
    if (g->live)
        g->lost_ns = loop_clock_ns();
    g->live = false;
    buf_clear(&g->in);
    g->held_bytes = 0;
    if (code != 0 && !refusal_is_temporary(code, grpc_message_of_call(call)))
        fail_all(g, code, grpc_message_of_call(call));
    else
        loop_timer_start(g->timer, AGAIN_MS, 0);
}

/* Behind what is known, or where the first of its clients wants to begin: what is before that may have been
 * compacted. */
static int64_t start_again(struct watch_group *g)
{
    int64_t start = INT64_MAX;

    LIST_FOREACH(node, &g->watchers) {
        const struct watcher *w = LIST_ENTRY(node, struct watcher, link);

        if (w->stands)
            start = MIN(start, w->start);
    }
    start = start == INT64_MAX ? g->known + 1 : MAX(start - 1, g->known + 1);
    g->since = MAX(g->since, start - 1);
    return start;
}

static void call_member(struct watch_group *g)
{
    static const struct http_call_handler handler = {.on_data = on_data, .on_closed = on_closed};
    CLEANUP(buf_fini) struct buf request = BUF_INIT;

    g->at = members_next(g->gs->p->members, &g->tried);
    if (g->at == NULL) {
        loop_timer_start(g->timer, AGAIN_MS, 0);
        return;
    }
    watch_create_put(&request, buf_bytes(&g->wish), g->was_live ? start_again(g) : g->start);
    g->call = grpc_call_start(endpoint_client(g->at), &(struct grpc_call_args){
                                                          .proxy_id = g->gs->p->id,
                                                          .path = "/etcdserverpb.Watch/Watch",
                                                          .caller = &g->caller,
                                                          .frames = buf_bytes(&request),
                                                          .stays_open = true,
                                                          .repeatable = true,
                                                          .handler = &handler,
                                                          .user = g,
                                                      });
    if (g->call == NULL)
        loop_timer_start(g->timer, AGAIN_MS, 0);
}

/* The pause grows with the number of groups: together they ask about once a millisecond at most. */
static void tend(struct watch_group *g)
{
    loop_timer_start(g->timer, MAX(g->gs->count, (size_t)TEND_MS_MIN), 0);
    if (g->last == g->last_tended)
        g->wanted++;
    g->last_tended = g->last;
    g->asking = g->answered; /* a member drops the question while the watch is behind */
    send_question(g);
    merge(g);
}

static void on_timer(void *user)
{
    struct watch_group *g = user;

    if (g->is_over)
        group_free(g);
    else if (g->live)
        tend(g);
    else if (g->caller.requires_leader &&
             loop_clock_ns() - g->lost_ns > LEADERLESS_S * UINT64_C(1000000000))
        fail_all(g, GRPC_UNAVAILABLE, BYTES_LIT("etcdserver: no leader"));
    else if (g->now != NULL && !g->was_live)
        loop_timer_start(g->timer, LEADERLESS_S * 1000 / 4, 0);
    else
        call_member(g);
}

/* ---- joining ---- */

static struct bytes bytes_maybe(const char *text)
{
    return text != NULL ? bytes_str(text) : BYTES_EMPTY;
}

static void put_part(struct buf *key, struct bytes part)
{
    uint64_t len = part.data != NULL ? part.len + 1 : 0;

    buf_append(key, &len, sizeof(len));
    buf_append_bytes(key, part);
}

/* Nothing that this watcher wants has gone by. */
static bool fits(const struct watch_group *g, const struct watcher *w)
{
    if (!g->was_live)
        return g->start == w->start;
    return w->start == 0 || (w->start > g->since && w->start > g->last);
}

static struct watch_group *group_new(struct watch_groups *gs, struct buf *key, uint64_t hash,
                                     struct buf *wish, int64_t start, const struct caller *who)
{
    struct watch_group *g = xcalloc(1, sizeof(*g));

    g->gs = gs;
    list_init(&g->watchers);
    list_push_back(&gs->all, &g->link);
    gs->count++;
    g->hash = hash;
    g->key = *key;
    g->wish = *wish;
    *key = *wish = BUF_INIT;
    g->caller = caller_copy(who);
    g->start = start;
    g->lost_ns = loop_clock_ns();
    g->timer = loop_timer_new(gs->p->loop, "watch", on_timer, g);
    if (hmap_get(&gs->by_key, hash) == NULL)
        hmap_put(&gs->by_key, hash, g);
    loop_timer_start(g->timer, 0, 0);
    return g;
}

/* Into a new group for the same, without any other client. */
static struct watch_group *move_apart(struct watch_group *g, struct watcher *w, int64_t start)
{
    CLEANUP(buf_fini) struct buf wish = BUF_INIT;
    CLEANUP(buf_fini) struct buf key = BUF_INIT;
    struct watch_group *own;

    buf_append_bytes(&wish, buf_bytes(&g->wish));
    buf_append_bytes(&key, buf_bytes(&g->key));
    watcher_leave(w);
    own = group_new(g->gs, &key, g->hash, &wish, start, &g->caller);
    w->group = own;
    list_push_back(&own->watchers, &w->link);
    own->watcher_count = 1;
    return own;
}

/* It gets the answer along. header empty: the question was refused though the group's watch goes on, as a token
 * ends while its watches do not: a member says why. */
static void stand_apart(struct watch_group *g, struct watcher *w, struct bytes header,
                        int64_t start)
{
    struct watch_group *own = move_apart(g, w, start);

    own->now_wanted = own->now_answered = w->after = 1;
    buf_append_bytes(&own->now_header, header);
    own->now_revision = g->now_revision;
}

/* What has been compacted is only missing to those who wanted it. */
static void go_on_apart(struct watch_group *g, struct watcher *w)
{
    struct watch_group *own = move_apart(g, w, w->start);

    own->was_live = true;
    own->wanted = w->asked;
    own->known = own->since = own->last = w->start - 1;
}

void watcher_join(struct watch_groups *gs, struct watcher *w, struct bytes create,
                  const struct caller *who)
{
    CLEANUP(buf_fini) struct buf wish = BUF_INIT;
    CLEANUP(buf_fini) struct buf key = BUF_INIT;
    struct watch_create m;
    struct watch_group *g;
    uint64_t hash;

    list_init(&w->link);
    if (!watch_create_read(create, &m, &wish)) {
        w->ops->failed(w, GRPC_INVALID_ARGUMENT, BYTES_LIT("malformed request"));
        return;
    }
    w->start = MAX(m.start, INT64_C(0));
    w->wants_progress = m.progress_notify;
    put_part(&key, bytes_maybe(who->token));
    put_part(&key, bytes_maybe(who->authorization));
    buf_append_u8(&key, who->requires_leader);
    put_part(&key, buf_bytes(&wish));
    hash = XXH3_64bits(key.data, key.len);
    g = hmap_get(&gs->by_key, hash);
    if (g == NULL || !bytes_eq(buf_bytes(&g->key), buf_bytes(&key)) || !fits(g, w))
        g = group_new(gs, &key, hash, &wish, w->start, who);
    w->group = g;
    list_push_back(&g->watchers, &w->link);
    g->watcher_count++;
    if (w->start == 0 || g->was_live) { /* the answer also says that it may still read this */
        w->after = ++g->now_wanted;
        ask_now(g);
    } /* else it stands with the others */
}

void watcher_leave(struct watcher *w)
{
    struct watch_group *g = w->group;

    if (g == NULL)
        return;
    w->group = NULL;
    list_remove(&w->link);
    if (--g->watcher_count == 0)
        group_over(g);
}

struct bytes watch_groups_header(const struct watch_groups *gs)
{
    return buf_bytes(&gs->newest);
}

void watcher_ask_progress(struct watcher *w)
{
    if (w->group == NULL)
        return;
    w->asked = ++w->group->wanted;
    send_question(w->group);
}
