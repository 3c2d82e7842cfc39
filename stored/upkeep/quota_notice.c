/* Reports changes only, so that neither a full store nor one that oscillates floods the log. */
#include "stored/upkeep/quota_notice.h"

#include <inttypes.h>

#include "lib/log/log.h"
#include "lib/proto/freeze.h"
#include "stored/kv/apply/store_alarms.h"
#include "stored/upkeep/quota_policy.h"

enum {
    HIGH_PERCENT = 80,
    NORMAL_PERCENT = 70,
    QUIET_MS = 60000,
    REMINDER_MS = 3600000,
};

enum quota_news quota_notice_usage(struct quota_notice *n, const struct quota_usage *usage,
                                   uint64_t now_ms)
{
    if (n->is_high && !quota_exceeds_percent(usage, NORMAL_PERCENT)) {
        n->is_high = false;
        log_info("the keyspace is back below %d%% of its quota", NORMAL_PERCENT);
        return QUOTA_NEWS_NORMAL;
    }
    if (!quota_exceeds_percent(usage, HIGH_PERCENT) ||
        now_ms < n->quiet_until_ms + (n->is_high ? REMINDER_MS - QUIET_MS : 0))
        return QUOTA_NEWS_NONE;
    n->is_high = true;
    n->quiet_until_ms = now_ms + QUIET_MS;
    log_warn("the keyspace uses over %d%% of its quota: %" PRIu64 " of %" PRIu64
             " bytes, of which %" PRIu64 " are history; %s, or raise quota-backend-bytes",
             HIGH_PERCENT, usage->used, usage->quota, usage->used - usage->live,
             usage->live > usage->used / 2 ? "delete keys and compact" : "compact the history");
    return QUOTA_NEWS_HIGH;
}

const char *quota_notice_alarms(struct quota_notice *n, const struct store_alarms *alarms)
{
    bool nospace = store_alarms_is_active(alarms, STORE_ALARM_NOSPACE);
    bool corrupt = store_alarms_is_active(alarms, STORE_ALARM_CORRUPT);
    bool frozen = store_alarms_is_active(alarms, FREEZE_FROZEN);

    if (nospace == n->has_nospace && corrupt == n->has_corrupt && frozen == n->is_frozen)
        return NULL;
    if (frozen != n->is_frozen)
        log_warn("%s",
                 frozen
                     ? "refusing writes: the cluster is returning to etcd; `conclave adopt --undo` "
                       "continues that, and `conclave adopt` cancels it"
                     : "accepting writes again: the return to etcd was interrupted");
    n->is_frozen = frozen;
    n->has_nospace = nospace;
    n->has_corrupt = corrupt;
    if (frozen)
        return "frozen for the return to etcd";
    if (corrupt)
        return nospace ? "alarm CORRUPT, alarm NOSPACE" : "alarm CORRUPT";
    return nospace ? "alarm NOSPACE" : "";
}
