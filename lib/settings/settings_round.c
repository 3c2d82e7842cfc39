/*
 * Numbers that etcd starts with, and so must we, although no daemon could act on them as they are:
 * each becomes the nearest one that means something, and the log says so. The bounds are those of
 * the daemons' own tables.
 */
#include "lib/settings/settings.h"

#include <inttypes.h>
#include "lib/conf/conf.h"
#include "lib/util/xmalloc.h"

static const struct {
    const char *name;
    int64_t min, max;
    const char *unit;
} bounds[] = {
    /* a request travels in one frame of at most 64 MiB (IPC_FRAME_BYTES_MAX), with company */
    {"max-request-bytes", 0, 32 << 20, ""},
    /* a slice is removed at once, and the loop waits for it */
    {"compaction-batch-limit", 0, 1000000, ""},
    /* 4 to 31 is what bcrypt has; stored takes its default for the others, with a warning */
    {"bcrypt-cost", 0, UINT32_MAX, ""},
    {"auth-token-ttl", 0, UINT32_MAX, ""},
    /* etcd's own least */
    {"watch-progress-notify-interval", 100000000, INT64_MAX, "ns"},
};

static int64_t value_of(const char *text)
{
    uint64_t u = 0;
    int64_t i;

    if (conf_parse_i64(text, &i) == 0)
        return i;
    if (conf_parse_u64(text, &u) < 0)
        (void)conf_parse_duration(text, &u); /* checked when it was given */
    return (int64_t)MIN(u, (uint64_t)INT64_MAX);
}

void settings_round(struct settings *s)
{
    for (size_t i = 0; i < ARRAY_LEN(bounds); i++) {
        const char *name = bounds[i].name, *text = settings_text(s, name);
        int64_t value = value_of(text);
        int64_t nearest = MAX(MIN(value, bounds[i].max), bounds[i].min);
        char *rounded;

        if (nearest == value)
            continue;
        rounded = xasprintf("%" PRId64 "%s", nearest, bounds[i].unit);
        settings_notice(s, true, "%s is %s, which is too %s; using %s", name, text,
                        value < nearest ? "small" : "large", rounded);
        settings_set(s, name, rounded);
    }
}
