/*
 * What the log says of a child that ends by itself.
 *
 * A single death is one line: who, how, its last words, when it is started again. Deaths that follow
 * each other without ten seconds of being up between them are one trouble, a row. Its third death is
 * told as such, with what to do; then come pauses of one minute, two, four, up to an hour, in which
 * the child is started with nothing to log, and behind each pause one life in full and the same
 * line. So the last lines of the log are always the reason, and what led to it is not pushed out
 * by thousands of repetitions. Another reason ends the pause when it comes twice in a row.
 */
#ifndef CONCLAVE_SUPERVISOR_DEATHS_H
#define CONCLAVE_SUPERVISOR_DEATHS_H

#include <stdbool.h>
#include <stdint.h>

enum {
    DEATHS_ROW_MIN = 3,
    DEATHS_EXEC_FAILED = 127, /* exit status of a process that could not become the program */
};

struct deaths {
    uint64_t count; /* in this row; 0: none */
    uint64_t first_ms;
    uint64_t told_ms, pause_ms;
    char *cause; /* of the one told last */
    char *other; /* of the last one, if that was another; NULL: none */
};

struct death {
    const char *name; /* of the child */
    long pid;
    int wait_status;
    const char *last_words; /* NULL: none */
    bool was_quiet;         /* this life began in a pause: its own lines are missing */
    bool was_hung;          /* the watchdog has killed it */
    uint64_t now_ms;        /* of any clock that never goes back */
    uint64_t delay_ms;      /* until it is started again */
};

/* Counts it, and logs it when there is something new to say. */
void deaths_add(struct deaths *d, const struct death *death);
/* It has been up for long enough: the row is over. */
void deaths_end(struct deaths *d, const char *name, uint64_t now_ms);
void deaths_fini(struct deaths *d);

/* It fails again and again. */
static inline bool deaths_is_row(const struct deaths *d)
{
    return d->count >= DEATHS_ROW_MIN;
}

/* In a pause: a life that begins now has nothing new to say. */
static inline bool deaths_is_pause(const struct deaths *d, uint64_t now_ms)
{
    return deaths_is_row(d) && now_ms - d->told_ms < d->pause_ms;
}

/* "was ended by signal 9 (Killed)", "ended with status 1: <last words>"; free() it. */
char *deaths_describe(int wait_status, const char *last_words);

#endif
