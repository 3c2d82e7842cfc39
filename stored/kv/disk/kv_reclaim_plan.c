/*
 * Decides when garbage is erased, and where.
 *
 * Erasing makes LevelDB rewrite what is still needed around it. So garbage accumulates up to a
 * budget that grows with the store, and a round then takes the extents where it is densest. Those
 * hold a fixed part of it, so each byte that is freed costs a bounded number of rewritten ones.
 *
 * Garbage that has to wait for a view counts as needed, so that it causes no useless rounds.
 */
#include "stored/kv/kv_internal.h"

#include "lib/util/macros.h"

enum {
    SHARES = 32,             /* steps in which an extent's share of garbage is measured */
    CHEAP_SHARE = 24,        /* from here on, an extent is always worth it */
    CHEAP_SLACK_PART = 16,   /* of the slack, the least that a cheap round frees */
    SMALL_EXTENT_PART = 16,  /* of a full one */
    SMALL_EXTENTS_MAX = 256, /* that could be joined; every checkpoint may add one */
};

struct survey {
    uint64_t needed_bytes, garbage_bytes;
    uint64_t viewed_bytes;         /* of needed_bytes */
    uint64_t held_bytes;           /* garbage: deletions that wait for earlier extents */
    uint64_t unplaced_bytes;       /* garbage after the checkpoint in place */
    uint64_t cheap_bytes;          /* garbage in extents where it has CHEAP_SHARE */
    uint64_t by_share[SHARES + 1]; /* garbage that can be erased now */
    size_t joinable_count;
};

/* One extent's garbage. The counts of dead bytes may be too high. */
struct garbage {
    uint64_t erasable_bytes, held_bytes, viewed_bytes;
    size_t share;
};

static int64_t lower_deletions_below(int64_t below, const struct kv_extent *earlier)
{
    return earlier->dead_put_bytes > 0 ? MIN(below, earlier->erased_revision) : below;
}

int64_t kv_reclaim_deletions_below(const struct kv *kv, int64_t below, size_t from, size_t to)
{
    for (size_t i = from; i < to; i++)
        below = lower_deletions_below(below, &kv->extents.list[i]);
    return below;
}

static uint64_t extent_bytes(const struct kv_extent *e)
{
    return e->version_bytes + e->batch_bytes;
}

bool kv_reclaim_is_held(const struct kv *kv, size_t extent)
{
    LIST_FOREACH(it, &kv->reclaim.holds) {
        const struct kv_hold *hold = LIST_ENTRY(it, struct kv_hold, node);

        if (kv->extents.list[extent].end.revision >= hold->first_main &&
            kv_extents_start(&kv->extents, extent).revision < hold->last_main)
            return true;
    }
    return false;
}

static bool is_held(const struct kv *kv, const struct kv_extent *e)
{
    return kv_reclaim_is_held(kv, (size_t)(e - kv->extents.list));
}

static struct garbage garbage_of(const struct kv *kv, const struct kv_extent *e,
                                 int64_t deletions_below)
{
    uint64_t puts = MIN(e->dead_put_bytes, e->version_bytes);
    uint64_t deletions = MIN(e->dead_deletion_bytes, e->version_bytes - puts);
    struct garbage g = {.erasable_bytes = puts + e->batch_bytes};

    if (e->end.index == kv->placed.index)
        g.erasable_bytes -= MIN(kv->reclaim.placed_batch_bytes, e->batch_bytes);
    if (deletions_below > e->end.revision || deletions_below == kv->compact.removed)
        g.erasable_bytes += deletions;
    else
        g.held_bytes = deletions;
    if (is_held(kv, e))
        return (struct garbage){.viewed_bytes = g.erasable_bytes + g.held_bytes};
    if (!list_empty(&kv->reclaim.holds)) /* The puts that they wait for may be held. */
        g = (struct garbage){.erasable_bytes = g.erasable_bytes, .viewed_bytes = g.held_bytes};
    g.share = g.erasable_bytes * SHARES / MAX(extent_bytes(e), 1);
    return g;
}

static bool is_placed(const struct kv *kv, const struct kv_extent *e)
{
    return kv_position_cmp(e->end, kv->placed) <= 0 && e->is_stored;
}

static bool is_small(const struct kv *kv, const struct kv_extent *e)
{
    return is_placed(kv, e) && extent_bytes(e) < kv->extents.bytes_max / SMALL_EXTENT_PART &&
           e->version_count < KV_EXTENT_RECORDS / SMALL_EXTENT_PART && !is_held(kv, e);
}

static struct survey survey(const struct kv *kv)
{
    int64_t below = kv->compact.removed;
    struct survey s = {0};

    for (size_t i = 0; i < kv->extents.count; i++) {
        const struct kv_extent *e = &kv->extents.list[i];
        struct garbage g = garbage_of(kv, e, below);

        s.garbage_bytes += g.erasable_bytes + g.held_bytes;
        s.needed_bytes += extent_bytes(e) - g.erasable_bytes - g.held_bytes;
        s.viewed_bytes += g.viewed_bytes;
        s.cheap_bytes += g.share >= CHEAP_SHARE ? g.erasable_bytes : 0;
        s.joinable_count += i > 0 && is_small(kv, e - 1) && is_small(kv, e);
        if (is_placed(kv, e)) {
            s.by_share[g.share] += g.erasable_bytes;
            s.held_bytes += g.held_bytes;
        } else {
            s.unplaced_bytes += g.erasable_bytes + g.held_bytes;
        }
        below = lower_deletions_below(below, e);
    }
    return s;
}

/* The files may take twice the bytes in use. A checkpoint and its tables exist twice while they are
 * replaced, and half of the bytes in use stays free for what is written during a round. Small values leave little,
 * but the budget never falls below an eighth, which bounds the cost of a round. */
static uint64_t budget_bytes(const struct kv *kv, const struct survey *s)
{
    uint64_t in_use = kv->index.record_bytes + kv_v2_used_bytes(kv);
    uint64_t checkpoint = kv->reclaim.checkpoint_bytes + kv_tables_bytes(kv);
    uint64_t slack = kv->reclaim.slack_bytes;
    uint64_t allowed = slack + in_use * 3 / 2, taken = s->needed_bytes + 2 * checkpoint;

    return MAX(allowed - MIN(taken, allowed), slack / 2 + (s->needed_bytes + checkpoint) / 8);
}

bool kv_reclaim_is_due(const struct kv *kv, enum kv_reclaim_goal goal, uint64_t *ret_needs_index)
{
    struct survey s = survey(kv);
    /* A checkpoint costs in proportion to the store, so a cheap round must pay for it. */
    uint64_t cheap_min = kv->reclaim.slack_bytes / CHEAP_SLACK_PART + kv->reclaim.checkpoint_bytes +
                         kv_tables_bytes(kv);
    bool is_over = s.garbage_bytes > budget_bytes(kv, &s);
    /* Waiting for more of such garbage would only raise the peak of the files. */
    uint64_t cheap_enough = MAX(kv->reclaim.slack_bytes / 2, budget_bytes(kv, &s) / 8);
    bool is_cheap = s.cheap_bytes > cheap_min + (goal == KV_RECLAIM_CHEAP ? 0 : cheap_enough);

    *ret_needs_index = 0;
    if (goal == KV_RECLAIM_ALL ? s.unplaced_bytes > 0
                               : (is_over && s.unplaced_bytes > s.garbage_bytes / 4) ||
                                     (is_cheap && s.unplaced_bytes > s.cheap_bytes / 4))
        *ret_needs_index = kv->applied_index;
    return goal == KV_RECLAIM_ALL || is_over || is_cheap || s.joinable_count > SMALL_EXTENTS_MAX;
}

/* Whether the view shows nothing newer than the oldest hold, as a backup's hash beside its download. */
static bool is_first_or_beside_it(const struct kv_reclaim *r, int64_t revision)
{
    return list_empty(&r->holds) ||
           revision <= LIST_ENTRY(r->holds.next, struct kv_hold, node)->last_main;
}

/* Holds that overlap or follow each other could keep the garbage forever. Once that is over the
 * budget, a new one therefore has to wait for a round. A small view costs little either way. */
bool kv_reclaim_may_hold(const struct kv *kv, int64_t revision, uint64_t bytes)
{
    const struct kv_reclaim *r = &kv->reclaim;
    struct survey s;

    if (bytes < r->slack_bytes || r->forbids_holds)
        return false;
    if (is_first_or_beside_it(r, revision) && !r->is_owed)
        return true;
    s = survey(kv);
    s.needed_bytes -= s.viewed_bytes;
    return s.garbage_bytes + s.viewed_bytes <= budget_bytes(kv, &s);
}

/* The highest share from which on the extents hold half of the erasable garbage. A quarter is
 * denser, and is still plenty for a round in a large store. */
static size_t share_for_round(const struct kv *kv, const struct survey *s)
{
    uint64_t all = 0, taken = 0;
    size_t share = SHARES;

    for (size_t i = 0; i <= SHARES; i++)
        all += s->by_share[i];
    while ((taken += s->by_share[share]) < all / (kv->engine->is_large ? 4 : 2))
        share--;
    return share;
}

static bool may_have_secrets(const struct kv *kv, const struct kv_extent *e)
{
    return kv_extents_start(&kv->extents, (size_t)(e - kv->extents.list)).index <
           kv->reclaim.secrets_index;
}

void kv_reclaim_choose(struct kv *kv, enum kv_reclaim_goal goal)
{
    struct survey s = survey(kv);
    bool is_over = s.garbage_bytes > budget_bytes(kv, &s) / 2;
    /* Held deletions go only after all garbage before them. */
    bool takes_all = goal == KV_RECLAIM_ALL || (is_over && s.held_bytes > s.garbage_bytes / 3);
    size_t share = is_over ? MIN(share_for_round(kv, &s), (size_t)CHEAP_SHARE) : CHEAP_SHARE;
    int64_t below = kv->compact.removed;

    for (struct kv_extent *e = kv->extents.list; is_placed(kv, e); e++) {
        struct garbage g = garbage_of(kv, e, below);
        bool is_joinable = is_small(kv, e) &&
                           (is_small(kv, e + 1) || (e > kv->extents.list && is_small(kv, e - 1)));

        /* Every extent has a few batch records. Only a secret makes them worth rewriting it. */
        if (goal == KV_RECLAIM_ALL)
            share = may_have_secrets(kv, e) ? 0 : 1;
        if (takes_all)
            e->is_chosen = e->dead_put_bytes + e->dead_deletion_bytes > 0 ||
                           (g.erasable_bytes > 0 && g.share >= share);
        else
            e->is_chosen = g.erasable_bytes > 0 && g.share >= share;
        e->is_chosen = (e->is_chosen || is_joinable) && !is_held(kv, e);
        below = lower_deletions_below(below, e);
    }
}

struct kv_reclaim_stats kv_reclaim_stats(const struct kv *kv)
{
    struct survey s = survey(kv);

    return (struct kv_reclaim_stats){
        .stored_bytes =
            s.needed_bytes + s.garbage_bytes + kv->reclaim.checkpoint_bytes + kv_tables_bytes(kv),
        .garbage_bytes = s.garbage_bytes + s.viewed_bytes,
        .viewed_bytes = s.viewed_bytes,
        .cheap_bytes = s.cheap_bytes,
        .reclaimed_bytes = kv->reclaim.reclaimed_bytes,
    };
}
