/*
 * Handles the requests that authenticate a client, tells the gatewayds about changes of users and
 * tokens, and proposes the signing key. Slow checks of passwords and tokens run as jobs
 * (auth_service_jobs.c).
 */
#include "stored/auth/auth_service_internal.h"

#include <errno.h>
#include <openssl/rand.h>
#include <stdlib.h>
#include <string.h>

#include "lib/auth/auth_jwt.h"
#include "lib/etcd/fields.h"
#include "lib/ipc/ipc.h"
#include "lib/log/log.h"
#include "lib/loop/loop.h"
#include "lib/proto/gatewayd_stored.h"
#include "lib/proto/messages.h"
#include "lib/proto/outcome.h"
#include "lib/proto/ticket.h"
#include "lib/util/buf.h"
#include "lib/util/hash/crc32c.h"
#include "lib/util/containers/list.h"
#include "lib/util/macros.h"
#include "lib/util/xmalloc.h"
#include "lib/wire/pb.h"
#include "stored/auth_store/auth_check.h"
#include "lib/auth/auth_password.h"
#include "stored/auth/auth_snapshot.h"
#include "stored/auth_store/auth_store.h"
#include "stored/auth_store/auth_tokens.h"
#include "stored/auth/token_service.h"
#include "stored/kv/kv.h"
#include "stored/kv/apply/kv_auth.h"
#include "stored/links/gateways.h"
#include "stored/links/raftd_link.h"
#include "stored/state/state.h"
#include "stored/state/user_ages.h"
#include "stored/turn/turn.h"
#include "stored/v2/v2_auth.h"
#include "stored/v2/v2_store.h"
#include "stored/stored_conf.h"

enum {
    AUTH_KEY_RETRY_MS = 500,
    PASSWORD_BYTES_KEPT = 4096, /* a longer password matches no user */
};

/* An arbitrary bcrypt hash, so that a login takes equally long whether the user exists or not. */
static const char nobodys_hash[] =
    "abcdefghijklmnopqrstuuxozHNa8sOHEZwaidkaMalAhHhvIut0S"; /* the part after the cost */

/* ---- requests ---- */

static void on_token_decided(void *user, const struct token_lookup *l, int outcome,
                             struct bytes name, uint64_t valid_ms)
{
    struct stored_auth *auth = user;

    buf_clear(auth->args.scratch);
    if (outcome == OUT_OK && name.len == 0)
        stored_auth_put_identity(auth->args.scratch, BYTES_EMPTY, valid_ms);
    else if (outcome == OUT_OK && l->wants_ticket)
        outcome = stored_auth_put_ticket(auth, &l->token, name);
    else if (outcome == OUT_OK)
        outcome = stored_auth_vouch(
            auth,
            &(struct auth_identity){.name = name, .revision = kv_auth_store(kv_of(auth))->revision},
            valid_ms);
    stored_gateway_send_result(l->gw, l->id, outcome, buf_bytes(auth->args.scratch));
}

static bool is_ticket(const struct proto_auth_claim *claim)
{
    return claim->type == PROTO_AUTH_CLAIM_TICKET || claim->type == PROTO_AUTH_CLAIM_PASSIVE_TICKET;
}

static bool has_token(const struct proto_auth_claim *claim)
{
    return claim->type == PROTO_AUTH_CLAIM_TOKEN || claim->type == PROTO_AUTH_CLAIM_PASSIVE_TOKEN ||
           claim->type == PROTO_AUTH_CLAIM_NEW_TICKET || is_ticket(claim);
}

static struct bytes token_of(const struct proto_auth_claim *claim)
{
    return is_ticket(claim) ? ticket_token(claim->value) : claim->value;
}

/* This needs neither the token's record nor the leader, so it works after a restart of all members. */
static int read_simple_ticket(struct stored_auth *auth, const struct token_lookup *l,
                              struct bytes ticket)
{
    struct auth_identity identity;
    int outcome = stored_auth_check_ticket(auth, &l->token, ticket, &identity);

    if (outcome != OUT_OK || auth_tokens_know_revoked(kv_auth_tokens(kv_of(auth)), &l->token))
        return OUT_INVALID_AUTH_TOKEN;
    return stored_auth_vouch(auth, &identity, token_service_note_use(auth->simple, l));
}

static int read_token(struct stored_auth *auth, struct stored_gateway *gw, uint64_t id,
                      const struct proto_auth_claim *claim)
{
    struct token_lookup l = {
        .gw = gw,
        .id = id,
        .is_use = claim->type == PROTO_AUTH_CLAIM_TOKEN || claim->type == PROTO_AUTH_CLAIM_TICKET,
        .wants_ticket = claim->type == PROTO_AUTH_CLAIM_NEW_TICKET,
    };
    struct stored_auth_job *job;

    if (auth->jwt == NULL) {
        if (!auth_token_id_of(token_of(claim), &l.token))
            return OUT_INVALID_AUTH_TOKEN;
        if (is_ticket(claim))
            return read_simple_ticket(auth, &l, claim->value);
        token_service_look_up(auth->simple, &l);
        return -EINPROGRESS;
    }
    job = stored_auth_job_new(auth, gw, id, JOB_JWT, token_of(claim));
    job->has_ticket = is_ticket(claim) && token_of(claim).len != 0;
    if (job->has_ticket)
        memcpy(job->signature, claim->value.data, sizeof(job->signature));
    job->wants_ticket = l.wants_ticket;
    return stored_auth_job_submit(auth, job);
}

/* Returns NULL if there is no such user, or it has no password. */
static const struct buf *find_hash(struct stored_auth *auth, enum job_type type, struct bytes name)
{
    const struct auth_user *user;

    if (type == JOB_V2_LOGIN) {
        const struct v2_account *account = v2_accounts_find(&kv_v2(kv_of(auth))->auth.users, name);

        return account != NULL ? &account->password : NULL;
    }
    user = auth_store_user(kv_auth_store(kv_of(auth)), name);
    return user != NULL && !user->no_password ? &user->password : NULL;
}

/* claim: "name:password" */
static int read_password(struct stored_auth *auth, struct stored_gateway *gw, uint64_t id,
                         enum job_type type, struct bytes claim)
{
    const uint8_t *colon = claim.len > 0 ? memchr(claim.data, ':', claim.len) : NULL;
    const struct buf *hash;
    struct stored_auth_job *job;
    struct bytes name, password;

    if (colon == NULL)
        return OUT_MALFORMED;
    name = bytes_of(claim.data, (size_t)(colon - claim.data));
    password = bytes_of(colon + 1, claim.len - name.len - 1);
    if (password.len > PASSWORD_BYTES_KEPT)
        return OUT_AUTH_FAILED;
    hash = find_hash(auth, type, name);
    job = stored_auth_job_new(auth, gw, id, type, password);
    job->claim = crc32c(0, name.data, name.len);
    if (hash != NULL) {
        buf_append_bytes(&job->name, name);
        buf_append_bytes(&job->hash, buf_bytes(hash));
    } else {
        buf_appendf(&job->hash, "$2b$%02u$%s", auth->cost, nobodys_hash);
    }
    return stored_auth_job_submit(auth, job);
}

static int read_v2_identity(struct stored_auth *auth, struct stored_gateway *gw, uint64_t id,
                            const struct proto_auth_claim *claim)
{
    const struct v2_auth *accounts = &kv_v2(kv_of(auth))->auth;

    if (!accounts->enabled || (claim->type == PROTO_AUTH_CLAIM_V2_COMMON_NAME &&
                               v2_accounts_find(&accounts->users, claim->value) == NULL)) {
        stored_auth_put_identity(auth->args.scratch, BYTES_EMPTY, IDENTITY_MS_MAX);
        return OUT_OK;
    }
    return claim->type == PROTO_AUTH_CLAIM_V2_PASSWORD
               ? read_password(auth, gw, id, JOB_V2_LOGIN, claim->value)
               : stored_auth_vouch_v2(auth, claim->value);
}

static int read_identity(struct stored_auth *auth, struct stored_gateway *gw, uint64_t id,
                         struct bytes body)
{
    struct proto_auth_claim claim;
    struct auth_identity identity;

    if (proto_auth_claim_decode(body, &claim) != 0)
        return OUT_MALFORMED;
    if (claim.type == PROTO_AUTH_CLAIM_V2_PASSWORD || claim.type == PROTO_AUTH_CLAIM_V2_COMMON_NAME)
        return read_v2_identity(auth, gw, id, &claim);
    if (!kv_auth_store(kv_of(auth))->enabled) {
        stored_auth_put_identity(auth->args.scratch, BYTES_EMPTY, IDENTITY_MS_MAX);
        return OUT_OK;
    }
    if (has_token(&claim))
        return read_token(auth, gw, id, &claim);
    if (claim.type == PROTO_AUTH_CLAIM_PASSWORD)
        return read_password(auth, gw, id, JOB_PASSWORD, claim.value);
    /* As in etcd, each operation checks whether this user exists. */
    identity = (struct auth_identity){.name = claim.value,
                                      .revision = kv_auth_store(kv_of(auth))->revision};
    return identity.name.len == 0 ? OUT_USER_EMPTY
                                  : stored_auth_vouch(auth, &identity, IDENTITY_MS_MAX);
}

static int decode_login(struct bytes body, struct bytes *ret_name, struct bytes *ret_password)
{
    struct pb_reader r = pb_reader(body);
    struct pb_field f;

    *ret_name = *ret_password = BYTES_EMPTY;
    while (pb_next(&r, &f)) {
        if (f.number == PB_AUTHENTICATE_REQUEST__NAME && f.type == PB_LENGTH)
            *ret_name = f.bytes;
        else if (f.number == PB_AUTHENTICATE_REQUEST__PASSWORD && f.type == PB_LENGTH)
            *ret_password = f.bytes;
    }
    return r.bad ? OUT_MALFORMED : OUT_OK;
}

static int read_login(struct stored_auth *auth, struct stored_gateway *gw, uint64_t id,
                      struct bytes body)
{
    const struct auth_store *a = kv_auth_store(kv_of(auth));
    struct stored_auth_job *job;
    const struct auth_user *user;
    struct bytes name, password;
    int outcome = decode_login(body, &name, &password);

    if (outcome != OUT_OK)
        return outcome;
    if (!a->enabled)
        return OUT_AUTH_NOT_ENABLED;
    user = auth_store_user(a, name);
    if (user != NULL && user->no_password)
        return OUT_NO_PASSWORD_USER;
    if (auth->jwt != NULL && !auth_jwt_can_sign(auth->jwt))
        return OUT_VERIFY_ONLY;
    if (password.len > PASSWORD_BYTES_KEPT)
        return OUT_AUTH_FAILED;
    job = stored_auth_job_new(auth, gw, id, JOB_LOGIN, password);
    job->claim = crc32c(0, name.data, name.len);
    job->revision = a->revision;
    if (user != NULL) {
        buf_append_bytes(&job->name, name);
        buf_append_bytes(&job->hash, buf_bytes(&user->password));
    } else {
        buf_appendf(&job->hash, "$2b$%02u$%s", auth->cost, nobodys_hash);
    }
    return stored_auth_job_submit(auth, job);
}

static int read_hash(struct stored_auth *auth, struct stored_gateway *gw, uint64_t id,
                     struct bytes password)
{
    if (password.len > AUTH_PASSWORD_BYTES_MAX)
        return OUT_PASSWORD_TOO_LONG;
    return stored_auth_job_submit(auth, stored_auth_job_new(auth, gw, id, JOB_HASH, password));
}

int stored_auth_read(struct stored_auth *auth, struct stored_gateway *gw, uint64_t id,
                     enum proto_read_kind kind, struct bytes body)
{
    switch (kind) {
    case PROTO_READ_AUTH_IDENTITY:
        return read_identity(auth, gw, id, body);
    case PROTO_READ_AUTH_LOGIN:
        return read_login(auth, gw, id, body);
    case PROTO_READ_AUTH_HASH:
        return read_hash(auth, gw, id, body);
    default:
        return OUT_UNIMPLEMENTED;
    }
}

bool stored_auth_needs_barrier(struct stored_auth *auth, const struct proto_read *m)
{
    struct proto_auth_claim claim;
    uint64_t index;

    if (m->kind != PROTO_READ_AUTH_IDENTITY || auth->jwt != NULL || kv_of(auth) == NULL ||
        proto_auth_claim_decode(m->body, &claim) != 0 || !has_token(&claim) ||
        !auth_token_index(token_of(&claim), &index))
        return false;
    return index > kv_applied_index(kv_of(auth));
}

/* ---- telling gatewayd ---- */

static void tell(struct stored_auth *auth, struct stored_gateway *gw)
{
    const struct auth_store *a = kv_auth_store(kv_of(auth));
    const struct v2_store *v2 = kv_v2(kv_of(auth));
    struct buf *b = ipc_link_begin(gw->link, PROTO_AUTH_CHANGED, auth->revocations.count);

    if (b == NULL)
        return; /* The gatewayd is told when it connects again. */
    proto_auth_state_encode(
        b, &(struct proto_auth_state){.enabled = a->enabled,
                                      .v2_enabled = v2->auth.enabled,
                                      .v2_in_use = v2_store_is_in_use(v2),
                                      .v2_migrated = v2_store_is_migrated(v2),
                                      .json_off = v2->json_off,
                                      .is_empty = kv_applied_index(kv_of(auth)) == 0,
                                      .v2_guests_read = v2_auth_allows_guests(&v2->auth, false),
                                      .v2_guests_write = v2_auth_allows_guests(&v2->auth, true),
                                      .revision = a->revision});
    ipc_link_end(gw->link);
}

/* Without a body, the message says that a token of `user`, or of anybody if that is empty, may have
 * been revoked. `logout` is the body of the entry if that was the logout of one token, or empty. */
static void tell_logout(struct stored_gateway *gw, struct bytes user, struct bytes logout)
{
    uint32_t user_crc = user.len > 0 ? crc32c(0, user.data, user.len) : 0;
    uint64_t token_crc = logout.len == sizeof(uint64_t) + AUTH_TOKEN_DIGEST_BYTES
                             ? crc32c(0, logout.data + sizeof(uint64_t), AUTH_TOKEN_DIGEST_BYTES)
                             : 0;

    ipc_link_send(gw->link, PROTO_AUTH_CHANGED, token_crc << 32 | user_crc, BYTES_EMPTY);
}

void stored_auth_tell(struct stored_auth *auth, struct bytes request)
{
    uint64_t generation = kv_auth_generation(kv_of(auth));
    uint64_t logouts = kv_auth_tokens(kv_of(auth))->logout_count;
    bool v2_in_use = v2_store_is_in_use(kv_v2(kv_of(auth)));
    bool v2_migrated = v2_store_is_migrated(kv_v2(kv_of(auth)));
    bool has_applied = kv_applied_index(kv_of(auth)) > 0;
    bool has_changed = generation != auth->told_generation || v2_in_use != auth->told_v2_in_use ||
                       v2_migrated != auth->told_v2_migrated ||
                       has_applied != auth->told_has_applied;
    bool has_logout = logouts != auth->told_logouts;
    /* Only the deletion of a user and a new password both change auth and revoke tokens. */
    bool is_one_change =
        generation == auth->told_generation + 1 && logouts == auth->told_logouts + 1;
    /* A restarted stored applies entries again that its predecessor has counted. */
    bool is_replay = auth->told_logouts != UINT64_MAX &&
                     kv_applied_index(kv_of(auth)) <= auth->revocations.index;
    struct revocation_count revocations = auth->revocations;
    struct bytes user;

    if (LIKELY(!has_changed && !has_logout))
        return;
    /* Every request that changes a user has the name in this field. */
    user = pb_find_bytes(request, PB_AUTH_USER_ADD_REQUEST__NAME);
    auth->told_v2_in_use = v2_in_use;
    auth->told_v2_migrated = v2_migrated;
    auth->told_has_applied = has_applied;
    auth->told_generation = generation;
    auth->told_logouts = logouts;
    if (has_changed) {
        auth_snapshot_publish(kv_of(auth), stored_state_cluster_id(auth->args.state),
                              auth->args.run_dir);
        user_ages_save(&auth->ages, kv_auth_store(kv_of(auth)), auth->args.run_dir, user);
    }
    if (has_logout && !is_replay) {
        revocations =
            (struct revocation_count){revocations.count + 1, kv_applied_index(kv_of(auth))};
        revocation_count_save(auth->args.run_dir, revocations);
    }
    for (uint64_t i = 0; i < auth->args.gateways->count; i++) {
        struct stored_gateway *gw = &auth->args.gateways->items[i];

        if (gw->generation != 0 && has_changed)
            tell(auth, gw);
        if (gw->generation != 0 && has_logout)
            tell_logout(gw, is_one_change ? user : BYTES_EMPTY,
                        has_changed ? BYTES_EMPTY : request);
        if (gw->generation != 0 && has_logout && is_replay) /* This resets gatewayd's count. */
            tell(auth, gw);
    }
    auth->revocations = revocations;
}

void stored_auth_state_replaced(struct stored_auth *auth)
{
    auth->told_generation = auth->told_logouts = UINT64_MAX;
    auth->ages = (struct user_ages){0};
    revocation_count_save(auth->args.run_dir,
                          (struct revocation_count){.count = auth->revocations.count + 1});
}

void stored_auth_gateway_up(struct stored_auth *auth, struct stored_gateway *gw)
{
    if (kv_of(auth) != NULL)
        tell(auth, gw);
}

/* ---- the key ---- */

bool stored_auth_awaits_key(const struct stored_auth *auth)
{
    struct kv *kv = kv_of(auth);

    return kv != NULL && kv_auth_needs_key(kv) &&
           (kv_auth_store(kv)->enabled || kv_v2(kv)->auth.enabled);
}

static void on_key_timer(void *user)
{
    stored_auth_propose_key(user);
}

void stored_auth_propose_key(struct stored_auth *auth)
{
    uint8_t key[AUTH_KEY_BYTES];

    if (LIKELY(kv_of(auth) == NULL || !kv_auth_needs_key(kv_of(auth))) ||
        !stored_raftd_has_role(auth->args.raftd) ||
        stored_raftd_role(auth->args.raftd)->leader_id !=
            stored_state_member_id(auth->args.state) ||
        loop_timer_active(auth->key_timer))
        return;
    if (RAND_bytes(key, (int)sizeof(key)) != 1)
        PANIC("there is no randomness");
    stored_raftd_propose_own(auth->args.raftd, 0, PROTO_KIND_AUTH_KEY, bytes_of(key, sizeof(key)));
    explicit_bzero(key, sizeof(key));
    loop_timer_start(auth->key_timer, AUTH_KEY_RETRY_MS, 0);
}

/* ---- life ---- */

void stored_auth_before_apply(struct stored_auth *auth)
{
    token_service_before_apply(auth->simple);
}

const char *stored_auth_jwt_key(const struct stored_auth *auth)
{
    return auth->jwt != NULL ? auth_jwt_fingerprint(auth->jwt) : NULL;
}

struct token_service *stored_auth_tokens(const struct stored_auth *auth)
{
    return auth->simple;
}

uint64_t stored_auth_token_ttl_ms(const struct stored_auth *auth)
{
    return auth->ttl_ms;
}

int stored_auth_configure(struct stored_auth *auth)
{
    const char *spec = auth->args.conf->auth_token != NULL ? auth->args.conf->auth_token : "simple";
    CLEANUP(freep) char *error = NULL;

    auth->ttl_ms =
        (auth->args.conf->auth_token_ttl_s != 0 ? auth->args.conf->auth_token_ttl_s : 300) * 1000;
    auth->cost = (unsigned int)auth->args.conf->bcrypt_cost;
    if (auth->cost < AUTH_COST_MIN || auth->cost > AUTH_COST_MAX) {
        if (auth->cost != 0)
            log_warn("bcrypt-cost %u is outside %d to %d: using %d", auth->cost, AUTH_COST_MIN,
                     AUTH_COST_MAX, AUTH_COST_DEFAULT);
        auth->cost = AUTH_COST_DEFAULT;
    }
    if (auth_token_parse(spec, &auth->jwt, &error) != 0) {
        /* The supervisor checked the key files at its start, so they have gone bad since. */
        stored_turn_fatal(auth->args.turn, error);
        return -EINVAL;
    }
    auth->simple = token_service_new(&(struct token_service_args){
        .loop = auth->args.loop,
        .turn = auth->args.turn,
        .state = auth->args.state,
        .raftd = auth->args.raftd,
        .ttl_ms = auth->ttl_ms,
        .is_unused = auth->jwt != NULL,
        .decided = on_token_decided,
        .user = auth,
    });
    return 0;
}

struct stored_auth *stored_auth_new(const struct stored_auth_args *args)
{
    struct stored_auth *auth = xcalloc(1, sizeof(*auth));

    auth->args = *args;
    auth->revocations = revocation_count_load(args->run_dir);
    list_init(&auth->jobs);
    list_init(&auth->passwords.waiting);
    list_init(&auth->tokens.waiting);
    auth->key_timer = loop_timer_new(auth->args.loop, "auth key", on_key_timer, auth);
    return auth;
}

void stored_auth_free(struct stored_auth *auth)
{
    if (auth == NULL)
        return;
    LIST_FOREACH_SAFE(it, tmp, &auth->jobs) {
        struct stored_auth_job *job = LIST_ENTRY(it, struct stored_auth_job, all);

        job->auth = NULL;
        list_remove(&job->all);
        if (!list_empty(&job->node)) { /* job_done frees a job that a worker is running. */
            list_remove(&job->node);
            stored_auth_job_free(job);
        }
    }
    token_service_free(auth->simple);
    loop_timer_free(auth->key_timer);
    auth_jwt_unref(auth->jwt);
    free(auth);
}
