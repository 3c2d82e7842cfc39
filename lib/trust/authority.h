/* The authorities of a registry, and the certificates that they issue. Nothing here blocks. */
#ifndef CONCLAVE_TRUST_AUTHORITY_H
#define CONCLAVE_TRUST_AUTHORITY_H

#include "lib/trust/chain.h"

bool registry_has_signing_key(const json_t *registry);
/* Whether it knows host `id`, and has the signer's key. */
bool registry_is_usable(const json_t *registry, const char *id);
/* Adds a new signer. The earlier authorities stay trusted until they are retired. */
int registry_rotate(json_t *registry, int64_t now, struct trust_error *e);
/* How often a CA host has left, or was removed or dismissed: this one, or any. */
int64_t registry_count_departures(struct host_record host);
int64_t registry_count_former_ca_hosts(const json_t *registry);
/* A new {KEY ID: count} of the hosts whose last departure neither this authority nor an ancestor names.
 * Those of 0.3.0 name none. */
json_t *registry_departures_since(const json_t *registry, const char *authority);
/* Whether such a host may have the key of this authority, or of the signer. */
bool registry_is_exposed(const json_t *registry, const char *authority);
/* The same, unless a rescue or restore came later, which may be a mistake. */
bool registry_is_exposed_by_removal(const json_t *registry, const char *authority);
bool registry_signer_is_exposed(const json_t *registry);
/* registry_is_exposed for a loop. It takes registry_count_former_ca_hosts, which reads every host. */
bool ca_is_exposed(struct ca_record ca, int64_t former_ca_hosts);
bool registry_is_rotating(const json_t *registry);
/* The hosts and clients whose unexpired certificate is from an earlier authority. */
struct host_list registry_behind(const json_t *registry, int64_t now);
void registry_retire(json_t *registry);

/* The trusted authorities, as ca.pem has them; free() */
char *registry_authorities(const json_t *registry);
/* A new certificate with its chain for the record `id` of `hosts`; free() */
char *registry_issue(const json_t *registry, const char *id, int64_t now, int64_t lifetime_s,
                     struct trust_error *e);
/* Whether one of its authorities has issued the certificate. */
bool registry_knows_issuer(const json_t *registry, const char *certificate);
/* Notes that `id` uses this certificate. */
int registry_report(json_t *registry, const char *id, const char *certificate, int64_t now,
                    struct trust_error *e);
/* The same for a client's new certificate, which leaves its earlier ones valid. */
int registry_report_client(json_t *registry, const char *id, const char *certificate,
                           const char *anchor, int64_t now, struct trust_error *e);

/* The pause between two refreshes of a host that is no CA host. */
int64_t registry_refresh_ms(const json_t *registry);
/* Whether the host `id` seems to be off. It has not asked this member, one of `members`, for `quiet_ms`. */
bool registry_is_silent(const json_t *registry, const char *id, int64_t quiet_ms, size_t members,
                        int64_t now);

/* The content of the trust directory of host `id`, which has `certificate` now ("": none). That is
 * renewed if it is due. `members` is {NAME: ADDRESS}. A new object. */
json_t *registry_bundle(json_t *registry, const char *id, const char *certificate, bool renew,
                        const json_t *members, int64_t now, struct trust_error *e);
/* Adds `proxy_certificate` to the bundle of host `id` if its local proxy has a key of its own. That
 * has `certificate` now ("": none). */
int registry_certify_proxy(const json_t *registry, const char *id, const char *certificate,
                           int64_t now, json_t *bundle, struct trust_error *e);

#endif
