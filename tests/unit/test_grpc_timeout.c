/* The header grpc-timeout: what counts, and what grpc-go refuses. */
#include <criterion/criterion.h>

#include "lib/grpc/grpc_timeout.h"
#include "lib/util/macros.h"
#include "lib/util/xmalloc.h"

Test(grpc_timeout, units_and_limits)
{
    static const struct {
        const char *text;
        uint64_t ns;
    } rows[] = {
        {"0n", 0},
        {"0H", 0},
        {"1n", 1},
        {"20u", 20000},
        {"3m", 3000000},
        {"05S", 5000000000},
        {"2M", 120000000000},
        {"1H", 3600000000000},
        {"99999999S", 99999999000000000},
        {"99999999H", INT64_MAX},
    };

    for (size_t i = 0; i < ARRAY_LEN(rows); i++) {
        uint64_t ns = 77;
        CLEANUP(freep)
        char *error = grpc_timeout_decode(bytes_str(rows[i].text), GRPC_TIMEOUT_DIGITS_MAX, &ns);

        cr_expect_null(error, "%s: %s", rows[i].text, error);
        cr_expect_eq(ns, rows[i].ns, "%s: %lu", rows[i].text, ns);
    }
}

Test(grpc_timeout, refused)
{
    static const struct {
        const char *text, *error;
    } rows[] = {
        {"", "transport: timeout string is too short: \"\""},
        {"S", "transport: timeout string is too short: \"S\""},
        {"1", "transport: timeout string is too short: \"1\""},
        {"123456789S", "transport: timeout string is too long: \"123456789S\""},
        {"1x", "transport: timeout unit is not recognized: \"1x\""},
        {"10", "transport: timeout unit is not recognized: \"10\""},
        {"1s", "transport: timeout unit is not recognized: \"1s\""},
        {"-1S", "transport: timeout is not a number and a unit: \"-1S\""},
        {"+1S", "transport: timeout is not a number and a unit: \"+1S\""},
        {"1.5S", "transport: timeout is not a number and a unit: \"1.5S\""},
        {"1 S", "transport: timeout is not a number and a unit: \"1 S\""},
    };

    for (size_t i = 0; i < ARRAY_LEN(rows); i++) {
        uint64_t ns;
        CLEANUP(freep)
        char *error = grpc_timeout_decode(bytes_str(rows[i].text), GRPC_TIMEOUT_DIGITS_MAX, &ns);

        cr_assert_not_null(error, "%s", rows[i].text);
        cr_expect_str_eq(error, rows[i].error);
    }
}

/* JSON clients have no limit of digits. */
Test(grpc_timeout, very_long)
{
    uint64_t ns = 0;
    CLEANUP(freep)
    char *error = grpc_timeout_decode(BYTES_LIT("999999999999999999999999999n"), SIZE_MAX, &ns);

    cr_expect_null(error);
    cr_expect_gt(ns, (uint64_t)INT64_MAX / 20);
}
