/*
 * Turns the result of a finished job (auth_service_jobs.c) into the response to its caller: a
 * signed identity, a new token, a ticket, or an error.
 */
#include "stored/auth/auth_service_internal.h"

#include <inttypes.h>
#include <openssl/crypto.h>
#include <openssl/rand.h>
#include <stdlib.h>

#include "lib/auth/auth_jwt.h"
#include "lib/proto/gatewayd_stored.h"
#include "lib/proto/outcome.h"
#include "lib/proto/ticket.h"
#include "lib/util/buf.h"
#include "lib/util/clock.h"
#include "lib/util/hash/crc32c.h"
#include "lib/util/hash/sha256.h"
#include "lib/util/macros.h"
#include "stored/auth_store/auth_check.h"
#include "stored/auth_store/auth_store.h"
#include "stored/auth_store/auth_tokens.h"
#include "stored/kv/kv.h"
#include "stored/kv/apply/kv_auth.h"
#include "stored/kv/apply/kv_v2.h"
#include "stored/links/gateways.h"
#include "stored/links/raftd_link.h"
#include "stored/turn/turn.h"
#include "stored/v2/v2_auth.h"
#include "stored/v2/v2_store.h"

/* A ticket's signature has these numbers in hex, and then the MAC. A name can be too long for a
 * header field, so its CRC stands for it. */
enum { TICKET_REVISION_CHARS = 16, TICKET_NAME_CHARS = 8 };

void stored_auth_put_identity(struct buf *out, struct bytes stamp, uint64_t valid_ms)
{
    proto_auth_identity_encode(
        out, &(struct proto_auth_identity){.valid_ms = (uint32_t)valid_ms, .stamp = stamp});
}

/* Puts a stamp for the identity into the scratch buffer. */
int stored_auth_vouch(struct stored_auth *auth, const struct auth_identity *identity,
                      uint64_t valid_ms)
{
    CLEANUP(buf_fini) struct buf stamp = BUF_INIT;
    int outcome = kv_auth_make_stamp(kv_of(auth), identity, &stamp);

    buf_clear(auth->args.scratch);
    if (outcome == OUT_OK)
        stored_auth_put_identity(auth->args.scratch, buf_bytes(&stamp), valid_ms);
    return outcome;
}

/* The key also signs stamps and snapshot tokens, none of which begins with a T. */
static void sign_ticket(const struct auth_store *a, const struct auth_user *user, uint64_t revision,
                        const struct auth_token_id *token, struct buf *out)
{
    CLEANUP(buf_fini) struct buf text = BUF_INIT;
    uint8_t mac[SHA256_BYTES];

    buf_appendf(out, "%0*" PRIx64 "%0*" PRIx32, TICKET_REVISION_CHARS, revision, TICKET_NAME_CHARS,
                crc32c(0, user->name.data, user->name.len));
    buf_appendf(&text, "T%" PRIu64 " %" PRIu64 " %zu ", revision, token->index, user->name.len);
    buf_append_bytes(&text, buf_bytes(&user->name));
    buf_append(&text, token->digest, sizeof(token->digest));
    buf_append_bytes(&text, buf_bytes(&user->password));
    sha256_hmac(bytes_of(a->key, sizeof(a->key)), buf_bytes(&text), mac);
    for (size_t i = 0; out->len < TICKET_SIGNATURE_CHARS; i++)
        buf_appendf(out, "%02x", mac[i]);
}

/* Puts the answer to PROTO_AUTH_CLAIM_NEW_TICKET into the scratch buffer. */
int stored_auth_put_ticket(struct stored_auth *auth, const struct auth_token_id *token,
                           struct bytes name)
{
    CLEANUP(buf_fini) struct buf signature = BUF_INIT;
    const struct auth_store *a = kv_auth_store(kv_of(auth));
    const struct auth_user *user = auth_store_user(a, name);

    if (user == NULL || !a->has_key)
        return OUT_INVALID_AUTH_TOKEN;
    sign_ticket(a, user, a->revision, token, &signature);
    stored_auth_put_identity(auth->args.scratch, buf_bytes(&signature), 0);
    return OUT_OK;
}

static uint64_t hex_at(struct bytes ticket, size_t at, size_t len)
{
    char text[TICKET_REVISION_CHARS + 1] = "";

    memcpy(text, ticket.data + at, len);
    return strtoull(text, NULL, 16);
}

/* Like an open stream, a ticket outlasts the changes that leave its user's password alone. */
int stored_auth_check_ticket(struct stored_auth *auth, const struct auth_token_id *token,
                             struct bytes ticket, struct auth_identity *ret)
{
    const struct auth_store *a = kv_auth_store(kv_of(auth));
    uint64_t revision, name_crc;

    if (!a->has_key || ticket.len < TICKET_SIGNATURE_CHARS)
        return OUT_INVALID_AUTH_TOKEN;
    revision = hex_at(ticket, 0, TICKET_REVISION_CHARS);
    name_crc = hex_at(ticket, TICKET_REVISION_CHARS, TICKET_NAME_CHARS);
    for (size_t i = 0; i < a->user_count; i++) {
        CLEANUP(buf_fini) struct buf signature = BUF_INIT;
        const struct auth_user *user = &a->users[i];

        /* The revision ends a ticket if a client has supplied the same hash once more. */
        if (crc32c(0, user->name.data, user->name.len) != name_crc ||
            revision < user->password_revision)
            continue;
        sign_ticket(a, user, revision, token, &signature);
        if (CRYPTO_memcmp(signature.data, ticket.data, signature.len) == 0) {
            *ret = (struct auth_identity){.name = buf_bytes(&user->name), .revision = a->revision};
            return OUT_OK;
        }
    }
    return OUT_INVALID_AUTH_TOKEN;
}

/* Whether the JWT was issued for its user's current password (tokens.md). auth_check refuses a user
 * who does not exist. */
static int check_jwt_password(const struct auth_store *a, const struct stored_auth_job *job)
{
    const struct auth_user *user = auth_store_user(a, buf_bytes(&job->name));

    /* This member may lag, so gatewayd asks again. If the token is from before a restore instead, an
     * identity with its revision would outlast the next changes. */
    if (job->revision > a->revision)
        return OUT_AUTH_OLD_REVISION;
    if (user == NULL)
        return OUT_OK;
    if (job->revision < user->password_revision)
        return OUT_INVALID_AUTH_TOKEN;
    if (job->password_id == 0)
        return job->revision >= a->decoded_revision ? OUT_OK : OUT_INVALID_AUTH_TOKEN;
    return job->password_id == auth_jwt_password_id(buf_bytes(&user->password))
               ? OUT_OK
               : OUT_INVALID_AUTH_TOKEN;
}

/* A JWT from before a change of users or roles may not read keys, so it gets no ticket that would. */
static int answer_new_ticket(struct stored_auth *auth, const struct stored_auth_job *job)
{
    struct auth_token_id token = {0};

    if (job->revision != kv_auth_store(kv_of(auth))->revision)
        return OUT_INVALID_AUTH_TOKEN;
    sha256_of(buf_bytes(&job->secret), token.digest);
    return stored_auth_put_ticket(auth, &token, buf_bytes(&job->name));
}

static int answer_ticket(struct stored_auth *auth, const struct stored_auth_job *job)
{
    struct auth_identity identity;
    struct auth_token_id token = {0};
    int outcome;

    sha256_of(buf_bytes(&job->secret), token.digest);
    outcome = stored_auth_check_ticket(auth, &token,
                                       bytes_of(job->signature, sizeof(job->signature)), &identity);
    return outcome == OUT_OK ? stored_auth_vouch(auth, &identity, IDENTITY_MS_MAX) : outcome;
}

static int answer_jwt(struct stored_auth *auth, const struct stored_auth_job *job)
{
    struct auth_identity identity = {.name = buf_bytes(&job->name), .revision = job->revision};
    uint64_t valid_ms = IDENTITY_MS_MAX, now_s = (uint64_t)(clock_unix_ns() / 1000000000);
    int outcome = check_jwt_password(kv_auth_store(kv_of(auth)), job);

    if (outcome != OUT_OK)
        return outcome;
    if (job->has_ticket)
        return answer_ticket(auth, job);
    if (job->wants_ticket)
        return answer_new_ticket(auth, job);
    if (job->expires_s != 0) {
        if (job->expires_s <= now_s)
            return OUT_INVALID_AUTH_TOKEN;
        valid_ms = MIN(valid_ms / 1000, job->expires_s - now_s) * 1000;
    }
    return stored_auth_vouch(auth, &identity, valid_ms);
}

static int answer_login(struct stored_auth *auth, const struct stored_auth_job *job)
{
    struct auth_identity identity = {.name = buf_bytes(&job->name), .revision = job->revision};
    struct kv_header header = stored_raftd_header(auth->args.raftd);
    CLEANUP(buf_fini) struct buf stamp = BUF_INIT;
    CLEANUP(buf_fini) struct buf response = BUF_INIT;
    int outcome;

    if (job->name.len == 0)
        return OUT_AUTH_FAILED; /* The user does not exist, even if nobodys_hash matched. */
    if (kv_auth_store(kv_of(auth))->revision != job->revision)
        return OUT_AUTH_OLD_REVISION; /* gatewayd asks again */
    outcome = kv_auth_make_stamp(kv_of(auth), &identity, &stamp);
    if (outcome != OUT_OK)
        return outcome;
    kv_auth_put_header(kv_of(auth), &header, &response);
    buf_clear(auth->args.scratch);
    proto_auth_login_encode(auth->args.scratch,
                            &(struct proto_auth_login){.stamp = buf_bytes(&stamp),
                                                       .token = buf_bytes(&job->token),
                                                       .response = buf_bytes(&response)});
    return OUT_OK;
}

int stored_auth_vouch_v2(struct stored_auth *auth, struct bytes user)
{
    CLEANUP(buf_fini) struct buf stamp = BUF_INIT;
    int outcome = kv_v2_make_stamp(kv_of(auth), user, &stamp);

    buf_clear(auth->args.scratch);
    if (outcome == OUT_OK)
        stored_auth_put_identity(auth->args.scratch, buf_bytes(&stamp), IDENTITY_MS_MAX);
    return outcome;
}

/* The password may have changed while the worker checked it. */
static int answer_v2_login(struct stored_auth *auth, const struct stored_auth_job *job)
{
    const struct v2_account *user =
        v2_accounts_find(&kv_v2(kv_of(auth))->auth.users, buf_bytes(&job->name));

    if (job->name.len == 0 || user == NULL ||
        !bytes_eq(buf_bytes(&user->password), buf_bytes(&job->hash)))
        return OUT_AUTH_FAILED;
    return stored_auth_vouch_v2(auth, buf_bytes(&job->name));
}

static int answer_password(struct stored_auth *auth, const struct stored_auth_job *job)
{
    const struct auth_store *a = kv_auth_store(kv_of(auth));
    struct auth_identity identity = {.name = buf_bytes(&job->name), .revision = a->revision};
    const struct auth_user *user = auth_store_user(a, identity.name);

    if (job->name.len == 0 || user == NULL ||
        !bytes_eq(buf_bytes(&user->password), buf_bytes(&job->hash)))
        return OUT_AUTH_FAILED;
    return stored_auth_vouch(auth, &identity, IDENTITY_MS_MAX);
}

void stored_auth_answer(struct stored_auth *auth, const struct stored_auth_job *job)
{
    struct stored_gateway *gw = &auth->args.gateways->items[job->gateway];
    int outcome = job->outcome;

    if (gw->generation != job->generation || stored_turn_is_stopping(auth->args.turn) ||
        kv_of(auth) == NULL)
        return;
    if (outcome == OUT_OK) {
        buf_clear(auth->args.scratch);
        switch (job->type) {
        case JOB_LOGIN:
            outcome = answer_login(auth, job);
            break;
        case JOB_HASH:
            buf_append_bytes(auth->args.scratch, buf_bytes(&job->hash));
            break;
        case JOB_JWT:
            outcome = answer_jwt(auth, job);
            break;
        case JOB_PASSWORD:
            outcome = answer_password(auth, job);
            break;
        case JOB_V2_LOGIN:
            outcome = answer_v2_login(auth, job);
            break;
        }
    }
    stored_gateway_send_result(gw, job->request_id, outcome,
                               outcome == OUT_OK ? buf_bytes(auth->args.scratch) : BYTES_EMPTY);
}
