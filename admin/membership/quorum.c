/* See quorum.h. */
#include "admin/membership/quorum.h"

#include <inttypes.h>
#include "admin/cli/output.h"

enum { SURVEY_MS = 3000 };

void quorum_survey(struct quorum *q, const struct managed *m)
{
    struct survey *s = &q->host.cluster;
    const struct source *own;

    quorum_fini(q);
    host_survey_members(&q->host, &m->settings, m->is_enrolled ? m->trust_dir : "", SURVEY_MS);
    own = q->host.socket != NULL ? survey_find_source(s, q->host.socket) : NULL;
    if (own == NULL)
        q->why_no_view = pool_printf(&s->pool, "cannot connect to %s", admin_socket(&m->settings));
    else if (own->view.id == 0 && own->view.count == 0)
        q->why_no_view = *own->contact.why != '\0' ? own->contact.why : "it gives no member list";
    else
        q->view = own->view;
    q->self = view_find_id(&q->view, q->view.id);
}

void quorum_fini(struct quorum *q)
{
    host_survey_fini(&q->host);
    *q = (struct quorum){0};
}

const char *quorum_name_of(struct quorum *q, const struct listed *member)
{
    return *member->name != '\0' ? member->name
                                 : pool_printf(&q->host.cluster.pool, "%" PRIx64, member->id);
}

/* The local member may be cut off from a quorum, so its own connections count only while there is
 * none, as during an election. A member that catches up votes already. */
bool quorum_counts_on(const struct quorum *q, const struct listed *member)
{
    const struct survey *s = &q->host.cluster;

    FOR_EACH(m, s->members, s->member_count)
        if (m->id == member->id &&
            (s->has_quorum || m->state == STATE_STALLED || m->state == STATE_UNDER_REPAIR))
            return m->is_available || (m->state == STATE_CATCHING_UP && member->is_connected);
    return member->is_connected;
}

size_t quorum_count_voters(const struct quorum *q, const struct listed *except)
{
    size_t count = 0;

    FOR_EACH(m, q->view.members, q->view.count)
        count += !m->is_learner && m != except;
    return count;
}

/* A stalled member still votes, so its own removal can commit. */
static size_t count_working(const struct quorum *q, const struct listed *except)
{
    size_t count = 0;

    FOR_EACH(m, q->view.members, q->view.count)
        count += !m->is_learner && m != except &&
                 (quorum_counts_on(q, m) ||
                  (except == NULL && !q->host.cluster.has_quorum && m->is_connected));
    return count;
}

static bool has_quorum(const struct quorum *q, const struct listed *except)
{
    return 2 * count_working(q, except) > quorum_count_voters(q, except);
}

static const char *list_missing(struct quorum *q, const struct listed *except)
{
    struct arena *pool = &q->host.cluster.pool;
    struct texts missing = {0};

    FOR_EACH(m, q->view.members, q->view.count)
        if (!m->is_learner && m != except && !quorum_counts_on(q, m))
            texts_add(pool, &missing, quorum_name_of(q, m));
    return texts_join(pool, &missing, ", ");
}

int quorum_check_removal(struct quorum *q, const struct listed *member)
{
    if (quorum_count_voters(q, member) == 0)
        return admin_fail("%s is the only voting member, so the cluster cannot continue without it",
                          quorum_name_of(q, member));
    if (!has_quorum(q, NULL))
        return admin_fail(
            "the cluster has no quorum (unreachable: %s). For the cause, run `conclave doctor`",
            list_missing(q, NULL));
    if (!has_quorum(q, member))
        return admin_fail(
            "without %s the cluster would lose its quorum (unreachable: %s); start or "
            "remove those members first",
            quorum_name_of(q, member), list_missing(q, NULL));
    return 0;
}

const char *quorum_describe_rest(struct quorum *q, const struct listed *member)
{
    size_t rest = quorum_count_voters(q, member), working = count_working(q, member);
    size_t tolerated = working - MIN(working, rest / 2 + 1);

    return pool_printf(&q->host.cluster.pool,
                       "The cluster will have %zu voting member%s, and survive %zu failure%s%s%s.",
                       rest, rest == 1 ? "" : "s", tolerated, tolerated == 1 ? "" : "s",
                       working < rest ? " besides that of " : "", list_missing(q, member));
}

/* A cluster of one or two voters can never do without one. */
int quorum_check_restart(struct quorum *q)
{
    size_t voters = quorum_count_voters(q, NULL);

    if (q->view.leader == 0 || voters < 3 || !has_quorum(q, NULL) ||
        2 * count_working(q, q->self) > voters)
        return 0;
    return admin_fail("the cluster would lose its quorum while this member restarts (unreachable: "
                      "%s); start or remove those members first",
                      list_missing(q, NULL));
}
