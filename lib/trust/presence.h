/* Finds out who is at an address: this host's clone, a known host, or a member that was given up. */
#ifndef CONCLAVE_TRUST_PRESENCE_H
#define CONCLAVE_TRUST_PRESENCE_H

#include "lib/trust/host.h"
#include "lib/trust/records.h"

/* Whether a trustd with this host's key responds at the address. */
bool trust_clone_responds(const char *dir, const char *address);
/* Whether the client port at the address shows another key than this host's. */
bool trust_other_key_serves(const char *dir, const char *address);
/* Whether the host with the key `id` responds at the address of its `record` in the registry. */
bool trust_host_responds(const char *dir, const char *id, struct host_record record,
                         unsigned int client_port);
/* The members that a rescue or restore here has dropped, and the standbys that have become members
 * without its knowledge, if they respond: a new array of names. */
json_t *trust_find_former_members(const char *dir);
/* The other members and standbys in this host's registry, as a new {NAME: ADDRESS}. Those whose word
 * trustd would not take are left out. */
json_t *trust_list_witnesses(const char *dir);
/* Whether a host of this cluster at the address says, at any port, that this host's key is revoked. */
bool trust_is_refused_at(const char *dir, const char *address);
/* Whether this host and the one at the address do not know each other's CA. */
bool trust_has_other_ca_at(const char *dir, const char *address);
/* Whether a rescue or restore has dropped that member, and no host of its name has joined since. */
bool trust_has_given_up(const char *dir, const char *name);

#endif
