/* See ctl_progress.h. */
#include "ctl/ctl_progress.h"

#include <inttypes.h>
#include <stdio.h>
#include <unistd.h>
#include "lib/util/clock.h"

enum { FIRST_MS = 1000, TERMINAL_MS = 250, LOG_MS = 5000 };

void ctl_progress_show(struct ctl_progress *p, uint64_t key_count)
{
    uint64_t now_ms = clock_monotonic_ms();
    char total[32] = "";

    if (p->due_ms == 0)
        p->due_ms = now_ms + FIRST_MS;
    if (now_ms < p->due_ms)
        return;
    p->is_on_screen = isatty(STDERR_FILENO);
    p->due_ms = now_ms + (p->is_on_screen ? TERMINAL_MS : LOG_MS);
    if (p->total != 0)
        snprintf(total, sizeof(total), " of %" PRIu64, p->total);
    /* The cursor returns to the margin, so that an error message replaces the line. */
    fprintf(stderr, "%s %" PRIu64 "%s keys%c", p->verb, key_count, total,
            p->is_on_screen ? '\r' : '\n');
}

void ctl_progress_erase(struct ctl_progress *p)
{
    if (p->is_on_screen)
        fputs("\033[K", stderr);
    p->is_on_screen = false;
}
