/* The commands that `conclave` passes on to conclave-admin (admin/README.md). */
#ifndef CONCLAVE_SETTINGS_ADMIN_COMMANDS_H
#define CONCLAVE_SETTINGS_ADMIN_COMMANDS_H

#include <stdbool.h>
#include <stdio.h>

bool admin_commands_have(const char *name);
/* NULL after the last one. */
const char *admin_commands_name(size_t index);
/* The command of `conclave` that a word is a typo of, or NULL. It is in settings_suggestion.c. */
const char *admin_commands_nearest(const char *word);
void admin_commands_print(FILE *out);

#endif
