#include "admin/adopt/plan.h"

#include <errno.h>
#include <inttypes.h>
#include <pwd.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>
#include "admin/host/service_access.h"
#include "admin/adopt/data.h"
#include "admin/adopt/kill.h"
#include "admin/adopt/members.h"
#include "admin/adopt/record.h"
#include "admin/adopt/unit.h"
#include "admin/host/config.h"
#include "admin/cli/output.h"
#include "admin/host/system.h"
#include "admin/host/yaml_edit.h"
#include "lib/conf/conf.h"
#include "lib/conf/settings_table.h"
#include "lib/datadir/layout.h"
#include "lib/etcd/closed_settings.h"
#include "lib/settings/closed_tls.h"
#include "lib/settings/misplaced.h"
#include "lib/settings/settings.h"
#include "lib/util/text/mask.h"
#include "lib/util/fs/same_file.h"
#include "lib/util/text/text.h"
#include "lib/util/net/url.h"
#include "lib/util/xmalloc.h"

#define LOG_DIR "/var/log/conclave"

enum { PORT_UNPRIVILEGED_MIN = 1024 };

struct planner {
    struct adoption *adoption;
    struct etcd_unit unit;
    struct admin_settings settings;
    struct buf config, service; /* `service` has lines for the drop-in's [Service] section. */
};

static void planner_fini(struct planner *p)
{
    etcd_unit_fini(&p->unit);
    admin_settings_fini(&p->settings);
    buf_fini(&p->config);
    buf_fini(&p->service);
}

static const char *setting(const struct planner *p, const char *name)
{
    return admin_setting(&p->settings, name);
}

static char *text_of(const struct buf *b)
{
    return b->len > 0 ? xstrndup((const char *)b->data, b->len) : xstrdup("");
}

static char *absolute(const struct planner *p, const char *path)
{
    if (*path == '/')
        return xstrdup(path);
    return xasprintf("%s/%s", strcmp(p->unit.dir, "/") != 0 ? p->unit.dir : "", path);
}

/* ---- etcd's settings ---- */

/* The supervisor would print its whole usage after such an error. */
static int check_flags(const struct etcd_unit *u, const char **argv)
{
    CLEANUP(settings_error_fini) struct settings_error error = {0};
    CLEANUP(setting_layer_fini) struct setting_layer layer = {0};
    enum settings_action action;
    int argc = 0;

    while (argv[argc] != NULL)
        argc++;
    setting_layer_init(&layer);
    if (settings_read_flags(&layer, argc, (char *const *)argv, &action, &error) < 0)
        return admin_fail("Conclave does not accept the settings of %s: %s", u->name, error.text);
    return 0;
}

/* Runs the supervisor with `action` on etcd's settings. It gets only what etcd honors: no flag beside a
 * configuration file, and none of the variables that mean something to Conclave alone. */
static int run_supervisor(const struct etcd_unit *u, const char *action, struct buf *out,
                          struct buf *err)
{
    const char *file = etcd_unit_config_file(u), *word = words_next(&u->argv, NULL);
    CLEANUP(freep) const char **argv = xcalloc(u->argv.len + 5, sizeof(*argv));
    CLEANUP(freep) const char **env = xcalloc(u->env.len + 1, sizeof(*env));
    size_t argc = 0, env_count = 0;

    argv[argc++] = admin_program("conclave");
    argv[argc++] = action;
    while (word != NULL && (word = words_next(&u->argv, word)) != NULL)
        argv[argc++] = word;
    if (argc > 2 && (strcmp(argv[2], "grpc-proxy") == 0 || strcmp(argv[2], "gateway") == 0))
        return admin_fail("%s runs etcd's %s, which is not a member and has no data", u->name,
                          argv[2]);
    if (*file != '\0' && !u->runs_conclave) {
        argv[2] = "--config-file";
        argv[3] = file;
        argv[4] = NULL;
    }
    while ((word = words_next(&u->env, word)) != NULL)
        if (starts_with(word, "ETCD_") ||
            (u->runs_conclave &&
             (starts_with(word, "CONCLAVE_") || starts_with(word, "STATE_DIRECTORY="))))
            env[env_count++] = word;
    if (check_flags(u, argv) < 0)
        return -1;
    if (admin_run(&(struct admin_run){
            .argv = argv, .env = env, .dir = u->dir, .out = out, .err = err}) != 0)
        return admin_fail("Conclave does not accept the settings of %s: %s", u->name,
                          (const char *)err->data);
    return 0;
}

/* JSON cannot hold other text, and the setting would count as empty. */
static int check_utf8(const struct planner *p)
{
    for (size_t i = 0; i < setting_count; i++) {
        const char *name = setting_defs[i].name;

        if (admin_setting_is_given(&p->settings, name) &&
            pairs_find(&p->settings.values, name) == NULL)
            return admin_fail("the setting %s of %s is not valid UTF-8", name, p->unit.name);
    }
    return 0;
}

static int load_settings(struct planner *p)
{
    CLEANUP(buf_fini) struct buf out = BUF_INIT;
    CLEANUP(buf_fini) struct buf err = BUF_INIT;

    if (run_supervisor(&p->unit, "--print-config", &out, &err) < 0)
        return -1;
    return admin_settings_parse((const char *)out.data, &p->settings)
               ? check_utf8(p)
               : admin_fail("%s does not run a server", p->unit.name);
}

/* Loads the certificates as a start would, and shows where Conclave reads a setting differently. */
static int check_settings(const struct planner *p)
{
    CLEANUP(buf_fini) struct buf out = BUF_INIT;
    CLEANUP(buf_fini) struct buf err = BUF_INIT;

    if (run_supervisor(&p->unit, "--check-config", &out, &err) < 0)
        return -1;
    if (err.len > 0)
        admin_progress("%s", (const char *)err.data);
    return 0;
}

static char *wal_dir_of(const struct planner *p, const char *data_dir)
{
    const char *given = setting(p, "wal-dir");

    return *given != '\0' ? absolute(p, given) : xasprintf("%s/" DATA_MEMBER_WAL, data_dir);
}

int adopt_read_settings(const char *unit, struct admin_settings *ret, char **ret_data_dir,
                        char **ret_wal_dir)
{
    CLEANUP(planner_fini) struct planner p = {0};

    if (etcd_unit_read(unit, &p.unit) < 0 || load_settings(&p) < 0 || check_settings(&p) < 0)
        return -1;
    *ret_data_dir = absolute(&p, setting(&p, "data-dir"));
    *ret_wal_dir = wal_dir_of(&p, *ret_data_dir);
    *ret = p.settings;
    p.settings = (struct admin_settings){0};
    return 0;
}

static int check_listeners(const struct planner *p, const char *name)
{
    CLEANUP(url_list_fini) struct url_list urls = {0};

    url_list_split(bytes_str(setting(p, name)), &urls);
    for (size_t i = 0; i < urls.count; i++) {
        CLEANUP(url_fini) struct url u = {0};
        CLEANUP(freep) char *why = NULL;
        long port;

        if (url_parse(bytes_str(urls.items[i]), &u, &why) < 0)
            return admin_fail("%s: %s", name, why);
        port = strtol(u.port, NULL, 10);
        if (starts_with(u.scheme, "unix"))
            return admin_fail("%s has the unix socket %s, which " UNIT_MEMBER " cannot offer at "
                              "the same path: move its clients to a TCP address first",
                              name, u.text);
        if (port > 0 && port < PORT_UNPRIVILEGED_MIN)
            return admin_fail("%s has %s, and " UNIT_MEMBER " cannot listen on a port below %d",
                              name, u.text, PORT_UNPRIVILEGED_MIN);
    }
    return 0;
}

static int check_member(const struct planner *p)
{
    static const char *const listeners[] = {"listen-client-urls", "listen-client-http-urls",
                                            "listen-peer-urls", "listen-metrics-urls"};
    const struct adoption *a = p->adoption;
    CLEANUP(freep) char *member = xasprintf("%s/" DATA_MEMBER, a->old_data_dir);
    CLEANUP(freep) char *keyspace = xasprintf("%s/" DATA_DB, member);
    CLEANUP(freep) char *proxy = xasprintf("%s/" DATA_PROXY, a->old_data_dir);
    CLEANUP(freep) char *seen = xasprintf("/proc/%d/root%s", p->unit.pid, a->old_data_dir);

    /* As in etcd, a member's data counts for more than the setting. */
    if (access(proxy, F_OK) == 0 ||
        (access(member, F_OK) < 0 && strcmp(setting(p, "proxy"), "off") != 0))
        return admin_fail("%s is a proxy, which is not a member and has no data", a->unit);
    if (p->unit.pid != 0 && access(seen, F_OK) == 0 && !paths_are_same_file(seen, a->old_data_dir))
        return admin_fail("%s has its own view of %s; an etcd in a container cannot be adopted",
                          a->unit, a->old_data_dir);
    if (!p->unit.runs_conclave && access(keyspace, F_OK) == 0)
        return admin_fail("%s runs etcd, but its directory also has a keyspace of Conclave: if "
                          "etcd's data is the current one, move %s aside",
                          a->unit, keyspace);
    for (size_t i = 0; i < ARRAY_LEN(listeners); i++)
        if (check_listeners(p, listeners[i]) < 0)
            return -1;
    return 0;
}

static int check_unit(const char *name)
{
    CLEANUP(freep) char *unit = admin_unit_property(name, "Id");
    CLEANUP(freep) char *block = etcd_unit_block_path(unit);
    CLEANUP(freep) char *network = admin_unit_property(unit, "NetworkNamespacePath");
    CLEANUP(freep) char *is_private = admin_unit_property(unit, "PrivateNetwork");

    if (etcd_unit_is_blocked(unit))
        return admin_fail("%s was adopted before, so its data lacks all writes since then; to "
                          "adopt that data anyway, move %s aside",
                          unit, block);
    if (*network != '\0' || strcmp(is_private, "yes") == 0)
        return admin_fail("%s has a network namespace of its own, and cannot be adopted", unit);
    return 0;
}

/* With etcd's log, this member would vote without what it has acknowledged under Conclave. A host
 * that does not show an etcd may have missed the rollback, and return with that Conclave's log. */
static int check_not_undone_alone(const struct adoption *a)
{
    CLEANUP(adopt_members_fini) struct adopt_members members = {0};
    CLEANUP(adopt_members_fini) struct adopt_members running = {0};
    CLEANUP(freep) char *names = NULL;

    if (access(admin_path(ADOPT_UNDONE), F_OK) < 0)
        return 0;
    members = adopt_members_in(a, MEMBER_RUNS_CONCLAVE | MEMBER_RUNS_UNKNOWN | MEMBER_STOPPED |
                                      MEMBER_UNREACHABLE);
    for (size_t i = 0; i < members.count; i++) {
        const struct adopt_member *m = &members.items[i];

        if (strcmp(m->peer_url, a->peer_url) != 0)
            adopt_members_add(&running, m->name, m->peer_url, m->state);
    }
    if (running.count == 0)
        return 0;
    names = adopt_members_describe(&running);
    return admin_fail(
        "this host went back to etcd, and its old log could make the cluster of %s "
        "lose writes. Replace this member (docs/migration.md, \"Going back\"), or "
        "go back there too with `conclave adopt --undo --discard-writes`. Only if all members did go "
        "back, start their etcd or move %s aside",
        names, admin_path(ADOPT_UNDONE));
}

/* ---- files that the settings name ---- */

/* A group such as ssl-cert, through which etcd's user reads a key that something else renews. */
static const char *shared_group(const struct planner *p, gid_t gid)
{
    const struct passwd *user = getpwnam(p->unit.user);

    if (gid == 0 || (user != NULL && user->pw_gid == gid))
        return NULL;
    return supplementary_group(p->unit.name, p->unit.user, gid);
}

static void add_service_line(struct planner *p, const char *key, const char *value)
{
    CLEANUP(freep) char *line = xasprintf("%s=%s\n", key, value);
    CLEANUP(freep) char *lines = text_of(&p->service);

    if (strstr(lines, line) == NULL)
        buf_appendf(&p->service, "%s", line);
}

/* They may be all that protects a cluster without TLS. */
static int carry_address_filters(struct planner *p)
{
    static const char *const properties[] = {"IPAddressAllow", "IPAddressDeny"};

    for (size_t i = 0; i < ARRAY_LEN(properties); i++) {
        CLEANUP(freep) char *prefixes = etcd_unit_prefixes(p->unit.name, properties[i]);
        char *rest = prefixes;

        if (prefixes == NULL)
            return admin_fail("cannot read %s= of %s; is D-Bus running?", properties[i],
                              p->unit.name);
        for (const char *prefix; (prefix = strsep(&rest, " \n")) != NULL;)
            if (*prefix != '\0')
                add_service_line(p, properties[i], prefix);
    }
    return 0;
}

/* Returns NULL if Conclave can use the file where it is. */
static const char *reason_to_copy(struct planner *p, const char *path, const struct stat *st)
{
    const struct passwd *user = getpwnam(p->unit.user);
    const char *group;

    if (path_is_within(path, admin_path(ADOPT_PURGED_DIR)) ||
        path_is_within(path, p->adoption->old_data_dir))
        return "it is in etcd's directory";
    if (user != NULL && user->pw_uid != 0 && st->st_uid == user->pw_uid)
        return "it belongs to etcd's user";
    if (path_is_hidden(path))
        return UNIT_MEMBER " cannot see its directory";
    if (service_can_access(path, R_OK, NULL))
        return NULL;
    group = shared_group(p, st->st_gid);
    if (group == NULL || !service_can_access(path, R_OK, &st->st_gid))
        return "the user conclave cannot read it";
    add_service_line(p, "SupplementaryGroups", group);
    return NULL;
}

/* Returns the path for Conclave (free()), or NULL after a failure. */
static char *carry_file(struct planner *p, const char *name, const char *given)
{
    CLEANUP(freep) char *path = absolute(p, given);
    const char *known = pairs_find(&p->adoption->copies, path), *why;
    struct stat st;
    char *copy;

    if (known != NULL)
        return xstrdup(known);
    if (stat(path, &st) < 0) {
        admin_fail("%s: %s: %s", name, path, strerror(errno));
        return NULL;
    }
    why = reason_to_copy(p, path, &st);
    if (why == NULL)
        return TAKE(path);
    copy = xasprintf("%s/%s", admin_path(ADOPT_FILES_DIR), name);
    pairs_put(&p->adoption->pool, &p->adoption->copies, path, copy);
    admin_warn("Conclave gets a copy of %s, because %s; renewals must then go to %s", path, why,
               copy);
    return copy;
}

static char *carry_token_option(struct planner *p, const char *option)
{
    const char *value = strchr(option, '=');
    bool is_public = starts_with(option, "pub-key=");
    CLEANUP(freep) char *path = NULL;

    if ((!is_public && !starts_with(option, "priv-key=")) || value[1] == '\0')
        return xstrdup(option);
    path = carry_file(p, is_public ? "jwt-pub-key" : "jwt-priv-key", value + 1);
    return path != NULL ? xasprintf("%.*s=%s", (int)(value - option), option, path) : NULL;
}

static char *carry_log_output(struct planner *p, const char *output)
{
    static const char *const streams[] = {"default", "stderr", "stdout", "systemd/journal"};
    const char *slash = strrchr(output, '/');
    char *path;

    for (size_t i = 0; i < ARRAY_LEN(streams); i++)
        if (strcmp(output, streams[i]) == 0)
            return xstrdup(output);
    if (starts_with(output, "/dev/"))
        return xstrdup(strcmp(output, "/dev/null") == 0 ? output : "stderr");
    path = xasprintf("%s/%s", admin_path(LOG_DIR), slash != NULL ? slash + 1 : output);
    add_service_line(p, "LogsDirectory", "conclave");
    admin_warn("the log goes to %s instead of %s", path, output);
    return path;
}

static char *carry_list(struct planner *p, const char *list,
                        char *(*carry)(struct planner *p, const char *item))
{
    CLEANUP(freep) char *items = xstrdup(list);
    CLEANUP(buf_fini) struct buf out = BUF_INIT;
    char *rest = items;

    for (const char *item; (item = strsep(&rest, ",")) != NULL;) {
        CLEANUP(freep) char *carried = carry(p, item);

        if (carried == NULL)
            return NULL;
        buf_appendf(&out, "%s%s", out.len > 0 ? "," : "", carried);
    }
    return text_of(&out);
}

/* ---- the configuration file ---- */

static char *readable_duration(const char *text)
{
    static const struct {
        const char *name;
        uint64_t ns;
    } units[] = {{"h", 3600000000000}, {"m", 60000000000}, {"s", 1000000000}, {"ms", 1000000}};
    uint64_t ns;

    for (size_t i = 0; i < ARRAY_LEN(units) && conf_parse_duration(text, &ns) == 0; i++)
        if (ns % units[i].ns == 0)
            return xasprintf("%" PRIu64 "%s", ns / units[i].ns, units[i].name);
    return xstrdup(text);
}

static bool names_file(const char *name)
{
    size_t len = strlen(name);

    return len > 5 && strcmp(name + len - 5, "-file") == 0;
}

/* With auto-tls the effective settings name generated files, which move with the data. */
static bool is_generated(const struct planner *p, const char *name)
{
    bool is_peer = starts_with(name, "peer-");
    const char *rest = is_peer ? name + strlen("peer-") : name;

    return (strcmp(rest, "cert-file") == 0 || strcmp(rest, "key-file") == 0) &&
           admin_setting_is_on(&p->settings, is_peer ? "peer-auto-tls" : "auto-tls");
}

static bool is_carried(const struct planner *p, const struct setting_def *d)
{
    static const char *const replaced[] = {
        "name", "data-dir", "wal-dir", "initial-cluster-state", "runtime-dir", "admin-socket"};

    if (!admin_setting_is_given(&p->settings, d->name) || *setting(p, d->name) == '\0' ||
        d->no_yaml || d->alias_of != NULL || is_generated(p, d->name))
        return false;
    for (size_t i = 0; i < ARRAY_LEN(replaced); i++)
        if (strcmp(d->name, replaced[i]) == 0)
            return false;
    if (strcmp(d->name, "force-new-cluster") == 0 && admin_setting_is_on(&p->settings, d->name))
        admin_warn("force-new-cluster is left out, because it would act at Conclave's first start");
    /* Discovery and a proxy's settings do not concern a member that has its data. */
    return d->effect == SETTING_ACTIVE && strcmp(d->name, "force-new-cluster") != 0 &&
           !starts_with(d->name, "discovery") && !starts_with(d->name, "proxy");
}

static char *carry_value(struct planner *p, const struct setting_def *d)
{
    const char *text = setting(p, d->name);

    if (strstr(text, MASK) != NULL) {
        admin_fail("%s contains a password, which cannot be carried over", d->name);
        return NULL;
    }
    if (names_file(d->name))
        return carry_file(p, d->name, text);
    if (strcmp(d->name, "auth-token") == 0)
        return carry_list(p, text, carry_token_option);
    if (strcmp(d->name, "log-outputs") == 0)
        return carry_list(p, text, carry_log_output);
    return d->type == SETTING_DURATION ? readable_duration(text) : xstrdup(text);
}

/* The certificate with which this member dials its peers, at the path that outlasts etcd. */
static char *peer_file(const struct planner *p, const char *kind)
{
    CLEANUP(freep) char *for_dialing = xasprintf("peer-client-%s-file", kind);
    CLEANUP(freep) char *common = xasprintf("peer-%s-file", kind);
    const char *given = setting(p, *setting(p, for_dialing) != '\0' ? for_dialing : common);
    CLEANUP(freep) char *path = absolute(p, given);
    const char *copy = pairs_find(&p->adoption->copies, path);

    return xstrdup(*given == '\0' ? "" : copy != NULL ? copy : path);
}

static const char *setting_of(const void *planner, const char *name)
{
    return setting(planner, name);
}

static struct etcd_settings etcd_settings_of(const struct planner *p)
{
    return (struct etcd_settings){.text = setting_of,
                                  .user = p,
                                  .dir = p->unit.dir,
                                  .data_dir = p->adoption->old_data_dir,
                                  .version = p->adoption->etcd_version,
                                  .ssl_cert_file = etcd_unit_variable(&p->unit, "SSL_CERT_FILE="),
                                  .ssl_cert_dir = etcd_unit_variable(&p->unit, "SSL_CERT_DIR="),
                                  .loses_variables = true};
}

static int check_nothing_opens(const struct planner *p)
{
    const char *file = etcd_unit_config_file(&p->unit);
    CLEANUP(freep) char *path = *file != '\0' ? absolute(p, file) : NULL;
    CLEANUP(freep) char *misplaced = path != NULL ? settings_misplaced_key(path) : NULL;
    const char *obstacle = closed_settings_obstacle((struct closed_settings){
        .auth_token = setting(p, "auth-token"),
        .v2v3_prefix = setting(p, "experimental-enable-v2v3"),
        .serves_v2 = admin_setting_is_given(&p->settings, "enable-v2") &&
                     admin_setting_is_on(&p->settings, "enable-v2"),
        .has_empty_whitelist_flag = path == NULL &&
                                    admin_setting_is_given(&p->settings, "host-whitelist") &&
                                    *setting(p, "host-whitelist") == '\0'});

    if (obstacle == NULL)
        obstacle = misplaced;
    if (obstacle == NULL || p->unit.runs_conclave)
        return 0;
    return admin_fail("cannot adopt %s: %s", p->unit.name, obstacle);
}

/* It needs etcd's version. */
static int check_no_file_opens(const struct planner *p)
{
    const struct etcd_settings etcd = etcd_settings_of(p);
    CLEANUP(freep) char *obstacle = p->unit.runs_conclave ? NULL : closed_tls_obstacle(&etcd);

    return obstacle == NULL ? 0 : admin_fail("cannot adopt %s: %s", p->unit.name, obstacle);
}

static int write_config(struct planner *p)
{
    const struct etcd_settings etcd = etcd_settings_of(p);
    struct adoption *a = p->adoption;

    buf_appendf(&p->config, "# Written by conclave adopt from the settings of %s.\n", a->unit);
    yaml_add(&p->config, "name", setting(p, "name"));
    yaml_add(&p->config, "data-dir", a->data_dir);
    if (*a->wal_dir != '\0')
        yaml_add(&p->config, "wal-dir", a->wal_dir);
    for (size_t i = 0; i < setting_count; i++) {
        const struct setting_def *d = &setting_defs[i];
        CLEANUP(freep) char *value = NULL;

        if (!is_carried(p, d))
            continue;
        value = carry_value(p, d);
        if (value == NULL)
            return -1;
        yaml_add(&p->config, d->name, value);
    }
    if (!p->unit.runs_conclave && !admin_setting_is_given(&p->settings, "enable-v2"))
        buf_appendf(&p->config, "# As in etcd, where the v2 API is off by default.\n"
                                "enable-v2: false\n");
    if (!p->unit.runs_conclave && closed_tls_checks_scrapers(&etcd) &&
        !admin_setting_is_given(&p->settings, METRICS_SAN_SETTING))
        buf_appendf(
            &p->config,
            "# As in etcd, a scraper's certificate must name its address.\n" METRICS_SAN_SETTING
            ": true\n");
    buf_appendf(&p->config, "# Without its data, this member must not bootstrap an empty cluster.\n"
                            "initial-cluster-state: existing\n");
    a->config = text_of(&p->config);
    return 0;
}

static char *drop_in(const struct planner *p)
{
    const char *const dirs[] = {p->adoption->data_dir, p->adoption->wal_dir};
    CLEANUP(freep) char *service = text_of(&p->service);
    CLEANUP(buf_fini) struct buf text = BUF_INIT;

    for (size_t i = 0; i < ARRAY_LEN(dirs); i++)
        if (*dirs[i] != '\0' && strcmp(dirs[i], admin_path(ADMIN_STATE_DIR)) != 0)
            buf_appendf(&text, ADMIN_MOUNT_LINES, dirs[i], dirs[i]);
    if (*service != '\0')
        buf_appendf(&text, "[Service]\n%s", service);
    return text_of(&text);
}

static void warn_of_dependents(const char *unit)
{
    CLEANUP(freep) char *requiring = admin_unit_property(unit, "RequiredBy");

    if (*requiring != '\0')
        admin_warn("make these units depend on " UNIT_MEMBER " instead of %s before you "
                   "remove etcd: %s",
                   unit, requiring);
    adopt_warn_of_bound_units(unit);
}

char *adopt_program_version(const char *program, const char *word)
{
    const char *const argv[] = {program, word, NULL}, *const env[] = {"ETCDCTL_API=3", NULL};
    CLEANUP(buf_fini) struct buf out = BUF_INIT;
    CLEANUP(buf_fini) struct buf err = BUF_INIT;
    char version[32];

    if (admin_run(&(struct admin_run){.argv = argv, .env = env, .out = &out, .err = &err}) != 0)
        return xstrdup("");
    /* A wrapper may print lines of its own first. */
    for (char *rest = (char *)out.data; rest != NULL;)
        if (sscanf(strsep(&rest, "\n"), "etcd%*[^:]: %31s", version) == 1)
            return xstrdup(version);
    return xstrdup("");
}

/* That of the running member, else that of the unit's program, else "". */
static char *etcd_version(const struct adoption *a)
{
    CLEANUP(freep) char *running =
        a->was_running ? adopt_members_version(a, a->peer_url) : xstrdup("");
    CLEANUP(freep) char *program = *running == '\0' ? etcd_unit_server(a->unit) : NULL;

    return program != NULL ? adopt_program_version(program, "--version") : TAKE(running);
}

/* Some clients, such as older Patroni, ask for the members before they log in. */
static void carry_open_member_list(struct adoption *a, const char *version)
{
    static const struct {
        const char *series;
        long first_closed;
    } releases[] = {{"3.4.", 42}, {"3.5.", 28}, {"3.6.", 9}};
    CLEANUP(freep) char *config = NULL;

    if (*version == '\0')
        admin_warn("etcd's version is unknown. With authentication, clients that list the members "
                   "before they log in need auth-open-cluster-info: true");
    for (size_t i = 0; i < ARRAY_LEN(releases); i++) {
        if (!starts_with(version, releases[i].series) ||
            strtol(version + strlen(releases[i].series), NULL, 10) >= releases[i].first_closed)
            continue;
        config = a->config;
        a->config = xasprintf("%s# As in etcd %s, the member list and the status need no login.\n"
                              "auth-open-cluster-info: true\n",
                              config, version);
    }
}

/* In a configuration file of etcd 3.4, enable-grpc-gateway is false by default. An unknown release
 * may be 3.4. Data that was migrated in place has a mark of its own. */
static bool has_json_off_by_default(const struct planner *p, const char *version)
{
    if (p->unit.runs_conclave || p->adoption->is_converted)
        return false;
    return (*version == '\0' || starts_with(version, "3.4.")) &&
           *etcd_unit_config_file(&p->unit) != '\0';
}

static void keep_json_closed(const struct planner *p, const char *version)
{
    bool is_off_by_default = has_json_off_by_default(p, version) &&
                             !admin_setting_is_given(&p->settings, "enable-grpc-gateway");
    CLEANUP(buf_fini) struct buf config = BUF_INIT;

    if (p->unit.runs_conclave ||
        (!is_off_by_default && admin_setting_is_on(&p->settings, "enable-grpc-gateway")))
        return;
    buf_appendf(&config, "%s", p->adoption->config);
    if (is_off_by_default)
        buf_appendf(&config, "# As in etcd 3.4, whose configuration file did not enable it.\n"
                             "enable-grpc-gateway: false\n");
    if (!admin_setting_is_given(&p->settings, "console"))
        buf_appendf(&config, "# The console would accept the JSON requests that etcd refused.\n"
                             "console: \"off\"\n");
    free(p->adoption->config);
    p->adoption->config = text_of(&config);
}

/* These releases can record an entry as applied before they have stored its effect. */
static bool can_convert_live(const char *version)
{
    if (!starts_with(version, "3.5.") || strtol(version + strlen("3.5."), NULL, 10) > 2)
        return true;
    admin_warn("the database of etcd %s is consistent only after a clean stop, so " ADOPT_LONG_PAUSE
               "; upgrade etcd first to avoid that",
               version);
    return false;
}

int adopt_plan(const struct adopt_request *request, struct adoption *ret)
{
    CLEANUP(planner_fini) struct planner p = {.adoption = ret};
    CLEANUP(freep) char *version = NULL;
    const char *peer_urls;

    if (check_unit(request->unit) < 0 || etcd_unit_read(request->unit, &p.unit) < 0 ||
        load_settings(&p) < 0)
        return -1;
    peer_urls = setting(&p, "initial-advertise-peer-urls");
    *ret = (struct adoption){
        .unit = xstrdup(p.unit.name),
        .was_running = p.unit.pid != 0,
        .old_data_dir = absolute(&p, setting(&p, "data-dir")),
        .data_dir =
            xstrdup(*request->data_dir != '\0' ? request->data_dir : admin_path(ADMIN_STATE_DIR)),
        .wal_dir = xstrdup(request->wal_dir),
        .election_ms = xstrdup(setting(&p, "election-timeout")),
        .peer_url = xstrndup(peer_urls, strcspn(peer_urls, ",")),
    };
    ret->old_wal_dir = wal_dir_of(&p, ret->old_data_dir);
    if (check_member(&p) < 0 || adopt_data_check(ret, *request->data_dir != '\0') < 0 ||
        check_settings(&p) < 0 || check_nothing_opens(&p) < 0 || write_config(&p) < 0 ||
        carry_address_filters(&p) < 0)
        return -1;
    ret->drop_in = drop_in(&p);
    ret->peer_cert = peer_file(&p, "cert");
    ret->peer_key = peer_file(&p, "key");
    if (!ret->was_running || !adopt_members_ask(ret))
        adopt_members_read(ret);
    if (!ret->is_converted) {
        version = etcd_version(ret);
        /* It becomes part of the configuration file and of the record. */
        version[strspn(version, "0123456789.+-abcdefghijklmnopqrstuvwxyz")] = '\0';
        snprintf(ret->etcd_version, sizeof(ret->etcd_version), "%s", version);
        carry_open_member_list(ret, version);
        ret->is_live = ret->was_running && can_convert_live(version);
    }
    if (check_no_file_opens(&p) < 0)
        return -1;
    keep_json_closed(&p, ret->etcd_version);
    warn_of_dependents(ret->unit);
    return ret->is_converted ? 0 : check_not_undone_alone(ret);
}
