/* The progress of a long command, on standard error: one changing line at a terminal, and else a
 * line from time to time. A short command prints nothing. */
#ifndef CONCLAVE_CTL_CTL_PROGRESS_H
#define CONCLAVE_CTL_CTL_PROGRESS_H

#include <stdbool.h>
#include <stdint.h>

struct ctl_progress {
    const char *verb; /* "Compared"; the only field that the caller has to set */
    uint64_t total;   /* 0: unknown */
    const char *name; /* of the file, for ctl_progress_show_bytes */
    uint64_t began_ms, due_ms;
    bool is_on_screen;
};

/* Cheap enough to call for each key. */
void ctl_progress_show(struct ctl_progress *p, uint64_t key_count);
/* For a file, with the remaining time. Backups run unattended, so this begins only after ten seconds,
 * and gives a log one line a minute. */
void ctl_progress_show_bytes(struct ctl_progress *p, uint64_t bytes);
/* Call it before other output, and at the end. */
void ctl_progress_erase(struct ctl_progress *p);

#endif
