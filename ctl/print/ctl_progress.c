/* See ctl_progress.h. */
#include "ctl/print/ctl_progress.h"

#include <inttypes.h>
#include <stdio.h>
#include <unistd.h>
#include "lib/cli/ctl_text.h"
#include "lib/util/clock.h"
#include "lib/util/macros.h"
#include "lib/util/xmalloc.h"

struct schedule {
    uint64_t first_ms, terminal_ms, log_ms;
};

static const struct schedule of_keys = {1000, 250, 5000}, of_files = {10000, 10000, 60000};

static bool is_due(struct ctl_progress *p, const struct schedule *s)
{
    uint64_t now_ms = clock_monotonic_ms();

    if (p->due_ms == 0) {
        p->began_ms = now_ms;
        p->due_ms = now_ms + s->first_ms;
    }
    if (now_ms < p->due_ms)
        return false;
    p->is_on_screen = isatty(STDERR_FILENO);
    p->due_ms = now_ms + (p->is_on_screen ? s->terminal_ms : s->log_ms);
    return true;
}

/* The cursor returns to the margin, so that an error message replaces the line. */
static char line_end(const struct ctl_progress *p)
{
    return p->is_on_screen ? '\r' : '\n';
}

void ctl_progress_show(struct ctl_progress *p, uint64_t key_count)
{
    char total[32] = "";

    if (!is_due(p, &of_keys))
        return;
    if (p->total != 0)
        snprintf(total, sizeof(total), " of %" PRIu64, p->total);
    fprintf(stderr, "%s %" PRIu64 "%s keys%c", p->verb, key_count, total, line_end(p));
}

/* At the average rate so far, in whole seconds and rounded up. */
static int64_t remaining_ns(const struct ctl_progress *p, uint64_t bytes)
{
    double spent_s = (double)(clock_monotonic_ms() - p->began_ms) / 1000;
    double left_s = spent_s * (double)(p->total - bytes) / (double)bytes;

    return ((int64_t)MIN(left_s, (double)INT32_MAX) + 1) * 1000000000;
}

void ctl_progress_show_bytes(struct ctl_progress *p, uint64_t bytes)
{
    if (!is_due(p, &of_files) || bytes == 0 || bytes >= p->total)
        return;
    CLEANUP(freep) char *done = ctl_text_size(bytes);
    CLEANUP(freep) char *total = ctl_text_size(p->total);
    CLEANUP(freep) char *left = ctl_text_duration(remaining_ns(p, bytes));

    if (p->is_on_screen)
        fputs("\033[K", stderr); /* The line before may have been longer. */
    fprintf(stderr, "%s %s: %s of %s, about %s left%c", p->verb, p->name, done, total, left,
            line_end(p));
}

void ctl_progress_erase(struct ctl_progress *p)
{
    if (p->is_on_screen)
        fputs("\033[K", stderr);
    p->is_on_screen = false;
}
