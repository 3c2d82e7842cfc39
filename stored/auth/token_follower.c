/*
 * A follower's part: it sends the leader the changes of its table, and gets those of the leader's.
 * Both start from the beginning for each epoch of the leader. Any message may be lost or late.
 */
#include "stored/auth/token_internal.h"

#include <errno.h>
#include "lib/ipc/ipc.h"
#include "lib/proto/messages.h"
#include "lib/proto/outcome.h"
#include "lib/proto/raftd_stored.h"
#include "lib/util/macros.h"
#include "lib/wire/wire.h"
#include "stored/auth_store/auth_tokens.h"
#include "stored/links/raftd_link.h"

enum {
    ASK_AGAIN_MS = 1000, /* without a response */
    PAUSE_MS = 50,       /* after a response that left something undecided */
    DRIFT_MS = 1,        /* of two clocks between two responses, at most */
    IDS_PER_MS = 1024,   /* IDs come from the clock, so that a successor process has other ones. */
};

void token_follower_reset(struct token_service *s)
{
    uint64_t last_id = MAX(s->follower.last_id, s->now_ms * IDS_PER_MS);

    s->follower = (struct token_follower){.first_id = last_id + 1, .last_id = last_id};
}

void token_follower_hurry(struct token_service *s)
{
    if (!s->follower.is_asking)
        s->follower.due_ms = s->now_ms;
}

static void ask(struct token_service *s)
{
    CLEANUP(buf_fini) struct buf body = BUF_INIT;
    struct token_follower *f = &s->follower;
    struct token_side side = token_side_of(s, f->ahead_min_ms);

    wire_put_u8(&body, PROTO_FORWARD_TOKENS);
    wire_put_u64(&body, f->epoch);
    wire_put_u64(&body, s->now_ms);
    wire_put_u64(&body, f->pulled);
    if (f->epoch != 0)
        token_page_write(&body, &side, f->pushed);
    ipc_link_send(stored_raftd_link(s->args.raftd), PROTO_FORWARD, ++f->last_id, buf_bytes(&body));
    f->is_asking = true;
    f->due_ms = s->now_ms + ASK_AGAIN_MS;
}

uint64_t token_follower_work(struct token_service *s)
{
    const struct proto_raft_status *role = stored_raftd_role(s->args.raftd);
    struct token_follower *f = &s->follower;

    if (!stored_raftd_has_leader(s->args.raftd))
        return s->now_ms + token_interval_ms(s);
    if (s->now_ms >= f->due_ms || f->leader_id != role->leader_id || f->term != role->term)
        ask(s);
    f->leader_id = role->leader_id;
    f->term = role->term;
    return f->due_ms;
}

/* The leader read its clock between the request and now. The bounds of earlier responses still
 * hold, so a late response does no harm. */
static void compare_clocks(struct token_service *s, const struct token_response *m, bool is_first)
{
    struct token_follower *f = &s->follower;
    int64_t min_ms = (int64_t)(m->now_ms - s->now_ms), max_ms = (int64_t)(m->now_ms - m->sent_ms);
    bool fits =
        !is_first && f->ahead_min_ms - DRIFT_MS <= max_ms && f->ahead_max_ms + DRIFT_MS >= min_ms;

    f->ahead_min_ms = fits ? MAX(min_ms, f->ahead_min_ms - DRIFT_MS) : min_ms;
    f->ahead_max_ms = fits ? MIN(max_ms, f->ahead_max_ms + DRIFT_MS) : max_ms;
}

/* Returns the time until the next request. */
static uint64_t take_response(struct token_service *s, const struct token_response *m,
                              const struct token_page *page)
{
    struct token_follower *f = &s->follower;
    bool is_first = m->epoch != f->epoch, is_taken, has_pushed = m->pushed > f->pushed;
    struct token_side side;

    if (is_first) {
        token_follower_reset(s);
        f->epoch = m->epoch;
    }
    compare_clocks(s, m, is_first);
    s->tokens->ttl_ms = m->ttl_ms;
    s->tokens->as_follower =
        (struct auth_login_time){.above_index = page->applied_index, .not_before_ms = m->sent_ms};
    f->is_alone = false;
    f->leader_end_index = MAX(f->leader_end_index, page->end_index);
    f->pushed = MAX(f->pushed, m->pushed);
    side = token_side_of(s, -f->ahead_max_ms);
    is_taken = token_page_take(page, &side);
    if (is_taken)
        f->pulled = MAX(f->pulled, page->last_change);
    if (is_first || (is_taken && !page->is_last))
        return 0;
    if (s->waiter_count > 0 || !is_taken || (has_pushed && f->pushed < s->tokens->last_change))
        return PAUSE_MS;
    return token_interval_ms(s);
}

int token_follower_take(struct token_service *s, uint64_t id, int outcome, struct bytes body)
{
    struct token_follower *f = &s->follower;
    struct wire_reader r = wire_reader(body);
    uint64_t pause_ms = PAUSE_MS;
    struct token_response m;
    struct token_page page;

    if (outcome == OUT_OK) {
        m.epoch = wire_get_u64(&r);
        m.sent_ms = wire_get_u64(&r);
        m.now_ms = wire_get_u64(&r);
        m.ttl_ms = wire_get_u64(&r);
        m.pushed = wire_get_u64(&r);
        if (r.bad || m.epoch == 0 || m.sent_ms > s->now_ms || m.ttl_ms < TOKEN_TTL_MS_MIN ||
            token_page_read(wire_rest(&r), &page) != 0)
            return -EBADMSG;
        pause_ms = take_response(s, &m, &page);
    } else if (outcome == OUT_UNIMPLEMENTED) {
        f->is_alone = true;
        pause_ms = token_interval_ms(s);
    }
    f->first_id = MAX(f->first_id, id + 1);
    f->is_asking = false;
    f->due_ms = s->now_ms + pause_ms;
    s->has_news = true;
    return 0;
}
