/* The terminal on standard input: asks questions, changes its mode, and restores that however the program ends. */
#ifndef CONCLAVE_CLI_TERMINAL_H
#define CONCLAVE_CLI_TERMINAL_H

#include <stdbool.h>
#include <termios.h>

/* Asks on standard error. Only "y" and "yes" agree, in either case. */
bool terminal_agrees(const char *question);

/* Clears local modes such as ECHO, and keeps input that was typed ahead. False: no terminal. */
bool terminal_disable(tcflag_t modes);
void terminal_restore(void); /* does nothing if the mode is unchanged */

#endif
