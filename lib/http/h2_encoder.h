/*
 * Encodes the header blocks of one HTTP/2 connection (RFC 7541). Nearly the same fields are sent
 * on each stream, so the usual field costs one comparison and one byte.
 */
#ifndef CONCLAVE_HTTP_H2_ENCODER_H
#define CONCLAVE_HTTP_H2_ENCODER_H

#include <stdbool.h>
#include "lib/http/http.h"
#include "lib/util/buf.h"

enum {
    H2_ENCODER_TABLE_BYTES = 4096, /* the default of SETTINGS_HEADER_TABLE_SIZE */
    H2_ENCODER_ENTRY_OVERHEAD = 32,
    H2_ENCODER_HINTS = 16,
};

/* Zero at first. */
struct h2_encoder {
    size_t table_bytes_less; /* than the default, as the peer demands */
    size_t table_bytes, text_len, entry_count, position;
    bool must_reset;
    bool
        keeps_entries; /* for a server: some clients mishandle size updates, so a full table stays */
    uint8_t hints[H2_ENCODER_HINTS]; /* the entry that the field at each position had last time */
    struct h2_encoder_entry {
        uint16_t at, name_len, value_len;
    } entries[H2_ENCODER_TABLE_BYTES / H2_ENCODER_ENTRY_OVERHEAD];
    uint8_t text[H2_ENCODER_TABLE_BYTES];
};

void h2_encoder_set_table_limit(struct h2_encoder *e, uint32_t bytes);
/* Before the fields of each block. */
void h2_encoder_begin(struct h2_encoder *e, bool is_trailers, struct buf *out);
void h2_encoder_put(struct h2_encoder *e, const struct http_header *fields, size_t count,
                    struct buf *out);

#endif
