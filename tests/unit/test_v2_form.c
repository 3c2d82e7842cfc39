/* Forms, paths and text as Go reads and writes them. */
#include <criterion/criterion.h>

#include <stdlib.h>
#include "lib/http/http_path.h"
#include "gatewayd/v2/form.h"
#include "lib/util/text/go_text.h"
#include "lib/util/xmalloc.h"

static struct form read_form(const char *text, char **ret_error)
{
    struct form f = {0};

    *ret_error = NULL;
    form_read(&f, bytes_str(text), ret_error);
    return f;
}

Test(v2_form, values)
{
    static const struct {
        const char *text, *value;
    } rows[] = {
        {"value=a+b%2Bc", "a b+c"},
        {"value=1&value=2", "1"},
        {"%76alue=1", "1"},
        {"value=a=b", "a=b"},
        {"&&other=x&value=%00%ff&", NULL},
        {"value", ""},
        {"value=", ""},
        {"values=1&Value=2", ""},
        {"value=\xc3\xa4%C3%A4", "\xc3\xa4\xc3\xa4"},
    };

    for (size_t i = 0; i < ARRAY_LEN(rows); i++) {
        char *error;
        struct form f = read_form(rows[i].text, &error);
        struct bytes want =
            rows[i].value != NULL ? bytes_str(rows[i].value) : bytes_of("\0\xff", 2);

        cr_expect_null(error);
        cr_expect(bytes_eq(form_get(&f, FORM_VALUE), want), "%s", rows[i].text);
        form_fini(&f);
    }
}

Test(v2_form, mistakes)
{
    static const struct {
        const char *text, *error;
    } rows[] = {
        {"value=%zz", "invalid URL escape \"%zz\""},
        {"other=%4", "invalid URL escape \"%4\""},
        {"%=1", "invalid URL escape \"%\""},
        {"value=%\"a", "invalid URL escape \"%\\\"a\""},
        {"value=%\x01", "invalid URL escape \"%\\x01\""},
        {"a=1;value=2", "invalid semicolon separator in query"},
    };

    for (size_t i = 0; i < ARRAY_LEN(rows); i++) {
        char *error;
        struct form f = read_form(rows[i].text, &error);

        cr_expect_str_eq(error, rows[i].error);
        free(error);
        form_fini(&f);
    }
}

Test(v2_form, numbers_and_truths)
{
    static const struct {
        const char *text;
        bool is_bool, truth, is_number;
        uint64_t number;
    } rows[] = {
        {"x=1", true, false, true, 0}, /* not given */
        {"dir=true&ttl=0", true, true, true, 0},
        {"dir=T&ttl=18446744073709551615", true, true, true, UINT64_MAX},
        {"dir=1&ttl=007", true, true, true, 7},
        {"dir=FALSE&ttl=18446744073709551616", true, false, false, 0},
        {"dir=f&ttl=+1", true, false, false, 0}, /* a blank */
        {"dir=tRUE&ttl=%2B1", false, false, false, 0},
        {"dir=&ttl=", false, false, false, 0},
        {"dir=yes&ttl=-1", false, false, false, 0},
        {"dir=true%20&ttl=0x1", false, false, false, 0},
    };

    for (size_t i = 0; i < ARRAY_LEN(rows); i++) {
        char *error;
        struct form f = read_form(rows[i].text, &error);
        uint64_t number;
        bool truth;

        cr_expect_eq(form_bool(&f, FORM_DIR, &truth) == 0, rows[i].is_bool, "%s", rows[i].text);
        cr_expect(!rows[i].is_bool || truth == rows[i].truth, "%s", rows[i].text);
        cr_expect_eq(form_u64(&f, FORM_TTL, &number) == 0, rows[i].is_number, "%s", rows[i].text);
        cr_expect(!rows[i].is_number || number == rows[i].number, "%s", rows[i].text);
        form_fini(&f);
    }
}

Test(v2_form, content_types)
{
    static const struct {
        const char *type;
        bool is_form;
        const char *error;
    } rows[] = {
        {"", false, NULL},
        {"application/x-www-form-urlencoded", true, NULL},
        {"Application/X-WWW-Form-URLencoded ; charset=utf-8", true, NULL},
        {"application/x-www-form-urlencoded;", true, NULL},
        {"application/x-www-form-urlencoded; a=\"b;\\\"c\" ; d=e", true, NULL},
        {"application/x-www-form-urlencoded; charset", true, "mime: invalid media parameter"},
        {"application/x-www-form-urlencoded; a=\"b", true, "mime: invalid media parameter"},
        {"application/x-www-form-urlencoded; a=b c", true, "mime: invalid media parameter"},
        {"application/json", false, NULL},
        {"multipart/form-data; boundary=x", false, NULL},
        {"; charset=utf-8", false, "mime: no media type"},
        {"/", false, "mime: no media type"},
        {"text plain", false, "mime: expected slash after first token"},
        {"text/", false, "mime: expected token after slash"},
        {"text/plain x", false, "mime: unexpected content after media subtype"},
    };

    for (size_t i = 0; i < ARRAY_LEN(rows); i++) {
        const char *error = NULL;
        bool is_form;

        cr_expect_eq(form_type_check(bytes_str(rows[i].type), &is_form, &error),
                     rows[i].error != NULL ? -22 : 0, "%s", rows[i].type);
        cr_expect_eq(is_form, rows[i].is_form, "%s", rows[i].type);
        cr_expect(error == rows[i].error || strcmp(error, rows[i].error) == 0, "%s", rows[i].type);
    }
}

static void expect_text(const struct buf *b, const char *want)
{
    cr_expect(bytes_eq(buf_bytes(b), bytes_str(want)), "%.*s, not %s", (int)b->len, b->data, want);
}

Test(v2_form, clean_paths)
{
    static const char *const rows[][2] = {
        {"/", "/"},         {"//", "/"},         {"/a/", "/a/"},         {"/a//b", "/a/b"},
        {"/a/./b", "/a/b"}, {"/a/../b", "/b"},   {"/..", "/"},           {"/../../a/..", "/"},
        {"/a/.", "/a"},     {"/a/b/../", "/a/"}, {"/.a/..b", "/.a/..b"},
    };

    for (size_t i = 0; i < ARRAY_LEN(rows); i++) {
        CLEANUP(buf_fini) struct buf b = BUF_INIT;

        http_clean_path(&b, bytes_str(rows[i][0]));
        expect_text(&b, rows[i][1]);
    }
}

Test(v2_form, text_as_go_writes_it)
{
    static const struct {
        int64_t ns;
        const char *text;
    } durations[] = {
        {0, "0s"},
        {1, "1ns"},
        {1100, "1.1\xc2\xb5s"},
        {2200000, "2.2ms"},
        {3300000000, "3.3s"},
        {60000000000, "1m0s"},
        {3723000000004, "1h2m3.000000004s"},
        {-1500000, "-1.5ms"},
    };
    CLEANUP(buf_fini) struct buf b = BUF_INIT;

    for (size_t i = 0; i < ARRAY_LEN(durations); i++) {
        buf_clear(&b);
        go_text_duration(&b, durations[i].ns);
        expect_text(&b, durations[i].text);
    }
    buf_clear(&b);
    go_text_time(&b, INT64_C(1797648569710338570));
    expect_text(&b, "2026-12-19T02:49:29.71033857Z");
    buf_clear(&b);
    go_text_time(&b, INT64_C(-1));
    expect_text(&b, "1969-12-31T23:59:59.999999999Z");
    buf_clear(&b);
    go_text_json(&b, BYTES_LIT("a<&>\"\\\n\x01\xff\xe2\x80\xa8\xc3\xa4"));
    expect_text(&b, "\"a\\u003c\\u0026\\u003e\\\"\\\\\\n\\u0001\\ufffd\\u2028\xc3\xa4\"");
}
