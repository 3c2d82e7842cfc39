/*
 * The blocks of a PEM text, found as Go's encoding/pem finds them, because the files were made for
 * etcd. Blanks and empty lines do not count, and a block that is cut off or is not base64 is skipped.
 * OpenSSL's reader fails on those. Like OpenSSL and unlike Go, this one ignores a byte order mark
 * before a block, and control or non-ASCII characters at the end of a line.
 */
#ifndef CONCLAVE_UTIL_PEM_H
#define CONCLAVE_UTIL_PEM_H

#include "lib/util/buf.h"

/* The caller sets `rest` to the text, which must outlive the reader, and zeroes the other fields. */
struct pem_reader {
    struct bytes rest;
    struct bytes type; /* of the current block, such as CERTIFICATE */
    struct buf der;    /* its decoded content */
    size_t skipped;    /* corrupt blocks so far */
    bool go_skips; /* The current block has one of the characters that only this reader ignores. */
};

/* Moves to the next intact block. False: there is none. */
bool pem_next(struct pem_reader *r);
/* The same, for the next one whose type ends in PRIVATE KEY. */
bool pem_next_private_key(struct pem_reader *r);
void pem_reader_fini(struct pem_reader *r); /* leaves no copy of a key behind */

enum pem_kind {
    PEM_KIND_CERTIFICATE,
    PEM_KIND_PRIVATE_KEY,
    PEM_KIND_PUBLIC_KEY,
    PEM_KIND_REQUEST,
    PEM_KIND_CRL
};

bool pem_is_of_kind(struct bytes type, enum pem_kind kind);
/* Whether it has bytes that no text has, and that DER always has. */
bool pem_is_binary(struct bytes text);
/* Whether a block is corrupt, or only a part of one is left, which pem_next takes for a comment. */
bool pem_is_damaged(struct bytes text);
/* Why nothing of this kind could be read from a file, such as "the file is empty". It quotes no more
 * than a block's type. free() */
char *pem_explain(struct bytes text, enum pem_kind wanted);

#endif
