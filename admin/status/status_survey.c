/*
 * See status_survey.h. The registry and the backup directory are read on threads of their own, beside
 * the survey, because a host that does not respond or a network file system must not delay it.
 */
#include "admin/status/status_survey.h"

#include <errno.h>
#include <limits.h>
#include <pthread.h>
#include <stdlib.h>
#include <time.h>
#include <unistd.h>
#include "admin/adopt/record.h"
#include "admin/cli/output.h"
#include "admin/cluster/probe.h"
#include "admin/status/status_backup.h"
#include "admin/status/status_certificates.h"
#include "admin/cluster/placement.h"
#include "admin/host/system.h"
#include "lib/trust/files.h"
#include "lib/trust/host.h"
#include "lib/datadir/member_files.h"
#include "lib/datadir/names.h"
#include "lib/util/process/pod.h"
#include "lib/util/net/url.h"
#include "lib/util/text/json_fields.h"
#include "lib/util/xmalloc.h"

enum { NS_PER_MS = 1000000, NS_PER_S = 1000000000, TIMEOUT_MS_MAX = 600000, GRACE_MS = 2000 };
enum { EXIT_NO_PERMISSION = 3 };

/* ---- whom to ask ---- */

/* Appends the items of a comma list, without any "NAME=" before them. */
static void add_urls(struct host_survey *s, struct texts *urls, const char *list)
{
    CLEANUP(url_list_fini) struct url_list items = {0};

    url_list_split(bytes_str(list), &items);
    FOR_EACH(item, items.items, items.count)
        texts_add(&s->cluster.pool, urls,
                  strchr(*item, '=') != NULL ? strchr(*item, '=') + 1 : *item);
}

static void list_client_urls(struct host_survey *s, const struct admin_settings *settings)
{
    bool is_proxy = strcmp(admin_setting(settings, "proxy"), "off") != 0;
    struct texts *urls = &s->args.client_urls;
    size_t proxy_at;

    /* A member keeps running when its configuration is deleted. */
    if ((settings->is_member || settings->values.count == 0) &&
        access(admin_socket(settings), W_OK) == 0) {
        s->socket = pool_printf(&s->cluster.pool, "unix://%s", admin_socket(settings));
        texts_add(&s->cluster.pool, urls, s->socket);
    } else if (settings->is_member && !is_proxy) {
        add_urls(s, urls, admin_setting(settings, "advertise-client-urls"));
    }
    proxy_at = urls->count;
    if (settings->has_local_proxy)
        add_urls(s, urls, admin_setting(settings, "cluster-proxy"));
    else if (is_proxy && s->socket == NULL)
        add_urls(s, urls, admin_setting(settings, "listen-client-urls"));
    s->proxy_url = proxy_at < urls->count ? urls->items[proxy_at] : NULL;
    add_urls(s, urls, admin_setting(settings, "proxy-endpoints"));
}

static void add_known_member(struct host_survey *s, struct view *known, const char *name,
                             const char *peer_url)
{
    struct listed *m = NULL;

    FOR_EACH(it, known->members, known->count)
        if (*name != '\0' && strcmp(it->name, name) == 0)
            m = it;
    if (m == NULL)
        m = POOL_PUSH(&s->cluster.pool, known->members, known->count);
    m->name = pool_printf(&s->cluster.pool, "%s", name);
    texts_add(&s->cluster.pool, &m->peer_urls, peer_url);
    texts_add(&s->cluster.pool, &s->args.peer_urls, peer_url);
}

/* Sets s->args, and returns the members that the configuration and the trust directory name. */
static struct view plan(struct host_survey *s, const struct admin_settings *settings,
                        const char *trust_dir, int64_t timeout_ms)
{
    struct arena *pool = &s->cluster.pool;
    CLEANUP(freep) char *list = xstrdup(admin_setting(settings, "initial-cluster"));
    bool has_list = admin_setting_is_given(settings, "initial-cluster") ||
                    *admin_setting(settings, "cluster-members") != '\0';
    struct pairs hosts;
    struct view known = {0};
    struct trust_host own;
    struct trust_error e;
    const char *name;

    s->cluster.has_auto_membership = admin_setting_is_on(settings, "auto-membership");
    s->args.timeout_ms = (uint64_t)timeout_ms;
    s->args.access[PORT_CLIENT].tls = probe_tls(settings, PORT_CLIENT);
    s->args.access[PORT_PEER].tls = probe_tls(settings, PORT_PEER);
    list_client_urls(s, settings);
    for (char *rest = list, *url; has_list && (url = strsep(&rest, ",")) != NULL;) {
        name = strsep(&url, "=");
        if (url != NULL)
            add_known_member(s, &known, name, url);
    }
    if (*trust_dir == '\0' || trust_host_read(trust_dir, &own, &e) < 0)
        return known;
    /* Only whether it responds is of interest, so there is nothing to verify. */
    s->args.access[PORT_TRUST].tls =
        (struct tls_files){pool_printf(pool, "%s/" TRUST_CERT_FILE, trust_dir),
                           pool_printf(pool, "%s/" TRUST_KEY_FILE, trust_dir), "", true};
    hosts = known_members_read(pool, trust_dir);
    FOR_EACH(host, hosts.items, hosts.count) {
        add_known_member(s, &known, host->key,
                         pool_take(pool, trust_url(host->value, own.peer_port)));
        texts_add(pool, &s->args.trust_urls,
                  pool_take(pool, trust_url(host->value, own.trust_port)));
        texts_add(pool, &s->args.trust_hosts, host->key);
    }
    return known;
}

/* A standby without a local proxy has only the pin in its data directory. */
static struct history read_pin(const struct admin_settings *settings)
{
    CLEANUP(freep) char *path = xasprintf(
        "%s/" DATA_PROXY_CLUSTER, settings->has_local_proxy ? admin_path("/var/lib/conclave_proxy")
                                                            : admin_setting(settings, "data-dir"));
    json_auto_t *file = json_load_file(path, 0, NULL);

    return history_of(field_text(file, "ClusterID"), field_text(file, "Incarnation"));
}

/* The configuration need not list the members that were added later. The data has no names for them. */
static void add_recorded_members(struct host_survey *s, struct view *known,
                                 const struct admin_settings *settings)
{
    CLEANUP(freep) char *dir = xasprintf("%s/" DATA_MEMBER, admin_setting(settings, "data-dir"));
    CLEANUP(freep) char *list = settings->is_member ? member_peers_read(dir) : NULL;
    CLEANUP(url_list_fini) struct url_list urls = {0};
    struct member_self self;
    const char *own = list != NULL && member_self_read(dir, &self) == 0
                          ? self.peer_url
                          : admin_setting(settings, "initial-advertise-peer-urls");

    url_list_split(bytes_str(list != NULL ? list : ""), &urls);
    FOR_EACH(url, urls.items, urls.count)
        if (view_find_url(known, *url) == NULL)
            add_known_member(s, known,
                             strcmp(*url, own) == 0 ? admin_setting(settings, "name") : "", *url);
}

void host_survey_members(struct host_survey *s, const struct admin_settings *settings,
                         const char *trust_dir, int64_t timeout_ms)
{
    struct view known = plan(s, settings, trust_dir, timeout_ms);

    add_recorded_members(s, &known, settings);
    s->args.members = known;
    s->args.grace_ms = GRACE_MS;
    s->args.client_url_model = admin_setting(settings, "advertise-client-urls");
    survey_run(&s->cluster, &s->args);
}

/* ---- beside the survey ---- */

/* A thread that is late keeps its job until the program exits. */
struct job {
    pthread_t thread;
    char path[PATH_MAX];
    const char *environment, *default_dir; /* of the backups; static */
    long timeout_ms;
    /* The results: */
    json_t *overview;
    struct trust_error error;
    int64_t backup_time;
    uint64_t backup_cluster_id;
};

/* NULL if there is no thread for it. */
static struct job *job_start(void *(*run)(void *job), const char *path, long timeout_ms)
{
    struct job *e = xmalloc(sizeof(*e));

    *e = (struct job){.timeout_ms = timeout_ms,
                      .environment = admin_path("/etc/conclave/backup.env"),
                      .default_dir = admin_path("/var/lib/conclave-backup")};
    snprintf(e->path, sizeof(e->path), "%s", path);
    if (pthread_create(&e->thread, NULL, run, e) != 0)
        free(TAKE(e));
    return e;
}

/* Returns the job (free()), or NULL if it is late. A late one stays reachable for leak checks. */
static struct job *job_finish(struct job *e, const struct timespec *deadline)
{
    static struct job *volatile abandoned[2];

    if (e == NULL || pthread_timedjoin_np(e->thread, NULL, deadline) == 0)
        return e;
    pthread_detach(e->thread);
    abandoned[abandoned[0] != NULL] = e;
    return NULL;
}

static void *read_registry(void *arg)
{
    struct job *e = arg;

    if (trust_request(e->path, "overview", NULL, e->timeout_ms, &e->overview, &e->error) < 0)
        json_decref(TAKE(e->overview));
    return NULL;
}

static void *read_backups(void *arg)
{
    struct job *e = arg;
    CLEANUP(freep) char *id = status_backup_cluster(e->path);

    e->backup_cluster_id = id != NULL ? strtoull(id, NULL, 16) : 0;
    e->backup_time = status_newest_backup(e->path, e->environment, e->default_dir);
    return NULL;
}

/* The files of this host are better evidence than its member's record, unless they are of a former cluster. */
static void merge_backup(struct host_survey *s, const struct job *e)
{
    uint64_t cluster_id = s->cluster.history.cluster_id;

    if (e == NULL ||
        (e->backup_cluster_id != 0 && cluster_id != 0 && e->backup_cluster_id != cluster_id))
        return;
    FOR_EACH(m, s->cluster.members, s->cluster.member_count)
        if (s->settings.is_member && strcmp(m->name, s->name) == 0)
            m->last_backup = -1;
    survey_choose_backup(&s->cluster, s->name, e->backup_time);
}

/* Without managed certificates, the only evidence is that a working cluster with the ID in this
 * host's data does not list the member of that data. A fork explains that too, and has other advice. */
static bool is_unlisted(const struct host_survey *s)
{
    CLEANUP(freep) char *dir =
        xasprintf("%s/" DATA_MEMBER, admin_setting(&s->settings, "data-dir"));
    struct db_id own;

    if (s->settings.is_managed || !s->settings.is_member || s->socket != NULL ||
        !s->cluster.has_quorum || s->cluster.conflict_count > 0 || db_id_read(dir, &own) < 0 ||
        own.cluster_id != s->cluster.history.cluster_id ||
        datadir_has(admin_setting(&s->settings, "data-dir"), DATA_MEMBER "/" DATA_FORKED))
        return false;
    FOR_EACH(m, s->cluster.members, s->cluster.member_count)
        if (m->id == 0 || m->id == own.member_id)
            return false;
    return true;
}

static void check_placement(struct host_survey *s)
{
    CLEANUP(placement_fini) struct placement placement = placement_find(&s->settings);

    if (placement.kind != TRUST_AT_HOME)
        host_survey_fail(s, placement.text, placement.advice);
}

static void ask(struct host_survey *s, int64_t timeout_ms)
{
    const struct admin_settings *settings = &s->settings;
    const char *trust_dir = admin_setting(settings, "cluster-trust-dir");
    CLEANUP(freep) struct job *registry = NULL, *backups = NULL;
    json_auto_t *overview = NULL;
    char name[HOST_NAME_MAX + 1] = "";
    struct timespec deadline;

    (void)gethostname(name, sizeof(name) - 1);
    s->name = pool_printf(&s->cluster.pool, "%s",
                          settings->is_member || admin_setting_is_given(settings, "name")
                              ? admin_setting(settings, "name")
                              : name);
    (void)plan(s, settings, trust_dir, timeout_ms);
    if (settings->is_managed)
        s->cluster.pin = read_pin(settings);
    clock_gettime(CLOCK_REALTIME, &deadline);
    deadline.tv_sec += (deadline.tv_nsec + timeout_ms * NS_PER_MS) / NS_PER_S;
    deadline.tv_nsec = (deadline.tv_nsec + timeout_ms * NS_PER_MS) % NS_PER_S;
    /* A host without the CA asks the members one by one, and two of five may be gone. */
    if (settings->is_managed)
        registry = job_start(read_registry, trust_dir, timeout_ms / 3 + 1);
    backups = job_start(read_backups, admin_setting(settings, "backup-record"), 0);
    survey_run(&s->cluster, &s->args);
    backups = job_finish(backups, &deadline);
    merge_backup(s, backups);
    registry = job_finish(registry, &deadline);
    overview = registry != NULL ? registry->overview : NULL;
    s->overview = overview_decode(&s->cluster.pool, overview);
    if (settings->is_managed && overview == NULL)
        s->trust_error =
            pool_printf(&s->cluster.pool, "%s",
                        registry != NULL ? registry->error.text : "no response in time");
    status_add_certificates(s);
    if (settings->is_managed)
        check_placement(s);
    if (is_unlisted(s)) {
        s->is_removed = true;
        host_survey_fail(
            s, "this host's member was removed from the cluster",
            host_or_pod(
                s->cluster.has_auto_membership
                    ? "If initial-cluster lists it, start it, and it joins again by itself."
                    : "Run `conclave leave`, with --keep-proxy if applications use this host's "
                      "proxy. To return, see docs/deployments.md#add-a-member-by-hand.",
                "It joins again by itself if the Helm value replicas includes it. See " POD_LOGS
                "."));
    }
}

static int fail_without_config(void)
{
    struct trust_host host;
    struct trust_error e;
    const char *adoption = adoption_unfinished();

    if (adoption != NULL)
        return admin_fail_usage("%s", adoption);
    if (trust_host_read(admin_path(ADMIN_TRUST_DIR), &host, &e) < 0 || host.is_removed)
        return admin_fail_usage("this host is not part of a cluster: there is no %s",
                                admin_path(ADMIN_CONFIG));
    if (placement_require_home() < 0)
        return admin_fail_usage("%s is missing too", admin_path(ADMIN_CONFIG));
    return admin_fail_usage(
        "this host is the %s %s of the cluster %s, but %s is missing. To write it "
        "again, run `conclave join`, with this host's --proxy, --standby or --data-dir, if any",
        trust_role_name(host.role), host.name, host.cluster, admin_path(ADMIN_CONFIG));
}

static bool is_forbidden(const char *path)
{
    return *path != '\0' && access(path, R_OK) != 0 && errno == EACCES;
}

/* Such a user has learned nothing about the cluster, so the status is none of the verdicts. */
static int fail_without_permission(const char *path)
{
    admin_fail("this user may not read %s; run the command as root", path);
    return EXIT_NO_PERMISSION;
}

/* The member keeps running with the file that it has started with. */
static int load_settings(struct host_survey *s)
{
    CLEANUP(freep) char *why = NULL;

    if (admin_settings_try(NULL, &s->settings, &why) == 0)
        return 0;
    if (!admin_settings_at_start(&s->settings) && access(admin_path(ADMIN_SOCKET), W_OK) != 0)
        return admin_fail_usage("%s", why);
    s->config_error = pool_printf(&s->cluster.pool, "%.*s", (int)strcspn(why, "\n"), why);
    return 0;
}

int host_survey_run(struct host_survey *s, const struct ctl_args *args)
{
    int64_t timeout_ms = ctl_args_int(args, "timeout") / NS_PER_MS;
    const char *key;

    if (timeout_ms < 1 || timeout_ms > TIMEOUT_MS_MAX)
        return admin_fail_usage("--timeout must be between 1ms and 10m");
    if (is_forbidden(admin_path(ADMIN_CONFIG)))
        return fail_without_permission(admin_path(ADMIN_CONFIG));
    if (!admin_config_exists())
        return fail_without_config();
    if (load_settings(s) < 0)
        return -1;
    key = probe_tls(&s->settings, PORT_CLIENT).key;
    if (is_forbidden(key))
        return fail_without_permission(key);
    ask(s, timeout_ms);
    return 0;
}

int host_survey_within(struct host_survey *s, int64_t timeout_ms)
{
    CLEANUP(freep) char *why = NULL;

    /* The exit status is 2, because 1 would mean a mere warning. */
    if (!admin_config_exists())
        return fail_without_config();
    if (admin_settings_try(NULL, &s->settings, &why) < 0)
        return admin_fail_usage("%s", why);
    ask(s, timeout_ms);
    return 0;
}

void host_survey_fini(struct host_survey *s)
{
    admin_settings_fini(&s->settings);
    survey_fini(&s->cluster);
}
