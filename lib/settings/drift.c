/* See drift.h. */
#include "lib/settings/drift.h"

#include <errno.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>
#include "lib/log/log.h"
#include "lib/util/cluster/advice.h"
#include "lib/util/fs/atomic_file.h"
#include "lib/datadir/member_files.h"
#include "lib/util/fs/same_file.h"
#include "lib/util/xmalloc.h"
#include "lib/settings/settings.h"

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

static char *refuse_bootstrap(const struct settings *s)
{
    const char *data_dir = settings_text(s, "data-dir");
    CLEANUP(freep) char *before = NULL, *command = NULL, *dir = NULL;

    if (!is_checked(s) || s->state_dir == NULL || datadir_has_data(data_dir, ""))
        return NULL;
    before = finding_read(s->state_dir, DATA_ELSEWHERE);
    dir = advice_path(s->state_dir);
    if (before != NULL)
        command = xasprintf("mv %s/" DATA_ELSEWHERE " %s/" DATA_ELSEWHERE ".old", dir, dir);
    else if (datadir_has_data(s->state_dir, ""))
        command = advice_set_aside(s->state_dir, "");
    else
        return NULL;
    return xasprintf("this host's member had its data in %s, and %s has none: mount the disk, "
                     "correct data-dir, or move the data there. To start an empty cluster "
                     "instead, run `%s`",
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
    CLEANUP(freep) char *path = NULL, *before = NULL;
    int r;

    if (!is_checked(s) || s->state_dir == NULL || !datadir_has_data(data_dir, ""))
        return;
    before = finding_read(s->state_dir, DATA_ELSEWHERE);
    /* A copy is how data moves to another disk, so this is no reason to refuse. */
    if (before != NULL && datadir_has_data(before, "") && !paths_are_same_file(before, data_dir))
        log_warn("this member last ran on %s, which still has data; the data in %s may be older",
                 before, data_dir);
    if (paths_are_same_file(s->state_dir, data_dir)) {
        finding_remove(s->state_dir, DATA_ELSEWHERE);
        return;
    }
    if (before != NULL && strcmp(before, data_dir) == 0)
        return;
    path = xasprintf("%s/" DATA_ELSEWHERE, s->state_dir);
    r = atomic_file_write(path, bytes_str(data_dir), 0600, true);
    if (r < 0)
        log_warn("cannot write %s: %s", path, strerror(-r));
}
