/*
 * Implements the requests of the Auth service: it applies the entries that change users, roles and
 * tokens, and responds to the reads of them. kv_auth.c checks the permissions.
 */
#include "stored/kv/apply/kv_auth.h"

#include <errno.h>
#include <string.h>
#include "lib/etcd/fields.h"
#include "lib/proto/outcome.h"
#include "lib/proto/recovery.h"
#include "lib/util/macros.h"
#include "lib/wire/pb.h"
#include "lib/wire/wire.h"
#include "stored/kv/kv_internal.h"

/* ---- requests ---- */

/* The fields any of the service's requests has; what is not there is empty. */
struct request {
    struct bytes first, second, third, fourth; /* length-delimited fields by number */
    bool has_second;
};

static int decode(struct bytes body, struct request *ret)
{
    struct pb_reader r = pb_reader(body);
    struct pb_field f;

    *ret = (struct request){0};
    while (pb_next(&r, &f)) {
        if (f.type != PB_LENGTH)
            continue;
        switch (f.number) {
        case 1:
            ret->first = f.bytes;
            break;
        case 2:
            ret->second = f.bytes;
            ret->has_second = true;
            break;
        case 3:
            ret->third = f.bytes;
            break;
        case 4:
            ret->fourth = f.bytes;
            break;
        default:
            break;
        }
    }
    return r.bad ? OUT_MALFORMED : OUT_OK;
}

/* UserAddOptions{1: no_password} */
static int decode_no_password(struct bytes options, bool *ret)
{
    struct pb_reader r = pb_reader(options);
    struct pb_field f;

    *ret = false;
    while (pb_next(&r, &f))
        if (f.number == PB_USER_ADD_OPTIONS__NO_PASSWORD && f.type == PB_VARINT)
            *ret = f.value != 0;
    return r.bad ? OUT_MALFORMED : OUT_OK;
}

/* authpb.Permission{1: permType, 2: key, 3: range_end} */
static int decode_permission(struct bytes message, struct auth_permission_args *args)
{
    struct pb_reader r = pb_reader(message);
    struct pb_field f;

    while (pb_next(&r, &f)) {
        if (f.number == PB_PERMISSION__PERM_TYPE && f.type == PB_VARINT)
            args->type = (int32_t)f.value;
        else if (f.number == PB_PERMISSION__KEY && f.type == PB_LENGTH)
            args->key = f.bytes;
        else if (f.number == PB_PERMISSION__RANGE_END && f.type == PB_LENGTH)
            args->range_end = f.bytes;
    }
    return r.bad ? OUT_MALFORMED : OUT_OK;
}

/* ---- entries ---- */

/* NULL stands for a token of any user. A member that has restarted may lack the token. */
static void note_logout(struct kv *kv, const struct auth_token *token, uint64_t index)
{
    for (size_t i = 0; i < kv->auth.user_count; i++)
        if (token == NULL || bytes_eq(auth_token_user(token), buf_bytes(&kv->auth.users[i].name)))
            kv->auth.users[i].logout_index = index;
}

/* A client shows a digest only if it had the token, but only a daemon may end unnamed ones. */
static void end_tokens(struct kv *kv, const struct proto_payload *payload, uint64_t index)
{
    struct wire_reader r = wire_reader(payload->body);
    uint64_t last = wire_get_u64(&r);
    struct bytes digests = wire_rest(&r);
    bool is_logout = payload->origin_generation != 0;

    if (r.bad || digests.len % AUTH_TOKEN_DIGEST_BYTES != 0 || last >= index ||
        (is_logout && last != 0))
        return;
    if (last != 0)
        auth_tokens_end_up_to(&kv->auth_tokens, index, last);
    for (size_t at = 0; at < digests.len; at += AUTH_TOKEN_DIGEST_BYTES) {
        if (is_logout) {
            note_logout(kv, auth_tokens_find_digest(&kv->auth_tokens, digests.data + at), index);
            auth_tokens_note_logout(&kv->auth_tokens, digests.data + at);
        }
        auth_tokens_end(&kv->auth_tokens, index, digests.data + at);
    }
    kv->auth_tokens.logout_count += is_logout;
}

/* The identity logged in with a password that was right at its revision; since then nothing may
 * have changed. */
static int apply_token(struct kv *kv, const struct proto_payload *payload, uint64_t index)
{
    struct auth_token_id id = {.index = index};
    struct auth_identity who;
    int outcome;

    if (!kv->auth.enabled)
        return OUT_AUTH_NOT_ENABLED;
    if (payload->body.len != AUTH_TOKEN_DIGEST_BYTES) {
        end_tokens(kv, payload, index);
        return OUT_MALFORMED; /* See PROTO_KIND_AUTH_TOKEN. */
    }
    outcome = kv_auth_who_is(kv, payload->identity, &who);
    if (outcome != OUT_OK)
        return outcome;
    if (who.revision != kv->auth.revision)
        return OUT_AUTH_OLD_REVISION;
    memcpy(id.digest, payload->body.data, sizeof(id.digest));
    /* A login is never the first entry of its term. */
    auth_tokens_log_in(&kv->auth_tokens, &id, kv->applied_term, who.name);
    return OUT_OK;
}

static int apply_user(struct kv *kv, enum proto_kind kind, const struct request *m,
                      bool *ret_changed)
{
    struct auth_user_args args = {.name = m->first};
    int outcome;

    *ret_changed = true;
    switch (kind) {
    case PROTO_KIND_USER_ADD:
        outcome = decode_no_password(m->third, &args.no_password);
        args.password = m->fourth;
        return outcome != OUT_OK ? outcome : auth_store_user_add(&kv->auth, &args);
    case PROTO_KIND_USER_DELETE:
        outcome = auth_store_user_delete(&kv->auth, m->first);
        break;
    case PROTO_KIND_USER_CHANGE_PASSWORD:
        args.password = m->third;
        outcome = auth_store_user_set_password(&kv->auth, &args);
        break;
    case PROTO_KIND_USER_GRANT_ROLE:
        return auth_store_user_grant(&kv->auth, m->first, m->second, ret_changed);
    case PROTO_KIND_USER_REVOKE_ROLE:
        return auth_store_user_revoke(&kv->auth, m->first, m->second);
    default:
        PANIC("kind %d is not about users", (int)kind);
    }
    if (outcome == OUT_OK) {
        auth_tokens_end_user(&kv->auth_tokens, kv->applied_index + 1, m->first);
        kv->auth_tokens.logout_count++;
    }
    return outcome;
}

static int apply_role(struct kv *kv, enum proto_kind kind, const struct request *m)
{
    struct auth_permission_args args = {.role = m->first, .given = m->has_second};
    int outcome;

    switch (kind) {
    case PROTO_KIND_ROLE_ADD:
        return auth_store_role_add(&kv->auth, m->first);
    case PROTO_KIND_ROLE_DELETE:
        return auth_store_role_delete(&kv->auth, m->first);
    case PROTO_KIND_ROLE_GRANT_PERMISSION:
        outcome = decode_permission(m->second, &args);
        return outcome != OUT_OK ? outcome : auth_store_role_grant(&kv->auth, &args);
    case PROTO_KIND_ROLE_REVOKE_PERMISSION:
        args.key = m->second;
        args.range_end = m->third;
        return auth_store_role_revoke(&kv->auth, &args);
    default:
        PANIC("kind %d is not about roles", (int)kind);
    }
}

/* No password has that hash, but the admin socket can set another. A backup without users has yet to
 * skip the auth revisions that JWTs of the lost history name (restore/member_build.c). */
static int restore_logins(struct auth_store *a, struct bytes body, bool *ret_changed)
{
    const struct bytes root = BYTES_LIT("root");
    struct proto_recovery m;

    if (proto_recovery_decode(body, &m) != 0)
        return OUT_MALFORMED;
    if (a->user_count == 0)
        a->revision += (1 + (uint64_t)m.unix_us % 65536) << 24;
    (void)auth_store_role_add(a, root);
    (void)auth_store_user_add(a,
                              &(struct auth_user_args){.name = root, .password = BYTES_LIT("!")});
    (void)auth_store_user_grant(a, root, root, ret_changed);
    return auth_store_enable(a, ret_changed);
}

static int apply_change(struct kv *kv, const struct proto_payload *payload, bool *ret_changed)
{
    struct request m;
    int outcome;

    if (payload->kind == PROTO_KIND_RECOVERY)
        return restore_logins(&kv->auth, payload->body, ret_changed);
    *ret_changed = true;
    switch (payload->kind) {
    case PROTO_KIND_AUTH_KEY:
        return auth_store_set_key(&kv->auth, payload->body);
    case PROTO_KIND_AUTH_ENABLE:
        return auth_store_enable(&kv->auth, ret_changed);
    case PROTO_KIND_AUTH_DISABLE:
        auth_tokens_end_up_to(&kv->auth_tokens, kv->applied_index + 1, kv->applied_index);
        kv->auth_tokens.disabled_index = kv->applied_index;
        return auth_store_disable(&kv->auth, ret_changed);
    default:
        break;
    }
    outcome = decode(payload->body, &m);
    if (outcome != OUT_OK)
        return outcome;
    if (payload->kind >= PROTO_KIND_ROLE_ADD)
        return apply_role(kv, payload->kind, &m);
    return apply_user(kv, payload->kind, &m, ret_changed);
}

/* What an entry changes follows from its kind and body and from the state before it. */
int kv_auth_replay(struct kv *kv, struct bytes ops)
{
    struct wire_reader r = wire_reader(ops);
    uint64_t logout_count = kv->auth_tokens.logout_count;

    while (r.pos < r.end) {
        struct proto_payload payload = {.kind = (enum proto_kind)wire_get_u16(&r)};
        bool changed;

        payload.body = wire_get_bytes(&r);
        if (r.bad || apply_change(kv, &payload, &changed) != OUT_OK)
            return -EBADMSG;
    }
    kv->auth_tokens.logout_count = logout_count; /* They were announced when first applied. */
    kv->auth_generation++;
    return 0;
}

/* Rewrites a grant from etcd's log so that our rules give etcd's result, also in kv_auth_replay. */
static void translate_grant(const struct kv *kv, struct proto_payload *payload, struct buf *body)
{
    struct auth_permission_args args = {0};
    struct request m;
    size_t at;

    if (decode(payload->body, &m) != OUT_OK || !m.has_second ||
        decode_permission(m.second, &args) != OUT_OK)
        return;
    args.role = m.first;
    pb_put_bytes(body, PB_AUTH_ROLE_GRANT_PERMISSION_REQUEST__NAME, args.role);
    at = kv_pb_begin(body, PB_AUTH_ROLE_GRANT_PERMISSION_REQUEST__PERM);
    pb_put_i64(body, PB_PERMISSION__PERM_TYPE, auth_store_type_after_etcd_grant(&kv->auth, &args));
    pb_put_bytes(body, PB_PERMISSION__KEY, args.key);
    pb_put_bytes(body, PB_PERMISSION__RANGE_END, args.range_end);
    kv_pb_end(body, at);
    payload->body = buf_bytes(body);
}

int kv_auth_apply(struct kv *kv, const struct proto_payload *entry, uint64_t index,
                  const struct kv_header *header, struct buf *message)
{
    CLEANUP(buf_fini) struct buf translated = BUF_INIT;
    struct proto_payload payload = *entry;
    struct proto_carried carried;
    bool is_token = payload.kind == PROTO_KIND_AUTH_TOKEN, changed = false;
    int outcome;

    if (payload.kind == PROTO_KIND_ROLE_GRANT_PERMISSION && proto_carried_read(entry, &carried))
        translate_grant(kv, &payload, &translated);
    outcome = is_token ? apply_token(kv, &payload, index) : apply_change(kv, &payload, &changed);
    if (outcome != OUT_OK)
        return outcome;
    if (payload.kind == PROTO_KIND_AUTH_DISABLE)
        note_logout(kv, NULL, index);
    if (changed) {
        wire_put_u16(&kv->auth_ops, (uint16_t)payload.kind);
        wire_put_bytes(&kv->auth_ops, payload.body);
        kv->auth_generation++;
    }
    if (message != NULL) {
        if (is_token)
            wire_put_u64(message, index);
        kv_put_header(message, header, kv->revision);
    }
    return OUT_OK;
}

/* ---- questions ---- */

static void put_permission(struct buf *b, const struct auth_permission *p)
{
    size_t at = kv_pb_begin(b, PB_AUTH_ROLE_GET_RESPONSE__PERM);

    pb_put_u64(b, PB_PERMISSION__PERM_TYPE, (uint64_t)(int64_t)p->type);
    pb_put_bytes(b, PB_PERMISSION__KEY, buf_bytes(&p->key));
    pb_put_bytes(b, PB_PERMISSION__RANGE_END, buf_bytes(&p->range_end));
    kv_pb_end(b, at);
}

/* A user may ask about itself, and about roles it has. */
static int check_own(struct kv *kv, enum proto_read_kind kind, struct bytes stamp,
                     struct bytes name)
{
    struct auth_identity who;
    const struct auth_user *user;
    int outcome = OUT_OK;

    if (!kv->auth.enabled)
        return OUT_OK;
    outcome = kv_auth_who_is(kv, stamp, &who);
    if (outcome == OUT_OK)
        outcome = auth_check(&kv->auth, &who, &(struct auth_op){.type = AUTH_OP_ROOT});
    if (outcome != OUT_PERMISSION_DENIED)
        return outcome;
    user = auth_store_user(&kv->auth, who.name);
    if (user == NULL)
        return outcome;
    if (kind == PROTO_READ_USER_GET ? bytes_eq(name, who.name) : auth_user_has_role(user, name))
        return OUT_OK;
    return outcome;
}

static int read_user(struct kv *kv, struct bytes name, struct buf *message)
{
    const struct auth_user *user = auth_store_user(&kv->auth, name);

    if (user == NULL)
        return OUT_USER_NOT_FOUND;
    for (size_t i = 0; i < user->role_count; i++)
        pb_put_message(message, PB_AUTH_USER_GET_RESPONSE__ROLES, buf_bytes(&user->roles[i]));
    return OUT_OK;
}

static int read_role(struct kv *kv, struct bytes name, struct buf *message)
{
    const struct auth_role *role = auth_store_role(&kv->auth, name);

    if (role == NULL)
        return OUT_ROLE_NOT_FOUND;
    for (size_t i = 0; i < role->permission_count; i++)
        put_permission(message, &role->permissions[i]);
    return OUT_OK;
}

int kv_auth_read(struct kv *kv, enum proto_read_kind kind, struct bytes stamp, struct bytes body,
                 const struct kv_header *header, struct buf *message)
{
    struct request m;
    int outcome = decode(body, &m);

    if (outcome != OUT_OK)
        return outcome;
    if (kind == PROTO_READ_USER_GET || kind == PROTO_READ_ROLE_GET) {
        outcome = check_own(kv, kind, stamp, m.first);
        if (outcome != OUT_OK)
            return outcome;
    }
    kv_put_header(message, header, kv->revision);
    switch (kind) {
    case PROTO_READ_AUTH_STATUS:
        pb_put_bool(message, PB_AUTH_STATUS_RESPONSE__ENABLED, kv->auth.enabled);
        pb_put_u64(message, PB_AUTH_STATUS_RESPONSE__AUTH_REVISION, kv->auth.revision);
        return OUT_OK;
    case PROTO_READ_USER_GET:
        return read_user(kv, m.first, message);
    case PROTO_READ_ROLE_GET:
        return read_role(kv, m.first, message);
    case PROTO_READ_USER_LIST:
        for (size_t i = 0; i < kv->auth.user_count; i++)
            pb_put_message(message, PB_AUTH_USER_LIST_RESPONSE__USERS,
                           buf_bytes(&kv->auth.users[i].name));
        return OUT_OK;
    case PROTO_READ_ROLE_LIST:
        for (size_t i = 0; i < kv->auth.role_count; i++)
            pb_put_message(message, PB_AUTH_ROLE_LIST_RESPONSE__ROLES,
                           buf_bytes(&kv->auth.roles[i].name));
        return OUT_OK;
    default:
        return OUT_UNIMPLEMENTED;
    }
}
