/*
 * The lines of an environment file, or of AWS's config and credentials files, which may be mixed. This
 * is only their syntax; bucket.h gives them a meaning. No line but a comment is dropped.
 */
#ifndef CONCLAVE_OFFSITE_ASSIGNMENTS_H
#define CONCLAVE_OFFSITE_ASSIGNMENTS_H

#include "lib/util/buf.h"

struct assignment {
    size_t line;
    const char *section; /* "" before the first; "NAME" also for [profile NAME]; "services NAME" */
    const char *parent;  /* "s3" for the lines that are indented below "s3 =", otherwise "" */
    const char *name;    /* "" if the line is not one assignment; the value is then all of it */
    const char *value;
};

struct assignments {
    struct assignment *list;
    size_t count;
    struct buf text; /* which the strings point into */
};

void assignments_parse(struct bytes file, struct assignments *ret); /* `ret` is zeroed */
void assignments_add(struct assignments *all, struct assignment one);
void assignments_fini(struct assignments *all);

#endif
