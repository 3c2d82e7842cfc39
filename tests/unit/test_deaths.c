/* When the end of a child is told, and when it is known well enough. */
#include <criterion/criterion.h>

#include <signal.h>
#include <stdio.h>
#include <string.h>
#include <unistd.h>
#include "lib/log/log.h"
#include "supervisor/children/deaths.h"

enum { LIFE_MS = 2000, START_MS = 1000000, END_OF_DAY_MS = START_MS + 24 * 3600 * 1000 };

static char log_path[] = "/tmp/test_deaths-XXXXXX";
static struct deaths deaths;
static uint64_t now_ms = START_MS;
static int line_count; /* at the last call of lines() */

static void open_log(void)
{
    cr_assert_eq(log_open("test", LOG_LEVEL_INFO, LOG_FORMAT_TEXT, log_path), 0);
}

static void set_up(void)
{
    close(mkstemp(log_path));
    open_log();
}

static void tear_down(void)
{
    deaths_fini(&deaths);
    log_close();
    unlink(log_path);
}

TestSuite(deaths, .init = set_up, .fini = tear_down);

/* How many lines there are, and the last one. */
static int lines(char *ret_last, size_t size)
{
    FILE *f;
    int n = 0;

    log_close(); /* returns when everything is written */
    open_log();
    f = fopen(log_path, "r");
    cr_assert_not_null(f);
    while (fgets(ret_last, (int)size, f) != NULL)
        n++;
    fclose(f);
    return line_count = n;
}

static void add_death(int wait_status, const char *last_words)
{
    bool was_quiet = deaths_is_pause(&deaths, now_ms);

    now_ms += LIFE_MS;
    deaths_add(&deaths, &(struct death){.name = "stored",
                                        .pid = 7,
                                        .wait_status = wait_status,
                                        .last_words = last_words,
                                        .was_quiet = was_quiet,
                                        .now_ms = now_ms});
    now_ms += 5000 - LIFE_MS;
}

/* True: it was told. */
static bool dies(int wait_status, const char *last_words)
{
    char last[2048];
    int before = line_count;

    add_death(wait_status, last_words);
    return lines(last, sizeof(last)) > before;
}

static void expect(const char *text)
{
    char last[2048] = "";

    lines(last, sizeof(last));
    cr_assert(strstr(last, text) != NULL, "no \"%s\" in: %s", text, last);
}

Test(deaths, a_row_is_told_ever_more_rarely)
{
    uint64_t told_ms = 0, pause_ms = 0;
    int told = 0;

    cr_assert(dies(SIGSEGV, NULL));
    expect("stored (pid 7) was ended by signal 11 (Segmentation fault); starting it again\n");
    cr_assert(dies(SIGSEGV, NULL));
    cr_assert(!deaths_is_row(&deaths));
    while (now_ms < END_OF_DAY_MS) {
        char last[2048];
        int before = line_count;

        while (now_ms < END_OF_DAY_MS && deaths_is_pause(&deaths, now_ms))
            add_death(SIGSEGV, NULL);
        cr_assert_eq(lines(last, sizeof(last)), before, "a death was told during a pause");
        if (now_ms >= END_OF_DAY_MS)
            break;
        cr_assert(dies(SIGSEGV, NULL));
        expect(". That is a bug: please report it");
        if (told++ > 0) {
            cr_assert_geq(now_ms - told_ms, pause_ms);
            pause_ms = now_ms - told_ms;
        }
        told_ms = now_ms;
    }
    cr_assert(told > 24 && told < 32, "%d times in a day", told);
    deaths_end(&deaths, "stored", now_ms);
    expect("stored stays up again, after it had ended 17280 times in 86398 s");
    cr_assert(dies(SIGSEGV, NULL));
}

Test(deaths, another_reason_ends_the_pause)
{
    for (int i = 0; i < 3; i++)
        cr_assert(dies(1 << 8, "cannot execute entry 17"));
    expect("ended with status 1: cannot execute entry 17. It is started again");
    cr_assert(!dies(1 << 8, "cannot execute entry 2345"), "only the number is another one");
    cr_assert(!dies(SIGKILL, NULL));
    cr_assert(deaths_is_pause(&deaths, now_ms), "it may have been the only one");
    cr_assert(!dies(SIGKILL, NULL));
    cr_assert(!deaths_is_pause(&deaths, now_ms), "the next life is logged in full");
    cr_assert(dies(SIGKILL, NULL));
    expect("If nobody killed it, the kernel ran out of memory");
    cr_assert(!dies(SIGKILL, NULL));
}

/* A full disk is met in one place, then in another. */
Test(deaths, reasons_that_take_turns_are_told_as_rarely)
{
    char last[2048];
    int told;

    while (now_ms < END_OF_DAY_MS) {
        add_death(1 << 8, "write: No space left on device");
        add_death(1 << 8, "new segment: No space left on device");
    }
    told = lines(last, sizeof(last));
    cr_assert(told < 40, "%d times in a day", told);
}

Test(deaths, a_program_that_is_missing)
{
    for (int i = 0; i < 3; i++)
        cr_assert(dies(DEATHS_EXEC_FAILED << 8, NULL));
    expect("could not be executed. What to do: install Conclave again");
}
