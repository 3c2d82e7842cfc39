/* Files that a daemon leaves in the run directory for its successor. The supervisor removes them. */
#ifndef CONCLAVE_DAEMON_RUN_FILES_H
#define CONCLAVE_DAEMON_RUN_FILES_H

#define RUN_USER_AGES "user-ages"     /* stored/state/user_ages.h */
#define RUN_REVOCATIONS "revocations" /* stored/state/revocation_count.h */

#endif
