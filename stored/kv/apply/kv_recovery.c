/* See kv_recovery.h. */
#include "stored/kv/apply/kv_recovery.h"

#include <errno.h>
#include <inttypes.h>
#include <stdio.h>
#include <string.h>
#include "lib/proto/outcome.h"
#include "lib/proto/recovery.h"
#include "stored/kv/kv_internal.h"

enum {
    /* Clients renew after a third of the TTL, so the longest pause covers the longest session. */
    SESSION_TTL_MAX_S = 180,
    PAUSE_MAX_S = 60,
    BLIND_JUMP = 1000000000, /* hours of writes at the highest rate, and years at a usual one */
};

/* A clock outside these years, 2026 and 2183, is wrong. The later one leaves room below 2^53, where
 * JavaScript's numbers stop being exact. */
#define CLOCK_FIRST_US INT64_C(1767225600000000)
#define CLOCK_LAST_US (INT64_C(3) << 51)

/* No cluster makes a revision each microsecond. So the time is above the revisions of all earlier
 * recoveries, also of those that have left no trace here. */
int64_t kv_recovered_revision(int64_t known, int64_t unix_us)
{
    known = MIN(known, KV_REVISION_MAX - BLIND_JUMP);
    return unix_us >= MAX(known + PROTO_RECOVERY_JUMP_MIN, CLOCK_FIRST_US) &&
                   unix_us <= CLOCK_LAST_US
               ? unix_us
               : known + BLIND_JUMP;
}

struct name_search {
    char suffix[sizeof("/ffffffffffffffff")];
    bool is_found;
};

static bool seek_name(void *user, struct bytes key)
{
    struct name_search *s = user;
    size_t len = strlen(s->suffix);

    s->is_found = key.len >= len && memcmp(key.data + key.len - len, s->suffix, len) == 0;
    return !s->is_found;
}

static bool is_session(const struct lease *l)
{
    struct name_search search = {0};

    if (l->ttl <= SESSION_TTL_MAX_S || v2_lease_is(l->id))
        return l->ttl <= SESSION_TTL_MAX_S && l->id != KV_PAUSE_LEASE;
    snprintf(search.suffix, sizeof(search.suffix), "/%" PRIx64, (uint64_t)l->client_id);
    lease_keys_each(&l->keys, seek_name, &search);
    return search.is_found;
}

/* The first one after *id, which is 0 at first. It seeks, so the table may change between calls. */
static struct lease *next_session(const struct kv *kv, uint64_t *id)
{
    struct omap_iter it = omap_seek(&kv->leases.by_id, *id);
    uint64_t last = *id;
    void *lease;

    while (omap_next(&it, id, &lease))
        if (*id != last && is_session(lease))
            return lease;
    return NULL;
}

int64_t kv_longest_session(const struct kv *kv)
{
    const struct lease *l;
    int64_t ttl = 0;

    for (uint64_t id = 0; (l = next_session(kv, &id)) != NULL;)
        if (l->keys.count > 0 && !v2_lease_is(l->id))
            ttl = MAX(ttl, l->ttl);
    return ttl;
}

bool kv_pauses_grants(const struct kv *kv)
{
    return lease_table_find(&kv->leases, KV_PAUSE_LEASE) != NULL;
}

/* Which leases have keys must not depend on how far this member's bulk deletes are. */
static bool reach_leases(struct kv *kv)
{
    struct omap_iter it = omap_seek(&kv->leases.by_id, 0);
    uint64_t id;
    void *lease;

    while (kv_is_ending(kv) && omap_next(&it, &id, &lease))
        if (!v2_lease_is((int64_t)id) && !kv_ending_reach_lease(kv, lease))
            return false;
    return true;
}

/* Makes the pause last until `ttl_s` after the jump, which was `elapsed_s` ago. A running pause may
 * have begun at any time since the jump, so its replacement gets no shorter TTL. */
static void pause_grants(struct kv *kv, int64_t ttl_s, int64_t elapsed_s)
{
    struct lease *l = lease_table_find(&kv->leases, KV_PAUSE_LEASE);
    int64_t running_s = l != NULL ? l->ttl : 0;

    ttl_s = MIN(ttl_s, (int64_t)PAUSE_MAX_S);
    if (ttl_s <= MAX(running_s, elapsed_s))
        return;
    if (l != NULL)
        kv_v2_expire(kv, l);
    lease_table_grant_own(&kv->leases, KV_PAUSE_LEASE, MAX(ttl_s - elapsed_s, running_s));
}

static void jump(struct kv *kv, struct kv_writer *w, const struct proto_recovery *m)
{
    struct lease *l;

    pause_grants(kv, MAX(m->session_ttl_s, kv_longest_session(kv)), 0);
    kv->revision = kv_recovered_revision(MAX(kv->revision, m->revision), m->unix_us);
    kv->compact_revision = kv->revision;
    kv_compact_wake(kv);
    *w = (struct kv_writer){.main = kv->revision + 1};
    for (uint64_t id = 0; (l = next_session(kv, &id)) != NULL;) {
        if (v2_lease_is(l->id))
            kv_v2_expire(kv, l);
        else
            kv_lease_expire(kv, w, l);
    }
    if (v2_store_is_in_use(&kv->v2))
        v2_store_jump(&kv->v2, (uint64_t)kv_recovered_revision((int64_t)kv->v2.index, m->unix_us));
}

/* The revision tells the time of the jump, unless a clock was wrong. */
static int64_t seconds_since_jump(const struct kv *kv, const struct proto_recovery *m)
{
    if (kv->revision < CLOCK_FIRST_US || m->unix_us < kv->revision)
        return 0;
    return (m->unix_us - kv->revision) / 1000000;
}

int kv_apply_recovery(struct kv *kv, struct kv_writer *w, struct bytes body)
{
    const struct proto_payload payload = {.kind = PROTO_KIND_RECOVERY, .body = body};
    struct proto_recovery m;

    if (proto_recovery_decode(body, &m) != 0)
        return OUT_MALFORMED;
    /* Each of several restored members proposes one, and the first jump usually does for all. */
    if (m.revision == 0 || kv->revision - PROTO_RECOVERY_JUMP_MIN < m.revision) {
        if (!reach_leases(kv))
            return -EAGAIN;
        jump(kv, w, &m);
    } else {
        pause_grants(kv, m.session_ttl_s, seconds_since_jump(kv, &m));
    }
    if (!m.had_logins || kv->auth.enabled)
        return OUT_OK;
    v2_store_close_to_guests(&kv->v2);
    return kv_auth_apply(kv, &payload, kv->applied_index + 1, NULL, NULL);
}
