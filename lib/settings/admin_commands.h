/* The commands that `conclave` passes on to conclave-admin (admin/README.md). */
#ifndef CONCLAVE_SETTINGS_ADMIN_COMMANDS_H
#define CONCLAVE_SETTINGS_ADMIN_COMMANDS_H

#include <stdbool.h>
#include <stdio.h>

bool admin_commands_have(const char *name);
void admin_commands_print(FILE *out);

#endif
