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

static int move_matching(const char *from, const char *pattern, const char *to)
{
    DIR *dir = opendir(from);
    const struct dirent *e;
    int r = 0;

    if (dir == NULL)
        return errno == ENOENT ? 0 : -errno; /* a spare gets no new files */
    while (r == 0 && (e = readdir(dir)) != NULL) {
        CLEANUP(freep) char *path = xasprintf("%s/%s", to, e->d_name);

        if (fnmatch(pattern, e->d_name, FNM_EXTMATCH) == 0 &&
            renameat(dirfd(dir), e->d_name, AT_FDCWD, path) < 0)
            r = -errno;
    }
    closedir(dir);
    return r == 0 ? tree_sync(to) : r;
}

static int swap_in(const char *dir, const char *pattern)
{
    CLEANUP(freep) char *stage = xasprintf("%s/" RESTORE_STAGE, dir);
    CLEANUP(freep) char *aside = NULL;
    unsigned int number = 0;
    int r;

    do {
        free(aside);
        aside = xasprintf("%s/" DATADIR_BEFORE_RESTORE "%u", dir, ++number);
        r = mkdir(aside, 0700) == 0 ? 0 : -errno;
    } while (r == -EEXIST);
    if (r == 0)
        r = move_matching(dir, pattern, aside);
    if (r < 0)
        return r;
    if (rmdir(aside) < 0)
        printf("The old files are kept in %s.\n", aside);
    r = move_matching(stage, pattern, dir);
    return r == 0 ? tree_sync(dir) : r;
}

int restore_swap(const char *data_dir, const char *wal_dir)
{
    CLEANUP(freep) char *mark = xasprintf("%s/" DATADIR_RESTORE_MARK, data_dir);
    int r = mkdir(mark, 0700) == 0 || errno == EEXIST ? tree_sync(data_dir) : -errno;

    if (r == 0)
        r = swap_in(data_dir, "@(member|proxy|format|taken-over)");
    if (r == 0 && *wal_dir != '\0')
        r = swap_in(wal_dir, "@(*.wal|" WAL_SET_ASIDE "*)");
    if (r == 0)
        r = rmdir(mark) == 0 ? tree_sync(data_dir) : -errno;
    return r;
}
