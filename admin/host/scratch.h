/* lib/util/fs/scratch_dir.h for a command that reports its failures. */
#ifndef CONCLAVE_ADMIN_SCRATCH_H
#define CONCLAVE_ADMIN_SCRATCH_H

#include "admin/cli/output.h"
#include "lib/util/fs/scratch_dir.h"
#include "lib/util/xmalloc.h"

static inline int scratch_open(struct scratch_dir *s)
{
    CLEANUP(freep) char *why = scratch_dir_open(s);

    return why != NULL ? admin_fail("%s", why) : 0;
}

#endif
