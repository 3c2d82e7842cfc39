/* See revocations.h. */
#include "admin/recovery/revocations.h"

#include <stdlib.h>
#include "admin/cli/output.h"
#include "admin/membership/managed.h"
#include "lib/datadir/names.h"
#include "lib/trust/files.h"
#include "lib/trust/host.h"
#include "lib/trust/registry.h"
#include "lib/survey/pool.h"
#include "lib/util/buf.h"
#include "lib/util/net/url.h"
#include "lib/util/xmalloc.h"

char *revocations_recall(const struct managed *m, const char *expel)
{
    json_auto_t *registry = trust_file_read_json(m->trust_dir, TRUST_REGISTRY_FILE, NULL);
    json_auto_t *noted = trust_file_read_json(m->trust_dir, TRUST_EXPELLED_FILE, NULL);
    struct buf list = BUF_INIT;
    const char *id;
    json_t *name;

    buf_appendf(&list, "%s", expel);
    json_object_foreach(noted, id, name) {
        const json_t *host = registry_get(registry, "hosts", id);

        if (!registry_is_live(host))
            continue;
        admin_warn("an interrupted command has named %s in --expel, so this one revokes it.",
                   field_text(host, "name"));
        buf_appendf(&list, ",%s", field_text(host, "name"));
    }
    buf_append_u8(&list, '\0');
    return (char *)list.data;
}

/* By key, so that a later host with the same name is spared. Members are revoked in any case. */
static int note_expelled(const struct managed *m, const char *expel)
{
    json_auto_t *registry = trust_file_read_json(m->trust_dir, TRUST_REGISTRY_FILE, NULL);
    json_auto_t *noted = json_object();
    CLEANUP(url_list_fini) struct url_list names = {0};
    CLEANUP(closep) int lock = -1;
    struct trust_error e;
    const char *id;
    json_t *host;

    url_list_split(bytes_str(expel), &names);
    json_object_foreach(registry_table(registry, "hosts"), id, host) {
        FOR_EACH(name, names.items, names.count)
            if (field_is(host, "name", *name) && registry_is_live(host) &&
                strcmp(registry_present_role(host), "standby") == 0)
                json_object_set_new(noted, id, json_string(*name));
    }
    if (json_object_size(noted) > 0 &&
        ((lock = trust_dir_lock(m->trust_dir, &e)) < 0 ||
         trust_file_write_json(m->trust_dir, TRUST_EXPELLED_FILE, noted, &e) < 0))
        return admin_fail("cannot note the hosts in --expel: %s", e.text);
    return 0;
}

int revocations_save(const struct managed *m, const char *expel)
{
    CLEANUP(freep) char *dir = xasprintf("%s/" DATA_MEMBER, m->data_dir);
    struct trust_error e;

    if (managed_check_revoked(m) < 0)
        return -1;
    if (m->is_enrolled && trust_add_revoked(m->trust_dir, dir, DATA_REVOKED, &e) < 0)
        return admin_fail("cannot save the member's revoked keys: %s", e.text);
    return note_expelled(m, expel);
}

/* A resumed rescue skips revocations_save, and may have named further hosts. */
int revocations_apply(struct managed *m, const char *expel, json_t *result)
{
    struct trust_error e;

    if (note_expelled(m, expel) < 0 || managed_take_over(m, expel, result) < 0)
        return -1;
    if (trust_file_remove(m->trust_dir, TRUST_EXPELLED_FILE, &e) < 0)
        return admin_fail("%s", e.text);
    return 0;
}
