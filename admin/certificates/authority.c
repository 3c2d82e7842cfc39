/* What the commands token, cert and ca share. */
#include "admin/certificates/authority.h"

#include <inttypes.h>
#include <stdio.h>
#include <time.h>
#include <unistd.h>
#include "admin/cli/duration.h"
#include "admin/membership/managed.h"
#include "admin/cli/output.h"
#include "admin/host/system.h"
#include "lib/cli/ctl_text.h"
#include "lib/util/xmalloc.h"

char *authority_dir(const struct ctl_args *args, bool needs_member)
{
    CLEANUP(managed_fini) struct managed m = {0};

    if (managed_open(&m, args) < 0)
        return NULL;
    if (!m.is_enrolled)
        admin_fail(
            "this host has no certificate of a cluster's own CA; the commands init, join and "
            "secure give it one");
    else if (m.host.is_removed)
        admin_fail("%s was removed from the cluster", m.host.name);
    else if (needs_member && !m.host.has_authority)
        admin_fail("this host is a %s without the CA key; run this command on a member",
                   trust_role_name(m.host.role));
    else
        return TAKE(m.trust_dir);
    return NULL;
}

int authority_ask(const struct ctl_args *args, bool needs_member, const char *operation,
                  json_t *request, json_t **ret)
{
    CLEANUP(arena_fini) struct arena pool = ARENA_INIT;
    json_auto_t *owned = request;
    CLEANUP(freep) char *dir = authority_dir(args, needs_member);

    if (dir == NULL ||
        cluster_request(dir, operation, TAKE(owned), cluster_timeout_ms(args), ret) < 0)
        return -1;
    if (trustd_reach_decode(&pool, *ret).lacks_majority)
        admin_warn(
            "this may be outdated: the member that gave it has no quorum, or no contact with a "
            "majority on the trust port");
    /* That of an overview describes the cluster, and no change. */
    if (strcmp(operation, "overview") != 0)
        cluster_warn_unreached(*ret, strcmp(operation, "remove") == 0);
    return 0;
}

int authority_read_duration(const char *what, const char *text, int64_t *ret_s)
{
    if (admin_parse_seconds(text, ret_s) < 0)
        return admin_fail_usage("%s must be a duration such as 30m, 24h or 90d", what);
    return 0;
}

struct time_text authority_date(int64_t time)
{
    struct time_text out = {""};
    struct tm tm;

    if (gmtime_r(&(time_t){time}, &tm) != NULL)
        strftime(out.text, sizeof(out.text), "%F %T UTC", &tm);
    return out;
}

struct time_text authority_duration(int64_t seconds)
{
    CLEANUP(freep) char *exact = ctl_text_duration(seconds * 1000000000);
    struct time_text out;

    if (seconds % 86400 == 0)
        snprintf(out.text, sizeof(out.text), "%" PRId64 "d", seconds / 86400);
    else
        snprintf(out.text, sizeof(out.text), "%s", exact);
    return out;
}
