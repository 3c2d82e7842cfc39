/* See watch_groups.h. The watches of all groups are on two feeds: with and without `hasleader`. */
#include "proxyd/streams/watch_groups.h"

#include <stdlib.h>
#include <string.h>
#include <xxhash.h>

#include "lib/flow/time_slice.h"
#include "lib/loop/loop.h"
#include "lib/server/budget.h"
#include "lib/util/containers/hmap.h"
#include "lib/util/macros.h"
#include "lib/util/shared_bytes.h"
#include "lib/util/xmalloc.h"
#include "proxyd/proxyd.h"
#include "proxyd/streams/watch_message.h"
#include "proxyd/upstream/grpc_call.h"

enum {
    SWEEP_MS = 50,
    CLIENT_DELIVERIES_MAX = 16384, /* in one iteration of the loop: about 10 ms */
    CLIENT_SLOTS = 1024,
};

struct watch_groups {
    struct hmap by_hash;
    struct watch_feed *feeds[2]; /* by requires_leader */
    size_t feed_count;
    struct buf bodies; /* struct shared_bytes *: responses that a client may not have read */
    struct loop_timer *sweep;
    struct loop *loop;
    struct time_slice deliveries[CLIENT_SLOTS]; /* by the hash of the client's connection */
};

struct watch_group {
    struct watch_groups *gs;
    struct watch_feed *feed;
    struct feed_watch *watch; /* NULL: nobody has joined */
    struct list joined;
    size_t candidate_count; /* includes those that have joined */
    int64_t last;           /* the watch has had no event after this revision */
    bool is_refused;        /* authentication was enabled after the candidates were created */
    bool is_calling, is_in_fragments;
    uint64_t hash;
    size_t spec_len;
    uint8_t spec[];
};

/* ---- the budget: a response is charged once, until its last client has read it ---- */

static void release_bodies(struct watch_groups *gs, size_t refs_max)
{
    struct shared_bytes **bodies = (void *)gs->bodies.data;
    size_t kept = 0;

    for (size_t i = 0; i < gs->bodies.len / sizeof(*bodies); i++) {
        if (bodies[i]->refs > refs_max) {
            bodies[kept++] = bodies[i];
            continue;
        }
        budget_remove(bodies[i]->len);
        shared_bytes_unref(bodies[i]);
    }
    gs->bodies.len = kept * sizeof(*bodies);
}

static void on_sweep(void *user)
{
    struct watch_groups *gs = user;

    release_bodies(gs, 1);
    if (gs->bodies.len != 0)
        loop_timer_start(gs->sweep, SWEEP_MS, 0);
}

/* The result is valid for the rest of this loop iteration. */
static struct shared_bytes *body_of(struct watch_groups *gs, const struct watch_response *r,
                                    int64_t start)
{
    struct shared_bytes *body = watch_response_body(r, start);

    budget_add(body->len);
    buf_append(&gs->bodies, &body, sizeof(body));
    if (!loop_timer_active(gs->sweep))
        loop_timer_start(gs->sweep, SWEEP_MS, 0);
    return body;
}

/* ---- groups ---- */

/* Releases what is no longer needed. `g` may be gone afterwards. */
static void tidy(struct watch_group *g)
{
    if (g->is_calling)
        return;
    if (list_empty(&g->joined) && g->candidate_count < 2)
        feed_watch_cancel(TAKE(g->watch));
    if (g->candidate_count == 0) {
        hmap_remove(&g->gs->by_hash, g->hash);
        free(g);
    }
}

static void detach(struct subscriber *s)
{
    list_remove(&s->link);
    s->has_joined = s->is_leaving = false;
}

static void leave(struct subscriber *s)
{
    detach(s);
    s->ops->left(s);
}

/* ---- calling all subscribers, any of which may go meanwhile ---- */

static void begin_calls(struct watch_group *g, struct list *todo)
{
    g->is_calling = true;
    list_init(todo);
    list_move_all(todo, &g->joined);
}

/* After the last subscriber it returns NULL, and `g` may be gone. */
static struct subscriber *next_call(struct watch_group *g, struct list *todo)
{
    struct list *node = list_pop_front(todo);

    if (node == NULL) {
        g->is_calling = false;
        tidy(g);
        return NULL;
    }
    list_push_back(&g->joined, node);
    return LIST_ENTRY(node, struct subscriber, link);
}

/* ---- the group's watch ---- */

static void on_created(void *user, const struct watch_response *r)
{
    struct watch_group *g = user;

    g->last = r->header_revision;
    g->is_in_fragments = false;
}

static void deliver(struct subscriber *s, const struct watch_response *r, struct shared_bytes *body)
{
    if (r->last == 0 ? !watch_position_allows(&s->at, r->header_revision) : r->last < s->at.next)
        return;
    if (r->last == 0 || r->first >= s->at.next)
        s->ops->response(s, r, body);
    else
        s->ops->response(s, r, body_of(s->group->gs, r, s->at.next));
}

/* A group has no flow control, so it cannot make a client wait that multiplies its work. On that
 * client's own feed, the member does. */
static bool takes_too_much(struct subscriber *s)
{
    struct watch_groups *gs = s->group->gs;
    struct time_slice *slice = &gs->deliveries[s->client % CLIENT_SLOTS];

    return time_slice_charge(slice, loop_turn_count(gs->loop), 1) > CLIENT_DELIVERIES_MAX;
}

static void on_response(void *user, const struct watch_response *r)
{
    struct watch_group *g = user;
    struct shared_bytes *body = body_of(g->gs, r, 0);
    bool may_leave = r->last != 0 && !g->is_in_fragments;
    struct subscriber *s;
    struct list todo;

    g->last = MAX(g->last, r->last);
    g->is_in_fragments = r->fragment;
    begin_calls(g, &todo);
    while ((s = next_call(g, &todo)) != NULL) {
        if (may_leave && takes_too_much(s)) {
            subscriber_fini(s);
            s->ops->left(s);
        } else if (may_leave && s->ops->is_full(s)) {
            leave(s);
        } else {
            deliver(s, r, body);
        }
    }
}

/* The subscribers keep their own positions up to date, because the watch may end at any time. */
static void on_advanced(void *user)
{
    struct watch_group *g = user;
    struct watch_position at = *feed_watch_position(g->watch);
    struct subscriber *s;
    struct list todo;

    begin_calls(g, &todo);
    while ((s = next_call(g, &todo)) != NULL) {
        s->at.next = MAX(s->at.next, at.next);
        s->at.seen = MAX(s->at.seen, at.seen);
        if (s->is_leaving)
            leave(s);
    }
}

/* A compaction or a refusal need not hit every subscriber, so each one tries for itself. */
static void on_canceled(void *user, const struct watch_response *r)
{
    struct watch_group *g = user;
    struct subscriber *s;
    struct list todo;

    g->watch = NULL;
    g->is_refused = r->created;
    begin_calls(g, &todo);
    while ((s = next_call(g, &todo)) != NULL) {
        if (r->is_restored) {
            detach(s);
            s->ops->canceled(s, r);
        } else {
            leave(s);
        }
    }
}

static void on_failed(void *user, int code, struct bytes text)
{
    struct watch_group *g = user;
    struct subscriber *s;
    struct list todo;

    g->watch = NULL;
    begin_calls(g, &todo);
    while ((s = next_call(g, &todo)) != NULL) {
        detach(s);
        s->ops->failed(s, code, text);
    }
}

/* ---- subscribers ---- */

void subscriber_init(struct subscriber *s, struct watch_groups *gs, struct bytes spec,
                     const struct caller *caller, const struct subscriber_ops *ops)
{
    uint64_t hash = XXH3_64bits_withSeed(spec.data, spec.len, caller->requires_leader);
    struct watch_feed *feed = gs->feeds[caller->requires_leader];
    struct watch_group *g = hmap_get(&gs->by_hash, hash);

    if (caller->token != NULL)
        return;
    if (g == NULL) {
        g = xmalloc(sizeof(*g) + spec.len);
        *g = (struct watch_group){.gs = gs, .feed = feed, .hash = hash, .spec_len = spec.len};
        if (spec.len != 0)
            memcpy(g->spec, spec.data, spec.len);
        list_init(&g->joined);
        hmap_put(&gs->by_hash, hash, g);
    } else if (g->feed != feed || !bytes_eq(bytes_of(g->spec, g->spec_len), spec)) {
        return;
    }
    g->candidate_count++;
    s->ops = ops;
    s->group = g;
    s->client = caller->connection;
    list_init(&s->link);
}

void subscriber_fini(struct subscriber *s)
{
    struct watch_group *g = TAKE(s->group);

    if (g == NULL)
        return;
    detach(s);
    g->candidate_count--;
    tidy(g);
}

bool subscriber_join(struct subscriber *s, const struct watch_position *at)
{
    static const struct feed_watch_ops ops = {.created = on_created,
                                              .response = on_response,
                                              .advanced = on_advanced,
                                              .canceled = on_canceled,
                                              .failed = on_failed};
    struct watch_group *g = s->group;

    if (g == NULL || g->is_refused)
        return false;
    if (g->watch == NULL && g->candidate_count >= 2)
        g->watch = watch_feed_add(g->feed, bytes_of(g->spec, g->spec_len),
                                  &(struct watch_position){0}, &ops, g);
    if (g->watch == NULL || !feed_watch_is_live(g->watch) || at->next <= g->last ||
        at->cluster_id != feed_watch_position(g->watch)->cluster_id ||
        at->epoch != feed_watch_position(g->watch)->epoch)
        return false;
    s->at = *at;
    s->at.next = MAX(at->next, feed_watch_position(g->watch)->next);
    s->has_joined = true;
    list_push_back(&g->joined, &s->link);
    return true;
}

void subscriber_leave_soon(struct subscriber *s)
{
    s->is_leaving = true;
    watch_feed_request_progress(s->group->feed);
}

/* ---- life ---- */

struct watch_groups *watch_groups_new(struct proxyd *p)
{
    static const struct caller callers[2] = {{.requires_leader = false}, {.requires_leader = true}};
    struct watch_groups *gs = xcalloc(1, sizeof(*gs));

    for (size_t i = 0; i < ARRAY_LEN(callers); i++)
        gs->feeds[i] = watch_feed_new(&(struct watch_feed_args){
            .p = p, .caller = &callers[i], .feed_count = &gs->feed_count});
    gs->loop = p->loop;
    gs->sweep = loop_timer_new(p->loop, "watch groups", on_sweep, gs);
    return gs;
}

void watch_groups_free(struct watch_groups *gs)
{
    if (gs == NULL)
        return;
    for (size_t i = 0; i < ARRAY_LEN(gs->feeds); i++)
        watch_feed_free(gs->feeds[i]);
    release_bodies(gs, SIZE_MAX);
    buf_fini(&gs->bodies);
    loop_timer_free(gs->sweep);
    hmap_fini(&gs->by_hash);
    free(gs);
}

size_t *watch_groups_feed_count(struct watch_groups *gs)
{
    return &gs->feed_count;
}
