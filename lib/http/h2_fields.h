/* Decodes the fields of HTTP/2 header blocks (RFC 7541), for h2_block.c and conclave-bench. */
#ifndef CONCLAVE_HTTP_H2_FIELDS_H
#define CONCLAVE_HTTP_H2_FIELDS_H

#include "lib/util/bytes.h"

/* What one direction of a connection has said so far: blocks refer to those before them. */
struct h2_fields;

struct h2_fields *h2_fields_new(void);
void h2_fields_free(struct h2_fields *f); /* NULL is fine */
/* Calls on_field for each field of a whole block; its arguments live until it returns. 0, or
 * -EBADMSG: the connection is over. */
int h2_fields_read(struct h2_fields *f, struct bytes block,
                   void (*on_field)(void *user, struct bytes name, struct bytes value), void *user);

#endif
