/*
 * The objects of a location: their names, and the small ones that are never encrypted. Hosts cannot
 * decrypt what they wrote, so all that resuming, listing and retention need is here. The format is
 * defined in README.md. Functions that take an io_error return 0 or -1.
 */
#ifndef CONCLAVE_ARCHIVE_FORMAT_LAYOUT_H
#define CONCLAVE_ARCHIVE_FORMAT_LAYOUT_H

#include <jansson.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include "archive/format/provenance.h"
#include "archive/store/store.h"
#include "lib/offsite/settings.h"
#include "lib/util/text/json_fields.h"
#include "lib/util/macros.h"

#define LAYOUT_MANIFEST_SUFFIX ".json"
enum { LAYOUT_FORMAT = 1 };
enum { LAYOUT_TIME_ERROR_MS = 3000 }; /* by so much the recorded time of a change can be late */
enum { LAYOUT_SETBACK_MS = 60000 };   /* times that go back by less can be those of late arrivals */

struct name {
    char text[200];
};

#define NAME(...)                                                                                  \
    __extension__({                                                                                \
        struct name name_;                                                                         \
        snprintf(name_.text, sizeof(name_.text), __VA_ARGS__);                                     \
        name_;                                                                                     \
    })

/* One history of revisions. */
struct timeline_id {
    unsigned int number;
    uint64_t cluster_id, incarnation;
    char text[48];
};

enum reason { REASON_NONE, REASON_SCHEDULE, REASON_GAP, REASON_ACCESS, REASON_RECIPIENTS };
extern const char *const reason_names[REASON_RECIPIENTS + 1];

struct backup {
    char *name;
    int64_t revision, number;
    int64_t time_ms; /* when the revision had certainly been made */
    enum reason reason;
    uint64_t bytes;      /* 0: only the manifest is left */
    uint64_t raft_index; /* after timeline_load_indexes; 0: unknown */
};

struct segment_object {
    char *name;
    int64_t first, last; /* first is last + 1 if it has no revision */
    int64_t until_ms;    /* up to then, no revision after `last` was made */
    uint64_t bytes;
};

/* The grants and ends of leases in the Raft entries after one index, up to another. */
struct lease_object {
    char *name;
    uint64_t after, last;
    int64_t revision; /* None of them precedes this one. */
    uint64_t wal;     /* the writer's, since members can know more or less of the same entries */
    uint64_t bytes;
};

/* The lease logs up to this index lead to a table with this sequence and digest (history.proto). */
struct lease_cursor {
    uint64_t index; /* 1: there has been no lease; 0: the uploader records none */
    uint64_t sequence, digest;
    uint32_t tail;              /* a fingerprint of the last change; 0: unknown */
    int64_t revision, until_ms; /* No further change precedes these. */
};

struct authority_object {
    char *name;
    int64_t version, number;
    uint64_t digest; /* of the text and the recipients */
    uint64_t bytes;
};

/* What can keep a restore from using an intact object. */
struct flaws {
    uint64_t break_end; /* It lacks the changes of leases up to this index, */
    int64_t undated_ms; /* and the times of changes up to then. 0: none. */
    /* It may disagree with an overlapping one from under another leader, because disks can have been
     * rolled back in between. This is the leader's process, or 0 if the head has asked for the object. */
    uint64_t leader;
};

/* What was uploaded as a segment, a lease log or a copy of the CA. All of it is in the receipt's name.
 * The content of a segment's receipt is for join.c. */
struct receipt {
    uint64_t key; /* receipt_key of the object */
    uint64_t bytes, checksum, wal;
    struct flaws flaws;
};

/* A small object that replaces the earlier ones of its kind under a new name. */
enum note_kind { NOTE_REHEARSAL, NOTE_TRIAL };
struct note {
    enum note_kind kind;
    int64_t number; /* of a rehearsal, or the revision of a trial restore; 0: none, or it failed */
    int64_t time_ms;
};

/* A statement that was true when it was written. A newer one may be overwritten by an older. */
struct head {
    uint64_t uploader;            /* a member's ID */
    int64_t base;                 /* segments were uploaded for all revisions after this one, */
    int64_t revision;             /* up to this one */
    int64_t until_ms;             /* as for a segment; 0: unknown */
    uint32_t tail;                /* the fingerprint of `revision`; 0: unknown */
    int64_t made_ms;              /* when `revision` was made; 0: unknown */
    struct provenance provenance; /* of `revision` */
    int64_t gap_ms, gap_first, gap_last;
    int64_t auth_revision; /* the newest that the uploader has seen; 0: unknown */
    bool auth_enabled;
    struct lease_cursor leases;
    struct lease_cursor
        leases_wanted; /* A recent log from here lacks changes or times; zero: none. */
};

/* Retention leaves the backups up to a number, and the segments up to a revision. */
struct fence {
    int64_t number, revision;
};

/* The arrays are in the order of the names, which is oldest first. */
struct timeline {
    struct timeline_id id;
    struct backup *backups, *unverified;
    struct segment_object *segments;
    struct lease_object *leases;
    struct authority_object *authorities;
    size_t backup_count, unverified_count, segment_count, lease_count, authority_count;
    struct receipt *receipts;
    struct note *notes;
    size_t receipt_count, note_count;
    uint64_t *wals; /* of the members that have had this history */
    size_t wal_count;
    uint64_t ca;               /* offsite_authority_id of its cluster; 0: unknown, or none */
    struct timeline_id origin; /* the first timeline of its cluster; zero: it has no such marker */
    struct timeline_id *competitors; /* that it has seen uploading while it was live */
    size_t competitor_count;
    int64_t witnessed_ms; /* when its witness's revision was made; 0 until somebody reads it */
    bool is_pruned;
    bool has_prune_begun;       /* It may have finished too. */
    bool has_pruned_competitor; /* which a reader's catalog omits */
    bool has_claim;
    struct fence *fences;
    size_t fence_count;
    struct fence fence; /* the highest; zero: none */
    struct head head;   /* zero until somebody reads it */
};

/* Revisions that a backup and the segments after it reach without a gap, judged by their names. */
struct span {
    int64_t first, last, first_ms, last_ms;
};

struct catalog {
    struct timeline *timelines;
    size_t count;
    int64_t written_ms; /* when a cluster last wrote a listed object, by the store's clock */
};

struct timeline_id timeline_id_make(unsigned int number, uint64_t cluster_id, uint64_t incarnation);
/* Whether the text is an ID, up to its end or a slash. */
bool timeline_id_parse(const char *text, struct timeline_id *ret);

struct name name_of_ca(const struct timeline_id *id, uint64_t ca);
struct name name_of_origin(const struct timeline_id *id, const struct timeline_id *origin);
struct name name_of_competitor(const struct timeline_id *id, const struct timeline_id *competitor);
struct name name_of_pruned(const struct timeline_id *id);
struct name name_of_pruning(const struct timeline_id *id);
struct name name_of_wal(const struct timeline_id *id, uint64_t wal);
struct name name_of_head(const struct timeline_id *id);
struct name name_of_claim(const struct timeline_id *id);
struct name name_of_fence(const struct timeline_id *id, const struct fence *f);
struct name name_of_manifest(const char *backup_name);
struct name name_of_receipt(const struct timeline_id *id, const struct receipt *r);
struct name name_of_note(const struct timeline_id *id, const struct note *n);
/* The suffix is that of the packing. */
struct name name_of_backup(const struct timeline_id *id, const struct backup *b,
                           const char *suffix);
struct name name_of_segment(const struct timeline_id *id, const struct segment_object *s,
                            const char *suffix);
struct name name_of_leases(const struct timeline_id *id, const struct lease_object *o,
                           const char *suffix);
struct name name_of_authority(const struct timeline_id *id, const struct authority_object *a,
                              const char *suffix);

/* Any host may record a trial, so that shows no live cluster. */
static inline bool name_is_trial(const char *name)
{
    return strstr(name, "/trial-") != NULL;
}

/* Refuses a location of a later format. One without a marker is accepted. */
int layout_check_format(struct store *store, struct io_error *e);
/* Objects with other names are ignored. The first lists everything, the second only the IDs and
 * the WALs. */
int catalog_load(struct store *store, struct catalog *ret, struct io_error *e);
int catalog_load_ids(struct store *store, struct catalog *ret, struct io_error *e);
/* Gives each timeline without an origin the one that all earlier ones share, or else itself. */
void catalog_infer_origins(struct catalog *c);
/* Takes a possible predecessor into account for the origin of `id`, which is zero at first. */
void origin_inherit(struct timeline_id *origin, const struct timeline_id *id,
                    const struct timeline *from);
void catalog_fini(struct catalog *c);                                   /* also after a failure */
struct timeline *catalog_find(const struct catalog *c, const char *id); /* or NULL */
/* Replaces all lists but the segments, or after a failure none. The WALs and lease logs are dropped. */
int timeline_load_backups(struct store *store, struct timeline *t, struct io_error *e);
/* Adds the segments that begin at or before a revision. */
int timeline_load_segments(struct store *store, struct timeline *t, int64_t first_max,
                           struct io_error *e);
/* Adds at least the lease logs that end at or before an index. */
int timeline_load_leases(struct store *store, struct timeline *t, int64_t index_max,
                         struct io_error *e);
int timeline_load_receipts(struct store *store, struct timeline *t, struct io_error *e);
void timeline_fini(struct timeline *t);
bool timeline_has_seen(const struct timeline *t, const struct timeline *competitor);
bool timeline_has_wal(const struct timeline *t, uint64_t wal);
/* The newest backup that has its data, or NULL. */
const struct backup *timeline_newest_backup(const struct timeline *t);
const struct authority_object *timeline_newest_authority(const struct timeline *t); /* or NULL */
struct note timeline_newest_note(const struct timeline *t, enum note_kind kind);
/* The time of the last trial restore if it has failed, or else 0. */
int64_t timeline_failed_trial_ms(const struct timeline *t);
/* The first one for an object, or NULL. */
const struct receipt *timeline_find_receipt(const struct timeline *t, const char *name);
/* Whether it was uploaded under several leaders, so that a clone's may have replaced the original's. */
bool timeline_is_ambiguous(const struct timeline *t, const struct segment_object *o);
uint64_t receipt_key(const char *name);
uint64_t receipt_checksum(const struct store_digest *d);

/* Reads an object as it is stored. */
int layout_measure(struct store *store, const char *name, struct store_digest *ret,
                   struct io_error *e);
/* Also removes the notes of that kind that the timeline lists. */
int note_replace(struct store *store, const struct timeline *t, const struct note *n, json_t *taken,
                 struct io_error *e);

/* Something other than a JSON object is IO_CORRUPT. */
int layout_get_json(struct store *store, const char *name, json_t **ret, struct io_error *e);
int layout_put_json(struct store *store, const char *name, json_t *taken, struct io_error *e);
/* Leaves an equal object alone, since a bucket may limit the versions of a key. */
int layout_ensure_json(struct store *store, const char *name, json_t *taken, struct io_error *e);

/* Whether a read has failed for lack of a usable object. */
static inline bool layout_is_absent(const struct io_error *e)
{
    return e->code == IO_NOT_FOUND || e->code == IO_CORRUPT;
}

static inline uint64_t field_hex(const json_t *object, const char *name)
{
    return strtoull(field_text(object, name), NULL, 16);
}

/* Written once the backup has been read back. */
struct manifest {
    struct store_digest packed;
    int64_t auth_revision, authority_version, took_ms;
    bool auth_enabled;
    uint64_t recipients;          /* their digest */
    uint32_t tail;                /* as in a head */
    int64_t made_ms;              /* likewise */
    struct provenance provenance; /* with the index of the last entry in the backup, or 0 */
    int64_t raft_term;            /* of that entry; 0: unknown */
    uint64_t lease_index;         /* Up to its time, no later entry changed a lease; 0: unknown. */
    uint64_t unversioned;         /* base_unversioned_digest */
    int64_t keep;                 /* the setting for the retention that follows; 0: unknown */
};
int manifest_get(struct store *store, const char *backup_name, struct manifest *ret,
                 struct io_error *e);
int manifest_put(struct store *store, const char *backup_name, const struct manifest *m,
                 struct io_error *e);

/* Makes room for one more element of a growing array, and yields it. */
#define APPEND(array, count)                                                                       \
    (*((array) = ((count) & ((count)-1)) == 0                                                      \
                     ? xreallocarray((array), (count) == 0 ? 1 : 2 * (count), sizeof(*(array)))    \
                     : (array),                                                                    \
       &(array)[(count)++]))

/* Removes the objects from such an array for which the condition on `it` holds. */
#define DROP_OBJECTS(array, count, it, condition)                                                  \
    do {                                                                                           \
        size_t kept_ = 0;                                                                          \
        for (size_t i_ = 0; i_ < (count); i_++) {                                                  \
            __typeof__(array) it = &(array)[i_];                                                   \
            if (condition)                                                                         \
                free(it->name);                                                                    \
            else                                                                                   \
                (array)[kept_++] = *it;                                                            \
        }                                                                                          \
        (count) = kept_;                                                                           \
    } while (0)

#endif
