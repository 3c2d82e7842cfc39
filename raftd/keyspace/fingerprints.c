/* Ranks the voters by their fingerprints, as a pure function. */
#include "raftd/keyspace/fingerprints.h"

struct rank {
    uint64_t v2_index;        /* 0 unless the counts differ, which is the sign of a migration */
    size_t same_digest, same; /* voters that are no copies, this one included */
    const struct fingerprint_report *report;
};

static bool is_same(const struct proto_fingerprint *a, const struct proto_fingerprint *b)
{
    return a->digest == b->digest && a->granted == b->granted && a->v2_index == b->v2_index;
}

static struct rank rank_of(const struct fingerprint_report *voters, size_t count,
                           const struct fingerprint_report *report)
{
    struct rank rank = {.report = report};

    for (size_t i = 0; i < count; i++) {
        rank.same_digest += !voters[i].is_copy && voters[i].told.digest == report->told.digest;
        rank.same += !voters[i].is_copy && is_same(&voters[i].told, &report->told);
        if (voters[i].told.granted != voters[0].told.granted)
            rank.v2_index = report->told.v2_index;
    }
    return rank;
}

/* What clients can see comes first. */
static bool is_better(struct rank a, struct rank b)
{
    if (a.v2_index != b.v2_index)
        return a.v2_index > b.v2_index;
    if (a.same_digest != b.same_digest)
        return a.same_digest > b.same_digest;
    if (a.same != b.same)
        return a.same > b.same;
    if (a.report->told.granted != b.report->told.granted)
        return a.report->told.granted < b.report->told.granted;
    return a.report->member_id < b.report->member_id;
}

bool fingerprints_judge(const struct fingerprint_report *voters, size_t count,
                        const struct fingerprint_report *own, struct fingerprint_verdict *ret)
{
    struct rank own_rank = rank_of(voters, count, own), best = {0};
    bool is_voter = false, is_last = true, counts_differ = false, all_same = true;

    for (size_t i = 0; i < count; i++) {
        struct rank rank = rank_of(voters, count, &voters[i]);

        if (voters[i].told.index != own->told.index ||
            voters[i].told.chain_hash != own->told.chain_hash)
            return false;
        if (i == 0 || is_better(rank, best))
            best = rank;
        is_voter = is_voter || voters[i].member_id == own->member_id;
        is_last = is_last && !is_better(own_rank, rank);
        counts_differ = counts_differ || voters[i].told.granted != own->told.granted;
        all_same = all_same && is_same(&voters[i].told, &own->told);
    }
    if (count == 0 || own->told.index == 0)
        return false;
    *ret = (struct fingerprint_verdict){.counts_differ = counts_differ,
                                        .is_confirmed = all_same || own_rank.same * 2 > count};
    ret->is_disputed = is_voter && !all_same && !counts_differ && best.same * 2 <= count;
    /* With equal counts the cause is unknown, and only a majority may overrule a member. */
    if (!is_same(&best.report->told, &own->told) && (counts_differ || best.same * 2 > count)) {
        ret->reference = best.report->member_id;
        ret->is_next = is_last || !is_voter;
    }
    return true;
}
