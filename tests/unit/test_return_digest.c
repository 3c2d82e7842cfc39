/* Which differences between two members' snapshots count for the return to etcd. */
#include <criterion/criterion.h>
#include <stdlib.h>

#include "admin/adopt/return_digest.h"
#include "lib/bbolt/bbolt_writer.h"
#include "lib/bbolt/snapshot_file.h"
#include "lib/util/macros.h"

#define B(text)                                                                                    \
    {                                                                                              \
        (const uint8_t *)(text), sizeof(text) - 1                                                  \
    }
#define REVISION(main) "\0\0\0\0\0\0\0" main "_\0\0\0\0\0\0\0\0"
/* Fields of authpb.User and authpb.Role. */
#define PASSWORD(c) "\022\001" c
#define ROLE(c) "\032\001" c
#define PERMISSION(c) "\022\003\022\001" c

/* One snapshot has `usual`. The other has `other`, or lacks the item if that is empty. */
static const struct item {
    const char *bucket;
    struct bytes key, usual, other;
    bool counts;
} items[] = {
    {"auth", B("authEnabled"), B("\1"), B("\0"), true},
    {"authRoles", B("a"), B(PERMISSION("x") PERMISSION("y")), B(PERMISSION("y") PERMISSION("x")),
     false},
    {"authRoles", B("b"), B(PERMISSION("x")), B(PERMISSION("y")), true},
    {"authUsers", B("a"), B(PASSWORD("x") ROLE("r")), B(PASSWORD("y") ROLE("r")), false},
    {"authUsers", B("b"), B(ROLE("r")), B(ROLE("s")), true},
    {"authUsers", B("c"), B(PASSWORD("x")), B(""), true},
    {"cluster", B("clusterVersion"), B("3.5.0"), B(""), false},
    {"key", B(REVISION("\4")), B("put"), B("other"), true},
    {"key", B(REVISION("\5") "t"), B("deletion"), B(""), false},
    {"key", B(REVISION("\6") "t"), B("deletion"), B(""), true},
    {"lease", B("1"), B("2 s"), B("3 s"), false},
    {"lease", B("2"), B("2 s"), B(""), true},
    {"members", B("a"), B("named"), B("unnamed"), false},
    {"members", B("b"), B("named"), B(""), true},
    {"members_removed", B("c"), B("removed"), B(""), false},
    {"meta", B("consistent_index"), B("1"), B("2"), true},
    {"meta", B("finishedCompactRev"), B(REVISION("\5")), B(REVISION("\4")), true},
};

static void write_items(struct bbolt_writer *w, const struct item *changed,
                        struct bbolt_layout *ret)
{
    for (size_t i = 0; i < ARRAY_LEN(items); i++) {
        struct bytes value = &items[i] == changed ? items[i].other : items[i].usual;

        if (i == 0 || strcmp(items[i].bucket, items[i - 1].bucket) != 0)
            bbolt_writer_begin(w, bytes_str(items[i].bucket));
        if (value.len > 0)
            bbolt_writer_add(w, items[i].key, value);
        if (i + 1 == ARRAY_LEN(items) || strcmp(items[i].bucket, items[i + 1].bucket) != 0)
            bbolt_writer_end(w);
    }
    bbolt_writer_finish(w, ret);
    bbolt_writer_free(w);
}

static void digest_with(const struct item *changed, uint8_t ret[SHA256_BYTES])
{
    CLEANUP(buf_fini) struct buf image = BUF_INIT;
    struct bbolt_layout measured, written;
    struct snapshot_file file;
    char *why = NULL;

    write_items(bbolt_writer_new(NULL, NULL), changed, &measured);
    write_items(bbolt_writer_new(&measured, &image), changed, &written);
    cr_assert_eq(snapshot_file_of(buf_bytes(&image), &file, &why), 0, "%s", why);
    cr_assert_eq(return_digest(&file, ret), 0);
}

Test(return_digest, ignores_only_what_healthy_members_can_differ_in)
{
    uint8_t usual[SHA256_BYTES], other[SHA256_BYTES];

    digest_with(NULL, usual);
    for (size_t i = 0; i < ARRAY_LEN(items); i++) {
        digest_with(&items[i], other);
        cr_expect_eq(memcmp(usual, other, sizeof(usual)) != 0, items[i].counts, "item %zu", i);
    }
}
