/* A sequence of changes that is written once and then read. Beyond a megabyte it is kept in a
 * private file without a name, in $TMPDIR or /var/tmp. Errors end the program. */
#ifndef CONCLAVE_CTL_CHANGE_SPOOL_H
#define CONCLAVE_CTL_CHANGE_SPOOL_H

#include <stdio.h>
#include "ctl/changes/guarded_writer.h"
#include "lib/util/buf.h"

/* Starts zeroed. */
struct change_spool {
    struct buf newest; /* what is not in the file */
    size_t taken;      /* of that */
    FILE *file;
    uint64_t count, read_count;
    struct buf record;
};

void change_spool_add(struct change_spool *s, const struct guarded_change *change);
/* False at the end. *ret is valid until the next call. */
bool change_spool_next(struct change_spool *s, struct guarded_change *ret);
/* Copies the puts to a new private and durable file for `import`, in the same directory, and returns
 * its path (free()), which contains `kind`. `range` may be NULL. Call it before change_spool_next. */
char *change_spool_export(struct change_spool *s, const char *kind, int64_t revision,
                          const struct key_range *range);
void change_spool_fini(struct change_spool *s);

#endif
