/* lib/cli/moment: what is understood, what is refused, and that every advice can be followed. */
#include "lib/cli/moment.h"

#include <criterion/criterion.h>
#include <stdlib.h>
#include <string.h>
#include "lib/util/macros.h"
#include "lib/util/xmalloc.h"

#define BERLIN "Europe/Berlin"
#define NOON 1772452800000  /* 2026-03-02 12:00 UTC */
#define LATER 1800000000000 /* in 2027 */
#define MINUTES(n) ((n) * (int64_t)60000)

static int64_t parsed(const char *text, int64_t now_ms)
{
    struct moment m;
    char *error = NULL;

    cr_assert_eq(moment_parse(text, now_ms, &m, &error), 0, "%s", error);
    cr_assert_eq(m.revision, 0);
    return m.time_ms;
}

Test(moment, a_revision_needs_no_clock_and_no_zone)
{
    struct moment m;
    char *error;

    setenv("TZ", "No/Where", 1);
    cr_assert_eq(moment_parse("9223372036854775807", 0, &m, &error), 0);
    cr_assert(m.revision == INT64_MAX && m.time_ms == 0);
    cr_assert(moment_is_revision("1355") && !moment_is_revision("") && !moment_is_revision("1s"));
}

Test(moment, times)
{
    static const struct {
        const char *tz, *text;
        int64_t before_noon_ms;
    } rows[] = {
        {BERLIN, "13:00", 0},
        {BERLIN, "9:30", MINUTES(210)},
        {BERLIN, "12:59:53", 7000},
        {BERLIN, "00:00", MINUTES(13 * 60)},
        {BERLIN, "11:55 UTC", MINUTES(5)},
        {BERLIN, "00:30 +13:00", MINUTES(30)}, /* there it is March 3 */
        {BERLIN, "06:00 America/New_York", MINUTES(60)},
        {BERLIN, "05:00 America/Chicago", MINUTES(60)},
        {BERLIN, "2026-03-02 12:59:59.5", 500},
        {BERLIN, "2026-03-02T11:59:59.999999999Z", 1},
        {BERLIN, "2026-03-02t11:59:59z", 1000},
        {BERLIN, "2026-03-02T17:25:00+05:30", MINUTES(5)},
        {BERLIN, "2026-03-02 06:55:00 -0500 EST", MINUTES(5)},
        {BERLIN, "2026-03-02 08:55 -03", MINUTES(5)},
        {BERLIN, "2024-02-29 13:00", MINUTES(732 * 24 * 60)},
        {BERLIN, "10m ago", MINUTES(10)},
        {BERLIN, "1h30m ago", MINUTES(90)},
        {BERLIN, "2d 1s 5ms ago", MINUTES(48 * 60) + 1005},
        {BERLIN, "0s ago", 0},
        {BERLIN, "Mon Mar  2 13:00:00 CET 2026", 0},
        {BERLIN, "Mon Mar  2 01:00:00 PM CET 2026", 0},
        {BERLIN, "Mon 02 Mar 2026 12:00:00 PM UTC", 0},
        {BERLIN, "Mon  2 Mar 09:00:00 -03 2026", 0},
        {BERLIN, "Mon, 02 Mar 2026 13:00:00 +0100", 0},
        {BERLIN, "Mon Mar 2 13:00:00 2026 +0100", 0},
        {BERLIN, "2026-03-02T13:00:00,000000001+01:00", 0},
        {BERLIN, "2026-03-02T13+01:00", 0},
        {BERLIN, "Mar 02 13:00:00.000123", 0},
        {BERLIN, "Mon 2026-03-02 13:00:00 CET; 1h 5min ago", 0},
        {BERLIN, "2026-03-02 17:30:00 +05:30 (Asia/Kolkata)", 0},
        {BERLIN, "13:00 CET", 0},
        {BERLIN, "@1772452800", 0},
        {BERLIN, "1772452799.500000", 500},
        {BERLIN, "March 2, 2026 12:00 AM", MINUTES(13 * 60)},
        {BERLIN, "Dec 31 13:00:00", MINUTES(61 * 24 * 60)},
        {BERLIN, "Sun Oct 26 02:00:00 CEST 2025", MINUTES((127 * 24 + 12) * 60)},
        {BERLIN, "Sun Oct 26 02:00:00 CET 2025", MINUTES((127 * 24 + 11) * 60)},
        {BERLIN, " 10\u00a0minutes ago\r\n", MINUTES(10)},
        {BERLIN, "1h 5min ago", MINUTES(65)},
        {":" BERLIN, "13:00", 0},
        {"CET-1CEST,M3.5.0,M10.5.0/3", "13:00", 0},
        {"<+03>-3", "15:00", 0},
        {"", "12:00", 0},
        {"No/Where", "12:00Z", 0},
        {"No/Where", "13:00 " BERLIN, 0},
        {"No/Where", "1s ago", 1000},
    };

    for (size_t i = 0; i < ARRAY_LEN(rows); i++) {
        setenv("TZ", rows[i].tz, 1);
        cr_expect_eq(parsed(rows[i].text, NOON), NOON - rows[i].before_noon_ms, "%s", rows[i].text);
        cr_expect_str_eq(getenv("TZ"), rows[i].tz);
    }
}

Test(moment, refusals)
{
    static const struct {
        const char *tz, *text, *says;
    } rows[] = {
        {BERLIN, "2025-10-26 02:30",
         "twice, because clocks are set back; write \"2025-10-26 02:30:00 +02:00\" or "
         "\"2025-10-26 02:30:00 +01:00\""},
        {"UTC", "2025-11-02 01:00 America/New_York", "twice"},
        {BERLIN, "2025-03-30 02:00", "does not exist, because clocks"},
        {"Pacific/Apia", "2011-12-30 12:00", "does not exist, because clocks"},
        {BERLIN, "13:01", "for yesterday, write \"2026-03-01 13:01:00 +01:00\""},
        {BERLIN, "2026-03-02 13:00:00.001", "future: it is now 2026-03-02 13:00:00 +01:00 CET"},
        {BERLIN, "10:00 CST", "ambiguous time zone"},
        {"UTC", "10:00 CET", "ambiguous time zone"},
        {BERLIN, "2025-07-01 10:00 CET", "ambiguous time zone"},
        {"Europe/Moscow", "2014-10-26 01:30 MSK", "ambiguous time zone"},
        {BERLIN, "Oct 26 02:30:00", "twice"},
        {BERLIN, "Mar 02 13:01:00", "future"},
        {BERLIN, "Feb 29 13:00:00", "date that does not exist"},
        {BERLIN, "Sun Mar  2 10:00:00 CET 2026", "day of the week"},
        {BERLIN, "Mar 1 13:00 AM", "24-hour"},
        {BERLIN, "@1772452800000", "in seconds"},
        {BERLIN, "10:00 UTC+1", "ambiguous time zone"},
        {BERLIN, "1:55 PM", "24-hour"},
        {BERLIN, "10:00 Europe/Berln", "unknown time zone"},
        {BERLIN, "10:00 America/Indiana", "unknown time zone"},
        {BERLIN, "10:00 +1", "invalid offset"},
        {BERLIN, "10:00 +01:60", "invalid offset"},
        {BERLIN, "01/02/2026 10:00", "YYYY-MM-DD"},
        {BERLIN, "1.2.2026 10:00", "YYYY-MM-DD"},
        {BERLIN, "26-01-02 10:00", "YYYY-MM-DD"},
        {BERLIN, "2026-02-29 10:00", "date that does not exist"},
        {BERLIN, "2025-13-01 10:00", "date that does not exist"},
        {BERLIN, "2026-01-00 10:00", "date that does not exist"},
        {BERLIN, "2026-03-01", "\"2026-03-01 00:00\""},
        {BERLIN, "24:00", "time of day that does not exist"},
        {BERLIN, "10:00:60", "time of day that does not exist"},
        {BERLIN, "10m", "\"10m ago\""},
        {BERLIN, "999999999d ago", "1970"},
        {BERLIN, "0", "start at 1"},
        {BERLIN, "0930", "09:30"},
        {BERLIN, "9223372036854775808", "too large"},
        {"Europe/Berln", "10:00", "Europe/Berln cannot be loaded"},
        {"CEST", "2026-01-01 10:00", "CEST cannot be loaded"},
    };
    static const char *const nonsense[] = {
        "",
        "-5",
        "ago",
        "10 ago",
        "1M ago",
        "1m1h ago",
        "1.5h ago",
        "13.55",
        "10:5",
        "10:005",
        "10:00:",
        "1 month ago",
        "@",
        "Mon 10:00",
        "Mar 10:00",
        "10:00 (Asia/Kolkata)",
        "10:00 2026",
        "10:00:00.",
        "10:00 +01:00 pm",
        "10:00 ../x",
        "1234567890s ago",
    };

    for (size_t i = 0; i < ARRAY_LEN(rows) + ARRAY_LEN(nonsense); i++) {
        bool row = i < ARRAY_LEN(rows);
        const char *text = row ? rows[i].text : nonsense[i - ARRAY_LEN(rows)];
        CLEANUP(freep) char *error = NULL;
        struct moment m;

        setenv("TZ", row ? rows[i].tz : BERLIN, 1);
        cr_assert_neq(moment_parse(text, NOON, &m, &error), 0, "%s", text);
        cr_expect(strstr(error, row ? rows[i].says : "is not a revision or a time"), "%s", error);
    }
}

Test(moment, formats)
{
    static const char *const rows[][2] = {
        {BERLIN, "2026-03-02 13:00:00 +01:00 CET"},
        {"UTC", "2026-03-02 12:00:00 UTC"},
        {"Europe/London", "2026-03-02 12:00:00 +00:00 GMT"},
        {"America/St_Johns", "2026-03-02 08:30:00 -03:30 NST"},
        {"America/Sao_Paulo", "2026-03-02 09:00:00 -03:00"},
        {"No/Where", "2026-03-02 12:00:00 UTC"},
    };

    for (size_t i = 0; i < ARRAY_LEN(rows); i++) {
        struct moment_text got;

        setenv("TZ", rows[i][0], 1);
        got = moment_format(NOON);
        cr_expect_str_eq(got.text, rows[i][1]);
    }
}

/* The oracle counts how often the C library shows a wall time within an hour of it. */
Test(moment, a_year_of_local_times_is_read_back_unless_it_occurs_twice)
{
    static const char *const zones[] = {BERLIN, "America/St_Johns", "Australia/Lord_Howe",
                                        "Africa/Casablanca", "America/Havana"};

    for (size_t z = 0; z < ARRAY_LEN(zones); z++) {
        int refused = 0;

        setenv("TZ", zones[z], 1);
        for (int64_t t = NOON - MINUTES(366 * 24 * 60); t < NOON; t += MINUTES(29) + 7) {
            struct moment_text text = moment_format(t);
            CLEANUP(freep) char *error = NULL;
            struct moment m;
            int count = 0;

            if (moment_parse(text.text, LATER, &m, &error) != 0 || m.time_ms != t)
                cr_assert_fail("%s", text.text);
            *strchr(text.text + 11, ' ') = '\0';
            for (int step = -2; step <= 2; step++)
                count += strncmp(moment_format(t + MINUTES(30 * step)).text, text.text, 19) == 0;
            if (moment_parse(text.text, LATER, &m, &error) == 0 ? count != 1 || m.time_ms != t
                                                                : count != 2)
                cr_assert_fail("%s in %s", text.text, zones[z]);
            refused += count == 2;
            if (strcmp(strchr(moment_format(t - MINUTES(60)).text + 11, ' '),
                       strchr(moment_format(t + MINUTES(26 * 60)).text + 11, ' ')) == 0)
                t += MINUTES(23 * 60); /* no change is near */
        }
        cr_expect_gt(refused, 0, "%s", zones[z]);
    }
}
