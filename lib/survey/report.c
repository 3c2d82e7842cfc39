/* See report.h. */
#include "lib/survey/report.h"

#include <string.h>

static const char *const grades[] = {"skipped", "ok", "warning", "failed"};

struct line {
    const struct finding *worst;
    unsigned int problem_count;
};

struct lines {
    struct line *items;
    size_t count;
    enum grade verdict;
};

static struct lines summarize(const struct checkup *d)
{
    struct lines all = {.verdict = GRADE_OK};

    FOR_EACH(f, d->findings, d->finding_count) {
        struct line *line = NULL;

        FOR_EACH(it, all.items, all.count)
            if (strcmp(it->worst->check, f->check) == 0)
                line = it;
        if (line == NULL)
            line = POOL_PUSH(&d->survey->pool, all.items, all.count);
        if (line->worst == NULL || f->grade > line->worst->grade ||
            (f->grade == line->worst->grade && f->badness > line->worst->badness))
            line->worst = f;
        line->problem_count += f->grade > GRADE_OK;
        all.verdict = MAX(all.verdict, f->grade);
    }
    return all;
}

json_t *report_list_findings(const struct checkup *d)
{
    json_t *list = json_array();

    FOR_EACH(f, d->findings, d->finding_count)
        if (f->grade != GRADE_SKIPPED)
            json_array_append_new(list,
                                  json_pack("{ss ss ss ss ss}", "check", f->check, "level",
                                            f->grade == GRADE_FAILED ? "failure" : grades[f->grade],
                                            "subject", f->subject, "text", f->text, "advice",
                                            f->grade == GRADE_OK ? "" : f->advice));
    return list;
}

static void print_as_json(const struct checkup *d, const struct lines *all)
{
    json_t *checks = json_object();
    json_auto_t *root = json_pack("{ssso}", "verdict", grades[all->verdict], "checks", checks);

    FOR_EACH(line, all->items, all->count)
        json_object_set_new(checks, line->worst->check,
                            json_pack("{ss ss ss* s[]}", "status", grades[line->worst->grade],
                                      "text", line->worst->text, "advice",
                                      line->worst->grade > GRADE_OK ? line->worst->advice : NULL,
                                      "findings"));
    FOR_EACH(f, d->findings, d->finding_count)
        json_array_append_new(json_object_get(json_object_get(checks, f->check), "findings"),
                              json_pack("{ssss}", "status", grades[f->grade], "text", f->text));
    json_dumpf(root, stdout, JSON_COMPACT);
    putchar('\n');
}

static void print_line(const struct line *line)
{
    printf("%-8s %-13s %s", grades[line->worst->grade], line->worst->check, line->worst->text);
    if (line->problem_count > 1)
        printf(" (%u more in -w json)", line->problem_count - 1);
    putchar('\n');
    if (line->worst->grade > GRADE_OK)
        printf("%-8s -> %s\n", "", line->worst->advice);
}

static void print_as_text(const struct lines *all)
{
    const char *separator = all->verdict == GRADE_FAILED ? "FAILED: " : "WARNING: ";

    FOR_EACH(line, all->items, all->count)
        if (all->verdict > GRADE_OK && line->worst->grade == all->verdict) {
            printf("%s%s", separator, line->worst->check);
            separator = ", ";
        }
    puts(all->verdict == GRADE_OK ? "OK: no problem found\n" : "\n");
    for (int grade = GRADE_FAILED; grade >= GRADE_SKIPPED; grade--)
        FOR_EACH(line, all->items, all->count)
            if (line->worst->grade == (enum grade)grade)
                print_line(line);
}

int report_print(const struct checkup *d, bool as_json)
{
    struct lines all = summarize(d);

    if (as_json)
        print_as_json(d, &all);
    else
        print_as_text(&all);
    return (int)all.verdict - GRADE_OK;
}
