/* See exposure.h. */
#include "admin/host/exposure.h"

#include <stdlib.h>
#include <sys/stat.h>
#include "admin/cli/output.h"
#include "admin/host/system.h"
#include "admin/json/offsite_draft.h"
#include "lib/offsite/profiles.h"
#include "lib/trust/files.h"
#include "lib/util/fs/same_file.h"
#include "lib/util/xmalloc.h"

#define UNIT_INSTANCES "conclave@*.service"
#define BACKUP_ENVIRONMENT "/etc/conclave/backup.env"

static bool means_to_hide(const char *unit)
{
    CLEANUP(freep) char *paths = admin_unit_property(unit, "InaccessiblePaths");

    return strstr(paths, ADMIN_TRUST_DIR) != NULL;
}

/* `unit` may be a pattern. */
static bool sees(const char *unit, const char *dir)
{
    CLEANUP(freep) char *pids = admin_unit_property(unit, "MainPID");

    for (char *rest = pids, *pid; (pid = strsep(&rest, "\n")) != NULL;) {
        CLEANUP(freep) char *path = xasprintf("/proc/%s/root%s", pid, dir);

        if (paths_are_same_file(dir, path))
            return true;
    }
    return false;
}

/* The name counts too, because a weak secret may be the same word as a region or a key ID. */
static bool is_secret(const struct assignment *a, const json_t *settings)
{
    const char *login = draft_read(settings).proxy_credentials;

    if (*a->value == '\0')
        return false;
    if (strcasestr(a->name, "secret") != NULL)
        return strcmp(draft_read(settings).secret_access_key, a->value) == 0;
    if (strcasestr(a->name, "token") != NULL)
        return strcmp(draft_read(settings).session_token, a->value) == 0;
    return strchr(login, ':') != NULL && strstr(a->value, login) != NULL;
}

static bool has_secret(const char *path, const json_t *settings)
{
    CLEANUP(buf_fini_secret) struct buf file = BUF_INIT;
    CLEANUP(assignments_fini) struct assignments lines = {0};
    struct io_error e;
    struct stat st;

    if (stat(path, &st) < 0 || !S_ISREG(st.st_mode) || profiles_read_file(path, &file, &e) < 0)
        return false;
    assignments_parse(buf_bytes(&file), &lines);
    for (size_t i = 0; i < lines.count; i++)
        if (is_secret(&lines.list[i], settings))
            return true;
    return false;
}

/* The units hide /home and /tmp, so a file's mode does not decide alone. */
static int check_copies(struct bytes files, const json_t *settings)
{
    const char *shared = getenv("AWS_SHARED_CREDENTIALS_FILE");
    CLEANUP(buf_fini) struct buf paths = BUF_INIT;

    buf_append_bytes(&paths, files);
    buf_appendf(&paths, "%s\n%s%c", shared != NULL ? shared : "", admin_path(BACKUP_ENVIRONMENT),
                '\0');
    for (char *rest = (char *)paths.data, *path; (path = strsep(&rest, "\n")) != NULL;) {
        CLEANUP(freep) char *real = realpath(strcmp(path, "-") == 0 ? "/dev/stdin" : path, NULL);
        const char *argv[] = {"test", "-r", real, NULL};

        if (real != NULL && has_secret(real, settings) &&
            (sees(UNIT_MEMBER, real) || sees(UNIT_INSTANCES, real)) &&
            admin_run(&(struct admin_run){.argv = argv, .as_service = true}) == 0)
            return admin_fail(
                "the member can read the bucket's credentials in %s. Nothing was changed. Give that file to root with mode 0600, and repeat this command",
                real);
    }
    return 0;
}

int exposure_check(const char *trust_dir, struct bytes files, const json_t *settings)
{
    static const char *const units[] = {UNIT_MEMBER, UNIT_INSTANCES, UNIT_BACKUP};
    CLEANUP(freep) char *dir = xasprintf("%s/authority", trust_dir);
    struct trust_error e;

    if (trust_dir_make(trust_dir, &e) < 0)
        return admin_fail("%s", e.text);
    /* The proxy has a user of its own, whom the directory's mode keeps out. */
    for (size_t i = 0; i < ARRAY_LEN(units); i++) {
        if (!sees(units[i], dir))
            continue;
        if (means_to_hide(units[i]))
            return admin_fail(
                "%s started before %s existed, so it could read the bucket's credentials there. Nothing was changed. Restart that unit, and repeat this command",
                units[i], dir);
        admin_warn("%s can read the bucket's credentials; add InaccessiblePaths=%s to that unit",
                   units[i], dir);
    }
    return check_copies(files, settings);
}

int exposure_check_instances(void)
{
    if (means_to_hide(UNIT_INSTANCES) && sees(UNIT_INSTANCES, admin_path(ADMIN_TRUST_DIR)))
        return admin_fail(
            "the running units " UNIT_INSTANCES
            " could read the new cluster's secrets; stop them until this host has joined");
    return 0;
}
