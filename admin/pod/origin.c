/* See origin.h. */
#include "admin/pod/origin.h"

#include <inttypes.h>
#include <sys/stat.h>
#include <unistd.h>
#include "admin/cli/output.h"
#include "admin/host/system.h"
#include "admin/json/offsite_draft.h"
#include "admin/offsite/access.h"
#include "lib/cli/moment.h"
#include "lib/offsite/status.h"
#include "lib/util/clock.h"
#include "lib/util/text/text.h"
#include "lib/util/xmalloc.h"

static char *path_of(const struct admin_settings *s)
{
    return xasprintf("%s.origin", admin_setting(s, "bootstrap-snapshot"));
}

struct origin {
    const char *location, *cluster_id;
};

/* Both texts are "" if there is no note. */
static struct origin read_origin(struct arena *pool, const struct admin_settings *s,
                                 const char *path)
{
    json_auto_t *json =
        *admin_setting(s, "bootstrap-snapshot") != '\0' ? json_load_file(path, 0, NULL) : NULL;

    return (struct origin){.location = decode_text(pool, json, "location"),
                           .cluster_id = decode_text(pool, json, "cluster_id")};
}

int origin_write(const struct admin_settings *s, const char *location, const char *cluster_id)
{
    json_auto_t *note = json_pack("{ss ss}", "location", location, "cluster_id", cluster_id);
    CLEANUP(freep) char *path = path_of(s), *text = json_dumps(note, JSON_COMPACT);

    return text != NULL ? admin_write_file(path, bytes_str(text), 0640) : 0;
}

int origin_write_revision(const struct admin_settings *s, int64_t revision)
{
    CLEANUP(freep) char *path = xasprintf("%s.revision", admin_setting(s, "bootstrap-snapshot"));
    CLEANUP(freep) char *text = xasprintf("%" PRId64, revision);

    return admin_write_file(path, bytes_str(text), 0640);
}

void origin_remove(const struct admin_settings *s)
{
    CLEANUP(freep) char *path = path_of(s);

    unlink(path);
}

/* A cluster that has outlived the fetch is never succeeded unasked. Otherwise a forgotten copy would
 * become the newest timeline during that cluster's next outage. */
static int check_stopped(const json_t *offsite, const char *id, int64_t fetched_ms)
{
    /* A listing is costly, so the sidecar's retries repeat it only when it can change the result. */
    static int64_t written_ms;
    const int64_t silent_ms = OFFSITE_SILENT_S * INT64_C(1000), now_ms = clock_unix_ns() / 1000000;
    CLEANUP(arena_fini) struct arena pool = ARENA_INIT;
    struct archive_listing list;

    if (written_ms <= fetched_ms && now_ms >= written_ms + silent_ms) {
        if (access_list(offsite, &pool, &list) < 0)
            return -1;
        written_ms = list.written_ms;
    }
    if (written_ms > fetched_ms)
        return admin_fail(
            "another cluster has written to %s since this one was restored from there. Choose another location, or if that cluster is gone for good, set the Helm value backup.continue to %s",
            draft_read(offsite).location, id);
    if (now_ms < written_ms + silent_ms)
        return admin_fail(
            "the cluster from which this one was restored may still run, so the backups wait until %s for its next write to %s. If it is gone for good, they begin at once when you set the Helm value backup.continue to %s",
            moment_format(written_ms + silent_ms).text, draft_read(offsite).location, id);
    return 0;
}

int origin_apply(const struct admin_settings *s, json_t *offsite)
{
    CLEANUP(freep) char *path = path_of(s);
    CLEANUP(arena_fini) struct arena pool = ARENA_INIT;
    struct origin note = read_origin(&pool, s, path);
    const char *source = note.location, *own = draft_read(offsite).location;
    struct stat st;

    if (*draft_read(offsite).continues != '\0' || *note.cluster_id == '\0' ||
        !starts_with(source, own) ||
        source[strlen(own) + strspn(source + strlen(own), "/")] != '\0' || stat(path, &st) < 0)
        return 0;
    if (check_stopped(offsite, note.cluster_id,
                      (int64_t)st.st_mtim.tv_sec * 1000 + st.st_mtim.tv_nsec / 1000000) < 0)
        return -1;
    draft_set(offsite, DRAFT_CONTINUES, json_string(note.cluster_id));
    return 1;
}
