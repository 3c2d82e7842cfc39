/*
 * `conclave doctor`: becomes `conclavectl doctor` with this host's access. It hands over its survey,
 * with the findings that need this host's files, so that there is one report and one verdict.
 */
#include <errno.h>
#include <stdlib.h>
#include <sys/mman.h>
#include <unistd.h>
#include "admin/cli/admin.h"
#include "admin/adopt/return.h"
#include "admin/status/doctor_config.h"
#include "admin/status/doctor_host.h"
#include "admin/cli/output.h"
#include "admin/status/status_problems.h"
#include "admin/host/system.h"
#include "lib/survey/doctor_flags.h"
#include "lib/trust/fields.h"
#include "lib/util/tcp.h"
#include "lib/util/xmalloc.h"

enum { WORDS_MAX = 24 };

struct words {
    char *items[WORDS_MAX];
    size_t count;
};

static void words_fini(struct words *w)
{
    while (w->count > 0)
        free(w->items[--w->count]);
}

static void add_flag(struct words *w, const char *name, const char *value)
{
    if (*value != '\0')
        w->items[w->count++] = xasprintf("--%s=%s", name, value);
}

/* ---- this host's findings ---- */

static void add_finding(json_t *findings, const char *check, const char *status, const char *text)
{
    json_array_append_new(findings,
                          json_pack("{ss ss ss}", "check", check, "status", status, "text", text));
}

/* Takes `texts`, and returns their number. */
static size_t add_warnings(json_t *findings, const char *check, json_t *texts)
{
    json_auto_t *owned = texts;

    for (size_t i = 0; i < json_array_size(owned); i++)
        add_finding(findings, check, "warning", json_string_value(json_array_get(owned, i)));
    return json_array_size(owned);
}

static void find_in_config(const struct host_survey *s, json_t *findings)
{
    bool has_list = json_array_size(json_object_get(s->result, "members")) > 0;
    size_t count = add_warnings(findings, "config", doctor_check_file(&s->settings));

    if (has_list)
        count += add_warnings(findings, "config", doctor_compare_config(s));
    if (count == 0 && has_list)
        add_finding(findings, "config", "ok", "this host's file agrees with the cluster");
    else if (count == 0)
        add_finding(findings, "config", "skipped", "there is no member list to compare it with");
    add_warnings(findings, "restart", doctor_check_restart(&s->settings));
}

static void find_in_commands(const struct host_survey *s, json_t *findings)
{
    CLEANUP(freep) char *outage = return_describe_outage(host_socket_path(&s->settings));

    if (outage != NULL)
        add_finding(findings, "way-back", "failed", outage);
    else
        add_warnings(findings, "unfinished", doctor_check_unfinished(&s->settings));
}

static void find_in_proxy(const struct host_survey *s, json_t *findings)
{
    CLEANUP(freep) char *problem = status_proxy_problem(s);
    const char *urls = s->settings.has_local_proxy ? "cluster-proxy" : "listen-client-urls";
    CLEANUP(freep) char *list = xstrdup(admin_setting(&s->settings, urls));
    bool verifies = *admin_setting(&s->settings, "trusted-ca-file") != '\0';

    if (s->proxy_url == NULL)
        return;
    add_finding(findings, "proxy", problem != NULL ? "warning" : "ok",
                problem != NULL ? problem : "this host's proxy responds");
    if (!json_is_false(json_object_get(s->result, "auth_enabled")))
        return;
    for (char *rest = list, *url; (url = strsep(&rest, ",")) != NULL;) {
        CLEANUP(freep) char *text = xasprintf(
            "anybody who reaches this host's proxy at %s can read and change the data", url);

        if (tcp_url_is_reachable(url) &&
            !(verifies && strncmp(url, "https:", strlen("https:")) == 0))
            add_finding(findings, "open", "warning", text);
    }
}

static void find_in_trust(const struct host_survey *s, json_t *findings)
{
    const char *error = field_text(s->result, "trust_error");
    CLEANUP(freep) char *rotation = status_rotation(s->result);
    CLEANUP(freep) char *state = NULL;

    if (rotation != NULL)
        add_finding(findings, "ca-rotation", "warning", rotation);
    if (!s->settings.is_managed)
        return;
    state = admin_unit_property(UNIT_TRUST, "ActiveState");
    if (*error == '\0')
        error = field_text(s->result, "renewal_error");
    if (strcmp(state, "active") != 0) /* One that keeps crashing is "activating". */
        add_finding(findings, "renewal", "warning",
                    UNIT_TRUST " does not run, so this host's certificate is not renewed");
    add_finding(findings, "renewal", *error != '\0' ? "warning" : "ok",
                *error != '\0' ? error : "the cluster's CA responds");
}

static void find_in_hosts(const json_t *result, json_t *findings)
{
    const json_t *hosts = json_object_get(result, "hosts");

    if (json_array_size(json_object_get(result, "members")) == 0)
        return;
    for (size_t i = 0; i < json_array_size(hosts); i++) {
        const json_t *host = json_array_get(hosts, i);
        CLEANUP(freep) char *absent = xasprintf(
            "the standby %s does not offer itself to the members", field_text(host, "name"));
        CLEANUP(freep) char *former = xasprintf(
            "%s is no longer a member, but still has the CA key", field_text(host, "name"));

        if (field_flag(host, "keeper") && !status_is_member(result, host))
            add_finding(findings, "hosts", "warning", former);
        else if (status_is_absent_standby(result, host))
            add_finding(findings, "hosts", "warning", absent);
    }
}

/* ---- conclavectl ---- */

/* Members that do not respond are left out, because the doctor would wait for each in turn. */
static char *list_endpoints(const struct host_survey *s)
{
    const json_t *members = json_object_get(s->result, "members");
    struct buf list = BUF_INIT;

    buf_appendf(&list, "%s", s->socket != NULL ? s->socket : "");
    for (size_t i = 0; i < json_array_size(members); i++) {
        const json_t *m = json_array_get(members, i);
        const char *url = json_string_value(json_array_get(json_object_get(m, "client_urls"), 0));

        if (url != NULL && field_is(m, "state", "up") && !field_is(m, "role", "learner") &&
            *field_text(m, "error") == '\0')
            buf_appendf(&list, "%s%s", list.len > 0 ? "," : "", url);
    }
    if (list.len == 0 && json_array_size(s->urls) > 0)
        buf_appendf(&list, "%s", json_string_value(json_array_get(s->urls, 0)));
    buf_append_u8(&list, '\0');
    return (char *)list.data;
}

static int add_host_flags(struct words *w, const struct ctl_args *args)
{
    CLEANUP(host_survey_fini) struct host_survey s = {0};
    CLEANUP(freep) char *endpoints = NULL;
    json_t *findings;
    int fd;

    if (host_survey_run(&s, args) < 0)
        return -1;
    findings = json_array();
    json_object_set_new(s.result, "findings", findings);
    find_in_config(&s, findings);
    find_in_commands(&s, findings);
    find_in_proxy(&s, findings);
    find_in_trust(&s, findings);
    find_in_hosts(s.result, findings);
    fd = memfd_create("survey", 0); /* conclavectl inherits it */
    if (fd < 0 || json_dumpfd(s.result, fd, JSON_COMPACT) < 0 || lseek(fd, 0, SEEK_SET) < 0)
        return admin_fail("cannot pass on the survey: %s", strerror(errno));
    w->items[w->count++] = xasprintf("--survey-fd=%d", fd);
    if (json_object_get(s.result, "host_failure") != NULL)
        return 0; /* conclavectl reports only that, and must not load the files. */
    endpoints = list_endpoints(&s);
    add_flag(w, "endpoints", endpoints);
    add_flag(w, "cacert", s.client_tls.cacert);
    add_flag(w, "cert", s.client_tls.cert);
    add_flag(w, "key", s.client_tls.key);
    add_flag(w, "insecure-skip-tls-verify", s.client_tls.skip_verify ? "true" : "");
    return 0;
}

/* conclavectl refuses a flag beside its variable, and a user would replace root. */
static void drop_client_variables(void)
{
    for (size_t i = 0; environ[i] != NULL;) {
        CLEANUP(freep) char *name = xstrndup(environ[i], strcspn(environ[i], "="));

        if (strncmp(name, "ETCDCTL_", strlen("ETCDCTL_")) != 0 || getenv(name) == NULL ||
            unsetenv(name) < 0)
            i++;
    }
}

static int run_doctor(const struct ctl_args *args)
{
    static const char *const passed[] = {"dir",      "hot-rate", "max-backup-age",
                                         "max-sync", "sample",   "write-out"};
    CLEANUP(words_fini) struct words w = {.items = {xstrdup("conclavectl"), xstrdup("doctor")},
                                          .count = 2};

    if (ctl_args_bool(args, "local"))
        add_flag(&w, "local", "true");
    else if (add_host_flags(&w, args) < 0)
        return -1;
    for (size_t i = 0; i < ARRAY_LEN(passed); i++)
        if (ctl_args_given(args, passed[i]))
            add_flag(&w, passed[i], ctl_args_flag(args, passed[i])->text);
    add_flag(&w, "command-timeout", ctl_args_flag(args, "timeout")->text);
    drop_client_variables();
    execv(admin_program("conclavectl"), w.items);
    return admin_fail_path(admin_program("conclavectl"), errno);
}

static const struct ctl_flag flags[] = {DOCTOR_FLAGS, HOST_SURVEY_FLAG("3s"), {0}};

const struct admin_command admin_doctor = {
    .cli = {.use = "doctor",
            .summary = "Check the cluster and this host, and give advice",
            .description =
                "The exit status is 0 if all is well, 1 for warnings and 2 for failures.",
            .flags = flags},
    .run = run_doctor,
};
