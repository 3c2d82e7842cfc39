/* revert: joins the keys of an earlier state with the present ones, and hands them to a plan. */
#include <stdio.h>
#include <stdlib.h>
#include "ctl/changes/change_plan.h"
#include "ctl/backup/key_source.h"
#include "ctl/requests/range_reader.h"

static void join(struct key_source *earlier, struct range_reader *now, struct change_plan *plan)
{
    struct key_value wanted, present;
    bool has_wanted = key_source_next(earlier, &wanted),
         has_present = range_reader_next(now, &present);

    while (has_wanted || has_present) {
        int order = !has_present ? -1 : !has_wanted ? 1 : bytes_cmp(wanted.key, present.key);

        change_plan_add(plan, order <= 0 ? &wanted : NULL, order >= 0 ? &present : NULL);
        if (order <= 0)
            has_wanted = key_source_next(earlier, &wanted);
        if (order >= 0)
            has_present = range_reader_next(now, &present);
    }
}

static void check_access(struct ctl *c, struct key_range range)
{
    struct grpc_error error = {0};
    int64_t revision;

    if (range_reader_current_revision(c, range, &revision, &error) != 0)
        ctl_die(CTL_EXIT_ERROR, "%s", error.message);
}

static void check_cluster(struct ctl *c, const struct snapshot_file *file)
{
    static const char text[] =
        "none of this cluster's members is in the backup, so it is of another cluster, or older "
        "than a restore or the replacement of all members. To use it, add --allow-other-cluster";

    if (ctl_args_bool(c->args, "allow-other-cluster") || !backup_source_is_foreign(c, file))
        return;
    if (!ctl_args_bool(c->args, "dry-run"))
        ctl_die(CTL_EXIT_ERROR, "%s", text);
    fprintf(stderr, "Warning: %s.\n", text);
}

static int run_revert(struct ctl *c, struct ctl_args *a)
{
    const struct key_range range = key_range_of_args(a);
    struct change_plan_origin origin = {.range = &range};
    struct key_source earlier;
    struct change_plan *plan;
    struct range_reader *now;

    if (!backup_source_check_flags(a) && !ctl_args_given(a, "to"))
        ctl_die(CTL_EXIT_BAD_ARGS, "give --to with %s, or --from with a backup", MOMENT_FORMS);
    plan = change_plan_new(c);
    if (ctl_args_given(a, "from")) {
        origin.input = ctl_args_string(a, "from");
        check_access(c, range); /* before a download that may be long */
    }
    key_source_init(&earlier, c, range);
    if (earlier.snapshot != NULL)
        check_cluster(c, &earlier.file);
    now = range_reader_new(c, range, 0,
                           origin.input == NULL ? KEY_SOURCE_REMEDY
                                                : "run the command with --from again");
    origin.wanted_revision = earlier.revision;
    origin.present_revision = range_reader_revision(now);
    join(&earlier, now, plan);
    range_reader_free(now);
    key_source_fini(&earlier);
    return change_plan_run(plan, &origin);
}

static const struct ctl_flag flags[] = {
    CHANGE_PLAN_FLAGS,
    BACKUP_SOURCE_FLAGS,
    CTL_BOOL("allow-other-cluster", "accept a backup that has none of this cluster's members"),
    CTL_BOOL("delete-newer", "also delete keys that did not exist then"),
    CTL_BOOL("from-key", "revert all keys from <key> on, in byte order"),
    CTL_BOOL("overwrite", "also overwrite keys that have another value now"),
    CTL_BOOL("prefix", "revert all keys that begin with <key>"),
    CTL_STRING("to", "", "the state to return to: " MOMENT_FORMS),
    CTL_FLAGS_END};
const struct ctl_command cmd_revert = {
    .use = "revert [options] <key> [range_end]",
    .summary = "Restore keys as they were at an earlier time",
    .description =
        "Shows what would change, asks, and by default only recreates deleted keys:\n\n"
        "$ revert --prefix /shop/ --to \"10m ago\"\n\n"
        "Keys with a lease, and keys that somebody else writes meanwhile, are left alone.\n"
        "The latter make the exit status 77. To finish an interrupted revert, repeat it with\n"
        "the first run's \"current revision\" as --unchanged-since.",
    .flags = flags,
    .run = run_revert,
    .needs_whole_name = true};
