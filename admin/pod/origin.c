/* See origin.h. */
#include "admin/pod/origin.h"

#include <unistd.h>
#include "admin/host/system.h"
#include "lib/util/json_fields.h"
#include "lib/util/text.h"
#include "lib/util/xmalloc.h"

static char *path_of(const struct admin_settings *s)
{
    return xasprintf("%s.origin", admin_setting(s, "bootstrap-snapshot"));
}

int origin_write(const struct admin_settings *s, const char *location, const char *cluster_id)
{
    json_auto_t *note = json_pack("{ss ss}", "location", location, "cluster_id", cluster_id);
    CLEANUP(freep) char *path = path_of(s), *text = json_dumps(note, JSON_COMPACT);

    return text != NULL ? admin_write_file(path, bytes_str(text), 0640) : 0;
}

void origin_remove(const struct admin_settings *s)
{
    CLEANUP(freep) char *path = path_of(s);

    unlink(path);
}

void origin_apply(const struct admin_settings *s, json_t *offsite)
{
    CLEANUP(freep) char *path = path_of(s);
    json_auto_t *note =
        *admin_setting(s, "bootstrap-snapshot") != '\0' ? json_load_file(path, 0, NULL) : NULL;
    const char *source = field_text(note, "location"), *own = field_text(offsite, "location");

    if (field_is(offsite, "continues", "") && !field_is(note, "cluster_id", "") &&
        starts_with(source, own) && source[strlen(own) + strspn(source + strlen(own), "/")] == '\0')
        json_object_set(offsite, "continues", json_object_get(note, "cluster_id"));
}
