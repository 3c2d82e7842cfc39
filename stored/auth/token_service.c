/* Decides whether a simple token is valid, or holds the lookup until this member can tell. */
#include "stored/auth/token_internal.h"

#include <errno.h>
#include <stdlib.h>
#include <time.h>
#include "lib/loop/loop.h"
#include "lib/proto/messages.h"
#include "lib/proto/outcome.h"
#include "lib/proto/raftd_stored.h"
#include "lib/server/limits.h"
#include "lib/util/macros.h"
#include "lib/util/xmalloc.h"
#include "stored/kv/apply/kv_auth.h"
#include "stored/links/raftd_link.h"
#include "stored/state/state.h"
#include "stored/turn/turn.h"

enum { WAITERS_MAX = 20000 };

/* Keeps the times of other members, whose hosts may have booted long before, above 0. */
#define CLOCK_START_MS (UINT64_C(1) << 42)

struct waiter {
    struct list node;
    struct token_lookup lookup;
};

static bool auth_is_enabled(const struct token_service *s)
{
    return kv_auth_store(stored_state_kv(s->args.state))->enabled;
}

/* A table that was just opened lacks the tokens of all entries that the keyspace has applied. */
static void start_table(struct token_service *s)
{
    s->tokens->is_started = true;
    s->tokens->end_index = s->applied_index;
    s->tokens->complete_above = auth_is_enabled(s) ? s->applied_index : 0;
    s->has_news = true;
    token_leader_stop(s);
    token_follower_reset(s);
}

static void follow_role(struct token_service *s)
{
    const struct proto_raft_status *role = stored_raftd_role(s->args.raftd);
    bool has_role = stored_raftd_has_role(s->args.raftd);
    uint64_t term = has_role && role->state == PROTO_RAFT_LEADER ? role->term : 0;

    if (has_role && !s->has_had_role) {
        s->has_had_role = true;
        s->first_last_index = role->last_index;
    }
    if (term == s->leader.term)
        return;
    if (term != 0)
        token_leader_start(s, term);
    else
        token_leader_stop(s);
    token_follower_reset(s);
    s->has_news = true;
}

/* Every entry point begins with this. CLOCK_MONOTONIC would stand still in a suspended host. */
static bool refresh(struct token_service *s)
{
    struct kv *kv = stored_state_kv(s->args.state);
    struct timespec now;

    s->tokens = kv != NULL ? kv_auth_tokens(kv) : NULL;
    if (kv == NULL)
        return false;
    clock_gettime(CLOCK_BOOTTIME, &now);
    s->now_ms = CLOCK_START_MS + (uint64_t)now.tv_sec * 1000 + (uint64_t)now.tv_nsec / 1000000;
    s->applied_index = kv_applied_index(kv);
    if (!s->tokens->is_started)
        start_table(s);
    follow_role(s);
    return true;
}

/* ---- lookups ---- */

/* A member that is behind the leader's last end of a token needs word that it was not this one. */
static bool is_surely_valid(const struct token_service *s, const struct auth_token *token)
{
    uint64_t end_index = s->follower.is_alone ? 0 : s->follower.leader_end_index;

    return s->now_ms < token->used_ms + s->tokens->ttl_ms &&
           MAX(s->applied_index, token->listed_index) >= end_index;
}

/* Returns an outcome, or -EAGAIN. Only an entry makes a token invalid, so a refusal is final. */
static int decide(struct token_service *s, const struct token_lookup *l, struct bytes *ret_name)
{
    struct auth_token *token = auth_tokens_find(s->tokens, &l->token);
    int unsure = s->follower.is_alone ? OUT_INVALID_AUTH_TOKEN : -EAGAIN;
    bool counts_uses = token_leader_is_ready(s) || s->follower.is_alone;

    *ret_name = BYTES_EMPTY;
    if (!auth_is_enabled(s))
        return OUT_OK;
    if (token == NULL)
        return l->token.index == 0 || l->token.index > s->tokens->complete_above
                   ? OUT_INVALID_AUTH_TOKEN
                   : unsure;
    if (l->is_use)
        token->tried_ms = s->now_ms;
    if (counts_uses)
        token_count_uses(s->tokens, token, token->granted_ms, token->tried_ms);
    if (!is_surely_valid(s, token)) {
        auth_tokens_touch(s->tokens, token);
        return unsure;
    }
    if (l->is_use) {
        token->granted_ms = s->now_ms;
        auth_tokens_touch(s->tokens, token);
        if (s->now_ms > token->used_ms + s->tokens->ttl_ms / 2)
            token_follower_hurry(s);
    }
    *ret_name = auth_token_user(token);
    return OUT_OK;
}

static bool try_to_end(struct token_service *s, const struct token_lookup *l)
{
    struct bytes name;
    int outcome = decide(s, l, &name);

    if (outcome == -EAGAIN)
        return false;
    s->args.decided(s->args.user, l, outcome, name, token_margin_ms(s->tokens));
    return true;
}

static void waiter_free(struct token_service *s, struct waiter *w)
{
    list_remove(&w->node);
    s->waiter_count--;
    free(w);
}

void token_service_look_up(struct token_service *s, const struct token_lookup *l)
{
    struct waiter *waiter;

    if (!refresh(s)) {
        s->args.decided(s->args.user, l, OUT_INVALID_AUTH_TOKEN, BYTES_EMPTY, 0);
        return;
    }
    stored_turn_request(s->args.turn);
    if (try_to_end(s, l))
        return;
    if (s->waiter_count >= WAITERS_MAX) {
        limit_hit(LIMIT_AUTH_QUEUE, WAITERS_MAX, NULL);
        s->args.decided(s->args.user, l, OUT_TOO_MANY_REQUESTS, BYTES_EMPTY, 0);
        return;
    }
    waiter = xmalloc(sizeof(*waiter));
    waiter->lookup = *l;
    list_push_back(&s->waiters, &waiter->node);
    s->waiter_count++;
    token_follower_hurry(s);
}

uint64_t token_service_note_use(struct token_service *s, const struct token_lookup *l)
{
    struct bytes name;

    if (!refresh(s))
        return 0;
    if (l->is_use && auth_tokens_find(s->tokens, &l->token) != NULL) {
        stored_turn_request(s->args.turn);
        if (decide(s, l, &name) == -EAGAIN)
            token_follower_hurry(s);
    }
    return token_margin_ms(s->tokens);
}

void token_service_cancel(struct token_service *s, const struct stored_gateway *gw,
                          const uint64_t *id)
{
    LIST_FOREACH_SAFE(it, tmp, &s->waiters) {
        struct waiter *w = LIST_ENTRY(it, struct waiter, node);

        if (w->lookup.gw != gw || (id != NULL && w->lookup.id != *id))
            continue;
        waiter_free(s, w);
        if (id != NULL)
            return; /* Timeouts come in the order of the list, so this was near its head. */
    }
}

static void review_waiters(struct token_service *s)
{
    if (!s->has_news && s->seen_end_index == s->tokens->end_index)
        return;
    s->has_news = false;
    s->seen_end_index = s->tokens->end_index;
    LIST_FOREACH_SAFE(it, tmp, &s->waiters) {
        struct waiter *w = LIST_ENTRY(it, struct waiter, node);

        if (try_to_end(s, &w->lookup))
            waiter_free(s, w);
    }
}

/* ---- the turn ---- */

void token_service_before_apply(struct token_service *s)
{
    if (!refresh(s))
        return;
    if (s->leader.term != 0)
        s->tokens->as_leader = (struct auth_login_time){
            .term = s->leader.term, .above_index = s->first_last_index, .not_before_ms = s->now_ms};
    if (s->follower.is_alone && member_serves_all(stored_raftd_role(s->args.raftd)->member_state))
        s->tokens->as_follower = (struct auth_login_time){.not_before_ms = s->now_ms};
}

static void on_timer(void *user)
{
    struct token_service *s = user;

    s->has_news = true;
    stored_turn_request(s->args.turn);
}

void token_service_work(struct token_service *s)
{
    uint64_t due_ms;

    if (s->args.is_unused || !refresh(s))
        return;
    review_waiters(s);
    if (!auth_is_enabled(s))
        return;
    due_ms = s->leader.term != 0 ? token_leader_work(s) : token_follower_work(s);
    if (loop_timer_active(s->timer) && s->timer_ms <= due_ms)
        return;
    s->timer_ms = due_ms;
    loop_timer_start(s->timer, due_ms - s->now_ms, 0);
}

/* ---- messages ---- */

int token_service_forwarded(struct token_service *s, uint64_t id, const struct proto_forwarded *m)
{
    CLEANUP(buf_fini) struct buf response = BUF_INIT;
    int outcome = s->args.is_unused ? OUT_UNIMPLEMENTED : OUT_NOT_LEADER;

    if (!s->args.is_unused && refresh(s))
        outcome = token_leader_respond(s, m->member_id, m->body, &response);
    if (outcome < 0)
        return outcome;
    stored_turn_request(s->args.turn);
    stored_raftd_reply(s->args.raftd, id,
                       &(struct proto_forward_reply){.member_id = m->member_id,
                                                     .outcome = (uint16_t)outcome,
                                                     .body = buf_bytes(&response)});
    return 0;
}

bool token_service_awaits(const struct token_service *s, uint64_t id)
{
    return id != 0 && id >= s->follower.first_id && id <= s->follower.last_id;
}

int token_service_forward_result(struct token_service *s, uint64_t id, struct bytes body)
{
    struct proto_forward_result m;

    if (proto_forward_result_decode(body, &m) != 0)
        return -EBADMSG;
    if (!refresh(s) || !token_service_awaits(s, id))
        return 0;
    stored_turn_request(s->args.turn);
    return token_follower_take(s, id, m.outcome, m.body);
}

/* ---- life ---- */

struct token_service *token_service_new(const struct token_service_args *args)
{
    struct token_service *s = xcalloc(1, sizeof(*s));

    s->args = *args;
    list_init(&s->waiters);
    s->timer = loop_timer_new(args->loop, "tokens", on_timer, s);
    return s;
}

void token_service_free(struct token_service *s)
{
    if (s == NULL)
        return;
    while (!list_empty(&s->waiters))
        waiter_free(s, LIST_ENTRY(s->waiters.next, struct waiter, node));
    token_leader_stop(s);
    loop_timer_free(s->timer);
    free(s);
}
