#include "supervisor/children/deaths.h"

#include <inttypes.h>
#include <signal.h>
#include <stdlib.h>
#include <string.h>
#include <sys/wait.h>
#include "lib/log/log.h"
#include "lib/util/macros.h"
#include "lib/util/process/pod.h"
#include "lib/util/xmalloc.h"

enum {
    PAUSE_MS_MIN = 60 * 1000,
    PAUSE_MS_MAX = 3600 * 1000,
};

char *deaths_describe(int wait_status, const char *last_words)
{
    const char *colon = last_words != NULL ? ": " : "",
               *words = last_words != NULL ? last_words : "";

    if (WIFSIGNALED(wait_status))
        return xasprintf("was ended by signal %d (%s%s)%s%s", WTERMSIG(wait_status),
                         strsignal(WTERMSIG(wait_status)),
                         WCOREDUMP(wait_status) ? ", core dumped" : "", colon, words);
    if (WEXITSTATUS(wait_status) == DEATHS_EXEC_FAILED)
        return xstrdup("could not be executed");
    return xasprintf("ended with status %d%s%s", WEXITSTATUS(wait_status), colon, words);
}

/* Where an operator finds the reason, or what helps. Last words say it themselves. */
static const char *advice(const struct death *death)
{
    if (death->last_words != NULL)
        return "";
    if (death->was_hung)
        return " It was killed because it did not respond: check the disk and the memory.";
    if (WIFEXITED(death->wait_status) && WEXITSTATUS(death->wait_status) == DEATHS_EXEC_FAILED)
        return " What to do: install Conclave again.";
    if (!WIFSIGNALED(death->wait_status))
        return " Its own lines before this one say why.";
    switch (WTERMSIG(death->wait_status)) {
    case SIGKILL:
        return host_or_pod(" If nobody killed it, the kernel ran out of memory: see journalctl -k.",
                           " If nobody killed it, it ran out of memory: raise the pod's limit.");
    case SIGBUS:
        return host_or_pod(" A file could not be read, or the disk is full: see journalctl -k.",
                           " A file could not be read, or the volume is full.");
    case SIGTERM:
    case SIGINT:
        return " Somebody signals it.";
    default:
        return " That is a bug: please report it with the lines before.";
    }
}

/* Indexes, sizes and addresses differ each time and are no other reason. */
static bool is_same_cause(const char *a, const char *b)
{
    for (;; a++, b++) {
        a += strspn(a, "0123456789");
        b += strspn(b, "0123456789");
        if (*a != *b)
            return false;
        if (*a == '\0')
            return true;
    }
}

static void tell_one(const struct death *death, const char *cause)
{
    if (death->delay_ms == 0)
        log_warn("%s (pid %ld) %s; starting it again", death->name, death->pid, cause);
    else
        log_warn("%s (pid %ld) %s; starting it again in %" PRIu64 " ms", death->name, death->pid,
                 cause, death->delay_ms);
}

static void tell_row(const struct deaths *d, const struct death *death, const char *cause)
{
    log_error("%s does not stay up, so this member does not work: it ended %" PRIu64 " times in "
              "%" PRIu64 " s. The last time it %s.%s It is started again every few seconds; this "
              "is logged again in %" PRIu64 " min, or when the reason changes",
              death->name, d->count, (death->now_ms - d->first_ms + 999) / 1000, cause,
              advice(death), d->pause_ms / 60000);
}

/* The next life is told, with all that it says before, once another reason has come to stay. */
static void note_other(struct deaths *d, const char *cause)
{
    bool is_known = is_same_cause(d->cause, cause);

    if (!is_known && d->other != NULL && is_same_cause(d->other, cause))
        d->pause_ms = 0;
    free(d->other);
    d->other = is_known ? NULL : xstrdup(cause);
}

void deaths_add(struct deaths *d, const struct death *death)
{
    CLEANUP(freep) char *cause = deaths_describe(death->wait_status, death->last_words);

    if (d->count++ == 0)
        d->first_ms = death->now_ms;
    if (!deaths_is_row(d)) {
        tell_one(death, cause);
        return;
    }
    if (death->was_quiet || deaths_is_pause(d, death->now_ms)) {
        note_other(d, cause);
        return;
    }
    d->pause_ms = MIN(MAX(d->pause_ms * 2, (uint64_t)PAUSE_MS_MIN), (uint64_t)PAUSE_MS_MAX);
    d->told_ms = death->now_ms;
    deaths_fini(d);
    d->cause = TAKE(cause);
    d->other = NULL;
    tell_row(d, death, d->cause);
}

void deaths_end(struct deaths *d, const char *name, uint64_t now_ms)
{
    if (deaths_is_row(d))
        log_warn("%s stays up again, after it had ended %" PRIu64 " times in %" PRIu64 " s", name,
                 d->count, (now_ms - d->first_ms + 999) / 1000);
    deaths_fini(d);
    *d = (struct deaths){0};
}

void deaths_fini(struct deaths *d)
{
    free(d->cause);
    free(d->other);
}
