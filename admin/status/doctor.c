/* `conclave doctor`: the checks of lib/survey with this host's access, and those of this host. */
#include "admin/status/doctor.h"

#include <stdlib.h>
#include <string.h>
#include "admin/adopt/return_describe.h"
#include "admin/cli/admin.h"
#include "admin/cli/output.h"
#include "admin/cluster/removal.h"
#include "admin/cluster/placement.h"
#include "admin/host/system.h"
#include "admin/status/status_problems.h"
#include "lib/client/ctl_secure.h"
#include "lib/grpc/grpc_channel.h"
#include "lib/loop/loop.h"
#include "lib/survey/causes.h"
#include "lib/survey/doctor_flags.h"
#include "lib/survey/report.h"
#include "lib/survey/visit.h"
#include "lib/trust/way_back.h"
#include "lib/util/net/tcp.h"
#include "lib/util/text/text.h"
#include "lib/util/net/url.h"
#include "lib/util/xmalloc.h"

enum { EXIT_BAD_FLAG = 128 }; /* as conclavectl doctor; 1 and 2 are verdicts */
enum { TRUST_FREE_BYTES_MIN = 64 << 10 };

static void check_this_host(struct checkup *d)
{
    checkup_add(d, GRADE_FAILED, 0, "%s", d->host->failure)->advice = d->host->failure_advice;
}

static void check_validity(struct checkup *d)
{
    if (d->host->config_error != NULL)
        checkup_add(d, GRADE_WARNING, 1, "%s", d->host->config_error);
}

static void check_way_back(struct checkup *d)
{
    CLEANUP(freep) char *outage = return_describe_outage(admin_socket(&d->host->settings));

    if (outage != NULL)
        checkup_add(d, GRADE_FAILED, 0, "%s", outage);
}

static void check_data(struct checkup *d)
{
    CLEANUP(freep) char *problem = status_data_problem(d->host);
    struct finding *f = problem != NULL ? checkup_add(d, GRADE_WARNING, 0, "%s", problem) : NULL;

    if (f != NULL && d->survey->has_auto_membership)
        f->advice =
            "If its data is on a disk that is not mounted, mount that. Otherwise it joins by itself, once the others have a quorum. If all members are empty, the first listed one creates a cluster before bootstrap-until, or its log says what to do.";
}

static void check_fork(struct checkup *d)
{
    CLEANUP(freep) char *problem = status_fork_problem(d->host);

    if (problem != NULL)
        checkup_add(d, GRADE_FAILED, 0, "%s", problem);
}

/* Without a member list, the checks of the cluster take every endpoint for a member's. */
static void correct_advice_on_proxy(struct checkup *d)
{
    const char *url = d->host->proxy_url;

    FOR_EACH(f, d->findings, d->finding_count)
        if (url != NULL && strcmp(f->check, "members") == 0 && starts_with(f->text, url))
            f->advice = "That is this host's proxy. See `systemctl status conclave-proxy`.";
}

static void check_proxy(struct checkup *d)
{
    CLEANUP(freep) char *problem = status_proxy_problem(d->host);
    struct finding *f;

    if (d->host->proxy_url == NULL)
        return;
    f = checkup_add(d, grade_of(problem != NULL, false), 0, "%s",
                    problem != NULL ? problem : "this host's proxy responds");
    if (d->host->settings.is_managed && !d->host->settings.is_member)
        f->advice =
            "See `systemctl status conclave-proxy`. If that names another cluster, join this host again, with a token of the cluster that it is to serve (docs/proxies.md).";
}

static void check_former_members(struct checkup *d)
{
    const char *dir = admin_setting(&d->host->settings, "cluster-trust-dir");

    if (d->host->conflict == NULL)
        return;
    if (trust_is_contested(dir))
        checkup_add(d, GRADE_FAILED, 0, "%s", d->host->conflict)->advice =
            trust_contested_advice(dir);
    else
        checkup_add(d, GRADE_WARNING, 0, "%s", d->host->conflict);
}

static void check_open_proxy(struct checkup *d)
{
    const struct admin_settings *s = &d->host->settings;
    bool verifies = *admin_setting(s, "trusted-ca-file") != '\0';
    CLEANUP(url_list_fini) struct url_list urls = {0};

    if (d->host->proxy_url == NULL || fact(d->survey->replicated, M_AUTH_ENABLED) != 0)
        return;
    url_list_split(
        bytes_str(admin_setting(s, s->has_local_proxy ? "cluster-proxy" : "listen-client-urls")),
        &urls);
    FOR_EACH(url, urls.items, urls.count) {
        if (verifies && strncmp(*url, "https:", strlen("https:")) == 0)
            continue;
        if (tcp_url_is_reachable(*url))
            checkup_add(d, GRADE_WARNING, 0,
                        "anybody who reaches this host's proxy at %s can read and change the data",
                        *url);
        else if (s->is_managed)
            checkup_add(d, GRADE_WARNING, 0,
                        "logins are off, so every user of this host can read and change the data")
                ->advice =
                "Give the applications their users, and enable logins (docs/security.md#users-and-roles).";
    }
}

static void check_renewal(struct checkup *d)
{
    const struct host_survey *s = d->host;
    const char *error = s->trust_error != NULL ? s->trust_error : s->renewal_error;
    const char *dir = admin_setting(&s->settings, "cluster-trust-dir");
    CLEANUP(freep) char *state = NULL;

    if (!s->settings.is_managed)
        return;
    if (status_has_less_free(dir, TRUST_FREE_BYTES_MIN))
        checkup_add(
            d, GRADE_WARNING, 1,
            "the disk of %s is full, so this host can store neither a new certificate nor a revocation",
            dir)
            ->advice = "Free some space on that disk.";
    state = admin_unit_property(UNIT_TRUST, "ActiveState");
    if (strcmp(state, "active") != 0) /* One that keeps crashing is "activating". */
        checkup_add(d, GRADE_WARNING, 0,
                    UNIT_TRUST " does not run, so this host's certificate is not renewed");
    checkup_add(d, grade_of(error != NULL, false), 0, "%s",
                error != NULL ? error : "the cluster's CA responds");
}

/* A member that cannot be dialed takes part over its own connections, so the metrics show nothing.
 * A firewall may rightly keep out the hosts that are no members. */
static void check_peer_port(struct checkup *d, const struct survey_member *m)
{
    const struct source *port = m->ports[PORT_PEER];

    if (!m->is_available || status_is_own_member(d->host, m) || port == NULL ||
        !(port->is_asked || port->contact.is_unsent) ||
        (port->contact.reach != REACH_NONE && port->contact.reach != REACH_CLOSED))
        return;
    FOR_EACH(own, d->members, d->member_count)
        if (status_is_own_member(d->host, own))
            checkup_add(d, GRADE_WARNING, 0, "%s cannot reach the peer port of %s at %s: %s",
                        own->name, m->name, port->url, port->contact.why)
                ->advice = cause_advice(CAUSE_PEER_PORT);
}

static void check_trust_port(struct checkup *d, const struct survey_member *m)
{
    const struct source *port = status_trust_failure(d->host, m);
    struct finding *f;

    if (port == NULL) {
        if (m->ports[PORT_TRUST] != NULL && m->ports[PORT_TRUST]->contact.reach == REACH_RESPONDS)
            checkup_add(d, GRADE_OK, 0, "that of %s responds", m->name);
        return;
    }
    f = checkup_add(
        d, GRADE_WARNING, 0,
        "%s runs, but %s does not respond, which joins, renewals and revocations need: %s", m->name,
        port->url, port->contact.why);
    if (port->contact.reach == REACH_REFUSES)
        f->advice = cause_advice(MAX(cause_of_member(m), CAUSE_CERTIFICATE));
}

static void check_rotation(struct checkup *d)
{
    if (d->host->rotation != NULL)
        checkup_add(d, GRADE_WARNING, 0, "%s", d->host->rotation);
}

static void check_removal(struct checkup *d)
{
    CLEANUP(freep) char *text = removal_describe(&d->host->overview.removal);

    if (text != NULL)
        checkup_add(d, GRADE_WARNING, 0, "%s", text)->advice =
            pool_take(&d->survey->pool, removal_advise(&d->host->overview.removal));
}

static void check_hosts(struct checkup *d)
{
    if (d->survey->member_count == 0)
        return;
    FOR_EACH(host, d->host->overview.hosts.items, d->host->overview.hosts.count)
        if (host->is_ca_host && !status_is_member(d->survey, host))
            checkup_add(d, GRADE_WARNING, 0, "%s is no longer a member, but still has the CA key",
                        host->name);
        else if (status_is_absent_standby(d->survey, host))
            checkup_add(d, GRADE_WARNING, 0, "the standby %s does not offer itself to the members",
                        host->name);
}

static void check_addresses(struct checkup *d)
{
    struct texts problems =
        placement_list_problems(&d->survey->pool, &d->host->settings, &d->host->overview);

    FOR_EACH(problem, problems.items, problems.count)
        checkup_add(d, GRADE_WARNING, 0, "%s", *problem);
}

/* A member that cannot start for lack of space has no metrics to say so. */
static void check_own_disk(struct checkup *d)
{
    static const char *const settings[] = {"data-dir", "wal-dir"};
    const struct source *own =
        d->host->socket != NULL ? survey_find_source(d->survey, d->host->socket) : NULL;

    if (!d->host->settings.is_member || (own != NULL && facts_disk_free(own->page, "data") >= 0))
        return;
    FOR_EACH(name, settings, ARRAY_LEN(settings))
        if (status_has_less_free(admin_setting(&d->host->settings, *name), DISK_FULL_BYTES))
            checkup_add(d, GRADE_FAILED, 0, "this host's %s: its disk is full", *name)->advice =
                cause_advice(CAUSE_DISK_FULL);
}

static const struct check checks_of_failed_host[] = {
    /* Fails if this host cannot take part in the cluster, for example because it was removed or its
     * configuration is unusable. The doctor then does not check the cluster, because it would blame
     * the members for this host's problem. */
    {"this-host", .run = check_this_host},
    {0},
};

/* These come first, because they can be the cause of the other failures. */
static const struct check checks_of_causes[] = {
    /* Fails if writes are paused because the cluster is [going back to
     * etcd](../migration.md#going-back), or if the other members have gone back without this host.
     */
    {"way-back", .run = check_way_back,
     .advice = "Settle this first: it can be the cause of the other failures."},
    /* Fails if this host's member has stopped because its [data
     * differs](diverged-data.md). */
    {"data", .run = check_fork,
     .advice =
         "Decide which side has the right data before you change anything (docs/emergencies.md#data-differs)."},
    /* Warns if this host has followed a [rescue](../emergencies.md#a-member-belongs-to-another-cluster), but the
     * former members still have a quorum and have removed the rescued member. It fails if the host
     * cannot tell which side is right, and therefore [serves
     * neither](../proxies.md#a-proxy-serves-one-cluster). */
    {"former-side", .run = check_former_members, .advice = TRUST_CONFLICT_ADVICE},
    /* Fails if the disk of this host's `data-dir` or `wal-dir` is full. This finds a member that
     * cannot start for lack of space, and therefore has no metrics. */
    {"disk-space", .run = check_own_disk},
    /* Warns if a clone of a host is running. It also warns if the address of a host differs from
     * the address in its certificate, in its configuration file or in the member list. */
    {"addresses", .run = check_addresses,
     .advice = "docs/operations.md explains clones and address changes."},
    {0},
};

#define ADVICE_CONFIG                                                                              \
    "Correct /etc/conclave/conclave.yml; the change takes effect at the next start."
#define POD_CONFIG                                                                                  \
    "The leader changes the members to match the Helm value replicas. If this lasts, see " POD_LOGS \
    ", also of the leader."

static const struct check checks_of_host[] = {
    /* Warns if this host is a member and cannot connect to the peer port of another member. The
     * metrics do not show a blocked peer port, because its member still takes part over the
     * connections that it opens itself. */
    {"members", .run_each = check_peer_port},
    /* Warns if other hosts can use this host's proxy with neither a certificate nor a login, and
     * if logins are off in a managed cluster, whose proxies serve every local user. */
    {"open", .run = check_open_proxy, .advice = ADVICE_OPEN},
    /* Warns if the configuration file is invalid. The other checks then use the settings with which
     * the member has started. */
    {"config", .run = check_validity,
     .advice = "Correct /etc/conclave/conclave.yml now, because the member cannot start with it.",
     .pod_advice = "Correct the Helm values."},
    /* Warns if `force-new-cluster` is still set, or if the sandbox of the systemd unit makes the
     * data directory or the WAL directory read-only. On an adopted host, it also warns if a certificate
     * or key has changed after Conclave got a copy of it. */
    {"config", .run = check_file, .advice = ADVICE_CONFIG,
     .pod_advice = "Correct the Helm values."},
    /* Warns if the configuration file disagrees with the cluster about the members, or if this host
     * would bootstrap a second cluster after losing its data. A file from `conclave setup` must
     * list exactly the members. The list in a file with `cluster.role` may be outdated. */
    {"config", .run = check_file_with_cluster, .advice = ADVICE_CONFIG, .pod_advice = POD_CONFIG},
    /* Warns if this host's member is down and its data directory is missing or empty. This happens
     * when the data disk is not mounted. */
    {"data", .run = check_data,
     .advice =
         "If its disk is not mounted, mount it. Only if the data is lost, replace this member (docs/operations.md); with managed certificates, see --replace in conclave join --help."},
    /* Warns if a setting in the member's configuration file has changed and takes effect only after
     * a restart. The check needs the packaged `conclave.service`. It covers neither environment
     * variables nor the local proxy. */
    {"restart", .run = check_restart,
     .advice =
         "Restart the member while all other members are up (docs/operations.md#change-a-setting), or undo the change."},
    /* Warns if `conclave adopt` or `conclave secure` was started on this host and has not finished.
     */
    {"unfinished", .run = check_unfinished,
     .advice =
         "If the warning names a command of Conclave, run that command again. It resumes, or says what is left to do."},
    /* Warns if this host's proxy does not respond, or has no member that it can use. */
    {"proxy", .run = check_proxy,
     .advice =
         "See `systemctl status conclave-proxy`. If that names another cluster, and this host is to serve that one, do what that message says (docs/proxies.md)."},
    /* Warns if this host's managed certificate cannot be renewed: `conclave-trust` does not run,
     * its disk is full, or its requests to the cluster's CA fail. */
    {"renewal", .run = check_renewal,
     .advice =
         "See `systemctl status conclave-trust` here and on the members. If an application host or standby has followed a rescue that you later abandoned, join that host again (docs/emergencies.md#a-member-belongs-to-another-cluster)."},
    /* Warns if a member runs, but its trust port (2382) does not respond. Joins, renewals and
     * revocations need that port. */
    {"trust-port", check_trust_port,
     .advice =
         "Open that port in the firewall, in both directions, and see `systemctl status conclave-trust` there."},
    /* Warns if the [removal of a member is incomplete](../security.md#rotate-the-ca).
     * The warning names the hosts and clients that still trust the removed member. It does so even
     * after `conclave ca rotate --finish` has cut them off from the cluster. */
    {"removal", .run = check_removal},
    /* Warns if a rotation of the CA has begun and has not finished. */
    {"ca-rotation", .run = check_rotation,
     .advice =
         "Running hosts follow by themselves. If this lasts, start the hosts that the rotation waits for, and issue new certificates for the named clients on a member (docs/security.md#rotate-the-ca). A named host that is already running may have followed the other side of a split, and has to join again."},
    /* Warns if a standby that has joined is not in contact with the members, or if a former member
     * still has the CA key. */
    {"hosts", .run = check_hosts,
     .advice =
         "Start a standby that is off. For a host that should have no part in the cluster, run `conclave remove NAME` on a member."},
    {0},
};

/* ---- the run ---- */

struct access {
    struct visit visit;
    struct tls_context
        *tls; /* NULL: this host's files cannot be used, and no https URL is visited. */
};

static struct grpc_channel *connect_to(void *user, const char *url, bool logs_in,
                                       struct grpc_error *error)
{
    const struct access *a = user;
    CLEANUP(freep) char *endpoint = xstrdup(url);
    const struct grpc_channel_conf conf = {.endpoints = &endpoint,
                                           .endpoint_count = 1,
                                           .dial_ms = a->visit.access.timeout_ms,
                                           .tls = a->tls,
                                           .user_agent = "conclave-admin"};

    return grpc_channel_new(a->visit.loop, &conf, &error->message);
}

/* Members that do not respond are left out, because the doctor would wait for one after the other. */
static struct texts list_endpoints(struct host_survey *s)
{
    struct texts urls = {0};

    if (s->socket != NULL)
        texts_add(&s->cluster.pool, &urls, s->socket);
    FOR_EACH(m, s->cluster.members, s->cluster.member_count)
        if (m->state == STATE_UP && !m->listed->is_learner && m->ports[PORT_CLIENT] != NULL &&
            survey_failure_of(m) == NULL)
            texts_add(&s->cluster.pool, &urls, m->ports[PORT_CLIENT]->url);
    if (urls.count == 0 && s->args.client_urls.count > 0)
        texts_add(&s->cluster.pool, &urls, s->args.client_urls.items[0]);
    return urls;
}

static int examine(struct checkup *d, struct host_survey *s)
{
    const struct tls_files *files = &s->args.access[PORT_CLIENT].tls;
    struct access a = {.visit = {.checkup = d,
                                 .loop = loop_new(),
                                 .endpoints = list_endpoints(s),
                                 .access = s->args.access[PORT_CLIENT],
                                 .connect = connect_to,
                                 .user = &a}};
    CLEANUP(freep) char *why = NULL;

    if (a.visit.loop == NULL)
        return admin_fail_usage("this process has too many open files");
    (void)ctl_secure_make(&(struct ctl_secure){files->cert, files->key, files->ca, .wanted = true,
                                               .skip_verify = files->skip_verify},
                          &a.tls, &why);
    a.visit.access.timeout_ms = s->args.timeout_ms;
    status_note_full_disk(s);
    visit_endpoints(&a.visit);
    visit_members(&a.visit);
    checkup_run(d, checks_of_causes);
    checkup_run(d, checks_of_cluster);
    correct_advice_on_proxy(d);
    checkup_run(d, checks_of_host);
    checkup_run(d, checks_of_members);
    checkup_run(d, checks_of_writes);
    correct_advice_for_auto_membership(d);
    d->visit = NULL;
    visit_fini(&a.visit);
    loop_free(a.visit.loop);
    tls_context_free(a.tls);
    return 0;
}

static int run_doctor(const struct ctl_args *args)
{
    CLEANUP(host_survey_fini) struct host_survey s = {0};
    struct checkup d = {.survey = &s.cluster, .host = &s};
    const char *why = doctor_read_flags(&d, args);

    if (why != NULL) {
        admin_fail("%s", why);
        return EXIT_BAD_FLAG;
    }
    if (!ctl_args_bool(args, "local")) {
        int r = host_survey_run(&s, args);

        if (r != 0)
            return r;
        if (s.failure != NULL) /* A host that cannot talk to the cluster would blame the members. */
            checkup_run(&d, checks_of_failed_host);
        else if (examine(&d, &s) < 0)
            return -1;
    }
    if (d.dir != NULL)
        checkup_run(&d, checks_of_machine);
    return report_print(&d, admin_wants_json());
}

static const struct ctl_flag flags[] = {DOCTOR_FLAGS, HOST_SURVEY_FLAG("5s"), {0}};

const struct admin_command admin_doctor = {
    .cli =
        {.use = "doctor",
         .summary = "Check the cluster and this host, and give advice",
         .description =
             "The exit status is 0 if all is well, 1 for warnings and 2 for failures. It is 3 if\n"
             "you may not read this host's files.",
         .flags = flags},
    .run = run_doctor,
    .runs_on_copy = true,
};
