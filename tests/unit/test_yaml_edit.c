/* Editing one key of a configuration file leaves all other text as it is. */
#include <criterion/criterion.h>
#include "admin/host/yaml_edit.h"
#include "lib/util/xmalloc.h"

Test(yaml_edit, changes_only_the_key)
{
    static const struct {
        const char *before, *key, *value, *after;
    } rows[] = {
        {"", "a", "1", "a: 1\n"},
        {"# note", "a", "1", "# note\na: 1\n"},
        {"a: 1 # why\nb: 2\n", "a", "3", "a: 3 # why\nb: 2\n"},
        {"# \xc3\xa4\xc3\xb6\na: 1\r\nb: 2\r\n", "b", "3", "# \xc3\xa4\xc3\xb6\na: 1\r\nb: 3\r\n"},
        {"a:\nb: 2\n", "a", "1", "a: 1\nb: 2\n"},
        {"a: 1\nb: 2", "c", "3", "a: 1\nb: 2\nc: 3\n"},
        {"a: 1 # why\nb: 2\n", "a", NULL, "b: 2\n"},
        {"a: 1\n", "b", NULL, "a: 1\n"},
        {"a: 1\n", "c.x", NULL, "a: 1\n"},
        {"a: |\n  text\n\nb: 2\n", "a", "1", "a: 1\n\nb: 2\n"},
        {"a: &x 1\nb: *x\nc: 3\n", "b", "2", "a: &x 1\nb: 2\nc: 3\n"},
        {"a: 1\n", "c.x", "2", "a: 1\nc:\n  x: 2\n"},
        {"c:\n    m:\n     - u\n# about a\na: 1\n", "c.x", "2",
         "c:\n    m:\n     - u\n    x: 2\n# about a\na: 1\n"},
        {"c:\n  m:\n    n1: h\n    n2: i\n  x: 1\n", "c.m", "{n3: j}",
         "c:\n  m: {n3: j}\n  x: 1\n"},
        {"c:\n  m:\n    n1: h\n  x: 1\nx: 2\n", "c.m", NULL, "c:\n  x: 1\nx: 2\n"},
        {"{\"a\": 1, \"b\": 2}", "a", NULL, "{\"b\": 2}"},
        {"{\"a\": 1, \"b\": 2}", "b", NULL, "{\"a\": 1, }"},
        {"{\"a\": 1}", "c.x", "2", "{c: {x: 2}, \"a\": 1}"},
        {"c: {x: 1}\n", "c.y", "2", "c: {y: 2, x: 1}\n"},
        {"c:\n  x: 1\n", "c.x", NULL, "c:\n"},
        {"c:\n  m: 1\n", "c.m", "\n    n: h", "c:\n  m:\n    n: h\n"},
        {"c: &t\n  x: 1\n", "c.x", "2", "c: &t\n  x: 2\n"},
        {"c: &t\n  x: 1\nd: *t\n", "d.y", NULL, "c: &t\n  x: 1\nd: *t\n"},
        {"c: &t\n  x: 1\nd: *t\n", "d", NULL, "c: &t\n  x: 1\n"},
        {"a: 1\nb: 2\nA: 1\na: 1\n", "a", NULL, "b: 2\n"},
        {"c:\n  x: 1\n  x: 1\nx: 1\n", "c.x", "2", "c:\n  x: 2\nx: 1\n"},
    };

    for (size_t i = 0; i < ARRAY_LEN(rows); i++) {
        char *text = xstrdup(rows[i].before);

        cr_expect_eq(yaml_edit(&text, rows[i].key, rows[i].value), 0, "row %zu", i);
        cr_expect_str_eq(text, rows[i].after, "row %zu: %s", i, text);
        free(text);
    }
}

Test(yaml_edit, refuses_what_is_no_mapping)
{
    static const char *const rows[] = {"a: [1\n", "- a\n"};

    for (size_t i = 0; i < ARRAY_LEN(rows); i++) {
        char *text = xstrdup(rows[i]);

        cr_expect_lt(yaml_edit(&text, "a", "1"), 0);
        cr_expect_str_eq(text, rows[i]);
        free(text);
    }
}

Test(yaml_edit, refuses_an_edit_with_another_effect)
{
    static const char shared[] = "c: &t\n  x: 1\n  y: 1\nd: *t\n";
    static const struct {
        const char *before, *key, *value;
    } rows[] = {
        {shared, "c.x", "2"},
        {shared, "c.x", NULL},
        {shared, "c.z", "2"},
        {shared, "d.x", "2"},
        {shared, "d.x", NULL},
        {shared, "d.z", "2"},
        {"c: &t {x: 1}\nd: [*t]\n", "c.x", "2"},
        {"&t\nc: *t\nx: 1\n", "c.x", "2"},
        {"  a: 1\n", "c.x", "2"},
        {"c:\n    m: 1\n", "c.m", "\n    n: h"},
        {"{a: 1, a: 1}", "a", NULL},
    };

    for (size_t i = 0; i < ARRAY_LEN(rows); i++) {
        CLEANUP(freep) char *text = xstrdup(rows[i].before);

        cr_expect_lt(yaml_edit(&text, rows[i].key, rows[i].value), 0, "row %zu", i);
        cr_expect_str_eq(text, rows[i].before, "row %zu: %s", i, text);
    }
}
