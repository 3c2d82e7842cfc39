#include "supervisor/children/takeover.h"

#include <dirent.h>
#include <errno.h>
#include <fcntl.h>
#include <fnmatch.h>
#include <inttypes.h>
#include <jansson.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>

#include "lib/bbolt/snapshot_file.h"
#include "lib/datadir/layout.h"
#include "lib/etcd/closed_settings.h"
#include "lib/log/log.h"
#include "lib/proto/removal.h"
#include "lib/settings/closed_tls.h"
#include "lib/settings/misplaced.h"
#include "lib/util/macros.h"
#include "lib/util/xmalloc.h"
#include "supervisor/children/helper.h"
#include "lib/settings/settings.h"
#include "supervisor/systemd/notify.h"

enum { BLANK_BYTES_MAX = 32 << 20 /* etcd grows the file in steps of 16 MiB */ };

/* Every segment of etcd begins with the frame of a CRC record: a length, then field 1 with the value 4. */
static bool is_etcd_segment(const char *dir, const char *name)
{
    CLEANUP(freep) char *path = xasprintf("%s/%s", dir, name);
    CLEANUP(closep) int fd = open(path, O_RDONLY | O_CLOEXEC);
    uint8_t head[10];

    return fd >= 0 && read(fd, head, sizeof(head)) == sizeof(head) &&
           memcmp(head + 1, "\0\0\0\0\0\0", 6) == 0 && head[8] == 0x08 && head[9] == 0x04;
}

static bool has_etcd_segment(const char *wal)
{
    DIR *dir = opendir(wal);
    const struct dirent *e;
    bool found = false;

    while (dir != NULL && !found && (e = readdir(dir)) != NULL)
        found = fnmatch(DATA_SEGMENTS, e->d_name, 0) == 0 && is_etcd_segment(wal, e->d_name);
    if (dir != NULL)
        closedir(dir);
    return found;
}

/* As etcd leaves it when it fails before its first start. A file that cannot be read is not blank. */
static bool is_blank(const char *db, const struct stat *st)
{
    CLEANUP(freep) char *why = NULL;
    struct snapshot_file file = {0};
    struct snapshot_status status;
    bool blank = st->st_size == 0 ||
                 (st->st_size <= BLANK_BYTES_MAX && snapshot_file_open(db, &file, &why) == 0 &&
                  snapshot_file_status(&file, &status, &why) == 0 && status.total_keys == 0);

    snapshot_file_close(&file);
    return blank;
}

bool takeover_is_due(const char *data_dir, const char *wal)
{
    CLEANUP(freep) char *db = xasprintf("%s/" DATA_ETCD_DB, data_dir);
    struct stat st;

    if (datadir_has(data_dir, DATA_TAKEN_OVER) ||
        datadir_has(data_dir, DATA_MEMBER "/" DATA_TAKEN_OVER))
        return true;
    if (stat(db, &st) != 0 || !S_ISREG(st.st_mode))
        return false;
    if (has_etcd_segment(wal))
        return true;
    /* etcd's WAL is lost, not mounted or corrupt, which the migration reports. */
    if (!datadir_has(data_dir, DATA_MEMBER_DB) && (wal_dir_has_segments(wal) || !is_blank(db, &st)))
        return true;
    log_warn("ignoring %s: etcd or one of its tools left it here, and it is not this member's data",
             db);
    return false;
}

/* restore/report.h has the fields. */
static void take_line(void *user, const char *line)
{
    json_auto_t *report = json_loads(line, 0, NULL);
    const char *text = line;
    char **why = user;

    if (json_unpack(report, "{ss}", "error", &text) == 0) {
        free(*why);
        *why = xstrdup(text);
    } else if (json_unpack(report, "{ss}", "warning", &text) == 0) {
        log_warn("%s", text);
        notify_manager("STATUS=%s", text);
    } else {
        (void)json_unpack(report, "{ss}", "progress", &text);
        log_info("%s", text);
    }
}

static void warn(const char *text)
{
    log_warn("%s", text);
}

/* After the conversion, a member that its peers refuse could not simply run etcd again. */
static int check_certificates(const char *data_dir, const struct settings *s, char **ret_why)
{
    CLEANUP(settings_error_fini) struct settings_error error = {0};

    if (settings_verify_certificates(s, warn, &error) == 0)
        return 0;
    *ret_why = xasprintf("not migrating etcd's data in %s: %s", data_dir, error.text);
    return -EINVAL;
}

static bool is_release(const char *text)
{
    int end = 0;

    (void)sscanf(text, "3.%*1[4-7].%*[0-9]%n", &end);
    return end > 0 && (text[end] == '\0' || text[end] == '-');
}

static bool file_has(const struct setting_layer *file, const char *name, const char *text)
{
    for (size_t i = 0; i < setting_count; i++) {
        const struct setting_def *d = &setting_defs[i];

        if (strcmp(d->alias_of != NULL ? d->alias_of : d->name, name) == 0 &&
            file->values[i].text != NULL && strcmp(file->values[i].text, text) == 0)
            return true;
    }
    return false;
}

static const char *file_text(const struct setting_layer *file, const char *name)
{
    for (size_t i = 0; i < setting_count; i++)
        if (strcmp(setting_defs[i].name, name) == 0 && file->values[i].text != NULL)
            return file->values[i].text;
    return "";
}

/* Whether the file may lead to a database of etcd that is neither the one in `data_dir` nor its original. */
static bool names_other_data(const struct setting_layer *file, const char *data_dir)
{
    const char *dir = file_text(file, "data-dir"), *name = file_text(file, "name");
    CLEANUP(freep) char *ours = xasprintf("%s/" DATA_ETCD_DB, data_dir);
    CLEANUP(freep) char *theirs =
        *dir != '\0' ? xasprintf("%s/" DATA_ETCD_DB, dir)
                     : xasprintf("%s.etcd/" DATA_ETCD_DB, *name != '\0' ? name : "default");
    CLEANUP(freep) char *why = NULL;
    struct snapshot_file a = {0}, b = {0};
    bool differs;

    if (access(theirs, F_OK) != 0 && errno == ENOENT)
        return false;
    /* An interrupted migration has moved ours away. */
    differs = snapshot_file_open(ours, &b, &why) == 0 &&
              (snapshot_file_open(theirs, &a, &why) != 0 || !bytes_eq(a.map, b.map));
    snapshot_file_close(&a);
    snapshot_file_close(&b);
    return differs;
}

/* These open nothing. A directory may have been moved or copied for the migration. */
static bool may_override(const struct setting_def *d, const struct setting_layer *file,
                         const char *data_dir)
{
    if (strcmp(d->name, "data-dir") == 0 || strcmp(d->name, "wal-dir") == 0)
        return !names_other_data(file, data_dir);
    return *d->series == '\0' || strcmp(d->name, "config-file") == 0 ||
           strncmp(d->name, "log", 3) == 0;
}

/* With a configuration file, etcd ignores flags, variables and misplaced keys, so those may say anything.
 * Returns the refusal (free()) if one of them would count now, or else NULL. */
static char *override_obstacle(const char *data_dir, const struct settings *s)
{
    CLEANUP(settings_error_fini) struct settings_error error = {0};
    CLEANUP(setting_layer_fini) struct setting_layer file = {0};
    CLEANUP(buf_fini) struct buf names = BUF_INIT;

    if (s->file == NULL)
        return NULL;
    setting_layer_init(&file);
    if (settings_read_file(&file, s->file, &error) < 0)
        return xstrdup(error.text);
    for (size_t i = 0; i < setting_count; i++) {
        const struct setting_def *d = &setting_defs[i];
        const struct setting_value *v = &s->values[i];
        CLEANUP(freep) char *name = NULL;

        if ((v->source != SOURCE_FLAG && v->source != SOURCE_CONCLAVE_ENV) ||
            file_has(&file, d->name, settings_text(s, d->name)) || may_override(d, &file, data_dir))
            continue;
        name = v->source == SOURCE_FLAG ? xasprintf("--%s", d->name)
                                        : setting_variable("CONCLAVE_", d->name);
        buf_appendf(&names, "%s%s", names.len > 0 ? ", " : "", name);
    }
    if (names.len == 0)
        return settings_misplaced_key(s->file);
    return xasprintf(
        "etcd used only %s, but in Conclave these would override it: %.*s. Remove them, or "
        "move those that you want into the file",
        s->file, (int)names.len, (const char *)names.data);
}

static const char *settings_obstacle(const struct settings *s)
{
    const char *version = settings_text(s, "migrate-from-version");

    if (*version != '\0' && !is_release(version))
        return "migrate-from-version must be a release of etcd 3.4 to 3.7, such as 3.5.16";
    if (!settings_bool(s, "enable-grpc-gateway") && !settings_is_given(s, "console"))
        return "enable-grpc-gateway is false, but Conclave's web console would accept JSON "
               "requests. Set console to off, or to on if you want it";
    return closed_settings_obstacle((struct closed_settings){
        .auth_token = settings_text(s, "auth-token"),
        .v2v3_prefix = settings_text(s, "experimental-enable-v2v3"),
        .serves_v2 = settings_is_given(s, "enable-v2") && settings_bool(s, "enable-v2"),
        .has_empty_whitelist_flag =
            s->values[settings_find("host-whitelist")].source == SOURCE_FLAG &&
            *settings_text(s, "host-whitelist") == '\0'});
}

static const char *text_of(const void *settings, const char *name)
{
    return settings_text(settings, name);
}

static char *tls_obstacle(const char *data_dir, const struct settings *s)
{
    const struct etcd_settings etcd = {
        .text = text_of,
        .user = s,
        .dir = ".",
        .data_dir = data_dir,
        .version = settings_text(s, "migrate-from-version"),
        .ssl_cert_file = getenv("SSL_CERT_FILE"),
        .ssl_cert_dir = getenv("SSL_CERT_DIR"),
    };

    if (closed_tls_checks_scrapers(&etcd) && !settings_is_given(s, METRICS_SAN_SETTING))
        return xstrdup(METRICS_SAN_QUESTION);
    return closed_tls_obstacle(&etcd);
}

int takeover_run(const char *data_dir, const struct settings *s, const char *libexec_dir,
                 char **ret_why)
{
    CLEANUP(freep) char *path = xasprintf("%s/conclave-restore", libexec_dir);
    CLEANUP(freep) char *election_ms = xasprintf("%" PRIu64, settings_u64(s, "election-timeout"));
    const char *force = settings_bool(s, "force-new-cluster") ? "--force-new-cluster" : NULL;
    bool is_json_unset = s->file != NULL && !settings_is_given(s, "enable-grpc-gateway");
    bool has_client_cert = *settings_text(s, "peer-client-cert-file") != '\0';
    const char *const argv[] = {
        path,
        "--json",
        "--take-over",
        data_dir,
        "--wal-dir",
        settings_text(s, "wal-dir"),
        "--election-timeout",
        election_ms,
        "--etcd-version",
        settings_text(s, "migrate-from-version"),
        "--grpc-gateway-unset",
        is_json_unset ? "true" : "false",
        "--await-peers",
        "--peer-cert-file",
        settings_text(s, has_client_cert ? "peer-client-cert-file" : "peer-cert-file"),
        "--peer-key-file",
        settings_text(s, has_client_cert ? "peer-client-key-file" : "peer-key-file"),
        force,
        NULL};
    CLEANUP(freep) char *why = NULL;
    CLEANUP(freep) char *overrides = override_obstacle(data_dir, s);
    CLEANUP(freep) char *of_tls = tls_obstacle(data_dir, s);
    const char *obstacle = overrides != NULL ? overrides : settings_obstacle(s);
    int r;

    if (obstacle == NULL)
        obstacle = of_tls;
    if (obstacle != NULL) {
        *ret_why = xasprintf("not migrating etcd's data in %s: %s", data_dir, obstacle);
        return -EINVAL;
    }
    if (check_certificates(data_dir, s, ret_why) < 0)
        return -EINVAL;
    notify_manager("STATUS=taking over etcd's data in %s", data_dir);
    r = helper_run(&(struct helper_args){
        .argv = argv, .stdin_fd = -1, .out_fd = STDERR_FILENO, .on_line = take_line, .user = &why});
    if (r != 0 && why != NULL && strcmp(why, PROTO_REMOVAL_TAKEOVER_ERROR) == 0)
        *ret_why = xasprintf(
            "%s holds data of etcd, which cannot be taken over: %s. Migrate the remaining members "
            "without it. To use this host again, add it to the cluster as a new member, and start it "
            "with empty data and WAL directories",
            data_dir, why);
    else if (r != 0)
        *ret_why = xasprintf(
            "%s holds data of etcd, which cannot be taken over: %s. To migrate by snapshot "
            "instead, run `etcdctl snapshot save FILE` while etcd runs, stop all members, and on each "
            "run `conclave restore FILE --config-file= FLAGS_OF_THE_MEMBER`, which keeps etcd's files",
            data_dir, why != NULL ? why : "see above");
    return r;
}
