/* See conflicts.h. */
#include "lib/survey/conflicts.h"

#include <inttypes.h>
#include <stdlib.h>

static uint64_t remote_of(const struct sample *peer)
{
    return strtoull(sample_label(peer, "Remote").text, NULL, 16);
}

int source_hears(const struct source *s, uint64_t id)
{
    /* A connection to a host that has vanished stays active for a long time. */
    static const enum metric families[] = {M_PEER_RESPONSIVE, M_PEER_ACTIVE};

    for (size_t i = 0; i < ARRAY_LEN(families) && id != s->id; i++)
        for (struct sample peer = {0}; facts_next(s->page, families[i], &peer);)
            if (remote_of(&peer) == id)
                return peer.value > 0;
    return id != 0 && id == s->id ? 1 : -1;
}

static bool is_other_cluster(const struct history *a, const struct history *b)
{
    return a->cluster_id != 0 && b->cluster_id != 0 && a->cluster_id != b->cluster_id;
}

static bool is_other_history(const struct history *a, const struct history *b)
{
    return is_other_cluster(a, b) ||
           (a->has_incarnation && b->has_incarnation && a->incarnation != b->incarnation);
}

static bool knows_all_of(const struct source *a, const struct source *b)
{
    for (struct sample peer = {0}; facts_next(b->page, M_PEER_ACTIVE, &peer);)
        if (source_hears(a, remote_of(&peer)) < 0)
            return false;
    return source_hears(a, b->id) >= 0;
}

/* etcd lists only the peers that it has met, and a member that cannot read its data lists none. */
static bool shows_members(const struct source *s)
{
    return s->id != 0 && fact_is(s->page, M_VERSION) &&
           (fact_is(s->page, M_HAS_LEADER) ||
            facts_next(s->page, M_PEER_ACTIVE, &(struct sample){0}));
}

static bool has_other_members(const struct source *a, const struct source *b)
{
    return shows_members(a) && shows_members(b) && !(knows_all_of(a, b) && knows_all_of(b, a));
}

/* Lists also differ for a moment during each change of members, but then the leader is the same. */
static bool has_other_leader(const struct subject *subject, const struct source *s)
{
    return subject->leader != NULL && fact_is(s->page, M_HAS_LEADER) &&
           has_other_members(s, subject->leader) &&
           (fact_is(s->page, M_IS_LEADER) || source_hears(s, subject->leader->id) < 0);
}

/* Separate restores of one backup, second bootstraps and copies of a disk have equal IDs. But no two
 * processes lead as one member, and members with a leader agree on each other's WALs. */
static bool is_twin(const struct subject *subject, const struct source *s)
{
    const struct view *a = &s->view, *b = subject->leader != NULL ? &subject->leader->view : NULL;

    if (b == NULL || a->leader == 0 || b->leader == 0)
        return false;
    FOR_EACH(m, a->members, a->count) {
        const struct listed *same = view_find_id(b, m->id);

        if (same != NULL && m->wal != 0 && same->wal != 0 && m->wal != same->wal)
            return true;
    }
    return a->id == b->id && a->id == a->leader && b->id == b->leader && a->process != b->process;
}

bool subject_excludes(const struct subject *subject, const struct source *s)
{
    return is_other_history(&s->history, &subject->survey->history) ||
           has_other_leader(subject, s) || is_twin(subject, s);
}

/* ---- choosing ---- */

/* etcd names its cluster only at its peer port. */
static void share_cluster_ids(struct survey *s)
{
    FOR_EACH(peer, s->sources, s->source_count) {
        const struct listed *m =
            (*peer)->port == PORT_PEER ? view_find_url(&(*peer)->view, (*peer)->url) : NULL;

        FOR_EACH(client, s->sources, s->source_count)
            if (m != NULL && (*client)->id != 0 && (*client)->history.cluster_id == 0 &&
                listed_has_url(m, (*client)->url))
                (*client)->history.cluster_id = (*peer)->history.cluster_id;
    }
}

static const struct view *find_view(const struct subject *subject)
{
    const struct view *found = NULL;

    FOR_EACH(s, subject->survey->sources, subject->survey->source_count) {
        const struct view *view = &(*s)->view;

        if (view->id != 0 && view->count > 0 && !subject_excludes(subject, *s) &&
            (found == NULL || (subject->leader != NULL && view->id == subject->leader->id)))
            found = view;
    }
    return found;
}

static const struct view *find_peer_list(const struct subject *subject)
{
    const struct view *found = NULL;

    FOR_EACH(s, subject->survey->sources, subject->survey->source_count) {
        if (subject->is_pinned && subject_excludes(subject, *s))
            continue;
        if (subject->first != NULL && view_find_url(&(*s)->view, subject->first->url) != NULL)
            return &(*s)->view;
        if (found == NULL && (*s)->view.count > 0)
            found = &(*s)->view;
    }
    return found;
}

/* In a split, a host without a running member hears both sides, in any order. The pin of a stopped proxy
 * may be from before a restore, so it counts only if somebody is still in that cluster. */
static bool needs_pin(const struct survey *survey)
{
    bool has_other = false, is_current = false;

    FOR_EACH(it, survey->sources, survey->source_count) {
        const struct source *s = *it;

        if (s->is_given && (s->id != 0 || s->view.id != 0))
            return false;
        if (is_other_history(&s->history, &survey->pin))
            has_other = true;
        else if (s->history.cluster_id != 0 || fact_count(s->page, M_PROXY_ENDPOINTS) >= 0)
            is_current = true;
    }
    return has_other && is_current;
}

struct subject subject_choose(struct survey *s, const struct view *given)
{
    struct subject subject = {.survey = s};
    const struct view *list;

    share_cluster_ids(s);
    subject.is_pinned = needs_pin(s);
    for (size_t i = 0; i < s->source_count && subject.first == NULL; i++)
        if ((s->sources[i]->id != 0 || s->sources[i]->view.id != 0) &&
            !(subject.is_pinned && is_other_history(&s->sources[i]->history, &s->pin)))
            subject.first = s->sources[i];
    if (subject.is_pinned)
        s->history = s->pin;
    else if (subject.first != NULL)
        s->history = subject.first->history;
    for (size_t i = 0; i < s->source_count && subject.leader == NULL; i++)
        if (s->sources[i]->id != 0 && fact_is(s->sources[i]->page, M_IS_LEADER) &&
            !is_other_history(&s->sources[i]->history, &s->history))
            subject.leader = s->sources[i];
    list = find_view(&subject);
    if (list == NULL)
        list = given != NULL && given->count > 0 ? given : find_peer_list(&subject);
    if (list != NULL)
        s->list = *list;
    return subject;
}

/* ---- conflicts ---- */

static bool overlap(const struct view *a, const struct view *b)
{
    FOR_EACH(m, a->members, a->count)
        if (m->peer_urls.count > 0 && view_find_url(b, m->peer_urls.items[0]) != NULL)
            return true;
    return false;
}

/* An address in an old file may belong to an unrelated cluster by now. That is no split. */
static bool is_related(const struct survey *survey, const struct source *s)
{
    FOR_EACH(other, survey->sources, survey->source_count)
        if (view_find_url(&(*other)->view, s->url) != NULL &&
            overlap(&(*other)->view, &survey->list))
            return true;
    return s->is_given || view_find_url(&survey->list, s->url) != NULL;
}

const char *subject_name_of(const struct subject *subject, const struct source *s)
{
    uint64_t id = s->id != 0 ? s->id : s->view.id;

    FOR_EACH(m, subject->survey->list.members, subject->survey->list.count)
        if (*m->name != '\0' && (id != 0 && m->id != 0 ? m->id == id : listed_has_url(m, s->url)))
            return m->name;
    return s->url;
}

/* By its own word. etcd's peer port does not say. */
static bool is_without_leader(const struct source *s)
{
    return s->page != NULL ? !fact_is(s->page, M_HAS_LEADER)
                           : s->peer.last_log_index != 0 && s->peer.leader == 0;
}

static bool hears_only_others(const struct subject *subject)
{
    return subject->is_pinned && subject->first == NULL && subject->survey->list.count == 0;
}

static const char *describe_own(const struct subject *subject)
{
    struct survey *survey = subject->survey;
    bool is_used;

    if (subject->first == NULL)
        return "the one that this host uses";
    is_used = survey->pin.cluster_id != 0 && (subject->is_pinned || subject->first->is_given);
    return pool_printf(&survey->pool, "%s%s", subject_name_of(subject, subject->first),
                       is_used ? ", whose side this host uses" : "");
}

static void add_conflict(const struct subject *subject, const struct source *s, bool is_split)
{
    struct survey *survey = subject->survey;
    const struct history *own = &survey->history;
    bool is_other = is_other_cluster(&s->history, own);
    struct conflict *c = POOL_PUSH(&survey->pool, survey->conflicts, survey->conflict_count);

    c->is_split = is_split;
    c->is_uncertain = hears_only_others(subject);
    c->is_outvoted = is_other && is_without_leader(s) && survey->has_quorum &&
                     view_find_url(&survey->list, s->url) != NULL;
    if (is_other_history(&s->history, own))
        c->text = pool_printf(
            &survey->pool, "%s belongs to another cluster than %s%s (%s)", s->url,
            describe_own(subject), c->is_uncertain ? ", in which no member responds" : "",
            is_other ? pool_printf(&survey->pool, "its ID is %" PRIx64 ", not %" PRIx64,
                                   s->history.cluster_id, own->cluster_id)
                     : "a restore or rescue has separated them");
    else if (!has_other_leader(subject, s) && is_twin(subject, s))
        c->text = pool_printf(&survey->pool,
                              "%s and %s have the same cluster ID, but separate leaders and logs",
                              s->url, subject->leader->url);
    else
        c->text = pool_printf(&survey->pool, "%s has another member list and %s leader", s->url,
                              fact_is(s->page, M_HAS_LEADER) ? "another" : "no");
    if (c->is_uncertain)
        c->advice =
            "Only the other side responds. This host may be cut off from its own side, so run `conclave status` on the members there, and check the network. If those members are lost and the other side is their rescue, this host switches by itself, which can take five minutes. To move this host to the other side, get a token there and run `conclave join` here, with this host's --proxy or --standby (docs/emergencies.md#a-member-belongs-to-another-cluster).";
}

void subject_list_conflicts(const struct subject *subject)
{
    struct survey *survey = subject->survey;
    const struct source *current = subject->leader != NULL ? subject->leader : subject->first;

    for (size_t i = 0; i < survey->source_count && (current != NULL || subject->is_pinned); i++) {
        struct source *s = survey->sources[i];
        bool is_split = subject_excludes(subject, s);

        if (is_other_history(&s->history, &survey->history)) {
            s->contact.reach = REACH_REFUSES;
            s->contact.refusal = REFUSAL_OTHER_CLUSTER;
        }
        if (s->id == 0 ||
            (!is_split && (fact_is(s->page, M_HAS_LEADER) || !has_other_members(s, current))))
            continue;
        if (hears_only_others(subject) || is_related(survey, s) ||
            (is_twin(subject, s) && !is_other_history(&s->history, &survey->history)))
            add_conflict(subject, s, is_split);
        else
            texts_add(&survey->pool, &survey->other_clusters, s->url);
    }
    FOR_EACH(m, survey->members, survey->member_count)
        if (m->ports[PORT_PEER] != NULL && subject_excludes(subject, m->ports[PORT_PEER]) &&
            (m->ports[PORT_CLIENT] == NULL || m->ports[PORT_CLIENT]->id == 0))
            add_conflict(subject, m->ports[PORT_PEER], true);
    FOR_EACH(s, survey->sources, survey->source_count) /* Only a peer port may have responded. */
        if (hears_only_others(subject) && survey->conflict_count == 0 &&
            subject_excludes(subject, *s))
            add_conflict(subject, *s, true);
}
