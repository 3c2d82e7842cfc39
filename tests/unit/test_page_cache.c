/* Dropping what the page cache has: nothing of it stays, nothing that was written is lost. */
#include <criterion/criterion.h>

#include <fcntl.h>
#include <stdlib.h>
#include <string.h>
#include <sys/mman.h>
#include <unistd.h>
#include "lib/util/fs/page_cache.h"

enum { BYTES = 64 << 10 };

static size_t cached_pages(int fd)
{
    unsigned char resident[BYTES / 4096];
    void *map = mmap(NULL, BYTES, PROT_READ, MAP_SHARED, fd, 0);
    size_t count = 0;

    cr_assert_neq(map, MAP_FAILED);
    cr_assert_eq(mincore(map, BYTES, resident), 0);
    munmap(map, BYTES);
    for (size_t i = 0; i < sizeof(resident); i++)
        count += resident[i] & 1;
    return count;
}

/* In the directory of the build, which is on a disk: what is in memory alone cannot be dropped. */
Test(page_cache, drops_what_is_clean_and_keeps_what_is_not)
{
    char path[] = "page-cache-XXXXXX", data[BYTES], back[BYTES];
    int fd = mkstemp(path);

    cr_assert_geq(fd, 0);
    memset(data, 'a', sizeof(data));
    cr_assert_eq(write(fd, data, sizeof(data)), BYTES);
    cr_assert_gt(cached_pages(fd), 0);
    page_cache_drop(fd);
    cr_assert_eq(cached_pages(fd), 0);
    cr_assert_eq(pread(fd, back, sizeof(back), 0), BYTES);
    cr_assert_eq(memcmp(data, back, sizeof(back)), 0);
    close(fd);
    unlink(path);
}
