/*
 * Lets SIGTERM and SIGINT end process 1 of a container. The kernel discards a signal for that
 * process unless it has a handler, so without one a stop waits for the runtime's SIGKILL.
 */
#ifndef CONCLAVE_UTIL_PROCESS_ONE_H
#define CONCLAVE_UTIL_PROCESS_ONE_H

enum process_one_kind {
    PROCESS_ONE_SERVER,  /* a stop is its normal end: status 0 */
    PROCESS_ONE_COMMAND, /* a stop leaves its work undone: status 128 + the signal */
};

/* Has no effect in any other process. The exit is as abrupt as the signals' default action, and the
 * kernel then kills the rest of the container. A handler that is installed later takes over. */
void process_one_exit_on_signals(enum process_one_kind kind);

#endif
