/*
 * See status_survey.h. The registry and the backup directory are read on threads of their own, beside
 * the survey, because a host that does not respond or a network file system must not delay it.
 */
#include "admin/status/status_survey.h"

#include <limits.h>
#include <openssl/crypto.h>
#include <pthread.h>
#include <stdlib.h>
#include <time.h>
#include <unistd.h>
#include "admin/adopt/record.h"
#include "admin/cli/output.h"
#include "admin/status/status_backup.h"
#include "admin/status/status_certificates.h"
#include "admin/host/system.h"
#include "lib/survey/survey_run.h"
#include "lib/trust/fields.h"
#include "lib/trust/host.h"
#include "lib/datadir/member_files.h"
#include "lib/util/url.h"
#include "lib/util/xmalloc.h"

enum { NS_PER_MS = 1000000, NS_PER_S = 1000000000, TIMEOUT_MS_MAX = 600000 };

/* ---- access ---- */

static bool is_set(const struct admin_settings *s, const char *name)
{
    return *admin_setting(s, name) != '\0' && strcmp(admin_setting(s, name), "false") != 0;
}

static struct ctl_secure peer_tls(const struct admin_settings *s)
{
    bool has_dialling_cert = is_set(s, "peer-client-cert-file");

    if (is_set(s, "peer-auto-tls"))
        return (struct ctl_secure){.cert = "", .key = "", .cacert = "", .skip_verify = true};
    return (struct ctl_secure){
        .cert = admin_setting(s, has_dialling_cert ? "peer-client-cert-file" : "peer-cert-file"),
        .key = admin_setting(s, has_dialling_cert ? "peer-client-key-file" : "peer-key-file"),
        .cacert = admin_setting(s, "peer-trusted-ca-file"),
        .skip_verify = is_set(s, "cluster-securing"),
    };
}

static void override(const char **file, const char *variable)
{
    const char *value = getenv(variable);

    if (value != NULL && *value != '\0')
        *file = value;
}

/* As this host's proxy chooses. The settings may lack what a client needs, so conclavectl's variables
 * count too. */
static struct ctl_secure client_tls(const struct admin_settings *s)
{
    struct ctl_secure tls = peer_tls(s);
    const char *ca = admin_setting(s, "trusted-ca-file");

    if (is_set(s, "cert-file") && !is_set(s, "auto-tls") &&
        (*tls.cert == '\0' || (*ca != '\0' && strcmp(ca, tls.cacert) != 0))) {
        tls.cert = admin_setting(s, "cert-file");
        tls.key = admin_setting(s, "key-file");
    }
    if (*ca != '\0')
        tls.cacert = ca;
    tls.skip_verify = is_set(s, "auto-tls") || is_set(s, "proxy-insecure-skip-tls-verify");
    if (!s->is_managed) {
        override(&tls.cacert, "ETCDCTL_CACERT");
        override(&tls.cert, "ETCDCTL_CERT");
        override(&tls.key, "ETCDCTL_KEY");
    }
    return tls;
}

const char *host_socket_path(const struct admin_settings *settings)
{
    const char *path = admin_setting(settings, "admin-socket");

    return *path != '\0' ? path : admin_path(ADMIN_SOCKET);
}

/* Appends the items of a comma list, without any "NAME=" before them. */
static void add_urls(json_t *urls, const char *list)
{
    CLEANUP(url_list_fini) struct url_list items = {0};

    url_list_split(bytes_str(list), &items);
    for (size_t i = 0; i < items.count; i++) {
        const char *equals = strchr(items.items[i], '=');

        json_array_append_new(urls, json_string(equals != NULL ? equals + 1 : items.items[i]));
    }
}

static void list_client_urls(struct host_survey *s)
{
    const struct admin_settings *settings = &s->settings;
    bool is_proxy = strcmp(admin_setting(settings, "proxy"), "off") != 0;
    size_t proxy_at;

    s->urls = json_array();
    if (settings->is_member && access(host_socket_path(settings), W_OK) == 0) {
        s->socket = xasprintf("unix://%s", host_socket_path(settings));
        json_array_append_new(s->urls, json_string(s->socket));
    } else if (settings->is_member && !is_proxy) {
        add_urls(s->urls, admin_setting(settings, "advertise-client-urls"));
    }
    proxy_at = json_array_size(s->urls);
    if (settings->has_local_proxy)
        add_urls(s->urls, admin_setting(settings, "cluster-proxy"));
    else if (is_proxy && s->socket == NULL)
        add_urls(s->urls, admin_setting(settings, "listen-client-urls"));
    s->proxy_url = json_string_value(json_array_get(s->urls, proxy_at));
    add_urls(s->urls, admin_setting(settings, "proxy-endpoints"));
}

static json_t *list_peer_urls(const struct admin_settings *s)
{
    json_auto_t *hosts =
        s->is_managed ? trust_host_members(admin_setting(s, "cluster-trust-dir")) : NULL;
    unsigned int port = (unsigned int)strtoul(admin_setting(s, "cluster-peer-port"), NULL, 10);
    json_t *urls = json_array();

    if (admin_setting_is_given(s, "initial-cluster") || is_set(s, "cluster-members"))
        add_urls(urls, admin_setting(s, "initial-cluster"));
    for (void *it = json_object_iter(hosts); it != NULL; it = json_object_iter_next(hosts, it)) {
        CLEANUP(freep) char *url = trust_url(field_text(hosts, json_object_iter_key(it)), port);

        json_array_append_new(urls, json_string(url));
    }
    return urls;
}

/* ---- beside the survey ---- */

struct errand {
    pthread_t thread;
    bool is_started;
};

/* `run` takes `input`, and returns a JSON value or NULL. */
static struct errand errand_start(void *(*run)(void *input), json_t *input)
{
    struct errand e;

    e.is_started = pthread_create(&e.thread, NULL, run, input) == 0;
    if (!e.is_started)
        json_decref(input);
    return e;
}

static json_t *errand_finish(const struct errand *e, const struct timespec *deadline)
{
    void *result = NULL;

    if (e->is_started && pthread_timedjoin_np(e->thread, &result, deadline) != 0)
        pthread_detach(e->thread);
    return result;
}

static void *read_registry(void *arg)
{
    json_auto_t *input = arg;
    json_t *overview = NULL;
    struct trust_error e;

    if (trust_request(field_text(input, "dir"), "overview", NULL, field_number(input, "timeout_ms"),
                      &overview, &e) == 0)
        return overview;
    json_decref(overview);
    return json_pack("{ss}", "error", e.text);
}

static void *read_backups(void *arg)
{
    json_auto_t *input = arg;
    CLEANUP(freep) char *id = status_backup_cluster(field_text(input, "record"));
    int64_t time = status_newest_backup(field_text(input, "record"),
                                        field_text(input, "environment"), field_text(input, "dir"));

    return json_pack("{sI ss*}", "time", (json_int_t)time, "cluster_id", id);
}

/* The files of this host are better evidence than its member's record, unless they are of a former cluster. */
static void merge_backup(struct host_survey *s, const json_t *newest)
{
    const json_t *members = json_object_get(s->result, "members");

    if (newest == NULL || (*field_text(newest, "cluster_id") != '\0' &&
                           *field_text(s->result, "cluster_id") != '\0' &&
                           !field_is(newest, "cluster_id", field_text(s->result, "cluster_id"))))
        return;
    for (size_t i = 0; i < json_array_size(members) && s->settings.is_member; i++)
        if (field_is(json_array_get(members, i), "name", field_text(s->result, "host")))
            json_object_del(json_array_get(members, i), "last_backup");
    survey_choose_backup(s->result, field_text(s->result, "host"), field_number(newest, "time"));
}

static void name_host(struct host_survey *s)
{
    const struct admin_settings *settings = &s->settings;
    char name[HOST_NAME_MAX + 1] = "";
    bool has_name = settings->is_member || admin_setting_is_given(settings, "name");

    (void)gethostname(name, sizeof(name) - 1);
    json_object_set_new(s->result, "host",
                        json_string(has_name ? admin_setting(settings, "name") : name));
    json_object_set_new(s->result, "managed", json_boolean(settings->is_managed));
    if (is_set(settings, "cluster-name"))
        json_object_set_new(s->result, "cluster_name",
                            json_string(admin_setting(settings, "cluster-name")));
}

/* Without managed certificates, the only evidence is that a working cluster with the ID in this
 * host's data does not list the member of that data. */
static bool is_unlisted(const struct host_survey *s)
{
    CLEANUP(freep) char *dir =
        xasprintf("%s/" DATA_MEMBER, admin_setting(&s->settings, "data-dir"));
    const json_t *members = json_object_get(s->result, "members");
    struct db_id own;

    if (s->settings.is_managed || !s->settings.is_member || s->socket != NULL ||
        !field_flag(s->result, "quorum") ||
        json_array_size(json_object_get(s->result, "conflicts")) > 0 || db_id_read(dir, &own) < 0 ||
        own.cluster_id != strtoull(field_text(s->result, "cluster_id"), NULL, 16))
        return false;
    for (size_t i = 0; i < json_array_size(members); i++) {
        uint64_t id = strtoull(field_text(json_array_get(members, i), "id"), NULL, 16);

        if (id == 0 || id == own.member_id)
            return false;
    }
    return true;
}

static void note_removal(json_t *result)
{
    json_object_set_new(result, "removed", json_true());
    json_object_set_new(
        result, "host_failure",
        json_pack("{ss ss}", "text", "this host's member was removed from the cluster", "advice",
                  "Run `conclave leave`, with --keep-proxy if applications use this host's proxy. "
                  "To return, see docs/membership.md."));
}

static void ask(struct host_survey *s, int64_t timeout_ms)
{
    const struct admin_settings *settings = &s->settings;
    json_auto_t *newest = NULL, *overview = NULL;
    struct errand registry = {0}, backups;
    struct timespec deadline;

    json_object_seed(0);                               /* before there are threads */
    OPENSSL_init_crypto(OPENSSL_INIT_NO_ATEXIT, NULL); /* One may still run at the exit. */
    clock_gettime(CLOCK_REALTIME, &deadline);
    deadline.tv_sec += (deadline.tv_nsec + timeout_ms * NS_PER_MS) / NS_PER_S;
    deadline.tv_nsec = (deadline.tv_nsec + timeout_ms * NS_PER_MS) % NS_PER_S;
    /* A host without the CA asks the members in turn, and two of five may be gone. */
    if (settings->is_managed)
        registry = errand_start(
            read_registry, json_pack("{ss sI}", "dir", admin_setting(settings, "cluster-trust-dir"),
                                     "timeout_ms", (json_int_t)(timeout_ms / 3 + 1)));
    backups = errand_start(
        read_backups, json_pack("{ss ss ss}", "record", admin_setting(settings, "backup-record"),
                                "environment", admin_path("/etc/conclave/backup.env"), "dir",
                                admin_path("/var/lib/conclave-backup")));
    s->result = survey_run(&(struct survey_args){.client_urls = s->urls,
                                                 .peer_urls = s->peer_urls,
                                                 .client_tls = s->client_tls,
                                                 .peer_tls = peer_tls(settings),
                                                 .timeout_ms = (uint64_t)timeout_ms});
    name_host(s);
    newest = errand_finish(&backups, &deadline);
    merge_backup(s, newest);
    overview = errand_finish(&registry, &deadline);
    status_add_certificates(s->result, settings, overview);
    if (is_unlisted(s))
        note_removal(s->result);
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
    return admin_fail_usage(
        "this host is the %s %s of the cluster %s, but %s is missing. To write it "
        "again, run `conclave join TOKEN`, with this host's --proxy, --standby or --data-dir, if any",
        trust_role_name(host.role), host.name, host.cluster, admin_path(ADMIN_CONFIG));
}

int host_survey_run(struct host_survey *s, const struct ctl_args *args)
{
    int64_t timeout_ms = ctl_args_int(args, "timeout") / NS_PER_MS;

    if (timeout_ms < 1 || timeout_ms > TIMEOUT_MS_MAX)
        return admin_fail_usage("--timeout must be between 1ms and 10m");
    return host_survey_within(s, timeout_ms);
}

int host_survey_within(struct host_survey *s, int64_t timeout_ms)
{
    CLEANUP(freep) char *why = NULL;

    /* The exit status is 2, because 1 would mean a mere warning. */
    if (!admin_config_exists())
        return fail_without_config();
    if (admin_settings_try(NULL, &s->settings, &why) < 0)
        return admin_fail_usage("%s", why);
    s->client_tls = client_tls(&s->settings);
    list_client_urls(s);
    s->peer_urls = list_peer_urls(&s->settings);
    ask(s, timeout_ms);
    return 0;
}

void host_survey_fini(struct host_survey *s)
{
    admin_settings_fini(&s->settings);
    free(s->socket);
    json_decref(s->urls);
    json_decref(s->peer_urls);
    json_decref(s->result);
}
