/* See refusers.h. */
#include "proxyd/upstream/refusers.h"

#include <stddef.h>

/* If all members refuse, the proxy visits each one this often to learn of its recovery. */
enum { MEMORY_MS = 15000 };

void refusers_add(struct refusers *r, uint64_t member_id, uint64_t now_ms)
{
    size_t at = 0;

    for (size_t i = 1; i < REFUSERS_MAX && r->items[at].member_id != member_id; i++)
        if (r->items[i].member_id == member_id || r->items[i].until_ms < r->items[at].until_ms)
            at = i;
    r->items[at].member_id = member_id;
    r->items[at].until_ms = now_ms + MEMORY_MS;
}

bool refusers_has(const struct refusers *r, uint64_t member_id, uint64_t now_ms)
{
    for (size_t i = 0; i < REFUSERS_MAX; i++)
        if (r->items[i].member_id == member_id && now_ms < r->items[i].until_ms)
            return true;
    return false;
}
