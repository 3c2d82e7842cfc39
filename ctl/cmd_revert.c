/* revert: joins the keys of an earlier state with the present ones, and hands them to a plan. */
#include <stdlib.h>
#include "ctl/change_plan.h"
#include "ctl/ctl_moment.h"
#include "ctl/range_reader.h"
#include "ctl/revert_backup.h"
#include "ctl/snapshot_keys.h"
#include "lib/cli/moment.h"

#define REMEDY "read a backup or the archive with --from"

enum { PASS_KEYS = 1 << 19 };

/* From the cluster's history, or else from a snapshot. */
struct earlier_state {
    struct range_reader *history;
    struct snapshot_file file;
    struct snapshot_keys *snapshot;
    int64_t revision;
};

static void open_backup(struct earlier_state *s, const struct ctl_args *a, struct key_range range)
{
    struct snapshot_keys_args args = {.file = &s->file,
                                      .range = range,
                                      .namespace = bytes_str(ctl_args_string(a, "namespace")),
                                      .pass_keys = PASS_KEYS};
    char *why;

    args.revision = revert_backup_open(a, &s->file);
    s->snapshot = snapshot_keys_new(&args, &why);
    if (s->snapshot == NULL)
        ctl_die(CTL_EXIT_ERROR, "%s", why);
    s->revision = snapshot_keys_revision(s->snapshot);
}

static bool next_earlier(struct earlier_state *s, struct key_value *ret)
{
    return s->history != NULL ? range_reader_next(s->history, ret)
                              : snapshot_keys_next(s->snapshot, ret);
}

static void join(struct earlier_state *earlier, struct range_reader *now, struct change_plan *plan)
{
    struct key_value wanted, present;
    bool has_wanted = next_earlier(earlier, &wanted),
         has_present = range_reader_next(now, &present);

    while (has_wanted || has_present) {
        int order = !has_present ? -1 : !has_wanted ? 1 : bytes_cmp(wanted.key, present.key);

        change_plan_add(plan, order <= 0 ? &wanted : NULL, order >= 0 ? &present : NULL);
        if (order <= 0)
            has_wanted = next_earlier(earlier, &wanted);
        if (order >= 0)
            has_present = range_reader_next(now, &present);
    }
}

static void check_flags(const struct ctl_args *a)
{
    static const char *const of_backups[] = {"identity", "namespace", "settings", "skip-hash-check",
                                             "timeline"};

    if (ctl_args_given(a, "from") && *ctl_args_string(a, "from") == '\0')
        ctl_die(CTL_EXIT_BAD_ARGS, "--from is empty");
    if (ctl_args_given(a, "from"))
        return;
    if (!ctl_args_given(a, "to"))
        ctl_die(CTL_EXIT_BAD_ARGS, "give --to with %s, or --from with a backup", MOMENT_FORMS);
    for (size_t i = 0; i < ARRAY_LEN(of_backups); i++)
        if (ctl_args_given(a, of_backups[i]))
            ctl_die(CTL_EXIT_BAD_ARGS, "--%s needs --from", of_backups[i]);
}

static void check_access(struct ctl *c, struct key_range range)
{
    struct grpc_error error = {0};
    int64_t revision;

    if (range_reader_current_revision(c, range, &revision, &error) != 0)
        ctl_die(CTL_EXIT_ERROR, "%s", error.message);
}

static int run_revert(struct ctl *c, struct ctl_args *a)
{
    const struct key_range range = key_range_of_args(a);
    struct change_plan_origin origin = {.range = &range};
    struct earlier_state earlier = {0};
    struct change_plan *plan;
    struct range_reader *now;

    check_flags(a);
    plan = change_plan_new(c);
    if (ctl_args_given(a, "from")) {
        check_access(c, range); /* before a download that may be long */
        open_backup(&earlier, a, range);
    } else {
        earlier.revision = ctl_moment_resolve(c, ctl_args_string(a, "to"), REMEDY);
        earlier.history = range_reader_new(c, range, earlier.revision, REMEDY);
    }
    now = range_reader_new(c, range, 0,
                           earlier.history != NULL ? REMEDY : "run the command with --from again");
    origin.is_from_history = earlier.history != NULL;
    origin.wanted_revision = earlier.revision;
    origin.present_revision = range_reader_revision(now);
    origin.is_foreign = earlier.snapshot != NULL && revert_backup_is_foreign(c, &earlier.file);
    join(&earlier, now, plan);
    range_reader_free(now);
    range_reader_free(earlier.history);
    snapshot_keys_free(earlier.snapshot);
    snapshot_file_close(&earlier.file);
    return change_plan_run(plan, &origin);
}

static const struct ctl_flag flags[] = {
    CHANGE_PLAN_FLAGS,
    CTL_BOOL("delete-newer", "also delete keys that did not exist then"),
    CTL_STRING(
        "from", "",
        "read a snapshot file (- for standard input), s3://BUCKET/PREFIX or a directory, instead of the history"),
    CTL_BOOL("from-key", "revert all keys from <key> on, in byte order"),
    CTL_STRING("identity", "", "file with the private key of an encrypted backup"),
    CTL_STRING("namespace", "",
               "with --from through a proxy: its namespace, which the keys in the backup have"),
    CTL_BOOL("overwrite", "also overwrite keys that have another value now"),
    CTL_BOOL("prefix", "revert all keys that begin with <key>"),
    CTL_STRING("settings", "", "a member's offsite.json, instead of the AWS_* variables"),
    CTL_BOOL("skip-hash-check",
             "accept a snapshot file without a valid hash, such as etcd's db file"),
    CTL_STRING("timeline", "", "number or ID of the timeline, if the location has several"),
    CTL_STRING("to", "", "the state to return to: " MOMENT_FORMS),
    CTL_FLAGS_END};
const struct ctl_command cmd_revert = {
    .use = "revert [options] <key> [range_end]",
    .summary = "Restore keys as they were at an earlier time",
    .description =
        "Shows what would change, asks, and by default only recreates deleted keys:\n\n"
        "$ revert --prefix /shop/ --to \"10m ago\"\n\n"
        "Keys with a lease, and keys that somebody else writes meanwhile, are left alone.\n"
        "The latter make the exit status 77. An interrupted revert can be repeated.",
    .flags = flags,
    .run = run_revert,
    .needs_whole_name = true};
