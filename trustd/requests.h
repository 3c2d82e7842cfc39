/*
 * The requests that trustd serves, each decoded once when it arrives.
 *
 * Strings and JSON values are borrowed from the request's body, which nothing changes, so they stay valid
 * across waits. A field that is missing or has another type reads as "", 0 or false.
 *
 * A decoder runs before the caller is authorized. So it only notes whether the fields are valid, and the
 * operation reports that: a removed caller has to hear of its removal, whatever it has sent.
 */
#ifndef CONCLAVE_TRUSTD_REQUESTS_H
#define CONCLAVE_TRUSTD_REQUESTS_H

#include <jansson.h>
#include <stdint.h>
#include "lib/trust/names.h"

/* Of the operations that respond with the caller's files. */
struct bundle_request {
    const char *certificate, *proxy_certificate; /* those in use */
    const char *proxy_key;                       /* the public key of the caller's local proxy */
    bool renew, has_registry;
};

/* The fields that several operations share. */
struct request_options {
    struct bundle_request bundle;
    const char *at; /* the address that the caller believes it has; NULL: it does not say */
    /* `check_absent` is true, or it is false. Without it, only Raft's leader checks. */
    bool checks_absent, ignores_absent;
    bool took_over; /* The caller has declared this host lost. */
};

struct ca_request {
    const char *authority;
    const char *token; /* its ID; NULL: the caller names none */
};

struct join_request {
    const char *token, *secret; /* the token's ID and secret */
    const char *name, *address;
    const char *replace;    /* the name of the host to remove, or "" */
    const char *former_key; /* the key ID that the caller has had as a proxy, or "" */
    const char *role_name;
    enum trust_role role;
    bool is_too_old; /* The caller runs a release before 0.4.0. */
    bool needs_secured;
    bool is_valid;
};

struct refresh_request {
    const char *machine; /* a hash that tells machines apart; NULL: none was sent */
    bool confirm;
};

struct members_request {
    bool confirm;
};

struct add_request {
    bool replace; /* The caller's present member is to be removed first. */
};

struct leave_request {
    bool keep_proxy;
};

struct become_proxy_request {
    const char *public_key;
};

enum announcement { ANNOUNCES_NOTHING, ANNOUNCES_SETTLED, ANNOUNCES_COPY, ANNOUNCES_DISPLACED };

struct announce_request {
    enum announcement placement;
    const char *address; /* NULL: the caller names no valid one */
};

struct renumber_request {
    const char *address;
    const json_t *plan; /* see lib/trust/renumber.h; may be NULL */
    bool is_valid;
};

struct sync_request {
    const char *digest;    /* of the caller's copy of the registry */
    json_t *registry;      /* that copy, if the caller pushes it; otherwise NULL */
    const char *roll_call; /* the key ID of a departing member, or "" */
};

/* The request of `introduce` and of `declare-lost`. */
struct introduction {
    json_t *json; /* owns the strings */
    const char *name, *address, *chain, *signature;
    int64_t version; /* of the caller's own record */
    bool is_valid;   /* only of the name and address */
};

struct remove_request {
    const char *name;
    const char *kept_token; /* the ID of a token that the removal does not revoke, or "" */
    bool is_client;
};

struct take_over_request {
    const json_t *expel; /* the names of standbys; may be NULL */
};

struct token_create_request {
    enum trust_role role;
    int64_t ttl_s;
    int64_t uses; /* 0: unlimited */
    bool has_valid_role, has_valid_ttl, has_valid_uses;
};

struct token_revoke_request {
    const char *id;
};

struct issue_request {
    const char *name, *public_key;
    int64_t lifetime_s;
    bool has_valid_name, has_valid_lifetime;
};

struct rotate_request {
    bool finish;
};

struct lifetime_request {
    int64_t lifetime_s;
    bool is_valid;
};

/* Both are documents of lib/offsite/settings.h, JSON's null, or NULL if they are missing. */
struct offsite_request {
    json_t *settings, *previous;
};

/* The table in operations.c names the decoder, and so the member, of each operation. */
union request_fields {
    struct ca_request ca;
    struct join_request join;
    struct refresh_request refresh;
    struct members_request members;
    struct add_request add;
    struct leave_request leave;
    struct become_proxy_request become_proxy;
    struct announce_request announce;
    struct renumber_request renumber;
    struct sync_request sync;
    struct introduction introduction;
    struct remove_request remove;
    struct take_over_request take_over;
    struct token_create_request token_create;
    struct token_revoke_request token_revoke;
    struct issue_request issue;
    struct rotate_request rotate;
    struct lifetime_request lifetime;
    struct offsite_request offsite;
};

void requests_decode_options(json_t *body, struct request_options *ret);
void requests_decode_ca(json_t *body, union request_fields *ret);
void requests_decode_join(json_t *body, union request_fields *ret);
void requests_decode_refresh(json_t *body, union request_fields *ret);
void requests_decode_members(json_t *body, union request_fields *ret);
void requests_decode_add(json_t *body, union request_fields *ret);
void requests_decode_leave(json_t *body, union request_fields *ret);
void requests_decode_become_proxy(json_t *body, union request_fields *ret);
void requests_decode_announce(json_t *body, union request_fields *ret);
void requests_decode_renumber(json_t *body, union request_fields *ret);
void requests_decode_sync(json_t *body, union request_fields *ret);
void requests_decode_introduction(json_t *body, union request_fields *ret);
void requests_decode_remove(json_t *body, union request_fields *ret);
void requests_decode_take_over(json_t *body, union request_fields *ret);
void requests_decode_token_create(json_t *body, union request_fields *ret);
void requests_decode_token_revoke(json_t *body, union request_fields *ret);
void requests_decode_issue(json_t *body, union request_fields *ret);
void requests_decode_rotate(json_t *body, union request_fields *ret);
void requests_decode_lifetime(json_t *body, union request_fields *ret);
void requests_decode_offsite(json_t *body, union request_fields *ret);

/* Whether two documents of settings send backups to the same place, for the same recipients. */
bool requests_same_offsite_destination(const json_t *a, const json_t *b);

#endif
