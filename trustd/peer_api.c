/* Encodes the requests to another trustd, and decodes its responses. */
#include "trustd/peer_api.h"

#include "lib/util/text/json_fields.h"

struct peer_request peer_request_sync(const struct sync_request *sync)
{
    return (struct peer_request){
        .operation = "sync",
        .body = json_pack("{ss* so* ss*}", "digest", sync->digest, "registry",
                          json_deep_copy(sync->registry), "roll_call", sync->roll_call),
        .is_push = sync->registry != NULL,
    };
}

struct peer_request peer_request_took_over(void)
{
    return (struct peer_request){.operation = "sync", .body = json_pack("{sb}", "took_over", true)};
}

static json_t *encode_introduction(const struct introduction *i)
{
    return json_pack("{sI ss ss ss ss*}", "version", (json_int_t)i->version, "name", i->name,
                     "address", i->address, "chain", i->chain, "signature", i->signature);
}

struct peer_request peer_request_introduce(const struct introduction *introduction)
{
    return (struct peer_request){.operation = "introduce",
                                 .body = encode_introduction(introduction)};
}

struct peer_request peer_request_declare_lost(const struct introduction *introduction)
{
    return (struct peer_request){.operation = "declare-lost",
                                 .body = encode_introduction(introduction)};
}

json_t *peer_request_refresh_of_ca_host(void)
{
    return json_pack("{sb}", "has_registry", true);
}

struct peer_response peer_response_decode(json_t *json)
{
    return (struct peer_response){
        .json = json,
        .registry = json_object_get(json, "registry"),
        .revoked = json_object_get(json, "revoked"),
        .quiet_ms = json_object_get(json, "quiet_ms"),
        .now = field_number(json, "now"),
        .dismissals = field_number(json, "dismissals"),
        .is_dismissed = field_flag(json, "dismissed"),
        .is_too_old = json_object_get(json, "now") != NULL && !field_flag(json, "seats"),
        .tells_split = json_object_get(json, "split") != NULL,
        .is_split = field_flag(json, "split"),
    };
}

void peer_response_fini(struct peer_response *response)
{
    json_decref(response->json);
    *response = (struct peer_response){0};
}
