/*
 * Turns the result of a finished job (auth_service_jobs.c) into the response to its caller: a
 * signed identity, a new token, a ticket, or an error.
 */
#include "stored/auth/auth_service_internal.h"

#include <openssl/crypto.h>
#include <openssl/rand.h>

#include "lib/auth/auth_jwt.h"
#include "lib/proto/gatewayd_stored.h"
#include "lib/proto/outcome.h"
#include "lib/proto/ticket.h"
#include "lib/util/buf.h"
#include "lib/util/clock.h"
#include "lib/util/hash/sha256.h"
#include "lib/util/macros.h"
#include "stored/auth_store/auth_check.h"
#include "stored/auth_store/auth_store.h"
#include "stored/kv/kv.h"
#include "stored/kv/apply/kv_auth.h"
#include "stored/kv/apply/kv_v2.h"
#include "stored/links/gateways.h"
#include "stored/links/raftd_link.h"
#include "stored/turn/turn.h"
#include "stored/v2/v2_auth.h"
#include "stored/v2/v2_store.h"

enum { TICKET_INTERVAL_MS_MAX = 3600 * 1000 };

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

/* The key also signs stamps, none of which begins with a letter. */
static void sign_ticket(const struct auth_store *a, const uint8_t *digest, struct buf *out)
{
    uint8_t text[1 + SHA256_BYTES] = {'T'}, mac[SHA256_BYTES];

    memcpy(text + 1, digest, SHA256_BYTES);
    sha256_hmac(bytes_of(a->key, sizeof(a->key)), bytes_of(text, sizeof(text)), mac);
    for (size_t i = 0; i < TICKET_SIGNATURE_CHARS / 2; i++)
        buf_appendf(out, "%02x", mac[i]);
}

/* Puts the answer to PROTO_AUTH_CLAIM_NEW_TICKET into the scratch buffer. */
void stored_auth_put_ticket(struct stored_auth *auth, const uint8_t *digest, uint64_t interval_ms)
{
    CLEANUP(buf_fini) struct buf signature = BUF_INIT;
    const struct auth_store *a = kv_auth_store(kv_of(auth));

    if (a->has_key)
        sign_ticket(a, digest, &signature);
    stored_auth_put_identity(auth->args.scratch, buf_bytes(&signature),
                             MIN(interval_ms, (uint64_t)TICKET_INTERVAL_MS_MAX));
}

bool stored_auth_has_signed(struct stored_auth *auth, const uint8_t *digest, struct bytes ticket)
{
    CLEANUP(buf_fini) struct buf signature = BUF_INIT;
    const struct auth_store *a = kv_auth_store(kv_of(auth));

    if (!a->has_key || ticket.len < TICKET_SIGNATURE_CHARS)
        return false;
    sign_ticket(a, digest, &signature);
    return CRYPTO_memcmp(signature.data, ticket.data, signature.len) == 0;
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
    uint8_t digest[SHA256_BYTES];

    if (job->revision != kv_auth_store(kv_of(auth))->revision)
        return OUT_INVALID_AUTH_TOKEN;
    sha256_of(buf_bytes(&job->secret), digest);
    stored_auth_put_ticket(auth, digest, TICKET_INTERVAL_MS_MAX);
    return OUT_OK;
}

/* Like an open stream, a ticket outlasts the changes that leave its user's password alone. */
static int answer_ticket(struct stored_auth *auth, const struct stored_auth_job *job)
{
    const struct auth_store *a = kv_auth_store(kv_of(auth));
    struct auth_identity identity = {.name = buf_bytes(&job->name), .revision = a->revision};

    if (auth_store_user(a, identity.name) == NULL)
        return OUT_INVALID_AUTH_TOKEN;
    return stored_auth_vouch(auth, &identity, IDENTITY_MS_MAX);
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
