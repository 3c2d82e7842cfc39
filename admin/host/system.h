/*
 * This host's paths, service user, units and other programs.
 *
 * CONCLAVE_ROOT, for tests, is a prefix for every fixed path; systemctl is found by PATH. Functions
 * that return int have reported a failure with admin_fail, unless their comment says otherwise.
 */
#ifndef CONCLAVE_ADMIN_SYSTEM_H
#define CONCLAVE_ADMIN_SYSTEM_H

#include <stdbool.h>
#include <stdint.h>
#include <sys/types.h>
#include "lib/util/buf.h"

#define ADMIN_CONFIG "/etc/conclave/conclave.yml"
#define ADMIN_ENVIRONMENT "/etc/default/conclave"
#define ADMIN_STATE_DIR "/var/lib/conclave"
#define ADMIN_TRUST_DIR "/var/lib/conclave_trust"
#define ADMIN_RUNTIME_DIR "/run/conclave"
#define ADMIN_STARTED_CONFIG ADMIN_RUNTIME_DIR "/started.yml" /* conclave.service makes it. */
#define ADMIN_SOCKET ADMIN_RUNTIME_DIR "/admin.sock"

#define UNIT_MEMBER "conclave.service"
#define UNIT_PROXY "conclave-proxy.service"
#define UNIT_TRUST "conclave-trust.service"
#define UNIT_SECURE "conclave-secure.service"
#define UNIT_SECURE_PATH "conclave-secure.path"
#define UNIT_BACKUP "conclave-backup.service"
#define UNIT_BACKUP_TIMER "conclave-backup.timer"
#define UNIT_ARCHIVE "conclave-archive.service"
#define UNIT_ARCHIVE_PATH "conclave-archive.path"

/* A fixed path under CONCLAVE_ROOT. The result lasts until the program exits. */
const char *admin_path(const char *path);
/* The installed `conclave` or `conclavectl`, and a program in libexec. They last as long. */
const char *admin_program(const char *name);
const char *admin_helper(const char *name);

/* Requires root (except under CONCLAVE_ROOT), and takes a lock that lasts until the program exits. */
int admin_lock_host(void);
/* The same, but waits while another command holds it. */
int admin_await_host_lock(void);
void admin_unlock_host(void);

/* The user conclave and its group; the caller's own if it is not root or there is no such user. */
void admin_service_user(uid_t *ret_uid, gid_t *ret_gid);
/* Creates the directory and its parents if necessary, and gives it to the service user. */
int admin_make_dir(const char *path, mode_t mode);
/* Replaces a file atomically and durably. The service's group owns it. */
int admin_write_file(const char *path, struct bytes text, mode_t mode);

struct admin_run {
    const char *const *argv; /* argv[0] is searched in PATH. */
    const char *const *env;  /* NULL: this program's. */
    const char *dir;         /* NULL: this program's. */
    const char *in;          /* Its input, which it may also open as /dev/stdin. NULL: none. */
    bool as_service;         /* It runs as the service's user. */
    /* These receive the output as a C string. NULL: it goes to this program's stderr. */
    struct buf *out, *err;
};
/* Runs a program, and reports nothing. Returns its exit status, 127 if it cannot be
 * executed, or 128 plus the signal that ended it. */
int admin_run(const struct admin_run *run);
/* Why conclavectl failed, from admin_run's result and the standard error without its progress lines. */
const char *admin_ctl_reason(int status, const struct buf *err);

/* admin_systemctl("enable", "--now", UNIT_BACKUP_TIMER) */
#define admin_systemctl(...)                                                                       \
    admin_systemctl_argv((const char *const[]){"systemctl", __VA_ARGS__, NULL})
int admin_systemctl_argv(const char *const *argv);
/* A property of `systemctl show`, or "" if that fails. free(). */
char *admin_unit_property(const char *unit, const char *property);
/* Earlier attempts no longer count towards systemd's limit of starts. Reports nothing. */
void admin_unit_reset_failed(const char *unit);
/* Whether the unit runs, or is starting or stopping. */
bool admin_unit_is_running(const char *unit);

void admin_sleep_ms(unsigned int ms);

#endif
