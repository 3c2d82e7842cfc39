/* See token_page.h. */
#include "stored/auth/token_page.h"

#include <errno.h>
#include <string.h>
#include "lib/util/macros.h"
#include "lib/wire/wire.h"
#include "stored/auth_store/auth_tokens.h"

enum {
    PAGE_BYTES = 128 << 10, /* Heartbeats share the connection. */
    MARGIN_MS_MAX = 1000,
};

struct record {
    struct auth_token_id id;
    uint64_t used_ms, tried_ms;
    struct bytes user;
};

uint64_t token_margin_ms(const struct auth_tokens *t)
{
    return MIN(t->ttl_ms / 4, (uint64_t)MARGIN_MS_MAX);
}

bool token_is_due(const struct auth_tokens *t, const struct auth_token *token, uint64_t at_ms)
{
    return token->used_ms == 0 || at_ms >= token->used_ms + t->ttl_ms + token_margin_ms(t);
}

void token_count_uses(const struct auth_tokens *t, struct auth_token *token, uint64_t granted_ms,
                      uint64_t tried_ms)
{
    token->used_ms = MAX(token->used_ms, granted_ms);
    if (!token_is_due(t, token, tried_ms))
        token->used_ms = MAX(token->used_ms, tried_ms);
}

static uint64_t shifted(const struct token_side *side, uint64_t ms)
{
    return ms != 0 ? ms + (uint64_t)side->shift_ms : 0;
}

/* ---- writing ---- */

static void put_record(struct buf *b, const struct token_side *from, const struct auth_token *token)
{
    buf_append(b, token->id.digest, sizeof(token->id.digest));
    wire_put_u64(b, token->id.index);
    wire_put_u64(b, shifted(from, MAX(token->used_ms, token->granted_ms)));
    wire_put_u64(b, shifted(from, token->tried_ms));
    wire_put_bytes(b, auth_token_user(token));
}

void token_page_write(struct buf *b, const struct token_side *from, uint64_t after_change)
{
    CLEANUP(buf_fini) struct buf records = BUF_INIT;
    const struct auth_tokens *t = from->tokens;
    const struct list *it = &t->by_change;
    uint64_t last_change = after_change;

    while (it->prev != &t->by_change &&
           LIST_ENTRY(it->prev, struct auth_token, node)->change > after_change)
        it = it->prev;
    for (; it != &t->by_change && records.len < PAGE_BYTES; it = it->next) {
        const struct auth_token *token = LIST_ENTRY(it, struct auth_token, node);

        put_record(&records, from, token);
        last_change = token->change;
    }
    wire_put_u64(b, from->applied_index);
    wire_put_u64(b, t->complete_above);
    wire_put_u64(b, t->end_index);
    wire_put_u64(b, last_change);
    wire_put_u8(b, it == &t->by_change);
    buf_append_bytes(b, buf_bytes(&records));
}

/* ---- reading ---- */

static bool next_record(struct wire_reader *r, struct record *ret)
{
    if (r->pos == r->end)
        return false;
    if ((size_t)(r->end - r->pos) < sizeof(ret->id.digest)) {
        r->bad = true;
        return false;
    }
    memcpy(ret->id.digest, r->pos, sizeof(ret->id.digest));
    r->pos += sizeof(ret->id.digest);
    ret->id.index = wire_get_u64(r);
    ret->used_ms = wire_get_u64(r);
    ret->tried_ms = wire_get_u64(r);
    ret->user = wire_get_bytes(r);
    return !r->bad;
}

int token_page_read(struct bytes body, struct token_page *ret)
{
    struct wire_reader r = wire_reader(body), records;
    struct record record;

    ret->applied_index = wire_get_u64(&r);
    ret->complete_above = wire_get_u64(&r);
    ret->end_index = wire_get_u64(&r);
    ret->last_change = wire_get_u64(&r);
    ret->is_last = wire_get_u8(&r) != 0;
    ret->records = wire_rest(&r);
    records = wire_reader(ret->records);
    while (next_record(&records, &record)) {
    }
    return r.bad || records.bad ? -EBADMSG : 0;
}

/* A token that a complete table lacks has ended. So may one that a sender has who is behind. */
static bool is_new(const struct token_page *page, const struct token_side *to, uint64_t index)
{
    return page->applied_index >= to->tokens->end_index &&
           (index > to->applied_index || index <= to->tokens->complete_above);
}

static void take_record(const struct token_page *page, const struct token_side *to,
                        const struct record *record)
{
    struct auth_token *token = auth_tokens_find(to->tokens, &record->id);
    uint64_t used_ms = MIN(shifted(to, record->used_ms), to->now_ms);

    if (token == NULL && !is_new(page, to, record->id.index))
        return;
    if (token == NULL)
        token = auth_tokens_add(to->tokens, &record->id, record->user);
    if (to->leads) {
        token_count_uses(to->tokens, token, used_ms,
                         MIN(shifted(to, record->tried_ms), to->now_ms));
        auth_tokens_touch(to->tokens, token); /* also if unchanged: the sender may wait for it */
    } else {
        token->used_ms = MAX(token->used_ms, used_ms);
        token->listed_index = MAX(token->listed_index, page->applied_index);
    }
}

bool token_page_take(const struct token_page *page, const struct token_side *to)
{
    struct wire_reader r = wire_reader(page->records);
    struct auth_tokens *t = to->tokens;
    struct record record;

    while (next_record(&r, &record))
        take_record(page, to, &record);
    if (t->complete_above <= page->complete_above)
        return true;
    if (page->applied_index < t->end_index)
        return false;
    if (page->is_last)
        t->complete_above = page->complete_above;
    return true;
}
