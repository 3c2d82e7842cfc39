/*
 * Parameters of API 2, and the path beside them: bytes of any client. What is taken never takes more
 * room than it came in, and a path that was cleaned is clean.
 */
#include <assert.h>
#include <stdlib.h>

#include "gatewayd/v2/auth_json.h"
#include "lib/http/http_path.h"
#include "gatewayd/v2/form.h"
#include "lib/util/macros.h"
#include "lib/util/xmalloc.h"
#include "tests/fuzz/fuzz.h"

static void read_form(struct bytes input)
{
    CLEANUP(form_fini) struct form f = {0};
    CLEANUP(freep) char *error = NULL;
    int r = form_read(&f, input, &error);
    uint64_t number;
    bool truth;

    assert((r == 0) == (error == NULL));
    assert(f.text.len <= input.len);
    for (enum form_name i = 0; i < FORM_NAME_COUNT; i++) {
        fuzz_touch(form_get(&f, i));
        form_bool(&f, i, &truth);
        form_u64(&f, i, &number);
    }
}

static void read_path(struct bytes input)
{
    CLEANUP(buf_fini) struct buf plain = BUF_INIT;
    CLEANUP(buf_fini) struct buf clean = BUF_INIT;
    CLEANUP(buf_fini) struct buf again = BUF_INIT;
    CLEANUP(buf_fini) struct buf escaped = BUF_INIT;
    CLEANUP(buf_fini) struct buf back = BUF_INIT;
    struct bytes bad;
    int r;

    if (input.len == 0 || http_unescape(&plain, input, false, &bad) != 0)
        return;
    http_clean_path(&clean, buf_bytes(&plain));
    http_clean_path(&again, buf_bytes(&clean));
    assert(bytes_eq(buf_bytes(&clean), buf_bytes(&again)));
    http_escape_path(&escaped, buf_bytes(&clean));
    r = http_unescape(&back, buf_bytes(&escaped), false, &bad);
    assert(r == 0);
    assert(bytes_eq(buf_bytes(&clean), buf_bytes(&back)));
}

static void read_user_and_role(struct bytes input)
{
    CLEANUP(auth_json_fini) struct auth_json user = {0}, role = {0};

    auth_json_read_user(input, &user);
    auth_json_read_role(input, &role);
}

static void run(struct bytes input)
{
    const char *error = NULL;
    bool is_form;
    int r = form_type_check(input, &is_form, &error);

    assert((r == 0) == (error == NULL));
    read_form(input);
    read_path(input);
    read_user_and_role(input);
}

static void seed(struct fuzz_corpus *c)
{
    static const char *const texts[] = {
        "value=a+b%2Bc&ttl=5&prevExist=true",
        "dir=1;value=%zz&&=&recursive",
        "/v2//keys/a/../b%2F%2e%2e/./c/",
        "application/x-www-form-urlencoded; charset=\"a\\\"b\"",
        "{\"user\":\"u\",\"Password\":\"\\u0000\",\"roles\":[\"a\",null],\"grant\":[],\"revoke\":null}",
        "{\"role\":\"r\",\"permissions\":{\"kv\":{\"read\":[\"/*\"],\"write\":[]}},\"grant\":{}}",
        "wait=true&waitIndex=18446744073709551616&prevValue=%"};

    for (size_t i = 0; i < ARRAY_LEN(texts); i++)
        fuzz_add(c, bytes_str(texts[i]));
}

const struct fuzz_target fuzz_form = {
    .name = "form", .runs = 20000, .long_runs = 100000, .seed = seed, .run = run};
