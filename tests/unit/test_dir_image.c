/* An image stays whole while the daemon removes the files that it was taken of. */
#include <criterion/criterion.h>
#include <fcntl.h>
#include <stdlib.h>
#include <unistd.h>

#include "lib/util/fs/gentle_io.h"
#include "lib/util/fs/tree.h"
#include "restore/dir_image.h"

enum { SIZE = 4 << 20 };

Test(dir_image, a_file_that_the_daemon_replaces_is_copied_whole)
{
    char dir[] = "/tmp/test_dir_image.XXXXXX", last = 0;
    struct dir_image image = {0};
    int fd;

    cr_assert_not_null(mkdtemp(dir));
    cr_assert_eq(chdir(dir), 0);
    fd = open("checkpoint", O_WRONLY | O_CREAT, 0600);
    cr_assert_eq(pwrite(fd, "x", 1, SIZE - 1), 1);
    cr_assert_eq(dir_image_take(&image, "."), 0);
    cr_assert_eq(unlink("checkpoint"), 0);
    gentle_close(fd, false);
    cr_expect_eq(dir_image_copy(&image, "copy"), 0);
    dir_image_fini(&image);
    fd = open("copy/checkpoint", O_RDONLY);
    cr_expect_eq(pread(fd, &last, 1, SIZE - 1), 1);
    cr_expect_eq(last, 'x');
    close(fd);
    tree_remove(dir);
}
