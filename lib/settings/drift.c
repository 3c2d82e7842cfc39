/* See drift.h. */
#include "lib/settings/drift.h"

#include <errno.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>
#include "lib/log/log.h"
#include "lib/util/fs/atomic_file.h"
#include "lib/datadir/member_files.h"
#include "lib/util/fs/same_file.h"
#include "lib/util/xmalloc.h"
#include "lib/settings/settings.h"

#define HOST_RECORDS "conclave_bootstrap"

/* The commands that manage a host change its URLs and directories on purpose. */
static bool is_checked(const struct settings *s)
{
    return *settings_text(s, "cluster-members") != '\0' &&
           *settings_text(s, "cluster-trust-dir") == '\0' && !settings_bool(s, "local-proxy");
}

static int check_peer_url(const struct settings *s, struct settings_error *ret_error)
{
    static const char name[] = "initial-advertise-peer-urls";
    CLEANUP(freep) char *dir = xasprintf("%s/" DATA_MEMBER, settings_text(s, "data-dir"));
    CLEANUP(url_fini) struct url listed = {0}, wanted = {0};
    CLEANUP(freep) char *why = NULL;
    struct member_self member;
    bool starts_tls;

    if (!is_checked(s) || s->values[settings_find(name)].source != SOURCE_CLUSTER ||
        settings_bool(s, "force-new-cluster") || member_self_read(dir, &member) < 0 ||
        !member.has_peers || url_parse(bytes_str(member.peer_url), &listed, &why) < 0 ||
        url_parse(bytes_str(settings_text(s, name)), &wanted, &why) < 0 ||
        (strcmp(listed.scheme, wanted.scheme) == 0 && strcmp(listed.port, wanted.port) == 0))
        return 0;
    starts_tls = strcmp(listed.scheme, "http") == 0 && strcmp(wanted.scheme, "https") == 0;
    return settings_error_at(
        s, "cluster-members", ret_error,
        "the other members reach this one at %s, but encrypt, peer-port or a peer certificate now "
        "make it %s, which would cut it off: undo that change.%s If the member list has the new "
        "URL already, confirm it with \"%s: %s\"",
        listed.text, wanted.text,
        starts_tls ? " To encrypt a running cluster, see \"conclave secure --help\"." : "", name,
        wanted.text);
}

/* The units have a directory for the records beside their state directories, which may be the very
 * disks that are missing. Returns NULL (or free()) if this host has none. */
static char *host_record(const char *state_dir)
{
    const char *name = state_dir != NULL ? strrchr(state_dir, '/') : NULL;
    CLEANUP(freep) char *dir = NULL;

    if (name == NULL)
        return NULL;
    dir = xasprintf("%.*s/" HOST_RECORDS, (int)(name - state_dir), state_dir);
    return access(dir, F_OK) == 0 ? xasprintf("%s%s", dir, name) : NULL;
}

/* The file that names the data directory of this host's member, or NULL (free()). Managed hosts and
 * automatic membership have rules of their own for a bootstrap. */
static char *record_path(const struct settings *s)
{
    CLEANUP(freep) char *of_host = host_record(s->state_dir);

    if (s->state_dir == NULL || *settings_text(s, "cluster-trust-dir") != '\0' ||
        settings_bool(s, "local-proxy"))
        return NULL;
    if (is_checked(s) && (of_host == NULL || datadir_has(s->state_dir, DATA_ELSEWHERE)))
        return xasprintf("%s/" DATA_ELSEWHERE, s->state_dir);
    return settings_bool(s, "auto-membership") ? NULL : TAKE(of_host);
}

static char *read_record(const char *path)
{
    const char *name = strrchr(path, '/');
    CLEANUP(freep) char *dir = xstrndup(path, (size_t)(name - path));

    return finding_read(dir, name + 1);
}

bool drift_records_bootstrap(const struct settings *s)
{
    CLEANUP(freep) char *path = record_path(s), *of_host = host_record(s->state_dir);

    return path != NULL && of_host != NULL;
}

static char *refuse_bootstrap(const struct settings *s)
{
    const char *data_dir = settings_text(s, "data-dir");
    CLEANUP(freep) char *path = record_path(s), *before = NULL, *command = NULL;

    if (path == NULL || settings_are_proxy(s) || datadir_has_data(data_dir, ""))
        return NULL;
    before = read_record(path);
    if (before == NULL && !datadir_has_data(s->state_dir, ""))
        return NULL;
    command = advice_set_aside(s->state_dir, "");
    return xasprintf(
        "this host's member had its data in %s, and %s has none: mount the disk, "
        "correct data-dir, move the data there, or restore a backup. To start an empty "
        "cluster instead, run `%s --new-cluster`",
        before != NULL ? before : s->state_dir, data_dir, command);
}

int drift_check(struct settings *s, bool is_dry_run, struct settings_error *ret_error)
{
    if (check_peer_url(s, ret_error) < 0)
        return -EINVAL;
    if (strcmp(settings_text(s, "initial-cluster-state"), "new") == 0 &&
        !settings_bool(s, "standby"))
        s->bootstrap_refusal = refuse_bootstrap(s);
    if (is_dry_run && s->bootstrap_refusal != NULL)
        return settings_error_at(s, "cluster-members", ret_error, "%s", s->bootstrap_refusal);
    return 0;
}

void drift_note_data_dir(const struct settings *s)
{
    const char *data_dir = settings_text(s, "data-dir");
    CLEANUP(freep) char *path = record_path(s), *before = NULL;
    int r;

    if (path == NULL || !datadir_has_data(data_dir, ""))
        return;
    before = read_record(path);
    /* A copy is how data moves to another disk, so this is no reason to refuse. */
    if (before != NULL && datadir_has_data(before, "") && !paths_are_same_file(before, data_dir))
        log_warn("this member last ran on %s, which still has data; the data in %s may be older",
                 before, data_dir);
    if (paths_are_same_file(s->state_dir,
                            data_dir)) { /* A record in there would go with the data. */
        finding_remove(s->state_dir, DATA_ELSEWHERE);
        free(TAKE(path));
        if (drift_records_bootstrap(s))
            path = host_record(s->state_dir);
    } else if (before != NULL && strcmp(before, data_dir) == 0) {
        return;
    }
    if (path == NULL)
        return;
    r = atomic_file_write(path, bytes_str(data_dir), 0600, true);
    if (r < 0)
        log_warn("cannot write %s: %s", path, strerror(-r));
}

void drift_forget_data_dir(const char *state_dir)
{
    CLEANUP(freep) char *of_host = host_record(state_dir);

    finding_remove(state_dir, DATA_ELSEWHERE);
    if (of_host != NULL)
        unlink(of_host);
}
