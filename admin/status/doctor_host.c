/* Compares this host's file with its unit, its running member and the commands that are in progress. */
#include "admin/status/doctor.h"

#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include "admin/adopt/record.h"
#include "admin/adopt/return_describe.h"
#include "admin/host/service_access.h"
#include "admin/host/system.h"
#include "lib/conf/settings_table.h"
#include "lib/util/fs/small_file.h"
#include "lib/util/text/text.h"
#include "lib/util/xmalloc.h"

/* ---- the unit's sandbox ---- */

static void check_directory(struct checkup *d, const char *name)
{
    const char *dir = admin_setting(&d->host->settings, name);

    if (*dir != '\0' && !sandbox_allows_writes(dir))
        checkup_add(d, GRADE_WARNING, 0,
                    "%s %s is read-only for " UNIT_MEMBER ", which needs ReadWritePaths= for it",
                    name, dir);
}

/* ---- an adoption's copies ---- */

static bool is_in_use(const struct admin_settings *s, const char *path)
{
    FOR_EACH(setting, s->values.items, s->values.count)
        if (strstr(setting->value, path) != NULL)
            return true;
    return false;
}

/* A copy that is the newer file was renewed in its place. */
static bool is_outdated(const char *copy, const char *original)
{
    CLEANUP(buf_fini) struct buf ours = BUF_INIT;
    CLEANUP(buf_fini) struct buf theirs = BUF_INIT;
    struct stat of_copy, of_original;

    return stat(copy, &of_copy) == 0 && stat(original, &of_original) == 0 &&
           of_original.st_mtime >= of_copy.st_mtime && small_file_read(copy, &ours) >= 0 &&
           small_file_read(original, &theirs) >= 0 &&
           !bytes_eq(buf_bytes(&ours), buf_bytes(&theirs));
}

static void check_copies(struct checkup *d)
{
    CLEANUP(adoption_fini) struct adoption a = {0};

    if (!adoption_peek(&a))
        return;
    FOR_EACH(file, a.copies.items, a.copies.count)
        if (is_in_use(&d->host->settings, file->value) && is_outdated(file->value, file->key))
            checkup_add(d, GRADE_WARNING, 0,
                        "%s has changed, but Conclave reads its older copy %s: overwrite the copy, "
                        "and let renewals write there",
                        file->key, file->value);
}

/* ---- the file ---- */

void check_file(struct checkup *d)
{
    const struct admin_settings *s = &d->host->settings;

    if (admin_setting_is_on(s, "force-new-cluster"))
        checkup_add(d, GRADE_WARNING, 0,
                    "force-new-cluster is still set; it is meant for one "
                    "start. If `conclave rescue` was interrupted, run it again");
    if (s->is_member) {
        check_directory(d, "data-dir");
        check_directory(d, "wal-dir");
    }
    check_copies(d);
}

/* ---- the running member ---- */

/* The bootstrap settings mean nothing to a member that runs, and `init` and `join` change them. */
static bool needs_restart(const struct setting_def *d)
{
    return !d->reloadable && d->alias_of == NULL && !starts_with(d->name, "initial-cluster") &&
           strcmp(d->name, "cluster-members") != 0 && strcmp(d->name, "config-file") != 0;
}

void check_restart(struct checkup *d)
{
    const struct admin_settings *s = &d->host->settings;
    CLEANUP(admin_settings_fini) struct admin_settings started = {0};
    CLEANUP(buf_fini) struct buf names = BUF_INIT;

    if (!admin_settings_at_start(&started))
        return;
    for (size_t i = 0; i < setting_count; i++) {
        const char *name = setting_defs[i].name;

        if (needs_restart(&setting_defs[i]) &&
            strcmp(admin_setting(s, name), admin_setting(&started, name)) != 0)
            buf_appendf(&names, "%s%s", names.len > 0 ? ", " : "", name);
    }
    if (names.len > 0)
        checkup_add(d, GRADE_WARNING, 0, "changed since this host's member started: %.*s",
                    (int)names.len, (const char *)names.data);
}

/* ---- commands ---- */

void check_unfinished(struct checkup *d)
{
    const struct admin_settings *s = &d->host->settings;
    CLEANUP(adoption_fini) struct adoption a = {0};
    CLEANUP(freep) char *adoption =
        adoption_peek(&a) ? return_describe_next(&a, admin_socket(s)) : NULL;

    if (d->finding_count > 0 && strcmp(d->findings[0].check, "way-back") == 0)
        return; /* That finding says what to do. */
    if (adoption != NULL)
        checkup_add(d, GRADE_WARNING, 0, "%s", adoption);
    if (admin_setting_is_on(s, "cluster-securing"))
        checkup_add(d, GRADE_WARNING, 0,
                    "`conclave secure` is not finished, so this host "
                    "does not require certificates yet");
}
