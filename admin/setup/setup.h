/* `conclave setup`: writes the configuration file that is the same on every host of a cluster. */
#ifndef CONCLAVE_SUPERVISOR_SETUP_H
#define CONCLAVE_SUPERVISOR_SETUP_H

/* argv[0] is "setup". Returns the exit status. */
int setup_main(int argc, char **argv);

#endif
