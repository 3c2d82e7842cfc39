/* The fields of host.json and of this host's own bundle that trustd itself reads or sets. */
#ifndef CONCLAVE_TRUSTD_OWN_FILES_H
#define CONCLAVE_TRUSTD_OWN_FILES_H

#include <jansson.h>
#include <stdint.h>
#include "lib/trust/names.h"

struct host_file {
    json_t *json; /* owns the strings */
    const char *name, *address;
    const char *informant; /* the key ID of the host that has reported this one's removal, or "" */
    enum trust_role role;
    int64_t refresh_ms;
    bool is_removed;
};

/* A file that cannot be read has empty fields. */
struct host_file host_file_read(const char *dir);
void host_file_fini(struct host_file *file);
/* A new `response` for trust_note_outcome. Takes the array `revoked`. */
json_t *host_file_removal(json_t *revoked, const char *informant);

void own_bundle_set_replaces_revoked(json_t *bundle, bool replaces_revoked);
const char *own_bundle_certificate(const json_t *bundle);

#endif
