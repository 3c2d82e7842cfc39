/* See outage.h. */
#include "archive/store/outage.h"

#include <inttypes.h>
#include <stdatomic.h>
#include <stdio.h>
#include "lib/util/clock.h"
#include "lib/util/xmalloc.h"

enum { QUIET_MS = 1000, NOTE_INTERVAL_MS = 30000 };

static struct {
    uint64_t timeout_ms;
    int note_fd;
    atomic_bool has_contact;
    atomic_bool has_expired; /* so that further requests do not multiply the timeout */
    _Atomic uint64_t next_note_ms;
} outage;

void outage_set_timeout(uint64_t timeout_ms, int note_fd)
{
    outage.timeout_ms = timeout_ms;
    outage.note_fd = note_fd;
}

void outage_record_contact(void)
{
    outage.has_contact = true;
}

bool outage_is_awaited(void)
{
    return outage.timeout_ms != 0 && outage.has_contact;
}

uint64_t outage_grant_pause(uint64_t start_ms, uint64_t wait_ms, const char *why)
{
    uint64_t now_ms = clock_monotonic_ms(), spent_ms = now_ms - start_ms;
    uint64_t due_ms = outage.next_note_ms;

    if (spent_ms >= outage.timeout_ms)
        outage.has_expired = true;
    if (outage.has_expired)
        return 0;
    if (spent_ms + wait_ms >= QUIET_MS && now_ms >= due_ms &&
        atomic_compare_exchange_strong(&outage.next_note_ms, &due_ms, now_ms + NOTE_INTERVAL_MS))
        dprintf(outage.note_fd, "Waiting for the bucket (%" PRIu64 " s so far): %s.\n",
                spent_ms / 1000, why);
    return MIN(wait_ms, outage.timeout_ms - spent_ms);
}
