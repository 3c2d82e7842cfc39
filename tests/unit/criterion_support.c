/*
 * Is linked into every Criterion program, and corrects two habits of that library.
 *
 * Criterion counts a test as passed if its process exits with status 0, although the rest of the
 * test has then not run. Here such an exit becomes a crash.
 */
#include <criterion/criterion.h>
#include <stdarg.h>
#include <stdio.h>
#include <stdlib.h>
#include <unistd.h>

void __real_criterion_internal_test_main(void (*body)(void));
void __wrap_criterion_internal_test_main(void (*body)(void));
_Noreturn void __real__exit(int status);
_Noreturn void __wrap__exit(int status);
_Noreturn void __wrap__Exit(int status);
int git_libgit2_init(void);
int git_libgit2_shutdown(void);

/* The process that is in the body of a test, or 0. Its children may exit as they like. */
static pid_t testing;

static void refuse_early_success(int status, void *unused)
{
    if ((status & 0xff) == 0 && testing == getpid()) {
        fputs("the test's process exited before the test had returned\n", stderr);
        abort();
    }
}

void __wrap_criterion_internal_test_main(void (*body)(void))
{
    testing = getpid();
    on_exit(refuse_early_success, NULL);
    __real_criterion_internal_test_main(body);
    testing = 0;
}

void __wrap__exit(int status)
{
    refuse_early_success(status, NULL);
    __real__exit(status);
}

void __wrap__Exit(int status)
{
    __wrap__exit(status);
}

void unit_report_failure(const char *file, int line, char *fallback, const char *format, ...)
{
    struct criterion_assert_stats stats = {.file = file, .line = (unsigned int)line};
    char *message = NULL;
    va_list args;

    va_start(args, format);
    cr_vasprintf(&message, format, args);
    va_end(args);
    stats.message = message != NULL && message[1] != '\0' ? message + 1 : fallback;
    criterion_send_assert(&stats);
    cr_asprintf_free(message);
    cr_asprintf_free(fallback);
}

/* Criterion also starts libgit2 for each test, which parses all CA certificates of the system. That
 * costs more than most tests do, and only serves the diffs of <criterion/new/assert.h>, which no
 * test includes. */
int git_libgit2_init(void)
{
    return 1;
}

int git_libgit2_shutdown(void)
{
    return 0;
}
