/*
 * Parses and formats revisions and times. The rules of time zones are the C library's, but mktime
 * is not used: it guesses at a change of daylight saving time, and takes an unknown zone for UTC.
 */
#include "lib/cli/moment.h"

#include <ctype.h>
#include <errno.h>
#include <stdarg.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <strings.h>
#include <sys/stat.h>
#include <time.h>
#include "lib/util/buf.h"
#include "lib/util/macros.h"
#include "lib/util/text/text.h"
#include "lib/util/xmalloc.h"

enum { DAY_S = 24 * 60 * 60, OFFSET_HOURS_MAX = 23, AGO_DIGITS_MAX = 9, UNIX_DIGITS = 10 };

#define DIGITS "0123456789"
#define LETTERS "ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz"

struct parse {
    const char *text;
    const char *at;
    int64_t now_ms;
    struct tm wall; /* as written */
    int ms;
    int weekday; /* -1: not given */
    bool has_date;
    bool has_year;
    char zone[64]; /* a name or an abbreviation, unless there is an offset */
    bool has_offset;
    long offset_s;
    char *error;
};

PRINTF_LIKE(2, 3) static int refuse(struct parse *p, const char *format, ...)
{
    char cause[512];
    va_list args;

    va_start(args, format);
    (void)vsnprintf(cause, sizeof(cause), format, args);
    va_end(args);
    p->error = xasprintf("\"%s\" %s", p->text, cause);
    return -EINVAL;
}

static int refuse_form(struct parse *p)
{
    return refuse(p, "is not a revision or a time; use %s", MOMENT_FORMS);
}

static bool is_zone_file(const char *name)
{
    const char *dir = getenv("TZDIR");
    CLEANUP(freep) char *path = NULL;
    char magic[4] = "";
    struct stat st;
    FILE *file;
    bool is;

    if (dir == NULL || *dir == '\0')
        dir = "/usr/share/zoneinfo";
    path = *name == '/' ? xstrdup(name) : xasprintf("%s/%s", dir, name);
    if (stat(path, &st) != 0 || !S_ISREG(st.st_mode) || (file = fopen(path, "re")) == NULL)
        return false;
    is = fread(magic, sizeof(magic), 1, file) == 1 && memcmp(magic, "TZif", sizeof(magic)) == 0;
    (void)fclose(file);
    return is;
}

/* The name of the local zone if the C library cannot load it, otherwise NULL. */
static const char *broken_local_zone(void)
{
    const char *tz = getenv("TZ"), *rest;
    struct stat st;

    if (tz == NULL) {
        tz = "/etc/localtime";
        return lstat(tz, &st) != 0 || is_zone_file(tz) ? NULL : tz;
    }
    tz += *tz == ':';
    if (*tz == '\0' || strcmp(tz, "UTC") == 0 || strcmp(tz, "GMT") == 0 || is_zone_file(tz))
        return NULL;
    /* POSIX's own form, as in CET-1CEST or <+03>-3 */
    rest = *tz == '<' && strchr(tz, '>') != NULL ? strchr(tz, '>') + 1 : tz + strspn(tz, LETTERS);
    return rest - tz >= 3 && isdigit((unsigned char)rest[*rest == '+' || *rest == '-']) ? NULL : tz;
}

static long local_offset_s(time_t t)
{
    struct tm tm;

    return localtime_r(&t, &tm) != NULL ? tm.tm_gmtoff : 0;
}

static struct moment_text format_with(int64_t time_ms, long offset_s, const char *name)
{
    int ms = (int)((time_ms % 1000 + 1000) % 1000);
    time_t wall = (time_t)((time_ms - ms) / 1000 + offset_s);
    struct moment_text out = {""};
    struct tm tm = {0};
    size_t len;

    (void)gmtime_r(&wall, &tm);
    len = strftime(out.text, sizeof(out.text), "%Y-%m-%d %H:%M:%S", &tm);
    if (ms != 0)
        len += (size_t)snprintf(out.text + len, sizeof(out.text) - len, ".%03d", ms);
    if (offset_s != 0 || strcmp(name, "UTC") != 0)
        len += (size_t)snprintf(out.text + len, sizeof(out.text) - len, " %c%02ld:%02ld",
                                offset_s < 0 ? '-' : '+', labs(offset_s) / 3600 % 100,
                                labs(offset_s) / 60 % 60);
    if (*name != '\0' && name[strspn(name, LETTERS)] == '\0') /* some zones are named "-03" */
        (void)snprintf(out.text + len, sizeof(out.text) - len, " %.8s", name);
    return out;
}

struct moment_text moment_format(int64_t time_ms)
{
    time_t t = (time_t)(time_ms / 1000);
    struct tm tm;

    tzset();
    /* The C library gives a zone that it cannot load the offset 0, and a name that is none. */
    if (localtime_r(&t, &tm) == NULL || tm.tm_gmtoff % 60 != 0 ||
        (tm.tm_gmtoff == 0 && strcmp(tm.tm_zone, "UTC") != 0 && broken_local_zone() != NULL))
        return format_with(time_ms, 0, "UTC");
    return format_with(time_ms, tm.tm_gmtoff, tm.tm_zone);
}

static bool take(struct parse *p, const char *one_of)
{
    if (*p->at == '\0' || strchr(one_of, *p->at) == NULL)
        return false;
    p->at++;
    return true;
}

static void skip_spaces(struct parse *p)
{
    p->at += strspn(p->at, " ");
}

static bool take_number(struct parse *p, size_t digits_min, size_t digits_max, int *ret)
{
    size_t len = MIN(strspn(p->at, DIGITS), digits_max);

    if (len < digits_min)
        return false;
    for (*ret = 0; len > 0; len--)
        *ret = *ret * 10 + (*p->at++ - '0');
    return true;
}

static bool take_word(struct parse *p, const char *word, size_t len)
{
    if (strspn(p->at, LETTERS) != len || strncasecmp(p->at, word, len) != 0)
        return false;
    p->at += len;
    p->at += strspn(p->at, ", ");
    return true;
}

/* Whole or in three letters. Returns its index, or -1. */
static int take_name(struct parse *p, const char *const *names)
{
    for (int i = 0; names[i] != NULL; i++)
        if (take_word(p, names[i], 3) || take_word(p, names[i], strlen(names[i])))
            return i;
    return -1;
}

/* "1h30m" or "1 hour 30 min", with the units in descending order. Returns -1 if there is none. */
static int64_t take_duration_ms(struct parse *p)
{
    static const struct {
        const char *names;
        int64_t ms;
    } units[] = {{" w week weeks ", 7 * DAY_S * 1000},  {" d day days ", DAY_S * 1000},
                 {" h hr hrs hour hours ", 3600000},    {" m min mins minute minutes ", 60000},
                 {" s sec secs second seconds ", 1000}, {" ms ", 1}};
    int64_t sum = -1;
    size_t unit = 0;
    int count;

    for (; take_number(p, 1, AGO_DIGITS_MAX, &count); unit++) {
        const char *word = p->at + strspn(p->at, " ");
        size_t len = strspn(word, LETTERS);
        CLEANUP(freep) char *name = xasprintf(" %.*s ", (int)len, word);

        while (unit < ARRAY_LEN(units) && strstr(units[unit].names, name) == NULL)
            unit++;
        if (unit == ARRAY_LEN(units))
            return -1;
        sum = MAX(sum, 0) + count * units[unit].ms;
        p->at = word + len;
        skip_spaces(p);
    }
    return sum;
}

static int parse_ago(struct parse *p, int64_t *ret_ms)
{
    int64_t ago_ms = take_duration_ms(p);

    if (ago_ms >= 0 && *p->at == '\0')
        return refuse(p, "is a duration, not a time; write \"%s ago\"", p->text);
    if (ago_ms < 0 || strcmp(p->at, "ago") != 0)
        return refuse_form(p);
    *ret_ms = p->now_ms - ago_ms;
    return 0;
}

static void take_year(struct parse *p)
{
    if (p->has_date && !p->has_year && strspn(p->at, DIGITS) == 4) {
        p->has_year = take_number(p, 4, 4, &p->wall.tm_year);
        p->wall.tm_year -= 1900;
        p->at += strspn(p->at, ", ");
    }
}

/* "Mar 2" or "2 Mar", perhaps with the year. Takes nothing otherwise. */
static bool take_named_date(struct parse *p)
{
    static const char *const months[] = {"January",  "February", "March",  "April",     "May",
                                         "June",     "July",     "August", "September", "October",
                                         "November", "December", NULL};
    struct parse q = *p;
    bool has_day = take_number(&q, 1, 2, &q.wall.tm_mday);

    skip_spaces(&q);
    q.wall.tm_mon = take_name(&q, months);
    if (q.wall.tm_mon < 0 ||
        (!has_day && !(take_number(&q, 1, 2, &q.wall.tm_mday) && take(&q, ", "))))
        return false;
    skip_spaces(&q);
    q.has_date = true;
    take_year(&q);
    *p = q;
    return true;
}

/* A date that is a little ahead is an error of the zone or the clock, and not one of last year. */
static int nearest_year(const struct parse *p)
{
    time_t soon = (time_t)(p->now_ms / 1000) + DAY_S; /* Some zone may be in the next year. */
    struct tm tm = {0};

    (void)gmtime_r(&soon, &tm);
    return tm.tm_year - (p->wall.tm_mon - tm.tm_mon >= 6);
}

static int check_date(struct parse *p)
{
    struct tm normal;

    if (!p->has_year)
        p->wall.tm_year = nearest_year(p);
    normal = p->wall;
    (void)timegm(&normal);
    if (normal.tm_mon != p->wall.tm_mon || normal.tm_mday != p->wall.tm_mday)
        return refuse(p, "names a date that does not exist; the order is YYYY-MM-DD");
    if (p->weekday >= 0 && p->weekday != normal.tm_wday)
        return refuse(p, "has a day of the week that does not fit its date; correct one of them");
    return 0;
}

static int take_date(struct parse *p)
{
    struct tm *w = &p->wall;

    if (!take_number(p, 4, 4, &w->tm_year) || !take(p, "-") || !take_number(p, 2, 2, &w->tm_mon) ||
        !take(p, "-") || !take_number(p, 2, 2, &w->tm_mday))
        return refuse(p, "does not make the order of day and month clear; write the date as "
                         "YYYY-MM-DD, as in \"2026-03-02 13:55\"");
    w->tm_year -= 1900;
    w->tm_mon--;
    p->has_date = p->has_year = true;
    if (check_date(p) != 0)
        return -EINVAL;
    if (*p->at == '\0')
        return refuse(p, "has no time of day; for the start of that day, write \"%s 00:00\"",
                      p->text);
    if (!take(p, " Tt"))
        return refuse_form(p);
    skip_spaces(p);
    return 0;
}

/* False if there is a decimal sign without digits. */
static bool take_fraction(struct parse *p)
{
    size_t digits;

    if (!take(p, ".,"))
        return true;
    digits = strspn(p->at, DIGITS);
    if (!take_number(p, 1, 3, &p->ms))
        return false;
    p->ms *= digits == 1 ? 100 : digits == 2 ? 10 : 1;
    p->at += strspn(p->at, DIGITS);
    return true;
}

/* Only after a date, where programs print it. */
static int take_half_of_day(struct parse *p)
{
    bool is_pm = take_word(p, "pm", 2);

    if (!is_pm && !take_word(p, "am", 2))
        return 0;
    if (!p->has_date || p->wall.tm_hour < 1 || p->wall.tm_hour > 12)
        return refuse(p, "is not in the 24-hour format; write the time as in 13:55");
    p->wall.tm_hour = p->wall.tm_hour % 12 + (is_pm ? 12 : 0);
    return 0;
}

static int take_time_of_day(struct parse *p)
{
    struct tm *w = &p->wall;
    /* as from date -Ihours */
    bool is_hour = p->has_date && p->at[-1] == 'T' && strspn(p->at, DIGITS) == 2 &&
                   strlen(p->at) == strlen("13+01:00") && strchr("+-", p->at[2]) != NULL;

    if (!take_number(p, 1, 2, &w->tm_hour) ||
        (!is_hour && (!take(p, ":") || !take_number(p, 2, 2, &w->tm_min))) ||
        (take(p, ":") && (!take_number(p, 2, 2, &w->tm_sec) || !take_fraction(p))) ||
        isdigit((unsigned char)*p->at))
        return refuse_form(p);
    if (w->tm_hour > 23 || w->tm_min > 59 || w->tm_sec > 59)
        return refuse(p, "names a time of day that does not exist; use 00:00:00 to 23:59:59");
    skip_spaces(p);
    return take_half_of_day(p);
}

/* "+01:00", "+0100" or "+01". The abbreviation that moment_format adds is only a comment. */
static int take_offset(struct parse *p)
{
    int sign = *p->at++ == '-' ? -1 : 1, hours, minutes = 0;

    if (!take_number(p, 2, 2, &hours) ||
        ((take(p, ":") || isdigit((unsigned char)*p->at)) && !take_number(p, 2, 2, &minutes)) ||
        hours > OFFSET_HOURS_MAX || minutes > 59)
        return refuse(p, "has an invalid offset from UTC; write it as +01:00 or -05:00");
    p->has_offset = true;
    p->offset_s = sign * (hours * 3600L + minutes * 60L);
    if (take(p, " ") && strspn(p->at, LETTERS) >= 3 && isupper((unsigned char)*p->at))
        p->at += strspn(p->at, LETTERS);
    return 0;
}

static int take_zone(struct parse *p)
{
    size_t len = isalpha((unsigned char)*p->at) ? strspn(p->at, LETTERS DIGITS "/_+-") : 0;

    if (*p->at == '+' || *p->at == '-')
        return take_offset(p);
    (void)snprintf(p->zone, sizeof(p->zone), "%.*s", (int)len, p->at);
    p->at += len;
    p->has_offset = strcasecmp(p->zone, "Z") == 0 || strcasecmp(p->zone, "UTC") == 0 ||
                    strcmp(p->zone, "GMT") == 0;
    return 0;
}

/* The console adds the zone's name to the offset, and systemctl the age to the time. */
static bool is_at_end(const struct parse *p)
{
    size_t len = strlen(p->at);

    return len == 0 || (p->has_offset && *p->at == '(' && strcspn(p->at, ")") == len - 1) ||
           (p->has_date && *p->at == ';' && len > 4 && strcmp(p->at + len - 4, " ago") == 0);
}

/* An abbreviation has one meaning if the local zone has it at that time. */
static bool adopt_local_abbreviation(struct parse *p)
{
    struct tm written = p->wall, tm;
    time_t wall = p->has_date ? timegm(&written) : (time_t)(p->now_ms / 1000);

    for (int side = -1; side <= 1 && broken_local_zone() == NULL; side += 2) {
        long offset_s = local_offset_s(wall + side * DAY_S);
        time_t t = p->has_date ? wall - offset_s : wall;

        if (localtime_r(&t, &tm) == NULL || tm.tm_gmtoff != offset_s ||
            strcmp(tm.tm_zone, p->zone) != 0)
            continue;
        if (p->has_offset && p->offset_s != offset_s)
            return false;
        p->has_offset = true;
        p->offset_s = offset_s;
    }
    return p->has_offset;
}

static int check_zone(struct parse *p)
{
    const char *zone = p->zone;

    if (p->has_offset || (*zone != '\0' && adopt_local_abbreviation(p)))
        return 0;
    if (*zone == '\0')
        return broken_local_zone() == NULL
                   ? 0
                   : refuse(p,
                            "is in the local time zone, but %s cannot be loaded; correct TZ, "
                            "install tzdata, or add a zone, as in \"%s UTC\"",
                            broken_local_zone(), p->text);
    /* CST is used on three continents, and the zone file CET means CEST in summer. */
    if (strchr(zone, '/') == NULL)
        return refuse(p,
                      "has an ambiguous time zone, %s; use UTC, an offset such as +01:00, or a "
                      "name such as Europe/Berlin",
                      zone);
    if (!is_zone_file(zone))
        return refuse(p,
                      "has an unknown time zone, %s (or tzdata is not installed); use UTC, an "
                      "offset such as +01:00, or a name such as Europe/Berlin",
                      zone);
    return 0;
}

/* Turns what was written into a time, by its offset or else by the zone in TZ. */
static int resolve(struct parse *p, int64_t *ret_ms)
{
    time_t now = (time_t)(p->now_ms / 1000), wall;
    long before = p->offset_s, after = p->offset_s;
    bool fits_before = true, fits_after = true;
    int64_t wall_ms;

    if (!p->has_date) {
        time_t wall_now = now + (p->has_offset ? p->offset_s : local_offset_s(now));

        wall = wall_now - wall_now % DAY_S + p->wall.tm_hour * 3600 + p->wall.tm_min * 60 +
               p->wall.tm_sec;
    } else
        wall = timegm(&p->wall);
    wall_ms = (int64_t)wall * 1000 + p->ms;
    if (!p->has_offset) {
        /* No offset exceeds a day, and no zone changes twice within two. */
        before = local_offset_s(wall - DAY_S);
        after = local_offset_s(wall + DAY_S);
        fits_before = local_offset_s(wall - before) == before;
        fits_after = local_offset_s(wall - after) == after;
    }
    if (before != after && fits_before == fits_after)
        return refuse(p, "%s; write \"%s\" or \"%s\"",
                      fits_before ? "is ambiguous: it occurs twice, because clocks are set back"
                                  : "does not exist, because clocks are set forward over it",
                      format_with(wall_ms - before * 1000, before, "").text,
                      format_with(wall_ms - after * 1000, after, "").text);
    p->offset_s = fits_before ? before : after;
    *ret_ms = wall_ms - p->offset_s * 1000;
    if (*ret_ms > p->now_ms && !p->has_date) {
        long offset_s = p->has_offset ? p->offset_s : local_offset_s(wall - DAY_S - p->offset_s);

        return refuse(p,
                      "is still in the future today, as it is now %s; for yesterday, write \"%s\"",
                      format_with(now * 1000, p->offset_s, "").text,
                      format_with(wall_ms - (DAY_S + offset_s) * 1000, offset_s, "").text);
    }
    return 0;
}

static int resolve_in_zone(struct parse *p, const char *zone, int64_t *ret_ms)
{
    CLEANUP(freep) char *own = getenv("TZ") != NULL ? xstrdup(getenv("TZ")) : NULL;
    int r;

    if (setenv("TZ", zone, 1) != 0)
        PANIC("out of memory");
    tzset();
    r = resolve(p, ret_ms);
    if ((own != NULL ? setenv("TZ", own, 1) : unsetenv("TZ")) != 0)
        PANIC("out of memory");
    tzset();
    return r;
}

static int parse_unix(struct parse *p, int64_t *ret_ms)
{
    size_t digits = strspn(p->at, DIGITS);
    int64_t seconds = strtoll(p->at, NULL, 10);

    p->at += digits;
    /* A short number is rather the rest of REVISION@INDEX. */
    if (digits < UNIX_DIGITS - 1 || !take_fraction(p) || *p->at != '\0')
        return refuse_form(p);
    if (digits > UNIX_DIGITS)
        return refuse(p, "is too large for a Unix time in seconds");
    *ret_ms = seconds * 1000 + p->ms;
    return 0;
}

/* What follows the day. The year may come before or after the zone. */
static int parse_clock(struct parse *p, int64_t *ret_ms)
{
    if (take_time_of_day(p) != 0)
        return -EINVAL;
    take_year(p);
    if (take_zone(p) != 0)
        return -EINVAL;
    skip_spaces(p);
    take_year(p);
    if (!is_at_end(p) || (p->weekday >= 0 && !p->has_date))
        return refuse_form(p);
    tzset();
    if ((p->has_date && check_date(p) != 0) || check_zone(p) != 0)
        return -EINVAL;
    return !p->has_offset && *p->zone != '\0' ? resolve_in_zone(p, p->zone, ret_ms)
                                              : resolve(p, ret_ms);
}

static int parse_time(struct parse *p, int64_t *ret_ms)
{
    static const char *const weekdays[] = {"Sunday",   "Monday", "Tuesday",  "Wednesday",
                                           "Thursday", "Friday", "Saturday", NULL};
    const char *after_number;

    /* journalctl -o short-unix prints no "@", but a revision has no fraction. */
    if (take(p, "@") || (strspn(p->at, DIGITS) == UNIX_DIGITS && p->at[UNIX_DIGITS] == '.'))
        return parse_unix(p, ret_ms);
    p->weekday = take_name(p, weekdays);
    if (take_named_date(p))
        return parse_clock(p, ret_ms);
    after_number = p->at + strspn(p->at, DIGITS);
    if (after_number == p->at)
        return refuse_form(p);
    if (p->weekday < 0 && isalpha((unsigned char)after_number[strspn(after_number, " ")]))
        return parse_ago(p, ret_ms);
    /* 13.55 and 1.5h are no dates */
    if ((*after_number == '-' || *after_number == '/' ||
         (*after_number == '.' && after_number[1 + strspn(after_number + 1, DIGITS)] == '.')) &&
        take_date(p) != 0)
        return -EINVAL;
    return parse_clock(p, ret_ms);
}

static int parse_revision(struct parse *p, int64_t *ret)
{
    errno = 0;
    *ret = strtoll(p->text, NULL, 10);
    if (errno != 0)
        return refuse(p, "is too large for a revision");
    if (*p->text == '0') /* more likely 09:30 than revision 930 */
        return refuse(p, "is not a revision: they start at 1 and have no leading zero; a time has "
                         "a colon, as in 09:30");
    return 0;
}

bool moment_is_revision(const char *text)
{
    return *text != '\0' && text[strspn(text, DIGITS)] == '\0';
}

/* Browsers and some locales put no-break spaces into a time. */
static char *with_plain_spaces(const char *text, struct buf *ret)
{
    for (text += strspn(text, " \t\r\n"); *text != '\0';) {
        size_t len = starts_with(text, "\u00a0") ? 2 : starts_with(text, "\u202f") ? 3 : 1;

        buf_append_u8(ret, len > 1 ? ' ' : (uint8_t)*text);
        text += len;
    }
    while (ret->len > 0 && strchr(" \t\r\n", ret->data[ret->len - 1]) != NULL)
        ret->len--;
    buf_append_u8(ret, '\0');
    return (char *)ret->data;
}

int moment_parse(const char *text, int64_t now_ms, struct moment *ret, char **ret_error)
{
    CLEANUP(buf_fini) struct buf clean = BUF_INIT;
    struct parse p = {.text = text, .at = with_plain_spaces(text, &clean), .now_ms = now_ms};
    struct moment m = {0};
    int r;

    if (moment_is_revision(text))
        r = parse_revision(&p, &m.revision);
    else if ((r = parse_time(&p, &m.time_ms)) == 0 && m.time_ms > now_ms)
        r = refuse(&p, "is in the future: it is now %s", moment_format(now_ms).text);
    else if (r == 0 && m.time_ms <= 0)
        r = refuse(&p, "is not after the start of 1970");
    if (r != 0)
        *ret_error = p.error;
    else
        *ret = m;
    return r;
}
