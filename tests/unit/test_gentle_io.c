/* Only a file without any name is shrunk, and a failed write-back is reported. */
#include <criterion/criterion.h>
#include <errno.h>
#include <stdlib.h>
#include <unistd.h>

#include "lib/util/gentle_io.h"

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
