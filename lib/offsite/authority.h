/*
 * The CA as it is stored beside encrypted backups: a member's registry (lib/trust/registry.h) as
 * JSON, without the join tokens, the bucket's credentials and the times of contact. It has the CA
 * key, so it must never be stored unencrypted.
 *
 * Members whose registries agree make the same text. It changes when a host joins, renews its
 * certificate or is removed, and when the CA or a setting changes. A restore needs the newest one,
 * whichever moment it goes back to, or a revoked key would be valid again. The additional field
 * "version" is a number that no merge or change of a registry lowers, and that every new host,
 * revocation, CA and setting raises. Those of different CAs cannot be compared.
 */
#ifndef CONCLAVE_OFFSITE_AUTHORITY_H
#define CONCLAVE_OFFSITE_AUTHORITY_H

#include <jansson.h>
#include <stdbool.h>
#include <stdint.h>

/* The registry's setting that has the settings of off-host backups, or null if they are off. */
#define OFFSITE_REGISTRY_SETTING "offsite"

/* Reads the registry that lies beside the file of the settings. Returns 0 and a text to free(),
 * -ENOENT if this host has no CA, or another negative errno. */
int offsite_authority_read(const char *settings_path, char **ret);

/* A number that a CA keeps through all rotations and restores, and that is no secret; 0: unknown.
 * It is taken from the setting "domain", a registry, or the registry beside the settings. */
uint64_t offsite_domain_id(const char *domain);
uint64_t offsite_authority_id(const json_t *registry);
uint64_t offsite_authority_read_id(const char *settings_path);

/* Whether `later` has every host, rotation and revocation of `earlier`. */
bool offsite_authority_descends(const json_t *later, const json_t *earlier);
/* Revokes the hosts and clients that `fork` has revoked, and returns their names in a new array.
 * Members stay, because a restore looks for them before it revokes them all. */
json_t *offsite_authority_adopt_revocations(json_t *registry, const json_t *fork);

#endif
