/*
 * The registry: the hosts, tokens and authorities of a cluster, with the CA key. Every member has a
 * copy, and copies converge by registry_merge in any order. trustd decides which copies are merged.
 *
 * It is a JSON object of tables, and a table is an object of records. records.h describes each kind of
 * record, and has the typed views through which they are read and changed. A *CA host* is a host that has
 * been given the registry, and has not been dismissed since for being no member.
 *
 * Nothing here blocks or reads a clock.
 */
#ifndef CONCLAVE_TRUST_REGISTRY_H
#define CONCLAVE_TRUST_REGISTRY_H

#include "lib/trust/error.h"
#include "lib/util/text/json_fields.h"
#include "lib/trust/pki.h"
#include "lib/trust/records.h"
#include "lib/trust/tables.h"

/* Drops what belongs to retired authorities and to tokens that expired long ago, and revokes the
 * proxy's key of each removed host, and the successor of each `revoked` one. */
void registry_prune(json_t *registry, int64_t now);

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
/* Whether the CA host has missed a removal, and is not known to have caught up. */
bool registry_is_absent(const json_t *registry, const char *id);
json_t *registry_revoked_keys(const json_t *registry); /* a new array */
size_t registry_count_revoked(const json_t *registry);
/* Revokes every member but the one with the key `exempt`, and the standbys that `expelled` names, which
 * may be NULL. Returns their names in a new array. */
json_t *registry_declare_lost(json_t *registry, const char *exempt, const json_t *expelled,
                              int64_t now);

bool registry_trusts(const json_t *registry, const char *authority);
/* The key ID of the newest authority, which signs; NULL if the registry is unusable. */
const char *registry_signer(const json_t *registry);

#endif
