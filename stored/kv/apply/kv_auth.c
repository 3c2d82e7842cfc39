#include "stored/kv/apply/kv_auth.h"

#include <assert.h>
#include <errno.h>
#include "lib/etcd/fields.h"
#include "lib/etcd/txn_checks.h"
#include "lib/proto/outcome.h"
#include "lib/util/macros.h"
#include "lib/wire/pb.h"
#include "lib/wire/wire.h"
#include "stored/kv/kv_internal.h"

/* What an entry or read needs. */
enum need {
    NEED_REFUSED, /* not in the table: nobody may, while auth is enabled */
    NEED_CONTENT, /* keys in the request decide */
    NEED_USER,
    NEED_ROOT,
    NEED_ANYONE,   /* tells nothing of what is stored, or is how one becomes somebody */
    NEED_OWN,      /* kv_auth_read decides: one may ask about oneself */
    NEED_INTERNAL, /* what daemons say of themselves; raftd takes it from no gatewayd */
};

static const uint8_t entry_needs[PROTO_KIND_MAX + 1] = {
    [PROTO_KIND_PUT] = NEED_CONTENT,
    [PROTO_KIND_DELETE_RANGE] = NEED_CONTENT,
    [PROTO_KIND_TXN] = NEED_CONTENT,
    [PROTO_KIND_COMPACT] = NEED_ROOT,
    [PROTO_KIND_ALARM] = NEED_ROOT,
    [PROTO_KIND_LEASE_GRANT] = NEED_USER,
    [PROTO_KIND_LEASE_GRANT_RESERVED] = NEED_USER,
    [PROTO_KIND_LEASE_REVOKE] = NEED_CONTENT,
    [PROTO_KIND_MEMBER_ATTR] = NEED_INTERNAL,
    [PROTO_KIND_ETCD_VERSION] = NEED_INTERNAL,
    [PROTO_KIND_CLUSTER_VERSION] = NEED_INTERNAL,
    /* raft has carried it out already: asked of stored (AUTH_NEED) before it is proposed */
    [PROTO_KIND_CONF_CHANGE] = NEED_ANYONE,
    [PROTO_KIND_LEASE_KEEPER] = NEED_INTERNAL,
    [PROTO_KIND_LEASE_CLOCK] = NEED_INTERNAL,
    [PROTO_KIND_LEASE_EXPIRE] = NEED_INTERNAL,
    [PROTO_KIND_AUTH_KEY] = NEED_INTERNAL,
    [PROTO_KIND_AUTH_ENABLE] = NEED_ROOT,
    [PROTO_KIND_AUTH_DISABLE] = NEED_ROOT,
    [PROTO_KIND_AUTH_TOKEN] = NEED_USER,
    [PROTO_KIND_USER_ADD] = NEED_ROOT,
    [PROTO_KIND_USER_DELETE] = NEED_ROOT,
    [PROTO_KIND_USER_CHANGE_PASSWORD] = NEED_ROOT,
    [PROTO_KIND_USER_GRANT_ROLE] = NEED_ROOT,
    [PROTO_KIND_USER_REVOKE_ROLE] = NEED_ROOT,
    [PROTO_KIND_ROLE_ADD] = NEED_ROOT,
    [PROTO_KIND_ROLE_DELETE] = NEED_ROOT,
    [PROTO_KIND_ROLE_GRANT_PERMISSION] = NEED_ROOT,
    [PROTO_KIND_ROLE_REVOKE_PERMISSION] = NEED_ROOT,
    [PROTO_KIND_DOWNGRADE] = NEED_ROOT,
    [PROTO_KIND_CONTENTS] = NEED_INTERNAL,
    [PROTO_KIND_RECOVERY] = NEED_INTERNAL,
    [PROTO_KIND_V2_BEGIN] = NEED_INTERNAL,
    [PROTO_KIND_NOTHING] = NEED_INTERNAL,
    [PROTO_KIND_V2_EXPIRE] = NEED_INTERNAL,
    /* API 2 has users and roles of its own: kv_v2.h. The same goes for the reads */
    [PROTO_KIND_V2_WRITE] = NEED_ANYONE,
    [PROTO_KIND_V2_AUTH] = NEED_ANYONE,
};

static const uint8_t read_needs[PROTO_READ_MAX + 1] = {
    [PROTO_READ_RANGE] = NEED_CONTENT,
    [PROTO_READ_TXN] = NEED_CONTENT,
    /* gatewayd asks these for itself too (health, metrics); it asks for a user's rights before */
    [PROTO_READ_MEMBERS] = NEED_ANYONE,
    [PROTO_READ_MEMBER_TABLE] = NEED_ANYONE,
    [PROTO_READ_ALARMS] = NEED_ANYONE,
    [PROTO_READ_STATUS] = NEED_ANYONE,
    [PROTO_READ_METRICS] = NEED_ANYONE,
    [PROTO_READ_SPACE_BY_PREFIX] = NEED_ANYONE, /* gatewayd requires the root role */
    [PROTO_READ_TIMES] = NEED_USER,
    [PROTO_READ_ADMIT_GRANT] = NEED_USER,
    [PROTO_READ_LEASE_HISTORY] = NEED_ROOT,
    [PROTO_READ_HASH_KV] = NEED_ROOT,
    [PROTO_READ_SNAPSHOT] = NEED_ROOT,
    [PROTO_READ_LEASE_KEEP_ALIVE] = NEED_CONTENT,
    [PROTO_READ_LEASE_KEEP_ALIVE_SHARED] = NEED_CONTENT,
    [PROTO_READ_LEASE_TTL] = NEED_CONTENT,
    [PROTO_READ_LEASES] = NEED_USER, /* and kv_auth_check_all_leases */
    [PROTO_READ_AUTH_IDENTITY] = NEED_ANYONE,
    [PROTO_READ_AUTH_LOGIN] = NEED_ANYONE,
    [PROTO_READ_AUTH_HASH] = NEED_ROOT,
    [PROTO_READ_AUTH_NEED] = NEED_CONTENT,
    [PROTO_READ_AUTH_STATUS] = NEED_ANYONE,
    [PROTO_READ_USER_GET] = NEED_OWN,
    [PROTO_READ_USER_LIST] = NEED_ROOT,
    [PROTO_READ_ROLE_GET] = NEED_OWN,
    [PROTO_READ_ROLE_LIST] = NEED_ROOT,
    [PROTO_READ_DEFRAGMENT] = NEED_ROOT,
    [PROTO_READ_V2_GET] = NEED_ANYONE,
    [PROTO_READ_V2_STATS] = NEED_ANYONE,
    [PROTO_READ_V2_AUTH] = NEED_ANYONE,
    [PROTO_READ_V2_HASH] = NEED_ANYONE,
    [PROTO_READ_ADMIT] = NEED_ANYONE, /* gatewayd asks it before it proposes a write */
};

/* ---- the check ---- */

struct auth_tokens *kv_auth_tokens(struct kv *kv)
{
    return &kv->auth_tokens;
}

const struct auth_store *kv_auth_store(const struct kv *kv)
{
    return &kv->auth;
}

uint64_t kv_auth_generation(const struct kv *kv)
{
    return kv->auth_generation;
}

struct lease_visit {
    const struct kv *kv;
    bool (*visit)(void *visitor, struct bytes key);
    void *visitor;
};

static bool visit_attached(void *user, struct bytes key)
{
    const struct lease_visit *v = user;

    return kv_ending_has_detached(v->kv, key) || v->visit(v->visitor, key);
}

static void each_lease_key(const void *user, int64_t lease,
                           bool (*visit)(void *visitor, struct bytes key), void *visitor)
{
    const struct kv *kv = user;
    const struct lease *l = lease_table_find_client(&kv->leases, lease);

    if (l != NULL)
        lease_keys_each(&l->keys, visit_attached, &(struct lease_visit){kv, visit, visitor});
}

static bool span_of_lease(const void *user, int64_t lease, struct bytes *ret_key,
                          struct bytes *ret_end)
{
    const struct kv *kv = user;
    const struct lease *l = lease_table_find_client(&kv->leases, lease);

    if (l == NULL || l->keys.span == NULL)
        return false;
    *ret_key = bytes_of(l->keys.span->key, l->keys.span->key_len);
    *ret_end = bytes_of(l->keys.span->range_end, l->keys.span->range_end_len);
    return true;
}

static struct auth_lease_keys lease_keys(const struct kv *kv)
{
    return (struct auth_lease_keys){.each = each_lease_key, .span = span_of_lease, .user = kv};
}

int kv_auth_who_is(struct kv *kv, struct bytes stamp, struct auth_identity *ret_who)
{
    return auth_stamp_verify(&kv->auth_stamps, &kv->auth, stamp, ret_who) && !ret_who->of_v2
               ? OUT_OK
               : OUT_INVALID_AUTH_TOKEN;
}

int kv_auth_check(struct kv *kv, struct bytes stamp, const struct auth_op *op)
{
    struct auth_identity who;
    int outcome;

    if (LIKELY(!kv->auth.enabled))
        return OUT_OK;
    outcome = kv_auth_who_is(kv, stamp, &who);
    return outcome != OUT_OK ? outcome : auth_check(&kv->auth, &who, op);
}

int kv_auth_check_again(struct kv *kv, struct bytes stamp, const struct auth_op *op)
{
    const struct auth_user *user;
    struct auth_identity who;
    int outcome;

    if (LIKELY(!kv->auth.enabled))
        return OUT_OK;
    outcome = kv_auth_who_is(kv, stamp, &who);
    if (outcome != OUT_OK)
        return outcome;
    user = auth_store_user(&kv->auth, who.name);
    if (user != NULL && who.revision < user->added_revision)
        return OUT_PERMISSION_DENIED;
    who.revision = kv->auth.revision;
    return auth_check(&kv->auth, &who, op);
}

void kv_auth_update_stamp(struct kv *kv, struct bytes stamp, struct buf *ret)
{
    const struct auth_user *user = NULL;
    struct auth_identity who;

    if (kv->auth.enabled && kv_auth_who_is(kv, stamp, &who) == OUT_OK &&
        who.revision < kv->auth.revision)
        user = auth_store_user(&kv->auth, who.name);
    if (user == NULL || who.revision < user->password_revision) {
        buf_append_bytes(ret, stamp);
        return;
    }
    who.revision = kv->auth.revision;
    auth_stamp_encode(ret, &kv->auth, &who);
}

int kv_auth_check_renewal(struct kv *kv, struct bytes stamp, int64_t lease,
                          uint64_t *ret_logout_index)
{
    struct auth_lease_keys keys = lease_keys(kv);
    const struct auth_user *user;
    struct auth_identity who;
    bool may_predate_password;
    int outcome;

    *ret_logout_index = 0;
    if (LIKELY(!kv->auth.enabled))
        return OUT_OK;
    outcome = kv_auth_who_is(kv, stamp, &who);
    if (outcome != OUT_OK)
        return outcome;
    user = auth_store_user(&kv->auth, who.name);
    *ret_logout_index = user != NULL ? user->logout_index : kv->auth_tokens.end_index;
    /* The age of a password from before the users were loaded is not known. */
    may_predate_password =
        user != NULL && who.revision < MAX(user->password_revision, kv->auth.decoded_revision);
    who.revision = kv->auth.revision;
    /* Root needs no walk over the keys, of which a lease may have millions. */
    if (auth_check(&kv->auth, &who, &(struct auth_op){.type = AUTH_OP_ROOT}) != OUT_OK)
        outcome = auth_check_lease(&kv->auth, &who, lease, AUTH_OP_WRITE, &keys);
    return outcome == OUT_OK && may_predate_password ? OUT_AUTH_OLD_REVISION : outcome;
}

int kv_auth_check_all_leases(struct kv *kv, struct bytes stamp, size_t max, uint64_t *next)
{
    struct auth_lease_keys keys = lease_keys(kv);
    struct omap_iter it = omap_seek(&kv->leases.by_id, *next);
    struct auth_identity who;
    size_t looked = 0;
    int outcome;
    void *value;

    if (LIKELY(!kv->auth.enabled))
        return OUT_OK;
    outcome = kv_auth_who_is(kv, stamp, &who);
    if (outcome != OUT_OK ||
        auth_check(&kv->auth, &who, &(struct auth_op){.type = AUTH_OP_ROOT}) == OUT_OK)
        return outcome;
    while (outcome == OUT_OK && omap_next(&it, next, &value)) {
        const struct lease *l = value;

        if (looked > max)
            return -EAGAIN;
        looked += 1 + l->keys.count;
        outcome = auth_check_lease(&kv->auth, &who, l->client_id, AUTH_OP_READ, &keys);
    }
    return outcome;
}

static int check_txn(struct kv *kv, const struct auth_identity *who, struct bytes body,
                     uint64_t omitted)
{
    struct auth_lease_keys keys = lease_keys(kv);
    struct kv_txn_request m;
    int outcome;

    arena_reset(&kv->arena);
    outcome = kv_decode_txn(body, SIZE_MAX, &kv->arena, &m);
    if (outcome != OUT_OK)
        return outcome;
    return omitted != 0 ? auth_check_txn_content(&kv->auth, who, &m, &keys, omitted)
                        : auth_check_txn(&kv->auth, who, &m, &keys);
}

static int check_put(struct kv *kv, const struct auth_identity *who, struct bytes body)
{
    struct auth_lease_keys keys = lease_keys(kv);
    struct kv_put_request m;
    int outcome = kv_decode_put(body, &m);

    return outcome != OUT_OK ? outcome : auth_check_put(&kv->auth, who, &m, &keys);
}

static int check_delete(struct kv *kv, const struct auth_identity *who, struct bytes body)
{
    struct kv_delete_request m;
    int outcome = kv_decode_delete(body, &m);

    return outcome != OUT_OK ? outcome : auth_check_delete(&kv->auth, who, &m);
}

static int check_range(struct kv *kv, const struct auth_identity *who, struct bytes body)
{
    struct kv_range_request m;
    int outcome = kv_decode_range(body, &m);

    return outcome != OUT_OK ? outcome : auth_check_range(&kv->auth, who, &m);
}

/* LeaseRevokeRequest, LeaseTimeToLiveRequest: 1 is the id. */
static int check_lease(struct kv *kv, const struct auth_identity *who, struct bytes body,
                       enum auth_op_type type, bool is_carried)
{
    struct auth_lease_keys keys = lease_keys(kv);
    struct pb_reader r = pb_reader(body);
    struct pb_field f;
    int64_t lease = 0;

    while (pb_next(&r, &f))
        if (f.number == PB_LEASE_REVOKE_REQUEST__ID && f.type == PB_VARINT)
            lease = (int64_t)f.value;
    if (r.bad)
        return OUT_MALFORMED;
    return is_carried ? auth_check_lease_keys(&kv->auth, who, lease, type, &keys)
                      : auth_check_lease(&kv->auth, who, lease, type, &keys);
}

static int check_renewals(struct kv *kv, const struct auth_identity *who, struct bytes ids)
{
    struct auth_lease_keys keys = lease_keys(kv);
    struct wire_reader r = wire_reader(ids);
    int outcome = auth_check(&kv->auth, who, &(struct auth_op){.type = AUTH_OP_USER});

    /* As in etcd, root renews any lease, also with a JWT of an older auth revision. */
    if (ids.len % sizeof(int64_t) == 0 &&
        auth_check(&kv->auth, who, &(struct auth_op){.type = AUTH_OP_ROOT}) == OUT_OK)
        return OUT_OK;
    while (outcome == OUT_OK && r.pos < r.end && !r.bad)
        outcome = auth_check_lease(&kv->auth, who, wire_get_i64(&r), AUTH_OP_WRITE, &keys);
    return r.bad ? OUT_MALFORMED : outcome;
}

/* LeaseTimeToLiveRequest: the keys are told only when field 2 asks for them. */
static int check_time_to_live(struct kv *kv, const struct auth_identity *who, struct bytes body)
{
    struct pb_reader r = pb_reader(body);
    struct pb_field f;
    bool keys = false;

    while (pb_next(&r, &f))
        if (f.number == PB_LEASE_TIME_TO_LIVE_REQUEST__KEYS && f.type == PB_VARINT)
            keys = f.value != 0;
    if (!keys && !r.bad)
        return auth_check(&kv->auth, who, &(struct auth_op){.type = AUTH_OP_USER});
    return check_lease(kv, who, body, AUTH_OP_READ, false);
}

static int check_entry_content(struct kv *kv, const struct auth_identity *who,
                               const struct proto_payload *payload)
{
    switch (payload->kind) {
    case PROTO_KIND_PUT:
        return check_put(kv, who, payload->body);
    case PROTO_KIND_DELETE_RANGE:
        return check_delete(kv, who, payload->body);
    case PROTO_KIND_TXN:
        return check_txn(kv, who, payload->body, 0);
    case PROTO_KIND_LEASE_REVOKE:
        return check_lease(kv, who, payload->body, AUTH_OP_WRITE, false);
    default:
        return OUT_PERMISSION_DENIED;
    }
}

static int check_need(struct kv *kv, const struct auth_identity *who, struct bytes body)
{
    const struct auth_user *user = auth_store_user(&kv->auth, who->name);
    enum auth_op_type type = AUTH_OP_REFUSED;

    /* The JWT of a deleted user gets a stamp, which must not pass for a new user of that name.
     * gatewayd looks the caller up again. */
    if (user != NULL && who->revision < user->password_revision)
        return OUT_AUTH_OLD_REVISION;
    if (body.len == 1 && body.data[0] == PROTO_AUTH_NEED_USER)
        type = AUTH_OP_USER;
    else if (body.len == 1 && body.data[0] == PROTO_AUTH_NEED_ROOT)
        type = AUTH_OP_ROOT;
    return auth_check(&kv->auth, who, &(struct auth_op){.type = type});
}

static int check_read_content(struct kv *kv, const struct auth_identity *who,
                              enum proto_read_kind kind, struct bytes body)
{
    switch (kind) {
    case PROTO_READ_RANGE:
        return check_range(kv, who, body);
    case PROTO_READ_TXN:
        return check_txn(kv, who, body, 0);
    case PROTO_READ_LEASE_KEEP_ALIVE:
    case PROTO_READ_LEASE_KEEP_ALIVE_SHARED:
        return check_renewals(kv, who, body);
    case PROTO_READ_LEASE_TTL:
        return check_time_to_live(kv, who, body);
    case PROTO_READ_AUTH_NEED:
        return check_need(kv, who, body);
    default:
        return OUT_PERMISSION_DENIED;
    }
}

/* Whatever the keys do not decide; OUT_OK with NEED_CONTENT means: look at them. */
static int check_kind(struct kv *kv, const struct auth_identity *who, enum need need)
{
    switch (need) {
    case NEED_ANYONE:
    case NEED_OWN:
    case NEED_CONTENT:
        return OUT_OK;
    case NEED_USER:
        return auth_check(&kv->auth, who, &(struct auth_op){.type = AUTH_OP_USER});
    case NEED_ROOT:
        return auth_check(&kv->auth, who, &(struct auth_op){.type = AUTH_OP_ROOT});
    case NEED_INTERNAL:
    case NEED_REFUSED:
        break;
    }
    return auth_check(&kv->auth, who, &(struct auth_op){.type = AUTH_OP_REFUSED});
}

/* etcd looks less closely when it executes an entry (apply_auth.go), and members of its that did are to agree with
 * those that do it here. */
static enum need need_when_carried(enum proto_kind kind)
{
    enum need need = (enum need)entry_needs[kind];

    if (kind == PROTO_KIND_COMPACT || kind == PROTO_KIND_ALARM || kind == PROTO_KIND_LEASE_GRANT ||
        kind == PROTO_KIND_LEASE_GRANT_RESERVED)
        return NEED_ANYONE;
    return need == NEED_INTERNAL ? NEED_ANYONE : need;
}

int kv_auth_admit_entry(struct kv *kv, const struct proto_payload *payload)
{
    struct proto_carried carried;
    struct auth_identity who;
    enum need need;
    int outcome = OUT_OK;
    bool is_carried;

    if (LIKELY(!kv->auth.enabled))
        return OUT_OK;
    is_carried = proto_carried_read(payload, &carried);
    if (payload->origin_generation == 0 && !is_carried)
        return OUT_OK; /* a daemon's own: raftd lets no gatewayd leave this out */
    assert(payload->kind <= PROTO_KIND_MAX);
    need = is_carried ? need_when_carried(payload->kind) : (enum need)entry_needs[payload->kind];
    if (need == NEED_ANYONE)
        return OUT_OK;
    if (is_carried)
        who = (struct auth_identity){.name = carried.user, .revision = carried.auth_revision};
    else
        outcome = kv_auth_who_is(kv, payload->identity, &who);
    who.denies_empty_ranges = !is_carried || (payload->request_id & TXN_CHECK_EMPTY_RANGES) == 0;
    if (is_carried && payload->kind == PROTO_KIND_TXN) /* lib/etcd/txn_checks.h */
        return check_txn(kv, &who, payload->body, payload->request_id);
    if (is_carried && payload->kind == PROTO_KIND_LEASE_REVOKE)
        return check_lease(kv, &who, payload->body, AUTH_OP_WRITE, true);
    if (outcome == OUT_OK)
        outcome = check_kind(kv, &who, need);
    if (outcome == OUT_OK && need == NEED_CONTENT)
        outcome = check_entry_content(kv, &who, payload);
    return outcome;
}

int kv_auth_admit_read(struct kv *kv, enum proto_read_kind kind, struct bytes stamp,
                       struct bytes body)
{
    struct auth_identity who;
    enum need need;
    int outcome;

    if (LIKELY(!kv->auth.enabled))
        return OUT_OK;
    assert(kind <= PROTO_READ_MAX);
    need = (enum need)read_needs[kind];
    if (need == NEED_ANYONE)
        return OUT_OK;
    outcome = kv_auth_who_is(kv, stamp, &who);
    if (outcome == OUT_OK)
        outcome = check_kind(kv, &who, need);
    if (outcome == OUT_OK && need == NEED_CONTENT)
        outcome = check_read_content(kv, &who, kind, body);
    return outcome;
}

/* ---- vouching ---- */

int kv_auth_make_stamp(struct kv *kv, const struct auth_identity *who, struct buf *stamp)
{
    if (!kv->auth.has_key)
        return OUT_TIMEOUT_WAIT_APPLIED;
    auth_stamp_encode(stamp, &kv->auth, who);
    return OUT_OK;
}

void kv_auth_put_header(const struct kv *kv, const struct kv_header *header, struct buf *message)
{
    kv_put_header(message, header, kv->revision);
}

bool kv_auth_has_migrated_v2_data(const struct kv *kv)
{
    return v2_store_is_migrated(&kv->v2) && (v2_store_is_in_use(&kv->v2) || kv->v2.auth.used);
}

bool kv_auth_needs_key(const struct kv *kv)
{
    return !kv->auth.has_key && (kv->auth.user_count > 0 || kv->v2.auth.users.count > 0 ||
                                 kv_auth_has_migrated_v2_data(kv));
}
