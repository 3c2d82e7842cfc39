/* Where the requests of an S3 store go, and how they are signed (AWS Signature Version 4). */
#ifndef CONCLAVE_ARCHIVE_STORE_S3_TARGET_H
#define CONCLAVE_ARCHIVE_STORE_S3_TARGET_H

#include <time.h>
#include "archive/store/store.h"

struct s3_target {
    char *bucket;
    char *prefix; /* of all keys: "", or with a slash at the end */
    char *region;
    char *scheme;
    char *host; /* with the port, unless that is the default */
    char *path; /* of the bucket, encoded, without a slash at the end */
    bool is_loopback;
    char *access_key_id, *secret_access_key;
    char *session_token; /* or NULL */
};

/* `t` is zeroed at first, and needs s3_target_fini also after a failure. Returns 0 or -1. */
int s3_target_init(struct s3_target *t, const char *location, const struct store_options *o,
                   struct io_error *e);
void s3_target_fini(struct s3_target *t);

/* Appends NAME=VALUE to a query, which stays a C string. The caller adds them in order of name. */
void s3_query_add(struct buf *query, const char *name, const char *value);
/* The encoded path of a key, or with NULL of the bucket. free() */
char *s3_target_path(const struct s3_target *t, const char *key);

struct s3_signing {
    const char *method, *path, *query;
    struct bytes body;
    const char *content_md5, *content_type; /* or NULL */
    time_t time;
};
/* Appends the headers that authenticate a request, each with a NUL at its end. libcurl's own signer
 * takes the time from the host's clock, and its canonical form differs between versions. */
void s3_target_sign(const struct s3_target *t, const struct s3_signing *r, struct buf *headers);

#endif
