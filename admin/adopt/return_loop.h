/* Performs the actions that return_next.h decides on, until the way back has ended or has to wait. */
#ifndef CONCLAVE_ADMIN_ADOPT_RETURN_LOOP_H
#define CONCLAVE_ADMIN_ADOPT_RETURN_LOOP_H

#include <stdbool.h>

struct return_job;

/* Continues from any state but RETURN_NONE, and prints the result. Only the unit waits for other
 * hosts; an operator's command returns instead. */
int return_loop(struct return_job *job, bool is_unit);

#endif
