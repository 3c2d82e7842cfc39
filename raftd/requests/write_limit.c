/* See write_limit.h. */
#include "raftd/requests/write_limit.h"

#include "lib/util/macros.h"

enum {
    QUANTUM_MS = 20, /* A quantum is what the rate allows in this time. */
    SAVED_MS = 200,  /* Credit makes up for a pause of the clients that is no longer than this. */
};

void write_limit_set(struct write_limit *l, uint64_t per_s, uint64_t now_ms)
{
    if (l->per_s == 0 && per_s != 0)
        *l = (struct write_limit){.renewed_ms = now_ms};
    l->per_s = per_s;
}

void write_limit_renew(struct write_limit *l, uint64_t now_ms)
{
    l->credit = MIN(l->credit + (int64_t)((now_ms - l->renewed_ms) * l->per_s),
                    (int64_t)(SAVED_MS * l->per_s));
    l->renewed_ms = now_ms;
    if (l->credit >= 0)
        l->share_count = 0;
}

bool write_limit_admit(struct write_limit *l, uint64_t member_id)
{
    size_t i = 0;

    if (l->per_s == 0)
        return true;
    while (i < l->share_count && l->shares[i].member_id != member_id)
        i++;
    if (i == ARRAY_LEN(l->shares))
        return false;
    if (i == l->share_count) {
        l->share_count++;
        l->shares[i].member_id = member_id;
        l->shares[i].used = 0;
    }
    if (l->shares[i].used > l->per_s * QUANTUM_MS / 1000)
        return false;
    l->shares[i].used++;
    l->credit -= 1000;
    return true;
}
