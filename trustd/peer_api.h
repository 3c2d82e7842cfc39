/* The requests that trustd sends to the trustd of another host, and the responses to them. */
#ifndef CONCLAVE_TRUSTD_PEER_API_H
#define CONCLAVE_TRUSTD_PEER_API_H

#include "trustd/requests.h"

struct peer_request {
    const char *operation;
    json_t *body; /* owned */
    bool is_push; /* It carries the registry, which the receiver has to write. */
};

/* A `sync`. Fields that are NULL are left out, so without a digest it asks for the receiver's copy. */
struct peer_request peer_request_sync(const struct sync_request *sync);
/* A `sync` that only says that this host has declared the receiver lost. */
struct peer_request peer_request_took_over(void);
struct peer_request peer_request_introduce(const struct introduction *introduction);
struct peer_request peer_request_declare_lost(const struct introduction *introduction);
/* The body of a `refresh` by a host that needs no copy of the registry. */
json_t *peer_request_refresh_of_ca_host(void);

/* A refusal has some of these fields too. Zeroed, it stands for no response. */
struct peer_response {
    json_t *json;          /* owns the other values; NULL: there was no response */
    json_t *registry;      /* NULL if the responder's copy equals the one that the digest names */
    const json_t *revoked; /* with TRUST_REMOVED: an array of key IDs */
    json_t *quiet_ms;      /* of a roll call: {KEY ID: time since its last refresh} */
    int64_t now;
    int64_t dismissals; /* of this host */
    bool is_dismissed;
    bool is_too_old; /* a response to `sync` by a release before 0.4.0 */
    bool tells_split, is_split;
};

/* Takes `json`, which may be NULL. */
struct peer_response peer_response_decode(json_t *json);
void peer_response_fini(struct peer_response *response);

#endif
