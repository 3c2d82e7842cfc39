/* Changes the mode of the terminal on standard input, and restores it however the program ends. */
#ifndef CONCLAVE_CLI_TERMINAL_H
#define CONCLAVE_CLI_TERMINAL_H

#include <stdbool.h>
#include <termios.h>

/* Clears local modes such as ECHO, and keeps input that was typed ahead. False: no terminal. */
bool terminal_disable(tcflag_t modes);
void terminal_restore(void); /* does nothing if the mode is unchanged */

#endif
