/*
 * A place for named objects: a prefix of an S3 bucket, or a directory. See README.md.
 *
 * All calls block, and one thread uses a store at a time. They return 0, or -1 or NULL with an
 * io_error whose text names the object. Transient failures are first retried with back-off.
 *
 * A name is a path below the location, such as "segments/0001.zst". Its components are not empty
 * and do not start with a dot.
 */
#ifndef CONCLAVE_ARCHIVE_STORE_STORE_H
#define CONCLAVE_ARCHIVE_STORE_STORE_H

#include <stdatomic.h>
#include "lib/stream/source.h"
#include "lib/util/hash/sha256.h"

/* Strings are copied, and "" counts as NULL. */
struct store_options {
    const char *location; /* s3://BUCKET[/PREFIX], or the path of a directory */

    const char *access_key_id, *secret_access_key, *session_token;
    const char *region;     /* NULL: us-east-1 */
    const char *endpoint;   /* http[s]://HOST[:PORT][/PATH]; NULL: Amazon's for the region */
    const char *ca_bundle;  /* PEM text, or a file of it; NULL: the system's CAs */
    const char *addressing; /* "path" or "virtual"; NULL: virtual only at Amazon's endpoints */
    const char *proxy, *proxy_credentials, *no_proxy; /* all NULL: as in the environment */

    /* The name of an object that proves a directory to be the right one. Without it, every call
     * fails with IO_TRANSIENT, so an absent mount is neither filled nor taken for empty. */
    const char *marker;
    /* Once another thread or a signal handler sets it, calls and reads end with IO_CANCELLED within
     * 2 s, unless the kernel holds them on a hung mount. NULL is fine. */
    const atomic_bool *cancel;
    unsigned int attempts; /* of one request; 0: six in about 5 s, or as outage.h allows */
    unsigned int stall_s;  /* an attempt fails after so long without progress; 0: 20 */
};

struct offsite_settings;
struct store_options settings_store_options(const struct offsite_settings *s); /* borrows */

struct store;
/* Validates the options, and contacts and creates nothing. */
struct store *store_open(const struct store_options *o, struct io_error *e);
void store_free(struct store *s);   /* NULL is fine */
void store_freep(struct store **s); /* for CLEANUP */
const char *store_location(const struct store *s);
/* Whether a response so far has shown that the store keeps what is replaced or deleted. */
bool store_is_versioned(struct store *s);
/* For the setup, never for the service: creates the last component of a directory if it is missing,
 * and refuses one on a file system of /etc/fstab that is not mounted. A bucket must exist. */
int store_create(struct store *s, struct io_error *e);

struct store_digest {
    uint64_t bytes;
    uint8_t sha256[SHA256_BYTES];
};
/* Stores the rest of `data`, which stays the caller's, and replaces an object of that name. Success
 * means durable. After a failure the object is as before or complete. A request
 * that stalled can still reach a bucket after later ones. `ret` may be NULL. */
int store_put(struct store *s, const char *name, struct source *data, struct store_digest *ret,
              struct io_error *e);
/* Part of the text of IO_NOT_FOUND, if the bucket has a delete marker. */
#define STORE_DELETED_ADVICE                                                                       \
    "it was deleted, but the bucket keeps versions. Copy the location to a directory with "        \
    "`rclone copy --s3-version-at TIME`, and restore from there"
/* The source must be freed before the store, which can be used meanwhile. IO_CORRUPT, also from a
 * read, means that the store works but cannot deliver this object. */
struct source *store_get(struct store *s, const char *name, struct io_error *e);
/* A filter that owns `in`, and fills `ret` when it reaches the end. */
struct source *store_measure(struct source *in, struct store_digest *ret);
/* An object that is absent counts as deleted. */
int store_delete(struct store *s, const char *name, struct io_error *e);

struct store_object {
    const char *name;
    uint64_t bytes;
    int64_t modified_ms; /* Unix time, by the store's clock */
};
/* Returns false to end the listing. It may use the store. */
typedef bool store_visit(void *user, const struct store_object *object);
/* Visits, in strcmp order and at any depth, the objects whose names start with `prefix`, which
 * may be "". A failure can follow some visits. A bucket is listed to the end before the first
 * visit, so only a longer prefix saves requests. */
int store_list(struct store *s, const char *prefix, store_visit *visit, void *user,
               struct io_error *e);
/* Whether the listing of `prefix` has an object. */
int store_lists_any(struct store *s, const char *prefix, bool *ret, struct io_error *e);

/* Removes the partial files and multipart uploads of puts that were killed, if they are older than
 * `age_s` by the store's clock. A younger one may be another member's put. A bucket does not say
 * whose an upload is, so only this program may write names that start with `prefix`. */
int store_clean(struct store *s, const char *prefix, unsigned int age_s, struct io_error *e);

#endif
