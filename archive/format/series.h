/*
 * A small JSON object that is written again and again. It is NAME.json as long as the store simply
 * replaces that. A bucket that keeps versions may limit them, so there the object moves to a new
 * key NAME/NUMBER.json after a few writes, or after one that fails. The highest number counts.
 *
 * A key at the limit cannot even be deleted, so outdated content may stay. It must never count again
 * when one object is lost, which is why NAME/NUMBER.mark repeats the number.
 *
 * A numbered object names the content that it found in NAME.json, and counts only while that is
 * unchanged, or is {"moved": true} as 0.4.0 leaves it. So the last writer wins, as with a single key.
 */
#ifndef CONCLAVE_ARCHIVE_FORMAT_SERIES_H
#define CONCLAVE_ARCHIVE_FORMAT_SERIES_H

#include "archive/format/layout.h"

/* What a process remembers, to save requests. It begins zeroed. */
struct series {
    struct name name;
    int64_t number;     /* 0: NAME.json */
    int64_t writes;     /* of that key */
    uint64_t plain;     /* the digest of NAME.json */
    unsigned int reads; /* since the listing */
    bool is_listed;     /* The caller may clear this, so that the next read is up to date. */
    bool has_mark;
    bool is_read;       /* since the last write */
    bool is_superseded; /* by NAME.json */
    bool has_failed;    /* That write may still arrive, so the next one needs a higher number. */
};

/* `name` ends in ".json". These return 0 or -1, with the errors of layout_get_json. */
int series_get(struct series *s, struct store *store, const char *name, json_t **ret,
               struct io_error *e);
int series_put(struct series *s, struct store *store, const char *name, json_t *taken,
               struct io_error *e);
/* Deletes the object, or empties it where its versions have to be counted. */
int series_clear(struct series *s, struct store *store, const char *name, struct io_error *e);

#endif
