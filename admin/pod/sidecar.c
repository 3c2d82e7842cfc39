/* See sidecar.h. */
#include "admin/pod/sidecar.h"

#include <errno.h>
#include <libgen.h>
#include <signal.h>
#include <sys/stat.h>
#include <unistd.h>
#include "admin/cli/output.h"
#include "admin/host/system.h"
#include "admin/offsite/access.h"
#include "admin/offsite/mark.h"
#include "lib/offsite/status.h"
#include "lib/util/clock.h"
#include "lib/util/process/process_one.h"
#include "lib/util/xmalloc.h"

#define SETTINGS_FILE ADMIN_TRUST_DIR "/" OFFSITE_SETTINGS_FILE
#define PID_FILE ADMIN_TRUST_DIR "/archive.pid"
/* The member's volume. The state directory is lost with the pod, but has files too large for that disk. */
#define VOLUME_DIR "/var/lib/conclave_volume"

enum { PAUSE_MS_MIN = 250, PAUSE_MS_MAX = 8000 };

int sidecar_save(const json_t *settings)
{
    CLEANUP(freep) char *text = json_dumps(settings, JSON_COMPACT);

    return admin_write_file(admin_path(SETTINGS_FILE), bytes_str(text), 0600);
}

/* Returns only after a failure. */
static void become_service(const struct managed *m)
{
    CLEANUP(freep) char *pid = xasprintf("%ld\n", (long)getpid());
    CLEANUP(freep) char *status = xstrdup(admin_offsite_status_path(&m->settings));
    const char *program = admin_helper("conclave-archive"), *volume = admin_path(VOLUME_DIR);

    if (admin_write_file(admin_path(PID_FILE), bytes_str(pid), 0600) < 0)
        return;
    mark_switch(admin_socket(&m->settings), true);
    umask(007);
    fprintf(stderr, "The location has passed its check, and the uploads begin.\n");
    execl(program, program, "run", "--settings", admin_path(SETTINGS_FILE), "--state",
          dirname(status), "--admin-socket", admin_socket(&m->settings),
          access(volume, F_OK) == 0 ? "--durable-state" : NULL, volume, (char *)NULL);
    admin_fail_path(program, errno);
}

static void report(const struct managed *m, struct offsite_status *reported, const char *error)
{
    const char *path = admin_offsite_status_path(&m->settings);
    bool is_news = strncmp(reported->error, error, sizeof(reported->error) - 1) != 0;
    int r;

    if (is_news)
        fprintf(stderr, "Off-host backups do not run, and are tried again: %s\n", error);
    snprintf(reported->error, sizeof(reported->error), "%s", error);
    reported->updated_ms = clock_unix_ns() / 1000000;
    if (reported->failing_since_ms == 0)
        reported->failing_since_ms = reported->updated_ms;
    if ((r = offsite_status_save(path, reported)) < 0 && is_news)
        fprintf(stderr, "Warning: cannot write %s: %s\n", path, strerror(-r));
}

int sidecar_serve(const struct ctl_args *args, sidecar_prepare *prepare)
{
    struct offsite_status reported = {0};

    process_one_exit_on_signals(PROCESS_ONE_SERVER);
    signal(SIGUSR1, SIG_IGN); /* until the service has its handler */
    access_set_timeout(0);
    for (unsigned int pause_ms = PAUSE_MS_MIN;;
         pause_ms = MIN(2 * pause_ms, (unsigned int)PAUSE_MS_MAX)) {
        CLEANUP(managed_fini) struct managed m = {0};
        CLEANUP(freep) char *error = NULL;
        json_auto_t *settings = json_object();

        unlink(admin_path(PID_FILE));
        admin_catch_begin();
        if (managed_open(&m, args) == 0 && prepare(&m, args, settings) == 0)
            become_service(&m);
        error = admin_catch_end();
        report(&m, &reported, error);
        admin_sleep_ms(pause_ms);
    }
}

int sidecar_signal(const struct managed *m, int number)
{
    CLEANUP(freep) char *text = config_file_read(admin_path(PID_FILE));
    pid_t pid = text != NULL ? (pid_t)strtol(text, NULL, 10) : 0;
    struct offsite_status status = {0};

    if (pid > 0 && kill(pid, number) == 0)
        return 0;
    (void)offsite_status_load(admin_offsite_status_path(&m->settings), &status);
    return admin_fail("off-host backups do not run in this pod: %s",
                      *status.error != '\0' ? status.error : "they are still starting");
}
