/* The progress of a long command, on standard error: one changing line at a terminal, and else a
 * line every few seconds. A short command prints nothing. */
#ifndef CONCLAVE_CTL_CTL_PROGRESS_H
#define CONCLAVE_CTL_CTL_PROGRESS_H

#include <stdbool.h>
#include <stdint.h>

struct ctl_progress {
    const char *verb; /* "Compared"; the only field that the caller has to set */
    uint64_t total;   /* 0: unknown */
    uint64_t due_ms;
    bool is_on_screen;
};

/* Cheap enough to call for each key. */
void ctl_progress_show(struct ctl_progress *p, uint64_t key_count);
/* Call it before other output, and at the end. */
void ctl_progress_erase(struct ctl_progress *p);

#endif
