/*
 * Auth service (etcd rpc.proto Auth). Users and roles are replicated state: changes are proposals,
 * questions are linearizable reads, and stored decides who may.
 *
 * A password goes to stored and nowhere else: stored makes the hash that is then proposed, or says
 * that it was right. What of it was in the request is wiped when the call ends (.secret).
 *
 * Logging in: stored checks the password and vouches for the user. With JWT it adds the token; with
 * simple tokens 16 letters are chosen here and proposed, as their hash, under that identity, so
 * that every member knows the token. When auth changed in between, it starts again, as in etcd.
 */
#include "gatewayd/v3/call.h"

#include <assert.h>
#include <errno.h>
#include <inttypes.h>
#include <openssl/rand.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include "gatewayd/backend/backend.h"
#include "gatewayd/gatewayd.h"
#include "gatewayd/v3/identity.h"
#include "gatewayd/v3/relay.h"
#include "lib/etcd/fields.h"
#include "lib/loop/loop.h"
#include "lib/proto/outcome.h"
#include "lib/util/text/base64.h"
#include "lib/util/macros.h"
#include "lib/util/hash/sha256.h"
#include "lib/util/xmalloc.h"
#include "lib/wire/pb.h"
#include "lib/wire/wire.h"

enum {
    TOKEN_LETTERS = 16,
    LOGIN_RETRY_MS = 5000, /* while auth keeps changing */
};

static void wipe(struct bytes secret)
{
    if (secret.len > 0)
        explicit_bzero((void *)(uintptr_t)secret.data, secret.len);
}

/* ---- passwords that become hashes ---- */

struct password_state {
    enum proto_kind kind;
    struct bytes name, password, options;
    struct bytes hashed; /* the client's own hash, in base64 */
    struct buf proposal;
};

static void free_password_state(struct grpc_call *call)
{
    struct password_state *p = call->state;

    wipe(call->base.message);
    buf_fini(&p->proposal);
    free(p);
}

static void encode_proposal(struct password_state *p, struct bytes hash)
{
    buf_clear(&p->proposal);
    pb_put_bytes(&p->proposal, PB_AUTH_USER_ADD_REQUEST__NAME, p->name);
    if (p->kind == PROTO_KIND_USER_ADD) {
        pb_put_bytes(&p->proposal, PB_AUTH_USER_ADD_REQUEST__OPTIONS, p->options);
        pb_put_bytes(&p->proposal, PB_AUTH_USER_ADD_REQUEST__HASHED_PASSWORD, hash);
    } else {
        pb_put_bytes(&p->proposal, PB_AUTH_USER_CHANGE_PASSWORD_REQUEST__HASHED_PASSWORD, hash);
    }
}

static void propose_hash(struct grpc_call *call, struct bytes hash)
{
    struct password_state *p = call->state;

    encode_proposal(p, hash);
    grpc_forward_proposal_of(call, p->kind, buf_bytes(&p->proposal));
}

/* A hash can take seconds, in which the caller's token may have been revoked. The caller is therefore
 * admitted again, and with_password then finds the proposal. */
static void admit_again(struct grpc_call *call, struct bytes hash)
{
    encode_proposal(call->state, hash);
    call->has_read_index = false;
    grpc_auth_run(call);
}

static void on_hash(struct backend_call *backend, int outcome, struct bytes part,
                    uint64_t total_bytes)
{
    struct grpc_call *call = CONTAINER_OF(backend, struct grpc_call, backend);

    if (outcome != OUT_OK)
        grpc_fail_outcome(call, outcome);
    else if (part.len != total_bytes)
        grpc_fail_outcome(call, OUT_INTERNAL); /* a hash is never sent in parts */
    else
        admit_again(call, part);
}

static bool decode_no_password(struct bytes options, bool *ret)
{
    struct pb_reader r = pb_reader(options);
    struct pb_field f;

    *ret = false;
    while (pb_next(&r, &f))
        if (f.number == PB_USER_ADD_OPTIONS__NO_PASSWORD && f.type == PB_VARINT)
            *ret = f.value != 0;
    return !r.bad;
}

static_assert(PB_AUTH_USER_ADD_REQUEST__NAME == PB_AUTH_USER_CHANGE_PASSWORD_REQUEST__NAME,
              "decode_password_request serves both");
static_assert(PB_AUTH_USER_ADD_REQUEST__PASSWORD == PB_AUTH_USER_CHANGE_PASSWORD_REQUEST__PASSWORD,
              "decode_password_request serves both");

static bool decode_password_request(struct bytes message, struct password_state *p)
{
    struct pb_reader r = pb_reader(message);
    struct pb_field f;

    while (pb_next(&r, &f)) {
        if (f.type != PB_LENGTH)
            continue;
        if (f.number == PB_AUTH_USER_ADD_REQUEST__NAME)
            p->name = f.bytes;
        else if (f.number == PB_AUTH_USER_ADD_REQUEST__PASSWORD)
            p->password = f.bytes;
        else if (f.number == PB_AUTH_USER_ADD_REQUEST__OPTIONS && p->kind == PROTO_KIND_USER_ADD)
            p->options = f.bytes;
        else if (f.number == (p->kind == PROTO_KIND_USER_ADD
                                  ? PB_AUTH_USER_ADD_REQUEST__HASHED_PASSWORD
                                  : PB_AUTH_USER_CHANGE_PASSWORD_REQUEST__HASHED_PASSWORD))
            p->hashed = f.bytes;
    }
    return !r.bad;
}

/* Only bcrypt: libcrypt would also accept weak methods, with which nobody can log in at etcd. Returns
 * the cost, or -1 unless the form is "$2a$10$" and 53 characters. */
static int bcrypt_cost(struct bytes hash)
{
    static const char alphabet[] =
        "./ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789";
    enum { PREFIX_BYTES = 7, BCRYPT_BYTES = 60 };
    char text[BCRYPT_BYTES + 1] = "";

    if (hash.len != BCRYPT_BYTES)
        return -1;
    memcpy(text, hash.data, hash.len);
    if (memcmp(text, "$2", 2) != 0 || strspn(text + 2, "abxy") != 1 || text[3] != '$' ||
        strspn(text + 4, "0123456789") != 2 || text[6] != '$' ||
        strspn(text + PREFIX_BYTES, alphabet) != BCRYPT_BYTES - PREFIX_BYTES)
        return -1;
    return (text[4] - '0') * 10 + text[5] - '0';
}

static void propose_clients_hash(struct grpc_call *call, struct bytes text)
{
    enum { COST_MIN = 4, COST_MAX = 16 }; /* Each step doubles the time of every login attempt. */
    CLEANUP(buf_fini) struct buf hash = BUF_INIT;
    int cost = base64_decode(&hash, text) == 0 ? bcrypt_cost(buf_bytes(&hash)) : -1;

    if (cost < 0)
        server_call_end(&call->base, GRPC_INVALID_ARGUMENT,
                        "etcdserver: hashedPassword is not a bcrypt hash in base64");
    else if (cost < COST_MIN || cost > COST_MAX)
        server_call_end(&call->base, GRPC_INVALID_ARGUMENT,
                        "etcdserver: the bcrypt cost of hashedPassword is not between 4 and 16");
    else
        propose_hash(call, buf_bytes(&hash));
}

static void with_password(struct grpc_call *call, enum proto_kind kind)
{
    struct password_state *p = call->state;
    bool no_password = false;

    if (p != NULL) {
        grpc_forward_proposal_of(call, kind, buf_bytes(&p->proposal));
        return;
    }
    p = xcalloc(1, sizeof(*p));
    p->kind = kind;
    call->state = p;
    call->free_state = free_password_state;
    if (!decode_password_request(call->base.message, p) ||
        !decode_no_password(p->options, &no_password)) {
        grpc_fail_outcome(call, OUT_MALFORMED);
        return;
    }
    if (!no_password && p->password.len == 0 && p->hashed.len != 0) {
        propose_clients_hash(call, p->hashed);
        return;
    }
    /* As in etcd 3.7, a change to the empty password leaves none that logs in. */
    if (no_password || (kind == PROTO_KIND_USER_CHANGE_PASSWORD && p->password.len == 0)) {
        propose_hash(call, BYTES_EMPTY);
        return;
    }
    call->backend.done = on_hash;
    call->backend.body = p->password;
    call->backend.deadline_ns = call->base.deadline_ns;
    backend_read(call->gw->backend, &call->backend, PROTO_READ_AUTH_HASH, false);
}

static void user_add(struct grpc_call *call)
{
    with_password(call, PROTO_KIND_USER_ADD);
}

static void user_change_password(struct grpc_call *call)
{
    with_password(call, PROTO_KIND_USER_CHANGE_PASSWORD);
}

/* ---- logging in ---- */

struct login_state {
    char letters[TOKEN_LETTERS];
    uint8_t digest[SHA256_BYTES];
    struct buf stamp;
};

static void start_login(struct grpc_call *call);

static void free_login_state(struct grpc_call *call)
{
    struct login_state *l = call->state;

    wipe(call->base.message);
    buf_fini(&l->stamp);
    explicit_bzero(l, sizeof(*l));
    free(l);
}

static void reply_token(struct grpc_call *call, struct bytes response, struct bytes token)
{
    CLEANUP(buf_fini) struct buf reply = BUF_INIT;

    buf_append_bytes(&reply, response);
    pb_put_bytes(&reply, PB_AUTHENTICATE_RESPONSE__TOKEN, token);
    grpc_reply(call, buf_bytes(&reply));
}

/* Auth changed between the check of the password and the token. */
static bool try_again(struct grpc_call *call, int outcome)
{
    uint64_t took_ns = loop_now_ns(call->gw->loop) - call->base.request->started_ns;

    if (outcome != OUT_AUTH_OLD_REVISION || took_ns > (uint64_t)LOGIN_RETRY_MS * 1000000)
        return false;
    start_login(call);
    return true;
}

static void on_token(struct backend_call *backend, int outcome, struct bytes part,
                     uint64_t total_bytes)
{
    struct grpc_call *call = CONTAINER_OF(backend, struct grpc_call, backend);
    struct login_state *l = call->state;
    struct wire_reader r = wire_reader(part);
    char token[TOKEN_LETTERS + 24];
    uint64_t index;

    if (outcome != OUT_OK) {
        if (!try_again(call, outcome))
            grpc_fail_outcome(call, outcome);
        return;
    }
    index = wire_get_u64(&r);
    if (r.bad || part.len != total_bytes) {
        grpc_fail_outcome(call, OUT_INTERNAL);
        return;
    }
    /* etcd waits for the index of a token that looks like its own, so after a return to etcd, whose
     * log starts over, requests would time out and never be refused. */
    snprintf(token, sizeof(token), "%.*s.%" PRIu64 "c", TOKEN_LETTERS, l->letters, index);
    reply_token(call, wire_rest(&r), bytes_str(token));
    explicit_bzero(token, sizeof(token));
}

/* Each letter equally likely: a byte beyond a multiple of 52 is not used. */
static bool choose_letters(char letters[TOKEN_LETTERS])
{
    static const char alphabet[] = "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ";
    enum { LETTERS = sizeof(alphabet) - 1, USABLE = 256 / LETTERS * LETTERS };
    size_t have = 0;

    while (have < TOKEN_LETTERS) {
        uint8_t random[TOKEN_LETTERS * 2];

        if (RAND_bytes(random, (int)sizeof(random)) != 1)
            return false;
        for (size_t i = 0; i < sizeof(random) && have < TOKEN_LETTERS; i++)
            if (random[i] < USABLE)
                letters[have++] = alphabet[random[i] % LETTERS];
    }
    return true;
}

static void propose_token(struct grpc_call *call, struct bytes stamp)
{
    struct login_state *l = call->state;

    if (!choose_letters(l->letters)) {
        grpc_fail_outcome(call, OUT_INTERNAL);
        return;
    }
    sha256_of(bytes_of(l->letters, TOKEN_LETTERS), l->digest);
    buf_clear(&l->stamp);
    buf_append_bytes(&l->stamp, stamp);
    call->backend.done = on_token;
    call->backend.body = bytes_of(l->digest, sizeof(l->digest));
    call->backend.identity = buf_bytes(&l->stamp);
    backend_propose(call->gw->backend, &call->backend, PROTO_KIND_AUTH_TOKEN);
}

static void on_login(struct backend_call *backend, int outcome, struct bytes part,
                     uint64_t total_bytes)
{
    struct grpc_call *call = CONTAINER_OF(backend, struct grpc_call, backend);
    struct proto_auth_login login;

    if (outcome == OUT_OK &&
        (part.len != total_bytes || proto_auth_login_decode(part, &login) != 0))
        outcome = OUT_INTERNAL;
    if (outcome != OUT_OK) {
        if (!try_again(call, outcome))
            grpc_fail_outcome(call, outcome);
        return;
    }
    server_request_set_user(call->base.request, proto_stamp_user(login.stamp));
    if (login.token.len > 0)
        reply_token(call, login.response, login.token);
    else
        propose_token(call, login.stamp);
}

static void start_login(struct grpc_call *call)
{
    call->backend.done = on_login;
    call->backend.body = call->base.message;
    call->backend.identity = BYTES_EMPTY;
    call->backend.deadline_ns = call->base.deadline_ns;
    backend_read(call->gw->backend, &call->backend, PROTO_READ_AUTH_LOGIN, true);
}

static void authenticate(struct grpc_call *call)
{
    struct login_state *l = xcalloc(1, sizeof(*l));

    call->state = l;
    call->free_state = free_login_state;
    start_login(call);
}

/* ---- the rest is passed on ---- */

#define PROPOSAL(name, kind)                                                                       \
    static void name(struct grpc_call *call)                                                       \
    {                                                                                              \
        grpc_forward_proposal(call, kind);                                                         \
    }
#define QUESTION(name, kind)                                                                       \
    static void name(struct grpc_call *call)                                                       \
    {                                                                                              \
        grpc_forward_read(call, kind, true);                                                       \
    }

PROPOSAL(auth_disable, PROTO_KIND_AUTH_DISABLE)
PROPOSAL(user_delete, PROTO_KIND_USER_DELETE)
PROPOSAL(user_grant_role, PROTO_KIND_USER_GRANT_ROLE)
PROPOSAL(user_revoke_role, PROTO_KIND_USER_REVOKE_ROLE)
PROPOSAL(role_add, PROTO_KIND_ROLE_ADD)
PROPOSAL(role_delete, PROTO_KIND_ROLE_DELETE)
PROPOSAL(role_grant_permission, PROTO_KIND_ROLE_GRANT_PERMISSION)
PROPOSAL(role_revoke_permission, PROTO_KIND_ROLE_REVOKE_PERMISSION)
QUESTION(auth_status, PROTO_READ_AUTH_STATUS)
QUESTION(user_get, PROTO_READ_USER_GET)
QUESTION(user_list, PROTO_READ_USER_LIST)
QUESTION(role_get, PROTO_READ_ROLE_GET)
QUESTION(role_list, PROTO_READ_ROLE_LIST)

const struct v3_handler v3_auth_disable = {.run = auth_disable};
const struct v3_handler v3_auth_status = {.run = auth_status};
const struct v3_handler v3_authenticate = {.run = authenticate};
const struct v3_handler v3_user_add = {.run = user_add};
const struct v3_handler v3_user_get = {.run = user_get};
const struct v3_handler v3_user_list = {.run = user_list};
const struct v3_handler v3_user_delete = {.run = user_delete};
const struct v3_handler v3_user_passwd = {.run = user_change_password};
const struct v3_handler v3_user_grant = {.run = user_grant_role};
const struct v3_handler v3_user_revoke = {.run = user_revoke_role};
const struct v3_handler v3_role_add = {.run = role_add};
const struct v3_handler v3_role_get = {.run = role_get};
const struct v3_handler v3_role_list = {.run = role_list};
const struct v3_handler v3_role_delete = {.run = role_delete};
const struct v3_handler v3_role_grant = {.run = role_grant_permission};
const struct v3_handler v3_role_revoke = {.run = role_revoke_permission};
