/*
 * Entries about leases, and which key hangs on which (etcd server/lease). A lease that ends takes
 * its keys with it in one revision, in key order; an entry that ends many leases makes one
 * revision for each that had keys.
 */
#include "stored/kv/kv_internal.h"

#include <assert.h>
#include <errno.h>
#include <stdlib.h>

#include "lib/etcd/fields.h"
#include "lib/proto/entry.h"
#include "lib/proto/gatewayd_stored.h"
#include "lib/proto/messages.h"
#include "lib/proto/outcome.h"
#include "lib/util/containers/bytes_array.h"
#include "lib/util/sim_bug.h"
#include "lib/wire/pb.h"
#include "lib/wire/wire.h"
#include "stored/kv/apply/kv_orphans.h"
#include "stored/kv/apply/kv_recovery.h"

enum { LEASE_COST = 64 /* bytes the quota counts: etcd server/storage/quota.go */ };

struct lease_table *kv_leases(struct kv *kv)
{
    return &kv->leases;
}

bool kv_lease_exists(const struct kv *kv, int64_t lease)
{
    return lease_table_find_client(&kv->leases, lease) != NULL;
}

static void attach(void *user, const struct kv_entry *e)
{
    struct kv *kv = user;

    if (kv_lease_exists(kv, e->lease))
        lease_table_attach_borrowed(&kv->leases, e->lease, kv_entry_key(e));
    else
        kv_orphans_add(kv, e);
}

void kv_lease_attach_all(struct kv *kv)
{
    if (kv->lease_seen)
        kv_index_each_leased(&kv->index, attach, kv);
}

static void note_change(struct kv *kv, enum lease_change_kind kind, int64_t id, int64_t ttl)
{
    lease_table_note_change(&kv->leases, &(struct lease_change){.kind = kind,
                                                                .id = id,
                                                                .ttl = ttl,
                                                                .index = kv->applied_index + 1,
                                                                .revision = kv->revision});
}

int kv_apply_lease_grant(struct kv *kv, const struct proto_payload *payload,
                         const struct kv_header *header, struct buf *message)
{
    struct proto_lease_grant m;
    struct lease *l = NULL;
    int outcome;

    if (proto_lease_grant_decode(payload->body, &m) != 0)
        return OUT_MALFORMED;
    outcome = payload->kind != proto_lease_grant_kind(m.id) ? OUT_LEASE_EXIST
                                                            : kv_check_alarms(kv, LEASE_COST);
    if (outcome == OUT_OK && kv_pauses_grants(kv))
        outcome = OUT_UNHEALTHY; /* Clients retry after this one. */
    if (outcome == OUT_OK)
        outcome = lease_table_grant(&kv->leases, m.id, m.ttl, m.ttl_min, &l);
    if (outcome == OUT_OK) {
        note_change(kv, LEASE_GRANTED, l->client_id, l->ttl);
        l->granted_at = kv->revision;
        kv->lease_granted_total++;
        kv_orphans_note_grant(kv, m.id);
        metrics_histogram_add(&kv->lease_ttls, (uint64_t)l->ttl);
    }
    if (outcome != OUT_OK || message == NULL)
        return outcome;
    kv_put_header(message, header, kv->revision);
    pb_put_i64(message, PB_LEASE_GRANT_RESPONSE__ID, l->client_id);
    pb_put_i64(message, PB_LEASE_GRANT_RESPONSE__TTL, l->ttl);
    return OUT_OK;
}

void kv_set_lease_observer(struct kv *kv, kv_lease_observer fn, void *user)
{
    kv->lease_observer = fn;
    kv->lease_observer_user = user;
}

static struct bytes cut_key(struct bytes key)
{
    return bytes_of(key.data, MIN(key.len, (size_t)PROTO_LEASE_END_BYTES_MAX));
}

/* `sorted` is NULL for a lease that ends in steps, whose order is not known yet. */
static void observe_end(struct kv *kv, struct proto_lease_end end, const struct bytes *sorted)
{
    CLEANUP(buf_fini) struct buf listed = BUF_INIT;

    if (kv->lease_observer == NULL)
        return;
    for (size_t i = 0; sorted != NULL && i < end.key_count; i++) {
        if (i == PROTO_LEASE_END_KEYS_MAX ||
            listed.len + sorted[i].len > PROTO_LEASE_END_BYTES_MAX) {
            end.omitted_from = cut_key(sorted[i]);
            end.omitted_to = cut_key(sorted[end.key_count - 1]);
            break;
        }
        wire_put_bytes(&listed, sorted[i]);
    }
    end.keys = buf_bytes(&listed);
    kv->lease_observer(kv->lease_observer_user, &end);
}

void kv_lease_observe_detached(struct kv *kv, struct bytes txn)
{
    struct proto_lease_end end = {.revision = kv->revision, .is_expiry = true};
    CLEANUP(arena_fini) struct arena arena = ARENA_INIT;
    CLEANUP(buf_fini) struct buf keys = BUF_INIT;
    struct kv_txn_request m;

    if (kv_decode_txn(txn, SIZE_MAX, &arena, &m) != OUT_OK)
        return;
    for (size_t i = 0; i < m.success_count; i++) {
        const struct kv_op *op = &m.success[i];
        const struct kv_entry *e;
        struct bytes key;

        if (op->type != KV_OP_TXN || op->txn->success_count != 1)
            continue;
        key = pb_find_bytes(op->txn->success[0].request, PB_PUT_REQUEST__KEY);
        e = kv_index_find(&kv->index, key);
        if (e != NULL && e->mod_revision == kv->revision) {
            buf_append(&keys, &key, sizeof(key));
            end.key_count++;
        }
    }
    if (end.key_count == 0)
        return;
    bytes_array_sort(keys.data, end.key_count);
    observe_end(kv, end, (const struct bytes *)(void *)keys.data);
}

/* Deletes what hung on it; w->sub says how much that was. */
static void end_lease(struct kv *kv, struct kv_writer *w, struct lease *l, bool is_expiry)
{
    struct proto_lease_end end = {
        .lease = l->client_id, .revision = w->main, .is_expiry = is_expiry};
    int64_t ttl = l->ttl;
    struct lease_keys keys;
    struct bytes *sorted;

    /* As in etcd, an expiry is a revocation everywhere, and an expiry only for the primary lessor. */
    kv->lease_revoked_total++;
    kv->lease_expired_total += is_expiry && kv->leases.observer != NULL;
    lease_table_remove(&kv->leases, l, &keys);
    note_change(kv, keys.count > 0 ? LEASE_ENDED_WITH_KEYS : LEASE_ENDED, end.lease, ttl);
    end.key_count = keys.count;
    if (keys.count > kv->endings.keys_at_once) {
        observe_end(kv, end, NULL);
        kv_ending_begin_lease(kv, w, end.lease, &keys);
        return;
    }
    sorted = lease_keys_sorted(&keys);
    observe_end(kv, end, sorted);
    for (size_t i = SIM_BUG(LEASE_KEY_LEFT) ? 1 : 0; i < keys.count; i++)
        kv_write_delete_key(kv, w, sorted[i]);
    free(sorted);
    lease_keys_fini(&keys);
}

void kv_lease_expire(struct kv *kv, struct kv_writer *w, struct lease *l)
{
    end_lease(kv, w, l, true);
    if (w->sub > 0)
        kv->revision = w->main;
    *w = (struct kv_writer){.main = kv->revision + 1};
}

static int decode_revoke(struct bytes body, int64_t *ret_id)
{
    struct pb_reader r = pb_reader(body);
    struct pb_field f;

    *ret_id = 0;
    while (pb_next(&r, &f))
        if (f.number == PB_LEASE_REVOKE_REQUEST__ID && f.type == PB_VARINT)
            *ret_id = (int64_t)f.value;
    return r.bad ? OUT_MALFORMED : OUT_OK;
}

int kv_apply_lease_revoke(struct kv *kv, struct kv_writer *w, struct bytes body,
                          const struct kv_header *header, struct buf *message)
{
    struct lease *l;
    int64_t id;
    int outcome = decode_revoke(body, &id);

    if (outcome == OUT_OK)
        outcome = kv_check_alarms(kv, 0);
    if (outcome != OUT_OK)
        return outcome;
    l = lease_table_find_client(&kv->leases, id);
    if (l == NULL)
        return OUT_LEASE_NOT_FOUND;
    if (!kv_ending_reach_lease(kv, l))
        return -EAGAIN;
    end_lease(kv, w, l, false);
    if (message != NULL)
        kv_put_header(message, header, w->sub > 0 ? w->main : w->main - 1);
    return OUT_OK;
}

int kv_apply_lease_keeper(struct kv *kv, uint64_t term, struct bytes body)
{
    struct proto_u64 keeper;

    if (proto_u64_decode(body, &keeper) != 0 || keeper.value == 0)
        return OUT_MALFORMED;
    lease_table_set_keeper(&kv->leases, term, keeper.value);
    return OUT_OK;
}

/* Said by the one that decides, and not by a predecessor whose entry came late. */
static bool is_of_keeper(const struct kv *kv, uint64_t term, uint64_t keeper)
{
    return term == kv->leases.keeper_term && keeper == kv->leases.keeper_id;
}

int kv_apply_lease_clock(struct kv *kv, uint64_t term, struct bytes body)
{
    struct proto_lease_clock m;
    struct wire_reader r;

    if (proto_lease_clock_decode(body, &m) != 0)
        return OUT_MALFORMED;
    if (!is_of_keeper(kv, term, m.keeper))
        return OUT_NOT_LEADER;
    lease_table_set_clock(&kv->leases, m.now_ms);
    r = wire_reader(m.deadlines);
    while (r.pos < r.end) {
        struct lease *l = lease_table_find_as_of(&kv->leases, wire_get_i64(&r), m.granted);
        uint64_t deadline_ms = wire_get_u64(&r);

        if (l != NULL)
            lease_table_set_deadline(&kv->leases, l, deadline_ms);
    }
    return OUT_OK;
}

int kv_apply_lease_expire(struct kv *kv, struct kv_writer *w, uint64_t term, struct bytes body)
{
    struct wire_reader r = wire_reader(body);
    uint64_t keeper = wire_get_u64(&r), granted = wire_get_u64(&r);

    if (r.bad || (size_t)(r.end - r.pos) % sizeof(int64_t) != 0)
        return OUT_MALFORMED;
    if (!is_of_keeper(kv, term, keeper))
        return OUT_NOT_LEADER;
    for (struct wire_reader ids = r; kv_is_ending(kv) && ids.pos < ids.end;) {
        const struct lease *l = lease_table_find(&kv->leases, wire_get_i64(&ids));

        if (l != NULL && !v2_lease_is(l->id) && !kv_ending_reach_lease(kv, l))
            return -EAGAIN;
    }
    while (r.pos < r.end) {
        struct lease *l = lease_table_find_as_of(&kv->leases, wire_get_i64(&r), granted);

        if (l == NULL)
            continue; /* revoked meanwhile */
        if (v2_lease_is(l->id)) {
            kv_v2_expire(kv, l);
            continue;
        }
        kv_lease_expire(kv, w, l);
    }
    return OUT_OK;
}
