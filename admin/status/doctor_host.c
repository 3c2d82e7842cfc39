/* See doctor_host.h. */
#include "admin/status/doctor_host.h"

#include <stdlib.h>
#include <string.h>
#include "admin/adopt/record.h"
#include "admin/status/status_survey.h"
#include "admin/host/system.h"
#include "lib/conf/settings_table.h"
#include "lib/util/xmalloc.h"

static bool is_on(const struct admin_settings *s, const char *name)
{
    return strcmp(admin_setting(s, name), "true") == 0;
}

static bool starts_with(const char *text, const char *start)
{
    return strncmp(text, start, strlen(start)) == 0;
}

/* ---- the unit's sandbox ---- */

/* Whether `list`, as `systemctl show` prints it, has `path` or a directory above it. */
static bool covers(const char *list, const char *path)
{
    CLEANUP(freep) char *dir = xstrdup(path);

    for (char *end = dir + strlen(dir); end != NULL && end != dir; end = strrchr(dir, '/')) {
        *end = '\0';
        for (const char *at = list; (at = strstr(at, dir)) != NULL; at++) {
            const char *after = at + strlen(dir);

            if ((at == list || strchr(" \n\":+-", at[-1]) != NULL) &&
                strchr(" \n\":", after[*after == '/']) != NULL)
                return true;
        }
    }
    return false;
}

static bool is_writable_in_unit(const char *dir)
{
    static const char always[] = ADMIN_STATE_DIR " " ADMIN_RUNTIME_DIR " /tmp /var/tmp /dev/shm";
    static const char state_base[] = "/var/lib/";
    CLEANUP(freep) char *protection = NULL, *paths = NULL, *state = NULL;

    if (covers(always, dir))
        return true;
    protection = admin_unit_property(UNIT_MEMBER, "ProtectSystem");
    if (!starts_with(protection, "strict"))
        return true;
    paths = admin_unit_property(UNIT_MEMBER, "ReadWritePaths,BindPaths");
    state = admin_unit_property(UNIT_MEMBER, "StateDirectory");
    return covers(paths, dir) ||
           (starts_with(dir, state_base) && covers(state, dir + strlen(state_base)));
}

static void check_directory(const struct admin_settings *s, const char *name, json_t *found)
{
    const char *dir = admin_setting(s, name);
    CLEANUP(freep) char *target = realpath(dir, NULL);

    if (*dir != '\0' && !is_writable_in_unit(dir) &&
        (target == NULL || !is_writable_in_unit(target)))
        json_array_append_new(found, json_sprintf("%s %s is read-only for " UNIT_MEMBER
                                                  ", which needs ReadWritePaths= for it",
                                                  name, dir));
}

json_t *doctor_check_file(const struct admin_settings *s)
{
    json_t *found = json_array();

    if (is_on(s, "force-new-cluster"))
        json_array_append_new(
            found, json_string("force-new-cluster is still set; it is meant for one "
                               "start. If `conclave rescue` was interrupted, run it again"));
    if (s->is_member) {
        check_directory(s, "data-dir", found);
        check_directory(s, "wal-dir", found);
    }
    return found;
}

/* ---- the running member ---- */

/* The bootstrap settings mean nothing to a member that runs, and `init` and `join` change them. */
static bool needs_restart(const struct setting_def *d)
{
    return !d->reloadable && d->alias_of == NULL && !starts_with(d->name, "initial-cluster") &&
           strcmp(d->name, "cluster-members") != 0 && strcmp(d->name, "config-file") != 0;
}

json_t *doctor_check_restart(const struct admin_settings *s)
{
    CLEANUP(admin_settings_fini) struct admin_settings started = {0};
    CLEANUP(buf_fini) struct buf names = BUF_INIT;

    if (!admin_settings_at_start(&started))
        return json_array();
    for (size_t i = 0; i < setting_count; i++) {
        const char *name = setting_defs[i].name;

        if (needs_restart(&setting_defs[i]) &&
            strcmp(admin_setting(s, name), admin_setting(&started, name)) != 0)
            buf_appendf(&names, "%s%s", names.len > 0 ? ", " : "", name);
    }
    if (names.len == 0)
        return json_array();
    return json_pack("[o]", json_sprintf("changed since this host's member started: %.*s",
                                         (int)names.len, (const char *)names.data));
}

/* ---- commands ---- */

json_t *doctor_check_unfinished(const struct admin_settings *s)
{
    const char *adoption = adoption_unfinished();
    json_t *found = json_array();

    if (adoption != NULL)
        json_array_append_new(found, json_string(adoption));
    if (is_on(s, "cluster-securing"))
        json_array_append_new(found, json_string("`conclave secure` is not finished, so this host "
                                                 "does not require certificates yet"));
    return found;
}
