/* The leader's part: it collects the uses of simple tokens, and proposes the end of idle ones. */
#include "stored/auth/token_internal.h"

#include <errno.h>
#include <openssl/rand.h>
#include "lib/proto/messages.h"
#include "lib/proto/outcome.h"
#include "lib/util/macros.h"
#include "lib/wire/wire.h"
#include "stored/auth_store/auth_tokens.h"
#include "stored/kv/apply/store_members.h"
#include "stored/links/raftd_link.h"
#include "stored/state/state.h"

enum {
    GRACE_ELECTIONS = 2,
    GRACE_MS_MIN = 2000, /* A follower may lose a request, and then has to learn the epoch. */
    PROPOSE_AGAIN_MS = 3000,
    ENDS_MAX = 1024, /* tokens in one entry */
};

static uint64_t grace_ms(const struct token_service *s)
{
    return MAX(GRACE_ELECTIONS * stored_raftd_election_ms(s->args.raftd), (uint64_t)GRACE_MS_MIN);
}

static void begin_grace(struct token_service *s)
{
    s->leader.grace_end_ms = s->now_ms + grace_ms(s);
    hmap_fini(&s->leader.reported);
    s->leader.reported = HMAP_INIT;
}

void token_leader_start(struct token_service *s, uint64_t term)
{
    struct token_leader *l = &s->leader;

    token_leader_stop(s);
    l->term = term;
    l->ready_index = stored_raftd_role(s->args.raftd)->last_index;
    l->worked_ms = s->now_ms;
    if (RAND_bytes((uint8_t *)&l->epoch, (int)sizeof(l->epoch)) != 1)
        PANIC("there is no randomness");
    l->epoch |= 1;
    s->tokens->ttl_ms = s->args.ttl_ms;
    begin_grace(s);
}

void token_leader_stop(struct token_service *s)
{
    hmap_fini(&s->leader.reported);
    s->leader = (struct token_leader){0};
}

bool token_leader_is_ready(const struct token_service *s)
{
    return s->leader.term != 0 && s->applied_index >= s->leader.ready_index;
}

/* ---- ending tokens ---- */

static bool all_have_reported(const struct token_service *s)
{
    const struct store_members *members = kv_members(stored_state_kv(s->args.state));

    for (size_t i = 0; i < members->count; i++) {
        const struct store_member *m = &members->list[i];

        if (!m->removed && m->id != stored_state_member_id(s->args.state) &&
            hmap_get(&s->leader.reported, m->id) == NULL)
            return false;
    }
    return true;
}

/* Tokens that no member could supply end too, or a member that was away could bring them back. */
static void propose_ends(struct token_service *s)
{
    CLEANUP(buf_fini) struct buf body = BUF_INIT;
    struct auth_tokens *t = s->tokens;
    size_t count = 0;

    wire_put_u64(&body, t->complete_above);
    LIST_FOREACH(it, &t->by_change) {
        struct auth_token *token = LIST_ENTRY(it, struct auth_token, node);

        token_count_uses(t, token, token->granted_ms, token->tried_ms);
        if (!token_is_due(t, token, s->now_ms) && t->by_digest.count - count <= AUTH_TOKENS_MAX)
            continue;
        buf_append(&body, token->id.digest, sizeof(token->id.digest));
        if (++count == ENDS_MAX)
            break;
    }
    s->leader.has_more_to_end = count == ENDS_MAX;
    if (count == 0 && t->complete_above == 0)
        return;
    stored_raftd_propose_own(s->args.raftd, s->leader.term, PROTO_KIND_AUTH_TOKEN,
                             buf_bytes(&body));
    s->leader.proposed_ms = s->now_ms;
    s->leader.proposed_end_index = t->end_index;
}

static bool is_proposing(const struct token_service *s)
{
    return s->leader.proposed_end_index == s->tokens->end_index &&
           s->now_ms < s->leader.proposed_ms + PROPOSE_AGAIN_MS;
}

uint64_t token_leader_work(struct token_service *s)
{
    struct token_leader *l = &s->leader;

    /* A leader that could not take reports knows no more than a new one. */
    if (!token_leader_is_ready(s) || s->now_ms - l->worked_ms > token_margin_ms(s->tokens))
        begin_grace(s);
    l->worked_ms = s->now_ms;
    if (s->now_ms < l->sweep_ms && !l->has_more_to_end)
        return l->sweep_ms;
    if (!token_leader_is_ready(s) || is_proposing(s) ||
        (s->now_ms < l->grace_end_ms && !all_have_reported(s)))
        return s->now_ms + token_interval_ms(s);
    propose_ends(s);
    l->sweep_ms = s->now_ms + token_interval_ms(s);
    return l->sweep_ms;
}

/* ---- requests ---- */

/* Returns the last change that was taken, or 0. */
static uint64_t take_page(struct token_service *s, uint64_t member_id,
                          const struct token_page *page)
{
    struct token_side side = token_side_of(s, 0);

    s->has_news = true;
    if (!token_page_take(page, &side))
        return 0;
    if (s->now_ms >= s->leader.grace_end_ms || hmap_get(&s->leader.reported, member_id) != NULL)
        return page->last_change;
    if (page->is_last)
        hmap_put(&s->leader.reported, member_id, s);
    else /* The tokens in use come last. */
        s->leader.grace_end_ms = s->now_ms + grace_ms(s);
    return page->last_change;
}

int token_leader_respond(struct token_service *s, uint64_t member_id, struct bytes body,
                         struct buf *out)
{
    struct wire_reader r = wire_reader(body);
    struct token_side side = token_side_of(s, 0);
    struct token_request request;
    struct token_page page;
    uint64_t pushed = 0;

    (void)wire_get_u8(&r);
    request.epoch = wire_get_u64(&r);
    request.sent_ms = wire_get_u64(&r);
    request.pulled = wire_get_u64(&r);
    if (r.bad || (request.epoch != 0 && token_page_read(wire_rest(&r), &page) != 0))
        return -EBADMSG;
    if (!token_leader_is_ready(s))
        return OUT_NOT_LEADER;
    if (request.epoch == s->leader.epoch)
        pushed = take_page(s, member_id, &page);
    else
        request.pulled = 0;
    wire_put_u64(out, s->leader.epoch);
    wire_put_u64(out, request.sent_ms);
    wire_put_u64(out, s->now_ms);
    wire_put_u64(out, s->tokens->ttl_ms);
    wire_put_u64(out, pushed);
    token_page_write(out, &side, request.pulled);
    return OUT_OK;
}
