/*
 * The record of an adoption: all that was decided before etcd stopped, and the step that comes
 * next. A resumed command and the way back read nothing else, because etcd's process is gone by
 * then, and its unit and settings may be too.
 *
 * Functions of this folder that return int have reported a failure with admin_fail.
 */
#ifndef CONCLAVE_ADMIN_ADOPT_RECORD_H
#define CONCLAVE_ADMIN_ADOPT_RECORD_H

#include <jansson.h>
#include <stdbool.h>
#include <stdint.h>

#define ADOPT_RECORD "/etc/conclave/adoption.json"
/* Exists from when the way back discards a log that Conclave has used until Conclave starts again. */
#define ADOPT_UNDONE "/etc/conclave/adoption-undone"
#define ADOPT_FILES_DIR "/etc/conclave/adopted"
#define ADOPT_LONG_PAUSE "the pause grows with the size of the data"
/* Purging Debian's etcd-server deletes it, across mount points. */
#define ADOPT_PURGED_DIR "/var/lib/etcd"

/*
 * With is_live, etcd serves for most of COPY, which includes the wait for the other hosts.
 *
 *   COPY -> INSTALL -> AWAIT_ETCD -> START -> DONE
 *     |        |           |          ^  |     |      --undo
 *     |        |           |          |  v     v
 *     +--------+-----------+------- AWAIT_CONCLAVE -> RETURN -> no record
 *
 * A canceled undo continues at INSTALL if Conclave has not used the data. The way back with the writes
 * goes from DONE to RETURN, and with --from it may first go from AWAIT_CONCLAVE to DONE.
 */
enum adopt_step {
    ADOPT_COPY,
    ADOPT_INSTALL,
    ADOPT_AWAIT_ETCD,
    ADOPT_START,
    ADOPT_DONE,
    ADOPT_AWAIT_CONCLAVE,
    ADOPT_RETURN,
};

/* No text is NULL in a complete record. Paths are absolute. */
struct adoption {
    enum adopt_step step;
    char *unit;
    bool was_running;
    bool is_converted; /* The unit has already run Conclave on this data. */
    bool is_live;      /* The data is converted while etcd serves. */
    char *old_data_dir, *old_wal_dir;
    char *data_dir, *wal_dir; /* wal_dir is "" if the WAL is in the data directory. */
    char *config, *drop_in;   /* The texts; drop_in may be "". */
    char *election_ms;
    char etcd_version[32];                 /* "": unknown */
    char *peer_url, *peer_cert, *peer_key; /* For requests to peer ports; the files may be "". */
    json_t *copies;                        /* {original: copy} */
    json_t *members;                       /* {first peer URL: name} */
    json_t *keeping;     /* The progress of a way back that keeps the writes (return.h), or NULL. */
    uint64_t cluster_id; /* Not saved. 0: it is that of the installed data. */
    /* Not saved either: the member for which this process has sent READY, or 0; whether etcd's
     * leader has passed that on; whether it is taken back; and whether the hosts have agreed to
     * switch. */
    uint64_t announced_id;
    bool was_heard, is_withdrawn, is_agreed;
};

void adoption_fini(struct adoption *a);
/* Returns 1, or 0 if this host has no record. */
int adoption_load(struct adoption *ret);
/* The same for a reader that may lack access. Reports nothing. */
bool adoption_peek(struct adoption *ret);
int adoption_save(struct adoption *a, enum adopt_step step);
/* Whether this host has begun to replace Conclave, on the way back with the writes. */
bool adoption_return_is_decided(const struct adoption *a);
/* A sentence that names the command to repeat, or NULL if no adoption is under way. */
const char *adoption_next_command(const struct adoption *a);
/* The same for this host's record. Reports nothing. */
const char *adoption_unfinished(void);

#endif
