/* See auto_member.h. */
#include "supervisor/auto_member.h"

#include <errno.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>
#include "lib/daemon/daemon.h"
#include "lib/datadir/member_files.h"
#include "lib/log/log.h"
#include "lib/settings/settings.h"
#include "lib/util/process/pod.h"
#include "lib/util/process/process_one.h"
#include "lib/util/fs/small_file.h"
#include "lib/util/fs/tree.h"
#include "lib/util/xmalloc.h"
#include "supervisor/children/discovery.h"
#include "supervisor/children/helper.h"
#include "supervisor/datadir.h"
#include "supervisor/standby.h"
#include "supervisor/supervisor.h"

static int clear(struct datadir *d)
{
    CLEANUP(freep) char *why = NULL;
    int r = standby_set_data_aside(d, &why);

    if (r < 0)
        log_error("the data of the removed member in %s cannot be set aside: %s", d->path,
                  why != NULL ? why : strerror(-r));
    return r;
}

static void log_line(void *user, const char *line)
{
    log_write(strncmp(line, "Error", 5) == 0 ? LOG_LEVEL_ERROR : LOG_LEVEL_INFO,
              "bootstrap-snapshot: %s", line);
}

/* What the fetch of the file has learned from its location (admin/pod/origin.h); free(). */
static char *read_known_revision(const struct settings *s)
{
    CLEANUP(freep) char *path = xasprintf("%s.revision", settings_text(s, "bootstrap-snapshot"));
    CLEANUP(buf_fini) struct buf text = BUF_INIT;

    return small_file_read(path, &text) < 0
               ? xstrdup("0")
               : xasprintf("%.*s", (int)text.len, (const char *)text.data);
}

static int build(const struct settings *s, const char *stage, const char *ids,
                 const char *libexec_dir)
{
    CLEANUP(freep) char *program = xasprintf("%s/conclave-restore", libexec_dir);
    CLEANUP(freep) char *known = read_known_revision(s);
    const char *const argv[] = {program,
                                "--data-dir",
                                stage,
                                "--name",
                                settings_text(s, "name"),
                                "--initial-cluster",
                                settings_text(s, "initial-cluster"),
                                "--initial-advertise-peer-urls",
                                settings_text(s, "initial-advertise-peer-urls"),
                                "--member-ids",
                                ids,
                                "--recover-above",
                                known,
                                "--",
                                settings_text(s, "bootstrap-snapshot"),
                                NULL};

    return helper_run(&(struct helper_args){
        .argv = argv, .stdin_fd = -1, .out_fd = STDERR_FILENO, .on_line = log_line});
}

/* The applicant's file tells raftd that the bootstrap is not complete. */
static int put_in_place(const struct datadir *d, const char *stage)
{
    CLEANUP(freep) char *empty = xasprintf("%s/" DATA_MEMBER, d->path);
    CLEANUP(freep) char *restored = xasprintf("%s/" DATA_MEMBER, stage);
    int r = datadir_has_data(d->path, "") ? -EEXIST : 0;

    if (r == 0)
        r = finding_write(restored, DATA_APPLICANT, "", true);
    if (r < 0)
        return r;
    tree_remove(empty);
    return datadir_move_in(d->path, DATADIR_TOP);
}

static int restore(const struct datadir *d, const struct settings *s, const char *ids,
                   const char *libexec_dir)
{
    CLEANUP(freep) char *stage = xasprintf("%s/" DATA_RESTORE_STAGE, d->path);
    int r;

    tree_remove(stage);
    r = mkdir(stage, 0700) == 0 ? 0 : -errno;
    if (r == 0)
        r = build(s, stage, ids, libexec_dir);
    if (r == 0)
        r = put_in_place(d, stage);
    tree_remove(stage);
    /* There it is a decrypted copy on the node's own disk, which the pod has fetched itself. */
    if (r == 0 && in_pod())
        (void)unlink(settings_text(s, "bootstrap-snapshot"));
    if (r < 0)
        log_error("%s cannot be restored into %s, so no cluster was created: %s",
                  settings_text(s, "bootstrap-snapshot"), d->path,
                  r == -EIO ? "see above" : strerror(-r));
    return r;
}

int auto_member_prepare(struct datadir *d, struct settings *s, const struct supervisor_end *end,
                        const char *libexec_dir)
{
    process_one_exit_on_signals(PROCESS_ONE_SERVER); /* The loop has taken its handlers along. */
    if (datadir_displaced(d) != NULL) {
        log_error("%s " DAEMON_DISPLACED_TEXT, datadir_displaced(d));
        return -ESTALE;
    }
    if (end->needs_permit)
        return discovery_ask_permit(s, libexec_dir);
    return end->founder_ids != NULL ? restore(d, s, end->founder_ids, libexec_dir) : clear(d);
}
