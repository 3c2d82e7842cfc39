/*
 * See rivals.h. A host does not talk to a key on its list of revoked ones, so following the wrong side
 * of a split would cut it off from the working members until it joins again.
 */
#include "lib/trust/rivals.h"

#include "lib/client/request.h"
#include "lib/trust/call.h"
#include "lib/util/json_fields.h"
#include "lib/trust/files.h"
#include "lib/util/xmalloc.h"

enum { TRUST_PORT_MS = 6000, CLIENT_PORT_MS = 3000 };

static bool has_address(json_t *members, const char *address)
{
    const char *name;
    json_t *value;

    json_object_foreach(members, name, value) {
        if (field_is(members, name, address))
            return true;
    }
    return false;
}

static bool revokes_more(const json_t *bundle, const char *revoked)
{
    json_t *key;
    size_t i;

    json_array_foreach(json_object_get(bundle, "revoked"), i, key) {
        if (json_is_string(key) &&
            (revoked == NULL || strstr(revoked, json_string_value(key)) == NULL))
            return true;
    }
    return false;
}

static bool trustd_confirms(const struct trust_peer *peer)
{
    json_auto_t *request = json_pack("{sb}", "confirm", true);
    json_auto_t *response = NULL;
    struct trust_error ignored;

    return trust_call(peer, "members", request, TRUST_PORT_MS, &response, &ignored) == 0 &&
           field_flag(response, "confirmed");
}

/* A member that accepts the connection and is silent may be merely slow. Counts the responses. */
static bool member_may_serve(const char *dir, const char *address, unsigned int port,
                             size_t *responses)
{
    CLEANUP(freep) char *url = trust_url(address, port);
    CLEANUP(freep) char *certificate = xasprintf("%s/" TRUST_CERT_FILE, dir);
    CLEANUP(freep) char *key = xasprintf("%s/" TRUST_KEY_FILE, dir);
    CLEANUP(freep) char *authorities = xasprintf("%s/" TRUST_CA_FILE, dir);
    CLEANUP(reply_fini) struct reply reply = {0};
    bool is_ready =
        request_send(&(struct request_args){.url = url,
                                            .tls = {certificate, key, authorities, false},
                                            .timeout_ms = CLIENT_PORT_MS,
                                            .path = "/readyz"},
                     &reply);

    *responses += reply.contact.reach == REACH_RESPONDS;
    return is_ready || reply.contact.reach == REACH_SILENT;
}

json_t *trust_find_working_members(const char *dir, const char *key, const json_t *known,
                                   const json_t *bundle, const struct trust_host *host)
{
    CLEANUP(freep) char *authorities = trust_file_read(dir, TRUST_CA_FILE, NULL);
    CLEANUP(freep) char *revoked = trust_file_read(dir, TRUST_REVOKED_FILE, NULL);
    struct trust_peer peer = {
        .port = host->trust_port, .own_key = key, .authorities = authorities, .revoked = revoked};
    json_auto_t *dropped = json_deep_copy(known);
    const char *name;
    json_t *address;
    size_t responses = 0;
    void *next;

    json_object_foreach_safe(dropped, next, name, address) {
        if (has_address(json_object_get(bundle, "members"), json_string_value(address)))
            json_object_del(dropped, name);
    }
    if (authorities == NULL || 2 * json_object_size(dropped) <= json_object_size(known) ||
        !revokes_more(bundle, revoked))
        return NULL;
    json_object_foreach(dropped, name, address) {
        peer.address = json_string_value(address);
        if (trustd_confirms(&peer) ||
            member_may_serve(dir, peer.address, host->client_port, &responses))
            return TAKE(dropped);
    }
    /* They may be in an election. */
    return 2 * responses > json_object_size(known) ? TAKE(dropped) : NULL;
}
