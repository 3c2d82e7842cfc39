/*
 * The one reader of the way to a bucket: credentials, region, endpoint, CAs, addressing style and proxy.
 * The given files override the environment, which overrides AWS's own files.
 *
 * A line that is not used gets a warning. If it may have meant a server and no endpoint is known, it is
 * an error, because the default is Amazon. Lines are named by their number, since any may be a secret.
 */
#ifndef CONCLAVE_OFFSITE_BUCKET_H
#define CONCLAVE_OFFSITE_BUCKET_H

#include "lib/offsite/settings.h"
#include "lib/stream/source.h"

struct bucket_request {
    const char *location;
    const char *files;              /* a path on each line; NULL or "": none */
    void (*warn)(const char *text); /* NULL: to standard error */
    struct buf *opened; /* Unless NULL, it gets a line with the path of each file of settings. */
};

/* Changes those fields of `settings`, the object of settings.h, but not its location. What is not given
 * stays if the bucket does. Returns 1 if credentials were given, otherwise 0 or -1. */
int bucket_update_settings(const struct bucket_request *request, json_t *settings,
                           struct io_error *e);
/* The same on a struct, which may be zeroed. Its location is not meaningful afterwards. 0 or -1. */
int bucket_read_settings(const struct bucket_request *request, struct offsite_settings *s,
                         struct io_error *e);

#endif
