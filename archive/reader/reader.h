/* A location as list and fetch see it: its timelines, and which revisions they can restore. */
#ifndef CONCLAVE_ARCHIVE_READER_READER_H
#define CONCLAVE_ARCHIVE_READER_READER_H

#include "archive/commands.h"
#include "archive/format/layout.h"
#include "archive/format/scratch.h"

enum { READER_DOWNLOADS_MAX = 12 };

struct reader {
    struct store *store;
    struct store *others[READER_DOWNLOADS_MAX]; /* for one thread each */
    struct catalog catalog;                     /* with the heads that could be read */
    char *backup_name;                          /* the one that the location names, or NULL */
    bool is_lone_file; /* That is in no timeline, and the catalog is empty. */
    struct buf identity;
};

enum status reader_open(const struct arguments *a, struct reader *ret, struct io_error *e);
void reader_fini(struct reader *r); /* also after a failure */

/* Appends an object, unpacked. `ret_packed` may be NULL. The error names the object. */
enum status reader_download(struct reader *r, const char *name, struct scratch *to,
                            struct store_digest *ret_packed, struct io_error *e);

/* The head's time in place of a later one from before the clock was set back. */
int64_t timeline_cap_time(const struct timeline *t, int64_t time_ms);

/* Whether segments were uploaded, but nothing says whether the last ones are there. */
bool timeline_end_is_unknown(const struct timeline *t);

/* `name` is an ID or its number. */
bool timeline_is_named(const struct timeline *t, const char *name);
/* Returns 0, with NULL if no timeline has that name, or -1 if several have it. */
int reader_find_named(const struct reader *r, const char *name, const struct timeline **ret,
                      struct io_error *e);
/* Whether both CAs are known, and unrelated. */
bool cas_differ(const struct timeline *a, const struct timeline *b);
/* The timeline's newest copy of the CA, or NULL if a newer state may be missing: an outdated one
 * would make revoked keys valid again. */
const struct authority_object *current_authority_of(const struct timeline *t);
/* Of a timeline and the later ones, that which ended last. `is_excluded` is NULL, or has an element
 * for each of them. */
const struct timeline *reader_find_heir(const struct reader *r, const struct timeline *from,
                                        const bool *is_excluded);
/* The current copy of that one, which may be of another CA. A restore needs heritage.h instead. */
const struct authority_object *reader_find_authority(const struct reader *r,
                                                     const struct timeline *from);

/* Runs a task for each element, in several threads, since a day has 10,000 segments and each takes a
 * round trip. A thread stops at its first failure. Both return 0 or -1. */
typedef int reader_task(struct reader *r, void *list, size_t i, struct io_error *e);
int reader_run_all(const struct reader *r, reader_task *task, void *list, size_t count,
                   struct io_error *e);

struct download {
    const char *name;
    struct scratch file;
    enum status status;
    struct io_error error;
};
void reader_download_all(struct reader *r, struct download *list, size_t count);

struct spans {
    struct span *list;
    size_t count;
    int64_t end; /* the newest revision that is known to have existed */
};

struct spans spans_of(const struct timeline *t);
void spans_fini(struct spans *s);
/* From the first restorable moment to the last known one, gaps included. Zero without a backup. */
struct span extent_of(const struct timeline *t);
/* Reads the manifests, and takes a backup without a readable one for lost. Returns 0 or -1. */
int timeline_load_indexes(struct store *store, struct timeline *t, struct io_error *e);
/* Whether the lease logs then lead from a backup past the next one, or up to the index `end`. */
bool leases_reach(const struct timeline *t, size_t backup, uint64_t end);
/* Lets each lease log begin after the last break that its receipt shows. */
void leases_skip_breaks(struct timeline *t);
/* "revisions 1 to 9 (TIME to TIME)"; free() */
char *span_text(const struct span *s);

#endif
