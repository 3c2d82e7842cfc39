/* See scout.h. Attempts are timed in ticks, so that a pause of this process is blamed on no member. */
#include "proxyd/upstream/scout.h"

#include <stdlib.h>

#include "lib/loop/loop.h"
#include "lib/util/macros.h"
#include "lib/util/prng.h"
#include "lib/util/xmalloc.h"
#include "proxyd/proxyd.h"
#include "proxyd/upstream/members.h"
#include "proxyd/upstream/members_internal.h"

enum {
    TICK_MS = 100,
    FIRST_TICKS = 2,
    /* After an election, the old endpoint learns of the new leader within that time. */
    CONFIRM_TICKS = 4,
    /* All proxies of a cluster do this at once, and its members need their time for an election. */
    QUICK_ATTEMPTS = 6,
    PAUSE_TICKS = 10, /* between later ones; it doubles */
    PAUSE_DOUBLINGS = 2,
    LISTED_URLS = 3, /* So many are probably the members' own, and get no quick attempts. */
    /* Timeouts of 1, 2, 4 and 8 s take turns: an address may be dead, or all may be distant. */
    TIMEOUT_TICKS = 10,
    TIMEOUT_STEPS = 4,
    SLOW_DIAL_MS = 1000,
    SEARCH_MS = 3000, /* less than the usual timeout of a client */
};

struct scout {
    struct members *m;
    bool (*replace)(struct members *m, struct endpoint *e);
    struct loop_timer *timer;
    struct prng prng;
    struct endpoint *candidate; /* not among the members' endpoints, so it has no say in the pin */
    bool is_restored;           /* the candidate is, which only those endpoints may decide */
    unsigned int ticks_left;    /* of the candidate, or of the pause */
    unsigned int better_ticks;
    unsigned int attempts, timeouts; /* since an endpoint was healthy */
    uint64_t woken_ms;
    size_t next; /* number of the endpoint whose turn it is */
};

static bool is_admitted(const struct members *m, const struct endpoint *e)
{
    return m->pin.cluster_id == 0 ? e->is_up && !e->is_loop : endpoint_is_usable(e);
}

static enum fitness best_fitness(const struct members *m)
{
    enum fitness best = FITNESS_UNKNOWN;

    FOR_EACH_ENDPOINT(e, m)
        if (is_admitted(m, e))
            best = MAX(best, e->fitness);
    return best;
}

/* An endpoint whose connections fail moves to the next address by itself. */
static bool is_stuck(const struct endpoint *e)
{
    if (e->is_gone || e->is_loop)
        return false;
    if (e->is_up)
        return e->fitness != FITNESS_UNKNOWN;
    return e->dialed_ms != 0 && loop_now_ms(e->args.p->loop) - e->dialed_ms >= SLOW_DIAL_MS;
}

static unsigned int pause_ticks(struct scout *s)
{
    unsigned int ticks;

    if (s->attempts < QUICK_ATTEMPTS)
        return 0;
    ticks = (unsigned int)PAUSE_TICKS
            << MIN(s->attempts - QUICK_ATTEMPTS, (unsigned int)PAUSE_DOUBLINGS);
    return ticks + (unsigned int)prng_below(&s->prng, ticks / 2);
}

static void on_event(void *user, struct endpoint *e, enum endpoint_event event)
{
    struct scout *s = user;

    s->is_restored = s->is_restored || event == ENDPOINT_RESTORED;
}

static void begin_attempt(struct scout *s)
{
    for (size_t i = 0; i < ENDPOINTS_MAX && s->candidate == NULL; i++) {
        struct endpoint *e = s->m->endpoints[s->next];

        s->next = (s->next + 1) % ENDPOINTS_MAX;
        if (e != NULL && is_stuck(e) && !members_have_own_urls(s->m))
            s->candidate = endpoint_new_candidate(e, on_event, s);
    }
    s->is_restored = false;
    s->better_ticks = 0;
    s->ticks_left =
        s->candidate != NULL ? (unsigned int)TIMEOUT_TICKS << s->timeouts % TIMEOUT_STEPS : 0;
}

static void end_attempt(struct scout *s)
{
    if (s->candidate != NULL)
        endpoint_free(TAKE(s->candidate));
    s->attempts++;
    s->ticks_left = pause_ticks(s);
}

static void follow_attempt(struct scout *s, enum fitness best)
{
    struct endpoint *e = s->candidate;

    if (is_admitted(s->m, e) && !s->is_restored && e->fitness >= FITNESS_STALLED &&
        e->fitness > best) {
        if (++s->better_ticks < CONFIRM_TICKS)
            return;
        if (s->replace(s->m, e))
            s->candidate = NULL;
        end_attempt(s);
    } else if (e->error != NULL || (e->is_up && e->fitness != FITNESS_UNKNOWN)) {
        end_attempt(s);
    } else if (--s->ticks_left == 0) {
        s->timeouts++;
        end_attempt(s);
    }
}

static void on_tick(void *user)
{
    struct scout *s = user;
    enum fitness best = best_fitness(s->m);

    if (best == FITNESS_FIT) {
        end_attempt(s);
        loop_timer_stop(s->timer);
        return;
    }
    if (s->candidate != NULL)
        follow_attempt(s, best);
    else if (s->ticks_left != 0)
        s->ticks_left--;
    else
        begin_attempt(s);
}

void scout_wake(struct scout *s)
{
    if (loop_timer_active(s->timer) || best_fitness(s->m) == FITNESS_FIT)
        return;
    s->attempts = members_endpoint_count(s->m) < LISTED_URLS ? 0 : QUICK_ATTEMPTS;
    s->timeouts = 0;
    s->woken_ms = loop_now_ms(s->m->p->loop);
    s->ticks_left = FIRST_TICKS + pause_ticks(s);
    loop_timer_start(s->timer, TICK_MS, TICK_MS);
}

bool scout_is_searching(const struct scout *s)
{
    return loop_timer_active(s->timer) && s->attempts < QUICK_ATTEMPTS &&
           !members_have_own_urls(s->m) && loop_now_ms(s->m->p->loop) - s->woken_ms < SEARCH_MS;
}

struct scout *scout_new(struct members *m, bool (*replace)(struct members *m, struct endpoint *e))
{
    struct scout *s = xcalloc(1, sizeof(*s));

    s->m = m;
    s->replace = replace;
    prng_init(&s->prng, loop_clock_ns());
    s->timer = loop_timer_new(m->p->loop, "scout", on_tick, s);
    return s;
}

void scout_free(struct scout *s)
{
    if (s == NULL)
        return;
    end_attempt(s);
    loop_timer_free(s->timer);
    free(s);
}
