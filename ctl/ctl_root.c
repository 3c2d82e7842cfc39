/* The table of all commands, in etcdctl's order (which shows in suggestions), and the small ones.
 */
#include <stdio.h>
#include "config.h"
#include "ctl/cmd.h"
#include "ctl/ctl.h"

static int run_version(struct ctl *c, struct ctl_args *a)
{
    printf("%s version: %s\nAPI version: %s\n", c->help->program, c->help->version,
           c->help->api_version);
    return CTL_EXIT_SUCCESS;
}

const struct ctl_command cmd_version = {
    .use = "version", .summary = "Print the version", .run = run_version};

static int run_help(struct ctl *c, struct ctl_args *a)
{
    const struct ctl_command *path[CTL_DEPTH_MAX];
    const struct ctl_command *at = c->help->root;
    size_t depth = 0;

    for (size_t i = 0; i < a->argc; i++) {
        const struct ctl_command *child =
            at->children != NULL ? ctl_command_find(at, a->argv[i]) : NULL;

        if (child == NULL && i == 0) {
            fputs("Unknown help topic [", stderr);
            for (size_t j = 0; j < a->argc; j++)
                fprintf(stderr, "%s`%s`", j > 0 ? " " : "", a->argv[j]);
            fputs("]\n", stderr);
        }
        if (child == NULL)
            break;
        path[depth++] = at = child;
    }
    ctl_help_print(stdout, c->help, path, depth);
    return CTL_EXIT_SUCCESS;
}

const struct ctl_command cmd_help = {
    .use = "help [command]",
    .summary = "Show the help of a command",
    .description = "For a subcommand, give all its words: conclavectl help lease grant.",
    .run = run_help};

static int run_options(struct ctl *c, struct ctl_args *a)
{
    ctl_help_print(stdout, c->help, NULL, 0);
    return CTL_EXIT_SUCCESS;
}

static const struct ctl_command cmd_options = {
    .use = "options", .summary = "List the global options", .hidden = true, .run = run_options};

static int run_bash(struct ctl *c, struct ctl_args *a)
{
    ctl_help_completion_bash(stdout, c->help, !ctl_args_bool(a, "no-descriptions"));
    return CTL_EXIT_SUCCESS;
}

static int run_zsh(struct ctl *c, struct ctl_args *a)
{
    ctl_help_completion_zsh(stdout, c->help, !ctl_args_bool(a, "no-descriptions"));
    return CTL_EXIT_SUCCESS;
}

static int run_fish(struct ctl *c, struct ctl_args *a)
{
    ctl_help_completion_fish(stdout, c->help, !ctl_args_bool(a, "no-descriptions"));
    return CTL_EXIT_SUCCESS;
}

static int run_powershell(struct ctl *c, struct ctl_args *a)
{
    ctl_help_completion_powershell(stdout, c->help, !ctl_args_bool(a, "no-descriptions"));
    return CTL_EXIT_SUCCESS;
}

static const struct ctl_flag completion_flags[] = {
    CTL_BOOL("no-descriptions", "complete names only, without descriptions"), CTL_FLAGS_END};
static const struct ctl_command cmd_completion_bash = {
    .use = "bash",
    .summary = "Print the completion script for bash",
    .description = "Load it with: source <(conclavectl completion bash)",
    .flags = completion_flags,
    .run = run_bash};
static const struct ctl_command cmd_completion_zsh = {
    .use = "zsh",
    .summary = "Print the completion script for zsh",
    .description = "Load it with: source <(conclavectl completion zsh)",
    .flags = completion_flags,
    .run = run_zsh};
static const struct ctl_command cmd_completion_fish = {
    .use = "fish",
    .summary = "Print the completion script for fish",
    .description = "Load it with: conclavectl completion fish | source",
    .flags = completion_flags,
    .run = run_fish};
static const struct ctl_command cmd_completion_powershell = {
    .use = "powershell",
    .summary = "Print the completion script for PowerShell",
    .description = "Load it with: conclavectl completion powershell | Out-String | "
                   "Invoke-Expression",
    .flags = completion_flags,
    .run = run_powershell};
static const struct ctl_command *const completion_children[] = {
    &cmd_completion_bash, &cmd_completion_fish, &cmd_completion_powershell, &cmd_completion_zsh,
    NULL};
const struct ctl_command cmd_completion = {.use = "completion",
                                           .summary = "Print a shell completion script",
                                           .children = completion_children};
static const struct ctl_command *const root_children[] = {
    &cmd_get,       &cmd_put,         &cmd_del,
    &cmd_txn,       &cmd_compaction,  &cmd_alarm,
    &cmd_defrag,    &cmd_endpoint,    &cmd_move_leader,
    &cmd_watch,     &cmd_version,     &cmd_lease,
    &cmd_member,    &cmd_snapshot,    &cmd_make_mirror,
    &cmd_lock,      &cmd_elect,       &cmd_auth,
    &cmd_user,      &cmd_role,        &cmd_check,
    &cmd_downgrade, &cmd_hashkv_file, &cmd_help,
    &cmd_options,   &cmd_completion,  &cmd_migrate,
    &cmd_discovery, &cmd_doctor,      &cmd_register,
    &cmd_top,       &cmd_ls,          &cmd_ttl,
    &cmd_export,    &cmd_import,      &cmd_audit,
    &cmd_revert,    &cmd_history,     NULL};
const struct ctl_command ctl_root = {.use = "conclavectl",
                                     .summary = "Command-line client for Conclave and etcd",
                                     .children = root_children};

const struct ctl_help_conf ctl_help = {
    .program = "conclavectl",
    .version = PACKAGE_VERSION,
    .api_version = "3.7",
    .root = &ctl_root,
    .globals = ctl_global_flags,
};
