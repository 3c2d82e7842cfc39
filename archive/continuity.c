/* Every writer has compared or fenced what it found, so the last revision stands for all earlier ones. */
#include "archive/continuity.h"

#include <inttypes.h>
#include <stdio.h>
#include "archive/feed.h"
#include "lib/log/log.h"
#include "lib/loop/loop.h"
#include "lib/util/clock.h"

enum { COMPARE_MS = 30000 };

enum verdict { SAME, DIFFERENT, UNKNOWN, NO_RESPONSE };

/* Returns 0 or -1. */
static int find_last(struct site *s, struct head *ret, struct io_error *e)
{
    const struct backup *b = timeline_newest_backup(&s->timeline);
    struct manifest m = {0};

    *ret = (struct head){.revision = s->timeline.head.revision, .tail = s->timeline.head.tail};
    if (b == NULL || b->revision < ret->revision ||
        (b->revision == ret->revision && ret->tail != 0))
        return 0;
    if (manifest_get(s->store, b->name, &m, e) != 0 && e->code != IO_CORRUPT)
        return -1;
    *ret = (struct head){.revision = b->revision, .tail = m.tail};
    return 0;
}

static enum verdict compare(struct site *s, const struct head *last)
{
    uint64_t deadline_ms = clock_monotonic_ms() + COMPARE_MS;
    struct feed_state state;
    struct feed *f;

    if (last->revision <= 1) /* No key has been written. */
        return SAME;
    if (last->tail == 0)
        return UNKNOWN;
    if (s->member.seen.revision < last->revision)
        return NO_RESPONSE;
    f = feed_new(&s->member, s->args->state, last);
    do {
        loop_run_once(s->member.loop, 100);
        state = feed_state(f);
    } while (state.is_watching && !state.is_checked && clock_monotonic_ms() < deadline_ms);
    feed_free(f);
    if (state.is_diverged)
        return DIFFERENT;
    return state.is_checked ? SAME : state.is_compacted ? UNKNOWN : NO_RESPONSE;
}

static int put_fence(struct site *s, int64_t revision, struct io_error *e)
{
    struct timeline *t = &s->timeline;
    struct fence fence = {.revision = revision};

    if (timeline_load_backups(s->store, t, e) != 0)
        return -1;
    for (size_t i = 0; i < t->backup_count; i++) {
        fence.number = MAX(fence.number, t->backups[i].number);
        fence.revision = MAX(fence.revision, t->backups[i].revision);
    }
    if (fence.number == 0 ||
        (fence.number <= t->fence.number && fence.revision <= t->fence.revision))
        return 0;
    if (layout_put_json(s->store, name_of_fence(&t->id, &fence).text, json_object(), e) != 0)
        return -1;
    t->fence = fence;
    log_to_stderr(
        LOG_LEVEL_WARN,
        "revision %" PRId64 " cannot be compared any more, so the member's disk may have "
        "been rolled back or cloned. The backups up to there are kept until you delete %s",
        revision, name_of_fence(&t->id, &fence).text);
    return 0;
}

void continuity_note_backup(struct site *s, const struct backup *b)
{
    snprintf(s->continuity.backup.text, sizeof(s->continuity.backup.text), "%s",
             b != NULL ? b->name : s->timeline.id.text);
}

int continuity_ensure(struct site *s, struct io_error *e)
{
    const struct backup *b = timeline_newest_backup(&s->timeline);
    uint64_t generation = s->member.seen.generation;
    enum verdict verdict;
    struct head last;

    if (generation != 0 && generation == s->continuity.generation &&
        strcmp(b != NULL ? b->name : s->timeline.id.text, s->continuity.backup.text) == 0)
        return 0;
    if (find_last(s, &last, e) != 0)
        return -1;
    verdict = compare(s, &last);
    s->continuity.is_broken = verdict == DIFFERENT;
    if (verdict == DIFFERENT || verdict == NO_RESPONSE)
        return io_fail(e, IO_TRANSIENT,
                       "the member has not shown that it has revision %" PRId64 " of timeline %s",
                       last.revision, s->timeline.id.text);
    if (verdict == UNKNOWN && put_fence(s, last.revision, e) != 0)
        return -1;
    s->continuity.generation = generation;
    continuity_note_backup(s, timeline_newest_backup(&s->timeline));
    return 0;
}
