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
};

/* Moves to the next intact block. False: there is none. */
bool pem_next(struct pem_reader *r);
/* The same, for the next one whose type ends in PRIVATE KEY. */
bool pem_next_private_key(struct pem_reader *r);
void pem_reader_fini(struct pem_reader *r); /* leaves no copy of a key behind */

#endif
