/*
 * The commands of conclave-admin. `conclave COMMAND` executes that program with its own arguments.
 *
 * To add a command, define a struct admin_command in its own file, declare it here, and list it in
 * main.c. lib/settings/admin_commands.c has the names that `conclave` passes on.
 */
#ifndef CONCLAVE_ADMIN_ADMIN_H
#define CONCLAVE_ADMIN_ADMIN_H

#include <stdbool.h>
#include "lib/cli/ctl_flags.h"

struct admin_command {
    /* Name, help, flags and subcommands (`&other.cli`). Every command also has -w and --help. */
    struct ctl_command cli;
    /* Returns 0, or the negative result of admin_fail or admin_fail_usage. A positive result is an
     * exit status that needs no error message. NULL for a command that only has subcommands. */
    int (*run)(const struct ctl_args *args);
    size_t args_min, args_max; /* Positional arguments. */
    bool changes_host;         /* Needs root, and excludes other such commands on this host. */
    bool runs_on_copy;         /* Also on a host that is not at home (admin/cluster/placement.h). */
};

#define ADMIN_FLAG_YES                                                                             \
    {                                                                                              \
        .name = "yes", .type = CTL_FLAG_BOOL, .initial = "false", .shorthand = 'y',                \
        .usage = "do not ask for confirmation"                                                     \
    }
extern const struct admin_command admin_status, admin_doctor, admin_reset_password;

extern const struct admin_command admin_init, admin_join, admin_leave, admin_remove, admin_rescue,
    admin_restore;
extern const struct admin_command admin_renumber, admin_reset, admin_clean;
extern const struct admin_command admin_secure, admin_backup, admin_setup;
extern const struct admin_command admin_adopt, admin_pod_restore;
extern const struct admin_command admin_token, admin_cert, admin_ca;

/* It parses its own flags, and returns as admin_command.run does. argv[0] is the command. */
int restore_unmanaged(int argc, char **argv);
/* False on a managed host, and on one without a configuration unless the flags describe a member. */
bool restore_is_unmanaged(int argc, char **argv);

#endif
