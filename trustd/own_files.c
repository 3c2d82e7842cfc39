/* Decodes and encodes what trustd exchanges with lib/trust/files.c. */
#include "trustd/own_files.h"

#include "lib/trust/files.h"
#include "lib/util/text/json_fields.h"

struct host_file host_file_read(const char *dir)
{
    json_t *json = trust_file_read_json(dir, TRUST_HOST_FILE, NULL);

    return (struct host_file){
        .json = json,
        .name = field_text(json, "name"),
        .address = field_text(json, "address"),
        .informant = field_text(json, "informant"),
        .role = trust_role_of(field_text(json, "role")),
        .refresh_ms = field_number(json, "refresh_ms"),
        .is_removed = field_flag(json, "removed"),
    };
}

void host_file_fini(struct host_file *file)
{
    json_decref(file->json);
}

json_t *host_file_removal(json_t *revoked, const char *informant)
{
    return json_pack("{so ss}", "revoked", revoked, "informant", informant);
}

void own_bundle_set_replaces_revoked(json_t *bundle, bool replaces_revoked)
{
    json_object_set_new(bundle, "replaces_revoked", json_boolean(replaces_revoked));
}

const char *own_bundle_certificate(const json_t *bundle)
{
    return field_text(bundle, "certificate");
}
