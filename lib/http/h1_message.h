/*
 * HTTP/1.1 messages on their way in (RFC 9112), for the server and the client: a head is collected
 * whole and then taken apart, a body comes piece by piece.
 *
 * Where a message ends has to be as clear to us as to any proxy in front: else one client's bytes
 * become another one's request. So there is one spelling of everything that says so. Lines end with
 * CR LF, a name ends at its colon, no line goes on in the next one; there is one Content-Length, in
 * digits, or one Transfer-Encoding, which is "chunked". Clients and proxies send nothing else.
 * People do, with echo and nc: a head may have LF alone at the end of every line. None that came by a
 * proxy has, for the proxy's own lines end with CR LF.
 *
 * Rejected: http-parser, which has no maintainer and takes most of what is refused here; checks in
 * front of it would be a second parser that has to agree with the first. Its successor llhttp is a
 * library in Debian 13, but not in Debian 12.
 */
#ifndef CONCLAVE_HTTP_H1_MESSAGE_H
#define CONCLAVE_HTTP_H1_MESSAGE_H

#include "lib/http/http_internal.h"

/* Why a message is refused; 0: it is not. The connection cannot go on then. */
enum h1_fault {
    H1_FINE,
    H1_NO_HTTP,
    H1_LINE_END,
    H1_TOO_LARGE,
    H1_FIRST_LINE,
    H1_VERSION,
    H1_FIELD,
    H1_HOST,
    H1_LENGTH,
    H1_CODING_TWICE,
    H1_CODING_AND_LENGTH,
    H1_CODING_IN_1_0,
    H1_CODING_UNKNOWN,
    H1_CHUNK,
};
int h1_fault_status(enum h1_fault fault);       /* 400, 431, 501, 505 */
const char *h1_fault_text(enum h1_fault fault); /* for the client */

enum h1_framing {
    H1_NO_BODY,
    H1_SIZED,
    H1_CHUNKED,
    H1_TO_THE_END, /* of the connection; answers only */
};

struct h1_head {
    struct bytes method, target; /* of a request */
    int status;                  /* of an answer */
    int minor;                   /* of HTTP/1.x */
    bool keep_alive;
    enum h1_framing framing;
    uint64_t length; /* H1_SIZED: at least 1 */
};

enum h1_state {
    H1_HEAD,
    H1_HEAD_COMPLETE,
    H1_DATA, /* of the body, or of a chunk */
    H1_CHUNK_SIZE,
    H1_CHUNK_EXTENSION,
    H1_CHUNK_SIZE_LF,
    H1_CHUNK_CR,
    H1_CHUNK_LF,
    H1_TRAILER,
    H1_TRAILER_NAME,
    H1_TRAILER_VALUE,
    H1_TRAILER_LF,
    H1_LAST_LF,
    H1_COMPLETE,
};

/* Of one connection; zeros before each message. */
struct h1_reader {
    enum h1_state state;
    size_t lines, line_len; /* of the head: whole ones, and what there is of the next */
    bool crs;               /* its lines end with CR LF */
    bool chunked;
    uint64_t left; /* of the body or chunk */
    unsigned int digits;
    size_t extra_bytes; /* of chunk extensions and trailers */
};

/* *ret_used is how much of data belongs to what was read. */

/* Adds to text what belongs to the head, of at most max bytes with what each field costs
 * (HTTP_HEADER_OVERHEAD). It is complete with H1_HEAD_COMPLETE. */
enum h1_fault h1_collect_head(struct h1_reader *r, struct buf *text, const uint8_t *data,
                              size_t len, size_t max, size_t *ret_used);
/* Takes a complete head apart. Names get lower case where they stand; each field is stored in what
 * add returns. */
typedef struct http_header *(*h1_add_field)(void *owner);
enum h1_fault h1_parse_request(struct buf *text, h1_add_field add, void *owner,
                               struct h1_head *ret);
enum h1_fault h1_parse_answer(struct buf *text, h1_add_field add, void *owner, struct h1_head *ret);

void h1_begin_body(struct h1_reader *r, enum h1_framing framing, uint64_t length);
/* The next piece; empty when data has no more. The message is over with H1_COMPLETE. */
enum h1_fault h1_read_body(struct h1_reader *r, const uint8_t *data, size_t len, size_t *ret_used,
                           struct bytes *ret_piece);

#endif
