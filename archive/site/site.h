/* What a host that uploads works with: its settings, its member, the store, and the timeline. */
#ifndef CONCLAVE_ARCHIVE_SITE_SITE_H
#define CONCLAVE_ARCHIVE_SITE_SITE_H

#include "archive/commands.h"
#include "archive/format/head.h"
#include "archive/site/member.h"
#include "archive/format/findings.h"
#include "lib/offsite/settings.h"
#include "lib/stream/pack.h"

#define SITE_WORK_DIR "work"   /* in the state directory: the backup that is being made */
#define SITE_CHECK_DIR "check" /* likewise: a snapshot that is being compared */

/* What continuity.c remembers. */
struct continuity {
    uint64_t generation;    /* of the member, when it was found to continue */
    uint64_t leader;        /* the leader's process, when the time last agreed */
    int64_t term;           /* and its term */
    int64_t mistimed;       /* the revision whose time differed at the last comparison */
    struct name backup;     /* this one, which was the newest */
    bool is_broken;         /* The member has another history than the timeline. */
    int64_t witnessed;      /* the revision of its own last witness of that backup */
    struct processes named; /* A record has named these, or needs none. */
    uint64_t due_ms;        /* of continuity_step */
    uint64_t suspect_ms,
        suspected_ms; /* for how long no record has vouched for it, and when last */
    /* The users or v2 keys of this generation were found to differ from those of this backup. */
    uint64_t unlike_generation;
    struct name unlike_backup;
    bool is_archive_stuck; /* In this step it has compared the head, but uploads keep failing. */
};

struct site {
    const struct arguments *args;
    struct offsite_settings settings;
    struct pack_options packing;
    struct store *store;
    struct member member;
    struct timeline timeline; /* without segments; its number is 0 until one is chosen */
    uint64_t wal;             /* the member's at that time */
    struct findings findings; /* of its last rehearsal */
    struct continuity continuity;
    struct series heads, witnesses, claims;
    struct wals enrolled; /* the last ones that were written there */
};

/* Functions that take an io_error return 0 or -1, unless they return a status. */
int settings_read(const char *path, struct offsite_settings *ret, struct io_error *e);

/* Reads the settings and opens the store with the marker, `cancel` and limits of `how`. A location
 * that is continued must always have its marker. */
int site_open(struct site *s, const struct store_options *how, struct io_error *e);
void site_close(struct site *s); /* leaves the member */
void site_fini(struct site *s);

/*
 * Finds the newest timeline of the observed cluster, or else names a new one, for which *ret_is_new
 * is set. Timelines up to the number `spent` are of another history. Writes nothing.
 *
 * The IDs are not enough, since a cluster that is wiped or restored again has the same ones. The
 * timeline must also name a WAL that the member has or replicates with.
 */
enum status site_find_timeline(struct site *s, unsigned int spent, struct timeline_id *ret,
                               bool *ret_is_new, struct io_error *e);
/* Adds the observed WALs, the ID of the CA and the origin to a timeline. */
int site_enroll(struct site *s, const struct timeline_id *id, struct io_error *e);
/* Whether the observed member is still the one for which the timeline was chosen. */
bool site_is_on_timeline(const struct site *s);

uint64_t site_recipients_digest(const struct site *s);
/* Packs and stores an object, reads it back, and removes it if it differs. */
int site_upload(struct site *s, const char *name, struct bytes content, struct store_digest *ret,
                struct io_error *e);
/* The text is its content; NULL: none. */
int site_put_receipt(struct site *s, const char *name, const struct store_digest *digest,
                     struct flaws flaws, const char *text, struct io_error *e);
/* Packs and stores a segment or a lease log with its receipt. The next rehearsal reads it back. */
int site_archive(struct site *s, const char *name, struct bytes content, struct flaws flaws,
                 const char *receipt, struct io_error *e);

#endif
