#include "gatewayd/v3/renewals.h"

#include <assert.h>
#include <stdlib.h>
#include "gatewayd/backend/backend.h"
#include "lib/loop/loop.h"
#include "lib/proto/outcome.h"
#include "lib/util/buf.h"
#include "lib/util/macros.h"
#include "lib/util/xmalloc.h"
#include "lib/wire/wire.h"

/* What one stream has asked within a question. */
struct part {
    struct renewal_share *share; /* NULL: its stream is gone */
    size_t count;                /* leases */
};

struct renewal_question {
    struct backend_call call;
    struct renewals *owner;
    struct buf identity;
    struct buf ids;    /* i64 each, part after part */
    struct buf parts;  /* struct part */
    struct buf answer; /* the beginning of one that comes in pieces */
    size_t live;       /* parts with a stream */
};

struct renewals {
    struct backend *backend;
    struct loop_hook *send;        /* armed while there is an open question */
    struct renewal_question *open; /* takes more; NULL: none */
};

static struct renewal_question *question_new(struct renewals *r, struct bytes identity)
{
    struct renewal_question *q = xcalloc(1, sizeof(*q));

    q->owner = r;
    buf_append_bytes(&q->identity, identity);
    return q;
}

static void question_free(struct renewal_question *q)
{
    if (q->owner->open == q)
        q->owner->open = NULL;
    buf_fini(&q->identity);
    buf_fini(&q->ids);
    buf_fini(&q->parts);
    buf_fini(&q->answer);
    free(q);
}

static struct part *part_at(const struct renewal_question *q, size_t i)
{
    return &((struct part *)(void *)q->parts.data)[i];
}

static void ask_alone(struct renewals *r, struct renewal_share *share, struct bytes identity,
                      struct bytes ids);

/* The answers to `count` leases off the front. Sets *deferred if one of them is empty. */
static struct bytes take_answers(struct wire_reader *r, size_t count, bool *deferred)
{
    const uint8_t *begin = r->pos;

    for (size_t i = 0; i < count; i++)
        *deferred |= wire_get_bytes(r).len == 0;
    return bytes_of(begin, (size_t)(r->pos - begin));
}

static void question_over(struct renewal_question *q, int outcome, struct bytes answers)
{
    struct wire_reader r = wire_reader(answers);
    size_t at = 0;

    for (size_t i = 0; i < q->parts.len / sizeof(struct part); i++) {
        struct part part = *part_at(q, i);
        bool deferred = false;
        struct bytes ids = bytes_of(q->ids.data + at, part.count * sizeof(int64_t));
        struct bytes own =
            outcome == OUT_OK ? take_answers(&r, part.count, &deferred) : BYTES_EMPTY;

        at += ids.len;
        if (part.share == NULL)
            continue;
        part.share->question = NULL;
        if (deferred && !r.bad)
            ask_alone(q->owner, part.share, buf_bytes(&q->identity), ids);
        else
            part.share->done(part.share, r.bad ? OUT_INTERNAL : outcome, own);
    }
    question_free(q);
}

static void on_answer(struct backend_call *call, int outcome, struct bytes piece,
                      uint64_t total_bytes)
{
    struct renewal_question *q = CONTAINER_OF(call, struct renewal_question, call);

    if (outcome != OUT_OK || piece.len == total_bytes) {
        question_over(q, outcome, piece);
        return;
    }
    buf_append_bytes(&q->answer, piece);
    if (q->answer.len < total_bytes)
        backend_consumed(q->owner->backend, call);
    else
        question_over(q, OUT_OK, buf_bytes(&q->answer));
}

static void question_send(struct renewal_question *q)
{
    if (q->owner->open == q)
        q->owner->open = NULL;
    q->call.done = on_answer;
    q->call.partial_service = MEMBER_SERVES_KEEP_ALIVES;
    q->call.identity = buf_bytes(&q->identity);
    q->call.body = buf_bytes(&q->ids);
    backend_read(q->owner->backend, &q->call,
                 q->parts.len > sizeof(struct part) ? PROTO_READ_LEASE_KEEP_ALIVE_SHARED
                                                    : PROTO_READ_LEASE_KEEP_ALIVE,
                 q->identity.len > 0 && part_at(q, 0)->share->has_simple_token);
}

static void send_open(void *user)
{
    struct renewals *r = user;

    if (r->open != NULL)
        question_send(r->open);
}

static void question_add(struct renewal_question *q, struct renewal_share *share, struct bytes ids)
{
    const struct part part = {.share = share, .count = ids.len / sizeof(int64_t)};

    share->question = q;
    share->index = q->parts.len / sizeof(part);
    buf_append(&q->parts, &part, sizeof(part));
    buf_append_bytes(&q->ids, ids);
    q->live++;
}

static void ask_alone(struct renewals *r, struct renewal_share *share, struct bytes identity,
                      struct bytes ids)
{
    struct renewal_question *own = question_new(r, identity);

    question_add(own, share, ids);
    question_send(own);
}

void renewals_ask(struct renewals *r, struct renewal_share *share, struct bytes identity,
                  struct bytes ids)
{
    assert(share->question == NULL);
    assert(ids.len != 0 && ids.len <= RENEWALS_MAX * sizeof(int64_t));
    if (!backend_auth_is_off(r->backend)) {
        ask_alone(r, share, identity, ids);
        return;
    }
    if (r->open != NULL && r->open->ids.len + ids.len > RENEWALS_MAX * sizeof(int64_t))
        question_send(r->open);
    if (r->open == NULL) {
        r->open = question_new(r, BYTES_EMPTY);
        loop_hook_arm(r->send);
    }
    question_add(r->open, share, ids);
}

void renewals_cancel(struct renewal_share *share)
{
    struct renewal_question *q = share->question;

    if (q == NULL)
        return;
    share->question = NULL;
    part_at(q, share->index)->share = NULL;
    if (--q->live != 0)
        return;
    backend_cancel(q->owner->backend, &q->call);
    question_free(q);
}

struct renewals *renewals_new(struct loop *loop, struct backend *backend)
{
    struct renewals *r = xcalloc(1, sizeof(*r));

    r->backend = backend;
    r->send = loop_hook_new(loop, "lease renewals", LOOP_PHASE_WORK, send_open, r);
    return r;
}

void renewals_free(struct renewals *r)
{
    if (r == NULL)
        return;
    assert(r->open == NULL);
    loop_hook_free(r->send);
    free(r);
}
