/* See pin.h. */
#include "proxyd/upstream/pin.h"

#include <inttypes.h>
#include <string.h>
#include "lib/util/macros.h"
#include "lib/util/xmalloc.h"

enum { EMPTY_REVISION = 1 };

struct tally {
    uint64_t cluster_id, revision;
    size_t endpoints, members; /* a member may have several endpoints */
    bool has_leader;
    bool is_restored, is_bootstrapped; /* by the incarnation; neither, if none is reported */
};

bool pin_admits(const struct pin *pin, const struct identity *identity)
{
    return identity->cluster_id == pin->cluster_id &&
           !(identity->incarnation.awaits_marks && marks_are_known(&pin->incarnation.marks)) &&
           (pin->incarnation.is_known || !identity->incarnation.is_known) &&
           !incarnations_differ(identity->incarnation, pin->incarnation);
}

bool pin_has_left(const struct pin *pin, struct incarnation incarnation)
{
    if (!incarnations_differ(incarnation, pin->incarnation))
        return false;
    /* Two restores of one snapshot have the same number. */
    if (incarnation.number != 0 && incarnation.number == pin->incarnation.number)
        return marks_overlap(&incarnation.marks, &pin->left_marks);
    return incarnation.number == 0 || incarnation.number == pin->left;
}

void pin_leave_cluster(struct pin *pin)
{
    uint64_t *ids = pin->left_clusters.ids;

    memmove(ids + 1, ids, sizeof(pin->left_clusters.ids) - sizeof(*ids));
    ids[0] = pin->cluster_id;
}

bool pin_has_left_cluster(const struct pin *pin, uint64_t cluster_id)
{
    for (size_t i = 0; i < ARRAY_LEN(pin->left_clusters.ids); i++)
        if (cluster_id != 0 && pin->left_clusters.ids[i] == cluster_id)
            return true;
    return false;
}

bool pin_suspects_wipe(const struct pin *pin, const struct identity *identity, bool was_empty)
{
    return pin_admits(pin, identity) && identity->incarnation.is_known &&
           identity->incarnation.number == 0 && identity->revision < pin->revision &&
           (was_empty || identity->revision <= EMPTY_REVISION);
}

bool pin_has_served(const struct pin *pin, const struct marks *marks)
{
    return marks_overlap(marks, &pin->incarnation.marks) || marks_overlap(marks, &pin->left_marks);
}

bool pin_is_second_bootstrap(const struct pin *pin, uint64_t cluster_id,
                             const struct incarnation *incarnation)
{
    return cluster_id == pin->cluster_id && incarnation->number == 0 &&
           marks_are_known(&incarnation->marks) &&
           incarnations_differ(*incarnation, pin->incarnation) &&
           !pin_has_served(pin, &incarnation->marks);
}

const char *pin_cause(const struct pin *pin, const struct incarnation *other)
{
    return pin_is_second_bootstrap(pin, pin->cluster_id, other)
               ? "has bootstrapped again with an empty store"
               : "is in another incarnation";
}

char *pin_explain(const struct pin *pin, const struct incarnation *other)
{
    if (pin_is_second_bootstrap(pin, pin->cluster_id, other))
        return xstrdup("it has bootstrapped again");
    if (other->number == pin->incarnation.number)
        return xstrdup("it is of another bootstrap, or another restore of the same snapshot");
    return xasprintf("it is in incarnation %" PRIx64
                     " of the cluster, and this proxy serves incarnation %" PRIx64,
                     other->number, pin->incarnation.number);
}

bool pin_note_marks(struct pin *pin, const struct identity *identity)
{
    if (!pin_admits(pin, identity) ||
        !marks_add(&pin->incarnation.marks, &identity->incarnation.marks))
        return false;
    pin->incarnation.awaits_marks = false;
    return true;
}

void pin_note_revision(struct pin *pin, const struct identity *identity)
{
    if (pin_admits(pin, identity))
        pin->revision = MAX(pin->revision, identity->revision);
}

static bool is_for(const struct pin_vote *v, uint64_t cluster_id, struct incarnation incarnation)
{
    return v->cluster_id == cluster_id &&
           (!incarnation.is_known ||
            (v->incarnation.is_known && !incarnations_differ(v->incarnation, incarnation)));
}

static struct tally count_incarnation(const struct pin_ballot *b, uint64_t cluster_id,
                                      struct incarnation incarnation)
{
    struct tally t = {.cluster_id = cluster_id};

    for (size_t i = 0; i < b->vote_count; i++) {
        const struct pin_vote *v = &b->votes[i];
        size_t first = 0;

        if (!is_for(v, cluster_id, incarnation))
            continue;
        while (!is_for(&b->votes[first], cluster_id, incarnation) ||
               b->votes[first].member_id != v->member_id)
            first++;
        t.endpoints++;
        t.members += first == i;
        t.revision = MAX(t.revision, v->first_revision);
        t.has_leader = t.has_leader || v->has_leader;
        t.is_restored = t.is_restored || v->incarnation.number != 0;
        t.is_bootstrapped =
            t.is_bootstrapped || (v->incarnation.is_known && v->incarnation.number == 0);
    }
    return t;
}

static struct tally count(const struct pin_ballot *b, uint64_t cluster_id)
{
    return count_incarnation(b, cluster_id, (struct incarnation){0});
}

/* Of two clusters with as many members, the one with less history is the wiped host. */
static struct tally strongest_other(const struct pin *pin, const struct pin_ballot *b)
{
    struct tally best = {0};

    for (size_t i = 0; i < b->vote_count; i++) {
        struct tally t = count(b, b->votes[i].cluster_id);

        if (t.cluster_id != 0 && t.cluster_id != pin->cluster_id &&
            !pin_has_left_cluster(pin, t.cluster_id) &&
            (t.members > best.members || (t.members == best.members && t.revision > best.revision)))
            best = t;
    }
    return best;
}

uint64_t pin_choose(const struct pin *pin, const struct pin_ballot *b)
{
    struct tally other = strongest_other(pin, b);
    bool is_majority = other.members * 2 > b->member_count || other.endpoints == b->endpoint_count;
    /* Following a re-created cluster would hide the loss of all keys, and of authentication. */
    bool is_new = other.is_bootstrapped || (!other.is_restored && other.revision <= EMPTY_REVISION);

    if (other.members == 0)
        return pin->cluster_id;
    if (pin->cluster_id == 0)
        return is_majority || b->is_complete ? other.cluster_id : 0;
    if (is_new)
        return pin->cluster_id;
    if (is_majority && !count(b, pin->cluster_id).has_leader)
        return other.cluster_id;
    /* A managed cluster is restored on one member. */
    if (b->is_managed && b->is_outage && other.has_leader)
        return other.cluster_id;
    return pin->cluster_id;
}

static bool is_stronger(const struct tally *a, const struct tally *b)
{
    if (a->has_leader != b->has_leader)
        return a->has_leader;
    return a->members != b->members ? a->members > b->members : a->revision > b->revision;
}

static bool may_be_second_bootstrap(const struct pin *pin, const struct pin_vote *v)
{
    return pin_is_second_bootstrap(pin, v->cluster_id, &v->incarnation) ||
           (pin->incarnation.is_known && v->incarnation.number == 0 && v->incarnation.awaits_marks);
}

/* A rescue leaves one member, so it needs no majority. Only time tells it from an election. */
struct incarnation pin_choose_incarnation(const struct pin *pin, const struct pin_ballot *b)
{
    struct incarnation other = pin->incarnation;
    struct tally best = {0};

    for (size_t i = 0; i < b->vote_count; i++) {
        const struct pin_vote *v = &b->votes[i];
        struct tally t = count_incarnation(b, pin->cluster_id, v->incarnation);

        if (v->cluster_id != pin->cluster_id || !v->incarnation.is_known ||
            may_be_second_bootstrap(pin, v))
            continue;
        if (pin->incarnation.is_known && !incarnations_differ(v->incarnation, pin->incarnation)) {
            if (v->has_leader)
                return pin->incarnation;
        } else if (best.members == 0 || is_stronger(&t, &best)) {
            best = t;
            other = v->incarnation;
        }
    }
    if (best.endpoints == b->endpoint_count)
        return other;
    if (!pin->incarnation.is_known)
        return best.members * 2 > b->member_count || b->is_complete ? other : pin->incarnation;
    return b->is_outage && best.has_leader && !pin_has_left(pin, other) ? other : pin->incarnation;
}
