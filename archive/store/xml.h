/*
 * Picks elements out of S3's responses. Their XML has no prefixes or CDATA, and no element contains
 * one of its own name, so a search for tags does what a parser would.
 */
#ifndef CONCLAVE_ARCHIVE_STORE_XML_H
#define CONCLAVE_ARCHIVE_STORE_XML_H

#include "lib/util/buf.h"

/* Finds the next complete element of that name, gives its content, and moves `rest` past it. */
bool xml_next(struct bytes *rest, const char *name, struct bytes *ret);
bool xml_has(struct bytes xml, const char *name);
/* The text of the first such element with its entities replaced, or "". free() */
char *xml_text(struct bytes xml, const char *name);
void xml_append_text(struct buf *to, const char *text);

#endif
