/* The text of a configuration file, for every command that writes one. config.h installs it. */
#ifndef CONCLAVE_ADMIN_YAML_EDIT_H
#define CONCLAVE_ADMIN_YAML_EDIT_H

#include "admin/host/yaml_splice.h"
#include "lib/util/buf.h"

/* Where a new cluster's file differs from etcd's defaults. */
#define CONFIG_RETENTION "24h"
#define CONFIG_DEFAULTS                                                                            \
    "# Keep a day of history, or less when the quota nears.\n"                                     \
    "auto-compaction-retention: " CONFIG_RETENTION "\n"                                            \
    "quota-auto-compaction: true\n"

/* Appends the line of a string to a new text. `key` includes its indentation. */
void yaml_add(struct buf *text, const char *key, const char *value);
/* As yaml_splice, but reports a failure with admin_fail. */
int yaml_edit(char **text, const char *key, const char *value);
/* The same for a string. "" removes the key. */
int yaml_set(char **text, const char *key, const char *value);

#endif
