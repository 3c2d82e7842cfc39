/* The file of users' ages under random changes, with a file that is written whole as the oracle. */
#include <criterion/criterion.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/stat.h>
#include <unistd.h>
#include "lib/daemon/run_files.h"
#include "lib/proto/outcome.h"
#include "lib/util/macros.h"
#include "lib/util/prng.h"
#include "lib/util/fs/tree.h"
#include "stored/auth_store/auth_store.h"
#include "stored/state/user_ages.h"

#define FILE_PATH "./" RUN_USER_AGES

static char dir[] = "/tmp/conclave-ages-XXXXXX";

static void enter(void)
{
    cr_assert_not_null(mkdtemp(dir));
    cr_assert_eq(chdir(dir), 0);
    cr_assert_eq(mkdir("whole", 0700), 0);
}

static void leave(void)
{
    tree_remove(dir);
}

TestSuite(user_ages, .init = enter, .fini = leave);

/* What a new stored, or the receiver of a snapshot, makes of the table. */
static void load(const struct auth_store *a, const char *run_dir, struct auth_store *ret)
{
    CLEANUP(buf_fini) struct buf table = BUF_INIT;

    auth_store_encode(a, &table);
    auth_store_init(ret);
    cr_assert_eq(auth_store_decode(ret, buf_bytes(&table)), 0);
    user_ages_load(ret, run_dir);
}

static struct stat stat_file(void)
{
    struct stat st;

    cr_assert_eq(stat(FILE_PATH, &st), 0);
    return st;
}

/* Users without a password have equal digests, so only their deletion tells them apart. */
static struct bytes change(struct auth_store *a, struct prng *prng)
{
    static const char *const names[] = {"ann", "bob", "cy"};
    uint64_t hash = prng_next(prng);
    struct auth_user_args args = {.name = bytes_str(names[prng_below(prng, ARRAY_LEN(names))]),
                                  .password = bytes_of(&hash, sizeof(hash)),
                                  .no_password = hash % 2 == 0};
    uint64_t kind = prng_below(prng, 3);

    if (auth_store_user_add(a, &args) == OUT_OK)
        return args.name;
    if (kind == 0)
        auth_store_user_delete(a, args.name);
    else if (kind == 1)
        auth_store_user_set_password(a, &args);
    else if (auth_store_role_add(a, args.name) != OUT_OK)
        auth_store_role_delete(a, args.name);
    return args.name;
}

Test(user_ages, appended_records_say_what_a_whole_file_says)
{
    CLEANUP(auth_store_fini) struct auth_store a;
    struct user_ages ages = {0};
    struct prng prng;

    prng_init(&prng, 1);
    auth_store_init(&a);
    auth_store_user_add(&a, &(struct auth_user_args){.name = BYTES_LIT("root")});
    for (int step = 0; step < 3000; step++) {
        CLEANUP(auth_store_fini) struct auth_store got;
        CLEANUP(auth_store_fini) struct auth_store wanted;
        struct bytes name = change(&a, &prng);
        uint64_t fate = step == 0 ? 9 : prng_below(&prng, 12);
        off_t size = fate == 1 ? stat_file().st_size : 0;

        if (fate == 2)
            cr_assert_eq(unlink(FILE_PATH), 0);
        if (fate != 0) /* Otherwise the change stays unseen. */
            user_ages_save(&ages, &a, ".", name);
        if (fate == 1 && ages.room_bytes < 4096 && stat_file().st_size > size) {
            cr_assert_eq(truncate(FILE_PATH, size + 1 + (off_t)prng_below(&prng, 20)), 0);
            ages = (struct user_ages){0}; /* stored has crashed while it appended. */
        } else if (fate != 0) {
            user_ages_save(&(struct user_ages){0}, &a, "whole", name);
        }
        load(&a, ".", &got);
        load(&a, "whole", &wanted);
        for (size_t i = 0; i < a.user_count; i++)
            cr_assert_eq(got.users[i].added_revision, wanted.users[i].added_revision, "step %d",
                         step);
    }
}

Test(user_ages, many_users_are_remembered_at_a_linear_cost)
{
    CLEANUP(auth_store_fini) struct auth_store a;
    CLEANUP(auth_store_fini) struct auth_store loaded;
    struct user_ages ages = {0};
    struct stat before = {0};
    off_t written = 0;

    auth_store_init(&a);
    for (int i = 0; i < 3000; i++) {
        char text[64];
        struct bytes name = bytes_of(text, (size_t)snprintf(text, sizeof(text), "%040d", i));
        struct stat after;

        auth_store_user_add(&a, &(struct auth_user_args){.name = name, .password = name});
        user_ages_save(&ages, &a, ".", name);
        after = stat_file();
        written += after.st_size - (after.st_ino == before.st_ino ? before.st_size : 0);
        before = after;
    }
    cr_assert_leq(written, 3 * before.st_size);
    load(&a, ".", &loaded);
    for (size_t i = 0; i < a.user_count; i++)
        cr_assert_eq(loaded.users[i].added_revision, a.users[i].added_revision);
}

Test(user_ages, the_file_does_not_grow_with_the_changes)
{
    CLEANUP(auth_store_fini) struct auth_store a;
    struct auth_user_args args = {.name = BYTES_LIT("ann")};
    struct user_ages ages = {0};

    auth_store_init(&a);
    auth_store_user_add(&a, &args);
    for (int i = 0; i < 1000; i++) {
        auth_store_user_set_password(&a, &args);
        user_ages_save(&ages, &a, ".", args.name);
        cr_assert_lt(stat_file().st_size, 8192);
    }
}
