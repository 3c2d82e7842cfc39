/* S3's responses as expat parses them: an array of elements in the order of their start tags. */
#ifndef CONCLAVE_ARCHIVE_STORE_XML_H
#define CONCLAVE_ARCHIVE_STORE_XML_H

#include "lib/util/buf.h"

struct xml;

/* The root element, or NULL unless the document is complete and well-formed. */
struct xml *xml_parse(struct bytes document);
void xml_free(struct xml *root);

/* These take NULL as an element without a name or content. */
bool xml_is(const struct xml *element, const char *name);
/* The next element of that name inside `outer`, or NULL. `previous` is NULL for the first. */
const struct xml *xml_next(const struct xml *outer, const struct xml *previous, const char *name);
const char *xml_text(const struct xml *outer, const char *name); /* of the first one, or "" */

void xml_append_text(struct buf *to, const char *text);

#endif
