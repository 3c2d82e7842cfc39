/* See prune.h. conclave-archive decides what may go, and does so again after the confirmation. */
#include "admin/backup/prune.h"

#include <inttypes.h>
#include "admin/cli/output.h"
#include "admin/json/offsite_draft.h"
#include "admin/offsite/access.h"
#include "lib/cli/ctl_text.h"
#include "lib/util/xmalloc.h"

static int run_prune(const struct managed *m, const json_t *settings, const char *name,
                     bool deletes, struct arena *pool, struct archive_prune *ret)
{
    const char *words[] = {"prune",
                           draft_read(settings).location,
                           "--timeline",
                           name,
                           "--admin-socket",
                           admin_socket(&m->settings),
                           deletes ? "--delete" : NULL,
                           NULL};
    CLEANUP(buf_fini) struct buf out = BUF_INIT, err = BUF_INIT;
    const struct admin_run run = {.out = &out, .err = &err, .as_service = *admin_path("") == '\0'};
    json_auto_t *json = NULL;

    if (access_run_archive(settings, words, run) == 0 &&
        (json = json_loads((const char *)out.data, 0, NULL)) != NULL) {
        *ret = archive_prune_decode(pool, json);
        return 0;
    }
    return admin_fail("%s%s", err.len > 0 ? (const char *)err.data : "conclave-archive was killed",
                      deletes ? "" : ". Nothing was deleted");
}

static int confirm(const json_t *settings, const struct archive_prune *found, bool yes)
{
    CLEANUP(freep) char *size = ctl_text_size((uint64_t)found->bytes);

    return admin_confirm(
        yes,
        "Timeline %s will be deleted from %s for good.\n  restorable: %s\n  backups:    %" PRId64
        "\n  objects:    %" PRId64 ", %s%s",
        found->timeline, draft_read(settings).location,
        *found->extent == '\0' ? "nothing" : found->extent, found->backups, found->objects, size,
        found->may_lose_ca
            ? "\nIts CA is deleted too, and this cluster's backups may not have that one."
            : "");
}

int prune_timeline(const struct managed *m, const json_t *settings, const char *name, bool yes,
                   bool force)
{
    CLEANUP(arena_fini) struct arena pool = ARENA_INIT;
    struct archive_prune found = archive_prune_decode(&pool, NULL), removed = found;

    if (settings == NULL)
        return admin_fail(
            "off-host backups are off; only a cluster that uploads to a location can prune it");
    if (run_prune(m, settings, name, false, &pool, &found) < 0)
        return -1;
    admin_changed(false);
    if (*found.timeline == '\0')
        return admin_result(verbatim_encode(found.verbatim), "Timeline %s is already pruned.",
                            name);
    name = found.timeline;
    if (found.may_be_idle && !force)
        return admin_fail(
            "timeline %s may be live: its cluster did not rehearse, as under release 0.3.0, and can be silent until its next backup. Nothing was deleted. If that cluster is gone, add --force",
            name);
    if (confirm(settings, &found, yes) < 0 ||
        run_prune(m, settings, name, true, &pool, &removed) < 0)
        return -1;
    admin_changed(true);
    return admin_result(verbatim_encode(removed.verbatim), "Timeline %s is pruned.", name);
}
