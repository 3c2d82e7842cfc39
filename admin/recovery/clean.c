/* `conclave clean`: lists the data that was set aside on this host, and deletes it. It takes no lock,
 * since the member may run and the disk may be full. */
#include <inttypes.h>
#include <string.h>
#include <time.h>
#include <unistd.h>
#include "admin/cli/admin.h"
#include "admin/cli/output.h"
#include "admin/recovery/old_data.h"
#include "lib/survey/survey_json.h"
#include "lib/util/text/progress_text.h"

/* One name can mean two items, such as the parts of a restore on the data disk and the WAL's. */
static bool has_name(const struct old_item *item, const char *name)
{
    size_t len = strlen(name), whole = strlen(item->path);

    while (len > 0 && name[len - 1] == '/') /* as a shell completes it */
        len--;
    return len > 0 && len <= whole && strncmp(item->path + whole - len, name, len) == 0 &&
           (len == whole || item->path[whole - len - 1] == '/');
}

static bool is_chosen(const struct old_item *item, const struct ctl_args *args)
{
    bool is_named = false;

    FOR_EACH(name, args->argv, args->argc)
        is_named |= has_name(item, *name);
    return item->in_use == NULL && (args->argc > 0 ? is_named : !item->may_be_only_copy);
}

static int check_name(const struct old_data *old, const char *name)
{
    bool is_known = false;

    FOR_EACH(item, old->items, old->count) {
        if (has_name(item, name) && item->in_use != NULL)
            return admin_fail("%s has to stay, because %s", item->path, item->in_use);
        is_known |= has_name(item, name);
    }
    return is_known ? 0 : admin_fail("\"%s\" is none of the names that this command lists", name);
}

static const char *age_text(struct arena *pool, time_t since)
{
    int64_t minutes = MAX(time(NULL) - since, 0) / 60;

    if (minutes < 120)
        return pool_printf(pool, "%" PRId64 " min", minutes);
    return minutes < 2880 ? pool_printf(pool, "%" PRId64 " h", minutes / 60)
                          : pool_printf(pool, "%" PRId64 " days", minutes / 1440);
}

/* An item's age is that of its last rename. */
static void print_list(struct arena *pool, const struct old_data *old, const struct ctl_args *args)
{
    static const char format[] = "%-*s  %-9s  %-8s  %-9s  %s%s%s\n";
    bool has_only_copy = false;
    int width = 0;

    FOR_EACH(item, old->items, old->count) {
        width = MAX(width, (int)strlen(item->path));
        has_only_copy |= item->may_be_only_copy;
    }
    printf(format, width, "NAME", "SIZE", "AGE", "ONLY COPY", "WHAT IT IS", "", "");
    FOR_EACH(item, old->items, old->count)
        printf(format, width, item->path, pool_take(pool, size_text(item->bytes)),
               age_text(pool, item->st.st_ctime), item->may_be_only_copy ? "maybe" : "no",
               item->description, item->in_use != NULL ? "; in use: " : "",
               item->in_use != NULL ? item->in_use : "");
    if (has_only_copy && args->argc == 0)
        puts("What may be the only copy of some writes is deleted only by `conclave clean NAME`.");
    fflush(stdout);
}

static json_t *describe(const struct old_data *old)
{
    json_t *items = json_array();

    FOR_EACH(item, old->items, old->count) {
        json_t *o =
            json_pack("{sI sI ss sb ss* sb}", "bytes", (json_int_t)item->bytes, "time",
                      (json_int_t)item->st.st_ctime, "description", item->description, "only_copy",
                      item->may_be_only_copy, "in_use", item->in_use, "deleted", false);

        json_put_text(o, "path", item->path);
        json_array_append_new(items, o);
    }
    return json_pack("{so}", "items", items);
}

/* The host may have changed while the question was open. */
static bool is_still_chosen(const struct old_item *item, const struct old_data *now,
                            const struct ctl_args *args)
{
    FOR_EACH(it, now->items, now->count)
        if (strcmp(it->path, item->path) == 0 && it->st.st_ino == item->st.st_ino)
            return is_chosen(it, args);
    return false;
}

static int delete_chosen(struct arena *pool, const struct member_dirs *dirs,
                         const struct old_data *old, const struct ctl_args *args)
{
    json_auto_t *result = describe(old);
    struct old_data now;
    int64_t bytes = 0;
    size_t count = 0;

    if (old_data_find(pool, dirs, &now) < 0)
        return -1;
    for (size_t i = 0; i < old->count; i++) {
        if (!is_chosen(&old->items[i], args) || !is_still_chosen(&old->items[i], &now, args))
            continue;
        admin_changed(true);
        if (old_data_delete(&old->items[i]) < 0)
            return -1;
        json_object_set_new(json_array_get(json_object_get(result, "items"), i), "deleted",
                            json_true());
        bytes += old->items[i].bytes;
        count++;
    }
    return admin_result(TAKE(result), "Deleted %zu of %zu, which frees %s.", count, old->count,
                        pool_take(pool, size_text(bytes)));
}

static int run(const struct ctl_args *args)
{
    CLEANUP(arena_fini) struct arena pool = ARENA_INIT;
    bool yes = ctl_args_bool(args, "yes");
    struct texts chosen = {0};
    struct member_dirs dirs;
    struct old_data old;
    const char *names;

    admin_changed(false);
    if (member_dirs_choose(&pool, args, &dirs) < 0)
        return -1;
    if (ctl_args_given(args, "data-dir") && access(dirs.data, F_OK) < 0)
        return admin_fail("there is no directory %s that this user can read", dirs.data);
    if (old_data_find(&pool, &dirs, &old) < 0)
        return -1;
    FOR_EACH(name, args->argv, args->argc)
        if (check_name(&old, *name) < 0)
            return -1;
    if (old.count == 0)
        return admin_result(describe(&old), "Nothing is set aside in %s.", dirs.data);
    if (!admin_wants_json())
        print_list(&pool, &old, args);
    FOR_EACH(item, old.items, old.count)
        if (is_chosen(item, args))
            texts_add(&pool, &chosen, item->path);
    if (chosen.count == 0)
        return admin_result(describe(&old), "Nothing was deleted.");
    names = texts_join(&pool, &chosen, ", ");
    if (ctl_args_bool(args, "dry-run") || (!yes && !isatty(STDIN_FILENO)))
        return admin_result(describe(&old), "Nothing was deleted. With --yes%s, this deletes %s.",
                            ctl_args_bool(args, "dry-run") ? " and without --dry-run" : "", names);
    return admin_confirm(yes, "This deletes %s.", names) < 0
               ? -1
               : delete_chosen(&pool, &dirs, &old, args);
}

static const struct ctl_flag flags[] = {
    {.name = "dry-run", .type = CTL_FLAG_BOOL, .initial = "false", .usage = "only list"},
    MEMBER_DIRS_FLAGS("the member's directory (default: that of this host's configuration)"),
    ADMIN_FLAG_YES,
    {0},
};

const struct admin_command admin_clean = {
    .cli =
        {.use = "clean [NAME...]",
         .summary = "List the data that was set aside on this host, and delete it",
         .description =
             "Repairs, restores and other commands keep the data that they replace. What may be the only copy\n"
             "of some writes is deleted only if you name it, by its path or the last part of that. The member\n"
             "may keep running. Without a terminal and without --yes, the command only lists.",
         .flags = flags},
    .run = run,
    .args_max = SIZE_MAX,
    .runs_on_copy = true,
};
