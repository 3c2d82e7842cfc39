/* conclavectl: one command, one run of the loop. */
#include <errno.h>
#include <signal.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include "config.h"
#include "ctl/ctl.h"
#include "ctl/v2/v2.h"
#include "lib/loop/loop.h"
#include "lib/util/process/process_one.h"

/* Called by the name of one of etcd's tools, the program has that tool's name and version. */
static struct ctl_help_conf choose_program(bool is_etcdutl, bool api2)
{
    struct ctl_help_conf program = is_etcdutl ? etcdutl_help : api2 ? v2_help : ctl_help;

    if (strcmp(program_invocation_short_name, "etcdctl") == 0) {
        program.program = "etcdctl";
        program.version = ETCD_API_VERSION;
    }
    return program;
}

int main(int argc, char **argv)
{
    static struct ctl_args args;
    bool is_etcdutl = strcmp(program_invocation_short_name, "etcdutl") == 0;
    bool api2 = !is_etcdutl && v2_wanted();
    bool complete = argc > 1 && strncmp(argv[1], "__complete", 10) == 0;
    const struct ctl_help_conf program = choose_program(is_etcdutl, api2);
    struct ctl c = {
        .args = &args, .help = &program, .argc = argc, .argv = argv, .is_offline = is_etcdutl};
    char *why = NULL;
    enum ctl_parse r;

    signal(SIGPIPE, SIG_IGN);
    process_one_exit_on_signals(PROCESS_ONE_COMMAND);
    if (complete) { /* what is being typed is not to be parsed */
        ctl_help_complete(stdout, c.help, strcmp(argv[1], "__complete") == 0,
                          (const char *const *)argv + 2, (size_t)argc - 2);
        ctl_exit(CTL_EXIT_SUCCESS);
    }
    if (api2)
        v2_main(&program, argc, argv);
    r = ctl_args_parse(program.root, program.globals, (const char *const *)argv + 1,
                       (size_t)(argc > 0 ? argc - 1 : 0), &args, &why);
    if (r == CTL_PARSE_UNKNOWN_COMMAND) {
        fprintf(stderr, "Error: %s\nRun '%s --help' for usage.\nError: %s\n", why, c.help->program,
                why);
        ctl_exit(CTL_EXIT_ERROR);
    }
    if (r == CTL_PARSE_BAD_FLAG) {
        ctl_help_print(stdout, c.help, args.path, args.depth);
        ctl_flush();
        fprintf(stderr, "Error: %s\n\nError: %s\n", why, why);
        ctl_exit(CTL_EXIT_ERROR);
    }
    if (ctl_args_bool(&args, "help") || args.command->run == NULL) {
        ctl_help_print(stdout, c.help, args.path, args.depth);
        ctl_exit(CTL_EXIT_SUCCESS);
    }
    c.loop = loop_new();
    if (c.loop == NULL)
        ctl_die(CTL_EXIT_ERROR, "no descriptors left");
    ctl_exit(args.command->run(&c, &args));
}
