/*
 * The registry: the hosts, tokens and authorities of a cluster, with the CA key. Every member has a
 * copy, and copies converge by registry_merge in any order. trustd decides which copies are merged.
 *
 * It is a JSON object of tables, and a table is an object of records:
 *   hosts        key ID: name, role, address, public_key, created; keeper, removed, leaves;
 *                dismissed, dismissals; owner, for the key of a member's or standby's local proxy;
 *                predecessor, for a new proxy's key; revoked, if the host is gone, not only this key;
 *                former_key, which a member or standby had as an application host
 *   reports      key ID: the authority and expiry of the certificate in use, and when it was seen
 *   earlier      key ID: the report of a client before its key was certified by a newer authority
 *   certificates KEY ID:AUTHORITY: key, authority, anchor, issued and expires of a client's
 *                longest-lived certificate from that authority
 *   tokens       ID: role, hash or limited_hash, uses, created, expires, authority, by; revoked
 *   claims       random ID: token, key and by, for one use of a limited token; settled, revoked
 *   replacers    key ID of a joining host that has begun to remove another: token
 *   absences     random ID: host, a keeper that has missed a removal, and former_keepers; settled
 *   seats        key ID of a keeper or a joining host: member, its ID in Raft, and learner;
 *                keeps_key_until; rejoins, if it may be added again; revoke_at
 *   authorities  key ID: generation, certificate, parent, cross, excludes, lost, departures;
 *                retired, settled
 *   keys         key ID: the private key, for trusted authorities only
 *   links        FROM:TO: from, to, and cross, the certificate of one authority that another has signed
 *   lost         key ID of a member that a rescue or restore has declared lost
 *   removals     key ID of a keeper that was removed; the version says when
 *   splits       key ID of a member that has declared the others lost although they had a quorum;
 *                if it is not in `hosts`, the generation of the CA whose key it has proved to have
 *   origins      ID of a cluster from whose off-host backups this registry was restored
 *   settings     name: value
 * A *keeper* is a host that has been given the registry, and has not been dismissed since for being
 * no member. Client certificates are in `hosts` too.
 *
 * Nothing here blocks or reads a clock.
 */
#ifndef CONCLAVE_TRUST_REGISTRY_H
#define CONCLAVE_TRUST_REGISTRY_H

#include "lib/trust/error.h"
#include "lib/util/text/json_fields.h"
#include "lib/trust/pki.h"

/* All borrowed, and NULL if missing. */
json_t *registry_table(const json_t *registry, const char *table);
json_t *registry_get(const json_t *registry, const char *table, const char *id);
json_t *registry_setting(const json_t *registry, const char *name);

/* Takes `record`, and gives it a version above that of the one it replaces. */
void registry_put(json_t *registry, const char *table, const char *id, json_t *record, int64_t now);
void registry_set(json_t *registry, const char *name, json_t *value, int64_t now);
/* Sets one of the flags that no merge clears: keeper, removed, revoked, retired, settled. */
void registry_mark(json_t *record, const char *flag);

/* Of two records the one with the higher version stays, with the flags of both. */
void registry_merge(json_t *registry, json_t *other);
/* Drops what belongs to retired authorities and to tokens that expired long ago, and revokes the
 * proxy's key of each removed host, and the successor of each `revoked` one. */
void registry_prune(json_t *registry, int64_t now);
void registry_digest(const json_t *registry, char ret[PKI_ID_BYTES]);

/* Neither removed nor about to be. */
bool registry_is_live(const json_t *host);
bool registry_is_keeper(const json_t *host);
/* A standby and the member that it replaces keep their certificates, but exchange their parts. */
const char *registry_present_role(const json_t *host);
/* Whether the record is that of the local proxy on a member's or standby's host. */
bool registry_is_proxy_key(const json_t *host);
/* Whether `owner` is a member or standby that has no such key yet, and this one is usable and new. */
bool registry_takes_proxy_key(const json_t *registry, const char *owner, const char *public_key);
/* Returns whether it has added the key. */
bool registry_add_proxy_key(json_t *registry, const char *owner, const char *public_key,
                            int64_t now);
/* Such a key is certified only once it is `settled`: a majority has its record. A new array. */
json_t *registry_unsettled_proxy_keys(const json_t *registry);
void registry_settle_proxy_keys(json_t *registry, const json_t *keys);
/* The key IDs of a host and its local proxy: a new array. */
json_t *registry_keys_of(const json_t *registry, const char *id);
/* Whether the keeper has missed a removal, and is not known to have caught up. */
bool registry_is_absent(const json_t *registry, const char *id);
json_t *registry_revoked_keys(const json_t *registry); /* a new array */
size_t registry_count_revoked(const json_t *registry);
/* Revokes every member but the one with the key `spared`, and the standbys that `expelled` names, which
 * may be NULL. Returns their names in a new array. */
json_t *registry_declare_lost(json_t *registry, const char *spared, const json_t *expelled,
                              int64_t now);

bool registry_trusts(const json_t *registry, const char *authority);
/* The key ID of the newest authority, which signs; NULL if the registry is unusable. */
const char *registry_signer(const json_t *registry);

#endif
