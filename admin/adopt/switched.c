#include "admin/adopt/switched.h"

#include <string.h>
#include "admin/adopt/members.h"
#include "admin/adopt/record.h"
#include "admin/adopt/return_data.h"
#include "admin/cli/output.h"
#include "admin/host/system.h"
#include "lib/datadir/names.h"
#include "lib/util/clock.h"
#include "lib/util/cluster/advice.h"
#include "lib/util/xmalloc.h"

enum {
    POLL_MS = 250,
    /* Others that have agreed just before a withdrawal have killed etcd by then, */
    SETTLE_MS = 1500,
    /* and have started Conclave after this much more. */
    START_MS = 10000,
    /* Hosts that go back with the writes are stopped for less than this, until their etcd listens. */
    RETURN_MS = 15000,
};

/* Returns the union of their states. */
static unsigned int probe_others(const struct adoption *a)
{
    CLEANUP(adopt_members_fini) struct adopt_members members = adopt_members_in(a, ~0U);
    unsigned int states = 0;

    for (size_t i = 0; i < members.count; i++)
        if (strcmp(members.items[i].peer_url, a->peer_url) != 0)
            states |= members.items[i].state;
    return states;
}

bool adopt_have_others_switched(const struct adoption *a, bool may_count_on_us)
{
    if (a->is_converted || a->members.count < 2)
        return false;
    if (a->is_agreed)
        return true;
    if (may_count_on_us)
        admin_sleep_ms(SETTLE_MS);
    for (uint64_t began_ms = clock_monotonic_ms();; admin_sleep_ms(POLL_MS)) {
        unsigned int states = probe_others(a);
        bool may_be_switching =
            may_count_on_us && (states & (MEMBER_STOPPED | MEMBER_RUNS_UNKNOWN)) != 0;

        if ((states & MEMBER_RUNS_CONCLAVE) != 0)
            return true;
        if (!may_be_switching || clock_monotonic_ms() - began_ms > START_MS)
            return false;
    }
}

/* A host that waits to go back without the writes is stopped too. But the last one of those has not
 * waited, and starts its etcd at once. Returns the union of the others' states. */
static unsigned int await_etcd(const struct adoption *a)
{
    for (uint64_t began_ms = clock_monotonic_ms();; admin_sleep_ms(POLL_MS)) {
        unsigned int states = probe_others(a);

        if ((states & MEMBER_RUNS_UNKNOWN) != 0)
            began_ms = clock_monotonic_ms();
        if ((states & (MEMBER_RUNS_ETCD | MEMBER_FOREIGN)) != 0 ||
            (states & (MEMBER_STOPPED | MEMBER_RUNS_UNKNOWN)) == 0 ||
            clock_monotonic_ms() - began_ms > RETURN_MS)
            return states;
    }
}

/* A minority in another cluster has itself been left behind by an earlier return. */
int adopt_check_others_discard(const struct adoption *a, bool has_waited)
{
    bool lacks_etcd = has_waited && (await_etcd(a) & MEMBER_RUNS_ETCD) == 0;
    CLEANUP(adopt_members_fini) struct adopt_members outside =
        adopt_members_in(a, MEMBER_FOREIGN | MEMBER_UNREACHABLE);
    CLEANUP(adopt_members_fini) struct adopt_members foreign = {0};
    CLEANUP(freep) char *names = NULL;

    for (size_t i = 0; i < outside.count; i++) {
        const struct adopt_member *m = &outside.items[i];

        if (m->state == MEMBER_FOREIGN)
            adopt_members_add(&foreign, m->name, m->peer_url, m->state);
    }
    if (foreign.count == 0 || (!lacks_etcd && 2 * outside.count <= a->members.count))
        return 0;
    names = adopt_members_describe(&foreign);
    return admin_fail(
        "%s was not started, because its old data cannot join %s. If the others have kept the writes, copy the newest " DATA_SET_ASIDE
        "*/" DATA_RETURN_SNAPSHOT
        " from Conclave's data directory there, and add --from FILE to `conclave adopt --undo`. --discard-writes --skip-wait returns to etcd's old data anyway",
        a->unit, names);
}

/* An agreement shows only what the others have set out to do. */
const char *adopt_describe_switch(const struct adoption *a)
{
    return a->is_agreed ? "other hosts have switched to Conclave, unless they failed too"
                        : "other hosts have switched to Conclave";
}

char *adopt_command_to_follow(const struct adoption *a)
{
    CLEANUP(freep) char *unit = advice_word(a->unit);
    CLEANUP(freep) char *data_dir = advice_word(a->data_dir);
    CLEANUP(freep) char *wal_dir = advice_word(a->wal_dir);
    bool has_wal_dir = *a->wal_dir != '\0';

    return xasprintf("conclave adopt --unit %s --data-dir %s%s%s", unit, data_dir,
                     has_wal_dir ? " --wal-dir " : "", has_wal_dir ? wal_dir : "");
}
