/* Checks of the cluster as a whole. */
#include "lib/survey/checkup.h"
#include "lib/survey/offsite.h"

#include <inttypes.h>
#include <stdio.h>
#include <time.h>
#include "lib/survey/causes.h"
#include "lib/survey/condition.h"
#include "lib/survey/visit.h"
#include "lib/util/net/tcp.h"

enum { HOUR_S = 3600, CAUGHT_UP_ENTRIES = 1000 };

#define START "Start a majority of the members. "

/* The other side of a split need not be at any member's address. */
static enum cause first_to_resolve(const struct survey *s)
{
    FOR_EACH(c, s->conflicts, s->conflict_count)
        if (c->is_split)
            return CAUSE_SPLIT;
    return cause_of_cluster(s);
}

/* A rescue is never spelled out: from one side, lost members look like those behind a partition. */
static const char *advise_on_quorum(const struct checkup *d)
{
    enum cause cause = first_to_resolve(d->survey);

    FOR_EACH(c, d->survey->conflicts, d->survey->conflict_count)
        if (c->is_uncertain)
            return c->advice;
    if (cause > CAUSE_SILENT)
        return cause_advice(cause);
    FOR_EACH(m, d->survey->members, d->survey->member_count)
        if (m->conflicts_with != NULL)
            return in_pod() ? POD_LOG_CONFLICT
                            : ADVICE_LOG_CONFLICT
                       " If only one member's log is lost or outdated, start the others, or see docs/emergencies.md#no-quorum.";
    if (in_pod())
        return "A majority of the members must run with their volumes, and reach each other. See `kubectl get pods` and " POD_LOGS
               ", and run `conclave status` in the other pods. Only if their volumes are lost for good, see docs/kubernetes.md#loss-of-the-quorum.";
    if (d->visit != NULL && d->host == NULL)
        return "Check --endpoints, and start a majority of the members. If they run, their logs say why they do not serve.";
    if (cause > CAUSE_UNREACHABLE)
        return START
            "A host is up whose member does not serve; see `systemctl status conclave` there, and check that its disk is not full. Only if the data of a majority is lost for good, see docs/emergencies.md#no-quorum.";
    if (survey_majority_may_work(d->survey))
        return START
            "They may be working while this host is cut off, so run `conclave status` there, and check the network. Only if they are lost for good, see docs/emergencies.md#no-quorum.";
    if (2 * survey_count_unseen(d->survey) == d->survey->voters)
        return START
            "The other half may be running while this host is cut off, so run `conclave status` there, and check the network. Only if that half is lost for good, see docs/emergencies.md#no-quorum, and recover only one side.";
    return "The members run, but have no leader. Check that they reach each other's peer ports, and see `systemctl status conclave` on each.";
}

static void check_quorum(struct checkup *d)
{
    struct finding *f;

    if (d->visit == NULL)
        f = checkup_add(d, grade_of(false, !d->survey->has_quorum), 0,
                        "%s majority of the voters follows a leader",
                        d->survey->has_quorum ? "a" : "no");
    else if (d->visit->channel != NULL)
        f = checkup_add(d, GRADE_OK, 0, "a linearizable read is answered");
    else
        f = checkup_add(d, GRADE_FAILED, 0, "no endpoint serves a read: %s", d->visit->read_error);
    f->advice = advise_on_quorum(d);
}

static void check_split(struct checkup *d)
{
    const struct survey *s = d->survey;

    FOR_EACH(c, s->conflicts, s->conflict_count) {
        struct finding *f =
            checkup_add(d, grade_of(true, c->is_split), c->advice != NULL, "%s", c->text);

        if (c->advice != NULL)
            f->advice = c->advice;
        else if (!c->is_split)
            f->advice =
                "That member has missed a change of the members. Check its log and its network.";
    }
    if (s->conflict_count == 0 && s->history.cluster_id != 0)
        checkup_add(d, GRADE_OK, 0, "all that respond are in cluster %" PRIx64,
                    s->history.cluster_id);
}

/* NULL if the member does its part. */
static const char *absence_of(const struct checkup *d, const struct survey_member *m)
{
    const struct source *failed = survey_failure_of(m);

    if (!condition_of_member(m).is_up)
        return condition_describe(&d->survey->pool, m);
    if (m->ports[PORT_CLIENT] == NULL)
        return "it has no client URL";
    if (m->is_displaced)
        return pool_printf(&d->survey->pool, "another member answers at %s",
                           m->ports[PORT_CLIENT]->url);
    if (failed != NULL && failed->contact.reach != REACH_RESPONDS && !m->has_status)
        return failed->contact.why;
    /* An endpoint that stands in for a member has no state. */
    return fact(m->facts, M_HAS_LEADER) == 0 ? "it has no leader" : m->rpc_error;
}

static void check_member(struct checkup *d, const struct survey_member *m)
{
    const char *absence = absence_of(d, m);
    enum cause cause = MAX(cause_of_member(m), CAUSE_UNWELL);

    /* It comes first, so that it is shown unless a cause weighs more. */
    if (m->conflicts_with != NULL && cause != CAUSE_LOG_CONFLICT)
        checkup_add(d, GRADE_WARNING, MIN(cause, CAUSE_STOPPED), "%s: %s", m->name, absence)
            ->advice = cause_advice(CAUSE_LOG_CONFLICT);
    if (fact_is(m->facts, M_PEER_URL_DIFFERS) && m->listed->peer_urls.count > 0)
        checkup_add(d, GRADE_WARNING, CAUSE_PEER_URL,
                    "%s is listed at %s, but its settings name another peer URL", m->name,
                    m->listed->peer_urls.items[0])
            ->advice = cause_advice(CAUSE_PEER_URL);
    if (absence != NULL)
        checkup_add(d, GRADE_WARNING, cause, "%s: %s", m->name, absence)->advice =
            cause_advice(cause);
    FOR_EACH(to, d->members, d->member_count) {
        char labels[64];

        cause = MAX(cause_of_member(m), cause_of_member(to));
        snprintf(labels, sizeof(labels), "Local=\"%" PRIx64 "\",Remote=\"%" PRIx64 "\"", m->id,
                 to->id);
        if (to->facts != NULL && fact_at(m->facts, M_PEER_ACTIVE, labels) == 0)
            checkup_add(d, GRADE_WARNING, 0, "%s cannot reach the peer port of %s", m->name,
                        to->name)
                ->advice = cause_advice(MAX(cause, CAUSE_PEER_PORT));
    }
}

static void count_members(struct checkup *d)
{
    if (!checkup_has_found(d) && d->survey->member_count > 0)
        checkup_add(d, GRADE_OK, 0, "%zu of %zu %s", d->member_count, d->member_count,
                    d->visit != NULL ? "answer" : "respond");
}

static void check_redundancy(struct checkup *d)
{
    const struct survey *s = d->survey;
    bool is_on_one_machine =
        s->member_count == 1 && (s->list.members->peer_urls.count == 0 ||
                                 !tcp_url_is_reachable(s->list.members->peer_urls.items[0]));
    bool is_lost =
        s->voters_available < s->voters || (s->failures_tolerated == 0 && !is_on_one_machine);
    enum cause cause = first_to_resolve(s);
    struct finding *f;

    if (s->member_count == 0 || s->replicated == NULL)
        return;
    f = checkup_add(d, grade_of(is_lost, false), 0,
                    "voters: %d of %d available; the cluster can take %d more failure%s",
                    s->voters_available, s->voters, s->failures_tolerated,
                    s->failures_tolerated == 1 ? "" : "s");
    if (cause == CAUSE_SPLIT || cause == CAUSE_RUNS_ETCD)
        f->advice = cause_advice(cause);
    else if (s->has_auto_membership && !s->has_quorum) /* Then an emptied member cannot return. */
        f->advice = advise_on_quorum(d);
    else if (s->voters_available == s->voters)
        f->advice =
            host_or_pod("Add members until there are three.", "Set the Helm value replicas to 3.");
    else if (fact_at(s->replicated, M_ALARMS, "type=\"CORRUPT\"") != 0) /* or unknown */
        f->advice =
            "Bring the missing members back. Under a CORRUPT alarm, replace none yet: a missing one may have the right data.";
    else if (!s->has_quorum) /* A replacement needs one. */
        f->advice = advise_on_quorum(d);
}

/* A learner is a step on the way to a voter. The member list does not say since when it is one. */
static void check_learner(struct checkup *d, const struct survey_member *m)
{
    if (!m->listed->is_learner)
        return;
    if (!m->is_available)
        checkup_add(d, GRADE_WARNING, 2, "%s is a learner, and its state is: %s", m->name,
                    condition_describe(&d->survey->pool, m));
    else if (m->lag >= 0 && m->lag <= CAUGHT_UP_ENTRIES)
        checkup_add(d, GRADE_WARNING, 1,
                    "%s has caught up, but is still a learner and does not vote", m->name);
    else
        checkup_add(d, GRADE_WARNING, 0, "%s is a learner that has yet to catch up", m->name);
}

static void count_learners(struct checkup *d)
{
    if (!checkup_has_found(d) && d->survey->member_count > 0)
        checkup_add(d, GRADE_OK, 0, "there is none");
}

static void check_access(struct checkup *d)
{
    const struct visit *v = d->visit;

    if (v == NULL)
        return;
    if (v->login_error != NULL)
        checkup_add(d, v->is_login_denied ? GRADE_WARNING : GRADE_SKIPPED, 1, "%s", v->login_error);
    if (d->survey->member_count == 0)
        checkup_add(d, v->channel != NULL ? GRADE_WARNING : GRADE_SKIPPED, 0,
                    "there is no member list, so only the endpoints are checked");
    FOR_EACH(m, d->members, d->member_count)
        if (survey_failure_of(m) != NULL && absence_of(d, m) == NULL)
            checkup_add(d, GRADE_WARNING, 0, "%s gives no metrics: %s", m->name,
                        survey_failure_of(m)->contact.why);
}

static void check_open(struct checkup *d, const struct survey_member *m)
{
    bool to_clients = fact_is(m->facts, M_OPEN_TO_CLIENTS),
         to_peers = fact_is(m->facts, M_OPEN_TO_PEERS);

    if (to_clients || to_peers)
        checkup_add(d, GRADE_WARNING, to_clients + to_peers,
                    "anybody who reaches the %s of %s can read and change the data",
                    !to_peers    ? "client port"
                    : to_clients ? "client or peer port"
                                 : "peer port",
                    m->name);
    /* That suits development, and clients that all have certificates. Only a host knows of its proxy. */
    else if (fact(m->facts, M_AUTH_ENABLED) == 0)
        checkup_add(
            d, GRADE_SKIPPED, 0,
            "logins are off, so whoever gets in by a certificate, a proxy or loopback can use all keys");
    else if (fact(m->facts, M_OPEN_TO_CLIENTS) == 0)
        checkup_add(d, GRADE_OK, 0, "%s lets no other host in without a certificate or a login",
                    m->name);
}

/* Without a record, backups may be made in another way. Only a host's own doctor can tell. */
static void check_backup(struct checkup *d)
{
    double age_s = (double)(time(NULL) - d->survey->backup_time);

    if (d->backup_age_s_max == 0)
        checkup_add(d, GRADE_SKIPPED, 0, "--max-backup-age is 0");
    else if (d->survey->backup_time == 0 && in_pod() && d->survey->offsite.is_on)
        checkup_add(d, GRADE_SKIPPED, 0, "a pod has only off-host backups");
    else if (d->survey->backup_time == 0)
        checkup_add(d, d->host != NULL ? GRADE_WARNING : GRADE_SKIPPED, 0,
                    "%sno member reports one", d->host != NULL ? "none on this host, and " : "");
    else if (age_s < -BACKUP_AHEAD_S_MAX)
        checkup_add(d, GRADE_WARNING, 0, "one on %s is dated %.1f h in the future",
                    d->survey->backup_host, -age_s / HOUR_S)
            ->advice = "Correct the clocks. Then make a new backup on that host, and move the "
                       "misdated file out of its backup directory.";
    else
        checkup_add(d, grade_of(age_s > d->backup_age_s_max, false), 0,
                    "the last one was made %.1f h ago on %s", MAX(age_s, 0.0) / HOUR_S,
                    d->survey->backup_host);
}

/* A gap or a lost object stays until retention passes it, so it is a warning only while it is news. */
static void warn_for_a_day(struct checkup *d, int64_t since, double weight, const char *what,
                           const char *advice)
{
    int64_t age_s = MAX(time(NULL) - since, 0);

    if (since > 0 && age_s < 24 * HOUR_S)
        checkup_add(d, GRADE_WARNING, weight, "%s %.1f h ago", what, (double)age_s / HOUR_S)
            ->advice = advice;
}

static void check_offsite(struct checkup *d)
{
    const struct survey_offsite *o = &d->survey->offsite;
    double now = (double)time(NULL);

    for (size_t i = 0; i < o->problem_count; i++) {
        struct finding *f = checkup_add(d, GRADE_WARNING, (double)(o->problem_count - i), "%s",
                                        o->problems[i].text);

        if (o->problems[i].advice != NULL)
            f->advice = o->problems[i].advice;
    }
    if (o->is_on && o->problem_count == 0)
        checkup_add(d, GRADE_OK, 0, "the newest verified copy is %.1f min old",
                    MAX(now - (double)MAX(o->backup_time, o->archive_time), 0.0) / 60);
    warn_for_a_day(
        d, o->gap_time, 0, "the archive has had a gap",
        "The moments in a gap cannot be restored; conclave backup lists them. To prevent gaps, keep the history for longer than an outage of the location lasts.");
    warn_for_a_day(
        d, o->damage_time, 0.5, "a lost or corrupt object was found in the location",
        "Some earlier moments may be lost; conclave backup shows the latest damage and the backups that remain. Find out what deletes or changes objects there.");
}

/* The next two only inform, so that check_offsite's warnings do not hide them. */
static void check_restorable(struct checkup *d)
{
    const char *revisions = offsite_range_revisions(d->survey),
               *times = offsite_range_times(d->survey);
    int64_t age_s = time(NULL) - d->survey->offsite.rehearsal.time_ms / 1000;

    if (revisions != NULL)
        checkup_add(d, GRADE_OK, 0, "%s, %s, rehearsed %.1f min ago", revisions,
                    times != NULL ? times : "of unknown times", (double)MAX(age_s, 0) / 60);
}

static void check_trial(struct checkup *d)
{
    const struct survey_offsite *o = &d->survey->offsite;

    if (o->trial_time > 0)
        checkup_add(d, GRADE_OK, 0, "a trial restore of revision %" PRId64 " succeeded %.1f h ago",
                    o->trial_revision, (double)MAX(time(NULL) - o->trial_time, 0) / HOUR_S);
    else if (o->rehearsal.timeline != 0)
        checkup_add(d, GRADE_SKIPPED, 0, "%s", OFFSITE_NO_TRIAL);
}

const struct check checks_of_cluster[] = {
    /* Fails if no endpoint serves a linearizable read. The error "corrupt cluster" means that the
     * [keyspaces of the members differ](../emergencies.md#data-differs). */
    {"quorum", .run = check_quorum},
    /* Fails if members belong to different clusters, if
     * they have different member lists and different leaders, or if a [rescue or
     * restore](../emergencies.md#a-member-belongs-to-another-cluster) has separated them. It only warns if a member
     * without a leader has a different member list. */
    {"split", .run = check_split,
     .advice =
         "Each side with a quorum accepts writes. Decide which has the right data, stop the members of the other, and replace them (docs/emergencies.md#a-member-belongs-to-another-cluster). " ADVICE_KEEP_DATA,
     .pod_advice =
         "Each side with a quorum accepts writes. Decide which has the right data, and for each member of the other run " POD_REPLACE
         ". " POD_KEEP_DATA},
    /* Warns if a member does not respond, has no leader, or cannot reach the peer port of another
     * member. It also warns if members ignore each other because the Raft log of one is lost,
     * outdated or [forked](diverged-data.md). A member that has exited may have the reason
     * only in its journal, so read the journal before you replace that member. */
    {"members", check_member, .run = count_members},
    /* Warns if a voter is unavailable, or if the cluster could not survive the failure of one more
     * voter. A single member that listens for peers only on the loopback interface is exempt. */
    {"redundancy", .run = check_redundancy,
     .advice =
         "Bring the missing members back, or replace them (docs/operations.md). " ADVICE_KEEP_DATA,
     .pod_advice =
         "Bring the missing members back, or replace one with " POD_REPLACE ". " POD_KEEP_DATA},
    /* Warns if a member is a learner, because a learner does not vote. The warning is normal while
     * a host is joining. */
    {"learners", check_learner, count_learners,
     .advice =
         "If conclave join was interrupted on that host, repeat it. Otherwise, unless it is joining right now, promote it or remove it (docs/deployments.md#add-a-member-by-hand). " ADVICE_KEEP_DATA,
     .pod_advice = "The leader promotes it once it has caught up. " POD_SEE},
    /* Warns if the cluster refuses the doctor's login, its request for the member list, or its
     * request for `/metrics`. The other checks are then incomplete. */
    {"access", .run = check_access,
     .advice =
         "Pass --user and the TLS flags. The members must serve /metrics at their client URLs."},
    /* Warns if other hosts can use a member's peer port without a certificate, or its client port
     * with neither a certificate nor a login. It passes only if logins are enabled. */
    {"open", check_open, .advice = ADVICE_OPEN},
    /* Warns if the newest backup that `conclave-backup.service` has made is older than
     * `--max-backup-age` ({CHECKUP_BACKUP_AGE_H_MAX h}), or is dated more than an hour in the
     * future. The backups of this host and of the members that respond count. `conclave doctor`
     * also warns if there is no backup at all. */
    {"backup", .run = check_backup,
     .advice =
         "On a member, run `systemctl enable --now conclave-backup.timer` and `systemctl start conclave-backup.service`.",
     .pod_advice = "Set the Helm values backup.enabled and backup.location (docs/kubernetes.md)."},
    /* Warns if the [off-host backups have a problem](../backup.md#test-the-backups). It also warns
     * for one day after a gap in the archive, or after a lost or corrupt object was found. */
    {"offsite", .run = check_offsite,
     .advice = "The journal of conclave-archive on the members has the cause (docs/backup.md).",
     .pod_advice = "See " POD_ARCHIVE_LOGS " for the cause."},
    /* Shows the range of revisions and times that the last rehearsal of the off-host backups found
     * restorable. It never warns. */
    {"restorable", .run = check_restorable},
    /* Shows the last successful trial restore of the off-host backups. It never warns. */
    {"trial", .run = check_trial},
    {0},
};
