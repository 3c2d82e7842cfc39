/*
 * The private directory of the links' sockets. Its path is short, because the path of a unix socket
 * holds 107 bytes.
 *
 * Whose it is says the directory alone: its supervisor holds an flock on it, which ends with the
 * process. So what nobody holds was left behind and may go, and what a copied data directory or
 * any other file says of it counts for nothing. systemd-tmpfiles respects the same lock.
 */
#ifndef CONCLAVE_SUPERVISOR_RUNDIR_H
#define CONCLAVE_SUPERVISOR_RUNDIR_H

#include <stdbool.h>

struct rundir {
    char *path;
    int fd;    /* of the directory, locked; -1: none */
    bool lost; /* it was removed and could not be made again: told once */
};

/* `base` "": the first usable one of $RUNTIME_DIRECTORY, /tmp, $XDG_RUNTIME_DIR, /dev/shm and
 * `data_dir`. Removes what killed members left there. Negative errno with *ret_why (free()). */
int rundir_open(struct rundir *d, const char *base, const char *data_dir, char **ret_why);
/* Makes it again, under the same name, when somebody removed it. Costs next to nothing. */
void rundir_keep(struct rundir *d);
void rundir_close(struct rundir *d); /* removes it */

#endif
