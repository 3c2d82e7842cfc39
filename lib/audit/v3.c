/* See describe.h: the methods of the v3 API. */
#include "lib/audit/describe.h"

#include "lib/api/errors.h"
#include "lib/audit/effects.h"
#include "lib/etcd/fields.h"
#include "lib/proto/gatewayd_stored.h"
#include "lib/wire/pb.h"
#include "lib/wire/wire.h"

/* A method that is added later and changes anything is administrative, until it is listed here. */
enum audit_kind audit_kind_of_method(const struct etcd_method *method, struct bytes message)
{
    switch (method->index) {
    case ETCD_METHOD_put:
    case ETCD_METHOD_delete:
    case ETCD_METHOD_txn:
    case ETCD_METHOD_lease_grant:
    case ETCD_METHOD_lease_revoke:
    case ETCD_METHOD_lock:
    case ETCD_METHOD_unlock:
    case ETCD_METHOD_campaign:
    case ETCD_METHOD_proclaim:
    case ETCD_METHOD_resign:
        return AUDIT_WRITE;
    case ETCD_METHOD_lease_keep_alive:
        return AUDIT_READ;
    case ETCD_METHOD_authenticate:
        return AUDIT_LOGIN;
    case ETCD_METHOD_snapshot: /* It hands out all data. */
        return AUDIT_ADMIN;
    default:
        return etcd_request_reads(method, message) ? AUDIT_READ : AUDIT_ADMIN;
    }
}

/* ---- the result ---- */

static enum audit_result result_of_code(int code)
{
    switch (code) {
    case GRPC_PERMISSION_DENIED:
    case GRPC_UNAUTHENTICATED:
        return AUDIT_DENIED;
    case GRPC_CANCELED:
    case GRPC_DEADLINE_EXCEEDED:
    case GRPC_UNAVAILABLE:
    case GRPC_INTERNAL:
    case GRPC_RESOURCE_EXHAUSTED: /* The response may have been too large. */
        return AUDIT_UNKNOWN;
    default:
        return AUDIT_FAILED;
    }
}

static enum audit_result result_of_outcome(int outcome)
{
    switch (outcome) {
    case OUT_USER_EMPTY:
    case OUT_AUTH_FAILED:
    case OUT_NO_PASSWORD_USER:
        return AUDIT_DENIED;
    case OUT_MALFORMED:
    case OUT_NO_SPACE:
    case OUT_NO_LEADER:
    case OUT_LEADER_CHANGED: /* A write gets it only if it was not appended. */
    case OUT_UNHEALTHY:
        return AUDIT_FAILED;
    case OUT_LEADER_TRANSFER_TIMEOUT:
        return AUDIT_UNKNOWN;
    default:
        return result_of_code(grpc_status_of_outcome(outcome).code);
    }
}

/* Only texts from the table of errors are recorded, because others may quote the request. */
void audit_describe_status(struct audit_record *record, int code, const char *text)
{
    int outcome;

    if (code == GRPC_OK)
        return;
    outcome = text != NULL ? grpc_outcome_of_text(bytes_str(text)) : -1;
    record->result = outcome > 0 ? result_of_outcome(outcome) : result_of_code(code);
    record->error = outcome > 0 ? grpc_status_of_outcome(outcome).text : grpc_code_name(code);
}

/* ---- keys ---- */

struct collector {
    struct audit_record *record;
    struct audit_effects *effects; /* NULL: it is not known what was executed */
    bool has_write, has_change;    /* A deletion that finds no key changes nothing. */
};

static enum request_branches choose_branch(void *user)
{
    const struct collector *c = user;
    uint64_t succeeded;

    if (c->effects == NULL || !audit_effects_next(c->effects, &succeeded))
        return REQUEST_BOTH;
    return succeeded != 0 ? REQUEST_SUCCESS : REQUEST_FAILURE;
}

/* Any key may be the cause of a denial, so that keeps the ones that are only read. */
static bool collect_key(void *user, const struct request_key *named)
{
    struct collector *c = user;
    struct audit_key key = {.named = *named};

    if (named->use == REQUEST_KEY_READ && c->record->result != AUDIT_DENIED)
        return true;
    c->has_write = c->has_write || named->use != REQUEST_KEY_READ;
    if (named->use == REQUEST_KEY_DELETE && c->effects != NULL)
        key.has_deleted = audit_effects_next(c->effects, &key.deleted);
    c->has_change = c->has_change || named->use == REQUEST_KEY_PUT || key.deleted != 0;
    if (c->record->key_count < AUDIT_KEYS_MAX)
        c->record->keys[c->record->key_count] = key;
    else
        audit_span_add(&c->record->omitted, named);
    c->record->key_count++;
    return true;
}

void audit_describe_lease_end(struct audit_record *record, const struct proto_lease_end *end)
{
    struct wire_reader r = wire_reader(end->keys);

    while (r.pos < r.end && !r.bad && record->key_count < AUDIT_KEYS_MAX)
        record->keys[record->key_count++] =
            (struct audit_key){.named = {REQUEST_KEY_DELETE, .key = wire_get_bytes(&r)},
                               .has_deleted = true,
                               .deleted = 1};
    record->omitted_count = end->key_count - record->key_count;
    record->omitted = (struct audit_span){end->omitted_from, end->omitted_to};
    record->has_ended_keys = true;
}

/* ---- targets ---- */

/* The fields of a request that name its target; 0: none. */
static const struct target_fields {
    uint32_t user, role, member, peer_url, lease;
} target_fields[ETCD_METHOD_COUNT] = {
    [ETCD_METHOD_lease_grant] = {.lease = PB_LEASE_GRANT_REQUEST__ID},
    [ETCD_METHOD_lease_revoke] = {.lease = PB_LEASE_REVOKE_REQUEST__ID},
    [ETCD_METHOD_lease_ttl] = {.lease = PB_LEASE_TIME_TO_LIVE_REQUEST__ID},
    [ETCD_METHOD_member_add] = {.peer_url = PB_MEMBER_ADD_REQUEST__PEER_URLS},
    [ETCD_METHOD_member_remove] = {.member = PB_MEMBER_REMOVE_REQUEST__ID},
    [ETCD_METHOD_member_update] = {.member = PB_MEMBER_UPDATE_REQUEST__ID,
                                   .peer_url = PB_MEMBER_UPDATE_REQUEST__PEER_URLS},
    [ETCD_METHOD_member_promote] = {.member = PB_MEMBER_PROMOTE_REQUEST__ID},
    [ETCD_METHOD_alarm] = {.member = PB_ALARM_REQUEST__MEMBER_ID},
    [ETCD_METHOD_move_leader] = {.member = PB_MOVE_LEADER_REQUEST__TARGET_ID},
    [ETCD_METHOD_user_add] = {.user = PB_AUTH_USER_ADD_REQUEST__NAME},
    [ETCD_METHOD_user_get] = {.user = PB_AUTH_USER_GET_REQUEST__NAME},
    [ETCD_METHOD_user_delete] = {.user = PB_AUTH_USER_DELETE_REQUEST__NAME},
    [ETCD_METHOD_user_passwd] = {.user = PB_AUTH_USER_CHANGE_PASSWORD_REQUEST__NAME},
    [ETCD_METHOD_user_grant] = {.user = PB_AUTH_USER_GRANT_ROLE_REQUEST__USER,
                                .role = PB_AUTH_USER_GRANT_ROLE_REQUEST__ROLE},
    [ETCD_METHOD_user_revoke] = {.user = PB_AUTH_USER_REVOKE_ROLE_REQUEST__NAME,
                                 .role = PB_AUTH_USER_REVOKE_ROLE_REQUEST__ROLE},
    [ETCD_METHOD_role_add] = {.role = PB_AUTH_ROLE_ADD_REQUEST__NAME},
    [ETCD_METHOD_role_get] = {.role = PB_AUTH_ROLE_GET_REQUEST__ROLE},
    [ETCD_METHOD_role_delete] = {.role = PB_AUTH_ROLE_DELETE_REQUEST__ROLE},
    [ETCD_METHOD_role_grant] = {.role = PB_AUTH_ROLE_GRANT_PERMISSION_REQUEST__NAME},
    [ETCD_METHOD_role_revoke] = {.role = PB_AUTH_ROLE_REVOKE_PERMISSION_REQUEST__ROLE},
};

static void describe_target(struct audit_record *record, const struct target_fields *fields,
                            struct bytes message)
{
    if (fields->user != 0)
        record->target_user = pb_find_bytes(message, fields->user);
    if (fields->role != 0)
        record->target_role = pb_find_bytes(message, fields->role);
    if (fields->member != 0)
        record->member = pb_find_u64(message, fields->member);
    if (fields->lease != 0)
        record->lease = (int64_t)pb_find_u64(message, fields->lease);
    if (fields->peer_url != 0)
        record->peer_url = pb_find_bytes(message, fields->peer_url);
    if (record->peer_url.len != 0 && memchr(record->peer_url.data, '@', record->peer_url.len))
        record->peer_url = BYTES_EMPTY; /* It may contain a password. */
}

static const char *choice(uint64_t value, const char *zero, const char *one, const char *two)
{
    return value == 0 ? zero : value == 1 ? one : value == 2 ? two : NULL;
}

static void describe_permission(struct audit_record *record, struct bytes message, uint32_t key,
                                uint32_t range_end)
{
    record->permission_key = pb_find_bytes(message, key);
    record->permission_end = pb_find_bytes(message, range_end);
}

static void describe_details(struct audit_record *record, const struct etcd_method *method,
                             struct bytes message, struct bytes reply)
{
    struct bytes part;

    switch (method->index) {
    case ETCD_METHOD_authenticate:
        record->user = pb_find_bytes(message, PB_AUTHENTICATE_REQUEST__NAME);
        break;
    case ETCD_METHOD_user_add: /* An empty new name has the same error as a missing login. */
        if (record->target_user.len == 0 &&
            record->error == grpc_status_of_outcome(OUT_USER_EMPTY).text)
            record->result = AUDIT_FAILED;
        break;
    case ETCD_METHOD_compact:
        record->compact_revision = pb_find_u64(message, PB_COMPACTION_REQUEST__REVISION);
        break;
    case ETCD_METHOD_lease_grant:
        if (reply.len != 0)
            record->lease = (int64_t)pb_find_u64(reply, PB_LEASE_GRANT_RESPONSE__ID);
        break;
    case ETCD_METHOD_member_add:
        part = pb_find_bytes(reply, PB_MEMBER_ADD_RESPONSE__MEMBER);
        record->member = pb_find_u64(part, PB_MEMBER__ID);
        break;
    case ETCD_METHOD_alarm:
        record->action =
            choice(pb_find_u64(message, PB_ALARM_REQUEST__ACTION), "get", "activate", "deactivate");
        break;
    case ETCD_METHOD_downgrade:
        record->action = choice(pb_find_u64(message, PB_DOWNGRADE_REQUEST__ACTION), "validate",
                                "enable", "cancel");
        break;
    case ETCD_METHOD_role_grant:
        part = pb_find_bytes(message, PB_AUTH_ROLE_GRANT_PERMISSION_REQUEST__PERM);
        record->permission =
            choice(pb_find_u64(part, PB_PERMISSION__PERM_TYPE), "read", "write", "readwrite");
        describe_permission(record, part, PB_PERMISSION__KEY, PB_PERMISSION__RANGE_END);
        break;
    case ETCD_METHOD_role_revoke:
        describe_permission(record, message, PB_AUTH_ROLE_REVOKE_PERMISSION_REQUEST__KEY,
                            PB_AUTH_ROLE_REVOKE_PERMISSION_REQUEST__RANGE_END);
        break;
    default:
        break;
    }
}

bool audit_describe_message(struct audit_record *record, const struct etcd_method *method,
                            struct bytes message, struct audit_effects *effects, struct bytes reply)
{
    struct collector c = {.record = record, .effects = record->result == AUDIT_OK ? effects : NULL};

    request_keys_walk(
        method, message,
        &(struct request_key_visitor){.visit = collect_key, .choose = choose_branch, .user = &c});
    describe_target(record, &target_fields[method->index], message);
    describe_details(record, method, message, reply);
    /* Otherwise the response has the revision of somebody else's write. */
    if (record->result == AUDIT_OK && (c.has_change || method->index == ETCD_METHOD_lease_revoke))
        record->revision = effects->revision;
    return method->index != ETCD_METHOD_txn || c.has_write;
}
