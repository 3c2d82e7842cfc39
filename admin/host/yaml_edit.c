/* See yaml_edit.h. */
#include "admin/host/yaml_edit.h"

#include <stdlib.h>
#include "admin/cli/output.h"
#include "lib/util/xmalloc.h"

int yaml_edit(char **text, const char *key, const char *value)
{
    CLEANUP(freep) char *why = NULL;

    if (yaml_splice(text, key, value, &why) < 0)
        return admin_fail("cannot edit the configuration: %s", why);
    return 0;
}

int yaml_set(char **text, const char *key, const char *value)
{
    CLEANUP(freep) char *quoted = *value != '\0' ? yaml_quote(value) : NULL;

    return yaml_edit(text, key, quoted);
}

void yaml_add(struct buf *text, const char *key, const char *value)
{
    CLEANUP(freep) char *quoted = yaml_quote(value);

    buf_appendf(text, "%s: %s\n", key, quoted);
}
