/* Only a file without any name is shrunk, and a failed write-back is reported. */
#include <criterion/criterion.h>
#include <errno.h>
#include <fcntl.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/stat.h>
#include <unistd.h>

#include "lib/util/fs/gentle_io.h"

enum { SIZE = 4 << 20 };

Test(gentle_io, a_file_with_a_name_stays_whole)
{
    char path[] = "/tmp/test_gentle_io.XXXXXX";
    int fd = mkstemp(path);

    cr_assert_eq(pwrite(fd, "x", 1, SIZE - 1), 1);
    cr_expect_eq(gentle_write_back(fd, 0, SIZE), 0);
    gentle_close(dup(fd), false);
    cr_expect_eq(lseek(fd, 0, SEEK_END), SIZE);
    unlink(path);
    gentle_close(dup(fd), false);
    cr_expect_lt(lseek(fd, 0, SEEK_END), SIZE / 4);
    cr_assert_eq(ftruncate(fd, 4 * SIZE), 0);
    gentle_close(dup(fd), true);
    cr_expect_leq(lseek(fd, 0, SEEK_END), SIZE);
    close(fd);
    cr_expect_eq(gentle_write_back(-1, 0, SIZE), -EBADF);
}

/* Returns the size that an observer, who has opened the file with those flags, sees afterwards. */
static off_t size_after_unlink(int flags, bool has_other_name)
{
    char path[] = "/tmp/test_gentle_io.XXXXXX", other[sizeof(path) + 1];
    int fd = mkstemp(path), observer = open(path, flags);
    struct stat st;

    snprintf(other, sizeof(other), "%s2", path);
    cr_assert_eq(ftruncate(fd, SIZE), 0);
    close(fd);
    cr_assert(!has_other_name || link(path, other) == 0);
    cr_expect_eq(gentle_unlink(path), 0);
    cr_expect_eq(gentle_unlink(path), -ENOENT);
    cr_assert_eq(fstat(observer, &st), 0);
    close(observer);
    unlink(other);
    return st.st_size;
}

Test(gentle_io, unlink_shrinks_only_what_nobody_can_read)
{
    cr_expect_lt(size_after_unlink(O_PATH, false), SIZE / 4);
    cr_expect_eq(size_after_unlink(O_PATH, true), SIZE);
    cr_expect_eq(size_after_unlink(O_RDONLY, false), SIZE);
}
