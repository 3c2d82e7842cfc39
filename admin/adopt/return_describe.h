/* What `status` and `doctor` say about the way back to etcd. Nothing here reports a failure. */
#ifndef CONCLAVE_ADMIN_ADOPT_RETURN_DESCRIBE_H
#define CONCLAVE_ADMIN_ADOPT_RETURN_DESCRIBE_H

struct adoption;

/* Why the way back keeps this host's member from serving, and what to do (free()), or NULL. */
char *return_describe_outage(const char *socket);
/* adoption_next_command, with the hosts that the way back waits for (free()), or NULL. */
char *return_describe_next(const struct adoption *a, const char *socket);

#endif
