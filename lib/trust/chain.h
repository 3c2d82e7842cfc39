/* Which authorities the clients depend on, and the cross-certificates that lead to them. */
#ifndef CONCLAVE_TRUST_CHAIN_H
#define CONCLAVE_TRUST_CHAIN_H

#include "lib/trust/registry.h"

struct certificate_list {
    struct certificate_record *items;
    size_t count;
};

/* The certificates of the clients that are not revoked, expired ones included. Each has its `key` and
 * `anchor`, and may appear more than once. */
struct certificate_list chain_client_certificates(const json_t *registry);
void certificate_list_fini(struct certificate_list *list);
/* The authority that a new client has to trust besides the signer; the signer if there is none. */
const char *chain_choose_anchor(const json_t *registry);
/* The earlier authorities that are trusted, but that no client needs: a new {ID: true}. */
json_t *chain_unused_authorities(const json_t *registry, int64_t now);
/* Signs the cross-certificates that registry_chain lacks. */
void chain_add_links(json_t *registry, int64_t now);

/* The first certificate of `certificate` with the cross-certificates that lead from the signer to
 * every authority that somebody may trust alone, or with `to_retired` through all earlier ones; free() */
char *registry_chain(const json_t *registry, const char *certificate, bool to_retired);

#endif
