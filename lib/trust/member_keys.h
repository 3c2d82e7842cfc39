/* The members' keys, and which of them a bundle reports as removed. Keys decide, and not names, because
 * a removed host may join again under its name. */
#ifndef CONCLAVE_TRUST_MEMBER_KEYS_H
#define CONCLAVE_TRUST_MEMBER_KEYS_H

#include <jansson.h>
#include <stdbool.h>

/* A new {NAME: KEY ID} of the members that this host knows, or that the bundle lists. */
json_t *trust_read_member_keys(const char *dir);
json_t *trust_bundle_member_keys(const json_t *bundle);
/* Whether the bundle's side has removed the key through Raft. A rescue revokes too, but proves nothing. */
bool trust_bundle_removes(const json_t *bundle, const char *key);
/* The first name in a {NAME: KEY ID} for which that holds, or NULL. */
const char *trust_bundle_find_removed(const json_t *bundle, json_t *keys);

#endif
