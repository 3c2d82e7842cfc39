/*
 * `conclave restore FILE` on a host without managed certificates. It reads the member's identity and
 * directories as a start would, so the line is the same on every host. It needs neither root nor
 * systemd. --config-file leads here on a managed host too, which keeps its guard.
 */
#include <errno.h>
#include <fcntl.h>
#include <inttypes.h>
#include <stdlib.h>
#include <string.h>
#include <sys/file.h>
#include <unistd.h>
#include "admin/cli/admin.h"
#include "admin/cli/output.h"
#include "admin/host/member_data.h"
#include "admin/host/system.h"
#include "admin/membership/managed.h"
#include "admin/offsite/access.h"
#include "admin/recovery/guard.h"
#include "admin/recovery/restore_data.h"
#include "admin/recovery/restore_source.h"
#include "admin/recovery/revocations.h"
#include "lib/cli/moment.h"
#include "lib/datadir/member_files.h"
#include "lib/settings/settings.h"
#include "lib/util/fs/same_file.h"
#include "lib/util/xmalloc.h"

static const char usage[] =
    "Usage: conclave restore FILE [--config-file=PATH] [flags of the member]\n\n"
    "Replaces this host's data with the backup FILE and keeps the old data aside. Stop all members,\n"
    "run this with the same file on every host, and start them again. FILE may be compressed, or\n"
    "be - for standard input, or a location of conclave backup.\n\n"
    "  --to=MOMENT         the revision or time of a location to restore; the same on every host\n"
    "  --timeline=N        the timeline to restore, if the location has several\n"
    "  --guess-leases      restore a moment whose leases the location lacks; the same on every host\n"
    "  --allow-older-users  restore even if users, passwords or roles were changed after the backup\n"
    "  --identity=PATH     the private key of an encrypted backup; may be repeated\n"
    "  --credentials-file=PATH  the AWS_* variables, if they are not in the environment\n"
    "  --bump-revision=N   raise the revision by at least N; the same on every host\n"
    "  --config-file=PATH  the member's configuration (" ADMIN_CONFIG ")\n"
    "  --expel=NAMES       continue although these members of the old cluster show a sign of life\n"
    "  --timeout=DURATION  how long to wait for a bucket that throttles or has gone away (10m)\n"
    "  --yes               restore with the configured members even if the cluster had others\n";

struct restore {
    struct settings settings;
    struct restore_source source;
    struct restore_data data;
    const char *bump, *expel, *timeout;
    bool is_confirmed, is_managed;
};

/* Leaves the member's flags in `argv`, and returns their end. argv[0] is the backup's name. */
static int take_own_flags(struct restore *r, int argc, char **argv)
{
    static struct buf identities, credentials_files;
    const struct {
        const char *name, **value;
    } own[] = {
        {"--bump-revision", &r->bump},       {"--expel", &r->expel},
        {"--to", &r->source.moment},         {"--timeline", &r->source.timeline},
        {"--identity", &r->source.identity}, {"--credentials-file", &r->source.credentials_file},
        {"--timeout", &r->timeout}};
    int count = 1;

    for (int i = 1; i < argc; i++) {
        size_t len = strcspn(argv[i], "="), k = 0;

        while (k < ARRAY_LEN(own) && !bytes_eq(bytes_of(argv[i], len), bytes_str(own[k].name)))
            k++;
        if (k < ARRAY_LEN(own) && (argv[i][len] == '=' || i + 1 < argc)) {
            const char **value = own[k].value;

            *value = argv[i][len] == '=' ? argv[i] + len + 1 : argv[++i];
            if (value == &r->source.identity)
                *value = ctl_lines_add(&identities, *value);
            else if (value == &r->source.credentials_file)
                *value = ctl_lines_add(&credentials_files, *value);
        } else if (strcmp(argv[i], "--yes") == 0 || strcmp(argv[i], "-y") == 0)
            r->is_confirmed = true;
        else if (strcmp(argv[i], "--guess-leases") == 0)
            r->source.guesses_leases = true;
        else if (strcmp(argv[i], "--allow-older-users") == 0)
            r->source.allows_older_users = true;
        else
            argv[count++] = argv[i];
    }
    return count;
}

/* `argv` starts at the backup's name, which takes the place of the program's. */
static int load_settings(struct restore *r, int argc, char **argv)
{
    CLEANUP(settings_error_fini) struct settings_error error = {0};
    enum settings_action action = SETTINGS_START;
    const char *config = admin_path(ADMIN_CONFIG), *state_dir = admin_path(ADMIN_STATE_DIR);
    bool has_data_dir = false;
    bool has_config = getenv("CONCLAVE_CONFIG_FILE") != NULL || getenv("ETCD_CONFIG_FILE") != NULL;

    for (int i = 1; i < argc; i++) {
        has_config = has_config || (argv[i][0] == '-' && strstr(argv[i], "-config-file") != NULL);
        has_data_dir = has_data_dir || (argv[i][0] == '-' && strstr(argv[i], "-data-dir") != NULL);
    }
    /* A member that runs from flags alone is restored with the same flags. */
    if (!has_config && !(has_data_dir && access(config, F_OK) != 0 && errno == ENOENT)) {
        setenv("CONCLAVE_CONFIG_FILE", config, 0);
        setenv("STATE_DIRECTORY", state_dir, 0);
        if (chdir(state_dir) < 0 && errno != ENOENT)
            return admin_fail_path(state_dir, errno);
    }
    if (settings_load_listed(&r->settings, argc, argv, environ, &action, &error) < 0)
        return admin_fail("%s", error.text);
    if (action != SETTINGS_START)
        return admin_fail("only settings may follow the file; see conclave restore --help");
    r->data.data_dir = settings_text(&r->settings, "data-dir");
    r->data.wal_dir = settings_text(&r->settings, "wal-dir");
    r->data.config_file = r->settings.file;
    return 0;
}

static int check_settings(const struct settings *s)
{
    if (s->is_outside)
        return admin_fail(
            "this host has none of the members' addresses; a host with only a proxy needs no restore");
    if (!settings_is_given(s, "data-dir") && getenv("STATE_DIRECTORY") == NULL)
        return admin_fail("the configuration names no data directory: add --data-dir");
    if (settings_bool(s, "force-new-cluster"))
        return admin_fail(
            "force-new-cluster would split the restored cluster: remove that setting");
    if (settings_want_discovery(s) && !settings_are_proxy(s))
        return admin_fail("discovery cannot name the members of a restored cluster: list them in "
                          "initial-cluster instead");
    return 0;
}

/* Both lists have URLs, each perhaps behind "NAME=". A restore may change the scheme. */
static bool covers(const char *list, const char *wanted_list)
{
    CLEANUP(url_list_fini) struct url_list urls = {0}, wanted = {0};
    bool found = true;

    url_list_split(bytes_str(list), &urls);
    url_list_split(bytes_str(wanted_list), &wanted);
    for (size_t i = 0; i < wanted.count && found; i++) {
        found = false;
        for (size_t k = 0; k < urls.count && !found; k++)
            found = strcasecmp(strchrnul(urls.items[k], '/'), strchrnul(wanted.items[i], '/')) == 0;
    }
    return found;
}

/* The list of a cluster block need not follow the cluster's changes, and hosts that restore
 * different lists become different clusters. */
static int check_members(const struct restore *r)
{
    const struct settings *s = &r->settings;
    const char *listed = settings_text(s, "initial-cluster");
    CLEANUP(freep) char *dir = xasprintf("%s/" DATA_MEMBER, r->data.data_dir);
    CLEANUP(freep) char *known = member_peers_read(dir);

    if (known == NULL || r->is_confirmed || settings_are_proxy(s) ||
        s->values[settings_find("initial-cluster")].source != SOURCE_CLUSTER ||
        (covers(listed, known) && covers(known, listed)))
        return 0;
    return admin_fail(
        "the configuration lists %s, but the cluster last had members at %s. Hosts that restore "
        "different lists become separate clusters: correct the list, or add --yes if every host "
        "has this one. Nothing was changed",
        listed, known);
}

static struct admin_settings convert_settings(const struct settings *s)
{
    CLEANUP(freep) char *text = NULL;
    struct admin_settings converted = {0};
    size_t len = 0;
    FILE *out = open_memstream(&text, &len);

    if (out == NULL)
        return converted;
    settings_print_json(s, out);
    fclose(out);
    (void)admin_settings_parse(text, &converted);
    return converted;
}

static void survey_members(const struct restore *r, struct managed *m, struct guard *g)
{
    m->settings = convert_settings(&r->settings);
    /* This form of restore asks as a plain member does, whatever else the file configures. */
    m->settings.is_member = true;
    m->settings.is_managed = m->settings.has_local_proxy = false;
    guard_survey(g, m, GUARD_RESTORE_UNMANAGED);
}

static bool replaces_data_of(const struct restore *r, const struct admin_settings *member)
{
    return paths_are_same_file(admin_setting(member, "data-dir"), r->data.data_dir) ||
           paths_are_same_file(admin_setting(member, "wal-dir"), r->data.wal_dir);
}

/* The setting as the file itself has it, or NULL; free(). */
static char *read_file_setting(const char *path, const char *name)
{
    CLEANUP(settings_error_fini) struct settings_error error = {0};
    CLEANUP(setting_layer_fini) struct setting_layer layer = {0};

    setting_layer_init(&layer);
    if (settings_read_file(&layer, path, &error) < 0)
        return NULL;
    return TAKE(layer.values[settings_find(name)].text);
}

/* The member may have flags, variables and a working directory that this command cannot see. So its
 * data directory is known only from an absolute path in its file, or because it is running there. */
static bool is_data_dir_known(const struct restore *r, const struct admin_settings *member)
{
    const char *file = r->settings.file;
    CLEANUP(freep) char *dir = read_file_setting(file, "data-dir");

    if (paths_are_same_file(file, admin_path(ADMIN_CONFIG)) &&
        member_data_is_locked(admin_setting(member, "data-dir"), ""))
        return true;
    return dir != NULL && *dir == '/' && !paths_are_same_file(dir, r->data.data_dir) &&
           (access(admin_path(ADMIN_ENVIRONMENT), R_OK) == 0 || errno == ENOENT);
}

/* Whether --data-dir certainly names a directory on which the member of the configuration file would
 * not start. The directory must exist. */
static bool is_drill(const struct restore *r)
{
    const struct settings *s = &r->settings;
    CLEANUP(admin_settings_fini) struct admin_settings member = {0};
    CLEANUP(freep) char *why = NULL;

    return s->file != NULL && s->values[settings_find("data-dir")].source == SOURCE_FLAG &&
           admin_settings_try(s->file, &member, &why) == 0 && !replaces_data_of(r, &member) &&
           is_data_dir_known(r, &member);
}

/* Without old data, the old cluster is any but the one that this restore makes. */
static int check_other_cluster(const struct restore_data *data, uint64_t restored_id)
{
    const struct restore *r = CONTAINER_OF(data, struct restore, data);
    CLEANUP(managed_fini) struct managed m = {0};
    CLEANUP(guard_fini) struct guard g = {0};
    struct history old = {0};

    if (is_drill(r))
        return 0;
    survey_members(r, &m, &g);
    FOR_EACH(source, g.host.cluster.sources, g.host.cluster.source_count)
        if (old.cluster_id == 0 && (*source)->history.cluster_id != restored_id &&
            view_find_url(&g.host.args.members, (*source)->url) != NULL)
            old.cluster_id = (*source)->history.cluster_id;
    if (old.cluster_id == 0)
        return 0;
    guard_keep_to_cluster(&g, &old);
    return guard_check(&g, r->expel, false);
}

/* A directory that no member has used, such as one that was only restored, belongs to no cluster yet.
 * A running majority does not overrule --expel: after a second restore of one file, the hosts that
 * are done have the cluster ID of this host's old data. */
static int check_old_cluster(struct restore *r)
{
    CLEANUP(freep) char *dir = xasprintf("%s/" DATA_MEMBER, r->data.data_dir);
    CLEANUP(managed_fini) struct managed m = {0};
    CLEANUP(guard_fini) struct guard g = {0};
    bool is_etcds = datadir_has(r->data.data_dir, DATA_ETCD_DB);
    struct history old = {.has_incarnation = is_etcds}; /* A restore never gives it 0. */
    struct db_id own;

    if (!is_etcds && !datadir_has(dir, DATA_RAFTD_LOCK) && !datadir_has(dir, DATA_PEERS)) {
        r->data.check = check_other_cluster;
        return 0;
    }
    if (db_id_read(dir, &own) == 0)
        old = (struct history){.cluster_id = own.cluster_id};
    survey_members(r, &m, &g);
    guard_keep_to_cluster(&g, &old);
    return guard_check(&g, r->expel, false);
}

static bool is_managed(const char *path)
{
    CLEANUP(freep) char *trust_dir = read_file_setting(path, "cluster-trust-dir");

    return trust_dir != NULL;
}

/* Those of the managed member whose data is replaced, even if the command was given others. Without
 * one, ret->is_managed is false. */
static int find_managed_settings(const struct restore *r, struct admin_settings *ret)
{
    bool is_given = *settings_text(&r->settings, "cluster-trust-dir") != '\0';
    CLEANUP(freep) char *why = NULL;

    if (is_managed(admin_path(ADMIN_CONFIG)) && admin_settings_try(NULL, ret, &why) == 0) {
        ret->is_managed = replaces_data_of(r, ret);
    } else if (is_given) {
        *ret = convert_settings(&r->settings);
        ret->is_managed = true;
        ret->is_member = !settings_are_proxy(&r->settings);
    } else if (why != NULL) {
        return admin_fail("%s", why);
    }
    return 0;
}

static int check_others(struct restore *r)
{
    CLEANUP(managed_fini) struct managed m = {0};
    CLEANUP(guard_fini) struct guard g = {0};
    struct trust_error e;

    if (find_managed_settings(r, &m.settings) < 0)
        return -1;
    r->is_managed = m.settings.is_managed;
    if (!r->is_managed)
        return check_old_cluster(r);
    m.trust_dir = xstrdup(admin_setting(&m.settings, "cluster-trust-dir"));
    m.data_dir = xstrdup(r->data.data_dir);
    m.is_enrolled = trust_host_read(m.trust_dir, &m.host, &e) == 0;
    guard_survey(&g, &m, GUARD_RESTORE);
    return guard_check(&g, r->expel, false) < 0 ? -1 : revocations_save(&m, "");
}

/* The --to that gives the same file again. A time's revision can have a later backup, and leases can
 * change after a revision. */
static char *format_moment(const struct archive_fetch *fetched)
{
    if (fetched->to_ms != 0)
        return xasprintf("\"%s\"", moment_format(fetched->to_ms).text);
    if (fetched->lease_index != 0)
        return xasprintf("%" PRId64 "@%" PRId64, fetched->revision, fetched->lease_index);
    return xasprintf("%" PRId64, fetched->revision);
}

/* Without a terminal nothing is asked, as for a file: --yes would also switch off check_members. */
static int confirm_moment(const struct restore *r)
{
    CLEANUP(freep) char *to = format_moment(&r->source.fetched);

    if (*r->source.fetched.timeline == '\0')
        return 0;
    restore_source_explain(&r->source, r->data.data_dir);
    return admin_confirm(
        r->is_confirmed || !isatty(STDIN_FILENO),
        "This host gets the data at %s. Restore the other members with --to %s --timeline %s%s%s.",
        r->source.point, to, r->source.fetched.timeline,
        r->source.guesses_leases ? " --guess-leases" : "",
        r->source.allows_older_users ? " --allow-older-users" : "");
}

static int replace_data(struct restore *r)
{
    const struct settings *s = &r->settings;
    const struct restore_member member = {
        .name = settings_text(s, "name"),
        .peer_urls = settings_text(s, "initial-advertise-peer-urls"),
        .cluster = settings_text(s, "initial-cluster"),
        .token = settings_text(s, "initial-cluster-token"),
        .bump_revision = r->bump,
        .source = &r->source,
    };
    bool is_member = !settings_are_proxy(s);

    if (restore_data_replace(&r->data, is_member ? &member : NULL, stdout) < 0)
        return -1;
    if (is_member)
        admin_progress("The members, which must be the same on every host: %s", member.cluster);
    printf("%s is %s. When all hosts are done: systemctl start conclave%s\n", member.name,
           is_member ? "restored" : "no member and starts without data",
           r->is_managed ? " conclave-trust" : "");
    if (*r->source.fetched.cluster_id != '\0')
        admin_progress(
            "If conclave status then shows no off-host backups, resume them with --continue %s; see conclave backup --help.",
            r->source.fetched.cluster_id);
    return 0;
}

static bool has_flag(int argc, char **argv, const char *name)
{
    for (int i = 1; i < argc; i++) {
        const char *word = argv[i] + strspn(argv[i], "-");

        if (word != argv[i] && strcspn(word, "=") == strlen(name) &&
            strncmp(word, name, strlen(name)) == 0)
            return true;
    }
    return false;
}

bool restore_is_unmanaged(int argc, char **argv)
{
    const char *path = admin_path(ADMIN_CONFIG);

    if (has_flag(argc, argv, "config-file") || getenv("CONCLAVE_CONFIG_FILE") != NULL ||
        getenv("ETCD_CONFIG_FILE") != NULL)
        return true;
    if (access(path, F_OK) == 0 || errno != ENOENT)
        return !is_managed(path);
    return has_flag(argc, argv, "data-dir") && !has_flag(argc, argv, "address");
}

static int set_timeout(const char *text)
{
    CLEANUP(freep) char *why = NULL;
    int64_t ns;

    if (ctl_parse_duration(text, &ns, &why) != 0 || ns < 0)
        return admin_fail_usage("--timeout must be a duration, such as 10m");
    access_set_timeout((uint64_t)ns / 1000000);
    return 0;
}

int restore_unmanaged(int argc, char **argv)
{
    struct restore r = {.bump = "0",
                        .expel = "",
                        .source = {.moment = "",
                                   .timeline = "",
                                   .identity = "",
                                   .credentials_file = "",
                                   .trust_dir = admin_path(ADMIN_TRUST_DIR)}};
    bool names_config = has_flag(argc, argv, "config-file");
    int e = -1;

    if (argc < 2 || (argv[1][0] == '-' && argv[1][1] != '\0')) {
        bool asked = has_flag(argc, argv, "help") || has_flag(argc, argv, "h");

        fputs(usage, asked ? stdout : stderr);
        return asked ? 0 : ADMIN_EXIT_USAGE;
    }
    r.source.name = argv[1];
    argc = take_own_flags(&r, argc - 1, argv + 1);
    if ((r.timeout != NULL && set_timeout(r.timeout) < 0) || restore_source_open(&r.source) < 0 ||
        restore_source_check(&r.source) < 0) {
        restore_source_close(&r.source);
        return -1;
    }
    if (restore_data_open(&r.data, r.source.path, r.source.name) == 0 &&
        load_settings(&r, argc, argv + 1) == 0 && check_settings(&r.settings) == 0 &&
        restore_data_lock(&r.data) == 0 && check_members(&r) == 0 && confirm_moment(&r) == 0 &&
        check_others(&r) == 0)
        e = replace_data(&r);
    if (e == 0 && !names_config && r.settings.file == NULL)
        admin_progress(
            "Only the data directory was written. For a cluster with a CA, a configuration and running units, run `conclave restore FILE --address ADDRESS --data-dir NEW_DIR` instead.");
    restore_data_close(&r.data);
    restore_source_close(&r.source);
    if (r.settings.values != NULL)
        settings_fini(&r.settings);
    return e;
}
