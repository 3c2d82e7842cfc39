/*
 * Typed views of the registry's records. The stored names of their fields appear only in records.c,
 * except for those that tables.c needs to merge records and to store settings.
 *
 * The registry stays JSON, because a merge has to keep the fields of later releases and breaks ties by
 * the canonical text. So a function that changes a record edits the stored object, and never rebuilds
 * it from a view.
 *
 * A view is a snapshot that is passed by value: read it again after a change. Its `id` is the caller's
 * string, and its other strings belong to the registry. They are valid until that record is changed,
 * replaced or merged. A field that is missing or has another type reads as "", 0 or false, and so does
 * every field of a record that does not exist. `registry` and `id` may be NULL in all readers.
 */
#ifndef CONCLAVE_TRUST_RECORDS_H
#define CONCLAVE_TRUST_RECORDS_H

#include <jansson.h>
#include <stdint.h>
#include "lib/trust/names.h"

#define TABLE_ABSENCES "absences"
#define TABLE_CA_KEYS "keys"
#define TABLE_CAS "authorities"
#define TABLE_CERTIFICATES "certificates"
#define TABLE_CLAIMS "claims"
#define TABLE_EARLIER_REPORTS "earlier"
#define TABLE_HOSTS "hosts"
#define TABLE_LINKS "links"
#define TABLE_LOST "lost"
#define TABLE_MEMBERSHIPS "seats"
#define TABLE_ORIGINS "origins"
#define TABLE_REMOVALS "removals"
#define TABLE_REPLACERS "replacers"
#define TABLE_REPORTS "reports"
#define TABLE_SPLITS "splits"
#define TABLE_TOKENS "tokens"

/* The ID after `id` in a table, or with NULL the first one. NULL at the end. `id` must be the pointer
 * that the previous call has returned, and not a copy of it. */
const char *registry_next_id(const json_t *registry, const char *table, const char *id);
size_t registry_count(const json_t *registry, const char *table);

/* These loops declare the view `v`. Their body may change records, but must not delete any. */
#define FOR_EACH_RECORD(type, read, table, v, r)                                                   \
    for (struct type v = read(r, registry_next_id(r, table, NULL)); v.exists;                      \
         v = read(r, registry_next_id(r, table, v.id)))
#define FOR_EACH_HOST(v, r) FOR_EACH_RECORD(host_record, registry_host, TABLE_HOSTS, v, r)
#define FOR_EACH_CA(v, r) FOR_EACH_RECORD(ca_record, registry_ca, TABLE_CAS, v, r)
#define FOR_EACH_TOKEN(v, r) FOR_EACH_RECORD(token_record, registry_token, TABLE_TOKENS, v, r)
#define FOR_EACH_CLAIM(v, r) FOR_EACH_RECORD(claim_record, registry_claim, TABLE_CLAIMS, v, r)
#define FOR_EACH_ABSENCE(v, r)                                                                     \
    FOR_EACH_RECORD(absence_record, registry_absence, TABLE_ABSENCES, v, r)
#define FOR_EACH_REPLACER(v, r)                                                                    \
    FOR_EACH_RECORD(replacer_record, registry_replacer, TABLE_REPLACERS, v, r)
#define FOR_EACH_LOST(v, r) FOR_EACH_RECORD(event_record, registry_lost, TABLE_LOST, v, r)
#define FOR_EACH_REMOVAL(v, r) FOR_EACH_RECORD(event_record, registry_removal, TABLE_REMOVALS, v, r)

/* ---- hosts, client certificates and the keys of local proxies, by key ID ---- */

struct host_record {
    json_t *json;
    const char *id;
    const char *name, *public_key;
    const char *address;     /* only a member or standby has one */
    const char *role_name;   /* as stored, also if this release does not know it */
    const char *token;       /* the ID of the token with which it joined */
    const char *owner;       /* of a local proxy's key: the key of its member or standby */
    const char *predecessor; /* of a host that has become a proxy: its earlier key */
    const char *former_key;  /* of a member or standby: the key that it had as a proxy */
    int64_t version, created;
    int64_t leaves;     /* when this key is to be revoked; 0: never */
    int64_t dismissals; /* how often it has lost the CA key without being removed */
    enum trust_role role;
    bool exists;
    bool was_appointed; /* It has been entitled to the CA key at some time. */
    bool is_dismissed;  /* It is no member any more, and has to give up the CA key. */
    bool is_removed;    /* This key is revoked. */
    bool is_revoked;    /* The host is gone, so the keys that succeed this one are revoked too. */
    bool is_settled;    /* of a local proxy's key: a majority has the record */
    bool is_moving;     /* Its peer URL in Raft has yet to follow its new address. */

    /* These follow from the fields above. */
    bool is_live;    /* neither removed nor about to be */
    bool is_ca_host; /* live, appointed and not dismissed */
    bool is_proxy_key;
    /* A standby and the member that it replaces keep their certificates, but exchange their roles. */
    enum trust_role present_role;
    const char *present_role_name;
};

struct host_record registry_host(const json_t *registry, const char *id);
/* A view that stays valid while the registry changes. host_record_fini is only for such copies. */
struct host_record host_record_copy(struct host_record host);
void host_record_fini(struct host_record *copy);

struct host_list {
    struct host_record *items;
    size_t count;
};

void host_list_add(struct host_list *list, struct host_record host);
void host_list_fini(struct host_list *list);

/* Strings that are NULL are left out of the record. */
struct new_host {
    const char *id, *name, *address, *public_key;
    const char *token, *owner, *predecessor, *former_key;
    enum trust_role role;
    int64_t leaves;
    bool is_ca_host;
};

void registry_add_host(json_t *registry, const struct new_host *host, int64_t now);
/* A placeholder with the lowest version, so that the real record replaces it in a merge. */
void registry_add_unknown_key(json_t *registry, const char *id);

/* No merge clears a mark, so marks leave the version alone. */
void host_mark_appointed(struct host_record host);
void host_mark_removed(struct host_record host);
void host_mark_revoked(struct host_record host);
void host_mark_settled(struct host_record host);
void host_set_dismissed(struct host_record host, bool is_dismissed, int64_t now);
void host_set_leaves(struct host_record host, int64_t leaves, int64_t now);
/* A CA host is then moving, until host_end_move. */
void host_set_address(struct host_record host, const char *address, int64_t now);
void host_end_move(struct host_record host, int64_t now);

/* ---- CAs, by key ID ---- */

struct ca_record {
    json_t *json;
    const char *id;
    const char *certificate;
    const char *parent, *cross; /* the CA before it, and this one's certificate signed by that CA */
    int64_t version;            /* when it was made */
    int64_t generation, expires;
    int64_t excludes;   /* the number of departures of CA hosts before it was made */
    int64_t lost;       /* the number of members that had been declared lost by then */
    json_t *departures; /* {KEY ID: count} of the departures since its parent; may be NULL */
    bool exists, is_retired;
    bool is_settled; /* The rotation to it was finished. */
    bool is_trusted; /* It exists and is not retired. */
};

struct ca_record registry_ca(const json_t *registry, const char *id);
/* Only trusted CAs have their private key in the registry. */
bool registry_has_ca_key(const json_t *registry, const char *id);
const char *registry_ca_key(const json_t *registry, const char *id);
/* Takes `ca->departures`. The first CA has NULL as its `parent` and `cross`. */
void registry_add_ca(json_t *registry, const struct ca_record *ca, const char *key, int64_t now);
void ca_mark_retired(struct ca_record ca);
void ca_mark_settled(struct ca_record ca);

/* The certificate of the CA `from`, signed by the CA `to`. Its ID is FROM:TO. */
struct link_record {
    const char *from, *to, *cross;
};

struct link_record registry_link(const json_t *registry, const char *id);
void registry_add_link(json_t *registry, const struct link_record *link, int64_t now);

/* ---- issued certificates ---- */

struct certificate_record {
    json_t *json;
    const char *id;
    const char *key, *anchor; /* only of registry_certificate: the client, and the CA it trusts */
    const char *authority;    /* the CA that has issued it */
    int64_t issued, expires;
    int64_t seen; /* only of a report: when its holder last showed it */
    bool exists;
};

/* By key ID: the certificate in use, and the one that a client had from an earlier CA. */
struct certificate_record registry_last_report(const json_t *registry, const char *id);
struct certificate_record registry_earlier_report(const json_t *registry, const char *id);
/* By KEY ID:CA ID: a client's longest-lived certificate from that CA. */
struct certificate_record registry_certificate(const json_t *registry, const char *id);
void registry_put_report(json_t *registry, const struct certificate_record *report, int64_t now);
void registry_keep_earlier_report(json_t *registry, struct certificate_record report, int64_t now);
void registry_put_certificate(json_t *registry, const struct certificate_record *certificate);

/* ---- join tokens, by their ID ---- */

struct token_record {
    json_t *json;
    const char *id;
    const char *hash;      /* of the secret */
    const char *authority; /* the CA that it names; none if 0.3.0 or earlier has stored it */
    const char *by;        /* the key of the host that has created it */
    const char *role_name;
    enum trust_role role;
    int64_t uses; /* 0: unlimited */
    int64_t created, expires;
    bool exists, is_revoked;
};

struct token_record registry_token(const json_t *registry, const char *id);
void registry_add_token(json_t *registry, const struct token_record *token);
void token_mark_revoked(struct token_record token);

/* One use of a limited token, by a random ID. */
struct claim_record {
    json_t *json;
    const char *id;
    const char *token;
    const char *key, *by; /* of the joining host, and of the CA host that admits it */
    bool exists;
    bool is_settled, is_revoked; /* used; withdrawn */
};

struct claim_record registry_claim(const json_t *registry, const char *id);
void registry_add_claim(json_t *registry, const struct claim_record *claim, int64_t now);
void claim_mark_settled(struct claim_record claim);
void claim_mark_revoked(struct claim_record claim);

/* By key ID: a joining host that has begun to remove another host, and the token that it uses. */
struct replacer_record {
    const char *id, *token;
    bool exists;
};

struct replacer_record registry_replacer(const json_t *registry, const char *id);
/* A NULL token ends the replacement. */
void registry_put_replacer(json_t *registry, const char *id, const char *token, int64_t now);

/* ---- which Raft member a CA host or a joining host is, by key ID ---- */

struct membership_record {
    json_t *json;
    const char *id;
    const char *member;      /* its ID in Raft; "": it has no member now */
    int64_t keeps_key_until; /* The host has asked to outlast its member's removal until then. */
    int64_t revoke_at;       /* when a postponed revocation is due; 0: none is */
    bool exists, is_learner;
    bool rejoins; /* It may be added again without a new token. */
};

struct membership_record registry_membership(const json_t *registry, const char *id);
/* Replaces the record. With a NULL `member`, only `rejoins` is stored. */
void registry_put_membership(json_t *registry, const struct membership_record *m, int64_t now);
void membership_set_revoke_at(struct membership_record m, int64_t revoke_at, int64_t now);

/* ---- CA hosts that have missed a removal, by a random ID ---- */

struct absence_record {
    json_t *json;
    const char *id;
    const char *host;
    int64_t former_ca_hosts; /* the number of departures, including the one that it has missed */
    bool exists;
    bool is_settled; /* The host has caught up. */
};

struct absence_record registry_absence(const json_t *registry, const char *id);
void registry_add_absence(json_t *registry, const struct absence_record *absence, int64_t now);
void absence_mark_settled(struct absence_record absence);

/* ---- events ---- */

struct event_record {
    const char *id;
    int64_t version;    /* when it was recorded */
    int64_t generation; /* of a split by an unknown host: of the CA whose key that host has */
    bool exists;
};

/* By key ID: a member that a rescue or restore has declared lost; a CA host that was removed; a host
 * that has declared the others lost although they had a quorum. */
struct event_record registry_lost(const json_t *registry, const char *id);
struct event_record registry_removal(const json_t *registry, const char *id);
struct event_record registry_split(const json_t *registry, const char *id);
/* By cluster ID: a cluster from whose off-host backups this registry was restored. */
struct event_record registry_origin(const json_t *registry, const char *id);
/* `table` is TABLE_LOST, TABLE_REMOVALS, TABLE_SPLITS or TABLE_ORIGINS. */
void registry_add_event(json_t *registry, const char *table, const char *id, int64_t now);
void registry_add_proven_split(json_t *registry, const char *id, int64_t generation, int64_t now);

/* ---- settings; registry_set changes them ---- */

#define SETTING_ABSENCES_RECORDED "absences_recorded"
#define SETTING_CLIENT_PORT "client_port"
#define SETTING_CLUSTER "cluster"
#define SETTING_DOMAIN "domain"
#define SETTING_LIFETIME "lifetime"
#define SETTING_PEER_PORT "peer_port"
#define SETTING_PROOF_GENERATION_MIN "proof_generation_min"
#define SETTING_SECURED "secured"
#define SETTING_TRUST_PORT "trust_port"

struct registry_settings {
    const char *cluster;
    const char *domain;        /* the key ID of the cluster's first CA */
    int64_t lifetime_s;        /* of the hosts' certificates */
    int64_t absences_recorded; /* the number of departures for which a majority has all absences */
    int64_t proof_generation_min; /* see trustd/successors.c */
    bool is_secured;
};

struct registry_settings registry_settings(const json_t *registry);

#endif
