/*
 * A point in a cluster's history as a person names it: a revision or a time.
 *
 *     4711                                  a revision
 *     13:55   13:55:07                      today
 *     2026-03-02 13:55[:07[.123]]           in the local time zone
 *     ... Z, UTC, +01:00, Europe/Berlin     after either: in that zone
 *     2026-03-02T13:55:07+01:00             RFC 3339
 *     Mon Mar  2 01:55:07 PM CET 2026       date, in English; CET only if the local zone has that name
 *     Mar 02 13:55:07                       journalctl: this year, or in the past six months
 *     Mon 2026-03-02 13:55:07 CET; 1h ago   systemctl
 *     ... +05:30 (Asia/Kolkata)             the console
 *     @1772456107[.5]                       Unix time
 *     1h30m ago   10 minutes ago            units: w, d (24 hours), h, m, s, ms, and their words
 *
 * Commands restore data to what is named, so a text with two meanings is refused, never guessed.
 * Omitted seconds are zero and fractions are rounded down: the result is never later than meant.
 */
#ifndef CONCLAVE_CLI_MOMENT_H
#define CONCLAVE_CLI_MOMENT_H

#include <stdbool.h>
#include <stdint.h>

/* For help texts. */
#define MOMENT_FORMS "a revision, 13:55, \"2026-03-02 13:55[:07][ zone]\", RFC 3339 or \"10m ago\""

struct moment {
    int64_t revision; /* 0 if it is a time */
    int64_t time_ms;  /* Unix; 0 if it is a revision */
};

/* Whether the text is plain digits, for which moment_parse does not use `now_ms`. */
bool moment_is_revision(const char *text);

/*
 * `now_ms` decides what "today" and "ago" mean, and later times are refused. Returns 0, or -EINVAL
 * and a message that quotes the text and names the cause and a remedy; free() it.
 * A named zone changes TZ during the call, so no other thread may use the environment.
 */
int moment_parse(const char *text, int64_t now_ms, struct moment *ret, char **ret_error);

struct moment_text {
    char text[64];
};

/*
 * "2026-03-02 13:55:07 +01:00 CET" in the local zone, or "2026-03-02 12:55:07 UTC", with
 * milliseconds unless they are zero. moment_parse reads it back in any zone. As an argument:
 * printf("%s", moment_format(t).text).
 */
struct moment_text moment_format(int64_t time_ms);

#endif
