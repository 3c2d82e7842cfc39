/* See rescue.h. */
#include "supervisor/rescue.h"

#include <errno.h>
#include <unistd.h>
#include "lib/datadir/names.h"
#include "lib/datadir/rescue_request.h"
#include "lib/log/log.h"
#include "lib/settings/settings.h"
#include "lib/util/xmalloc.h"

#define FORCE "force-new-cluster"

static bool is_forced;

static char *path_of(const struct settings *s, const char *name)
{
    return xasprintf("%s/%s", settings_text(s, "data-dir"), name);
}

/* Returns 1 if the request is due, 0 if it is spent or has expired, or a negative errno. */
static int arm(const char *member_dir, const struct rescue_request *request)
{
    struct identity_record record;
    int r = identity_record_read(member_dir, &record);

    if (r < 0)
        return r;
    if (rescue_request_is_spent(request, &record))
        return 0;
    if (rescue_request_has_expired(request)) {
        log_error("the requested rescue has expired and is dropped, because the other members may "
                  "have a quorum by now. If they have none, request it again");
        return 0;
    }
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
    struct rescue_request request;
    int r;

    if (settings_are_proxy(s) ||
        (r = rescue_request_read(settings_text(s, "data-dir"), &request)) == -ENOENT)
        return;
    if (r == 0)
        r = arm(member_dir, &request);
    if (r > 0 && (r = rescue_mark_write(settings_text(s, "data-dir"))) == 0)
        r = 1;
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
