/* See presence.h. */
#include "lib/trust/presence.h"

#include <stdlib.h>
#include "lib/client/request.h"
#include "lib/trust/authority.h"
#include "lib/trust/call.h"
#include "lib/trust/files.h"
#include "lib/util/xmalloc.h"

enum { PROBE_MS = 2000, CALL_MS = 4000 };

/* Returns whether there was a response. A refusal has proved the key too. `id` NULL: this host's. */
static bool call_key_holder(const char *dir, const char *id, const char *address,
                            bool at_client_port, struct trust_error *e)
{
    CLEANUP(freep) char *key = trust_file_read(dir, TRUST_KEY_FILE, e);
    json_auto_t *response = NULL;
    struct trust_host self;

    if (key == NULL || trust_host_read(dir, &self, e) < 0)
        return false;
    (void)trust_call(
        &(struct trust_peer){.address = address,
                             .port = at_client_port ? self.client_port : self.trust_port,
                             .own_key = key,
                             .key_id = id != NULL ? id : self.key_id},
        "ca", NULL, CALL_MS, &response, e);
    return response != NULL;
}

bool trust_clone_responds(const char *dir, const char *address)
{
    struct trust_error ignored;

    return call_key_holder(dir, NULL, address, false, &ignored);
}

bool trust_other_key_serves(const char *dir, const char *address)
{
    struct trust_error e = {0};

    return !call_key_holder(dir, NULL, address, true, &e) && e.code == TRUST_UNVERIFIED;
}

bool trust_host_responds(const char *dir, const char *id, struct host_record record,
                         unsigned int client_port)
{
    const char *address = record.address;
    CLEANUP(freep) char *url = trust_url(address, client_port);
    CLEANUP(reply_fini) struct reply reply = {0};
    struct trust_error e = {0};

    if (record.is_ca_host)
        return call_key_holder(dir, id, address, false, &e);
    /* A standby has no trust port, and another host of the cluster may have moved to its address. */
    trust_get(dir, url, "/version", PROBE_MS, &reply);
    return reply.contact.reach == REACH_RESPONDS &&
           (call_key_holder(dir, id, address, true, &e) || e.code != TRUST_UNVERIFIED);
}

/* A standby's proxy has this route, and a member has not. */
static bool serves_as_member(const char *dir, const char *address)
{
    CLEANUP(reply_fini) struct reply reply = {0};
    CLEANUP(freep) char *url = NULL;
    struct trust_error ignored;
    struct trust_host self;

    if (trust_host_read(dir, &self, &ignored) < 0)
        return false;
    url = trust_url(address, self.client_port);
    trust_get(dir, url, "/proxy/health", PROBE_MS, &reply);
    return reply.status == 404;
}

static enum refusal refusal_at(const char *dir, const char *address, unsigned int port)
{
    CLEANUP(freep) char *url = trust_url(address, port);
    CLEANUP(reply_fini) struct reply reply = {0};

    trust_get(dir, url, "/version", PROBE_MS, &reply);
    return reply.contact.refusal;
}

bool trust_has_other_ca_at(const char *dir, const char *address)
{
    struct trust_error ignored;
    struct trust_host self;

    return trust_host_read(dir, &self, &ignored) == 0 &&
           refusal_at(dir, address, self.client_port) == REFUSAL_OTHER_CLUSTER;
}

json_t *trust_find_former_members(const char *dir)
{
    json_auto_t *registry = trust_file_read_json(dir, TRUST_REGISTRY_FILE, NULL);
    json_auto_t *members = trust_host_members(dir);
    json_t *names = json_array();
    struct trust_error ignored;

    FOR_EACH_HOST(host, registry) {
        const char *address = host.address;
        bool is_standby = host.is_live && (host.role == TRUST_STANDBY || host.is_dismissed);

        if ((is_standby || host.is_ca_host || registry_lost(registry, host.id).exists) &&
            json_object_get(members, host.name) == NULL &&
            (call_key_holder(dir, host.id, address, false, &ignored) ||
             (is_standby && serves_as_member(dir, address))))
            json_array_append_new(names, json_string(host.name));
    }
    return names;
}

json_t *trust_list_witnesses(const char *dir)
{
    json_auto_t *registry = trust_file_read_json(dir, TRUST_REGISTRY_FILE, NULL);
    json_t *witnesses = json_object();
    struct trust_error ignored;
    struct trust_host self;

    if (trust_host_read(dir, &self, &ignored) < 0)
        return witnesses;
    FOR_EACH_HOST(host, registry) {
        if (host.is_live && *host.address != '\0' && strcmp(host.id, self.key_id) != 0 &&
            !registry_split(registry, host.id).exists && !registry_is_absent(registry, host.id))
            json_object_set_new(witnesses, host.name, json_string(host.address));
    }
    return witnesses;
}

/* The key is not pinned, because the address may be that of a later member. */
bool trust_is_refused_at(const char *dir, const char *address)
{
    CLEANUP(trust_peer_fini) struct trust_peer peer = trust_peer_read(dir, NULL);
    json_auto_t *response = NULL;
    struct trust_host self;
    struct trust_error e;

    if (peer.own_key == NULL || peer.authorities == NULL || trust_host_read(dir, &self, &e) < 0)
        return false;
    peer.address = address;
    peer.port = self.trust_port;
    if (trust_call(&peer, "overview", NULL, CALL_MS, &response, &e) < 0 && e.code == TRUST_REMOVED)
        return true;
    /* A standby has no trust port, and a member may be ahead of its trustd. */
    return refusal_at(dir, address, self.client_port) == REFUSAL_REMOVED ||
           refusal_at(dir, address, self.peer_port) == REFUSAL_REMOVED;
}

bool trust_has_given_up(const char *dir, const char *name)
{
    json_auto_t *registry = trust_file_read_json(dir, TRUST_REGISTRY_FILE, NULL);
    bool is_lost = false;

    FOR_EACH_HOST(host, registry) {
        if (strcmp(host.name, name) != 0 || host.role == TRUST_CLIENT)
            continue;
        if (host.is_live)
            return false;
        is_lost |= registry_lost(registry, host.id).exists;
    }
    return is_lost;
}
