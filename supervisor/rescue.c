/* See rescue.h. */
#include "supervisor/rescue.h"

#include <errno.h>
#include <inttypes.h>
#include <unistd.h>
#include "lib/datadir/identity_record.h"
#include "lib/datadir/names.h"
#include "lib/log/log.h"
#include "lib/settings/settings.h"
#include "lib/util/atomic_file.h"
#include "lib/util/small_file.h"
#include "lib/util/xmalloc.h"

#define FORCE "force-new-cluster"

static bool is_forced;

static char *path_of(const struct settings *s, const char *name)
{
    return xasprintf("%s/%s", settings_text(s, "data-dir"), name);
}

/* Returns 1 if the request is due, 0 if it is spent, or a negative errno. */
static int arm(const char *member_dir, const char *path, struct bytes request)
{
    CLEANUP(freep) char *binding = NULL;
    struct identity_record record;
    int r = identity_record_read(member_dir, &record);

    if (r < 0)
        return r;
    binding = xasprintf("member=%" PRIx64 "\nincarnation=%" PRIx64 "\n", record.member_id,
                        record.incarnation);
    if (record.force == FORCE_PENDING ||
        (request.len > 0 && !bytes_eq(request, bytes_str(binding))))
        return 0;
    if (request.len == 0 && (r = atomic_file_write(path, bytes_str(binding), 0600, true)) < 0)
        return r;
    /* After an earlier rescue, raftd would want one start without the setting. */
    if (record.force == FORCE_SPENT) {
        record.force = FORCE_ARMED;
        r = identity_record_write(member_dir, &record, true);
    }
    return r < 0 ? r : 1;
}

static void drop(const char *path)
{
    if (unlink(path) < 0 && errno != ENOENT)
        log_warn("cannot remove %s: %s", path, strerror(errno));
}

void rescue_begin(struct settings *s)
{
    CLEANUP(freep) char *path = path_of(s, DATA_RESCUE), *member_dir = path_of(s, DATA_MEMBER);
    CLEANUP(buf_fini) struct buf request = BUF_INIT;
    int r;

    if (settings_are_proxy(s) || (r = small_file_read(path, &request)) == -ENOENT)
        return;
    if (r == 0)
        r = arm(member_dir, path, buf_bytes(&request));
    is_forced = r > 0;
    if (is_forced) {
        log_warn("a rescue was requested, so this start has " FORCE);
        settings_override(s, FORCE, "true");
        return;
    }
    if (r < 0)
        log_error("the requested rescue is dropped, because %s or " DATA_MEMBER "/" DATA_IDENTITY
                  " cannot be used: %s",
                  path, strerror(-r));
    drop(path);
}

void rescue_end(struct settings *s)
{
    CLEANUP(freep) char *path = path_of(s, DATA_RESCUE);

    if (!is_forced)
        return;
    is_forced = false;
    settings_override(s, FORCE, "false");
    drop(path);
}
