/*
 * Encodes trustd's responses. Each function adds its fields to the JSON object `out`.
 *
 * A response can have several parts: a join that replaces a member reports the removal, the voters that
 * were not reached, and the bundle. An error keeps the parts that were added before it. Arguments of the
 * type `json_t *` are taken, and all others are borrowed.
 */
#ifndef CONCLAVE_TRUSTD_RESPONSES_H
#define CONCLAVE_TRUSTD_RESPONSES_H

#include "lib/trust/host.h"
#include "lib/trust/authority.h"
#include "trustd/member_api.h"
#include "trustd/peers.h"

/* ---- refusals ---- */

void respond_error(json_t *out, const struct trust_error *e);
void respond_revoked_keys(json_t *out, json_t *keys);
void respond_dismissed(json_t *out, int64_t dismissals);

/* ---- parts that several operations share ---- */

/* `registry` is NULL unless the caller is to get the CA key. */
void respond_bundle(json_t *out, json_t *bundle, bool is_confirmed, const json_t *registry);
/* Puts the certificate that the caller has shown in the place of the bundle's. */
void respond_old_certificate(json_t *out, const char *certificate);
void respond_unreached(json_t *out, json_t *names);
/* Stays true once one of the removed hosts was a member. */
void respond_was_member(json_t *out, bool was_member);
void respond_revoked_token(json_t *out, const char *token);
void respond_rotating(json_t *out, bool is_rotating);
void respond_split(json_t *out, bool is_split);

/* ---- single operations ---- */

struct ca_response {
    const char *certificate, *domain;
    bool knows_token, has_majority;
    bool is_void, is_rescued; /* A former member has this CA's key: by a removal; by a rescue. */
    json_t *members;          /* {NAME: ADDRESS}; may be NULL */
};
void respond_ca(json_t *out, const struct ca_response *ca);
void respond_terms(json_t *out, const struct trust_terms *terms);

void respond_members(json_t *out, const struct member_list *list, bool is_confirmed);
void respond_add(json_t *out, const struct raft_member *member, bool existed); /* may be NULL */
/* `places` is NULL unless the caller is a CA host. */
void respond_announce(json_t *out, json_t *places);

struct locate_response {
    const char *responder, *address;
    bool responds, is_connected;
};
void respond_locate(json_t *out, const struct locate_response *locate);

/* `registry` is NULL if the caller's copy is equal. */
void respond_sync(json_t *out, int64_t now, const json_t *registry);
void respond_roll_call(json_t *out, const struct peer_map *peers, int64_t now_ms);
void respond_take_over(json_t *out, json_t *removed_names);

void respond_token_create(json_t *out, const char *text, const struct token_record *token);
/* An item for respond_token_list. */
json_t *describe_token(struct token_record token, const char *creator, json_t *hosts, size_t used);
void respond_token_list(json_t *out, json_t *tokens, bool has_majority);
void respond_token_revoke(json_t *out, json_t *hosts);

struct issue_response {
    const char *certificate, *cas;
    bool with_earlier_ca;
    json_t *members; /* {NAME: ADDRESS} */
    unsigned int client_port;
};
void respond_issue(json_t *out, const struct issue_response *issue);

/* ---- overview ---- */

struct host_summary {
    struct host_record host;
    struct certificate_record certificate;
    int64_t generation;                             /* of that certificate's CA */
    const char *copy_at, *displaced_at, *shared_at; /* see copies.c; NULL: not seen */
    const char *listed_at; /* its address in Raft, if that is another one; otherwise NULL */
};
json_t *describe_host(const struct host_summary *summary);
json_t *describe_split_host(const char *name, const char *address, bool took_over);

/* Arrays of names. */
struct incomplete_removal {
    json_t *members, *unrevoked, *hosts, *clients;
    bool is_ca_trusted;
};
json_t *describe_incomplete_removal(const struct incomplete_removal *removal);

struct overview_response {
    json_t *hosts, *clients, *lapsed_clients; /* arrays of describe_host */
    json_t *split;                            /* an array of describe_split_host */
    json_t *unreached, *silent;               /* arrays of names */
    json_t *incomplete_removal;               /* JSON's null if there is none */
    struct ca_record signer;
    struct host_list behind;
    struct registry_settings settings;
    const char *responder;
    int64_t majority_at;
    bool is_rotating, has_majority;
};
void respond_overview(json_t *out, const struct overview_response *overview);

#endif
