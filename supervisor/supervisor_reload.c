/*
 * Handles SIGHUP and log rotation: it rereads the configuration, passes it to the children, and has
 * them reopen their log files.
 */
#include "supervisor/supervisor_internal.h"

#include <errno.h>
#include <inttypes.h>
#include <signal.h>
#include <systemd/sd-daemon.h>
#include <termios.h>
#include <time.h>
#include "lib/audit/target.h"
#include "lib/log/log.h"
#include "lib/log/log_relay.h"
#include "lib/util/xmalloc.h"
#include "supervisor/children/child.h"
#include "supervisor/logfiles/log_rotation.h"
#include "supervisor/systemd/notify.h"

/* ---- log files ---- */

static void on_log_renamed(void *user)
{
    struct supervisor *sv = user;

    for (size_t i = 0; i < sv->child_count; i++)
        child_reopen_log(sv->children[i]);
}

/* Somebody else may have renamed them, as logrotate does. */
static void reopen_log(struct supervisor *sv)
{
    log_reopen();
    on_log_renamed(sv);
}

void supervisor_start_log_rotation(struct supervisor *sv)
{
    struct log_rotation_args args = {.loop = sv->loop, .on_renamed = on_log_renamed, .user = sv};
    CLEANUP(freep) char *path = NULL;
    CLEANUP(freep) char *why = NULL;

    if (!settings_bool(sv->args.settings, "enable-log-rotation") ||
        log_rotation_read(sv->args.settings, &args.conf, &path, &why) < 0)
        return;
    args.path = path;
    if (args.path != NULL)
        sv->log_rotation = log_rotation_new(&args);
    args.path = audit_target_file(settings_text(sv->args.settings, "audit-log"));
    if (args.path != NULL)
        sv->audit_rotation = log_rotation_new(&args);
}

/* ---- reload ---- */

static void tell_reloading(void)
{
    struct timespec now;

    clock_gettime(CLOCK_MONOTONIC, &now);
    notify_manager("RELOADING=1\nMONOTONIC_USEC=%" PRIu64,
                   (uint64_t)now.tv_sec * 1000000 + (uint64_t)now.tv_nsec / 1000);
}

static void take_log_level(struct supervisor *sv)
{
    CLEANUP(freep) char *text = settings_log_level(sv->args.settings, "supervisor");
    enum log_level level;

    if (log_level_parse(text, &level))
        log_set_level(level);
}

/* Whether one of the standard streams is a terminal that was closed: nobody sees this member any
 * more, and whoever closed it takes it for ended. */
static bool terminal_is_gone(void)
{
    struct termios ignored;

    for (int fd = STDIN_FILENO; fd <= STDERR_FILENO; fd++) {
        if (tcgetattr(log_relay_target(fd), &ignored) < 0 && errno == EIO)
            return true;
    }
    return false;
}

void supervisor_reload(struct supervisor *sv)
{
    struct settings newer = {0};
    struct settings_error error = {0};
    enum settings_action action;
    CLEANUP(freep) char *ignored = NULL;

    if (sv->phase != PHASE_RUNNING)
        return;
    tell_reloading();
    if (settings_load(&newer, sv->args.argc, sv->args.argv, sv->args.env, &action, &error) < 0) {
        log_error("reload refused, keeping the old settings: %s", error.text);
    } else {
        settings_reload(sv->args.settings, &newer, &ignored);
        take_log_level(sv);
        if (ignored != NULL)
            log_warn("reload: these changed but need a restart: %s", ignored);
        for (size_t i = 0; i < sv->child_count; i++)
            supervisor_send_conf(sv, sv->children[i]);
        log_info("settings reloaded");
    }
    settings_error_fini(&error);
    settings_fini(&newer);
    if (sv->told_manager)
        notify_manager("READY=1");
}

void supervisor_on_sighup(void *user)
{
    if (terminal_is_gone()) {
        supervisor_on_stop_signal(user, SIGHUP);
        return;
    }
    reopen_log(user);
    supervisor_reload(user);
}
