#include "lib/util/fs/page_cache.h"

#include <dirent.h>
#include <fcntl.h>
#include <unistd.h>

void page_cache_drop(int fd)
{
    (void)fdatasync(fd);
    (void)posix_fadvise(fd, 0, 0, POSIX_FADV_DONTNEED);
}

void page_cache_drop_files(const char *path, bool (*is_meant)(const char *name))
{
    DIR *dir = opendir(path);
    const struct dirent *entry;

    while (dir != NULL && (entry = readdir(dir)) != NULL) {
        int fd = -1;

        if (is_meant(entry->d_name))
            fd = openat(dirfd(dir), entry->d_name, O_RDONLY | O_CLOEXEC | O_NOFOLLOW | O_NONBLOCK);
        if (fd < 0)
            continue;
        page_cache_drop(fd);
        close(fd);
    }
    if (dir != NULL)
        closedir(dir);
}
