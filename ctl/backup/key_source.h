/* The keys of a range at one moment, in key order: from the cluster, or with --from from a backup. */
#ifndef CONCLAVE_CTL_KEY_SOURCE_H
#define CONCLAVE_CTL_KEY_SOURCE_H

#include "ctl/backup/backup_source.h"

#define KEY_SOURCE_REMEDY "read a backup or the archive with --from"

/* Callers may read the fields. */
struct key_source {
    struct range_reader *cluster; /* NULL for a backup */
    struct snapshot_file file;
    struct snapshot_keys *snapshot;
    int64_t revision;
};

/* By the flags of backup_source.h. Errors end the program. */
void key_source_init(struct key_source *s, struct ctl *c, struct key_range range);
/* False at the end. *ret is valid until the next call. */
bool key_source_next(struct key_source *s, struct key_value *ret);
void key_source_fini(struct key_source *s);

#endif
