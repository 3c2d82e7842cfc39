/*
 * A data directory of etcd becomes one of ours before the daemons start: conclave-restore does it
 * (restore/README.md), in steps that a crash at any point leaves either not begun or to be gone on with.
 */
#ifndef CONCLAVE_SUPERVISOR_TAKEOVER_H
#define CONCLAVE_SUPERVISOR_TAKEOVER_H

#include <stdbool.h>

struct settings;

/* An etcd's data is there, or a takeover was cut off. Warns of a stray member/snap/db. */
bool takeover_is_due(const char *data_dir, const char *wal);
/* 0, or negative with *ret_why (free()): it is left as it was. */
int takeover_run(const char *data_dir, const struct settings *s, const char *libexec_dir,
                 char **ret_why);

#endif
