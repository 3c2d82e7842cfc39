/* It takes the steps of `conclave restore` on a new host, and stops before the member would start. */
#include "admin/backup/verify.h"

#include <errno.h>
#include <inttypes.h>
#include <sys/mman.h>
#include <unistd.h>
#include "admin/backup/report.h"
#include "admin/host/scratch.h"
#include "admin/json/offsite_draft.h"
#include "admin/offsite/access.h"
#include "admin/pod/sidecar.h"
#include "admin/recovery/restore_data.h"
#include "admin/recovery/restore_source.h"
#include "lib/trust/records.h"
#include "lib/trust/registry.h"
#include "lib/util/fs/atomic_file.h"
#include "lib/util/process/pod.h"

static int build_member(const struct restore_source *source, const char *dir)
{
    static const struct restore_member member = {.name = "trial",
                                                 .peer_urls = "http://localhost:2380",
                                                 .cluster = "trial=http://localhost:2380",
                                                 .token = "trial",
                                                 .bump_revision = "0"};
    CLEANUP(freep) char *data_dir = xasprintf("%s/data", dir);
    CLEANUP(restore_data_close) struct restore_data data;

    if (restore_data_open(&data, source->path, source->name) < 0)
        return -1;
    data.data_dir = data_dir;
    data.wal_dir = "";
    return restore_data_lock(&data) < 0 ? -1 : restore_data_replace(&data, &member, stderr);
}

static int issue_certificate(json_t *authority, const char *dir)
{
    CLEANUP(freep) char *trust_dir = xasprintf("%s/trust", dir);
    const struct trust_create_args args = {.cluster = registry_settings(authority).cluster,
                                           .name = "trial-restore",
                                           .address = "trial-restore.invalid",
                                           .registry = authority};
    struct trust_error e;

    return trust_create(trust_dir, &args, &e) < 0
               ? admin_fail("the stored CA cannot be restored: %s", e.text)
               : 0;
}

/* The revision is 0 after a failure. Credentials that can only read are enough for the trial itself. */
static bool record(const struct restore_source *source, int64_t revision)
{
    CLEANUP(freep) char *to = xasprintf("%" PRId64, revision);
    const struct archive_fetch *report =
        source->fetched.verbatim != NULL ? &source->fetched : &source->refusal;
    const char *timeline = report->verbatim != NULL ? report->timeline : source->timeline;
    const char *words[] = {
        "note-trial", draft_read(source->settings).location, "--timeline", timeline, "--to", to,
        NULL};
    CLEANUP(buf_fini) struct buf err = BUF_INIT;

    if (source->settings == NULL || *timeline == '\0') /* a file, or a refusal to choose */
        return false;
    if (access_run_archive(source->settings, words, (struct admin_run){.err = &err}) == 0)
        return true;
    admin_warn(
        "conclave status will not show this trial, because it cannot be recorded in the location: %s",
        (const char *)err.data);
    return false;
}

/* `data_dir` is that of the host's member, or NULL. A new backup mends only the timeline that the
 * member uploads to, which `is_own` tells. */
static int try_restore(struct restore_source *source, const char *data_dir, bool is_own)
{
    CLEANUP(scratch_dir_close) struct scratch_dir scratch = {0};
    const char *remedy = is_own ? ". Run conclave backup --now, and repeat the trial" : "";
    int r = restore_source_open(source);
    bool is_built =
        r >= 0 && scratch_open(&scratch) >= 0 && build_member(source, scratch.dir) >= 0 &&
        (source->authority == NULL || issue_certificate(source->authority, scratch.dir) >= 0);

    /* The members would otherwise report an earlier success, and need hours to find the cause. */
    if (source->is_refused || (r >= 0 && !is_built) || source->fetched.is_ca_lost)
        (void)record(source, 0);
    if (source->is_refused)
        return admin_fail(
            "the trial restore has FAILED. The error above is what a real restore would report, and its advice is for that%s",
            remedy);
    if (!is_built)
        return admin_fail("the trial restore has FAILED");
    if (source->fetched.is_ca_lost)
        return admin_fail("the trial restore has FAILED, because the CA is missing%s", remedy);
    restore_source_explain(source, data_dir != NULL ? data_dir : scratch.dir);
    return admin_result(json_pack("{sb sb sb so*}", "verified", true, "ca_verified",
                                  source->authority != NULL, "recorded",
                                  record(source, source->fetched.revision), "fetched",
                                  verbatim_encode(source->fetched.verbatim)),
                        "The trial restore of %s has succeeded, %s. Its files are deleted.",
                        source->point != NULL ? source->point : source->name,
                        source->authority != NULL ? "with the CA" : "without a CA");
}

/* A pod has no shell for <(COMMAND), and must not store the key. The file stays open for the children. */
static int take_identity(char **ret_path)
{
    int fd = memfd_create("identity", 0);
    ssize_t n = 1;
    char chunk[1024];
    int r = fd < 0 ? -errno : 0;

    while (r == 0 && n > 0) {
        n = read(STDIN_FILENO, chunk, sizeof(chunk));
        r = n < 0 ? -errno : file_write_all(fd, (struct bytes){(const uint8_t *)chunk, (size_t)n});
    }
    explicit_bzero(chunk, sizeof(chunk));
    if (r < 0)
        return admin_fail_path("standard input", r);
    if (lseek(fd, 0, SEEK_CUR) == 0)
        return admin_fail_usage("standard input has no key; kubectl exec needs -i to pass it on");
    *ret_path = xasprintf("/proc/self/fd/%d", fd);
    return 0;
}

int verify_offsite(const struct ctl_args *args)
{
    CLEANUP(managed_fini) struct managed m = {0};
    CLEANUP(restore_source_close) struct restore_source source = {
        .name = args->argc > 0 ? args->argv[0] : "",
        .moment = "",
        .timeline = ctl_args_string(args, "timeline"),
        .identity = ctl_args_string(args, "identity"),
        .credentials_file = ctl_args_string(args, "credentials-file"),
        .trust_dir = admin_path(ADMIN_TRUST_DIR),
        .allows_older_users = true, /* The members back up such a change by themselves. */
        .wants_authority = true};
    json_auto_t *settings = NULL;
    CLEANUP(freep) char *identity = NULL;
    struct offsite_status status;

    if (ctl_args_given(args, "to"))
        return admin_fail_usage(
            "--verify always restores the newest state, and does not take --to; give a location as the argument");
    if (in_pod() && strcmp(source.identity, "-") == 0) {
        if (take_identity(&identity) < 0)
            return -1;
        source.identity = identity;
    }
    if (*source.name != '\0')
        return try_restore(&source, NULL, false);
    if (managed_open(&m, args) < 0 || access_read_settings(m.trust_dir, &settings) < 0)
        return -1;
    if (settings == NULL)
        return admin_fail_usage(
            "this host has no off-host settings; run conclave backup --verify LOCATION");
    /* A sidecar also has settings that were refused, as for the location of another cluster. */
    if (in_pod() && sidecar_signal(&m, 0) < 0)
        return -1;
    status = report_read_status(&m);
    if (in_pod() && *status.timeline == '\0')
        return admin_fail("this cluster has no backup there yet%s%s",
                          *status.error != '\0' ? ": " : "", status.error);
    source.name = draft_read(settings).location;
    source.trust_dir = m.trust_dir;
    if (*source.timeline == '\0')
        source.timeline = status.timeline;
    return try_restore(&source, m.data_dir,
                       *status.timeline != '\0' && strcmp(source.timeline, status.timeline) == 0);
}
