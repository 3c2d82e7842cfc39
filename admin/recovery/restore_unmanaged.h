/* `conclave restore FILE`: replaces this host's data with a backup (docs/backup.md). */
#ifndef CONCLAVE_SUPERVISOR_RESTORE_COMMAND_H
#define CONCLAVE_SUPERVISOR_RESTORE_COMMAND_H

#include <stdbool.h>

/* Whether conclave-admin carries out this command line: on a managed host, and on one without a
 * configuration unless the flags describe a member. argv[0] is "restore". */
bool restore_command_is_for_admin(int argc, char **argv);
/* Returns the exit status. */
int restore_command_main(int argc, char **argv, const char *libexec_dir);

#endif
