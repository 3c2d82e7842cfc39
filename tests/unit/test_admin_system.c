/* What conclave-admin quotes of other programs. */
#include <criterion/criterion.h>

#include <signal.h>
#include <string.h>

#include "admin/host/system.h"
#include "lib/util/macros.h"

#define PROGRESS "Verifying the snapshot: 3 GB of 16 GB, about 40s left\n"

Test(admin_system, the_reason_of_conclavectl_comes_first)
{
    static const struct {
        const char *err, *reason;
    } rows[] = {
        {"", ""},
        {"Error: damaged", "Error: damaged"},
        {PROGRESS PROGRESS "Error: damaged\nat offset 7", "Error: damaged\nat offset 7"},
        {PROGRESS "out of memory", "out of memory"},
    };

    for (size_t i = 0; i < ARRAY_LEN(rows); i++) {
        CLEANUP(buf_fini) struct buf err = BUF_INIT;

        buf_append(&err, rows[i].err, strlen(rows[i].err) + 1);
        cr_expect_str_eq(admin_ctl_reason(1, &err), rows[i].reason, "row %zu", i);
    }
}

Test(admin_system, a_kill_is_not_blamed_on_the_last_progress_line)
{
    CLEANUP(buf_fini) struct buf err = BUF_INIT;

    buf_append(&err, PROGRESS, sizeof(PROGRESS));
    cr_expect_not_null(strstr(admin_ctl_reason(128 + SIGKILL, &err), "was killed"));
    cr_expect_not_null(strstr(admin_ctl_reason(128 + SIGSEGV, &err), "by a signal"));
}
