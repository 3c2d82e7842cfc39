/* Reads and writes the files of a trust directory; for lib/trust and trustd. */
#ifndef CONCLAVE_TRUST_FILES_H
#define CONCLAVE_TRUST_FILES_H

#include <jansson.h>
#include <sys/types.h>
#include "lib/trust/error.h"
#include "lib/trust/names.h"
#include "lib/util/cluster/key_list.h"

#define TRUST_KEY_FILE "host.key"
#define TRUST_NEXT_KEY_FILE "authority/next.key"
#define TRUST_CERT_FILE "host.pem"
#define TRUST_PROXY_FILE "proxy.pem" /* a certificate and its key, so that they change together */
#define TRUST_CA_FILE "ca.pem"
#define TRUST_ADMITTED_FILE "admitted"
#define TRUST_REVOKED_FILE "revoked"
#define TRUST_REVOKED_COPY_FILE TRUST_REVOKED_FILE KEY_LIST_COPY_SUFFIX
#define TRUST_MEMBERS_FILE "members"
#define TRUST_HOST_KEYS_FILE "host-keys"
#define TRUST_SECURED_FILE "secured"
#define TRUST_HOST_FILE "host.json"
#define TRUST_MACHINE_FILE "machine"
#define TRUST_COPY_FILE "copy"
#define TRUST_SPLIT_FILE "split"
#define TRUST_CONTESTED_FILE "contested" /* stops the proxy until a join; its text says why */
#define TRUST_MOVED_FILE "authority/moved.json"
#define TRUST_GRACE_FILE "authority/doubt.json"
#define TRUST_EXPELLED_FILE "authority/expelled.json"
#define TRUST_FORMER_FILE "authority/former.json"
#define TRUST_REGISTRY_FILE "authority/registry.json"
#define TRUST_ASIDE_REGISTRY_FILE "authority/registry.json.aside"
/* A copy that a repeated join has brought, for a CA host that knows none of the present ones. */
#define TRUST_RECEIVED_FILE "authority/received.json"
#define TRUST_SERVER_FILE "authority/server.pem"

int trust_dir_make(const char *dir, struct trust_error *e);
/* Returns a descriptor whose close releases the lock, which every writer holds. */
int trust_dir_lock(const char *dir, struct trust_error *e);

/* NULL on failure; TRUST_NOT_FOUND if there is no such file. `e` may be NULL. */
char *trust_file_read(const char *dir, const char *name, struct trust_error *e);
json_t *trust_file_read_json(const char *dir, const char *name, struct trust_error *e);
bool trust_file_exists(const char *dir, const char *name);
/* Durable and atomic. Leaves a file alone that has this text. Only the owner reads authority/. */
int trust_file_write(const char *dir, const char *name, const char *text, struct trust_error *e);
int trust_file_write_json(const char *dir, const char *name, const json_t *value,
                          struct trust_error *e);
int trust_file_remove(const char *dir, const char *name, struct trust_error *e);

/* Whether a {NAME: ADDRESS}, which may be NULL, has the address. */
bool trust_lists_address(json_t *members, const char *address);

/* "" before the host is enrolled. NULL if keys may be lost, so that the host cannot tell a member from
 * a removed one. `e` may be NULL. free() */
char *trust_read_revoked(const char *dir, struct trust_error *e);
/* For trust_peer; NULL: no limit applies. free() */
char *trust_read_admitted(const char *dir);

/* Gives conclave-archive the registry's settings. If the registry never had any, the file stays as
 * it was written before `conclave secure`. */
int trust_write_offsite(const char *dir, const json_t *registry, struct trust_error *e);
/* Deletes the registry and what was set aside, and so the CA key and the credentials of off-host
 * backups. */
int trust_remove_registry(const char *dir, struct trust_error *e);
/* On another host's word, which may be false: sets the registry aside. Takes the lock. */
int trust_drop_authority(const char *dir, struct trust_error *e);
/* Puts back what was set aside, unless the host has got another key. Takes the lock. */
int trust_take_back(const char *dir, const char *key, struct trust_error *e);

/* The public key of the local proxy on a member's or standby's host that has this key; free() */
char *trust_proxy_public_key(const char *key);
/* Gives a directory of release 0.2.0 the proxy's file, with the host's key for now. Takes the lock. */
int trust_prepare_proxy_file(const char *dir, const char *key, enum trust_role role,
                             struct trust_error *e);

/* Writes what a member sent for `key` (see registry_bundle), which becomes the host's key. The caller
 * holds the lock. */
int trust_bundle_install(const char *dir, const char *key, const json_t *bundle,
                         struct trust_error *e);
/* The same for trustd and trust_refresh. Takes the lock, and does nothing if the host has meanwhile
 * got another key. */
int trust_bundle_update(const char *dir, const char *key, const json_t *bundle,
                        struct trust_error *e);
/* Records the outcome of a refresh in host.json. TRUST_REMOVED with the `response` that said so also
 * fences the host: it takes the list of revoked keys, notes the key of the `informant` if that is
 * given, and sets the registry aside. */
void trust_note_outcome(const char *dir, const char *key, const struct trust_error *outcome,
                        const json_t *response);

/* trust_request without arguments, at the other members and with another key than the host's. */
int trust_request_as(const char *dir, const char *key, const char *operation, json_t **ret,
                     struct trust_error *e);

#endif
