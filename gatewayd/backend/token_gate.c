#include "gatewayd/backend/token_gate.h"

#include <stdlib.h>
#include <string.h>
#include "gatewayd/backend/backend.h"
#include "lib/loop/loop.h"
#include "lib/proto/outcome.h"
#include "lib/proto/token.h"
#include "lib/util/hash/crc32c.h"
#include "lib/util/macros.h"
#include "lib/util/xmalloc.h"
#include "lib/wire/wire.h"

#define WINDOW_NS (TOKEN_GATE_MS * UINT64_C(1000000))

enum { RETRY_MS = 100 };

struct token_gate {
    struct loop *loop;
    struct backend *backend;
    uint64_t confirmed_ns;      /* when the latest applied read index was requested; 0: none is */
    uint64_t stored_generation; /* that applied it */
    struct backend_call refresh;
    uint64_t refresh_count;
    struct loop_timer *retry;
    struct list doubts; /* the oldest first */
    struct list holders;
};

static void refresh(struct token_gate *g)
{
    if (backend_call_active(&g->refresh) || loop_timer_active(g->retry))
        return;
    g->refresh_count++;
    token_gate_ask(g, &g->refresh);
}

static void on_retry(void *user)
{
    struct token_gate *g = user;

    loop_timer_stop(g->retry);
    if (!list_empty(&g->doubts))
        refresh(g);
}

static void on_refreshed(struct backend_call *call, int outcome, struct bytes part,
                         uint64_t total_bytes)
{
    struct token_gate *g = CONTAINER_OF(call, struct token_gate, refresh);

    backend_cancel(g->backend, call); /* The content does not matter. */
    if (outcome != OUT_OK) {
        loop_timer_start(g->retry, RETRY_MS, 0);
        return;
    }
    token_gate_note_success(g, call);
    while (!list_empty(&g->doubts) &&
           LIST_ENTRY(g->doubts.next, struct token_doubt, node)->refresh <= g->refresh_count)
        list_pop_front(&g->doubts);
    if (!list_empty(&g->doubts))
        refresh(g);
}

struct token_gate *token_gate_new(struct loop *loop, struct backend *backend)
{
    struct token_gate *g = xcalloc(1, sizeof(*g));

    g->loop = loop;
    g->backend = backend;
    g->refresh.done = on_refreshed;
    g->retry = loop_timer_new(loop, "token gate", on_retry, g);
    list_init(&g->doubts);
    list_init(&g->holders);
    return g;
}

void token_gate_free(struct token_gate *g)
{
    if (g == NULL)
        return;
    backend_cancel(g->backend, &g->refresh);
    loop_timer_free(g->retry);
    free(g);
}

bool token_is_revocable(struct bytes token)
{
    const uint8_t *dot = token.len > 0 ? memchr(token.data, '.', token.len) : NULL;

    return dot != NULL && dot == memrchr(token.data, '.', token.len);
}

bool token_gate_is_open(struct token_gate *g)
{
    /* The loop's time may be from before the request was sent. */
    uint64_t age_ns = loop_clock_ns() - g->confirmed_ns;

    if (g->confirmed_ns == 0 || age_ns >= WINDOW_NS ||
        g->stored_generation != backend_stored_generation(g->backend))
        return false;
    if (age_ns >= WINDOW_NS / 2)
        refresh(g);
    return true;
}

void token_gate_ask(struct token_gate *g, struct backend_call *call)
{
    call->body = BYTES_EMPTY;
    /* Anybody may list the alarms here, and stored does so in every state. */
    backend_read(g->backend, call, PROTO_READ_ALARMS, true);
}

void token_gate_note_success(struct token_gate *g, const struct backend_call *call)
{
    g->confirmed_ns = MAX(g->confirmed_ns, call->began_ns);
    g->stored_generation = backend_stored_generation(g->backend);
}

void token_gate_doubt(struct token_gate *g, struct token_doubt *d, struct bytes user)
{
    token_gate_forget(d);
    d->user_crc = crc32c(0, user.data, user.len);
    d->refresh = g->refresh_count + 1;
    list_push_back(&g->doubts, &d->node);
    refresh(g);
}

void token_gate_forget(struct token_doubt *d)
{
    if (d->node.next != NULL)
        list_remove(&d->node);
}

static uint32_t crc_of_digest(struct bytes token)
{
    uint8_t digest[SHA256_BYTES];

    proto_token_digest(token, digest);
    return crc32c(0, digest, sizeof(digest));
}

static uint64_t revision_of(struct bytes stamp)
{
    struct wire_reader r = wire_reader(stamp);

    (void)wire_get_u8(&r); /* which API */
    return wire_get_u64(&r);
}

void token_gate_hold(struct token_gate *g, struct token_holder *h, struct bytes token,
                     struct bytes stamp)
{
    if (h->node.next == NULL) {
        struct bytes user = proto_stamp_user(stamp);

        h->is_revocable = token_is_revocable(token);
        h->token_crc = h->is_revocable ? crc_of_digest(token) : 0;
        h->user_crc = crc32c(0, user.data, user.len);
        h->auth_revision = revision_of(stamp);
        h->may_be_revoked = h->auth_revision < backend_auth_state(g->backend)->revision;
        list_push_back(&g->holders, &h->node);
    }
    if (h->is_revocable) /* The JWT of a deleted user is found valid too. */
        h->may_be_revoked = false;
}

void token_gate_release(struct token_holder *h)
{
    if (h->node.next != NULL)
        list_remove(&h->node);
}

static void mark_holders(struct token_gate *g, uint32_t user_crc, uint32_t token_crc)
{
    uint64_t revision = backend_auth_state(g->backend)->revision;

    LIST_FOREACH(it, &g->holders) {
        struct token_holder *h = LIST_ENTRY(it, struct token_holder, node);
        bool is_suspect;

        if (user_crc != 0) /* A restarted stored announces changes from before the login again. */
            is_suspect = h->user_crc == user_crc && h->auth_revision < revision;
        else if (token_crc != 0)
            is_suspect = h->token_crc == token_crc;
        else
            is_suspect = h->is_revocable || h->auth_revision != revision;
        h->may_be_revoked |= is_suspect;
        if (is_suspect && h->on_suspect != NULL)
            h->on_suspect(h, user_crc != 0 || token_crc != 0);
    }
}

void token_gate_note_auth_off(struct token_gate *g)
{
    LIST_FOREACH(it, &g->holders) {
        struct token_holder *h = LIST_ENTRY(it, struct token_holder, node);

        h->may_be_revoked |= h->is_revocable;
    }
}

void token_gate_note_logout(struct token_gate *g, uint32_t user_crc, uint32_t token_crc)
{
    struct list revoked; /* A callback may add or forget other doubts. */

    mark_holders(g, user_crc, token_crc);
    list_init(&revoked);
    LIST_FOREACH_SAFE(it, next, &g->doubts) {
        if (user_crc != 0 && LIST_ENTRY(it, struct token_doubt, node)->user_crc != user_crc)
            continue;
        list_remove(it);
        list_push_back(&revoked, it);
    }
    while (!list_empty(&revoked)) {
        struct token_doubt *d = LIST_ENTRY(list_pop_front(&revoked), struct token_doubt, node);

        d->on_revoked(d);
    }
}
