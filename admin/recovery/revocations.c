/* See revocations.h. */
#include "admin/recovery/revocations.h"

#include <stdlib.h>
#include "admin/cli/output.h"
#include "admin/json/decode.h"
#include "admin/membership/managed.h"
#include "lib/datadir/names.h"
#include "lib/trust/files.h"
#include "lib/trust/host.h"
#include "lib/trust/records.h"
#include "lib/trust/registry.h"
#include "lib/survey/pool.h"
#include "lib/util/buf.h"
#include "lib/util/net/url.h"
#include "lib/util/xmalloc.h"

char *revocations_recall(const struct managed *m, const char *expel)
{
    json_auto_t *registry = trust_file_read_json(m->trust_dir, TRUST_REGISTRY_FILE, NULL);
    json_auto_t *file = trust_file_read_json(m->trust_dir, TRUST_EXPELLED_FILE, NULL);
    CLEANUP(arena_fini) struct arena pool = ARENA_INIT;
    struct pairs noted = decode_pairs(&pool, file); /* key IDs and names */
    struct buf list = BUF_INIT;

    buf_appendf(&list, "%s", expel);
    FOR_EACH(entry, noted.items, noted.count) {
        struct host_record host = registry_host(registry, entry->key);

        if (!host.is_live)
            continue;
        admin_warn("an interrupted command has named %s in --expel, so this one revokes it.",
                   host.name);
        buf_appendf(&list, ",%s", host.name);
    }
    buf_append_u8(&list, '\0');
    return (char *)list.data;
}

/* By key, so that a later host with the same name is not revoked. Members are revoked in any case. */
static int note_expelled(const struct managed *m, const char *expel)
{
    json_auto_t *registry = trust_file_read_json(m->trust_dir, TRUST_REGISTRY_FILE, NULL);
    json_auto_t *file = NULL;
    CLEANUP(arena_fini) struct arena pool = ARENA_INIT;
    struct pairs noted = {0};
    CLEANUP(url_list_fini) struct url_list names = {0};
    CLEANUP(closep) int lock = -1;
    struct trust_error e;

    url_list_split(bytes_str(expel), &names);
    FOR_EACH_HOST(host, registry) {
        FOR_EACH(name, names.items, names.count)
            if (strcmp(host.name, *name) == 0 && host.is_live &&
                strcmp(host.present_role_name, "standby") == 0)
                pairs_put(&pool, &noted, host.id, *name);
    }
    file = pairs_encode(&noted);
    if (noted.count > 0 && ((lock = trust_dir_lock(m->trust_dir, &e)) < 0 ||
                            trust_file_write_json(m->trust_dir, TRUST_EXPELLED_FILE, file, &e) < 0))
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
