/* See etcd_first_write.h. */
#include "restore/etcd_first_write.h"

#include <errno.h>
#include <inttypes.h>

#include "lib/etcd/fields.h"
#include "lib/etcd/rpc.pb-c.h"
#include "lib/util/containers/hmap.h"
#include "lib/util/macros.h"
#include "lib/util/xmalloc.h"
#include "lib/wire/pb.h"
#include "restore/etcd_entry.h"
#include "restore/etcd_log.h"
#include "restore/etcd_rules.h"
#include "stored/lease_table/lease_table.h"

static struct bytes request_of(const struct etcd_entry *e, uint32_t field)
{
    return etcd_entry_may_change_v3(e) ? pb_find_bytes(e->data, field) : BYTES_EMPTY;
}

static bool ends_alarm(const struct etcd_entry *e)
{
    return pb_find_u64(request_of(e, PB_RAFT_REQUEST__ALARM), PB_ALARM_REQUEST__ACTION) ==
           ETCDSERVERPB__ALARM_REQUEST__ALARM_ACTION__DEACTIVATE;
}

/* Whether the log shows that the alarm which `end` ends was not active at `e`. */
static bool is_ended_before(const struct etcd_log *log, const struct etcd_entry *e,
                            const struct etcd_entry *end)
{
    struct bytes alarm = request_of(end, PB_RAFT_REQUEST__ALARM);

    while (e != log->entries) {
        struct bytes other = request_of(--e, PB_RAFT_REQUEST__ALARM);

        if (other.len > 0 &&
            pb_find_u64(other, PB_ALARM_REQUEST__MEMBER_ID) ==
                pb_find_u64(alarm, PB_ALARM_REQUEST__MEMBER_ID) &&
            pb_find_u64(other, PB_ALARM_REQUEST__ALARM) ==
                pb_find_u64(alarm, PB_ALARM_REQUEST__ALARM))
            return ends_alarm(e);
    }
    return false;
}

/* The lease that an entry grants unless it exists or an alarm is active, or 0. */
static uint64_t granted_by(const struct etcd_entry *e)
{
    struct bytes grant = request_of(e, PB_RAFT_REQUEST__LEASE_GRANT);

    if ((int64_t)pb_find_u64(grant, PB_LEASE_GRANT_REQUEST__TTL) > LEASE_TTL_MAX_S)
        return 0;
    return pb_find_u64(grant, PB_LEASE_GRANT_REQUEST__ID);
}

static bool is_granted_before(const struct etcd_log *log, const struct etcd_entry *e, uint64_t id)
{
    while (e != log->entries) {
        if (granted_by(--e) == id)
            return true;
        if (ends_alarm(e) || pb_find_u64(request_of(e, PB_RAFT_REQUEST__LEASE_REVOKE),
                                         PB_LEASE_REVOKE_REQUEST__ID) == id)
            break;
    }
    return false;
}

static void add_lease_of_put(void *ids, struct bytes put)
{
    uint64_t id = pb_find_u64(put, PB_PUT_REQUEST__LEASE);

    if (id != 0)
        hmap_put(ids, id, ids);
}

/* Returns a later entry without which `write` may have failed, or NULL. */
static const struct etcd_entry *find_enabler(const struct etcd_log *log,
                                             const struct etcd_entry *write)
{
    CLEANUP(hmap_fini) struct hmap leases = {0};

    etcd_entry_each_put(write, add_lease_of_put, &leases);
    for (const struct etcd_entry *e = write + 1; e != log->entries + log->count; e++) {
        uint64_t id = granted_by(e);

        if ((ends_alarm(e) && !is_ended_before(log, write, e)) ||
            (id != 0 && hmap_remove(&leases, id) != NULL && !is_granted_before(log, write, id)))
            return e;
    }
    return NULL;
}

int etcd_first_write_check(const struct etcd_rules *rules, const struct etcd_log *log,
                           uint64_t index, char **ret_error)
{
    const struct etcd_entry *later =
        rules->is_3_5_or_later ? NULL : find_enabler(log, etcd_log_find(log, index));

    if (later == NULL)
        return 0;
    *ret_error = xasprintf(
        "entry %" PRIu64 " may have failed in etcd, but would succeed now, because etcd 3.4 may "
        "have stored %s (entry %" PRIu64 ") ahead of it. If etcd still runs, write any key by the "
        "v3 API and try again. If a majority can be migrated without this member, do that and "
        "replace it. Otherwise start etcd once more on all members, write any key by the v3 API, "
        "replace those that differ in `etcdctl endpoint hashkv --cluster`, and stop it",
        index, ends_alarm(later) ? "the end of an alarm" : "the grant of its lease", later->index);
    return -EBADMSG;
}
