/* Users and roles of API 2: what patterns allow, lists, and who a stamp is good for. The rules of changes
 * and their words are compared with etcd (tests/compat/v2/auth.txt). */
#include <criterion/criterion.h>
#include <stdio.h>

#include "lib/proto/outcome.h"
#include "lib/util/macros.h"
#include "stored/kv/apply/kv_auth.h"
#include "stored/kv/apply/kv_v2.h"
#include "stored/v2/v2_auth.h"
#include "tests/unit/kv_harness.h"

#define NAMES(b, ...) names_of(b, (const char *const[]){__VA_ARGS__, NULL})

static struct bytes names_of(struct buf *b, const char *const *names)
{
    buf_clear(b);
    proto_v2_names_begin(b);
    for (; *names != NULL; names++)
        proto_v2_names_add(b, bytes_str(*names));
    return buf_bytes(b);
}

static int change(struct v2_auth *a, const struct proto_v2_auth_change *m)
{
    CLEANUP(buf_fini) struct buf body = BUF_INIT;
    int status;

    v2_auth_change(a, m, &status, &body);
    return status;
}

Test(v2_auth, patterns_see_the_path_as_it_was_written)
{
    static const struct {
        const char *pattern, *path;
        bool slash, recursive, allowed;
    } rows[] = {
        {"/a", "/a", false, false, true},     {"/a", "/a", true, false, false},
        {"/a/", "/a", true, false, true},     {"/a", "/a", false, true, false},
        {"/a", "/ab", false, false, false},   {"/a*", "/ab", false, true, true},
        {"/a/*", "/a", false, false, false},  {"/a/*", "/a", true, true, true},
        {"/a/*", "/a/b", false, true, true},  {"/*", "/", true, true, true},
        {"/*", "/", false, false, false},     {"*", "/", false, true, true},
        {"/", "/", true, false, true},        {"", "/a", false, false, false},
        {"/abc*", "/ab", true, false, false}, {"/ab/c*", "/ab", true, false, false},
    };

    for (size_t i = 0; i < ARRAY_LEN(rows); i++) {
        CLEANUP(v2_auth_fini) struct v2_auth a = {0};
        CLEANUP(buf_fini) struct buf patterns = BUF_INIT;
        CLEANUP(buf_fini) struct buf roles = BUF_INIT;
        struct v2_access access = {bytes_str(rows[i].path), rows[i].slash, rows[i].recursive, true};

        cr_assert_eq(change(&a,
                            &(struct proto_v2_auth_change){
                                .op = PROTO_V2_AUTH_PUT_ROLE,
                                .name = BYTES_LIT("r"),
                                .set = {[1] = NAMES(&patterns, "/other", rows[i].pattern)}}),
                     201);
        cr_assert_eq(change(&a, &(struct proto_v2_auth_change){.op = PROTO_V2_AUTH_PUT_USER,
                                                               .name = BYTES_LIT("u"),
                                                               .password = BYTES_LIT("hash"),
                                                               .set = {NAMES(&roles, "r")}}),
                     200);
        cr_expect_eq(v2_auth_may(&a, BYTES_LIT("u"), &access), rows[i].allowed, "%s for %s%s",
                     rows[i].pattern, rows[i].path, rows[i].slash ? "/" : "");
        access.write = false;
        cr_expect_not(v2_auth_may(&a, BYTES_LIT("u"), &access), "reading was not granted");
        cr_expect_not(v2_auth_may(&a, BYTES_LIT("v"), &access), "nobody of that name");
        cr_expect_not(v2_auth_may(&a, BYTES_EMPTY, &access), "there is no role for guests");
    }
}

Test(v2_auth, long_lists_are_combined_in_time)
{
    CLEANUP(v2_auth_fini) struct v2_auth a = {0};
    CLEANUP(buf_fini) struct buf many = BUF_INIT;
    struct proto_v2_auth_change m = {.op = PROTO_V2_AUTH_PUT_ROLE, .name = BYTES_LIT("r")};
    char name[16];

    cr_assert_eq(change(&a, &m), 201);
    proto_v2_names_begin(&many);
    for (int i = 0; i < 100000; i++) { /* their square would take minutes */
        snprintf(name, sizeof(name), "/%d", i * 7919 % 100000);
        proto_v2_names_add(&many, bytes_str(name));
    }
    m.grant[0] = buf_bytes(&many);
    cr_expect_eq(change(&a, &m), 200);
    cr_expect_eq(change(&a, &m), 409);
    m.grant[0] = BYTES_EMPTY;
    m.revoke[0] = buf_bytes(&many);
    cr_expect_eq(change(&a, &m), 200);
    cr_expect_eq(change(&a, &m), 400, "nothing is left to revoke");
}

static int put_user(struct harness *h, const char *name, const char *hash)
{
    CLEANUP(buf_fini) struct buf b = BUF_INIT;

    proto_v2_auth_change_encode(&b, &(struct proto_v2_auth_change){.op = PROTO_V2_AUTH_PUT_USER,
                                                                   .name = bytes_str(name),
                                                                   .password = bytes_str(hash)});
    return harness_apply(h, PROTO_KIND_V2_AUTH, buf_bytes(&b));
}

Test(v2_auth, a_stamp_is_good_for_one_api_until_users_change)
{
    static const uint8_t key[AUTH_KEY_BYTES] = {1, 2, 3};
    CLEANUP(buf_fini) struct buf stamp = BUF_INIT;
    CLEANUP(buf_fini) struct buf other = BUF_INIT;
    CLEANUP(buf_fini) struct buf on = BUF_INIT;
    const struct v2_access all = {BYTES_LIT("/x"), false, true, true};
    struct harness h;

    harness_init(&h, false);
    cr_expect_eq(put_user(&h, "root", "x"), OUT_NOT_CAPABLE);
    cr_assert_eq(harness_apply(&h, PROTO_KIND_V2_BEGIN, BYTES_EMPTY), OUT_OK);
    cr_assert_eq(put_user(&h, "root", "x"), OUT_OK);
    cr_assert(kv_auth_needs_key(h.kv));
    cr_expect_eq(kv_v2_make_stamp(h.kv, BYTES_LIT("root"), &stamp), OUT_TIMEOUT_WAIT_APPLIED);
    cr_assert_eq(harness_apply(&h, PROTO_KIND_AUTH_KEY, bytes_of(key, sizeof(key))), OUT_OK);
    proto_v2_auth_change_encode(&on, &(struct proto_v2_auth_change){.op = PROTO_V2_AUTH_ENABLE});
    cr_assert_eq(harness_apply(&h, PROTO_KIND_V2_AUTH, buf_bytes(&on)), OUT_OK);

    cr_assert_eq(kv_v2_make_stamp(h.kv, BYTES_LIT("root"), &stamp), OUT_OK);
    cr_expect_eq(kv_v2_is_root(h.kv, buf_bytes(&stamp)), OUT_OK);
    cr_expect_eq(kv_v2_may(h.kv, buf_bytes(&stamp), &all), OUT_OK);
    cr_expect_eq(kv_v2_is_root(h.kv, BYTES_EMPTY), OUT_PERMISSION_DENIED);
    cr_assert_eq(
        kv_auth_make_stamp(h.kv, &(struct auth_identity){.name = BYTES_LIT("root")}, &other),
        OUT_OK);
    cr_expect_eq(kv_v2_may(h.kv, buf_bytes(&other), &all), OUT_PERMISSION_DENIED,
                 "it names a user of API 3");
    cr_expect_eq(put_user(&h, "ann", "x"), OUT_PERMISSION_DENIED, "by nobody");

    h.identity = buf_bytes(&stamp);
    cr_assert_eq(put_user(&h, "ann", "x"), OUT_OK);
    cr_expect_eq(kv_v2_may(h.kv, buf_bytes(&stamp), &all), OUT_AUTH_OLD_REVISION);
    cr_expect_eq(kv_v2_is_root(h.kv, buf_bytes(&stamp)), OUT_AUTH_OLD_REVISION);
    cr_expect_eq(kv_v2_may_still(h.kv, buf_bytes(&stamp), &all), OUT_OK);
    harness_fini(&h);
}
