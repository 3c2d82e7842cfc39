/*
 * Keeps the log file from growing without end, with the settings and file names of etcd, which has
 * them of the Go package lumberjack: "etcd.log" becomes "etcd-2026-12-18T10-00-00.000.log", and
 * only so many of these are kept, for so many days, compressed if wanted.
 *
 * Several processes append to the file and only the supervisor renames it. It looks at the size once
 * a second, so a file is larger than its limit by what a second brings. The daemons are told to open
 * their log anew, and until they have, their lines go to the renamed file.
 */
#ifndef CONCLAVE_SUPERVISOR_LOG_ROTATION_H
#define CONCLAVE_SUPERVISOR_LOG_ROTATION_H

#include "lib/settings/log_rotation_conf.h"

struct loop;
struct log_rotation;

struct log_rotation_args {
    struct loop *loop;
    const char *path; /* copied */
    struct log_rotation_conf conf;
    void (*on_renamed)(void *user); /* whoever writes the log has to open it anew */
    void *user;
};

struct log_rotation *log_rotation_new(const struct log_rotation_args *args);
void log_rotation_free(struct log_rotation *r); /* NULL is fine; ends what is being compressed */

#endif
