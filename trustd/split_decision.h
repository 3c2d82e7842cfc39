/*
 * Decides whether a CA host gives up the CA key when another CA host says that it is no member.
 *
 * The report may be wrong: after a rescue or restore, one host revokes all other members, whether or not
 * they are really lost. So a CA host gives up the key only if it has no quorum to lose. The decision is a
 * pure function. split.c collects the facts, keeps the timer, and acts on the verdict.
 */
#ifndef CONCLAVE_TRUSTD_SPLIT_DECISION_H
#define CONCLAVE_TRUSTD_SPLIT_DECISION_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

/* One failed read may be an election, or a member that is starting. */
enum { SPLIT_NO_QUORUM_MS = 30000 };

/* The outcome of one exchange with the other CA hosts. */
struct split_facts {
    /* The informant is a CA host that refuses this one, and that is not known to be removed, out of date
     * or contradicted by Raft. */
    bool has_informant;
    bool informant_took_over; /* It has declared the others lost, so it acted without a quorum. */
    bool is_taking_over;      /* This host is itself in a rescue or restore. */
    bool is_confirmed; /* A quorum has just confirmed the member list. Never in a takeover. */
    bool is_voter;     /* This host is one of `voters`. */
    size_t voters;
    size_t accepting; /* the voters that accept this host, which includes itself if it is one */
    size_t refusing;  /* the voters that could be the informant */
    /* How long the local member has been running without a quorum while another host reports a takeover
     * or this host's dismissal. */
    uint64_t no_quorum_ms;
};

enum split_verdict {
    SPLIT_KEEP_NOT_REFUSED,
    SPLIT_KEEP_HAS_QUORUM,
    SPLIT_KEEP_ACCEPTED_BY_MAJORITY,
    SPLIT_KEEP_QUORUM_POSSIBLE,
    SPLIT_GIVE_UP_TAKEOVER_REFUSED,
    SPLIT_GIVE_UP_NOT_LISTED,
    SPLIT_GIVE_UP_REFUSED_BY_HALF,
    SPLIT_GIVE_UP_REMOVAL_UNDISPUTED,
    SPLIT_GIVE_UP_QUORUM_TIMED_OUT,
};

enum split_verdict split_decide(const struct split_facts *f);
bool split_gives_up_key(enum split_verdict verdict);

#endif
