/*
 * Between settings_yaml_file.c, which reads a file and composes its document, and settings_yaml.c,
 * which takes the settings out of it.
 */
#ifndef CONCLAVE_SETTINGS_SETTINGS_YAML_H
#define CONCLAVE_SETTINGS_SETTINGS_YAML_H

#include <yaml.h>
#include "lib/util/bytes.h"
#include "lib/util/macros.h"
#include "lib/settings/settings.h"

struct yaml_reader {
    const char *path;
    struct bytes text; /* UTF-8 */
    yaml_document_t *doc;
    struct setting_layer *layer;
    struct settings_error *error;
};

/* Returns -EINVAL. */
int yaml_fail_at(struct yaml_reader *rd, yaml_mark_t mark, const char *fmt, ...) PRINTF_LIKE(3, 4);
/* When the parser, or we, do not understand a line: what people cannot see in it goes first. False:
 * there is nothing of that kind, and nothing was said. */
bool yaml_fail_explained(struct yaml_reader *rd, size_t line);
int yaml_read_document(struct yaml_reader *rd);

#endif
