/*
 * conclave-adopt.service, as the command's standby. It waits for the host's lock, and so continues
 * however the command ends. The command starts it before anything that other hosts rely on, or
 * that leaves this one without a server.
 */
#ifndef CONCLAVE_ADMIN_ADOPT_STANDBY_H
#define CONCLAVE_ADMIN_ADOPT_STANDBY_H

#define UNIT_ADOPT "conclave-adopt.service"

/* For the unit's own process: waits for the lock. Starting and stopping do nothing from then on. */
int standby_become(void);
int standby_start(void);
/* For a command that has finished, or has reported why it cannot. */
int standby_stop(void);
/* Takes the host's lock, from the unit if that has it. The unit then stands by again, so a
 * command that is refused leaves it to continue. */
int standby_take_over(void);

#endif
