#include "restore/etcd_entry.h"

#include <errno.h>
#include <inttypes.h>
#include <stdlib.h>
#include <string.h>

#include "lib/etcd/adopt_note.h"
#include "lib/etcd/fields.h"
#include "lib/etcd/kv_check.h"
#include "lib/etcd/txn_checks.h"
#include "lib/proto/messages.h"
#include "lib/proto/outcome.h"
#include "lib/util/text/base64.h"
#include "lib/util/macros.h"
#include "lib/util/xmalloc.h"
#include "lib/wire/pb.h"
#include "restore/etcd_members.h"
#include "restore/etcd_password.h"
#include "restore/etcd_tree.h"
#include "lib/auth/auth_password.h"
#include "stored/kv/apply/store_alarms.h"

static int refuse(const struct etcd_entry *e, const char *why, char **ret_error)
{
    *ret_error = xasprintf("entry %" PRIu64 " of its log: %s", e->index, why);
    return -EBADMSG;
}

/* ---- requests ---- */

/* etcdserverpb.InternalRaftRequest, by field. What only asks, or is of one etcd process, does nothing here. */
static const struct {
    uint16_t field;
    enum proto_kind kind;
} requests[] = {
    {PB_RAFT_REQUEST__RANGE, PROTO_KIND_NOTHING},
    {PB_RAFT_REQUEST__PUT, PROTO_KIND_PUT},
    {PB_RAFT_REQUEST__DELETE_RANGE, PROTO_KIND_DELETE_RANGE},
    {PB_RAFT_REQUEST__TXN, PROTO_KIND_TXN},
    {PB_RAFT_REQUEST__COMPACT, PROTO_KIND_COMPACT},
    {PB_RAFT_REQUEST__LEASE_GRANT, PROTO_KIND_LEASE_GRANT},
    {PB_RAFT_REQUEST__LEASE_REVOKE, PROTO_KIND_LEASE_REVOKE},
    {PB_RAFT_REQUEST__ALARM, PROTO_KIND_ALARM},
    {PB_RAFT_REQUEST__LEASE_CHECKPOINT, PROTO_KIND_NOTHING}, /* the lease only lives longer */
    {PB_RAFT_REQUEST__AUTH_ENABLE, PROTO_KIND_AUTH_ENABLE},
    {PB_RAFT_REQUEST__AUTH_DISABLE, PROTO_KIND_AUTH_DISABLE},
    {PB_RAFT_REQUEST__AUTHENTICATE, PROTO_KIND_NOTHING}, /* tokens end with the process */
    {PB_RAFT_REQUEST__AUTH_STATUS, PROTO_KIND_NOTHING},
    {PB_RAFT_REQUEST__AUTH_USER_ADD, PROTO_KIND_USER_ADD},
    {PB_RAFT_REQUEST__AUTH_USER_DELETE, PROTO_KIND_USER_DELETE},
    {PB_RAFT_REQUEST__AUTH_USER_GET, PROTO_KIND_NOTHING},
    {PB_RAFT_REQUEST__AUTH_USER_CHANGE_PASSWORD, PROTO_KIND_USER_CHANGE_PASSWORD},
    {PB_RAFT_REQUEST__AUTH_USER_GRANT_ROLE, PROTO_KIND_USER_GRANT_ROLE},
    {PB_RAFT_REQUEST__AUTH_USER_REVOKE_ROLE, PROTO_KIND_USER_REVOKE_ROLE},
    {PB_RAFT_REQUEST__AUTH_USER_LIST, PROTO_KIND_NOTHING},
    {PB_RAFT_REQUEST__AUTH_ROLE_LIST, PROTO_KIND_NOTHING},
    {PB_RAFT_REQUEST__AUTH_ROLE_ADD, PROTO_KIND_ROLE_ADD},
    {PB_RAFT_REQUEST__AUTH_ROLE_DELETE, PROTO_KIND_ROLE_DELETE},
    {PB_RAFT_REQUEST__AUTH_ROLE_GET, PROTO_KIND_NOTHING},
    {PB_RAFT_REQUEST__AUTH_ROLE_GRANT_PERMISSION, PROTO_KIND_ROLE_GRANT_PERMISSION},
    {PB_RAFT_REQUEST__AUTH_ROLE_REVOKE_PERMISSION, PROTO_KIND_ROLE_REVOKE_PERMISSION},
    {PB_RAFT_REQUEST__CLUSTER_VERSION_SET, PROTO_KIND_NOTHING},     /* decided anew */
    {PB_RAFT_REQUEST__CLUSTER_MEMBER_ATTR_SET, PROTO_KIND_NOTHING}, /* unless it can be read */
    {PB_RAFT_REQUEST__DOWNGRADE_INFO_SET, PROTO_KIND_NOTHING},
    {PB_RAFT_REQUEST__DOWNGRADE_VERSION_TEST, PROTO_KIND_NOTHING},
};

static uint64_t number_in(struct bytes message, uint32_t field)
{
    struct pb_reader r = pb_reader(message);
    struct pb_field f;

    while (pb_next(&r, &f))
        if (f.number == field && f.type == PB_VARINT)
            return f.value;
    return 0;
}

static bool read_header(struct bytes message, struct proto_carried *who)
{
    struct pb_reader r = pb_reader(message);
    struct pb_field f;

    while (pb_next(&r, &f)) {
        if (f.number == PB_REQUEST_HEADER__USERNAME && f.type == PB_LENGTH)
            who->user = f.bytes;
        else if (f.number == PB_REQUEST_HEADER__AUTH_REVISION && f.type == PB_VARINT)
            who->auth_revision = f.value;
    }
    return !r.bad;
}

static bool put_lease_grant(struct bytes message, int64_t ttl_min, struct buf *body)
{
    struct proto_lease_grant m = {.ttl_min = ttl_min};
    struct pb_reader r = pb_reader(message);
    struct pb_field f;

    while (pb_next(&r, &f)) {
        if (f.number == PB_LEASE_GRANT_REQUEST__TTL && f.type == PB_VARINT)
            m.ttl = (int64_t)f.value;
        else if (f.number == PB_LEASE_GRANT_REQUEST__ID && f.type == PB_VARINT)
            m.id = (int64_t)f.value;
    }
    proto_lease_grant_encode(body, &m);
    return !r.bad;
}

/* etcd 3.4 has the password in its log, 3.5 its hash in base64. A user without one has neither. */
static bool put_password(struct bytes user, struct bytes password, struct bytes encoded,
                         uint32_t field, const struct etcd_rules *rules, struct buf *body)
{
    CLEANUP(buf_fini) struct buf hash = BUF_INIT;
    bool is_known_to_be_set = encoded.len == 0 && password.len != 0;

    if (password.len == 0 && encoded.len == 0 && etcd_keeps_empty_password(rules))
        return true;
    if (encoded.len > 0 ? base64_decode(&hash, encoded) != 0
                        : auth_password_hash(password, AUTH_COST_DEFAULT, &hash) != OUT_OK)
        return false;
    pb_put_bytes(body, field,
                 is_known_to_be_set ? buf_bytes(&hash)
                                    : etcd_password_import(user, buf_bytes(&hash)));
    return true;
}

/* AuthUserAddRequest or AuthUserChangePasswordRequest; both begin with name and password. */
static bool put_user(struct bytes message, bool is_add, const struct etcd_rules *rules,
                     struct buf *body)
{
    struct pb_reader r = pb_reader(message), options = {0};
    struct bytes user = pb_find_bytes(message, PB_AUTH_USER_ADD_REQUEST__NAME);
    struct bytes password = BYTES_EMPTY, encoded = BYTES_EMPTY;
    uint32_t hash_field = is_add ? PB_AUTH_USER_ADD_REQUEST__HASHED_PASSWORD
                                 : PB_AUTH_USER_CHANGE_PASSWORD_REQUEST__HASHED_PASSWORD;
    bool has_password = true;
    struct pb_field f;

    while (pb_next(&r, &f)) {
        if (f.type != PB_LENGTH)
            continue;
        if (f.number == PB_AUTH_USER_ADD_REQUEST__PASSWORD)
            password = f.bytes;
        else if (f.number == hash_field)
            encoded = f.bytes;
        else
            pb_put_message(body, f.number, f.bytes);
        if (is_add && f.number == PB_AUTH_USER_ADD_REQUEST__OPTIONS)
            options = pb_reader(f.bytes);
    }
    while (pb_next(&options, &f))
        has_password =
            has_password && !(f.number == PB_USER_ADD_OPTIONS__NO_PASSWORD && f.value != 0);
    return !r.bad && !options.bad &&
           (!has_password || put_password(user, password, encoded, hash_field, rules, body));
}

/* etcd records an alarm of any type, without an effect. Here other types have meanings of their own. */
static enum proto_kind kind_to_carry(enum proto_kind kind, struct bytes message)
{
    uint64_t type = kind == PROTO_KIND_ALARM ? number_in(message, PB_ALARM_REQUEST__ALARM) : 0;

    return type > STORE_ALARM_CORRUPT ? PROTO_KIND_NOTHING : kind;
}

static bool put_body(enum proto_kind kind, struct bytes message, const struct etcd_rules *rules,
                     struct buf *body)
{
    switch (kind) {
    case PROTO_KIND_NOTHING:
        return true;
    case PROTO_KIND_LEASE_GRANT:
        return put_lease_grant(message, rules->lease_ttl_min, body);
    case PROTO_KIND_USER_ADD:
    case PROTO_KIND_USER_CHANGE_PASSWORD:
        return put_user(message, kind == PROTO_KIND_USER_ADD, rules, body);
    default:
        buf_append_bytes(body, message);
        return true;
    }
}

static const char *read_request(struct bytes data, const struct etcd_rules *rules,
                                struct proto_carried *who, enum proto_kind *kind, struct buf *body)
{
    struct pb_reader r = pb_reader(data);
    bool found = false;
    struct pb_field f;

    while (pb_next(&r, &f)) {
        bool known = f.number == PB_RAFT_REQUEST__ID;

        if (f.number == PB_RAFT_REQUEST__HEADER && f.type == PB_LENGTH) {
            if (!read_header(f.bytes, who))
                return "not a request of etcd";
            continue;
        }
        for (size_t i = 0; i < ARRAY_LEN(requests); i++) {
            if (requests[i].field != f.number || f.type != PB_LENGTH)
                continue;
            *kind = kind_to_carry(requests[i].kind, f.bytes);
            if (found || !put_body(*kind, f.bytes, rules, body))
                return "a request that cannot be read, or a password that cannot be hashed: " ETCD_APPLY_IT_THERE;
            known = found = true;
        }
        if (!known)
            return "a request that is not of etcd 3.4 to 3.6";
    }
    return r.bad ? "not a request of etcd" : NULL;
}

/* What etcd writes there for itself does nothing here. */
static const char *read_v2(const struct etcd_entry *e, int64_t now_ns, enum proto_kind *kind,
                           struct buf *body)
{
    CLEANUP(buf_fini) struct buf text = BUF_INIT;
    struct etcd_tree_request request;
    const char *why = etcd_tree_read(e, now_ns, &request, &text);

    if (why != NULL)
        return why;
    if (request.kind == ETCD_TREE_EXPIRE) {
        *kind = PROTO_KIND_V2_EXPIRE;
        proto_u64_encode(body, &(struct proto_u64){.value = request.expire_ns});
    } else if (request.kind == ETCD_TREE_WRITE &&
               etcd_tree_below(request.write.path, BYTES_LIT("/1"), &request.write.path)) {
        *kind = PROTO_KIND_V2_WRITE;
        proto_v2_write_encode(body, &request.write);
    }
    return NULL;
}

uint64_t etcd_entry_note(const struct etcd_entry *e, uint64_t *ret_sender)
{
    struct pb_reader r = pb_reader(e->data);
    uint64_t id = 0, sender = 0;
    struct pb_field f;

    while (e->type == ETCD_ENTRY_NORMAL && pb_next(&r, &f)) {
        if (f.number == PB_RAFT_REQUEST__HEADER && f.type == PB_LENGTH)
            id = number_in(f.bytes, PB_REQUEST_HEADER__ID);
        else if (f.number == PB_RAFT_REQUEST__ALARM && f.type == PB_LENGTH)
            sender = number_in(f.bytes, PB_ALARM_REQUEST__MEMBER_ID);
    }
    if (sender == 0 || id < ADOPT_NOTE_READY || id > ADOPT_NOTE_SWITCH)
        return 0;
    *ret_sender = sender;
    return id;
}

bool etcd_entry_may_change_v3(const struct etcd_entry *e)
{
    struct pb_reader r = pb_reader(e->data);
    struct pb_field f;

    if (e->type != ETCD_ENTRY_NORMAL || e->data.len == 0 || etcd_entry_is_v2(e->data))
        return false;
    while (pb_next(&r, &f)) {
        if (f.number == PB_RAFT_REQUEST__ALARM && f.type == PB_LENGTH)
            return number_in(f.bytes, PB_ALARM_REQUEST__ACTION) != 0; /* 0 lists them */
        for (size_t i = 0; i < ARRAY_LEN(requests); i++)
            if (requests[i].field == f.number)
                return requests[i].kind != PROTO_KIND_NOTHING;
    }
    return true;
}

static void each_put_of_txn(struct bytes txn, unsigned int depth,
                            void (*visit)(void *user, struct bytes put), void *user)
{
    struct pb_reader r = pb_reader(txn);
    struct pb_field f;

    while (depth <= KV_TXN_DEPTH_MAX && pb_next(&r, &f)) { /* stored refuses a deeper one. */
        struct bytes put;

        if (f.type != PB_LENGTH ||
            (f.number != PB_TXN_REQUEST__SUCCESS && f.number != PB_TXN_REQUEST__FAILURE))
            continue;
        put = pb_find_bytes(f.bytes, PB_REQUEST_OP__REQUEST_PUT);
        if (put.len > 0)
            visit(user, put);
        each_put_of_txn(pb_find_bytes(f.bytes, PB_REQUEST_OP__REQUEST_TXN), depth + 1, visit, user);
    }
}

void etcd_entry_each_put(const struct etcd_entry *e, void (*visit)(void *user, struct bytes put),
                         void *user)
{
    struct bytes data = etcd_entry_may_change_v3(e) ? e->data : BYTES_EMPTY;
    struct bytes put = pb_find_bytes(data, PB_RAFT_REQUEST__PUT);

    if (put.len > 0)
        visit(user, put);
    each_put_of_txn(pb_find_bytes(data, PB_RAFT_REQUEST__TXN), 0, visit, user);
}

int etcd_entry_carry(const struct etcd_entry *e, const struct etcd_v2_effect *v2,
                     struct etcd_rules rules, struct buf *payload, char **ret_error)
{
    CLEANUP(buf_fini) struct buf body = BUF_INIT;
    CLEANUP(buf_fini) struct buf identity = BUF_INIT;
    CLEANUP(buf_fini) struct buf text = BUF_INIT;
    struct proto_payload p = {.kind = PROTO_KIND_NOTHING, .origin_member = PROTO_ORIGIN_ETCD};
    struct proto_conf_change change;
    struct proto_carried who = {.v2_index = v2->index};
    struct proto_lease_grant grant;
    const char *why = NULL;

    if (e->type != ETCD_ENTRY_NORMAL) {
        int r = etcd_entry_conf_change(e, &change, &text, ret_error);

        if (r != 0)
            return r;
        p.kind = PROTO_KIND_CONF_CHANGE;
        proto_conf_change_encode(&body, &change);
    } else if (etcd_entry_attributes(e, &change.member, &text)) {
        p.kind = PROTO_KIND_MEMBER_ATTR;
        proto_member_encode(&body, &change.member);
    } else if (etcd_entry_is_v2(e->data)) {
        why = v2->is_any ? read_v2(e, v2->now_ns, &p.kind, &body) : NULL;
    } else {
        why = read_request(e->data, &rules, &who, &p.kind, &body);
    }
    if (why != NULL)
        return refuse(e, why, ret_error);
    if (p.kind == PROTO_KIND_TXN)
        p.request_id = etcd_omitted_txn_checks(&rules) | TXN_CHECK_EMPTY_RANGES;
    if (p.kind == PROTO_KIND_LEASE_GRANT && proto_lease_grant_decode(buf_bytes(&body), &grant) == 0)
        p.kind = proto_lease_grant_kind(grant.id);
    proto_carried_encode(&identity, &who);
    p.identity = buf_bytes(&identity);
    p.body = buf_bytes(&body);
    proto_payload_encode(payload, &p);
    return 0;
}
