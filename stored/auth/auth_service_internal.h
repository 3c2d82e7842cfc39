/*
 * The state that auth_service.c, auth_service_jobs.c and auth_service_responses.c share.
 */
#ifndef CONCLAVE_STORED_AUTH_AUTH_SERVICE_INTERNAL_H
#define CONCLAVE_STORED_AUTH_AUTH_SERVICE_INTERNAL_H

#include "stored/auth/auth_service.h"

#include <openssl/rand.h>

#include "lib/proto/outcome.h"
#include "lib/proto/ticket.h"
#include "lib/util/buf.h"
#include "lib/util/containers/list.h"
#include "stored/auth_store/auth_check.h"
#include "stored/links/gateways.h"
#include "stored/state/state.h"
#include "stored/state/revocation_count.h"
#include "stored/state/user_ages.h"

enum {
    /* How long gatewayd may keep a stamp. Changes of auth are announced at once. */
    IDENTITY_MS_MAX = 60000,
};

enum job_type { JOB_LOGIN, JOB_HASH, JOB_JWT, JOB_PASSWORD, JOB_V2_LOGIN };

struct stored_auth_queue {
    struct list waiting; /* struct stored_auth_job.node */
    size_t waiting_count;
    unsigned int running;
    uint32_t last_claim; /* of the job that started last */
};

struct stored_auth_job {
    struct list node, all;
    struct stored_auth *auth; /* NULL: the service was freed */
    struct auth_jwt *jwt;     /* a reference */
    enum job_type type;
    unsigned int cost;
    uint32_t gateway;
    uint32_t
        claim; /* a hash of the name that came with a password, whether that user exists or not */
    uint64_t generation, request_id;
    struct buf secret;             /* password or token */
    struct buf hash;               /* of the password; the result of JOB_HASH */
    struct buf name;               /* of the user */
    struct buf token;              /* JOB_LOGIN: the JWT made */
    uint64_t revision;             /* of auth: when the hash was looked up, or of the JWT */
    uint64_t expires_s;            /* JOB_JWT */
    uint64_t password_id;          /* JOB_JWT */
    bool has_ticket, wants_ticket; /* JOB_JWT */
    uint8_t signature[TICKET_SIGNATURE_CHARS]; /* of that ticket */
    uint64_t now_s, queued_ms;
    int outcome;
};

struct stored_auth {
    struct stored_auth_args args;
    struct auth_jwt *jwt; /* NULL: simple tokens */
    uint64_t ttl_ms;      /* simple tokens */
    unsigned int cost;
    struct stored_auth_queue passwords, tokens;
    struct list jobs; /* all, by struct stored_auth_job.all */
    struct token_service *simple;
    uint64_t told_generation, told_logouts;
    struct revocation_count revocations;
    bool told_v2_in_use, told_v2_migrated, told_has_applied;
    struct user_ages ages;
    uint64_t started_total, dropped_total;
    struct loop_timer *key_timer; /* runs after a key was proposed */
};

static inline struct kv *kv_of(const struct stored_auth *auth)
{
    return stored_state_kv(auth->args.state);
}

/* auth_service_jobs.c */
void stored_auth_job_free(struct stored_auth_job *job);
struct stored_auth_job *stored_auth_job_new(struct stored_auth *auth, struct stored_gateway *gw,
                                            uint64_t id, enum job_type type, struct bytes secret);
int stored_auth_job_submit(struct stored_auth *auth, struct stored_auth_job *job);

/* auth_service_responses.c */
struct auth_token_id;
void stored_auth_put_identity(struct buf *out, struct bytes stamp, uint64_t valid_ms);
int stored_auth_vouch(struct stored_auth *auth, const struct auth_identity *identity,
                      uint64_t valid_ms);
int stored_auth_vouch_v2(struct stored_auth *auth, struct bytes user);
/* For a JWT, `token` has the digest of its whole text and the index 0. */
int stored_auth_put_ticket(struct stored_auth *auth, const struct auth_token_id *token,
                           struct bytes name);
/* `ret` borrows from the auth store. */
int stored_auth_check_ticket(struct stored_auth *auth, const struct auth_token_id *token,
                             struct bytes ticket, struct auth_identity *ret);
void stored_auth_answer(struct stored_auth *auth, const struct stored_auth_job *job);

#endif
