/* conclave adopt: its flags, what it shows and asks before it acts, and what it refuses to undo. */
#include <signal.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>
#include "admin/adopt/return_cancel.h"
#include "admin/cli/admin.h"
#include "admin/adopt/data.h"
#include "admin/adopt/kill.h"
#include "admin/adopt/members.h"
#include "admin/adopt/plan.h"
#include "admin/adopt/record.h"
#include "admin/adopt/return.h"
#include "admin/adopt/return_check.h"
#include "admin/adopt/standby.h"
#include "admin/adopt/steps.h"
#include "admin/adopt/unit.h"
#include "admin/host/config.h"
#include "admin/cli/output.h"
#include "admin/host/system.h"
#include "lib/util/xmalloc.h"

#define DISCARD_COMMAND "`conclave adopt --undo --discard-writes`"

static enum adopt_wait wait_of(const struct ctl_args *args)
{
    return ctl_args_bool(args, "skip-wait") ? ADOPT_WAIT_NOT : ADOPT_WAIT_IN_UNIT;
}

/* Without the slashes that a shell's completion appends; free(). */
static char *dir_flag(const struct ctl_args *args, const char *name)
{
    const char *dir = ctl_args_string(args, name);
    size_t len = strlen(dir);

    while (len > 1 && dir[len - 1] == '/')
        len--;
    return xstrndup(dir, len);
}

/* The steps that remain, one per line; free(). */
static char *describe_steps(const struct adoption *a)
{
    struct buf b = BUF_INIT;
    bool is_serving = a->is_live && a->step == ADOPT_COPY;

    if (a->step == ADOPT_COPY) {
        FOR_EACH(file, a->copies.items, a->copies.count)
            buf_appendf(&b, "- Copy %s to %s.\n", file->key, file->value);
        if (!a->is_live)
            buf_appendf(&b, "- Stop %s, and keep it from starting again.\n", a->unit);
        buf_appendf(&b, "- Copy the data in %s to %s%s. The original stays as it is.\n",
                    a->old_data_dir, a->data_dir,
                    a->is_converted ? ""
                    : a->is_live    ? ", and convert it while etcd serves"
                                    : ", and convert it");
        if (*a->wal_dir != '\0')
            buf_appendf(&b, "- Keep the WAL in %s.\n", a->wal_dir);
    }
    if (a->step <= ADOPT_AWAIT_ETCD && !a->is_converted && a->members.count != 1) {
        buf_appendf(&b, "- Wait until %s on every member's host.\n",
                    is_serving ? "that is done" : "etcd has stopped");
        for (size_t i = 0; i < a->members.count; i++)
            buf_appendf(&b, "    %s (%s)\n", a->members.items[i].name,
                        a->members.items[i].peer_url);
    }
    if (is_serving)
        buf_appendf(&b, "- Stop %s, keep it from starting again, and carry its last writes over.\n",
                    a->unit);
    buf_appendf(&b, "- Write %s, and start " UNIT_MEMBER " and the daily backups.",
                admin_path(ADMIN_CONFIG));
    buf_append_u8(&b, '\0');
    return (char *)b.data;
}

static int show_plan(const struct adoption *a)
{
    CLEANUP(freep) char *steps = describe_steps(a);
    bool has_drop_in = *a->drop_in != '\0';

    return admin_result(json_pack("{s:s, s:s, s:s, s:s, s:s, s:s, s:o?, s:o}", "state", "planned",
                                  "unit", a->unit, "data_dir", a->data_dir, "etcd_data_dir",
                                  a->old_data_dir, "config", a->config, "drop_in", a->drop_in,
                                  "copies", adoption_encode_copies(a), "members",
                                  adopt_members_encode_names(&a->members)),
                        "%s\n%s%s%sThe steps would be:\n%s\nNothing was changed.", a->config,
                        has_drop_in ? "# A drop-in for " UNIT_MEMBER ":\n" : "", a->drop_in,
                        has_drop_in ? "\n" : "", steps);
}

static int begin(const struct ctl_args *args, struct adoption *a)
{
    CLEANUP(freep) char *data_dir = dir_flag(args, "data-dir");
    CLEANUP(freep) char *wal_dir = dir_flag(args, "wal-dir");
    const struct adopt_request request = {
        .unit = ctl_args_string(args, "unit"), .data_dir = data_dir, .wal_dir = wal_dir};
    bool is_dry = ctl_args_bool(args, "dry-run");
    CLEANUP(freep) char *steps = NULL;

    if (!is_dry && admin_lock_host() < 0)
        return -1;
    if (admin_config_exists())
        return admin_fail("this host already has a Conclave configuration, %s",
                          admin_path(ADMIN_CONFIG));
    if (adopt_plan(&request, a) < 0)
        return -1;
    if (is_dry)
        return show_plan(a);
    steps = describe_steps(a);
    if (admin_confirm(ctl_args_bool(args, "yes"), "%s\n%s", steps,
                      a->is_converted ? "This restarts the member, so do one host at a time."
                      : a->is_live ? "Clients are interrupted briefly, when the last host is ready."
                                   : "The cluster is unavailable from when it loses its "
                                     "majority until the last host is done, so " ADOPT_LONG_PAUSE
                                     ".") < 0 ||
        adoption_save(a, ADOPT_COPY) < 0)
        return -1;
    return adopt_continue(a, wait_of(args));
}

/* Takes the host from a waiting conclave-adopt.service, which may have advanced the record. */
static int take_over(struct adoption *a)
{
    int r;

    if (standby_take_over() < 0)
        return -1;
    r = adoption_load(a);
    return r == 0 ? admin_fail("the adoption has just been undone") : r;
}

static int refuse_while_keeping(void)
{
    return admin_fail("this host is returning to etcd with its writes: continue with `conclave "
                      "adopt --undo`, or cancel with `conclave adopt`");
}

/* Another command may have begun the way back with the writes since the record was first read. */
static int take_over_unless_keeping(struct adoption *a)
{
    if (take_over(a) < 0)
        return -1;
    return a->way_back.has_begun ? refuse_while_keeping() : 0;
}

static int check_same_request(const struct ctl_args *args, const struct adoption *a)
{
    const char *unit = ctl_args_string(args, "unit");
    CLEANUP(freep) char *id = admin_unit_property(unit, "Id");
    CLEANUP(freep) char *data_dir = dir_flag(args, "data-dir");
    CLEANUP(freep) char *wal_dir = dir_flag(args, "wal-dir");
    const char *const flags[][3] = {{"unit", id, a->unit},
                                    {"data-dir", data_dir, a->data_dir},
                                    {"wal-dir", wal_dir, a->wal_dir}};

    for (size_t i = 0; i < ARRAY_LEN(flags); i++)
        if (ctl_args_given(args, flags[i][0]) && strcmp(flags[i][1], flags[i][2]) != 0)
            return admin_fail("this host already has an adoption, whose --%s is \"%s\"",
                              flags[i][0], flags[i][2]);
    return 0;
}

/* Conclave's data is still in place. Its log fits the others' only while no etcd has written. */
static int cancel_undo(struct adoption *a)
{
    CLEANUP(adopt_members_fini) struct adopt_members returned =
        adopt_members_in(a, MEMBER_RUNS_ETCD | MEMBER_FOREIGN);
    CLEANUP(freep) char *names = adopt_members_describe(&returned);

    if (!adopt_data_was_used(a)) {
        a->is_live = false; /* The hosts' agreement to switch is void. */
        return adoption_save(a, ADOPT_INSTALL);
    }
    if (returned.count > 0)
        return admin_fail(
            "other members have gone back, namely %s: finish it with " DISCARD_COMMAND, names);
    return adoption_save(a, ADOPT_START);
}

static int repeat(const struct ctl_args *args, struct adoption *a)
{
    if (ctl_args_bool(args, "dry-run") && a->step == ADOPT_DONE)
        return admin_result(json_pack("{s:s, s:s}", "state", "adopted", "unit", a->unit),
                            "%s is already adopted.", a->unit);
    if (ctl_args_bool(args, "dry-run"))
        return show_plan(a);
    if (take_over_unless_keeping(a) < 0)
        return -1;
    if (a->step == ADOPT_RETURN)
        return admin_fail("the way back to etcd is half done: finish it with "
                          "`conclave adopt --undo`");
    if (a->step == ADOPT_AWAIT_CONCLAVE && cancel_undo(a) < 0)
        return -1;
    if (a->step == ADOPT_DONE && return_thaw(a) < 0)
        return -1;
    return adopt_continue(a, wait_of(args));
}

static int check_way_back(const struct adoption *a)
{
    if (adopt_is_stranded(a))
        return 0;
    if (a->is_converted && adopt_data_was_used(a))
        return admin_fail("there is no etcd to go back to: %s already ran Conclave, and its data "
                          "is out of date",
                          a->unit);
    if (!adopt_data_has_original(a))
        return admin_fail("cannot go back: etcd's data in %s is gone", a->old_data_dir);
    return return_check_installed(a);
}

/* The member may be starting at this moment. */
static bool loses_writes(const struct adoption *a)
{
    return adopt_data_was_used(a) || (a->step == ADOPT_START && admin_unit_is_running(UNIT_MEMBER));
}

/* At ADOPT_RETURN, they have been discarded already. */
static bool has_writes_to_keep(const struct adoption *a)
{
    return a->step == ADOPT_DONE ||
           (a->step != ADOPT_RETURN && !adopt_is_stranded(a) && loses_writes(a));
}

/* Unless it is told otherwise, --undo starts etcd on its old data only if that lacks nothing. */
static bool keeps_writes(const struct ctl_args *args, const struct adoption *a)
{
    return ctl_args_bool(args, "undo") && !ctl_args_bool(args, "discard-writes") &&
           (a->way_back.has_begun || ctl_args_given(args, "from") || has_writes_to_keep(a));
}

static char *describe_undo(const struct adoption *a, bool is_loss)
{
    if (adopt_is_stranded(a))
        return xasprintf(
            "etcd's data is gone. This gives up the adoption, starts nothing, and keeps the files in %s.",
            a->data_dir);
    if (a->step == ADOPT_COPY)
        return xasprintf("This calls the adoption off on this host, and deletes the copy in %s. %s "
                         "keeps its data, but cannot rejoin hosts that have already switched.",
                         a->data_dir, a->unit);
    return xasprintf(
        "This returns to %s with its data as of the adoption%s. Conclave's files are kept in a "
        "subdirectory of %s. Every member's host has to go back.",
        a->unit, is_loss ? ": all writes since then are lost" : "", a->data_dir);
}

static int undo(const struct ctl_args *args, struct adoption *a)
{
    bool is_loss = loses_writes(a), is_yes = ctl_args_bool(args, "yes");
    CLEANUP(freep) char *effect = describe_undo(a, is_loss);

    if (check_way_back(a) < 0)
        return -1;
    /* etcd's old data cannot join a cluster that has returned with the writes. */
    if (a->step == ADOPT_DONE && wait_of(args) != ADOPT_WAIT_NOT &&
        !adopt_has_leader(admin_path(ADMIN_SOCKET)) && adopt_check_not_left_behind(a) < 0)
        return admin_fail("--discard-writes --skip-wait returns to etcd's old data anyway");
    if (adopt_check_members(a, wait_of(args)) < 0)
        return -1;
    if (ctl_args_bool(args, "dry-run"))
        return admin_result(json_pack("{s:s, s:s, s:b}", "state", "planned", "unit", a->unit,
                                      "loses_writes", is_loss),
                            "%s\nNothing was changed.", effect);
    if ((a->step <= ADOPT_DONE && admin_confirm(is_yes, "%s", effect) < 0) ||
        take_over_unless_keeping(a) < 0 || check_way_back(a) < 0)
        return -1;
    if (!ctl_args_bool(args, "discard-writes") && has_writes_to_keep(a))
        return admin_fail(
            "nothing was undone, because Conclave has started in the meantime, and its "
            "writes would be lost. Repeat `conclave adopt --undo`, which keeps them");
    return adopt_undo(a, wait_of(args));
}

static int check_can_keep(const struct adoption *a, const struct return_request *request)
{
    if (a->is_converted)
        return admin_fail("there is no etcd to go back to: %s already ran Conclave", a->unit);
    if (a->step == ADOPT_AWAIT_CONCLAVE && *request->from != '\0')
        return 0;
    if (!a->way_back.has_begun && a->step == ADOPT_AWAIT_CONCLAVE)
        return admin_fail(
            "this host is going back without the writes: `conclave adopt` starts Conclave again; then repeat this command to keep them. To lose them, finish with " DISCARD_COMMAND);
    if (!a->way_back.has_begun && a->step != ADOPT_DONE)
        return admin_fail(
            "keeping the writes needs a running Conclave, and %s. To lose them, run " DISCARD_COMMAND,
            adoption_unfinished());
    return 0;
}

static int keep_writes(const struct ctl_args *args, struct adoption *a)
{
    const struct return_request request = {.wait = wait_of(args),
                                           .is_dry = ctl_args_bool(args, "dry-run"),
                                           .from = ctl_args_string(args, "from")};

    if (check_can_keep(a, &request) < 0)
        return -1;
    if (a->way_back.has_begun && request.is_dry)
        return admin_result(json_pack("{s:s, s:s, s:b}", "state", "planned", "unit", a->unit,
                                      "loses_writes", false),
                            "This would continue the way back to %s.\nNothing was changed.",
                            a->unit);
    if (!a->way_back.has_begun)
        adopt_warn_of_bound_units(UNIT_MEMBER);
    if (!a->way_back.has_begun && !request.is_dry &&
        admin_confirm(ctl_args_bool(args, "yes"),
                      "This returns to %s with all writes, as a cluster with new IDs. Once every "
                      "member's host is ready, writes pause until etcd runs. etcd's old files and "
                      "Conclave's are kept.",
                      a->unit) < 0)
        return -1;
    return take_over(a) < 0 || check_can_keep(a, &request) < 0 ? -1 : return_continue(a, &request);
}

/* Any command on a host that is on its way back with the writes, or is asked to begin it. */
static int run_keeping(const struct ctl_args *args, struct adoption *a)
{
    if (keeps_writes(args, a))
        return keep_writes(args, a);
    if (ctl_args_bool(args, "undo") || ctl_args_bool(args, "dry-run"))
        return refuse_while_keeping();
    if (take_over(a) < 0 || (a->way_back.has_begun && return_cancel(a) < 0))
        return -1;
    return adopt_continue(a, wait_of(args));
}

/* The record outlasts `conclave leave`, and must not be applied to the host's next cluster. Nor does
 * etcd's configuration fit the URLs and the members of a cluster that was secured. */
static int check_still_adopted(const struct adoption *a)
{
    CLEANUP(admin_settings_fini) struct admin_settings settings = {0};
    CLEANUP(freep) char *why = NULL;

    /* A file that does not parse may be the very reason to go back. */
    if (admin_config_exists() &&
        (admin_settings_try(NULL, &settings, &why) < 0 || !settings.is_managed))
        return 0;
    if (admin_setting_is_on(&settings, "cluster-securing"))
        return admin_fail("this host is being secured, and %s cannot use managed certificates. To "
                          "go back to it, first roll that back on all hosts "
                          "(docs/security.md#secure-a-running-cluster)",
                          a->unit);
    if (settings.is_managed)
        return admin_fail("the adoption from %s is final, because this host has managed "
                          "certificates by now. etcd can still restore a backup",
                          a->unit);
    return admin_fail("this host has left the cluster that it adopted from %s: %s is gone", a->unit,
                      admin_path(ADMIN_CONFIG));
}

static int report_no_adoption(const struct ctl_args *args)
{
    CLEANUP(freep) char *unit = admin_unit_property(ctl_args_string(args, "unit"), "Id");
    CLEANUP(freep) char *block = etcd_unit_block_path(unit);
    bool has_lost_writes = access(admin_path(ADOPT_UNDONE), F_OK) == 0;
    bool is_undone = has_lost_writes || access(admin_path(ADOPT_ENDED), F_OK) == 0;

    if (ctl_args_bool(args, "undo") && etcd_unit_is_blocked(unit))
        return admin_fail("the record of the adoption is gone, but %s is still kept from starting; "
                          "to run it on its old data, stop Conclave on every member's host, move "
                          "%s aside and reload systemd",
                          unit, block);
    if (ctl_args_given(args, "from") && has_lost_writes)
        return admin_fail(
            "--from comes too late, because this host has gone back without the writes. "
            "If the others kept them, stop %s here and replace its member with etcdctl",
            unit);
    return admin_result(json_pack("{s:s}", "state", is_undone ? "undone" : "not-adopted"),
                        "This host has no adoption, so there is nothing to do.");
}

static int check_flags(const struct ctl_args *args)
{
    bool keeps = ctl_args_bool(args, "keep-writes") || ctl_args_given(args, "from");
    bool discards = ctl_args_bool(args, "discard-writes");

    if ((keeps || discards) && !ctl_args_bool(args, "undo"))
        return admin_fail_usage("each of --discard-writes, --keep-writes and --from needs --undo");
    if (keeps && discards)
        return admin_fail_usage("--discard-writes takes neither --keep-writes nor --from");
    return 0;
}

static int run(const struct ctl_args *args)
{
    CLEANUP(adoption_fini) struct adoption a = {0};
    bool is_unit = ctl_args_bool(args, "resume"), is_following;
    int found;

    if (check_flags(args) < 0)
        return -1;
    if (geteuid() != 0 && *admin_path("") == '\0')
        return admin_fail("run this command as root");
    /* A dropped connection must not leave the host between the two servers. Children inherit this. */
    signal(SIGHUP, SIG_IGN);
    if (is_unit && standby_become() < 0)
        return -1;
    admin_changed(false);
    found = adoption_load(&a);
    if (found < 0)
        return -1;
    if (found == 0 && (is_unit || ctl_args_bool(args, "undo")))
        return report_no_adoption(args);
    if (found == 0)
        return begin(args, &a);
    /* Only at the first step can the way back leave somebody else's files alone. */
    if (a.step < ADOPT_START && admin_config_exists() &&
        !(a.step == ADOPT_COPY && ctl_args_bool(args, "undo")))
        return admin_fail("%s was written since the adoption began: move it aside first",
                          admin_path(ADMIN_CONFIG));
    if (is_unit && a.way_back.has_begun)
        return return_continue(&a, &(struct return_request){.wait = ADOPT_WAIT_HERE, .from = ""});
    if (is_unit)
        return adopt_continue(&a, ADOPT_WAIT_HERE);
    /* A host that follows the others from --discard-writes has no configuration any more. */
    is_following = a.way_back.has_begun && ctl_args_given(args, "from") && !admin_config_exists();
    if (check_same_request(args, &a) < 0 ||
        (a.step == ADOPT_DONE && !return_is_decided(adoption_return_state(&a)) && !is_following &&
         check_still_adopted(&a) < 0))
        return -1;
    if (a.way_back.has_begun || keeps_writes(args, &a))
        return run_keeping(args, &a);
    return ctl_args_bool(args, "undo") ? undo(args, &a) : repeat(args, &a);
}

static const struct ctl_flag flags[] = {
    {.name = "unit", .type = CTL_FLAG_STRING, .initial = "etcd", .usage = "etcd's systemd unit"},
    {.name = "data-dir",
     .type = CTL_FLAG_STRING,
     .initial = "",
     .usage = "the new data directory (default " ADMIN_STATE_DIR ")"},
    {.name = "wal-dir",
     .type = CTL_FLAG_STRING,
     .initial = "",
     .usage = "the new WAL directory (default: in the data directory)"},
    {.name = "dry-run",
     .type = CTL_FLAG_BOOL,
     .initial = "false",
     .usage = "show the configuration and the steps, and change nothing"},
    {.name = "undo",
     .type = CTL_FLAG_BOOL,
     .initial = "false",
     .usage = "return to etcd, with the current keys, history, leases and users"},
    {.name = "discard-writes",
     .type = CTL_FLAG_BOOL,
     .initial = "false",
     .usage = "with --undo: lose all writes since the adoption, and use etcd's old data"},
    {.name = "keep-writes",
     .type = CTL_FLAG_BOOL,
     .initial = "false",
     .usage = "with --undo: keep the writes, which is the default"},
    {.name = "from",
     .type = CTL_FLAG_STRING,
     .initial = "",
     .usage = "with --undo, on a host that was down: another host's for-etcd.db"},
    {.name = "skip-wait",
     .type = CTL_FLAG_BOOL,
     .initial = "false",
     .usage = "start without waiting for the other members"},
    {.name = "resume", .type = CTL_FLAG_BOOL, .initial = "false", .usage = "", .hidden = true},
    ADMIN_FLAG_YES,
    {0},
};

/* It takes the host's lock itself, because a dry run needs none and its own unit may hold it. */
const struct admin_command admin_adopt = {
    .cli =
        {.use = "adopt",
         .summary = "Move this host's etcd, with its settings and data, to Conclave",
         .description =
             "Run it on the host of every member, in any order or at once. etcd serves while its "
             "data is\nconverted, and all hosts switch together when the last one is ready. etcd's files are not\n"
             "changed, and can be purged afterwards.",
         .flags = flags},
    .run = run,
};
