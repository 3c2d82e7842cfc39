/*
 * When a CA host gives up the CA key, for every combination of facts with up to five voters.
 *
 * The properties speak of sets of voters and of quorums, and find those by enumeration, so that they do
 * not repeat the arithmetic of the rules.
 */
#include <criterion/criterion.h>
#include <stdio.h>
#include "lib/util/macros.h"
#include "trustd/split_decision.h"

enum { VOTERS_MAX = 5, FLAGS = 5, VERDICTS = SPLIT_GIVE_UP_QUORUM_TIMED_OUT + 1 };

static const uint64_t waits_ms[] = {0, 1, 29999, 30000, UINT64_MAX};

static const char *describe(struct split_facts f)
{
    static char text[200];

    snprintf(text, sizeof(text),
             "informant %d (took over %d), taking over %d, confirmed %d, voter %d, "
             "%zu accept and %zu refuse of %zu, %llu ms: verdict %d",
             f.has_informant, f.informant_took_over, f.is_taking_over, f.is_confirmed, f.is_voter,
             f.accepting, f.refusing, f.voters, (unsigned long long)f.no_quorum_ms,
             split_decide(&f));
    return text;
}

/* Also passes combinations that no exchange produces, such as refusals without an informant. */
static void for_all(bool (*holds)(struct split_facts f))
{
    for (unsigned int bits = 0; bits < 1u << FLAGS; bits++) {
        struct split_facts f = {.has_informant = bits & 1,
                                .informant_took_over = bits & 2,
                                .is_taking_over = bits & 4,
                                .is_confirmed = bits & 8,
                                .is_voter = bits & 16};

        if (f.is_taking_over && f.is_confirmed)
            continue;
        for (f.voters = 0; f.voters <= VOTERS_MAX; f.voters++)
            for (f.accepting = 0; f.accepting <= f.voters; f.accepting++)
                for (f.refusing = 0; f.accepting + f.refusing <= f.voters; f.refusing++)
                    for (size_t i = 0; i < ARRAY_LEN(waits_ms); i++) {
                        f.no_quorum_ms = waits_ms[i];
                        if (!holds(f))
                            cr_assert_fail("%s", describe(f));
                    }
    }
}

#define PROPERTY(name)                                                                             \
    static bool name(struct split_facts f);                                                        \
    Test(split_decision, name)                                                                     \
    {                                                                                              \
        for_all(name);                                                                             \
    }                                                                                              \
    static bool name(struct split_facts f)

static bool gives_up(struct split_facts f)
{
    return split_gives_up_key(split_decide(&f));
}

/* A group is a quorum if no group of its size fits into the remaining voters. */
static bool is_quorum(size_t size, size_t voters)
{
    unsigned int group = (1u << size) - 1;

    for (unsigned int other = 0; other < 1u << voters; other++)
        if ((other & group) == 0 && (size_t)__builtin_popcount(other) == size)
            return false;
    return true;
}

static size_t silent(struct split_facts f)
{
    return f.voters - f.accepting - f.refusing;
}

static bool has_support(struct split_facts f)
{
    return f.is_voter && (f.is_confirmed || is_quorum(f.accepting, f.voters));
}

static bool has_waited(struct split_facts f)
{
    return f.no_quorum_ms >= 30000;
}

/* Neither Raft nor a takeover of its own settles the matter. */
static bool depends_on_voters(struct split_facts f)
{
    return f.has_informant && !f.is_confirmed && !f.is_taking_over;
}

/* ---- the key is never lost too early ---- */

PROPERTY(silence_never_costs_the_key)
{
    return f.has_informant || !gives_up(f);
}

PROPERTY(a_voter_with_a_quorum_keeps_the_key)
{
    return f.is_taking_over || !has_support(f) || !gives_up(f);
}

PROPERTY(a_takeover_is_not_obeyed_at_once_while_a_quorum_could_return)
{
    return !depends_on_voters(f) || !f.informant_took_over || has_waited(f) ||
           !is_quorum(f.accepting + silent(f), f.voters) || !gives_up(f);
}

PROPERTY(nobody_is_obeyed_at_once_while_a_quorum_is_silent)
{
    return !depends_on_voters(f) || has_waited(f) || !is_quorum(silent(f), f.voters) ||
           !gives_up(f);
}

/* ---- a removed host does not keep the key ---- */

PROPERTY(a_refused_takeover_ends)
{
    return !f.has_informant || !f.is_taking_over || gives_up(f);
}

PROPERTY(a_refused_host_that_raft_does_not_list_gives_up)
{
    return !f.has_informant || !f.is_confirmed || f.is_voter || gives_up(f);
}

PROPERTY(nobody_waits_for_an_impossible_quorum)
{
    return !depends_on_voters(f) || is_quorum(f.accepting + silent(f), f.voters) || gives_up(f);
}

PROPERTY(an_ordinary_removal_waits_only_for_a_silent_quorum)
{
    return !depends_on_voters(f) || f.informant_took_over || has_support(f) ||
           is_quorum(silent(f), f.voters) || gives_up(f);
}

PROPERTY(the_wait_ends)
{
    return !f.has_informant || has_support(f) || !has_waited(f) || gives_up(f);
}

/* ---- more evidence never reverses the decision ---- */

PROPERTY(a_further_refusal_never_saves_the_key)
{
    struct split_facts worse = f;

    worse.refusing += silent(f) > 0;
    return !gives_up(f) || gives_up(worse);
}

PROPERTY(a_removal_weighs_at_least_as_much_as_a_takeover)
{
    struct split_facts worse = f;

    worse.informant_took_over = false;
    return !gives_up(f) || gives_up(worse);
}

/* ---- the reasons ---- */

static bool was_returned[VERDICTS];

static bool states_a_true_reason(struct split_facts f)
{
    was_returned[split_decide(&f)] = true;
    switch (split_decide(&f)) {
    case SPLIT_KEEP_NOT_REFUSED:
        return !f.has_informant;
    case SPLIT_KEEP_HAS_QUORUM:
        return f.is_confirmed && f.is_voter;
    case SPLIT_KEEP_ACCEPTED_BY_MAJORITY:
        return is_quorum(f.accepting, f.voters);
    case SPLIT_KEEP_QUORUM_POSSIBLE:
        return is_quorum(f.accepting + silent(f), f.voters) && !has_waited(f);
    case SPLIT_GIVE_UP_TAKEOVER_REFUSED:
        return f.is_taking_over;
    case SPLIT_GIVE_UP_NOT_LISTED:
        return f.is_confirmed && !f.is_voter;
    case SPLIT_GIVE_UP_REFUSED_BY_HALF:
        return !is_quorum(f.accepting + silent(f), f.voters);
    case SPLIT_GIVE_UP_REMOVAL_UNDISPUTED:
        return !f.informant_took_over && !is_quorum(silent(f), f.voters);
    case SPLIT_GIVE_UP_QUORUM_TIMED_OUT:
        return has_waited(f);
    }
    return false;
}

Test(split_decision, every_reason_is_true_and_occurs)
{
    for_all(states_a_true_reason);
    for (int verdict = 0; verdict < VERDICTS; verdict++)
        cr_expect(was_returned[verdict], "verdict %d", verdict);
}
