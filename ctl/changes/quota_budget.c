/* See quota_budget.h. */
#include "ctl/changes/quota_budget.h"

#include <inttypes.h>
#include <stdlib.h>
#include "ctl/requests/ctl_retry.h"
#include "lib/cli/ctl_text.h"
#include "lib/util/xmalloc.h"

enum {
    RESERVE_SHARE = 50,     /* twice what quota-auto-compaction needs to be free of live data */
    RECORD_BYTES = 20,      /* about the other fields of a KeyValue */
    ADMISSION_BYTES = 256,  /* that servers demand for a put besides its key and value */
    PAGE_BYTES = 4096,      /* of bbolt, */
    PAGE_FILL_BYTES = 3670, /* which etcd fills to 90%, but with at least two records */
    PAGE_ENTRY_BYTES = 34,
    /* Each commit copies bbolt's last leaf, which splits only at five records however large they are.
     * The file keeps the holes. So it grows by about so many of the largest records besides the data: */
    COMMIT_COPIES = 6,       /* in one commit, */
    PLAN_COPIES = 32,        /* and during a plan, with the next commits of other clients */
    ONE_PUT_BYTES = 1 << 20, /* A plan below this is no more than any client may put at once. */
};

static struct footprint footprint_of(const struct guarded_change *change)
{
    int64_t record = (int64_t)(change->key.len + change->value.len) + RECORD_BYTES;
    int64_t entry = record + PAGE_ENTRY_BYTES, count = MAX(PAGE_FILL_BYTES / entry, 2);
    int64_t pages = (count * entry / PAGE_BYTES + 1) * PAGE_BYTES / count;

    if (entry >
        PAGE_BYTES) /* Such leaves need runs of pages, and leave holes that are too short. */
        pages += pages / 4;
    return (struct footprint){.records = change->deletes ? 0 : record, .pages = pages};
}

static int64_t bytes_in(const struct quota_budget *b, struct footprint f)
{
    return b->usage.file > 0 ? f.pages : f.records;
}

static int64_t cost_of(const struct quota_budget *b, const struct guarded_change *change)
{
    return bytes_in(b, footprint_of(change)) + (change->deletes ? 0 : ADMISSION_BYTES);
}

static int64_t reserve_bytes(const struct quota_budget *b)
{
    return MAX(MIN(b->usage.quota / RESERVE_SHARE, bytes_in(b, b->total)), ADMISSION_BYTES);
}

static int64_t copied_bytes(const struct quota_budget *b)
{
    int64_t record = MIN(b->largest_bytes, b->total.pages / 8);

    if (b->usage.file == 0)
        return 0;
    /* A second reserve covers the inner pages, so that an accepted plan does not stop midway. */
    return b->rest.pages < b->total.pages ? COMMIT_COPIES * record
                                          : PLAN_COPIES * record + reserve_bytes(b);
}

static int64_t free_bytes(const struct quota_budget *b)
{
    return b->usage.quota - MAX(b->usage.used, b->usage.file);
}

void quota_budget_add(struct quota_budget *b, const struct guarded_change *change,
                      const struct key_value *present)
{
    struct footprint f = footprint_of(change);

    b->total.records += f.records;
    b->total.pages += f.pages;
    b->rest = b->total;
    b->peak_bytes = MAX(b->peak_bytes, b->total.records - b->replaced_bytes);
    b->largest_bytes = MAX(b->largest_bytes, cost_of(b, change));
    if (present != NULL && !change->deletes)
        b->replaced_bytes += (int64_t)(present->key.len + present->value.len) + RECORD_BYTES;
}

char *quota_budget_measure(struct quota_budget *b, struct ctl *c, int64_t revision)
{
    char *why;

    /* etcd's size changes only when it commits, every 100 ms. */
    if (b->usage.file > 0 && b->unseen_bytes > (free_bytes(b) - copied_bytes(b)) / 2) {
        ctl_retry_pause(c);
        b->unseen_bytes = 0;
    }
    why = store_usage_update(&b->usage, c, revision);
    b->step_bytes = MIN(b->usage.quota / RESERVE_SHARE, MAX(free_bytes(b) / 2, 0));
    return why;
}

bool quota_budget_step_has(const struct quota_budget *b, const struct guarded_change *change)
{
    return b->usage.quota <= 0 || cost_of(b, change) <= b->step_bytes;
}

void quota_budget_spend(struct quota_budget *b, const struct guarded_change *change)
{
    struct footprint f = footprint_of(change);

    b->rest.records -= f.records;
    b->rest.pages -= f.pages;
    b->peak_bytes = MAX(b->peak_bytes - f.records, MIN(b->largest_bytes, b->rest.records));
    b->step_bytes -= cost_of(b, change);
    b->unseen_bytes += f.pages;
}

int64_t quota_budget_missing_bytes(const struct quota_budget *b)
{
    const struct store_usage *u = &b->usage;
    /* The free pages of etcd's file may be too scattered for these values. */
    int64_t needed =
        MAX(u->used, u->file) + bytes_in(b, b->rest) + reserve_bytes(b) + copied_bytes(b);

    if (u->quota <= 0 || bytes_in(b, b->rest) == 0)
        return 0;
    if (u->compacts)
        needed = MIN(needed, u->used - u->history + b->peak_bytes + u->quota / RESERVE_SHARE);
    return MAX(needed - u->quota, 0);
}

static const char *way_to_free(const struct store_usage *u, int64_t missing)
{
    if (u->compacts)
        return "delete other keys";
    if (u->file - u->used >= missing)
        return "free space with \"defrag --cluster\"";
    if (u->file > 0)
        return "free space with \"compaction --physical REVISION\" and \"defrag --cluster\"";
    return u->history >= missing || u->history < 0
               ? "discard the history with \"compaction --physical REVISION\""
               : "delete other keys and run \"compaction --physical REVISION\"";
}

static bool is_unknown(const struct quota_budget *b)
{
    const struct store_usage *u = &b->usage;

    if (bytes_in(b, b->rest) == 0 || u->stated_quota < 0)
        return false;
    return u->quota == 0 ||
           (!u->members.is_complete && u->stated_quota == 0 && b->total.records >= ONE_PUT_BYTES);
}

static char *explain_unknown(const struct store_usage *u)
{
    CLEANUP(freep) char *known =
        u->quota != 0 ? xasprintf(", which is %" PRId64 " among the others", u->quota)
                      : xstrdup("");

    if (!u->has_members)
        return xstrdup("the endpoint does not report how much of the quota is in use. Give a "
                       "member as the endpoint, log in as root, or add --quota-bytes=-1 to accept "
                       "the risk of a NOSPACE alarm for all clients");
    return xasprintf("not all members report their quota, so the keys may not fit. Add "
                     "--quota-bytes with the smallest quota-backend-bytes of all members%s",
                     known);
}

char *quota_budget_refusal(const struct quota_budget *b)
{
    const struct store_usage *u = &b->usage;
    int64_t missing = quota_budget_missing_bytes(b);
    CLEANUP(freep) char *rest = ctl_text_size((uint64_t)(bytes_in(b, b->rest) + copied_bytes(b)));
    CLEANUP(freep) char *used = ctl_text_size((uint64_t)MAX(u->used, u->file));
    CLEANUP(freep) char *quota = ctl_text_size((uint64_t)MAX(u->quota, 0));
    CLEANUP(freep) char *lack = ctl_text_size((uint64_t)missing);

    if (u->has_alarm && b->rest.records > 0)
        return xstrdup("etcdserver: mvcc: database space exceeded; raise the quota or free space, "
                       "and clear the NOSPACE alarm with \"alarm disarm\"");
    if (missing == 0)
        return is_unknown(b) ? explain_unknown(u) : NULL;
    /* The suggested quota stays below the warning at 80%. */
    return xasprintf("the keys do not fit in the quota: they need about %s, %s of %s are in use, "
                     "and %s more must be free for other clients to keep writing. Raise "
                     "quota-backend-bytes to %" PRId64 " on all members, choose fewer keys, or %s",
                     rest, used, quota, lack, ((u->quota + missing) / 750000 + 1) * 1000000,
                     way_to_free(u, missing));
}

double quota_budget_percent(const struct quota_budget *b)
{
    const struct store_usage *u = &b->usage;

    return u->quota > 0 ? 100 * (double)(u->used + bytes_in(b, b->rest)) / (double)u->quota : 0;
}
