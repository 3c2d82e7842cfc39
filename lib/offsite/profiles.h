/*
 * Finds the places that describe a bucket, and the AWS profile that is meant. AWS's own files are read
 * only if a variable or a given file points to them, because a cluster must not get an operator's
 * personal key by accident.
 */
#ifndef CONCLAVE_OFFSITE_PROFILES_H
#define CONCLAVE_OFFSITE_PROFILES_H

#include "lib/offsite/assignments.h"
#include "lib/stream/source.h"

enum {
    LAYER_CONFIG,
    LAYER_CREDENTIALS,
    LAYER_ENVIRONMENT,
    LAYER_GIVEN, /* the first of the given files */
    LAYERS_MAX = LAYER_GIVEN + 8,
};

struct layer {
    char *path; /* NULL for the environment, and for a layer that is not used */
    struct assignments lines;
};

struct profiles {
    struct layer layers[LAYERS_MAX]; /* a later one overrides */
    const char *chosen;              /* the profile's section, or "" */
    char *services;                  /* the section that it refers to, or NULL */
    bool lacks_named;                /* No file has AWS_PROFILE's, but the keys are clear. */
};

/* `files` has a path on each line. `ret` is zeroed, and needs profiles_fini after a failure too. */
int profiles_load(const char *files, struct profiles *ret, struct io_error *e);
void profiles_fini(struct profiles *p);
int profiles_read_file(const char *path, struct buf *ret, struct io_error *e);

#endif
