/* Starts and stops the links to raftd and to the gatewayds. */
#ifndef CONCLAVE_STORED_STORED_IPC_H
#define CONCLAVE_STORED_STORED_IPC_H

struct stored;

/* Returns 0 or a logged negative errno. */
int stored_ipc_start(struct stored *s);
/* Tells the gatewayds what the member's state lets them serve. Until that is anything, they cannot
 * even connect. */
void stored_ipc_admit_gateways(struct stored *s);
/* Accepts links that never started or have stopped already. */
void stored_ipc_stop(struct stored *s);

#endif
