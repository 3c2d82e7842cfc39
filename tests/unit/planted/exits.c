/* Tests that end in various ways. ../test_programs.py knows which of them may pass. */
#include <criterion/criterion.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/wait.h>
#include <unistd.h>

static void leave(void)
{
    exit(0);
}

Test(exits, in_the_body)
{
    leave();
}

Test(exits, in_the_setup, .init = leave)
{
    cr_assert(true);
}

Test(exits, without_handlers)
{
    _exit(0);
}

Test(exits, in_a_child)
{
    int status = -1;

    if (fork() == 0)
        _exit(0);
    wait(&status);
    cr_assert_eq(status, 0);
}

Test(exits, after_a_failed_assertion)
{
    cr_assert_eq(1 + 1, 3, "the sum is %d", 1 + 1);
    abort();
}

Test(exits, after_failed_expectations)
{
    cr_expect_null(stdout);
    cr_expect_str_eq("one", "two");
}
