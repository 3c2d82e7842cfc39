/*
 * `conclave backup`: sets up, changes and shows the off-host backups. Settings take effect only after
 * the location has passed a check. With managed certificates they travel in the registry, so they
 * reach members that are down now or join later, and no other host. In a pod they are the flags of the
 * sidecar, and no other command changes them.
 */
#include <inttypes.h>
#include <errno.h>
#include <signal.h>
#include <stdlib.h>
#include <sys/stat.h>
#include "admin/cli/admin.h"
#include "admin/cli/duration.h"
#include "admin/cli/output.h"
#include "admin/cluster/cluster.h"
#include "admin/json/offsite_draft.h"
#include "admin/offsite/access.h"
#include "admin/host/exposure.h"
#include "admin/offsite/mark.h"
#include "admin/backup/prune.h"
#include "admin/backup/report.h"
#include "admin/backup/verify.h"
#include "admin/offsite/succession.h"
#include "lib/trust/call.h"
#include "lib/trust/files.h"
#include "lib/util/process/pod.h"
#include "lib/util/text/text.h"
#include "lib/util/xmalloc.h"
#include "admin/pod/origin.h"
#include "admin/pod/sidecar.h"

static const char *const setting_flags[] = {"to",      "encrypt-to", "no-encryption",
                                            "keep",    "interval",   "compress",
                                            "archive", "continue",   "credentials-file"};

/* ---- the new settings ---- */

/* Follows the links in the part that exists. free() */
static char *resolve(const char *dir)
{
    CLEANUP(freep) char *known = xstrdup(dir), *real = NULL;

    while ((real = realpath(*known != '\0' ? known : "/", NULL)) == NULL && *known != '\0')
        *strrchr(known, '/') = '\0';
    return xasprintf("%s%s/", real != NULL && strcmp(real, "/") != 0 ? real : "",
                     dir + strlen(known));
}

static int check_outlives_pod(const char *dir)
{
    static const char *const own[] = {"/tmp/", "/var/tmp/", "/run/",
                                      "/dev/", "/restore/", "/var/lib/conclave_"};
    CLEANUP(freep) char *path = resolve(dir);

    for (size_t i = 0; i < ARRAY_LEN(own); i++)
        if (starts_with(path, admin_path(own[i])))
            return admin_fail(
                "%s is deleted with the pod. Set the Helm value backup.location to a bucket, or to a volume that all pods mount elsewhere, such as below /mnt",
                dir);
    return 0;
}

static bool is_on_device(const char *path, dev_t device)
{
    struct stat st;

    return stat(path, &st) == 0 && st.st_dev == device;
}

/* The unit has its own /tmp and cannot write to the others. */
static int check_directory(const struct managed *m, const char *dir, bool may_be_local)
{
    static const char *const hidden[] = {"/tmp/",
                                         "/var/tmp/",
                                         "/home/",
                                         "/root/",
                                         "/run/user/",
                                         "/dev/",
                                         "/usr/",
                                         "/etc/",
                                         "/boot/",
                                         "/var/log/",
                                         "/var/lib/conclave/",
                                         "/var/lib/conclave-backup/"};
    CLEANUP(freep) char *real = realpath(dir, NULL);
    CLEANUP(freep) char *path = xasprintf("%s/", real != NULL ? real : dir);
    struct stat st;

    if (*dir != '/')
        return admin_fail_usage("--to must be s3://BUCKET/PREFIX or an absolute path");
    if (in_pod() && check_outlives_pod(dir) < 0)
        return -1;
    for (size_t i = 0; i < ARRAY_LEN(hidden) && *admin_path("") == '\0' && !in_pod(); i++)
        if (starts_with(path, hidden[i]))
            return admin_fail_usage(
                UNIT_ARCHIVE
                " cannot write below %s; mount the directory elsewhere, such as below /mnt",
                hidden[i]);
    while (stat(*path != '\0' ? path : "/", &st) < 0) {
        if (*path == '\0')
            return 0;
        *strrchr(path, '/') = '\0';
    }
    if (!is_on_device(m->data_dir, st.st_dev) && !is_on_device(admin_path("/"), st.st_dev))
        return 0;
    if (!may_be_local && *admin_path("") == '\0' && !in_pod())
        return admin_fail(
            "%s is on the root file system or that of the member's data, so the backups would be lost with the host. Mount a shared directory there, or add --allow-local. Nothing was changed",
            dir);
    admin_warn(
        "%s is on the root file system or that of the member's data, so these backups do not leave the host",
        dir);
    return 0;
}

static int read_location(const struct managed *m, const struct ctl_args *args, json_t *settings)
{
    bool is_given = ctl_args_given(args, "to");
    CLEANUP(freep) char *location =
        xstrdup(is_given ? ctl_args_string(args, "to") : draft_read(settings).location);
    CLEANUP(buf_fini) struct buf opened = BUF_INIT;

    /* Changing another setting must not pick up whichever credentials the shell happens to have. */
    if (!is_given && !ctl_args_given(args, "credentials-file"))
        return 0;
    for (size_t len = strlen(location); len > strlen("s3://") && location[len - 1] == '/'; len--)
        location[len - 1] = '\0';
    if (!access_is_bucket(location) &&
        check_directory(m, location,
                        ctl_args_bool(args, "allow-local") ||
                            *ctl_args_string(args, "continue") != '\0' ||
                            strcmp(draft_read(settings).location, location) == 0) < 0)
        return -1;
    if (strcmp(draft_read(settings).location, location) != 0) {
        draft_unset(settings, DRAFT_CONTINUES);
        if (draft_read(settings).recipient_count == 0) /* That was chosen for the other location. */
            draft_unset(settings, DRAFT_RECIPIENTS);
    }
    if (access_gather(settings, location, ctl_args_string(args, "credentials-file"), true,
                      &opened) < 0)
        return -1;
    if (access_is_bucket(location) && !in_pod() &&
        exposure_check(m->trust_dir, buf_bytes(&opened), settings) < 0)
        return -1;
    if (*draft_read(settings).session_token != '\0')
        admin_warn(
            "AWS_SESSION_TOKEN is set, so the backups will fail once these credentials expire");
    return 0;
}

static int read_recipients(const struct ctl_args *args, json_t *settings)
{
    if (ctl_args_bool(args, "no-encryption") && ctl_args_given(args, "encrypt-to"))
        return admin_fail_usage("give either --encrypt-to or --no-encryption");
    if (ctl_args_bool(args, "no-encryption"))
        draft_set(settings, DRAFT_RECIPIENTS, json_array());
    if (ctl_args_given(args, "encrypt-to"))
        return access_set_recipients(settings, ctl_args_string(args, "encrypt-to"));
    return 0;
}

static int read_flags(const struct ctl_args *args, json_t *settings)
{
    const char *id = ctl_args_string(args, "continue");
    int64_t interval_s;

    if (ctl_args_given(args, "keep"))
        draft_set(settings, DRAFT_KEEP, json_integer(ctl_args_int(args, "keep")));
    if (admin_parse_seconds(ctl_args_string(args, "interval"), &interval_s) < 0)
        return admin_fail_usage("--interval must be a duration, such as 6h or 1d");
    if (ctl_args_given(args, "interval"))
        draft_set(settings, DRAFT_INTERVAL_S, json_integer(interval_s));
    if (ctl_args_given(args, "compress"))
        draft_set(settings, DRAFT_COMPRESS, json_boolean(ctl_args_bool(args, "compress")));
    if (ctl_args_given(args, "archive"))
        draft_set(settings, DRAFT_ARCHIVE, json_boolean(ctl_args_bool(args, "archive")));
    if (strlen(id) > 16 || id[strspn(id, "0123456789abcdef")] != '\0')
        return admin_fail_usage("--continue takes a cluster ID in hexadecimal");
    if (*id != '\0')
        draft_set(settings, DRAFT_CONTINUES, json_string(id));
    return read_recipients(args, settings);
}

/* Without a key or --no-encryption, only plain backups that exist already may continue. After a restore
 * or --off the recipients are gone, so the location has to tell. */
static int check_encryption(const json_t *settings, bool is_new_location)
{
    CLEANUP(arena_fini) struct arena pool = ARENA_INIT;
    struct archive_listing list;
    bool is_encrypted = false;

    if (draft_read(settings).has_chosen_encryption)
        return 0;
    if (access_list(settings, &pool, &list) < 0)
        return -1;
    FOR_EACH(timeline, list.timelines.items, list.timelines.count)
        if (timeline->backup_count > 0) {
            is_encrypted = timeline->is_last_backup_encrypted;
            is_new_location = false;
        }
    if (is_new_location)
        return admin_fail_usage(
            "the backups would contain all keys and password hashes: add --encrypt-to with an age or SSH public key, or --no-encryption. Nothing was changed");
    if (is_encrypted)
        return admin_fail(
            "the backups there are encrypted: %s",
            host_or_pod("add --encrypt-to, or --no-encryption. Nothing was changed",
                        "set the Helm value backup.encryptTo, or backup.noEncryption"));
    return 0;
}

static int check_settings(const struct managed *m, json_t *settings, bool is_new_location)
{
    CLEANUP(offsite_settings_fini) struct offsite_settings s = {0};
    CLEANUP(buf_fini) struct buf err = BUF_INIT;
    char error[OFFSITE_ERROR_BYTES];
    int status;

    if (offsite_settings_from_json(settings, &s, error) < 0)
        return admin_fail_usage("%s", error);
    admin_progress("Checking %s.", s.location);
    status = access_check(settings, admin_socket(&m->settings), &err);
    if (status == ACCESS_EXIT_FOREIGN && in_pod()) {
        int r = origin_apply(&m->settings, settings);

        if (r < 0 || (r > 0 && sidecar_save(settings) < 0))
            return -1;
        if (r > 0) {
            buf_clear(&err);
            status = access_check(settings, admin_socket(&m->settings), &err);
        }
    }
    if (status == 0)
        return check_encryption(settings, is_new_location);
    admin_fail("%s", (const char *)err.data);
    if (in_pod() && status == ACCESS_EXIT_FOREIGN &&
        *admin_setting(&m->settings, "bootstrap-snapshot") != '\0')
        return admin_fail(
            "That cluster may still run. The first pod reports whether the backups begin without that value");
    if (in_pod())
        return -1;
    if (status == ACCESS_EXIT_FOREIGN)
        return admin_fail(
            "Nothing was changed. Each cluster needs its own location. Only if this one was restored from that cluster and replaces it, add --continue with that ID");
    return admin_fail("Nothing was changed%s",
                      access_is_bucket(s.location) || s.continues != NULL
                          ? ""
                          : ". The user conclave must be able to write to the directory");
}

/* ---- putting them in force ---- */

/* `settings` NULL: off. Otherwise they were made from `previous`, which is NULL if they were off. */
static int distribute(const struct managed *m, const struct ctl_args *args, const json_t *settings,
                      const json_t *previous)
{
    json_auto_t *response = NULL;
    struct trust_error e;

    if (m->host.has_authority) {
        json_t *request =
            offsite_change_encode(settings, previous, !ctl_args_bool(args, "ignore-absent"));

        if (cluster_request(m->trust_dir, "offsite", request, m->timeout_ms, &response) < 0)
            return -1;
        cluster_warn_unreached(response, false);
    }
    /* With a registry too, because another member's trustd may have served the request. */
    if (trust_dir_make(m->trust_dir, &e) < 0 ||
        (settings != NULL ? trust_file_write_json(m->trust_dir, OFFSITE_SETTINGS_FILE, settings, &e)
                          : trust_file_remove(m->trust_dir, OFFSITE_SETTINGS_FILE, &e)) < 0)
        return admin_fail("%s", e.text);
    return 0;
}

/* In hexadecimal; free(). */
static int read_cluster_id(const struct managed *m, char **ret)
{
    CLEANUP(arena_fini) struct arena pool = ARENA_INIT;
    struct etcd_members list;
    struct trust_error e;

    if (cluster_try_member_list(admin_socket(&m->settings), false, &pool, &list, &e) < 0)
        return admin_fail("this host's member does not respond: %s", e.text);
    *ret = xasprintf("%" PRIx64, list.cluster_id);
    return 0;
}

/* The service is restarted, so that its status is of the present settings and has no earlier error. */
static int restart_service(const struct managed *m, struct offsite_status *ret)
{
    struct cluster_wait w = cluster_wait_begin(m->timeout_ms);
    struct offsite_status old;

    if (admin_systemctl("stop", UNIT_ARCHIVE_PATH, UNIT_ARCHIVE) < 0)
        return -1;
    old = report_read_status(m);
    if (admin_systemctl("start", UNIT_ARCHIVE_PATH, UNIT_ARCHIVE) < 0)
        return -1;
    for (*ret = report_read_status(m); ret->updated_ms == 0 || ret->updated_ms == old.updated_ms;
         *ret = report_read_status(m))
        if (!cluster_wait_more(&w, UNIT_ARCHIVE, "it has written no status yet"))
            return managed_fail_with_log(UNIT_ARCHIVE, "does not run");
    return 0;
}

/* `known_ms` is the time of a backup that does not count. */
static int await_copy(const struct managed *m, const json_t *settings, int64_t known_ms,
                      struct offsite_status *ret)
{
    bool needs_ca = m->host.has_authority && draft_read(settings).recipient_count > 0;
    struct cluster_wait w = cluster_wait_begin(m->timeout_ms);
    int64_t first_ms = 0; /* With a short interval, the newest backup may always be unrehearsed. */

    for (;;) {
        const struct offsite_status s = report_read_status(m);
        bool has_backup = s.backup_ms != 0 && s.backup_ms != known_ms;
        const char *awaited;

        if (has_backup && (first_ms == 0 || s.backup_ms < first_ms))
            first_ms = s.backup_ms;
        awaited = !has_backup                                      ? "a verified backup"
                  : needs_ca && !s.has_authority                   ? "the copy of the CA"
                  : s.is_broken || s.restorable_last_ms < first_ms ? "the rehearsal of a restore"
                  : s.failing_since_ms != 0                        ? "the uploads to work"
                                                                   : NULL;

        *ret = s;
        if (awaited == NULL)
            return 0;
        if (!cluster_wait_more(&w, awaited,
                               s.failing_since_ms != 0            ? s.error
                               : s.is_broken && *s.damage != '\0' ? s.damage
                               : s.is_uploader                    ? "this member makes it"
                                                                  : "another member makes it"))
            return admin_fail(
                "The settings are in force, and the members keep trying; see conclave status, and %s on each",
                host_or_pod("the journal of conclave-archive", POD_ARCHIVE_LOGS));
    }
}

/* Whoever repeats the setup makes a new key, and may believe that the saved one is enough. */
static void warn_of_replaced_keys(const json_t *old, const json_t *settings)
{
    CLEANUP(arena_fini) struct arena pool = ARENA_INIT;
    struct texts before = draft_recipients(&pool, old), now = draft_recipients(&pool, settings);

    if (now.count == 0)
        return;
    FOR_EACH(recipient, before.items, before.count)
        if (!texts_have(&now, *recipient))
            admin_warn(
                "new copies are no longer encrypted to %s. A restore needs a present private key, and for earlier moments that one too: keep both",
                *recipient);
}

static int change(const struct managed *m, const struct ctl_args *args, json_t *old, bool is_change)
{
    json_auto_t *settings = old != NULL ? json_deep_copy(old) : json_object();
    CLEANUP(freep) char *own_id = NULL;
    json_auto_t *present = NULL;
    const struct offsite_status before = report_read_status(m);
    struct offsite_status status;
    int64_t known_ms = 0;

    if (old == NULL && !ctl_args_given(args, "to"))
        return admin_fail("off-host backups are off; give a location with --to");
    if (read_location(m, args, settings) < 0 || read_flags(args, settings) < 0 ||
        read_cluster_id(m, &own_id) < 0 ||
        check_settings(m, settings, !draft_agree_on(old, settings, DRAFT_LOCATION)) < 0)
        return -1;
    if (ctl_args_given(args, "continue") && succession_check(m, settings, own_id) < 0)
        return -1;
    if (*draft_read(settings).continues == '\0')
        draft_set(settings, DRAFT_CONTINUES, json_string(own_id));
    admin_changed(ctl_args_bool(args, "now") || !json_equal(old, settings));
    if (is_change && distribute(m, args, settings, old) < 0)
        return -1;
    mark_switch(admin_socket(&m->settings), true);
    warn_of_replaced_keys(old, settings);
    if (restart_service(m, &status) < 0)
        return -1;
    /* The location may have old backups from an earlier use. */
    if (!draft_agree_on(old, settings, DRAFT_LOCATION))
        known_ms = status.backup_ms;
    else if (ctl_args_bool(args, "now") || !draft_agree_on(old, settings, DRAFT_RECIPIENTS))
        known_ms = MAX(before.backup_ms, status.backup_ms);
    if (known_ms != 0 &&
        admin_systemctl("kill", "--kill-who=main", "--signal=USR1", UNIT_ARCHIVE) < 0)
        return -1;
    admin_unlock_host();
    if (await_copy(m, settings, known_ms, &status) < 0 ||
        access_read_settings(m->trust_dir, &present) < 0)
        return -1;
    /* The predecessor's backups may be deleted, and a restored cluster has to find these. Another
     * command may have run during the wait. */
    if (json_equal(present, settings) && strcmp(draft_read(settings).continues, own_id) != 0) {
        draft_set(settings, DRAFT_CONTINUES, json_string(own_id));
        if (distribute(m, args, settings, present) < 0)
            return -1;
    }
    return report_offsite(m, settings, &status);
}

/* ---- in a pod ---- */

static int prepare_sidecar(const struct managed *m, const struct ctl_args *args, json_t *settings)
{
    if (*ctl_args_string(args, "to") == '\0')
        return admin_fail("the Helm value backup.location is empty");
    if (read_location(m, args, settings) < 0 || read_flags(args, settings) < 0)
        return -1;
    /* The chart demands the choice of encryption, because only it knows whether the release is new. */
    return sidecar_save(settings) < 0 ? -1 : check_settings(m, settings, false);
}

static int back_up_in_pod(const struct managed *m, json_t *settings)
{
    struct cluster_wait w = cluster_wait_begin(m->timeout_ms);
    struct offsite_status status;

    if (sidecar_signal(m, 0) < 0)
        return -1;
    /* Until the service has read the location, an old backup would look like the requested one. */
    while (*(status = report_read_status(m)).timeline == '\0')
        if (!cluster_wait_more(&w, "the location", status.error))
            return -1;
    if (sidecar_signal(m, SIGUSR1) < 0 || await_copy(m, settings, status.backup_ms, &status) < 0)
        return -1;
    return report_offsite(m, settings, &status);
}

/* Only the sidecar has the settings, so that the member cannot read the credentials. */
static int check_pod(const struct ctl_args *args, bool is_change)
{
    CLEANUP(managed_fini) struct managed m = {0};
    bool has_sidecar;

    if (is_change)
        return admin_fail(
            "in a pod, these settings are Helm values: change backup.enabled, backup.location, backup.encryptTo and the others with `helm upgrade` (docs/kubernetes.md)");
    if (managed_open(&m, args) < 0)
        return -1;
    has_sidecar = in_container("archive") || report_read_status(&m).updated_ms != 0;
    if (ctl_args_bool(args, "off"))
        return has_sidecar
                   ? admin_fail(
                         "first set the Helm value backup.enabled to false, and wait until all pods are replaced. Then run " POD_BACKUP_OFF)
                   : 0;
    if (in_container("archive"))
        return trust_file_exists(m.trust_dir, OFFSITE_SETTINGS_FILE) ? 0 : sidecar_signal(&m, 0);
    if (has_sidecar)
        return admin_fail("run this command in the container archive: `" POD_BACKUP "`");
    if (ctl_args_bool(args, "now") || ctl_args_bool(args, "verify") ||
        ctl_args_given(args, "prune"))
        return admin_fail(
            "off-host backups are off; the Helm value backup.enabled switches them on");
    return 0;
}

/* ---- the command ---- */

static int check_host(const struct managed *m)
{
    if (!m->has_config)
        return admin_fail("this host is not part of a cluster: there is no %s",
                          admin_path(ADMIN_CONFIG));
    if (m->settings.is_managed ? !m->host.has_authority || m->host.is_removed
                               : !m->settings.is_member)
        return admin_fail(
            "only members have the settings of off-host backups; run this command on one");
    return 0;
}

static int verify(const struct ctl_args *args)
{
    static const char *const others[] = {"encrypt-to", "no-encryption", "keep",     "interval",
                                         "compress",   "archive",       "continue", "now",
                                         "off",        "prune",         "force"};

    for (size_t i = 0; i < ARRAY_LEN(others); i++)
        if (ctl_args_given(args, others[i]))
            return admin_fail_usage("--verify changes nothing, and does not take --%s", others[i]);
    return verify_offsite(args);
}

static int run(const struct ctl_args *args)
{
    CLEANUP(managed_fini) struct managed m = {0};
    bool is_change = false, is_off = ctl_args_bool(args, "off"),
         is_now = ctl_args_bool(args, "now");
    json_auto_t *settings = NULL;

    access_set_timeout(cluster_timeout_ms(args));
    if (ctl_args_bool(args, "serve"))
        return in_container("archive")
                   ? sidecar_serve(args, prepare_sidecar)
                   : admin_fail_usage("--serve is for the container archive of the Helm chart");
    for (size_t i = 0; i < ARRAY_LEN(setting_flags); i++)
        is_change |= ctl_args_given(args, setting_flags[i]);
    if (in_pod() && check_pod(args, is_change && !ctl_args_bool(args, "verify")) < 0)
        return -1;
    if (ctl_args_bool(args, "verify"))
        return verify(args);
    if (args->argc > 0 || ctl_args_given(args, "identity") || ctl_args_given(args, "timeline"))
        return admin_fail_usage(
            "only --verify takes an argument, --identity or --timeline; to set the location, use --to");
    if (is_off && (is_change || is_now))
        return admin_fail_usage("--off takes no other setting");
    if (ctl_args_given(args, "prune") && (is_change || is_off || is_now))
        return admin_fail_usage("--prune takes no other setting");
    if (ctl_args_given(args, "force") && !ctl_args_given(args, "prune"))
        return admin_fail_usage("--force needs --prune");
    if (((is_change || is_off || is_now) && admin_lock_host() < 0) || managed_open(&m, args) < 0 ||
        check_host(&m) < 0 || (!is_off && access_read_settings(m.trust_dir, &settings) < 0))
        return -1;
    if (ctl_args_given(args, "prune"))
        return prune_timeline(&m, settings, ctl_args_string(args, "prune"),
                              ctl_args_bool(args, "yes"), ctl_args_bool(args, "force"));
    if (is_now && in_pod())
        return back_up_in_pod(&m, settings);
    if (is_change || is_now)
        return change(&m, args, settings, is_change);
    if (settings != NULL)
        return report_offsite(&m, settings, NULL);
    if (is_off && !in_pod())
        admin_changed(trust_file_exists(m.trust_dir, OFFSITE_SETTINGS_FILE));
    if (is_off && !in_pod() && distribute(&m, args, NULL, NULL) < 0)
        return -1;
    if (!is_off)
        mark_warn_if_on(admin_socket(&m.settings));
    else if (!mark_switch(admin_socket(&m.settings), false) && in_pod())
        return admin_fail("nothing was changed");
    if (in_pod())
        return admin_result(
            json_pack("{sb}", "enabled", false),
            "Off-host backups are off. The Helm value backup.enabled switches them on.");
    return admin_result(json_pack("{sb}", "enabled", false), "Off-host backups are off%s. %s",
                        m.host.has_authority ? "" : " on this host",
                        is_off ? "The credentials are deleted, and the existing copies stay."
                               : "To set them up, see conclave backup --help.");
}

#define FLAG(flag, kind, value, text)                                                              \
    {                                                                                              \
        .name = (flag), .type = CTL_FLAG_##kind, .initial = (value), .usage = (text)               \
    }
static const struct ctl_flag flags[] = {
    FLAG("to", STRING, "", "s3://BUCKET/PREFIX, or a directory that every member has mounted"),
    FLAG("encrypt-to", LINES, "",
         "encrypt to this age or SSH public key, and also back up the CA; may be repeated"),
    FLAG("no-encryption", BOOL, "false", "store the backups unencrypted, and without the CA"),
    FLAG("allow-local", BOOL, "false",
         "accept a directory on the root file system or that of the member's data"),
    FLAG("keep", INT, "7", "the number of backups to keep, each with the archive after it"),
    FLAG("interval", STRING, "24h", "the time between backups"),
    FLAG("compress", BOOL, "true", "compress with zstd; on unless =false"),
    FLAG("archive", BOOL, "true", "upload every change within seconds; on unless =false"),
    FLAG("continue", STRING, "",
         "use the location of the cluster with this ID, after a restore from it"),
    ACCESS_FLAG,
    FLAG("now", BOOL, "false", "make a backup now, and wait for it"),
    FLAG("off", BOOL, "false",
         "stop the off-host backups and delete the credentials; existing backups are kept"),
    FLAG("ignore-absent", BOOL, "false",
         "continue although an unreachable member keeps the earlier location or keys"),
    FLAG("prune", STRING, "", "delete the earlier timeline with this number or ID"),
    FLAG("force", BOOL, "false", "prune a timeline without rehearsals, whose cluster is gone"),
    FLAG("verify", BOOL, "false",
         "restore the newest state into a temporary directory, as a trial"),
    FLAG("identity", LINES, "", "with --verify: the file with the private key; may be repeated"),
    FLAG("timeline", STRING, "",
         "with --verify: the timeline to restore, if the location has several"),
    {.name = "serve",
     .type = CTL_FLAG_BOOL,
     .initial = "false",
     .usage = "be the sidecar of a pod",
     .hidden = true},
    ADMIN_FLAG_TIMEOUT("10m"),
    ADMIN_FLAG_YES,
    {0},
};

const struct admin_command admin_backup = {
    .cli =
        {.use = "backup [--verify [LOCATION]]",
         .summary = "Keep backups and a continuous archive off the hosts",
         .description =
             "Run it once on any member; without managed certificates, on each. It checks the location and waits\n"
             "for the first verified copy. Settings that are not given stay. Without flags, it shows the settings\n"
             "and what can be restored. With --verify and a location, it runs on any host.\n\n"
             "A new location needs --encrypt-to or --no-encryption, unless a key is set already.\n"
             "With --to, it reads AWS_ACCESS_KEY_ID, AWS_SECRET_ACCESS_KEY, AWS_REGION, AWS_ENDPOINT_URL and\n"
             "AWS_CA_BUNDLE from the environment or from --credentials-file, and asks for missing credentials.",
         .flags = flags},
    .run = run,
    .args_max = 1,
};
