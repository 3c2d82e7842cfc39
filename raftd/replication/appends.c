/* Keeps the rates and latencies of appends in tables of a fixed size. */
#include "raftd/replication/appends.h"

#include <math.h>
#include "lib/util/macros.h"

enum { QUIET_NS = 1000000000 }; /* after this long without an append the rate is zero */

static void count(struct append_flow *f, size_t bytes, uint64_t now_ns)
{
    f->newest[f->total % APPENDS_FLOW_MAX].ns = now_ns;
    f->newest[f->total % APPENDS_FLOW_MAX].bytes = bytes;
    f->total++;
}

/* Former members fill the table in time. A new one then gets the row that was used longest ago. */
static struct append_follower *follower_of(struct appends *a, uint64_t member_id)
{
    struct append_follower *f = a->followers, *oldest = f, *end = f + a->follower_count;

    for (; f != end && f->member_id != member_id; f++)
        if (f->last_use < oldest->last_use)
            oldest = f;
    if (f == end) {
        if (a->follower_count == ARRAY_LEN(a->followers))
            f = oldest;
        else
            a->follower_count++;
        *f = (struct append_follower){.member_id = member_id};
    }
    f->last_use = ++a->use_count;
    return f;
}

void appends_sent(struct appends *a, uint64_t to, uint64_t last_index, size_t bytes,
                  uint64_t now_ns)
{
    struct append_follower *f = follower_of(a, to);

    count(&a->sent, bytes, now_ns);
    if (f->awaited_index != 0)
        return;
    f->awaited_index = last_index;
    f->sent_ns = now_ns;
}

void appends_failed(struct appends *a, uint64_t to)
{
    struct append_follower *f = follower_of(a, to);

    f->failed++;
    f->awaited_index = 0;
}

void appends_acknowledged(struct appends *a, uint64_t from, uint64_t index, uint64_t now_ns)
{
    struct append_follower *f = follower_of(a, from);
    uint64_t took_ns;

    f->succeeded++;
    if (f->awaited_index == 0 || index < f->awaited_index)
        return;
    f->awaited_index = 0;
    took_ns = now_ns - f->sent_ns;
    f->current_ns = took_ns;
    f->minimum_ns = f->timed == 0 ? took_ns : MIN(f->minimum_ns, took_ns);
    f->maximum_ns = MAX(f->maximum_ns, took_ns);
    f->timed++;
    f->sum_ns += (double)took_ns;
    f->square_sum += (double)took_ns * (double)took_ns;
}

void appends_received(struct appends *a, size_t bytes, uint64_t now_ns)
{
    count(&a->received, bytes, now_ns);
}

/* ---- telling ---- */

void appends_tell_flow(const struct append_flow *f, uint64_t now_ns, struct proto_append_flow *ret)
{
    uint64_t kept = MIN(f->total, (uint64_t)APPENDS_FLOW_MAX), last_ns;

    *ret = (struct proto_append_flow){.total = f->total};
    if (kept == 0)
        return;
    last_ns = f->newest[(f->total - 1) % APPENDS_FLOW_MAX].ns;
    if (now_ns - last_ns > QUIET_NS)
        return;
    ret->requests = kept;
    ret->within_ns = last_ns - f->newest[(f->total - kept) % APPENDS_FLOW_MAX].ns;
    for (uint64_t i = 0; i < kept; i++)
        ret->bytes += f->newest[i].bytes;
}

void appends_tell_follower(const struct appends *a, uint64_t member_id,
                           struct proto_append_follower *ret)
{
    *ret = (struct proto_append_follower){.member_id = member_id};
    for (size_t i = 0; i < a->follower_count; i++) {
        const struct append_follower *f = &a->followers[i];
        double mean = f->timed != 0 ? f->sum_ns / (double)f->timed : 0;
        double variance = f->timed != 0 ? f->square_sum / (double)f->timed - mean * mean : 0;

        if (f->member_id != member_id)
            continue;
        ret->succeeded = f->succeeded;
        ret->failed = f->failed;
        ret->timed = f->timed;
        ret->current_ns = f->current_ns;
        ret->average_ns = (uint64_t)mean;
        ret->deviation_ns = variance > 0 ? (uint64_t)sqrt(variance) : 0;
        ret->minimum_ns = f->minimum_ns;
        ret->maximum_ns = f->maximum_ns;
    }
}
