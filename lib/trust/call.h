/*
 * Blocking requests to a member's admin socket or client port, and to one trustd. Requests are borrowed.
 * The caller releases a response with json_decref. Any thread.
 */
#ifndef CONCLAVE_TRUST_CALL_H
#define CONCLAVE_TRUST_CALL_H

#include <jansson.h>
#include "lib/client/request.h"
#include "lib/trust/error.h"

#define TRUST_ADMIN_SOCKET "/run/conclave/admin.sock"

/* POSTs to a path such as "/v3/cluster/member/list"; a NULL request is a GET. `ret` may be NULL.
 * gRPC codes that may pass, such as Unavailable and FailedPrecondition, become TRUST_BUSY. */
int trust_call_member(const char *socket, const char *path, const json_t *request, long timeout_ms,
                      json_t **ret, struct trust_error *e);

/* A GET at a member's or proxy's URL with the certificate and the CAs of `dir`, as request_send makes it. */
bool trust_get(const char *dir, const char *url, const char *path, uint64_t timeout_ms,
               struct reply *ret);

struct trust_peer {
    const char *address;
    unsigned int port;
    const char *own_key; /* PEM; the handshake proves it */
    /* The server must have this key ID, or else a certificate for `address` from one of these
     * authorities (PEM). With neither, any server will do. */
    const char *key_id, *authorities;
    const char *revoked; /* key IDs to which nothing is sent; may be NULL */
    /* From trust_read_admitted; it limits `authorities`; NULL or "": there is none. */
    const char *admitted;
    char *owned[4]; /* the texts that trust_peer_read has read */
};

/* A peer that gets the key of `dir`, and is verified by its files. `own_key` and `authorities` are NULL
 * if they or the revoked keys cannot be read. `e` may be NULL. */
struct trust_peer trust_peer_read(const char *dir, struct trust_error *e);
void trust_peer_fini(struct trust_peer *peer);

/* *ret is also set if the server responded with an error, which may have further fields. */
int trust_call(const struct trust_peer *peer, const char *operation, const json_t *request,
               long timeout_ms, json_t **ret, struct trust_error *e);
/* Whether that trustd confirms its membership through Raft. */
bool trust_confirms_membership(const struct trust_peer *peer, long timeout_ms);

#endif
