/* Finds keys of a configuration file that etcd has ignored, and that would admit somebody in Conclave. */
#ifndef CONCLAVE_SETTINGS_MISPLACED_H
#define CONCLAVE_SETTINGS_MISPLACED_H

/* Returns why a migration with this file is refused, and the remedy (free()); or NULL. */
char *settings_misplaced_key(const char *path);

#endif
