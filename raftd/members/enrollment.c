/* See enrollment.h. */
#include "raftd/members/enrollment.h"

#include <assert.h>
#include <string.h>
#include "lib/util/macros.h"
#include "raftd/members/boot_cluster.h"
#include "raftd/members/table.h"

/* The name counts too, so that a URL which the list spells differently removes nobody. */
static bool holds(const struct raftd_member *m, const struct boot_member *place)
{
    for (size_t i = 0; i < m->peer_urls.count; i++)
        for (size_t k = 0; k < place->urls.count; k++)
            if (strcmp(m->peer_urls.items[i], place->urls.items[k]) == 0)
                return !m->removed;
    return !m->removed && strcmp(m->name, place->name) == 0;
}

static const struct boot_member *place_of(const struct enrollment_view *v,
                                          const struct raftd_member *m)
{
    for (size_t i = 0; i < v->wanted->count; i++)
        if (holds(m, &v->wanted->list[i]))
            return &v->wanted->list[i];
    return NULL;
}

static const struct raftd_member *holder_of(const struct enrollment_view *v,
                                            const struct boot_member *place)
{
    for (size_t i = 0; i < v->members->count; i++)
        if (holds(&v->members->list[i], place))
            return &v->members->list[i];
    return NULL;
}

static struct enrollment_step removal(const struct enrollment_view *v, uint64_t id,
                                      const struct boot_member *place)
{
    uint64_t absent = v->find_fork_risk(v->user, id);

    if (absent != 0 && v->health(v->user, absent).away_ms >= v->unlisted_ms)
        return (struct enrollment_step){.op = PROTO_CONF_REMOVE, .id = absent, .hindered = id};
    return (struct enrollment_step){.op = PROTO_CONF_REMOVE, .id = id, .place = place};
}

static struct enrollment_step step_for_member(const struct enrollment_view *v,
                                              const struct raftd_member *m)
{
    const struct boot_member *place = place_of(v, m);
    struct replacement_health health = v->health(v->user, m->id);

    if (place == NULL && health.away_ms >= v->unlisted_ms)
        return removal(v, m->id, NULL);
    /* A member publishes its name once its keyspace has applied its own addition. */
    if (place != NULL && m->is_learner && health.away_ms == 0 && health.caught_up &&
        m->name[0] != '\0')
        return (struct enrollment_step){.op = PROTO_CONF_PROMOTE, .id = m->id, .place = place};
    return (struct enrollment_step){0};
}

static struct enrollment_step step_for_applicant(const struct enrollment_view *v, uint64_t id,
                                                 const struct boot_member *place)
{
    const struct raftd_member *holder = holder_of(v, place);

    /* An applicant that finds its ID in the table joins, or draws another one. */
    if (id == 0 || raftd_members_find(v->members, id) != NULL)
        return (struct enrollment_step){0};
    if (holder == NULL)
        return (struct enrollment_step){.op = PROTO_CONF_ADD_LEARNER, .id = id, .place = place};
    if (v->health(v->user, holder->id).away_ms != 0)
        return removal(v, holder->id, place);
    return (struct enrollment_step){0};
}

size_t enrollment_list_steps(const struct enrollment_view *v,
                             struct enrollment_step ret[ENROLLMENT_STEPS_MAX])
{
    /* Members are added before others leave, so that the cluster is not smaller than it has to be. */
    static const enum proto_conf_op order[] = {PROTO_CONF_PROMOTE, PROTO_CONF_ADD_LEARNER,
                                               PROTO_CONF_REMOVE};
    size_t count = 0;

    assert(v->unlisted_ms != 0);
    for (size_t k = 0; k < ARRAY_LEN(order); k++) {
        for (size_t i = 0; i < v->wanted->count + v->members->count; i++) {
            const struct raftd_member *m =
                i >= v->wanted->count ? &v->members->list[i - v->wanted->count] : NULL;
            struct enrollment_step step = {0};

            if (m == NULL)
                step = step_for_applicant(v, v->applicants[i], &v->wanted->list[i]);
            else if (!m->removed)
                step = step_for_member(v, m);
            if (step.op != order[k])
                continue;
            assert(count < ENROLLMENT_STEPS_MAX);
            ret[count++] = step;
        }
    }
    return count;
}
