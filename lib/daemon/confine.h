/* Puts a daemon into the sandbox that its daemon_info asks for (lib/sandbox/README.md). */
#ifndef CONCLAVE_DAEMON_CONFINE_H
#define CONCLAVE_DAEMON_CONFINE_H

struct daemon_info;

/* Runs before the log opens, because the log starts threads. Returns NULL, or a line for the log
 * that says why the daemon runs unconfined. The caller frees the line. */
char *daemon_confine(const struct daemon_info *info, const void *conf, const char *log_outputs);

#endif
