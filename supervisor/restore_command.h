/* `conclave restore FILE`: replaces this host's data with a backup (docs/backup.md). */
#ifndef CONCLAVE_SUPERVISOR_RESTORE_COMMAND_H
#define CONCLAVE_SUPERVISOR_RESTORE_COMMAND_H

/* argv[0] is "restore". Returns the exit status. */
int restore_command_main(int argc, char **argv, const char *libexec_dir);

#endif
