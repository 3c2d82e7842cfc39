/* conclave-admin: finds the command, checks its arguments, and turns its result into an exit status. */
#include <signal.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include "admin/cli/admin.h"
#include "admin/cli/output.h"
#include "admin/cluster/placement.h"
#include "admin/host/system.h"
#include "lib/survey/survey_run.h"
#include "lib/util/buf.h"
#include "lib/util/process/pod.h"
#include "lib/util/process/process_one.h"
#include "lib/util/xmalloc.h"

static int print_completion(const struct ctl_args *args);

static const struct admin_command completion = {
    .cli = {.use = "completion SHELL",
            .summary = "Print the completion script for bash, zsh or fish"},
    .run = print_completion,
    .args_min = 1,
    .args_max = 1,
    .runs_on_copy = true,
};

static const struct ctl_command *const commands[] = {
    &admin_init.cli,   &admin_join.cli,     &admin_leave.cli,
    &admin_remove.cli, &admin_renumber.cli, &admin_reset.cli,
    &admin_rescue.cli, &admin_backup.cli,   &admin_restore.cli,
    &admin_secure.cli, &admin_adopt.cli,    &admin_token.cli,
    &admin_cert.cli,   &admin_ca.cli,       &admin_status.cli,
    &admin_doctor.cli, &admin_clean.cli,    &admin_reset_password.cli,
    &admin_setup.cli,  &completion.cli,     NULL,
};

static const struct admin_command top = {
    .cli = {.use = "conclave", .summary = "Administer a Conclave cluster", .children = commands},
};

static const struct ctl_command *const pod_commands[] = {
    &admin_status.cli, &admin_doctor.cli,      &admin_backup.cli,
    &admin_rescue.cli, &admin_pod_restore.cli, &admin_reset_password.cli,
    &admin_clean.cli,  &admin_reset.cli,       NULL,
};

static const struct admin_command pod_top = {
    .cli = {.use = "conclave",
            .summary = "Administer a Conclave cluster",
            .children = pod_commands},
};

static const struct ctl_flag globals[] = {
    {.name = "write-out",
     .type = CTL_FLAG_STRING,
     .initial = "simple",
     .shorthand = 'w',
     .usage = "output format: simple or json"},
    {0},
};

static const struct ctl_help_conf completed = {
    .program = "conclave", .root = &top.cli, .globals = globals};

static int print_completion(const struct ctl_args *args)
{
    if (strcmp(args->argv[0], "bash") == 0)
        ctl_help_completion_bash(stdout, &completed, true);
    else if (strcmp(args->argv[0], "zsh") == 0)
        ctl_help_completion_zsh(stdout, &completed, true);
    else if (strcmp(args->argv[0], "fish") == 0)
        ctl_help_completion_fish(stdout, &completed, true);
    else
        return admin_fail_usage("the shell must be bash, zsh or fish");
    return 0;
}

/* "token create"; free(). */
static char *command_name(const struct ctl_args *args)
{
    struct buf b = BUF_INIT;

    for (size_t i = 0; i < args->depth; i++) {
        const char *name;
        size_t len = ctl_command_name(args->path[i], &name);

        buf_appendf(&b, "%s%.*s", i > 0 ? " " : "", (int)len, name);
    }
    buf_append_u8(&b, '\0');
    return (char *)b.data;
}

static void print_flags(FILE *out, const struct ctl_flag *flags)
{
    for (const struct ctl_flag *f = flags; f != NULL && f->name != NULL; f++) {
        bool has_default =
            f->type != CTL_FLAG_BOOL && *f->initial != '\0' && strcmp(f->initial, "0") != 0;
        CLEANUP(freep)
        char *left = xasprintf("%s%s", f->name, f->type == CTL_FLAG_BOOL ? "" : " VALUE");

        if (f->hidden)
            continue;
        if (f->shorthand != '\0')
            fprintf(out, "  -%c, --%-20s %s", f->shorthand, left, f->usage);
        else
            fprintf(out, "      --%-20s %s", left, f->usage);
        if (has_default)
            fprintf(out, " (default %s)", f->initial);
        fputc('\n', out);
    }
}

static void print_help(FILE *out, const struct ctl_command *c, const char *name)
{
    fprintf(out, "Usage: conclave%s%s%s%s [flags]\n\n%s.\n", *name != '\0' ? " " : "", name,
            c->use + strcspn(c->use, " "), c->children != NULL ? " COMMAND" : "", c->summary);
    if (c->description != NULL)
        fprintf(out, "\n%s\n", c->description);
    if (c->children != NULL)
        fputs("\nCommands:\n", out);
    for (size_t i = 0; c->children != NULL && c->children[i] != NULL; i++)
        fprintf(out, "  %-26s %s\n", c->children[i]->use, c->children[i]->summary);
    fputs("\nFlags:\n", out);
    print_flags(out, c->flags);
    print_flags(out, globals);
}

static int run(const struct ctl_args *args, const char *name)
{
    const struct admin_command *command = CONTAINER_OF(args->command, struct admin_command, cli);
    const char *format = ctl_args_string(args, "write-out");

    if (ctl_args_bool(args, "help")) {
        print_help(stdout, args->command, name);
        return 0;
    }
    if (strcmp(format, "json") != 0 && strcmp(format, "simple") != 0)
        return admin_fail_usage("--write-out must be simple or json, not \"%s\"", format);
    if (command->run == NULL) {
        print_help(stderr, args->command, name);
        return args->argc > 0 ? admin_fail_usage("unknown command \"%s\"", args->argv[0])
                              : admin_fail_usage("a command is required");
    }
    /* The extra word is not shown, because it may be a token. */
    if (args->argc < command->args_min || args->argc > command->args_max)
        return admin_fail_usage("too %s arguments; expected: conclave %s%s",
                                args->argc < command->args_min ? "few" : "many", name,
                                command->cli.use + strcspn(command->cli.use, " "));
    if (command->changes_host && admin_lock_host() < 0)
        return -1;
    if (command->changes_host)
        admin_changed(false);
    if (!command->runs_on_copy && !in_pod() && placement_require_home() < 0)
        return -1;
    return command->run(args);
}

static bool is_blank(const char *value)
{
    return value != NULL && value[strspn(value, " \t\r\n")] == '\0';
}

/* An unset variable in a script must not choose the data or its place, such as the newest state. This
 * reads the words, so it covers both parsers, and a flag that is repeated. `source` may be NULL. */
static int refuse_empty_words(const char *command, const char *source, char **argv)
{
    bool is_recovery = strcmp(command, "restore") == 0 || strcmp(command, "backup") == 0;
    /* In the other commands, scripts may rely on an empty --name or --data-dir to mean the default. */
    const char *choosers = is_recovery
                               ? " to timeline credentials-file data-dir continue prune encrypt-to "
                               : " from out ";

    if (is_recovery && is_blank(source))
        return admin_fail_usage("argument 1 is empty; is a variable not set?");
    for (; *argv != NULL; argv++) {
        const char *name = *argv + strspn(*argv, "-");
        int len = (int)strcspn(name, "=");
        CLEANUP(freep) char *word = xasprintf(" %.*s ", len, name);

        if (name != *argv && strstr(choosers, word) != NULL &&
            is_blank(name[len] == '=' ? name + len + 1 : argv[1]))
            return admin_fail_usage("the value after --%.*s is empty; is a variable not set?", len,
                                    name);
    }
    return 0;
}

static int check_container(const char *command)
{
    bool is_known = false;

    for (size_t i = 0; pod_commands[i] != NULL; i++) {
        const char *name;
        size_t len = ctl_command_name(pod_commands[i], &name);

        is_known |= strlen(command) == len && strncmp(command, name, len) == 0;
    }
    if (!is_known)
        return admin_fail(
            "this command is for hosts. In a pod, the members and certificates follow the Helm values, such as replicas (docs/kubernetes.md)");
    if (strcmp(command, "restore") == 0)
        return in_container("restore")
                   ? 0
                   : admin_fail(
                         "in a pod, a restore is a new release: install one with the Helm values restore.location and restore.to (docs/kubernetes.md)");
    /* The sidecar does not see the member's data. */
    if (in_container("member") || (in_container("archive") && strcmp(command, "rescue") != 0 &&
                                   strcmp(command, "clean") != 0 && strcmp(command, "reset") != 0))
        return 0;
    return admin_fail(
        "run this command in a member's own container: `kubectl exec POD -- conclave %s`", command);
}

static int run_from_table(int argc, char **argv)
{
    CLEANUP(ctl_args_fini) struct ctl_args args = {0};
    CLEANUP(freep) char *why = NULL;
    enum ctl_parse parsed =
        ctl_args_parse(in_pod() ? &pod_top.cli : &top.cli, globals, (const char *const *)argv + 1,
                       (size_t)argc - 1, &args, &why);
    const struct ctl_flag_value *format = ctl_args_find(&args, "write-out");
    CLEANUP(freep) char *name = command_name(&args);
    int r;

    admin_output_open(name, format != NULL && strcmp(format->text, "json") == 0);
    if (in_pod() && argc > 1 && check_container(argv[1]) < 0)
        r = -1;
    else if (parsed != CTL_PARSE_OK)
        r = admin_fail_usage("%s", why);
    else if (ctl_args_find(&args, "serve") != NULL && ctl_args_bool(&args, "serve"))
        r = 0; /* The sidecar must not exit, and refuses empty values itself. */
    else
        r = refuse_empty_words(name, args.argc > 0 ? args.argv[0] : NULL, argv);
    return admin_output_close(r < 0 ? r : run(&args, name));
}

/* For a command that has flags of its own kind, and needs neither root nor systemd. */
static int run_standalone(int (*command)(int argc, char **argv), int argc, char **argv)
{
    int r;

    admin_output_open(argv[1], false);
    r = refuse_empty_words(argv[1], argv[2], argv);
    return admin_output_close(r < 0 ? r : command(argc - 1, argv + 1));
}

int main(int argc, char **argv)
{
    process_one_exit_on_signals(PROCESS_ONE_COMMAND);
    survey_prepare_process();
    umask(022); /* The service's user has to read what root writes. */
    signal(SIGPIPE, SIG_IGN);
    if (in_pod())
        return run_from_table(argc, argv);
    if (argc > 1 && strcmp(argv[1], "__complete") == 0) {
        ctl_help_complete(stdout, &completed, true, (const char *const *)argv + 2,
                          (size_t)argc - 2);
        return 0;
    }
    if (argc > 1 && strcmp(argv[1], "restore") == 0 && restore_is_unmanaged(argc - 1, argv + 1))
        return run_standalone(restore_unmanaged, argc, argv);
    return run_from_table(argc, argv);
}
