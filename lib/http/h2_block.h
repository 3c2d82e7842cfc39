/*
 * A header block that is decoded and checked (RFC 9113 section 8). A peer sends the same few blocks
 * again and again, as references to HPACK's table. While that table does not change, those are
 * decoded once, and their streams share the result.
 */
#ifndef CONCLAVE_HTTP_H2_BLOCK_H
#define CONCLAVE_HTTP_H2_BLOCK_H

#include <stdbool.h>
#include "lib/http/http.h"
#include "lib/util/buf.h"

enum { H2_KNOWN_BLOCKS = 4, H2_KNOWN_BYTES_MAX = 23 };

struct h2_block {
    size_t refs;
    size_t bytes; /* as SETTINGS_MAX_HEADER_LIST_SIZE counts; above the limit it has no fields */
    bool is_malformed;                            /* a missing pseudo-header does not count */
    struct bytes method, scheme, authority, path; /* of a request; data NULL: absent */
    int status;                                   /* of a response; 0: absent */
    uint64_t length;                              /* content-length; UINT64_MAX: absent */
    size_t count;
    struct http_header fields[]; /* the others */
};

struct h2_decoder {
    struct h2_fields *fields;
    bool reads_requests;
    size_t bytes_max;
    struct h2_known {
        uint8_t len, bytes[H2_KNOWN_BYTES_MAX];
        struct h2_block *block; /* NULL: none */
    } known[H2_KNOWN_BLOCKS];
    size_t next_known;
    struct buf text; /* of the block that is being decoded */
};

void h2_decoder_init(struct h2_decoder *d, bool reads_requests, size_t bytes_max);
void h2_decoder_fini(struct h2_decoder *d);
/* Returns a reference, or NULL if this is not HPACK, which ends the connection. */
struct h2_block *h2_decode(struct h2_decoder *d, struct bytes encoded);
void h2_block_unref(struct h2_block *block); /* NULL is fine */

#endif
