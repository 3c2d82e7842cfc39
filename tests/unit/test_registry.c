/* The rules by which members of a new cluster find each other (discover/registry.h). */
#include <criterion/criterion.h>

#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/wait.h>
#include <unistd.h>
#include "discover/registry.h"
#include "lib/util/macros.h"
#include "lib/util/cluster/member_id.h"
#include "lib/util/xmalloc.h"

enum end { FOUND = 40, DUPLICATE, SURPLUS, KILLED };

/* The program's own end it, too. */
void discover_info(const char *fmt, ...)
{
}
void discover_warn(const char *fmt, ...)
{
}
void discover_fail(const char *fmt, ...)
{
    if (strstr(fmt, "found duplicate id") == NULL)
        abort();
    _exit(DUPLICATE);
}
void discover_found(const char *cluster, const char *token)
{
    _exit(FOUND);
}
void discover_surplus(const char *cluster)
{
    _exit(SURPLUS);
}
bool discover_looks_on(const struct discover_conf *conf)
{
    return false;
}

static void add(struct registry_list *list, const char *id, const char *value, uint64_t created)
{
    registry_list_add(list, bytes_str(id), bytes_str(value), created);
}

Test(registry, the_first_that_came_are_the_cluster)
{
    CLEANUP(registry_list_fini) struct registry_list list = {0};
    CLEANUP(freep) char *cluster = NULL;
    const char *error = NULL;

    add(&list, "c", "late=http://c:1", 9);
    add(&list, "b", "two=http://b:1,two=http://b:2", 7);
    add(&list, "a", "one=http://a:1", 8);
    registry_list_sort(&list);
    cr_expect_eq(registry_list_place(&list, "b"), 0);
    cr_expect_eq(registry_list_place(&list, "c"), 2);
    cr_expect_eq(registry_list_place(&list, "d"), 3);
    cluster = registry_cluster(&list, 2, &error);
    cr_expect_str_eq(cluster, "two=http://b:1,two=http://b:2,one=http://a:1");
}

Test(registry, entries_that_make_no_cluster_are_named)
{
    static const struct {
        const char *first, *second, *error;
    } rows[] = {
        {"a=http://a:1", "a=http://b:1", "found duplicate name"},
        {"a=http://a:1", "b", "invalid URL"},
        {"a=http://a:1", "b=nonsense", "invalid URL"},
        {"a=http://a:1", "", "invalid URL"},
        {"a=http://a:1", "b=http://b:1,,", "invalid URL"},
    };

    for (size_t i = 0; i < ARRAY_LEN(rows); i++) {
        CLEANUP(registry_list_fini) struct registry_list list = {0};
        const char *error = "none";

        add(&list, "1", rows[i].first, 1);
        add(&list, "2", rows[i].second, 2);
        cr_expect_null(registry_cluster(&list, 2, &error));
        cr_expect_str_eq(error, rows[i].error);
    }
}

/* ---- a member's way in ---- */

#define OWN_URL "http://a:1"
#define TOKEN "token"

struct place {
    bool own, other; /* who is registered */
    bool dies;       /* the member, before it hears whether it has entered */
    bool uncertain;  /* the answer to its first attempt is lost, and it counts as entered */
};

static char *get_size(void *user)
{
    return xstrdup("2");
}

static void list(void *user, struct registry_list *ret)
{
    const struct place *place = user;
    const char *const urls[] = {OWN_URL};
    char id[17];

    snprintf(id, sizeof(id), "%" PRIx64, member_id_derive(urls, 1, TOKEN, NULL));
    if (place->own)
        add(ret, id, "a=" OWN_URL, 1);
    if (place->other)
        add(ret, "b", "b=http://b:1", 2);
}

static bool enter(void *user, const char *id, const char *value)
{
    struct place *place = user;
    bool exists = place->own;

    place->own = true;
    if (place->dies)
        _exit(KILLED);
    return !exists || place->uncertain;
}

static void wait_for_other(void *user)
{
    ((struct place *)user)->other = true;
}

static enum end run(char *dir, bool enters_again, struct place place)
{
    const struct registry_ops ops = {get_size, list, enter, wait_for_other, enters_again};
    const struct discover_conf conf = {.data_dir = dir,
                                       .name = (char[]){"a"},
                                       .initial_advertise_peer_urls = (char[]){OWN_URL},
                                       .discovery = (char[]){""},
                                       .discovery_fallback = (char[]){"exit"}};
    pid_t pid = fork();
    int status;

    if (pid == 0)
        registry_run(&conf, TOKEN, &ops, &place);
    cr_assert_eq(waitpid(pid, &status, 0), pid);
    cr_assert(WIFEXITED(status), "%x", status);
    return (enum end)WEXITSTATUS(status);
}

/* A member whose entry was there before it knew of any has lost its disk. No lost answer and no death
 * makes the entry its own; its note does. */
Test(registry, nobody_comes_back_without_a_disk)
{
    static const struct {
        const char *what;
        bool enters_again;
        struct place first; /* a start that is cut short; none if it does not die */
        struct place then;
        enum end end;
    } rows[] = {
        {"new", false, {0}, {0}, FOUND},
        {"new, and the answer is lost", false, {0}, {.uncertain = true}, FOUND},
        {"killed after it entered", false, {.dies = true}, {.own = true}, FOUND},
        {"listed", false, {0}, {.own = true}, DUPLICATE},
        {"listed, and the answer is lost", false, {0}, {.own = true, .uncertain = true}, DUPLICATE},
        {"listed, and killed before the answer",
         false,
         {.own = true, .other = true, .dies = true},
         {.own = true, .other = true},
         DUPLICATE},
        {"listed while members are missing", true, {0}, {.own = true, .uncertain = true}, FOUND},
        {"listed among all", true, {0}, {.own = true, .other = true, .uncertain = true}, DUPLICATE},
    };

    for (size_t i = 0; i < ARRAY_LEN(rows); i++) {
        char dir[] = "/tmp/registry-XXXXXX";
        CLEANUP(freep) char *note = NULL;
        enum end end;

        cr_assert_not_null(mkdtemp(dir));
        note = xasprintf("%s/discovery", dir);
        if (rows[i].first.dies)
            run(dir, rows[i].enters_again, rows[i].first);
        end = run(dir, rows[i].enters_again, rows[i].then);
        cr_expect_eq(end, rows[i].end, "%s: %d", rows[i].what, end);
        cr_expect_eq(access(note, F_OK) == 0, end == FOUND, "%s: its note", rows[i].what);
        unlink(note);
        rmdir(dir);
    }
}
