/* The operator's cancellation of the way back that keeps the writes (return.h). */
#ifndef CONCLAVE_ADMIN_ADOPT_RETURN_CANCEL_H
#define CONCLAVE_ADMIN_ADOPT_RETURN_CANCEL_H

struct adoption;

/* Cancels the way back for all hosts, unless the state is final. */
int return_cancel(struct adoption *a);
/* The same on a host that takes no part in it, if writes are paused or the others count on it. */
int return_thaw(struct adoption *a);

#endif
