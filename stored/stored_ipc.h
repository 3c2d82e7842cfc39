/* Starts and stops the links to raftd and to the gatewayds. */
#ifndef CONCLAVE_STORED_STORED_IPC_H
#define CONCLAVE_STORED_STORED_IPC_H

struct stored;

/* Returns 0 or a logged negative errno. */
int stored_ipc_start(struct stored *s);
/* Accepts links that never started or have stopped already. */
/* Begins to listen for the gatewayds that were held back, once stored is ready. */
void stored_ipc_admit_gateways(struct stored *s);
void stored_ipc_stop(struct stored *s);

#endif
