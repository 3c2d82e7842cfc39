/* Edits the text of a configuration file for a command. */
#ifndef CONCLAVE_ADMIN_YAML_EDIT_H
#define CONCLAVE_ADMIN_YAML_EDIT_H

#include "lib/conf/yaml_splice.h"

/* As yaml_splice, but reports a failure with admin_fail. */
int yaml_edit(char **text, const char *key, const char *value);

#endif
