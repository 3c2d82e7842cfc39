/* See refused_calls.h. Each key has a ring of its latest calls. */
#include "gatewayd/refused_calls.h"

#include <stdlib.h>
#include "lib/util/macros.h"
#include "lib/util/xmalloc.h"

enum {
    KEYS_MAX = 8192,
    CALLS_PER_KEY = 8,
    JITTER_MS = 200,
    ROUNDING_DIVISOR = 100, /* gRPC's C library sends a timeout with three digits. */
    AWAY_MS_MIN = 300,      /* A client's next connection is held for longer. */
    QUICK_MS = 3000,
    BACKOFF_FACTOR = 2, /* A client that finds no open port stays away for longer than a refusal. */
};

struct refused_call {
    uint64_t refused_ms, deadline_ms, refusal_ms;
    unsigned int count; /* 0: unused */
    unsigned int refusal_count;
};

struct ring {
    struct refused_call calls[CALLS_PER_KEY];
    size_t next;
};

void refused_calls_clear(struct refused_calls *c)
{
    uint64_t key;
    void *ring;

    for (size_t at = 0; hmap_next(&c->by_key, &at, &key, &ring);)
        free(ring);
    hmap_fini(&c->by_key);
    c->by_key = HMAP_INIT;
}

static bool is_same(const struct refused_call *call, const struct call_sighting *s)
{
    uint64_t away_ms = s->now_ms - call->refused_ms;
    uint64_t gap_ms =
        MAX(s->deadline_ms, call->deadline_ms) - MIN(s->deadline_ms, call->deadline_ms);

    if (call->count == 0 || away_ms < AWAY_MS_MIN)
        return false;
    if (s->deadline_ms == 0 || call->deadline_ms == 0)
        return gap_ms == 0 && away_ms <= QUICK_MS + BACKOFF_FACTOR * call->refusal_ms;
    return gap_ms < away_ms / 2 &&
           gap_ms <= JITTER_MS + (call->deadline_ms - call->refused_ms) / ROUNDING_DIVISOR;
}

static struct refused_call *find(struct ring *ring, const struct call_sighting *s)
{
    for (size_t i = 0; ring != NULL && i < CALLS_PER_KEY; i++)
        if (is_same(&ring->calls[i], s))
            return &ring->calls[i];
    return NULL;
}

unsigned int refused_calls_count(const struct refused_calls *c, const struct call_sighting *s)
{
    const struct refused_call *call = find(hmap_get(&c->by_key, s->key), s);

    return call != NULL ? call->count : 0;
}

struct call_refusals refused_calls_refusals(const struct refused_calls *c,
                                            const struct call_sighting *s)
{
    const struct refused_call *call = find(hmap_get(&c->by_key, s->key), s);

    if (call == NULL)
        return (struct call_refusals){0};
    return (struct call_refusals){call->refusal_count, s->now_ms - call->refused_ms};
}

void refused_calls_add(struct refused_calls *c, const struct call_sighting *s)
{
    struct ring *ring = hmap_get(&c->by_key, s->key);
    struct refused_call *call = find(ring, s);
    unsigned int count = call != NULL ? call->count : 0;
    unsigned int refusal_count = call != NULL ? call->refusal_count : 0;

    if (s->deadline_ms != 0 && s->deadline_ms <= s->now_ms)
        return;
    if (ring == NULL) {
        if (c->by_key.count == KEYS_MAX)
            refused_calls_clear(c);
        ring = xcalloc(1, sizeof(*ring));
        hmap_put(&c->by_key, s->key, ring);
    }
    if (call == NULL)
        call = &ring->calls[ring->next++ % CALLS_PER_KEY];
    *call = (struct refused_call){s->now_ms, s->deadline_ms, s->refusal_ms, count + 1,
                                  s->refusal_ms != 0 ? refusal_count + 1 : 0};
}
