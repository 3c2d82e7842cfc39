#include <criterion/criterion.h>
#include <errno.h>
#include <signal.h>
#include <stdlib.h>
#include <sys/resource.h>
#include <sys/stat.h>
#include <unistd.h>
#include "lib/util/fs/atomic_file.h"
#include "lib/util/macros.h"
#include "lib/util/fs/small_file.h"
#include "lib/util/fs/tree.h"

static char dir[] = "/tmp/conclave-atomic-XXXXXX";

static void enter(void)
{
    cr_assert_not_null(mkdtemp(dir));
    cr_assert_eq(chdir(dir), 0);
    umask(022);
}

static void leave(void)
{
    tree_remove(dir);
}

TestSuite(atomic_file, .init = enter, .fini = leave);

static void expect_file(const char *path, const char *text, mode_t mode)
{
    CLEANUP(buf_fini) struct buf content = BUF_INIT;
    struct stat st;

    cr_assert_eq(small_file_read(path, &content), 0);
    buf_append_u8(&content, '\0');
    cr_assert_str_eq((const char *)content.data, text);
    cr_assert_eq(lstat(path, &st), 0);
    cr_assert_eq(st.st_mode, S_IFREG | mode);
}

Test(atomic_file, replaces_content_and_mode)
{
    cr_assert_eq(atomic_file_write("f", bytes_str("the first"), 0644, true), 0);
    expect_file("f", "the first", 0644);
    cr_assert_eq(atomic_file_write("./f", bytes_str("next"), 0600, false), 0);
    expect_file("f", "next", 0600);
    cr_assert_neq(access("f.tmp", F_OK), 0);
}

Test(atomic_file, does_not_reuse_a_leftover_temporary_file)
{
    cr_assert_eq(atomic_file_write("other", bytes_str("other"), 0644, false), 0);
    cr_assert_eq(symlink("other", "f.tmp"), 0);
    cr_assert_eq(atomic_file_write("f", bytes_str("secret"), 0600, true), 0);
    expect_file("f", "secret", 0600);
    expect_file("other", "other", 0644);
}

Test(atomic_file, a_short_write_keeps_the_old_file)
{
    struct rlimit before;
    int r;

    cr_assert_eq(atomic_file_write("f", bytes_str("old"), 0600, true), 0);
    cr_assert_eq(getrlimit(RLIMIT_FSIZE, &before), 0);
    signal(SIGXFSZ, SIG_IGN);
    cr_assert_eq(setrlimit(RLIMIT_FSIZE, &(struct rlimit){4, before.rlim_max}), 0);
    r = atomic_file_write("f", bytes_str("too long"), 0600, true);
    cr_assert_eq(setrlimit(RLIMIT_FSIZE, &before), 0);
    cr_assert_eq(r, -EFBIG);
    expect_file("f", "old", 0600);
    cr_assert_neq(access("f.tmp", F_OK), 0);
}

Test(atomic_file, a_failed_rename_leaves_no_temporary_file)
{
    cr_assert_eq(mkdir("f", 0700), 0);
    cr_assert_eq(atomic_file_write("f", bytes_str("x"), 0600, true), -EISDIR);
    cr_assert_neq(access("f.tmp", F_OK), 0);
    cr_assert_eq(atomic_file_write("missing/f", bytes_str("x"), 0600, true), -ENOENT);
}
