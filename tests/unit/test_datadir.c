/* The table of a data directory's entries: what docs/reference/files.md shows of it, and what each operation moves. */
#include <criterion/criterion.h>
#include <dirent.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>
#include "lib/datadir/layout.h"
#include "lib/util/buf.h"
#include "lib/util/macros.h"
#include "lib/util/fs/small_file.h"
#include "lib/util/fs/tree.h"
#include "lib/util/xmalloc.h"

static char top[] = "/tmp/conclave-datadir-XXXXXX";

static void set_up(void)
{
    cr_assert_not_null(mkdtemp(top));
    cr_assert_eq(chdir(top), 0);
}

static void tear_down(void)
{
    tree_remove(top);
}

TestSuite(datadir, .init = set_up, .fini = tear_down);

/* Every row of the page is an entry, and every entry with data, live or old, has a row. */
Test(datadir, the_manual_has_the_files_with_data)
{
    CLEANUP(buf_fini) struct buf page = BUF_INIT;
    size_t row_count = 0, found_count = 0;
    char *table;

    cr_assert_eq(small_file_read(SRCDIR "/docs/reference/files.md", &page), 0);
    buf_append_u8(&page, '\0');
    table = strstr((char *)page.data, "\n| Path | Content |");
    cr_assert_not_null(table);
    *strstr(table, "\n\n") = '\0';
    for (size_t i = 0; i < datadir_entry_count; i++) {
        CLEANUP(freep) char *row = xasprintf("\n| `%s` |", datadir_entries[i].glob);

        if (strstr(table, row) != NULL)
            found_count++;
        else
            cr_expect_eq(datadir_entries[i].kind, DATADIR_AUXILIARY, "the page lacks%s", row);
    }
    for (const char *row = table; (row = strstr(row + 1, "\n| `")) != NULL;)
        row_count++;
    cr_assert_eq(row_count, found_count);
}

static void make(const char *dir, const char *names)
{
    CLEANUP(freep) char *list = xstrdup(names);
    char *rest = list;

    for (const char *name; (name = strsep(&rest, " ")) != NULL;) {
        CLEANUP(freep) char *path = xasprintf("%s/%s/", dir, name);

        cr_assert_eq(tree_make_parents(path, 0700), 0);
    }
}

static void expect_listing(const char *dir, const char *wanted)
{
    CLEANUP(buf_fini) struct buf b = BUF_INIT;
    struct dirent **entries;
    int count = scandir(dir, &entries, NULL, alphasort);

    cr_assert_geq(count, 2);
    for (int i = 0; i < count; i++) {
        if (i >= 2)
            buf_appendf(&b, "%s%s", i > 2 ? " " : "", entries[i]->d_name);
        free(entries[i]);
    }
    free(entries);
    buf_append_u8(&b, '\0');
    cr_expect_str_eq((const char *)b.data, wanted, "%s has %s", dir, (const char *)b.data);
}

Test(datadir, each_operation_moves_its_entries_once)
{
    static const char *const present[] = {
        [DATADIR_TOP] = "a.tmp format lock lost+found member/db notes proxy restore-unfinished "
                        "set-aside-old taken-over before-restore-1",
        [DATADIR_WAL] = "0.wal 1.tmp corrupt etcd-1-2 lost+found",
    };
    static const struct {
        enum datadir_place place;
        enum datadir_mover mover;
        const char *aside, *moved;
    } rows[] = {
        {DATADIR_TOP, DATADIR_RESET, "set-aside-", "member proxy restore-unfinished taken-over"},
        {DATADIR_TOP, DATADIR_RESTORE, "before-restore-2", "format member proxy taken-over"},
        {DATADIR_TOP, DATADIR_UNDO, "set-aside-",
         "before-restore-1 format lock member notes proxy restore-unfinished taken-over"},
        {DATADIR_TOP, DATADIR_REPLACE, "replaced-member", "db"},
        {DATADIR_TOP, DATADIR_DISMISS, "former-learner", "db"},
        {DATADIR_WAL, DATADIR_RESET, "set-aside-", "0.wal corrupt"},
        {DATADIR_WAL, DATADIR_RESTORE, "before-restore-1", "0.wal corrupt"},
        {DATADIR_WAL, DATADIR_UNDO, "set-aside-", "0.wal corrupt"},
        {DATADIR_WAL, DATADIR_REPLACE, "replaced-member", "0.wal"},
        {DATADIR_WAL, DATADIR_REPAIR, "corrupt.new", "0.wal"},
    };

    for (size_t i = 0; i < ARRAY_LEN(rows); i++) {
        CLEANUP(freep) char *dir = xasprintf("%zu", i), *aside = NULL, *again = NULL;

        make(dir, present[rows[i].place]);
        cr_assert_eq(datadir_move_aside(dir, rows[i].place, rows[i].mover, &aside), 0);
        cr_assert_not_null(strstr(aside, rows[i].aside), "%s", aside);
        expect_listing(aside, rows[i].moved);
        cr_assert_eq(datadir_move_aside(dir, rows[i].place, rows[i].mover, &again), 0);
        cr_assert_null(again);
    }
}

Test(datadir, a_linked_member_moves_as_a_link)
{
    CLEANUP(freep) char *aside = NULL;

    make("disk", "db");
    cr_assert_eq(symlink("disk", "member"), 0);
    cr_assert_eq(datadir_move_aside(".", DATADIR_TOP, DATADIR_REPLACE, &aside), 0);
    expect_listing(".", "disk replaced-member");
    expect_listing(aside, "db");
}

Test(datadir, data_and_foreign_files_are_recognized)
{
    static const struct {
        const char *names;
        bool has_data, is_foreign;
    } rows[] = {
        {"member/wal/0.wal", true, false},
        {"member/db.id", true, false},
        {"member/snap/db", true, false},
        {"w/0.wal member", true, false},
        {"member/wal/corrupt/0.wal member/snap", false, false},
        {"lock format set-aside-x/member/db.id before-restore-1 lost+found", false, false},
        {"lock photos", false, true},
    };

    for (size_t i = 0; i < ARRAY_LEN(rows); i++) {
        CLEANUP(freep) char *dir = xasprintf("%zu", i), *wal = xasprintf("%zu/w", i);

        make(dir, rows[i].names);
        cr_expect_eq(datadir_has_data(dir, wal), rows[i].has_data, "%s", rows[i].names);
        cr_expect_eq(datadir_is_foreign(dir), rows[i].is_foreign, "%s", rows[i].names);
    }
}

Test(datadir, what_a_repair_leaves_is_recognized)
{
    static const struct {
        const char *names;
        bool has_old_data;
    } rows[] = {
        {"db/CURRENT db/CORRUPT db.old wal/0.wal", false},
        {"db/KEEP", true},
        {"db.kept-7", true},
        {"db.corrupt.2", true},
        {"entries.kept-7", true},
        {"wal/corrupt/0.wal", true},
    };

    for (size_t i = 0; i < ARRAY_LEN(rows); i++) {
        CLEANUP(freep) char *dir = xasprintf("%zu", i);

        make(dir, rows[i].names);
        cr_expect_eq(member_dir_has_old_data(dir), rows[i].has_old_data, "%s", rows[i].names);
    }
}
