/* The rules by which a CA host keeps or gives up the CA key. The first rule that applies decides. */
#include "trustd/split_decision.h"

#include <assert.h>

enum split_verdict split_decide(const struct split_facts *f)
{
    assert(!f->is_taking_over || !f->is_confirmed);

    if (!f->has_informant)
        return SPLIT_KEEP_NOT_REFUSED;

    /* A takeover assumes that the other members are lost. One of them lives, and refuses this host. */
    if (f->is_taking_over)
        return SPLIT_GIVE_UP_TAKEOVER_REFUSED;

    /* Raft outranks the informant, in both directions. */
    if (f->is_confirmed && f->is_voter)
        return SPLIT_KEEP_HAS_QUORUM;
    if (f->is_confirmed)
        return SPLIT_GIVE_UP_NOT_LISTED;

    /* These voters can form a quorum as soon as their members have elected a leader. */
    if (f->is_voter && 2 * f->accepting > f->voters)
        return SPLIT_KEEP_ACCEPTED_BY_MAJORITY;

    /* The remaining voters are no majority, even if all of them return. */
    if (2 * f->refusing >= f->voters)
        return SPLIT_GIVE_UP_REFUSED_BY_HALF;

    /* An ordinary removal went through Raft, and the voters that were not heard are no majority. */
    if (!f->informant_took_over && 2 * (f->accepting + f->refusing) >= f->voters)
        return SPLIT_GIVE_UP_REMOVAL_UNDISPUTED;

    /* The voters that were not heard could make or complete a quorum, but have had their time. */
    if (f->no_quorum_ms >= SPLIT_NO_QUORUM_MS)
        return SPLIT_GIVE_UP_QUORUM_TIMED_OUT;

    return SPLIT_KEEP_QUORUM_POSSIBLE;
}

bool split_gives_up_key(enum split_verdict verdict)
{
    switch (verdict) {
    case SPLIT_KEEP_NOT_REFUSED:
    case SPLIT_KEEP_HAS_QUORUM:
    case SPLIT_KEEP_ACCEPTED_BY_MAJORITY:
    case SPLIT_KEEP_QUORUM_POSSIBLE:
        break;
    case SPLIT_GIVE_UP_TAKEOVER_REFUSED:
    case SPLIT_GIVE_UP_NOT_LISTED:
    case SPLIT_GIVE_UP_REFUSED_BY_HALF:
    case SPLIT_GIVE_UP_REMOVAL_UNDISPUTED:
    case SPLIT_GIVE_UP_QUORUM_TIMED_OUT:
        return true;
    }
    return false;
}
