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
#include "admin/adopt/member_list.h"
#include "admin/adopt/return_state.h"
#include "admin/json/decode.h"

#define ADOPT_RECORD "/etc/conclave/adoption.json"
/* Exists from when the way back discards a log that Conclave has used until Conclave starts again. */
#define ADOPT_UNDONE "/etc/conclave/adoption-undone"
/* An empty file, by which a repeated --undo tells that this host had an adoption. */
#define ADOPT_ENDED "/etc/conclave/adoption-ended"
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

/* The progress of a way back that keeps the writes (return.h). It is the file's field "keeping". */
struct return_record {
    bool has_begun; /* If it is false, all other fields are zero. */
    char *tool;     /* etcd's program that restores a snapshot. */
    uint64_t quota; /* etcd's quota in bytes, or 0 for none. */
    uint64_t rehearsal_ms;
    uint64_t export_timeout_ms; /* How long writes stay paused for another host's export. */
    uint64_t late_rounds;       /* How many pauses have ended because another host was slow. */
    bool may_skip;              /* --skip-wait */
    bool is_canceling;
    /* The export's freeze_receipt, and the ID of the cluster that etcd will form from it. Both are 0
     * unless etcd's new files are complete. */
    uint64_t receipt, cluster_id;
    /* The subdirectory for etcd's old files. It is NULL until the return is decided. */
    char *aside;
    bool is_set_aside;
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
    /* The files of etcd, such as keys, that Conclave cannot read in their place, and their copies. */
    struct pairs copies;
    struct arena pool;            /* for copies */
    struct adopt_members members; /* Only their names and peer URLs are set. */
    struct return_record way_back;
    /* The state of way_back at the last load or save, from which the next save has to be a move. */
    enum return_state saved_return;
    uint64_t cluster_id; /* Not saved. 0: it is that of the installed data. */
    /* Not saved either: the member for which this process has sent READY, or 0; whether etcd's
     * leader has passed that on; whether it is taken back; and whether the hosts have agreed to
     * switch. */
    uint64_t announced_id;
    bool was_heard, is_withdrawn, is_agreed;
};

void adoption_fini(struct adoption *a);
void return_record_fini(struct return_record *r);

/* The copies as {original: copy}. Returns NULL if a path is not valid UTF-8. */
json_t *adoption_encode_copies(const struct adoption *a);

/* Returns 1, or 0 if this host has no record. */
int adoption_load(struct adoption *ret);
/* The same for a reader that may lack access. Reports nothing. */
bool adoption_peek(struct adoption *ret);
/* Asserts that the step and the state of the way back are allowed moves. */
int adoption_save(struct adoption *a, enum adopt_step step);
enum return_state adoption_return_state(const struct adoption *a);
/* A sentence that names the command to repeat, or NULL if no adoption is in progress. */
const char *adoption_next_command(const struct adoption *a);
/* The same for this host's record. Reports nothing. */
const char *adoption_unfinished(void);

#endif
