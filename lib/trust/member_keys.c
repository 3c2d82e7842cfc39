/* See member_keys.h. */
#include "lib/trust/member_keys.h"

#include <string.h>
#include "lib/trust/files.h"
#include "lib/trust/host.h"
#include "lib/util/text/json_fields.h"
#include "lib/util/macros.h"
#include "lib/util/xmalloc.h"

static json_t *parse_member_keys(const char *host_keys, const json_t *members)
{
    CLEANUP(freep) char *text = xstrdup(host_keys);
    json_t *keys = json_object();

    for (char *rest = text, *line; (line = strsep(&rest, "\n")) != NULL;) {
        const char *id = strsep(&line, " "), *name = line != NULL ? strrchr(line, ' ') : NULL;

        if (name != NULL && json_object_get(members, name + 1) != NULL)
            json_object_set_new(keys, name + 1, json_string(id));
    }
    return keys;
}

json_t *trust_read_member_keys(const char *dir)
{
    CLEANUP(freep) char *text = trust_file_read(dir, TRUST_HOST_KEYS_FILE, NULL);
    json_auto_t *members = trust_host_members(dir);

    return parse_member_keys(text != NULL ? text : "", members);
}

json_t *trust_bundle_member_keys(const json_t *bundle)
{
    return parse_member_keys(field_text(bundle, "host_keys"), json_object_get(bundle, "members"));
}

bool trust_bundle_removes(const json_t *bundle, const char *key)
{
    return list_has_text(json_object_get(bundle, "revoked"), key) &&
           !list_has_text(json_object_get(bundle, "lost"), key);
}

const char *trust_bundle_find_removed(const json_t *bundle, json_t *keys)
{
    const char *name;
    json_t *key;

    json_object_foreach(keys, name, key) {
        if (trust_bundle_removes(bundle, field_text(keys, name)))
            return name;
    }
    return NULL;
}
