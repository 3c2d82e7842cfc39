/* See misplaced.h. etcd reads its TLS settings only in their blocks, and skips unknown keys silently. */
#include "lib/settings/misplaced.h"

#include <string.h>
#include "lib/settings/settings.h"
#include "lib/util/xmalloc.h"

/* With client-cert-auth, a certificate's common name becomes a login. */
static const char *const admitting[] = {"client-cert-auth", "trusted-ca-file",
                                        "peer-trusted-ca-file",
                                        "peer-skip-client-san-verification"};

static bool admits(const struct setting_def *d, const char *text)
{
    for (size_t i = 0; i < ARRAY_LEN(admitting); i++)
        if (strcmp(d->alias_of != NULL ? d->alias_of : d->name, admitting[i]) == 0)
            return strcmp(text, setting_default(d)) != 0;
    return false;
}

char *settings_misplaced_key(const char *path)
{
    CLEANUP(settings_error_fini) struct settings_error error = {0};
    CLEANUP(setting_layer_fini) struct setting_layer file = {0};

    setting_layer_init(&file);
    if (settings_read_file(&file, path, &error) < 0)
        return xstrdup(error.text);
    for (size_t i = 0; i < setting_count; i++) {
        const struct setting_def *d = &setting_defs[i];
        const struct setting_value *v = &file.values[i];

        if (v->text == NULL || v->is_in_block || !admits(d, v->text))
            continue;
        return xasprintf(
            "%s:%u: etcd ignores %s at the top level, but in Conclave it would admit more "
            "clients. Remove it, or move it into its block as %s",
            path, v->line, d->name,
            (d->alias_of != NULL ? &setting_defs[settings_find(d->alias_of)] : d)->yaml);
    }
    return NULL;
}
