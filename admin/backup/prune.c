/* See prune.h. conclave-archive decides what may go, and does so again after the confirmation. */
#include "admin/backup/prune.h"

#include <inttypes.h>
#include "admin/cli/output.h"
#include "admin/offsite/access.h"
#include "lib/cli/ctl_text.h"
#include "lib/util/text/json_fields.h"
#include "lib/util/xmalloc.h"

static int run_prune(const struct managed *m, const json_t *settings, const char *name,
                     bool deletes, json_t **ret)
{
    const char *words[] = {"prune",
                           field_text(settings, "location"),
                           "--timeline",
                           name,
                           "--admin-socket",
                           admin_socket(&m->settings),
                           deletes ? "--delete" : NULL,
                           NULL};
    CLEANUP(buf_fini) struct buf out = BUF_INIT, err = BUF_INIT;
    const struct admin_run run = {.out = &out, .err = &err, .as_service = *admin_path("") == '\0'};

    if (access_run_archive(settings, words, run) == 0 &&
        (*ret = json_loads((const char *)out.data, 0, NULL)) != NULL)
        return 0;
    return admin_fail("%s%s", err.len > 0 ? (const char *)err.data : "conclave-archive was killed",
                      deletes ? "" : ". Nothing was deleted");
}

static int confirm(const json_t *settings, const json_t *found, bool yes)
{
    CLEANUP(freep) char *size = ctl_text_size((uint64_t)field_number(found, "bytes"));

    return admin_confirm(
        yes,
        "Timeline %s will be deleted from %s for good.\n  restorable: %s\n  backups:    %" PRId64
        "\n  objects:    %" PRId64 ", %s%s",
        field_text(found, "timeline"), field_text(settings, "location"),
        field_is(found, "extent", "") ? "nothing" : field_text(found, "extent"),
        field_number(found, "backups"), field_number(found, "objects"), size,
        field_flag(found, "may_lose_ca")
            ? "\nIts CA is deleted too, and this cluster's backups may not have that one."
            : "");
}

int prune_timeline(const struct managed *m, const json_t *settings, const char *name, bool yes,
                   bool force)
{
    json_auto_t *found = NULL, *removed = NULL;

    if (settings == NULL)
        return admin_fail(
            "off-host backups are off; only a cluster that uploads to a location can prune it");
    if (run_prune(m, settings, name, false, &found) < 0)
        return -1;
    if (field_is(found, "timeline", ""))
        return admin_result(TAKE(found), "Timeline %s is already pruned.", name);
    name = field_text(found, "timeline");
    if (field_flag(found, "may_be_idle") && !force)
        return admin_fail(
            "timeline %s may be live: its cluster did not rehearse, as under release 0.3.0, and can be silent until its next backup. Nothing was deleted. If that cluster is gone, add --force",
            name);
    if (confirm(settings, found, yes) < 0 || run_prune(m, settings, name, true, &removed) < 0)
        return -1;
    return admin_result(TAKE(removed), "Timeline %s is pruned.", name);
}
