/*
 * The data directory as a whole: that it is ours, private, and used by one member at a time.
 *
 * The lock is an flock on <data-dir>/lock. Every child inherits the locked descriptor, so the lock
 * is free only when the supervisor and all its children are gone: a new supervisor can never start
 * a twin of a daemon that was stopped, orphaned or is slow to exit. The file also remembers the
 * generations handed out. It may be a copy of another member's, so it names nothing outside.
 */
#ifndef CONCLAVE_SUPERVISOR_DATADIR_H
#define CONCLAVE_SUPERVISOR_DATADIR_H

#include <stdbool.h>
#include <stdint.h>
#include <sys/types.h>
#include "lib/datadir/layout.h"

struct datadir {
    char *path;
    int lock_fd; /* read-only, inherited by children; -1: not locked */
    int file_fd; /* same file, for writing; -1 likewise */
    int dir_fd;  /* of path; -1 likewise */
    char *wal_path;
    int wal_fd;          /* of that directory, locked; -1 likewise */
    uint64_t generation; /* last one handed out */
    bool is_born;        /* there is a log already */
    bool is_etcds;       /* and it is to be taken over first */
    char **new_dirs;     /* that this start has created, in that order */
    size_t new_dir_count;
};

/* Creates what is missing and checks what is there. Negative errno with *ret_why (free()); warnings
 * are logged. wal_dir "": inside. */
int datadir_open(struct datadir *d, const char *path, const char *wal_dir, enum datadir_use use,
                 char **ret_why);
/* For a proxy that keeps nothing on disk: `path` is NULL, and there is nothing to lock or to note. */
void datadir_init_absent(struct datadir *d);
bool datadir_has_log(const struct datadir *d);
/* 0; -EWOULDBLOCK with *ret_holder the pid that wrote the file (0: unknown); or negative errno. */
int datadir_try_lock(struct datadir *d, pid_t *ret_holder);
/* A WAL elsewhere is another member's when this data directory is a copy of its. Negative errno with
 * *ret_why (free()): it runs. */
int datadir_lock_wal(struct datadir *d, char **ret_why);
/* Returns the path of the data or WAL directory if it is no longer the locked one, else NULL. */
const char *datadir_displaced(const struct datadir *d);
/* Notes who we are, and reserves generations durably. In an old directory, it also marks the
 * keyspace for a comparison (lib/datadir/uncompared.h). */
int datadir_note(struct datadir *d);
uint64_t datadir_next_generation(struct datadir *d);
/* Closes a member's directory in which no member was born, and leaves it as if unused. */
int datadir_abandon(struct datadir *d);
/* After a failed start: removes the directories that it has created, unless they hold data. */
void datadir_remove_new(const struct datadir *d);
void datadir_close(struct datadir *d);

#endif
