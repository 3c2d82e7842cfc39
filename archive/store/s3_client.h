/*
 * Single S3 requests with libcurl: signing, retries, and the meaning of errors. Both bodies are in
 * memory, so any request can be repeated.
 */
#ifndef CONCLAVE_ARCHIVE_STORE_S3_CLIENT_H
#define CONCLAVE_ARCHIVE_STORE_S3_CLIENT_H

#include "archive/store/s3_target.h"

enum { S3_BODY_BYTES_MAX = 8 << 20 }; /* of a response */

struct s3_request {
    const char *method;
    const char *key;   /* NULL: the bucket */
    const char *query; /* from s3_query_add, or NULL */
    struct bytes body;
    const char *range;  /* "FIRST-LAST", or NULL */
    const char *result; /* the root element of a successful response, or NULL */
    bool is_slow;       /* the server may work on it for long, and send only spaces meanwhile */
    bool is_last_word;  /* one short attempt, even after a cancellation */
};

struct s3_response {
    long status; /* 0: none */
    struct buf body;
    struct xml *xml; /* the body of an error or of a request with `result`, or NULL */
    char code[64];   /* S3's name of the error, or "" */
};

struct s3_client;
/* `target` must outlive the client. NULL on failure. */
struct s3_client *s3_client_new(const struct s3_target *target, const struct store_options *o,
                                struct io_error *e);
void s3_client_free(struct s3_client *c); /* NULL is fine */

/* Returns 0 for a success, or -1. `response` is zeroed or reused, and the caller frees `body` and `xml`. */
int s3_client_call(struct s3_client *c, const struct s3_request *r, struct s3_response *response,
                   struct io_error *e);
/* Of the last response; "" if it has none. Valid until the next call of any function here. */
const char *s3_client_header(struct s3_client *c, const char *name);
bool s3_client_has_seen_versions(const struct s3_client *c); /* in any response */
/* The server's time of the last response, or -1. */
time_t s3_client_date(struct s3_client *c);

#endif
