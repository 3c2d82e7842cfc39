#include "stored/kv/apply/kv_freeze.h"

#include <assert.h>

#include "lib/bbolt/bbolt_writer.h"
#include "lib/etcd/fields.h"
#include "lib/proto/freeze.h"
#include "lib/proto/outcome.h"
#include "lib/wire/pb.h"
#include "stored/kv/kv_internal.h"

/* Clients take it for a passing failure in which nothing was applied, and try another member. */
#define REFUSAL OUT_NO_LEADER

/* ---- rows ---- */

static size_t count_rows(const struct kv *kv, enum freeze_row type)
{
    size_t count = 0;

    for (size_t i = 0; i < kv->alarms.count; i++)
        count += kv->alarms.list[i].type == type;
    return count;
}

/* Data of 0.2.0 may have these requests as alarms, whose numbers name no member. */
static size_t count_members_with(const struct kv *kv, enum freeze_row type)
{
    size_t count = 0;

    for (size_t i = 0; i < kv->members.count; i++)
        count += !kv->members.list[i].removed &&
                 store_alarms_has(&kv->alarms, (struct store_alarm){kv->members.list[i].id, type});
    return count;
}

/* Of a type that has at most one row; 0 without it. */
static uint64_t number_of(const struct kv *kv, enum freeze_row type)
{
    for (size_t i = 0; i < kv->alarms.count; i++)
        if (kv->alarms.list[i].type == type)
            return kv->alarms.list[i].member_id;
    return 0;
}

static void add_row(struct kv *kv, enum freeze_row type, uint64_t number)
{
    kv->alarms_changed |= store_alarms_add(&kv->alarms, (struct store_alarm){number, type});
}

static void remove_rows(struct kv *kv, enum freeze_row type)
{
    for (size_t i = kv->alarms.count; i-- > 0;)
        if (kv->alarms.list[i].type == type)
            kv->alarms_changed |= store_alarms_remove(&kv->alarms, kv->alarms.list[i]);
}

static bool is_final(const struct kv *kv)
{
    return count_rows(kv, FREEZE_FINAL) > 0;
}

uint64_t kv_freeze_index(const struct kv *kv)
{
    return number_of(kv, FREEZE_FROZEN);
}

/* ---- what is refused ---- */

int kv_freeze_admit_entry(const struct kv *kv, enum proto_kind kind)
{
    if (LIKELY(kv_freeze_index(kv) == 0))
        return OUT_OK;
    switch (kind) {
    case PROTO_KIND_ALARM:
    case PROTO_KIND_CONF_CHANGE: /* Raft has carried it out already. */
    case PROTO_KIND_MEMBER_ATTR:
    case PROTO_KIND_ETCD_VERSION:
    case PROTO_KIND_CLUSTER_VERSION:
    case PROTO_KIND_CONTENTS:
    case PROTO_KIND_RECOVERY:
    case PROTO_KIND_NOTHING:
    case PROTO_KIND_LEASE_KEEPER:
    case PROTO_KIND_LEASE_CLOCK:
    case PROTO_KIND_AUTH_KEY:
    case PROTO_KIND_AUTH_TOKEN:
    case PROTO_KIND_V2_BEGIN:
        return OUT_OK;
    default:
        return REFUSAL;
    }
}

int kv_freeze_admit_read(const struct kv *kv, enum proto_read_kind kind)
{
    if (LIKELY(!is_final(kv)))
        return OUT_OK;
    switch (kind) {
    case PROTO_READ_ALARMS:
    case PROTO_READ_SNAPSHOT:
    case PROTO_READ_LEASE_HISTORY:
    case PROTO_READ_STATUS:
    case PROTO_READ_METRICS:
    case PROTO_READ_MEMBERS:
    case PROTO_READ_MEMBER_TABLE:
    case PROTO_READ_AUTH_IDENTITY:
    case PROTO_READ_AUTH_NEED:
        return OUT_OK;
    default:
        return REFUSAL;
    }
}

static bool has_long_name(const struct auth_store *auth)
{
    for (size_t i = 0; i < auth->user_count; i++)
        if (auth->users[i].name.len > BBOLT_WRITER_KEY_BYTES_MAX)
            return true;
    for (size_t i = 0; i < auth->role_count; i++)
        if (auth->roles[i].name.len > BBOLT_WRITER_KEY_BYTES_MAX)
            return true;
    return false;
}

static enum freeze_obstacle find_obstacle(const struct kv *kv)
{
    if (store_alarms_is_active(&kv->alarms, STORE_ALARM_NOSPACE) ||
        store_alarms_is_active(&kv->alarms, STORE_ALARM_CORRUPT))
        return FREEZE_OBSTACLE_ALARM;
    for (size_t i = 0; i < kv->members.count; i++)
        if (!kv->members.list[i].removed && kv->members.list[i].is_learner)
            return FREEZE_OBSTACLE_LEARNER;
    if (kv->v2.root->children.count > 0)
        return FREEZE_OBSTACLE_V2_KEYS;
    if (kv->v2.auth.enabled || kv->v2.auth.users.count > 0)
        return FREEZE_OBSTACLE_V2_AUTH;
    return has_long_name(&kv->auth) ? FREEZE_OBSTACLE_LONG_NAME : FREEZE_OBSTACLE_NONE;
}

/* ---- requests ---- */

static void thaw(struct kv *kv)
{
    assert(!is_final(kv));
    remove_rows(kv, FREEZE_FROZEN);
    remove_rows(kv, FREEZE_EXPORTED);
    remove_rows(kv, FREEZE_RECEIPT);
}

void kv_freeze_cancel(struct kv *kv)
{
    if (is_final(kv))
        return;
    thaw(kv);
    remove_rows(kv, FREEZE_READY);
}

static void withdraw(struct kv *kv, uint64_t member_id)
{
    if (!store_alarms_remove(&kv->alarms, (struct store_alarm){member_id, FREEZE_READY}))
        return;
    kv->alarms_changed = true;
    thaw(kv);
}

static void freeze(struct kv *kv, uint64_t index, bool by_majority)
{
    size_t ready = count_members_with(kv, FREEZE_READY), members = 0;

    for (size_t i = 0; i < kv->members.count; i++)
        members += !kv->members.list[i].removed;
    if (kv_freeze_index(kv) == 0 && ready >= (by_majority ? members / 2 + 1 : members) &&
        find_obstacle(kv) == FREEZE_OBSTACLE_NONE)
        add_row(kv, FREEZE_FROZEN, index);
}

static void note_export(struct kv *kv, uint64_t sender, uint64_t receipt)
{
    uint64_t index = kv_freeze_index(kv);

    if (index == 0 || receipt != freeze_receipt(index, (uint32_t)receipt) ||
        !store_alarms_has(&kv->alarms, (struct store_alarm){sender, FREEZE_READY}) ||
        (count_rows(kv, FREEZE_RECEIPT) > 0 && number_of(kv, FREEZE_RECEIPT) != receipt))
        return;
    add_row(kv, FREEZE_RECEIPT, receipt);
    add_row(kv, FREEZE_EXPORTED, sender);
    if (count_members_with(kv, FREEZE_EXPORTED) == count_members_with(kv, FREEZE_READY))
        add_row(kv, FREEZE_FINAL, 0);
}

void kv_freeze_apply(struct kv *kv, uint64_t index, uint64_t sender, bool is_activation,
                     struct store_alarm request)
{
    const struct store_member *member = store_members_find(&kv->members, sender);
    /* Data of 0.2.0 may have any alarm of a client, even several that look like receipts. */
    size_t receipts = MAX(count_rows(kv, FREEZE_RECEIPT), (size_t)1);

    if (is_final(kv) || member == NULL || member->removed)
        return;
    if (!is_activation && request.type == FREEZE_STATE)
        kv_freeze_cancel(kv);
    else if (!is_activation && request.type == FREEZE_READY)
        withdraw(kv, request.member_id);
    else if (is_activation && request.type == FREEZE_READY)
        add_row(kv, FREEZE_READY, sender);
    else if (is_activation && request.type == FREEZE_FROZEN)
        freeze(kv, index, request.member_id == FREEZE_BY_MAJORITY);
    else if (is_activation && request.type == FREEZE_EXPORTED)
        note_export(kv, sender, request.member_id);
    /* All hosts start etcd from the one state that the receipt names. */
    assert(!is_final(kv) ||
           (kv_freeze_index(kv) != 0 && count_rows(kv, FREEZE_RECEIPT) == receipts));
}

/* ---- responses ---- */

bool kv_freeze_is_asked(struct bytes alarm_request)
{
    struct pb_reader r = pb_reader(alarm_request);
    struct pb_field f;
    uint64_t type = 0;

    while (pb_next(&r, &f))
        if (f.number == PB_ALARM_REQUEST__ALARM && f.type == PB_VARINT)
            type = f.value;
    return !r.bad && type == FREEZE_STATE;
}

static void put_row(struct buf *message, struct store_alarm row)
{
    store_alarms_put_list(&(struct store_alarms){.list = &row, .count = 1}, row.type, message);
}

void kv_freeze_put_rows(const struct kv *kv, struct buf *message)
{
    enum freeze_obstacle obstacle = find_obstacle(kv);

    put_row(message, (struct store_alarm){0, FREEZE_STATE});
    if (obstacle != FREEZE_OBSTACLE_NONE)
        put_row(message, (struct store_alarm){obstacle, FREEZE_OBSTACLE});
    for (uint32_t type = FREEZE_READY; type <= FREEZE_FINAL; type++)
        store_alarms_put_list(&kv->alarms, type, message);
}
