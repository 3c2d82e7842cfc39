/* `conclave setup`: writes the configuration file that is the same on every host of a cluster. */
#ifndef CONCLAVE_ADMIN_SETUP_H
#define CONCLAVE_ADMIN_SETUP_H

/* argv[0] is "setup". Returns as admin_command.run does. */
int setup_run(int argc, char **argv);

#endif
