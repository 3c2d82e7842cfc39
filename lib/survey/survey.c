/*
 * See survey.h. A member's own word counts first. For one that cannot be asked, the word of the
 * leader counts, so a firewall or a missing client certificate does not look like a lost member.
 */
#include "lib/survey/survey.h"

#include <inttypes.h>
#include <stdio.h>
#include <string.h>
#include "lib/survey/causes.h"
#include "lib/survey/conflicts.h"
#include "lib/survey/offsite.h"

void survey_fini(struct survey *s)
{
    arena_fini(&s->pool);
    *s = (struct survey){0};
}

struct source *survey_find_source(const struct survey *s, const char *url)
{
    FOR_EACH(source, s->sources, s->source_count)
        if (strcmp((*source)->url, url) == 0)
            return *source;
    return NULL;
}

struct source *survey_add_source(struct survey *s, const char *url, enum member_port port)
{
    struct source *source;

    if (s->source_count == SOURCES_MAX || survey_find_source(s, url) != NULL)
        return NULL;
    source = s->sources[s->source_count++] = arena_alloc(&s->pool, sizeof(*source));
    *source = (struct source){.url = pool_printf(&s->pool, "%s", url),
                              .port = port,
                              .contact = {.reach = REACH_NONE, .why = "no response in time"}};
    return source;
}

const char *survey_state_name(enum survey_state state)
{
    static const char *const names[] = {
        [STATE_UP] = "up",
        [STATE_CONNECTED] = "connected",
        [STATE_NO_LEADER] = "no leader",
        [STATE_CUT_OFF] = "cut off",
        [STATE_CATCHING_UP] = "catching up",
        [STATE_STALLED] = "stalled",
        [STATE_UNDER_REPAIR] = "under repair",
        [STATE_DIFFERS] = "differs",
        [STATE_DOWN] = "down",
        [STATE_NOT_STARTED] = "not started",
        [STATE_FOREIGN] = "foreign",
        [STATE_EMPTY] = "empty",
    };

    return names[state];
}

const char *survey_role_name(const struct survey_member *m)
{
    return m->listed->is_learner ? "learner" : m->is_leader ? "leader" : "voter";
}

const struct source *survey_failure_of(const struct survey_member *m)
{
    const struct source *client = m->ports[PORT_CLIENT];

    return client != NULL && *client->contact.why != '\0' ? client : NULL;
}

bool survey_is_other_failure(const struct survey *s, const struct source *source)
{
    return *source->contact.why != '\0' && source->port != PORT_TRUST &&
           view_find_url(&s->list, source->url) == NULL;
}

int64_t survey_expired_at(const struct source *source)
{
    if (source == NULL || source->unverified == NULL || source->contact.refusal == REFUSAL_CLOCK)
        return 0;
    return (double)facts_certificate_expiry(source->unverified) <= source->unverified->answered_s
               ? facts_certificate_expiry(source->unverified)
               : 0;
}

/* ---- a member ---- */

static bool has_more_evidence(const struct source *a, const struct source *b)
{
    if (b == NULL || a->contact.reach != b->contact.reach)
        return b == NULL || a->contact.reach > b->contact.reach;
    return a->page != NULL || survey_expired_at(a) != 0;
}

static void collect(const struct subject *subject, struct survey_member *m)
{
    const struct listed *listed = m->listed;

    for (size_t i = 0; i < subject->survey->source_count; i++) {
        const struct source *s = subject->survey->sources[i];
        bool is_its_url = s->port == PORT_TRUST ? strcmp(s->host, listed->name) == 0
                                                : listed_has_url(listed, s->url);

        if (is_its_url && has_more_evidence(s, m->ports[s->port]))
            m->ports[s->port] = s;
        if (s->id != 0 && (listed->id != 0 ? s->id == listed->id : is_its_url) &&
            !subject_excludes(subject, s)) {
            m->facts = s->page;
            m->id = s->id;
        } else if (is_its_url && (s->id != 0 || subject_excludes(subject, s))) {
            m->is_displaced = true;
            if (subject_excludes(subject, s) || view_find_id(&subject->survey->list, s->id) == NULL)
                m->has_rival = true;
        }
    }
    FOR_EACH(other, subject->survey->list.members, subject->survey->list.count)
        FOR_EACH(url, listed->client_urls.items, listed->client_urls.count)
            if (other != listed && texts_have(&other->client_urls, *url))
                m->shares_url = true;
}

static bool is_connected(const struct subject *subject, const struct survey_member *m)
{
    const struct source *witness = subject->leader != NULL ? subject->leader : subject->first;
    const struct source *failed = survey_failure_of(m);
    const struct view *view = &subject->survey->list;

    /* A member without a leader notices too late that another has vanished. */
    if (m->facts == NULL && failed != NULL && contact_is_unanswered(&failed->contact) &&
        subject->leader == NULL && witness != NULL && !fact_is(witness->page, M_HAS_LEADER) &&
        view->leader == 0)
        return false;
    if (view->id != 0 && (view->id == view->leader || subject->leader == NULL))
        return m->listed->is_connected;
    return witness != NULL && source_hears(witness, m->id) > 0;
}

/* A member with any data names its cluster. */
static bool is_empty(const struct source *port)
{
    return port != NULL && port->peer.is_conclave && port->peer.cluster_id == 0 &&
           port->peer.last_log_index == 0 && port->view.count == 0;
}

static enum survey_state state_of(const struct subject *subject, const struct survey_member *m)
{
    const struct facts *f = m->facts;

    if (f == NULL && subject->survey->has_auto_membership && is_empty(m->ports[PORT_PEER]))
        return STATE_EMPTY;
    if (f == NULL)
        return is_connected(subject, m)                              ? STATE_CONNECTED
               : m->has_rival || (m->is_displaced && !m->shares_url) ? STATE_FOREIGN
               : m->listed->client_urls.count == 0                   ? STATE_NOT_STARTED
                                                                     : STATE_DOWN;
    if (fact_is(f, M_UNDER_REPAIR))
        return STATE_UNDER_REPAIR;
    if (fact_is(f, M_STALLED) || facts_have_state(f, "hung") || facts_have_state(f, "failed"))
        return STATE_STALLED;
    if (!fact_is(f, M_HAS_LEADER))
        return STATE_NO_LEADER;
    if (facts_have_state(f, "joining") || facts_have_state(f, "replaying") ||
        facts_have_state(f, "catching-up") || facts_have_state(f, "lagging"))
        return STATE_CATCHING_UP;
    if (facts_have_state(f, "differing") || facts_have_state(f, "disputed"))
        return STATE_DIFFERS;
    if (facts_have_state(f, "cut-off"))
        return STATE_CUT_OFF;
    return subject->leader != NULL && !is_connected(subject, m) ? STATE_CUT_OFF : STATE_UP;
}

/* The leader's figure is exact. Indexes from two members are of two moments, and so only close. */
static int64_t lag_of(const struct subject *subject, const struct survey_member *m)
{
    const struct facts *ahead = m->listed->has_lag        ? m->facts
                                : subject->leader != NULL ? subject->leader->page
                                                          : NULL;
    int64_t applied = fact_count(m->facts, M_APPLIED_INDEX),
            committed = fact_count(ahead, M_COMMIT_INDEX);

    if (ahead != NULL && applied >= 0)
        return MAX(m->listed->lag, committed - applied);
    return m->listed->has_lag ? m->listed->lag : -1;
}

/* For a member that this host knows only by its URL. "": no list names it. */
static const char *find_name(const struct survey *s, const struct listed *listed)
{
    for (size_t i = 0; i < s->source_count && listed->peer_urls.count > 0; i++) {
        const struct listed *same = view_find_url(&s->sources[i]->view, listed->peer_urls.items[0]);

        if (same != NULL && *same->name != '\0')
            return same->name;
    }
    return "";
}

/* An etcd that starts without a quorum responds only at its peer port. */
static bool is_left_on_etcd(const struct survey *s, const struct survey_member *m)
{
    const struct source *port = m->ports[PORT_PEER];

    return !m->is_available && s->history.has_incarnation && !fact_is(m->facts, M_VERSION) &&
           port != NULL && port->peer.cluster_id == s->history.cluster_id &&
           !port->peer.is_conclave;
}

static bool is_full(const struct facts *f, const char *dir)
{
    return facts_disk_free(f, dir) >= 0 && facts_disk_free(f, dir) < DISK_FULL_BYTES;
}

static void add_member(struct survey *s, const struct subject *subject, const struct listed *listed)
{
    struct survey_member *m = POOL_PUSH(&s->pool, s->members, s->member_count);

    *m = (struct survey_member){.listed = listed, .id = listed->id, .name = listed->name};
    if (*m->name == '\0' && m->id == 0)
        m->name = find_name(s, listed);
    collect(subject, m);
    if (*m->name == '\0')
        m->name = m->id == 0 && listed->peer_urls.count > 0
                      ? listed->peer_urls.items[0]
                      : pool_printf(&s->pool, "%" PRIx64, m->id);
    m->state = state_of(subject, m);
    /* A member that differs still votes, and advice for a lost quorum could keep the wrong data. */
    m->is_available =
        m->state == STATE_UP || m->state == STATE_CONNECTED || m->state == STATE_DIFFERS;
    m->has_full_disk = is_full(m->facts, "data") || is_full(m->facts, "wal");
    m->runs_etcd = is_left_on_etcd(s, m);
    m->is_leader =
        m->id != 0 && m->id == (subject->leader != NULL ? subject->leader->id : s->list.leader);
    m->lag = lag_of(subject, m);
    m->last_backup = fact_count(m->facts, M_LAST_BACKUP);
    survey_add_certificate(
        s, (struct certificate){.name = m->name,
                                .source = FROM_MEMBER,
                                .is_managed = fact_is(m->facts, M_CERTIFICATE_MANAGED),
                                .expires = survey_expired_at(survey_failure_of(m)) != 0
                                               ? survey_expired_at(survey_failure_of(m))
                                               : facts_certificate_expiry(m->facts)});
}

static bool ignores(const struct survey_member *m, const struct survey_member *other)
{
    char labels[32];

    snprintf(labels, sizeof(labels), "Remote=\"%" PRIx64 "\"", other->id);
    return fact_at(m->facts, M_PEER_IGNORED, labels) > 0;
}

/* A member under repair is ignored too, but that ends without the operator. */
static const char *find_log_conflict(const struct survey *s, const struct survey_member *m)
{
    if (m->is_available || m->state == STATE_UNDER_REPAIR)
        return NULL;
    FOR_EACH(other, s->members, s->member_count)
        if (other->state != STATE_UNDER_REPAIR && (ignores(m, other) || ignores(other, m)))
            return other->name;
    return NULL;
}

/* ---- the cluster ---- */

static void conclude_quorum(struct survey *s, const struct subject *subject)
{
    bool has_leader = s->list.leader != 0;
    int spare;

    for (size_t i = 0; i < s->source_count; i++) {
        const struct source *source = s->sources[i];
        bool is_led = source->id != 0 && fact_is(source->page, M_HAS_LEADER);

        if (subject_excludes(subject, source))
            continue;
        has_leader = has_leader || is_led;
        if (s->led == NULL && (is_led || source->view.leader != 0 || source->peer.leader != 0 ||
                               fact_is(source->unverified, M_HAS_LEADER)))
            s->led = subject_name_of(subject, source);
    }
    FOR_EACH(m, s->members, s->member_count) {
        s->voters += !m->listed->is_learner;
        s->voters_available += !m->listed->is_learner && m->is_available;
        if (m->is_leader)
            s->leader = m->name;
    }
    spare = s->voters_available - (s->voters / 2 + 1);
    s->has_quorum = has_leader && spare >= 0;
    s->failures_tolerated = s->has_quorum ? spare : 0;
}

/* Alarms are replicated, but a member that lags may not have applied one, or its end. */
static void conclude_replicated(struct survey *s, const struct subject *subject)
{
    s->replicated = subject->leader != NULL ? subject->leader->page : NULL;
    for (size_t i = 0; i < s->source_count && s->replicated == NULL; i++)
        if (s->sources[i]->id != 0 && !subject_excludes(subject, s->sources[i]))
            s->replicated = s->sources[i]->page;
    s->standby_count = s->list.id != 0 ? (int64_t)s->list.standbys.count
                                       : MAX(fact_count(s->replicated, M_STANDBYS), 0);
    for (struct sample alarm = {0}; facts_next(s->replicated, M_ALARMS, &alarm);)
        if (alarm.value > 0)
            texts_add(&s->pool, &s->alarms, sample_label(&alarm, "type").text);
    if (s->alarms.count == 0 && fact_is(s->replicated, M_ALARM_ACTIVE))
        texts_add(&s->pool, &s->alarms, "UNKNOWN");
}

/* The leader waits for members that are down too (lib/proto/cluster_version.h). */
static void conclude_version(struct survey *s)
{
    int64_t highest = 0;

    FOR_EACH(m, s->members, s->member_count) {
        s->cluster_version = MAX(s->cluster_version, fact_count(m->facts, M_CLUSTER_VERSION));
        highest = MAX(highest, fact_count(m->facts, M_CLUSTER_VERSION_MAX));
    }
    if (s->cluster_version == 0 || s->cluster_version >= highest)
        return;
    FOR_EACH(m, s->members, s->member_count)
        if (m->facts != NULL
                ? fact_count(m->facts, M_CLUSTER_VERSION_MAX) < highest || m->state == STATE_CUT_OFF
                : m->state != STATE_CONNECTED)
            texts_add(&s->pool, &s->version_holders, m->name);
    if (s->version_holders.count > 0)
        return;
    FOR_EACH(m, s->members, s->member_count) /* It must be one that only the others reach. */
        if (m->facts == NULL)
            texts_add(&s->pool, &s->version_holders, m->name);
}

void survey_add_certificate(struct survey *s, struct certificate c)
{
    if (c.expires != 0)
        *POOL_PUSH(&s->pool, s->certificates, s->certificate_count) = c;
}

static void add_endpoint_certificate(struct survey *s, const struct source *source)
{
    if (fact_count(source->page, M_PROXY_ENDPOINTS) >= 0)
        survey_add_certificate(
            s, (struct certificate){.name = pool_printf(&s->pool, "the proxy at %s", source->url),
                                    .source = FROM_ENDPOINT,
                                    .expires = facts_certificate_expiry(source->page),
                                    .is_managed = fact_is(source->page, M_CERTIFICATE_MANAGED)});
    else if (survey_is_other_failure(s, source))
        survey_add_certificate(s, (struct certificate){.name = source->url,
                                                       .source = FROM_ENDPOINT,
                                                       .expires = survey_expired_at(source)});
}

void survey_choose_backup(struct survey *s, const char *host, int64_t time)
{
    s->backup_host = host;
    s->backup_time = time;
    FOR_EACH(m, s->members, s->member_count)
        if (m->last_backup > s->backup_time) {
            s->backup_host = m->name;
            s->backup_time = m->last_backup;
        }
}

void survey_conclude(struct survey *s, const struct view *given)
{
    struct subject subject = subject_choose(s, given);

    FOR_EACH(listed, s->list.members, s->list.count)
        add_member(s, &subject, listed);
    FOR_EACH(m, s->members, s->member_count)
        m->conflicts_with = find_log_conflict(s, m);
    conclude_quorum(s, &subject);
    conclude_replicated(s, &subject);
    conclude_version(s);
    subject_list_conflicts(&subject);
    FOR_EACH(source, s->sources, s->source_count)
        add_endpoint_certificate(s, *source);
    survey_choose_backup(s, "", 0);
    offsite_conclude(s);
}
