/*
 * The trust directory of a host (see README.md), and requests in the host's name.
 * The functions block, may run while trustd does, and may be repeated after an interruption. Files that
 * root writes go to the owner of the directory.
 */
#ifndef CONCLAVE_TRUST_HOST_H
#define CONCLAVE_TRUST_HOST_H

#include <jansson.h>
#include <stdint.h>
#include "lib/trust/error.h"
#include "lib/trust/token.h"

#define TRUST_DIR "/var/lib/conclave_trust"

enum {
    TRUST_LIFETIME_S = 90 * 86400,
    TRUST_LIFETIME_S_MIN = 30,
    TRUST_LIFETIME_S_MAX = 3650 * 86400,
};

struct trust_host {
    char name[TRUST_NAME_BYTES], cluster[TRUST_NAME_BYTES];
    char address[TRUST_ADDRESS_BYTES]; /* "" for a proxy */
    enum trust_role role;
    unsigned int client_port, peer_port, trust_port;
    char key_id[PKI_ID_BYTES];
    char domain[PKI_ID_BYTES]; /* the key ID of the cluster's first CA */
    int64_t issued, expires;   /* of its certificate; renewal is due by half of that time */
    bool has_authority;        /* it has the CA key; a new member gets it after its promotion */
    bool is_secured;
    bool is_removed; /* it has learned that its key is revoked */
    char error[sizeof(((struct trust_error *)0)->text)]; /* why trustd's last refresh failed */
};

/* TRUST_NOT_FOUND: the host is not enrolled. */
int trust_host_read(const char *dir, struct trust_host *ret, struct trust_error *e);
/* The member hosts as this host last heard of them, {NAME: ADDRESS}. Never NULL. */
json_t *trust_host_members(const char *dir);

struct trust_create_args {
    const char *cluster, *name, *address;
    unsigned int client_port, peer_port, trust_port; /* 0: 2379, 2380, 2382 */
    int64_t lifetime_s;                              /* 0: TRUST_LIFETIME_S */
    bool is_securing; /* leaves the file `secured` to the operation finish-securing */
    /* A stored CA (lib/offsite/authority.h) to use instead of a new one, with its ports, lifetime and
     * name. Its members are revoked. Borrowed; may be NULL. */
    json_t *registry;
};

/* Makes the directory, for the user conclave if root calls, a CA, and this host as its first member.
 * Does nothing if this host has the CA already under this name and address. TRUST_FOREIGN: it is
 * enrolled otherwise. */
int trust_create(const char *dir, const struct trust_create_args *args, struct trust_error *e);

/* What a new member or standby has to comply with. */
struct trust_terms {
    bool issues_jwts;
    char jwt_key[32]; /* its fingerprint; "": none, or release 0.4.0 */
    unsigned int client_port, peer_port;
};

/* The text of a refusal has one of these after a host's name only while that host is still in the cluster. */
#define TRUST_NOT_REMOVED " was not removed, because "
#define TRUST_NOT_REMOVED_YET " is removed only once "
/* Follows the name or address of a member whose trustd is refused. */
#define TRUST_TOO_OLD                                                                              \
    "runs Conclave 0.3.0 or earlier: upgrade the cluster to 0.4.0 first, or stop all members and upgrade them together"

struct trust_enroll_args {
    const struct trust_token *token; /* gives the role */
    const char *name;
    const char *address; /* NULL for a proxy */
    const char *replace; /* NULL, or the name of a host whose key is to be revoked */
    bool ignores_absent; /* in the removal of that host */
    bool needs_secured;  /* A cluster that is still being secured is to refuse. */
    /* Unless this is NULL, the cluster only fills it, and admits nobody. */
    struct trust_terms *terms;
};

/* Makes the directory and a key, verifies the cluster, and gets a certificate. One attempt at each
 * of the token's addresses. A host that was removed gets a new key, and so does a proxy that becomes a
 * member or standby; its old key is revoked TRUST_HANDOVER_S after the next refresh. TRUST_FOREIGN: it is enrolled in
 * another cluster. */
int trust_enroll(const char *dir, const struct trust_enroll_args *args, struct trust_error *e);

/* After the operation `leave` with keep_proxy, or on a standby: exchanges key and certificate for a
 * proxy's, and deletes the CA key. The old key is revoked TRUST_HANDOVER_S later, so restart the
 * proxy at once. */
int trust_become_proxy(const char *dir, struct trust_error *e);
enum { TRUST_HANDOVER_S = 15 };

/* Adds the key IDs in another directory's file, if that exists, to the host's revoked keys. The
 * operation `take-over` enters them into the registry. */
int trust_add_revoked(const char *dir, const char *from_dir, const char *name,
                      struct trust_error *e);

/* Deletes keys and certificates. */
int trust_forget(const char *dir, struct trust_error *e);

/* Sends an operation (trustd/operations.c) to this host's trustd if it has the CA. Otherwise, or
 * if that cannot serve it, asks one member after another until a response is not to be retried.
 * A member on the other side of a split is passed over, and TRUST_REMOVED needs the word of half of them.
 * `timeout_ms` is for each. `request` is borrowed and may be NULL, as may `ret`. */
int trust_request(const char *dir, const char *operation, const json_t *request, long timeout_ms,
                  json_t **ret, struct trust_error *e);
/* The same, but never to this host's own trustd. */
int trust_request_elsewhere(const char *dir, const char *operation, const json_t *request,
                            long timeout_ms, struct trust_error *e);

/* Sends an operation without arguments to one of a token's addresses, once that has proved to be of
 * the token's cluster. *ret is also set if the server responded with an error. */
int trust_request_by_token(const char *dir, const struct trust_token *token, size_t address,
                           const char *operation, json_t **ret, struct trust_error *e);

/* Asks a member for this host's current files and installs them; with `renew`, a new certificate
 * too. trustd does this every few seconds. */
int trust_refresh(const char *dir, bool renew, struct trust_error *e);
/* For a host that is no member, with the response to the refresh `request`. If its sender has declared
 * members lost that may still work, replaces *bundle by one of theirs, or fails. */
int trust_stay_with_quorum(const char *dir, const char *key, const json_t *request, json_t **bundle,
                           struct trust_error *e);

#endif
