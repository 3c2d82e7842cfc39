/*
 * Applies committed entries: it dispatches each entry by its kind, extends the chain hash, and
 * closes the batch at the end of an event-loop iteration. Puts and deletes are in kv_write.c, and
 * transactions in kv_txn.c.
 *
 * The chain hash of entry i is H(h(i-1), index, term, outcome, revision after it; entry bytes). Two
 * members with the same hash at the same index have therefore applied the same entries with the
 * same results. The outcome is part of the hash, so that a member is noticed if it refused an entry
 * that another member applied.
 *
 * After an entry that was carried over from etcd's log, the hash restarts from the index and the
 * term alone. The reason is that migrated members start from the states that etcd had written, and
 * each of those states is as of a different entry.
 */
#include "stored/kv/kv_internal.h"

#include "stored/kv/apply/kv_freeze.h"
#include "stored/kv/apply/kv_offsite.h"
#include "stored/kv/apply/kv_recovery.h"

#include <assert.h>
#include <errno.h>
#include <xxhash.h>

#include "lib/etcd/downgrade.h"
#include "lib/etcd/fields.h"
#include "lib/proto/cluster_version.h"
#include "lib/proto/entry.h"
#include "lib/proto/freeze.h"
#include "lib/proto/outcome.h"
#include "lib/proto/raftd_stored.h"
#include "lib/util/macros.h"
#include "lib/util/sim_bug.h"
#include "lib/wire/pb.h"
#include "lib/wire/wire.h"
#include "stored/engine/kv_engine.h"
#include "stored/kv/apply/kv_auth.h"
#include "stored/kv/kv_xxh3.h"

enum { BATCH_BYTES_HINT_MAX = 512 << 10 };

/* ---- entries ---- */

/* Everything an entry's execution needs besides the payload. */
struct apply {
    struct kv_writer writer;
    const struct kv_header *header;
    struct buf *message; /* NULL: nobody waits */
    struct kv_answer *answer;
    bool is_carried;
    struct proto_carried carried; /* then */
};

int kv_check_alarms(const struct kv *kv, uint64_t cost)
{
    if (LIKELY(kv->alarms.count == 0))
        return OUT_OK;
    if (store_alarms_is_active(&kv->alarms, STORE_ALARM_CORRUPT))
        return OUT_CORRUPT;
    if (cost > 0 && store_alarms_is_active(&kv->alarms, STORE_ALARM_NOSPACE))
        return OUT_NO_SPACE;
    return OUT_OK;
}

static int apply_put(struct kv *kv, struct apply *a, struct bytes body)
{
    struct kv_put_request m;
    struct kv_reply reply;
    int outcome = kv_decode_put(body, &m);

    if (outcome == OUT_OK)
        outcome = kv_check_put(&m);
    if (outcome == OUT_OK)
        outcome = kv_check_alarms(kv, kv_put_cost(&m));
    if (outcome == OUT_OK)
        outcome = kv_check_put_state(kv, &m, false);
    if (outcome != OUT_OK)
        return outcome;
    if (kv_loads_wait(&kv->entry_loads))
        return -EAGAIN;
    if (a->answer == NULL)
        return kv_write_put(kv, &a->writer, &m, NULL, NULL);
    kv_reply_begin(&reply, kv, a->answer, KV_OP_PUT);
    outcome = kv_write_put(kv, &a->writer, &m, a->header, &reply);
    return outcome == OUT_OK ? kv_reply_end(&reply, &a->writer, a->answer) : outcome;
}

static int apply_delete(struct kv *kv, struct apply *a, struct bytes body)
{
    struct kv_delete_request m;
    struct kv_reply reply;
    int outcome = kv_decode_delete(body, &m);

    if (outcome == OUT_OK)
        outcome = kv_check_delete(&m);
    if (outcome == OUT_OK)
        outcome = kv_check_alarms(kv, 0);
    if (outcome != OUT_OK)
        return outcome;
    if (a->answer == NULL)
        return kv_write_delete(kv, &a->writer, &m, NULL, NULL);
    kv_reply_begin(&reply, kv, a->answer, KV_OP_DELETE);
    outcome = kv_write_delete(kv, &a->writer, &m, a->header, &reply);
    return outcome == OUT_OK ? kv_reply_end(&reply, &a->writer, a->answer) : outcome;
}

static int apply_compact(struct kv *kv, struct apply *a, struct bytes body)
{
    struct kv_compact_request m;
    int outcome = kv_decode_compact(body, &m);

    if (outcome == OUT_OK)
        outcome = kv_check_alarms(kv, 0);
    if (outcome != OUT_OK)
        return outcome;
    if (m.revision <= kv->compact_revision)
        return OUT_COMPACTED;
    if (m.revision > kv->revision)
        return OUT_FUTURE_REVISION;
    kv->compact_revision = m.revision;
    kv_compact_wake(kv);
    if (a->message != NULL) {
        kv_put_header(a->message, a->header, kv->revision);
        a->answer->wait_compact_revision = m.physical ? m.revision : 0;
    }
    return OUT_OK;
}

struct alarm_request {
    int64_t action; /* GET, ACTIVATE, DEACTIVATE */
    struct store_alarm alarm;
};

static int decode_alarm(struct bytes body, struct alarm_request *ret)
{
    struct pb_reader r = pb_reader(body);
    struct pb_field f;

    *ret = (struct alarm_request){0};
    while (pb_next(&r, &f)) {
        if (f.number == PB_ALARM_REQUEST__ACTION)
            ret->action = (int64_t)f.value;
        else if (f.number == PB_ALARM_REQUEST__MEMBER_ID)
            ret->alarm.member_id = f.value;
        else if (f.number == PB_ALARM_REQUEST__ALARM)
            ret->alarm.type = (uint32_t)f.value;
    }
    return r.bad ? OUT_MALFORMED : OUT_OK;
}

static void put_alarm(struct buf *b, const struct store_alarm *alarm)
{
    struct store_alarms one = {.list = (struct store_alarm *)alarm, .count = 1};

    store_alarms_put_list(&one, STORE_ALARM_NONE, b);
}

static int apply_freeze(struct kv *kv, struct apply *a, uint64_t sender,
                        const struct alarm_request *m)
{
    if (m->action == OFFSITE_MARK_ACTION && m->alarm.type == OFFSITE_MARK_ROW)
        kv_offsite_apply(kv, kv->applied_index + 1, m->alarm.member_id);
    else if (m->action == 1 || m->action == 2)
        kv_freeze_apply(kv, kv->applied_index + 1, sender, m->action == 1, m->alarm);
    if (a->message != NULL) {
        kv_put_header(a->message, a->header, kv->revision);
        kv_freeze_put_rows(kv, a->message);
    }
    return OUT_OK;
}

static int apply_alarm(struct kv *kv, struct apply *a, const struct proto_payload *payload)
{
    struct alarm_request m;
    int outcome = decode_alarm(payload->body, &m);
    bool answers = true;

    if (outcome != OUT_OK)
        return outcome;
    if (freeze_is_row(m.alarm.type))
        return apply_freeze(kv, a, payload->origin_member, &m);
    if (m.action == 1 && m.alarm.type != STORE_ALARM_NONE) {
        kv->alarms_changed |= store_alarms_add(&kv->alarms, m.alarm);
        kv_freeze_cancel(kv);
    } else if (m.action == 2 && store_alarms_remove(&kv->alarms, m.alarm)) {
        kv->alarms_changed = true;
    } else {
        answers = false;
    }
    if (a->message == NULL)
        return OUT_OK;
    kv_put_header(a->message, a->header, kv->revision);
    if (m.action == 0)
        store_alarms_put_list(&kv->alarms, m.alarm.type, a->message);
    else if (answers)
        put_alarm(a->message, &m.alarm);
    return OUT_OK;
}

static int apply_member_attr(struct kv *kv, struct bytes body)
{
    struct wire_reader r = wire_reader(body);
    const struct store_member *known;
    struct proto_member m;

    if (proto_member_read(&r, &m) != 0 || wire_reader_done(&r) != 0)
        return OUT_MALFORMED;
    known = store_members_find(&kv->members, m.id);
    if (known == NULL || known->removed)
        return OUT_MEMBER_NOT_FOUND;
    m.is_learner = known->is_learner; /* an attribute entry changes nothing but these two */
    m.removed = false;
    m.peer_urls = buf_bytes(&known->peer_urls);
    store_members_set(&kv->members, &m);
    kv->members_changed = true;
    return OUT_OK;
}

/* The answer of Cluster.MemberAdd, Remove, Update and Promote: no revision in the header. */
static void answer_conf_change(struct kv *kv, struct apply *a,
                               const struct proto_conf_change *change)
{
    bool is_add = change->op == PROTO_CONF_ADD_VOTER || change->op == PROTO_CONF_ADD_LEARNER;

    if (a->message == NULL)
        return;
    kv_put_header(a->message, a->header, 0);
    if (is_add)
        store_members_put_member(store_members_find(&kv->members, change->member.id), a->message,
                                 PB_MEMBER_ADD_RESPONSE__MEMBER);
    /* The responses to remove, update and promote have one layout. */
    store_members_put_list(&kv->members, a->message,
                           is_add ? PB_MEMBER_ADD_RESPONSE__MEMBERS
                                  : PB_MEMBER_REMOVE_RESPONSE__MEMBERS);
}

static int apply_conf_change(struct kv *kv, struct apply *a, struct bytes body)
{
    struct proto_conf_change change;
    int outcome;

    if (proto_conf_change_decode(body, &change) != 0)
        return OUT_MALFORMED;
    outcome = store_members_check(&kv->members, &change);
    if (outcome != OUT_OK)
        return outcome;
    store_members_apply(&kv->members, &change);
    kv->members_changed = true;
    kv_freeze_cancel(kv);
    answer_conf_change(kv, a, &change);
    return OUT_OK;
}

static int apply_etcd_version(struct kv *kv, struct bytes body)
{
    enum { VERSION_BYTES_MAX = 64 };

    if (body.len == 0 || body.len > VERSION_BYTES_MAX || memchr(body.data, '/', body.len) != NULL)
        return OUT_MALFORMED;
    buf_clear(&kv->etcd_version);
    buf_append_bytes(&kv->etcd_version, body);
    kv->version_changed = true;
    return OUT_OK;
}

static void raise_cluster_version(struct kv *kv, unsigned int version)
{
    if (version <= kv_cluster_version(kv))
        return;
    kv->cluster_version = (uint8_t)version;
    kv->version_changed = true;
}

static int apply_cluster_version(struct kv *kv, struct bytes body)
{
    if (body.len != 1 || body.data[0] > CLUSTER_VERSION_MAX)
        return OUT_MALFORMED;
    raise_cluster_version(kv, body.data[0]);
    return OUT_OK;
}

static int apply_downgrade(struct kv *kv, struct apply *a, struct bytes target)
{
    struct bytes version = kv_etcd_version(kv);
    bool under_way = kv_downgrade(kv).len != 0;
    int outcome = OUT_OK;

    if (target.len != 0)
        outcome = downgrade_check(version, under_way, target);
    else if (!under_way)
        outcome = OUT_NO_INFLIGHT_DOWNGRADE;
    if (outcome != OUT_OK)
        return outcome;
    kv->etcd_version.len = version.len;
    if (target.len != 0) {
        buf_append_u8(&kv->etcd_version, '/');
        buf_append_bytes(&kv->etcd_version, target);
    }
    kv->version_changed = true;
    if (a->message == NULL)
        return OUT_OK;
    kv_put_header(a->message, a->header, kv->revision);
    pb_put_bytes(a->message, PB_DOWNGRADE_RESPONSE__VERSION, downgrade_shown(kv_etcd_version(kv)));
    return OUT_OK;
}

static int apply_payload(struct kv *kv, struct apply *a, const struct proto_entry *entry)
{
    struct proto_payload payload;
    int outcome;

    if (entry->data.len == 0)
        return OUT_OK; /* a new leader's first entry */
    if (proto_payload_decode(entry->data, &payload) != 0)
        return OUT_MALFORMED;
    a->is_carried = proto_carried_read(&payload, &a->carried);
    if ((entry->type == PROTO_ENTRY_CONF) != (payload.kind == PROTO_KIND_CONF_CHANGE))
        return OUT_MALFORMED;
    if (UNLIKELY(kv->path != NULL)) /* It has been admitted. */
        return kv_txn_resume(kv, &a->writer, a->answer);
    outcome = kv_freeze_admit_entry(kv, payload.kind);
    if (outcome == OUT_OK)
        outcome = kv_auth_admit_entry(kv, &payload);
    if (outcome != OUT_OK)
        return outcome;
    switch (payload.kind) {
    case PROTO_KIND_PUT:
        return apply_put(kv, a, payload.body);
    case PROTO_KIND_DELETE_RANGE:
        return apply_delete(kv, a, payload.body);
    case PROTO_KIND_TXN:
        return kv_txn_apply(kv, &a->writer, payload.body, a->answer);
    case PROTO_KIND_COMPACT:
        return apply_compact(kv, a, payload.body);
    case PROTO_KIND_ALARM:
        return apply_alarm(kv, a, &payload);
    case PROTO_KIND_MEMBER_ATTR:
        return apply_member_attr(kv, payload.body);
    case PROTO_KIND_ETCD_VERSION:
        return apply_etcd_version(kv, payload.body);
    case PROTO_KIND_CLUSTER_VERSION:
        return apply_cluster_version(kv, payload.body);
    case PROTO_KIND_DOWNGRADE:
        return apply_downgrade(kv, a, payload.body);
    case PROTO_KIND_CONF_CHANGE:
        return apply_conf_change(kv, a, payload.body);
    case PROTO_KIND_RECOVERY:
        raise_cluster_version(kv, cluster_version_needed(entry->data));
        return kv_apply_recovery(kv, &a->writer, payload.body);
    case PROTO_KIND_CONTENTS: /* a question to the daemon around this */
    case PROTO_KIND_NOTHING:
        return OUT_OK;
    case PROTO_KIND_LEASE_GRANT:
    case PROTO_KIND_LEASE_GRANT_RESERVED:
        return kv_apply_lease_grant(kv, &payload, a->header, a->message);
    case PROTO_KIND_LEASE_REVOKE:
        return kv_apply_lease_revoke(kv, &a->writer, payload.body, a->header, a->message);
    case PROTO_KIND_LEASE_KEEPER:
        return kv_apply_lease_keeper(kv, entry->term, payload.body);
    case PROTO_KIND_LEASE_CLOCK:
        return kv_apply_lease_clock(kv, entry->term, payload.body);
    case PROTO_KIND_LEASE_EXPIRE:
        return kv_apply_lease_expire(kv, &a->writer, entry->term, payload.body);
    case PROTO_KIND_AUTH_KEY:
    case PROTO_KIND_AUTH_ENABLE:
    case PROTO_KIND_AUTH_DISABLE:
    case PROTO_KIND_AUTH_TOKEN:
    case PROTO_KIND_USER_ADD:
    case PROTO_KIND_USER_DELETE:
    case PROTO_KIND_USER_CHANGE_PASSWORD:
    case PROTO_KIND_USER_GRANT_ROLE:
    case PROTO_KIND_USER_REVOKE_ROLE:
    case PROTO_KIND_ROLE_ADD:
    case PROTO_KIND_ROLE_DELETE:
    case PROTO_KIND_ROLE_GRANT_PERMISSION:
    case PROTO_KIND_ROLE_REVOKE_PERMISSION:
        return kv_auth_apply(kv, &payload, entry->index, a->header, a->message);
    case PROTO_KIND_V2_BEGIN:
    case PROTO_KIND_V2_WRITE:
    case PROTO_KIND_V2_AUTH:
    case PROTO_KIND_V2_EXPIRE:
        return kv_v2_apply(kv, &payload, entry, a->message);
    default:
        break;
    }
    return OUT_UNIMPLEMENTED;
}

static uint64_t chain(uint64_t prev, const struct proto_entry *entry, int outcome, int64_t revision)
{
    const uint64_t head[] = {prev,
                             entry->index,
                             entry->term,
                             (uint64_t)entry->type,
                             (uint64_t)outcome,
                             (uint64_t)revision};

    return kv_xxh3(entry->data, XXH3_64bits(head, sizeof(head)));
}

uint64_t kv_carried_hash(uint64_t index, uint64_t term)
{
    const uint64_t place[] = {index, term};

    return XXH3_64bits(place, sizeof(place));
}

void kv_begin_turn(struct kv *kv)
{
    assert(!kv->in_turn);
    assert(kv->batch.len == 0 || kv_is_ending(kv));
    kv->in_turn = true;
    kv->turn_prev_index = kv->applied_index;
    kv->turn_prev_hash = kv->chain_hash;
}

int kv_apply(struct kv *kv, const struct proto_entry *entry, struct kv_answer *answer)
{
    struct apply a = {
        .writer = {.main = kv->revision + 1},
        .header = answer != NULL ? answer->header : NULL,
        .message = answer != NULL ? answer->message : NULL,
        .answer = answer,
    };
    size_t at = answer != NULL ? answer->message->len : 0;
    int outcome;

    assert(kv->in_turn);
    if (answer != NULL) {
        answer->wait_compact_revision = 0;
        answer->rest = NULL;
    }
    if (entry->index <= kv->applied_index && !SIM_BUG(APPLY_TWICE))
        return OUT_OK;
    if (entry->index > kv->applied_index + 1)
        return -EPROTO;
    outcome = apply_payload(kv, &a, entry);
    if (outcome < 0)
        return outcome; /* Unless it is -EAGAIN, the process ends before this turn does. */
    if (UNLIKELY(kv->entry_loads.by_main.count > 0))
        kv_loads_fini(&kv->entry_loads);
    if (outcome != OUT_OK && answer != NULL)
        answer->message->len = at;
    if (a.writer.sub > 0) {
        assert(outcome == OUT_OK);
        kv->revision = a.writer.main;
    }
    if (UNLIKELY(a.is_carried))
        v2_store_go_on(&kv->v2, a.carried.v2_index);
    kv->chain_hash = UNLIKELY(a.is_carried) ? kv_carried_hash(entry->index, entry->term)
                                            : chain(kv->chain_hash, entry, outcome, kv->revision);
    kv->applied_index = MAX(kv->applied_index, entry->index);
    kv->applied_term = entry->term;
    return outcome;
}

bool kv_apply_waits(const struct kv *kv)
{
    return kv_loads_wait(&kv->entry_loads) || (kv->path != NULL && kv_loads_wait(&kv->path->loads));
}

uint64_t kv_end_turn(struct kv *kv)
{
    CLEANUP(buf_fini) struct buf members = BUF_INIT;
    CLEANUP(buf_fini) struct buf alarms = BUF_INIT;
    struct kv_batch_record record = {
        .prev_index = kv->turn_prev_index,
        .prev_hash = kv->turn_prev_hash,
        .hash = kv->chain_hash,
        .term = kv->applied_term,
        .revision = kv->revision,
        .compact_revision = kv->compact_revision,
        .has_members = kv->members_changed,
        .has_alarms = kv->alarms_changed,
        .has_version = kv->version_changed,
        .has_auth_ops = kv->auth_ops.len > 0,
        .auth_ops = buf_bytes(&kv->auth_ops),
        .version = buf_bytes(&kv->etcd_version),
        .cluster_version = kv->version_changed ? kv->cluster_version : 0,
        .has_lease_ops = kv->leases.ops.len > 0,
        .lease_ops = buf_bytes(&kv->leases.ops),
        .has_v2_ops = kv->v2.ops.len > 0,
        .v2_ops = buf_bytes(&kv->v2.ops),
    };
    uint8_t key[KV_BATCH_KEY_BYTES];

    assert(kv->in_turn);
    kv->in_turn = false;
    if (kv->applied_index == kv->turn_prev_index) {
        if (kv_is_ending(kv))
            return 0;
        assert(kv->batch.len == 0 || SIM_BUG(APPLY_TWICE));
        buf_clear(&kv->batch);
        return 0;
    }
    if (record.has_members)
        store_members_encode(&kv->members, &members);
    if (record.has_alarms)
        store_alarms_encode(&kv->alarms, &alarms);
    record.members = buf_bytes(&members);
    record.alarms = buf_bytes(&alarms);
    if (record.has_members || record.has_alarms || record.has_version)
        kv->tables_generation++;
    kv->members_changed = kv->alarms_changed = kv->version_changed = false;
    if (record.has_auth_ops || record.has_v2_ops)
        kv->reclaim.secrets_index = kv->applied_index;

    buf_clear(&kv->scratch);
    kv_batch_record_encode(&kv->scratch, &record);
    buf_clear(&kv->leases.ops);
    buf_clear(&kv->v2.ops);
    buf_clear(&kv->auth_ops);
    kv_batch_key(key, kv->revision, kv->applied_index);
    kv->batch_bytes_hint = MIN(kv->batch.len, (size_t)BATCH_BYTES_HINT_MAX);
    kv_extents_add_batch(&kv->extents, kv->scratch.len);
    if (!kv_is_ending(kv)) /* Its deletions belong before this record. */
        kv_extents_seal_if_full(&kv->extents, kv_position_now(kv));
    kv_batch_put(&kv->batch, bytes_of(key, sizeof(key)), buf_bytes(&kv->scratch));
    return kv_is_ending(kv) ? kv->sequence : kv_hand_over(kv, &kv->batch);
}

/* ---- small answers ---- */

void kv_member_list(struct kv *kv, const struct kv_header *header, struct buf *message)
{
    store_members_list_response(&kv->members, header, message);
}

void kv_alarm_list(struct kv *kv, struct bytes alarm_request, const struct kv_header *header,
                   struct buf *message)
{
    struct alarm_request m;

    if (decode_alarm(alarm_request, &m) != OUT_OK)
        m.alarm.type = STORE_ALARM_NONE;
    kv_put_header(message, header, kv->revision);
    store_alarms_put_list(&kv->alarms, m.alarm.type, message);
}
