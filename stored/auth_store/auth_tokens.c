/* See auth_tokens.h. */
#include "stored/auth_store/auth_tokens.h"

#include <openssl/crypto.h>
#include <stdlib.h>
#include <string.h>
#include "lib/proto/token.h"
#include "lib/util/macros.h"
#include "lib/util/xmalloc.h"

static uint64_t key_of(const uint8_t digest[AUTH_TOKEN_DIGEST_BYTES])
{
    uint64_t key;

    memcpy(&key, digest, sizeof(key));
    return key;
}

static void drop(struct auth_tokens *t, struct auth_token *token)
{
    hmap_remove(&t->by_digest, key_of(token->id.digest));
    list_remove(&token->node);
    free(token);
}

static struct auth_token *oldest(const struct auth_tokens *t)
{
    return LIST_ENTRY(t->by_change.next, struct auth_token, node);
}

void auth_tokens_init(struct auth_tokens *t, uint64_t ttl_ms)
{
    *t = (struct auth_tokens){.by_digest = HMAP_INIT, .ttl_ms = ttl_ms};
    list_init(&t->by_change);
}

void auth_tokens_fini(struct auth_tokens *t)
{
    while (!list_empty(&t->by_change))
        drop(t, oldest(t));
    hmap_fini(&t->by_digest);
    buf_fini(&t->logouts);
}

bool auth_token_index(struct bytes text, uint64_t *ret_index)
{
    const uint8_t *dot = text.len > 0 ? memchr(text.data, '.', text.len) : NULL;
    uint64_t index = 0;

    if (dot != NULL && text.data[text.len - 1] == 'c')
        text.len--;
    if (dot == NULL || dot == text.data || dot + 1 == text.data + text.len)
        return false;
    for (const uint8_t *p = dot + 1; p < text.data + text.len; p++) {
        uint64_t digit = (uint64_t)*p - '0';

        if (*p < '0' || *p > '9' || index > (UINT64_MAX - digit) / 10)
            return false;
        index = index * 10 + digit;
    }
    *ret_index = index;
    return true;
}

bool auth_token_id_of(struct bytes text, struct auth_token_id *ret)
{
    if (!auth_token_index(text, &ret->index))
        return false;
    proto_token_digest(text, ret->digest);
    return true;
}

struct auth_token *auth_tokens_find_digest(const struct auth_tokens *t,
                                           const uint8_t digest[AUTH_TOKEN_DIGEST_BYTES])
{
    struct auth_token *token = hmap_get(&t->by_digest, key_of(digest));

    if (token == NULL || CRYPTO_memcmp(token->id.digest, digest, AUTH_TOKEN_DIGEST_BYTES) != 0)
        return NULL;
    return token;
}

struct auth_token *auth_tokens_find(const struct auth_tokens *t, const struct auth_token_id *id)
{
    struct auth_token *token = auth_tokens_find_digest(t, id->digest);

    return token != NULL && token->id.index == id->index ? token : NULL;
}

void auth_tokens_touch(struct auth_tokens *t, struct auth_token *token)
{
    token->change = ++t->last_change;
    list_remove(&token->node);
    list_push_back(&t->by_change, &token->node);
}

struct auth_token *auth_tokens_add(struct auth_tokens *t, const struct auth_token_id *id,
                                   struct bytes user)
{
    struct auth_token *token = auth_tokens_find(t, id);

    if (token != NULL)
        return token;
    token = hmap_get(&t->by_digest, key_of(id->digest));
    if (token != NULL)
        drop(t, token);
    if (t->by_digest.count >= 2 * (size_t)AUTH_TOKENS_MAX)
        drop(t, oldest(t));
    token = xmalloc(sizeof(*token) + user.len);
    *token = (struct auth_token){.id = *id, .user_len = user.len};
    if (user.len > 0)
        memcpy(token->user, user.data, user.len);
    list_init(&token->node);
    hmap_put(&t->by_digest, key_of(id->digest), token);
    auth_tokens_touch(t, token);
    return token;
}

/* ---- entries ---- */

static uint64_t login_ms(const struct auth_login_time *time, uint64_t index, uint64_t term)
{
    return index > time->above_index && (time->term == 0 || time->term == term)
               ? time->not_before_ms
               : 0;
}

void auth_tokens_log_in(struct auth_tokens *t, const struct auth_token_id *id, uint64_t term,
                        struct bytes user)
{
    struct auth_token *token = auth_tokens_add(t, id, user);

    token->used_ms = MAX(token->used_ms, login_ms(&t->as_leader, id->index, term));
    token->used_ms = MAX(token->used_ms, login_ms(&t->as_follower, id->index, term));
}

void auth_tokens_end_user(struct auth_tokens *t, uint64_t index, struct bytes user)
{
    t->end_index = index;
    LIST_FOREACH_SAFE(it, tmp, &t->by_change) {
        struct auth_token *token = LIST_ENTRY(it, struct auth_token, node);

        if (token->id.index < index && bytes_eq(auth_token_user(token), user))
            drop(t, token);
    }
}

void auth_tokens_end_up_to(struct auth_tokens *t, uint64_t index, uint64_t last)
{
    t->end_index = index;
    if (t->complete_above <= last)
        t->complete_above = 0;
    LIST_FOREACH_SAFE(it, tmp, &t->by_change) {
        struct auth_token *token = LIST_ENTRY(it, struct auth_token, node);

        if (token->id.index <= last)
            drop(t, token);
    }
}

void auth_tokens_end(struct auth_tokens *t, uint64_t index,
                     const uint8_t digest[AUTH_TOKEN_DIGEST_BYTES])
{
    struct auth_token *token = auth_tokens_find_digest(t, digest);

    t->end_index = index;
    if (token != NULL)
        drop(t, token);
}

/* ---- for tickets ---- */

void auth_tokens_note_logout(struct auth_tokens *t, const uint8_t digest[AUTH_TOKEN_DIGEST_BYTES])
{
    size_t at = t->next_logout * sizeof(uint64_t);

    if (at == t->logouts.len)
        buf_append(&t->logouts, digest, sizeof(uint64_t));
    else
        memcpy(t->logouts.data + at, digest, sizeof(uint64_t));
    t->next_logout = (t->next_logout + 1) % AUTH_LOGOUTS_KEPT;
}

bool auth_tokens_know_revoked(const struct auth_tokens *t, const struct auth_token_id *id)
{
    for (size_t at = 0; at < t->logouts.len; at += sizeof(uint64_t))
        if (memcmp(t->logouts.data + at, id->digest, sizeof(uint64_t)) == 0)
            return true;
    return id->index <= t->disabled_index;
}
