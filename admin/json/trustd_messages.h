/*
 * The requests that the commands send to trustd, and its responses. trustd/operations.c
 * lists the operations. Each decoder accepts NULL, and then returns an empty response.
 */
#ifndef CONCLAVE_ADMIN_JSON_TRUSTD_MESSAGES_H
#define CONCLAVE_ADMIN_JSON_TRUSTD_MESSAGES_H

#include "admin/json/decode.h"
#include "lib/trust/names.h"

/* ---- any operation ---- */

/* How many members took part in an operation. */
struct trustd_reach {
    struct texts unreached; /* The members that have not received the change. */
    bool lacks_majority;    /* The response may be outdated. */
};

struct trustd_reach trustd_reach_decode(struct arena *pool, const json_t *response);

/* ---- overview ---- */

/* A host or a client that has a certificate. */
struct holder {
    const char *name, *role, *address;
    bool is_ca_host;
    int64_t generation; /* of the CA that signed its certificate; 0: unknown */
    int64_t issued, expires;
    bool is_moving;
    /* Each of these is "", or an address at which something is wrong (admin/cluster/placement.c). */
    const char *copy_at, *shared_at, *displaced_at, *listed_at;
};

struct holders {
    struct holder *items;
    size_t count;
};

/* Both return NULL if no holder matches, and for "". */
const struct holder *holder_named(const struct holders *list, const char *name);
const struct holder *holder_at(const struct holders *list, const char *address);

struct ca_summary {
    int64_t generation, expires;
    bool is_rotating;
    struct holders behind; /* Those that still have a certificate of an earlier CA. */
    const char *verbatim;
};

/* The key of a removal's report, in the overview and in the output of -w json. */
#define REMOVAL_FIELD "incomplete_removal"

enum removal_state {
    REMOVAL_UNKNOWN, /* No member has responded. */
    REMOVAL_COMPLETE,
    REMOVAL_INCOMPLETE,
};

/* Who still trusts a member that was removed. */
struct removal {
    enum removal_state state;
    struct texts members;        /* The removed members. */
    struct texts unrevoked;      /* Those of them whose keys are still valid. */
    struct texts succeeded;      /* Those of them whose names other hosts have now. */
    struct texts hosts, clients; /* Those that may still trust them. */
    bool is_ca_trusted;          /* The CA whose key they have is still trusted. */
    const char *verbatim;
};

/* Adds a CA host that has left the member list, but that trustd has not revoked yet. */
void removal_add_unrevoked(struct arena *pool, struct removal *removal, const char *name);
/* Returns NULL for REMOVAL_UNKNOWN, and JSON's null for REMOVAL_COMPLETE. */
json_t *removal_encode(const struct removal *removal);

/* A member on the other side of a split cluster. */
struct split_peer {
    const char *name, *address;
    bool took_over; /* It has declared this side lost, and not the other way round. */
};

struct overview {
    struct holders hosts, clients;
    struct holders lapsed_clients; /* Their certificates have expired. */
    struct ca_summary ca;
    struct removal removal;
    struct split_peer *split;
    size_t split_count;
    struct texts unreached; /* The members that the responder's last synchronization has missed. */
    struct texts silent;    /* The hosts that have not called for a while. */
    int64_t lifetime_s;
    bool is_secured;
    const char *hosts_verbatim;
};

struct overview overview_decode(struct arena *pool, const json_t *response);

/* ---- members ---- */

struct raft_member {
    uint64_t id;
    const char *name, *address; /* The name is "" until the member has started. */
    bool is_learner, has_started;
};

struct raft_members {
    uint64_t cluster_id;
    struct raft_member *items;
    size_t count;
};

struct raft_members raft_members_decode(struct arena *pool, const json_t *response);
/* Both return NULL if no member matches, and for "". */
const struct raft_member *raft_member_named(const struct raft_members *list, const char *name);
const struct raft_member *raft_member_at(const struct raft_members *list, const char *address);

/* The members' names and addresses, as the host with this trust directory last heard of them. */
struct pairs known_members_read(struct arena *pool, const char *trust_dir);

/* ---- token-create, token-list and token-revoke ---- */

/* Each operation fills only some of the fields. */
struct token_info {
    const char *id, *role, *created_by;
    const char *text; /* The whole token with its secret, which only token-create returns. */
    int64_t expires;
    int64_t uses, used; /* `uses` is 0 if they are unlimited. */
    struct texts hosts; /* Those that have joined with it. */
};

struct token_list {
    struct token_info *items;
    size_t count;
};

json_t *token_create_encode(enum trust_role role, int64_t ttl_s, int64_t uses);
json_t *token_revoke_encode(const char *id);
struct token_info token_info_decode(struct arena *pool, const json_t *response);
struct token_list token_list_decode(struct arena *pool, const json_t *response);

/* ---- issue, lifetime and rotate ---- */

struct issued_certificate {
    const char *certificate, *ca; /* PEM */
    bool has_earlier_ca;          /* `ca` includes an earlier CA. */
    struct pairs members;         /* names and addresses */
    unsigned int client_port;
};

json_t *issue_encode(const char *name, const char *public_key, int64_t lifetime_s);
struct issued_certificate issued_certificate_decode(struct arena *pool, const json_t *response);
json_t *lifetime_encode(int64_t lifetime_s);
json_t *rotate_finish_encode(bool checks_absent);

/* ---- add, leave, remove and take-over ---- */

struct revocation {
    bool is_rotating;
    /* The ID of the token with which the host joined, in one of these fields, or "" in both. */
    const char *revoked_token;
};

json_t *add_learner_encode(bool replaces, bool checks_absent);
json_t *leave_encode(const char *address, bool keeps_proxy, bool checks_absent);
json_t *remove_encode(const char *name, bool is_client, bool checks_absent);
json_t *remove_client_encode(const char *name);
struct revocation revocation_decode(struct arena *pool, const json_t *response);
json_t *take_over_encode(const struct texts *expelled);
/* The names of the hosts that were revoked. */
struct texts take_over_decode(struct arena *pool, const json_t *response);

/* ---- offsite ---- */

/* NULL `settings` switch the backups off. Otherwise they replace `previous`, which is NULL if the
 * backups were off. */
json_t *offsite_change_encode(const json_t *settings, const json_t *previous, bool checks_absent);

/* ---- locate ---- */

/* A member has seen another machine with this host's key. */
struct key_sighting {
    const char *responder, *address;
    bool responds; /* The machine responds, and does not merely have a connection open. */
};

struct key_sighting key_sighting_decode(struct arena *pool, const json_t *response);

#endif
