/* The last step of a restore. Either directory may be a mount point, so only entries are moved. */
#include "admin/recovery/restore_swap.h"

#include <dirent.h>
#include <errno.h>
#include <fcntl.h>
#include <fnmatch.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/stat.h>
#include <unistd.h>
#include "lib/datadir/member_files.h"
#include "lib/util/tree.h"
#include "lib/util/xmalloc.h"
#include "supervisor/datadir.h"

static int swap_in(const char *dir, enum datadir_place place)
{
    CLEANUP(freep) char *aside = NULL;
    int r = datadir_move_aside(dir, place, DATADIR_RESTORE, &aside);

    if (r == 0 && aside != NULL)
        printf("The old files are kept in %s.\n", aside);
    return r == 0 ? datadir_move_in(dir, place) : r;
}

int restore_swap(const char *data_dir, const char *wal_dir)
{
    CLEANUP(freep) char *mark = xasprintf("%s/" DATA_RESTORE_MARK, data_dir);
    int r = mkdir(mark, 0700) == 0 || errno == EEXIST ? tree_sync(data_dir) : -errno;

    if (r == 0)
        r = swap_in(data_dir, DATADIR_TOP);
    if (r == 0 && *wal_dir != '\0')
        r = swap_in(wal_dir, DATADIR_WAL);
    if (r == 0)
        r = rmdir(mark) == 0 ? tree_sync(data_dir) : -errno;
    return r;
}
