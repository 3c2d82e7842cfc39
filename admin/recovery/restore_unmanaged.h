/* `conclave restore FILE` that only replaces this host's data (docs/backup.md). argv[0] is "restore". */
#ifndef CONCLAVE_ADMIN_RESTORE_UNMANAGED_H
#define CONCLAVE_ADMIN_RESTORE_UNMANAGED_H

#include <stdbool.h>

/* False on a managed host, and on one without a configuration unless the flags describe a member. */
bool restore_is_unmanaged(int argc, char **argv);
/* Returns as admin_command.run does. */
int restore_unmanaged(int argc, char **argv);

#endif
