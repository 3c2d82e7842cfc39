/* Computes the schedule of automatic compaction from the times of its ticks. */
#include "stored/upkeep/compactor.h"

#include <errno.h>
#include <string.h>

#include "lib/conf/conf.h"
#include "lib/util/macros.h"

#define HOUR_NS UINT64_C(3600000000000)
enum { TICKS_PER_PERIOD = 10 };
#define REVISION_INTERVAL_NS (UINT64_C(300) * 1000000000)

static uint64_t tick_interval_ns(const struct compactor *c)
{
    return MAX(MIN(c->period_ns, HOUR_NS) / TICKS_PER_PERIOD, UINT64_C(1000000));
}

int compactor_init(struct compactor *c, const char *mode, const char *retention)
{
    bool by_revision = strcmp(mode, "revision") == 0;
    int64_t keep = 0;

    *c = (struct compactor){0};
    if (!by_revision && strcmp(mode, "periodic") != 0)
        return -EINVAL;
    if (*retention != '\0' && conf_parse_retention(retention, by_revision, &keep) != 0)
        return -EINVAL;
    if (keep <= 0)
        return 0;
    if (by_revision) {
        c->keep_revisions = keep;
        c->mode = COMPACTOR_REVISION;
        return 0;
    }
    c->period_ns = (uint64_t)keep;
    c->mode = COMPACTOR_PERIODIC;
    return 0;
}

uint64_t compactor_interval_ns(const struct compactor *c)
{
    switch (c->mode) {
    case COMPACTOR_PERIODIC:
        return tick_interval_ns(c);
    case COMPACTOR_REVISION:
        return REVISION_INTERVAL_NS;
    case COMPACTOR_OFF:
        break;
    }
    return 0;
}

static int64_t attempt(struct compactor *c, uint64_t now_ns, int64_t revision)
{
    c->asked_revision = revision;
    c->asked_ns = now_ns;
    return revision;
}

static int64_t tick_revision(struct compactor *c, uint64_t now_ns, int64_t revision, bool is_leader)
{
    int64_t at = revision - c->keep_revisions;

    return is_leader && at > 0 && at != c->last_revision ? attempt(c, now_ns, at) : 0;
}

static int64_t tick_periodic(struct compactor *c, uint64_t now_ns, int64_t at, bool is_leader)
{
    return is_leader && now_ns >= c->next_ns && at > c->last_revision ? attempt(c, now_ns, at) : 0;
}

int64_t compactor_tick(struct compactor *c, uint64_t now_ns, int64_t revision,
                       int64_t compact_revision, bool is_leader)
{
    if (c->asked_revision != 0 && compact_revision >= c->asked_revision) {
        c->next_ns = c->asked_ns + MIN(c->period_ns, HOUR_NS);
        c->last_revision = c->asked_revision;
    }
    c->asked_revision = 0;
    if (c->mode == COMPACTOR_PERIODIC)
        return tick_periodic(c, now_ns, revision, is_leader);
    if (c->mode == COMPACTOR_REVISION)
        return tick_revision(c, now_ns, revision, is_leader);
    return 0;
}
