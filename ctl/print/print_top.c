/* See print_top.h. Names stand in the last column, so their width does not matter. */
#include "ctl/print/print_top.h"

#include <inttypes.h>
#include <stdlib.h>
#include <string.h>

#include "lib/cli/ctl_text.h"
#include "lib/util/text/json_fields.h"
#include "lib/util/cluster/key_prefix.h"
#include "lib/util/xmalloc.h"

static const struct {
    const char *field, *title;
} lists[] = {{"clients", "CLIENT"}, {"users", "USER"}, {"prefixes", "PREFIX"}};

static double number(const json_t *row, const char *field)
{
    return json_number_value(json_object_get(row, field));
}

/* Moves the largest rows to the front. Equal ones keep the server's order. */
static void select_rows(json_t *list, const char *field, size_t rows)
{
    for (size_t i = 0; i < MIN(rows, json_array_size(list)); i++) {
        size_t best = i;

        for (size_t j = i + 1; j < json_array_size(list); j++)
            if (number(json_array_get(list, j), field) > number(json_array_get(list, best), field))
                best = j;
        json_array_insert(list, i, json_array_get(list, best));
        json_array_remove(list, best + 1);
    }
    while (json_array_size(list) > rows)
        json_array_remove(list, json_array_size(list) - 1);
}

static const char *name_at(const json_t *names, size_t i)
{
    const char *name = json_string_value(json_array_get(names, i));

    return name != NULL ? name : "";
}

static void sort_names(json_t *names)
{
    for (size_t i = 1; i < json_array_size(names); i++) {
        size_t to = i;

        while (to > 0 && strverscmp(name_at(names, to - 1), name_at(names, i)) > 0)
            to--;
        json_array_insert(names, to, json_array_get(names, i));
        json_array_remove(names, i + 1);
    }
}

int top_rows_that_fit(const json_t *activity, int lines)
{
    int tables = json_array_size(json_object_get(activity, "held_back")) > 0 ? 5 : 4;

    return (lines - 4) / tables - 2;
}

void top_select(json_t *activity, json_t *space, const char *field, size_t rows)
{
    sort_names(json_object_get(activity, "members"));
    sort_names(json_object_get(activity, "missing"));
    for (size_t i = 0; i < ARRAY_LEN(lists); i++)
        select_rows(json_object_get(activity, lists[i].field), field, rows);
    select_rows(json_object_get(activity, "held_back"), "waiting", rows);
    select_rows(json_object_get(space, "prefixes"), "bytes", rows);
}

void top_print_text(FILE *out, const char *text)
{
    while (text != NULL && *text != '\0') {
        size_t len = key_printable_len(bytes_str(text));

        if (len == 0)
            fputc('?', out);
        fwrite(text, 1, len, out);
        text += MAX(len, (size_t)1);
    }
}

static void print_rate(FILE *out, double rate)
{
    fprintf(out, "%11.*f", rate > 0 && rate < 100 ? 1 : 0, rate);
}

static void print_size(FILE *out, double bytes)
{
    CLEANUP(freep) char *text = ctl_text_size((uint64_t)MIN(MAX(bytes + 0.5, 0), 1e18));

    fprintf(out, "%11s", text);
}

static void print_name(FILE *out, const char *name)
{
    fputs("  ", out);
    top_print_text(out, name);
    fputc('\n', out);
}

static void print_activity_row(FILE *out, const json_t *row, const char *name)
{
    print_rate(out, number(row, "requests"));
    print_rate(out, number(row, "writes"));
    print_size(out, number(row, "bytes_in"));
    print_size(out, number(row, "bytes_out"));
    print_name(out, name);
}

static void print_held_back_row(FILE *out, const json_t *row, const char *name)
{
    double requests = number(row, "requests"), waiting = number(row, "waiting");

    print_rate(out, requests);
    print_rate(out, waiting);
    print_rate(out, requests > 0 ? 1000 * waiting / requests : 0);
    fprintf(out, "%11s", "");
    print_name(out, name);
}

static void print_space_row(FILE *out, const json_t *row, const char *name)
{
    fprintf(out, "%11" PRId64, field_number(row, "keys"));
    print_size(out, number(row, "bytes") - number(row, "history_bytes"));
    print_size(out, number(row, "history_bytes"));
    print_size(out, number(row, "bytes"));
    print_name(out, name);
}

static void print_members(FILE *out, const char *lead, const json_t *names)
{
    for (size_t i = 0; i < json_array_size(names); i++) {
        fputs(i == 0 ? lead : ", ", out);
        top_print_text(out, name_at(names, i));
    }
}

static void print_rows(FILE *out, const json_t *rows,
                       void (*print_row)(FILE *out, const json_t *row, const char *name))
{
    for (size_t i = 0; i < json_array_size(rows); i++)
        print_row(out, json_array_get(rows, i), field_text(json_array_get(rows, i), "name"));
}

void top_print(FILE *out, const json_t *activity, const json_t *space)
{
    const json_t *held_back = json_object_get(activity, "held_back");

    fprintf(out, "Last %.0f s", number(activity, "window_seconds"));
    print_members(out, " on ", json_object_get(activity, "members"));
    print_members(out, "; missing: ", json_object_get(activity, "missing"));
    fputc('\n', out);
    for (size_t i = 0; i < ARRAY_LEN(lists); i++) {
        const json_t *rows = json_object_get(activity, lists[i].field);

        if (i > 0 && json_array_size(rows) == 0)
            continue;
        fprintf(out, "\n%11s%11s%11s%11s  %s\n", "REQUESTS/s", "WRITES/s", "IN/s", "OUT/s",
                lists[i].title);
        if (i == 0)
            print_activity_row(out, json_object_get(activity, "total"), "(total)");
        print_rows(out, rows, print_activity_row);
    }
    if (json_array_size(held_back) > 0)
        fprintf(out, "\n%11s%11s%11s%11s  HELD BACK\n", "DELAYED/s", "WAITING", "WAIT ms", "");
    print_rows(out, held_back, print_held_back_row);
    fprintf(out, "\n%11s%11s%11s%11s  SPACE BY PREFIX at revision ", "KEYS", "LIVE", "HISTORY",
            "SIZE");
    top_print_text(out, field_text(space, "revision"));
    fputs(field_flag(space, "exact") ? "\n" : " (estimated)\n", out);
    print_space_row(out, space, "(total)");
    print_rows(out, json_object_get(space, "prefixes"), print_space_row);
}
