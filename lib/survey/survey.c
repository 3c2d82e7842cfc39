/*
 * See survey.h. A member's own word counts first. For one that cannot be asked, the word of the
 * leader counts, so a firewall or a missing client certificate does not look like a lost member.
 */
#include "lib/survey/survey.h"

#include "lib/survey/conflicts.h"
#include "lib/trust/fields.h"
#include "lib/util/macros.h"
#include "lib/util/xmalloc.h"

/* What is known about one member of the list. */
struct evidence {
    const json_t *listed;
    const json_t *facts;         /* its own; NULL: it could not be asked */
    const struct source *failed; /* a client URL that gave no metrics, if none did */
    bool is_displaced;           /* another member or cluster responds at its URL */
    const char *id;              /* "": unknown */
};

static struct evidence collect(const struct subject *subject, const struct sources *all,
                               const json_t *listed)
{
    struct evidence e = {.listed = listed, .id = field_text(listed, "id")};
    bool has_id = *e.id != '\0', has_responded = false;

    for (size_t i = 0; i < all->count; i++) {
        const struct source *s = &all->items[i];
        bool is_its_url = !s->is_peer_port && member_has_url(listed, s->url);

        if (s->facts == NULL) {
            if (is_its_url && s->error != NULL && (e.failed == NULL || s->expired != 0))
                e.failed = s;
        } else if ((has_id ? field_is(s->facts, "id", e.id) : is_its_url) &&
                   !subject_excludes(subject, s->facts)) {
            e.facts = s->facts;
            e.id = field_text(s->facts, "id");
            has_responded = has_responded || is_its_url;
        } else if (is_its_url) {
            e.is_displaced = true;
        }
    }
    if (has_responded)
        e.failed = NULL;
    return e;
}

static bool has_leaders_view(const struct subject *subject)
{
    return subject->view != NULL &&
           field_is(subject->view, "id", field_text(subject->view, "leader"));
}

static bool is_connected(const struct subject *subject, const struct evidence *e)
{
    const json_t *witness = subject->leader != NULL ? subject->leader : subject->identity;

    /* A member without a leader notices too late that another has vanished. */
    if (e->facts == NULL && e->failed != NULL && e->failed->is_unreachable &&
        witness != subject->leader && !field_flag(witness, "has_leader") &&
        *field_text(subject->view, "leader") == '\0')
        return false;
    if (has_leaders_view(subject) || (subject->view != NULL && subject->leader == NULL))
        return field_flag(e->listed, "connected");
    return json_real_value(json_object_get(json_object_get(witness, "peers"), e->id)) > 0;
}

static const char *state_of(const struct subject *subject, const struct evidence *e)
{
    if (e->facts == NULL && is_connected(subject, e))
        return "connected";
    if (e->facts == NULL && e->is_displaced)
        return "foreign";
    if (e->facts == NULL)
        return json_array_size(json_object_get(e->listed, "client_urls")) == 0 ? "not started"
                                                                               : "down";
    if (field_flag(e->facts, "is_under_repair"))
        return "under repair";
    if (field_flag(e->facts, "is_stalled") || field_flag(e->facts, "is_hung"))
        return "stalled";
    if (!field_flag(e->facts, "has_leader"))
        return "no leader";
    if (field_flag(e->facts, "is_joining") || field_flag(e->facts, "is_replaying") ||
        field_flag(e->facts, "is_catching_up") || field_flag(e->facts, "is_lagging"))
        return "catching up";
    return subject->leader != NULL && !is_connected(subject, e) ? "cut off" : "up";
}

/* The leader's figure is exact. Indexes from two members are of two moments, and so only close. */
static void put_lag(const struct subject *subject, const struct evidence *e, json_t *member)
{
    const json_t *told = json_object_get(e->listed, "lag");
    const json_t *ahead = told != NULL ? e->facts : subject->leader;
    int64_t lag = json_integer_value(told);

    if (ahead != NULL && json_object_get(e->facts, "applied_index") != NULL)
        lag =
            MAX(lag, field_number(ahead, "commit_index") - field_number(e->facts, "applied_index"));
    else if (told == NULL)
        return;
    json_object_set_new(member, "lag", json_integer(lag));
}

static const char *name_of(const struct evidence *e)
{
    const char *url = json_string_value(json_array_get(json_object_get(e->listed, "peer_urls"), 0));

    if (*field_text(e->listed, "name") != '\0')
        return field_text(e->listed, "name");
    return *e->id != '\0' || url == NULL ? e->id : url;
}

static const char *role_of(const struct subject *subject, const struct evidence *e)
{
    const char *leader = subject->leader != NULL ? field_text(subject->leader, "id")
                                                 : field_text(subject->view, "leader");

    if (field_flag(e->listed, "learner"))
        return "learner";
    return *leader != '\0' && strcmp(leader, e->id) == 0 ? "leader" : "voter";
}

static void put_failure(const struct source *s, json_t *object)
{
    if (s->error == NULL)
        return;
    json_object_set_new(object, "error", json_string(s->error));
    json_object_set_new(object, "unreachable", json_boolean(s->is_unreachable));
    json_object_set_new(object, "unresolved", json_boolean(s->is_unresolved));
    if (s->expired != 0)
        json_object_set_new(object, "certificate_expires", json_integer(s->expired));
}

static json_t *describe(const struct subject *subject, const struct evidence *e)
{
    json_t *member =
        json_pack("{ss ss* ss ss sO* sO*}", "name", name_of(e), "id", *e->id != '\0' ? e->id : NULL,
                  "role", role_of(subject, e), "state", state_of(subject, e), "peer_urls",
                  json_object_get(e->listed, "peer_urls"), "client_urls",
                  json_object_get(e->listed, "client_urls"));

    json_object_set_new(
        member, "available",
        json_boolean(field_is(member, "state", "up") || field_is(member, "state", "connected")));
    put_lag(subject, e, member);
    json_object_set(member, "rtt_seconds", json_object_get(e->listed, "rtt_seconds"));
    json_object_update(member, json_object_get(e->facts, "shown"));
    if (e->failed != NULL)
        put_failure(e->failed, member);
    return member;
}

static void put_quorum(const struct subject *subject, const struct sources *all, json_t *result)
{
    const json_t *members = json_object_get(result, "members");
    int voters = 0, available = 0, spare;
    bool has_leader = *field_text(subject->view, "leader") != '\0';

    for (size_t i = 0; i < all->count; i++)
        if (field_flag(all->items[i].facts, "has_leader") &&
            !subject_excludes(subject, all->items[i].facts))
            has_leader = true;
    for (size_t i = 0; i < json_array_size(members); i++) {
        const json_t *m = json_array_get(members, i);

        if (field_is(m, "role", "learner"))
            continue;
        voters++;
        available += field_flag(m, "available");
        if (field_is(m, "role", "leader"))
            json_object_set(result, "leader", json_object_get(m, "name"));
    }
    spare = available - (voters / 2 + 1);
    json_object_update_new(result, json_pack("{sb si si si}", "quorum", has_leader && spare >= 0,
                                             "voters", voters, "voters_available", available,
                                             "failures_tolerated", has_leader ? MAX(spare, 0) : 0));
}

/* Alarms are replicated, but a member that lags may not have applied one, or its end. */
static void put_replicated(const struct subject *subject, const struct sources *all, json_t *result)
{
    const json_t *facts = subject->leader, *standbys = json_object_get(subject->view, "standbys");
    json_t *alarms, *types;

    for (size_t i = 0; i < all->count && facts == NULL; i++)
        if (!subject_excludes(subject, all->items[i].facts))
            facts = all->items[i].facts;
    json_object_set(result, "auth_enabled", json_object_get(facts, "auth_enabled"));
    json_object_set_new(result, "standbys",
                        standbys != NULL ? json_deep_copy(standbys) : json_array());
    json_object_set_new(result, "standby_count",
                        json_integer(standbys != NULL ? (json_int_t)json_array_size(standbys)
                                                      : field_number(facts, "standby_count")));
    if (json_object_get(facts, "has_alarm") == NULL)
        return;
    alarms = json_array();
    types = json_object_get(facts, "alarms");
    for (void *it = json_object_iter(types); it != NULL; it = json_object_iter_next(types, it))
        if (json_real_value(json_object_iter_value(it)) > 0)
            json_array_append_new(alarms, json_string(json_object_iter_key(it)));
    if (json_array_size(alarms) == 0 && field_flag(facts, "has_alarm"))
        json_array_append_new(alarms, json_string("UNKNOWN"));
    json_object_set_new(result, "alarms", alarms);
}

/* `about` is a member, a proxy or a failure. */
static void add_certificate(json_t *result, const char *name, const char *source,
                            const json_t *about)
{
    if (field_number(about, "certificate_expires") != 0)
        json_array_append_new(json_object_get(result, "certificates"),
                              json_pack("{ss ss sO sb}", "name", name, "source", source, "expires",
                                        json_object_get(about, "certificate_expires"), "managed",
                                        field_flag(about, "certificate_managed")));
}

/* What the URLs gave that are not a member's. */
static void put_others(const struct subject *subject, const struct sources *all, json_t *result)
{
    json_t *failures = json_array(), *proxies = json_array();

    for (size_t i = 0; i < all->count; i++) {
        const struct source *s = &all->items[i];
        CLEANUP(freep) char *name =
            xasprintf("%s%s", s->proxy != NULL ? "the proxy at " : "", s->url);
        json_t *other;

        if (s->proxy == NULL && (s->error == NULL || members_have_url(subject->members, s->url)))
            continue;
        other = json_pack("{ss}", "url", s->url);
        json_object_update(other, s->proxy);
        put_failure(s, other);
        add_certificate(result, name, "endpoint", other);
        json_array_append_new(s->proxy != NULL ? proxies : failures, other);
    }
    json_object_set_new(result, "proxies", proxies);
    json_object_set_new(result, "other_failures", failures);
}

void survey_choose_backup(json_t *result, const char *host, int64_t time)
{
    const json_t *members = json_object_get(result, "members");

    for (size_t i = 0; i < json_array_size(members); i++) {
        const json_t *m = json_array_get(members, i);

        if (field_number(m, "last_backup") > time) {
            time = field_number(m, "last_backup");
            host = field_text(m, "name");
        }
    }
    if (time > 0)
        json_object_set_new(result, "last_backup",
                            json_pack("{ss sI}", "host", host, "time", (json_int_t)time));
    else
        json_object_del(result, "last_backup");
}

json_t *survey_conclude(const struct sources *all, json_t *given_members)
{
    json_t *result = json_object(), *members = json_array();
    struct subject subject = subject_choose(all, given_members);

    json_object_set(result, "cluster_id", json_object_get(subject.identity, "cluster_id"));
    json_object_set(result, "incarnation", json_object_get(subject.identity, "incarnation"));
    json_object_set_new(result, "certificates", json_array());
    for (size_t i = 0; i < json_array_size(subject.members); i++) {
        struct evidence e = collect(&subject, all, json_array_get(subject.members, i));
        json_t *member = describe(&subject, &e);

        add_certificate(result, name_of(&e), "member", member);
        json_array_append_new(members, member);
    }
    json_object_set_new(result, "members", members);
    put_quorum(&subject, all, result);
    put_replicated(&subject, all, result);
    subject_list_conflicts(&subject, all, result);
    put_others(&subject, all, result);
    survey_choose_backup(result, "", 0);
    return result;
}
