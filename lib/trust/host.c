/* What a host knows of itself, and requests in its name. */
#include "lib/trust/host.h"

#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include "lib/trust/call.h"
#include "lib/util/text/json_fields.h"
#include "lib/trust/files.h"
#include "lib/trust/split_brain.h"
#include "lib/trust/way_back.h"
#include "lib/util/xmalloc.h"

enum { REFRESH_MS = 5000 };

#define COPY_FIELD(to, from, name) snprintf(to, sizeof(to), "%s", field_text(from, name))

int trust_host_read(const char *dir, struct trust_host *ret, struct trust_error *e)
{
    json_auto_t *host = trust_file_read_json(dir, TRUST_HOST_FILE, e);
    CLEANUP(freep) char *key = host != NULL ? trust_file_read(dir, TRUST_KEY_FILE, e) : NULL;
    CLEANUP(freep) char *public_key = key != NULL ? pki_public_key(key) : NULL;
    CLEANUP(freep) char *certificate = trust_file_read(dir, TRUST_CERT_FILE, NULL);
    struct pki_facts facts;

    *ret = (struct trust_host){0};
    if (key == NULL)
        return -1;
    if (public_key == NULL || !pki_key_id(public_key, ret->key_id))
        return trust_fail(e, TRUST_INVALID, "%s/" TRUST_KEY_FILE " is corrupt", dir);
    if (!trust_role_parse(field_text(host, "role"), &ret->role))
        return trust_fail(e, TRUST_INVALID, "%s/" TRUST_HOST_FILE " is corrupt", dir);
    COPY_FIELD(ret->name, host, "name");
    COPY_FIELD(ret->cluster, host, "cluster");
    COPY_FIELD(ret->address, host, "address");
    COPY_FIELD(ret->domain, host, "domain");
    COPY_FIELD(ret->error, host, "error");
    ret->client_port = (unsigned int)field_number(host, "client_port");
    ret->peer_port = (unsigned int)field_number(host, "peer_port");
    ret->trust_port = (unsigned int)field_number(host, "trust_port");
    ret->is_removed = field_flag(host, "removed");
    ret->has_authority = trust_file_exists(dir, TRUST_REGISTRY_FILE);
    ret->is_secured = trust_file_exists(dir, TRUST_SECURED_FILE);
    if (certificate != NULL && pki_read(certificate, &facts)) {
        ret->issued = facts.issued;
        ret->expires = facts.expires;
    }
    return 0;
}

/* As trust_call, but returns 1 and leaves the operation unsent if the member is on the other side of a
 * split. Any release tells that in its Raft member list, even before `take-over` has changed its registry.
 * An overview is judged by itself, because it has to work without a quorum. */
static int call_own_side(const char *dir, const struct trust_peer *peer, const char *operation,
                         const json_t *request, long timeout_ms, json_t **ret,
                         struct trust_error *e)
{
    bool shows_side = strcmp(operation, "overview") == 0 || strcmp(operation, "members") == 0;
    int r = trust_call(peer, shows_side ? operation : "members", shows_side ? request : NULL,
                       timeout_ms, ret, e);

    if (r == 0 && trust_is_other_side(dir, *ret)) {
        json_decref(TAKE(*ret));
        return 1;
    }
    /* The operation may hold a refusal back until a majority knows of the removal. */
    if (shows_side || (r < 0 && e->code != TRUST_REMOVED))
        return r;
    json_decref(TAKE(*ret));
    return trust_call(peer, operation, request, timeout_ms, ret, e);
}

/* Begins with a random member, to spread the load and so that one with a stale view is not the only
 * one that a host ever hears. A refresh must reach both sides of a split, because it decides which of
 * them this host follows. Other operations return 1, with an error, if only the other side would serve
 * them. Takes `members`. */
static int ask_among(const char *dir, json_t *members, struct trust_peer *peer,
                     const char *operation, const json_t *request, long timeout_ms, json_t **ret,
                     struct trust_error *e)
{
    CLEANUP(freep) char *authorities = trust_file_read(dir, TRUST_CA_FILE, e);
    CLEANUP(freep) char *revoked = trust_read_revoked(dir, e);
    CLEANUP(freep) char *admitted = trust_read_admitted(dir);
    json_auto_t *owned = members;
    json_auto_t *addresses = json_array();
    bool is_refresh = strcmp(operation, "refresh") == 0;
    struct trust_poll poll = {0};
    const char *name;
    json_t *address;
    size_t count, first;

    if (authorities == NULL || revoked == NULL)
        return -1;
    json_object_foreach(owned, name, address)
        json_array_append(addresses, address);
    count = json_array_size(addresses);
    if (count == 0)
        return trust_fail(e, TRUST_FAILED, "%s/" TRUST_MEMBERS_FILE " lists no member to ask", dir);
    first = arc4random_uniform((uint32_t)count);
    peer->authorities = authorities;
    peer->revoked = revoked;
    peer->admitted = admitted;
    for (size_t i = 0; i < count; i++) {
        int r;

        json_decref(TAKE(*ret));
        peer->address = json_string_value(json_array_get(addresses, (first + i) % count));
        r = is_refresh ? trust_call(peer, operation, request, timeout_ms, ret, e)
                       : call_own_side(dir, peer, operation, request, timeout_ms, ret, e);
        if (r == 0)
            return 0;
        if (r > 0) {
            poll.other_side = peer->address;
        } else if (e->code == TRUST_REMOVED && !is_refresh) {
            if (trust_poll_confirms_removal(&poll, dir, peer->address, *ret))
                return -1;
        } else if (!trust_keep_asking(&poll.best, e) && e->code != TRUST_DENIED) {
            return -1; /* A member that has not heard of a new host yet denies its requests. */
        }
    }
    trust_poll_fail(&poll, e);
    return poll.other_side != NULL && e->code == TRUST_UNREACHABLE ? 1 : -1;
}

static json_t *members_except(const char *dir, const char *name)
{
    json_t *members = trust_host_members(dir);

    json_object_del(members, name);
    return members;
}

/* The member named `except` is not asked. If only a rescued member responds, the refresh that trustd would
 * make next is made now, so that later commands do not wait for the lost members again. An overview is only
 * a report, and changes nothing. */
static int ask_members(const char *dir, const char *except, struct trust_peer *peer,
                       const char *operation, const json_t *request, long timeout_ms, json_t **ret,
                       struct trust_error *e)
{
    int r =
        ask_among(dir, members_except(dir, except), peer, operation, request, timeout_ms, ret, e);
    struct trust_error ignored;

    if (r > 0 && strcmp(operation, "overview") != 0 &&
        !trust_file_exists(dir, TRUST_REGISTRY_FILE) && trust_refresh(dir, false, &ignored) == 0)
        r = ask_among(dir, members_except(dir, except), peer, operation, request, timeout_ms, ret,
                      e);
    return r == 0 ? 0 : -1;
}

static int ask(const char *dir, const char *key, const char *operation, const json_t *request,
               long timeout_ms, json_t **ret, struct trust_error *e)
{
    struct trust_peer peer = {.own_key = key};
    struct trust_error own;
    struct trust_host host;

    if (trust_host_read(dir, &host, e) < 0)
        return -1;
    peer.port = host.trust_port;
    if (!host.has_authority)
        return ask_members(dir, "", &peer, operation, request, timeout_ms, ret, e);
    /* trustd listens on every address if it was given a name, which may not resolve here. */
    peer.address = trust_is_ip(host.address) ? host.address : "127.0.0.1";
    peer.key_id = host.key_id;
    if (trust_call(&peer, operation, request, timeout_ms, ret, e) == 0)
        return 0;
    if (e->code != TRUST_UNREACHABLE)
        return -1;
    if (*ret == NULL)
        trust_fail(e, e->code, "conclave-trust.service of this host does not respond: %s", e->text);
    own = *e;
    peer.key_id = NULL;
    if (ask_members(dir, "", &peer, operation, request, timeout_ms, ret, e) == 0)
        return 0;
    if (e->code == TRUST_UNREACHABLE)
        *e = own;
    return -1;
}

int trust_request(const char *dir, const char *operation, const json_t *request, long timeout_ms,
                  json_t **ret, struct trust_error *e)
{
    CLEANUP(freep) char *key = trust_file_read(dir, TRUST_KEY_FILE, e);
    json_auto_t *response = NULL;

    if (key == NULL || ask(dir, key, operation, request, timeout_ms, &response, e) < 0)
        return -1;
    if (ret != NULL)
        *ret = TAKE(response);
    return 0;
}

int trust_request_elsewhere(const char *dir, const char *operation, const json_t *request,
                            long timeout_ms, struct trust_error *e)
{
    CLEANUP(freep) char *key = trust_file_read(dir, TRUST_KEY_FILE, e);
    struct trust_peer peer = {.own_key = key};
    json_auto_t *response = NULL;
    struct trust_host host;

    if (key == NULL || trust_host_read(dir, &host, e) < 0)
        return -1;
    peer.port = host.trust_port;
    return ask_members(dir, host.name, &peer, operation, request, timeout_ms, &response, e);
}

int trust_request_as(const char *dir, const char *key, const char *operation, json_t **ret,
                     struct trust_error *e)
{
    struct trust_peer peer = {.own_key = key};
    struct trust_host host;

    if (trust_host_read(dir, &host, e) < 0)
        return -1;
    peer.port = host.trust_port;
    return ask_members(dir, "", &peer, operation, NULL, REFRESH_MS, ret, e);
}

static void add_proxy(const char *dir, const char *key, json_t *request)
{
    CLEANUP(freep) char *file = trust_file_read(dir, TRUST_PROXY_FILE, NULL);
    CLEANUP(freep) char *certificate = file != NULL ? pki_first_certificate(file) : NULL;
    CLEANUP(freep) char *public_key = trust_proxy_public_key(key);

    json_object_set_new(request, "proxy_key", json_string(public_key));
    json_object_set_new(request, "proxy_certificate", json_string(certificate));
}

int trust_stay_with_quorum(const char *dir, const char *key, const json_t *request, json_t **bundle,
                           struct trust_error *e)
{
    json_auto_t *known = trust_host_members(dir);
    struct trust_peer peer = {.own_key = key};
    struct trust_host host;
    json_t *working;

    if (trust_host_read(dir, &host, e) < 0)
        return -1;
    working = trust_find_working_members(dir, key, request, known, *bundle, &host);
    peer.port = host.trust_port;
    if (working == NULL ||
        ask_among(dir, working, &peer, "refresh", request, REFRESH_MS, bundle, e) == 0)
        return 0;
    return trust_fail(
        e, e->code,
        "the cluster is split: one member has declared the others lost, but they "
        "may still run. This host stays with them, and cannot renew there: %s. It "
        "follows that member once they have shown no quorum for five minutes. To move "
        "it at once, get a token there and run `conclave join` here, with this "
        "host's --proxy or --standby",
        e->text);
}

static bool lacks_a_revoked_key(const char *dir, const json_t *bundle)
{
    CLEANUP(freep) char *text = trust_read_revoked(dir, NULL);
    json_auto_t *listed = json_object();
    json_t *key;
    size_t i;

    json_array_foreach(json_object_get(bundle, "revoked"), i, key)
        json_object_set(listed, json_string_value(key), json_true());
    for (char *rest = text, *id; (id = strsep(&rest, "\n")) != NULL;)
        if (*id != '\0' && json_object_get(listed, id) == NULL)
            return true;
    return false;
}

/* NULL: every member that responds lacks one of this host's revoked keys. */
static json_t *find_complete_bundle(const char *dir, const char *key, const json_t *request)
{
    json_auto_t *members = trust_host_members(dir);
    struct trust_error ignored;
    struct trust_host host;
    const char *name;
    json_t *address;

    if (trust_host_read(dir, &host, &ignored) < 0)
        return NULL;
    json_object_foreach(members, name, address) {
        struct trust_peer peer = {.own_key = key, .port = host.trust_port};
        json_auto_t *bundle = NULL;

        if (ask_among(dir, json_pack("{sO}", name, address), &peer, "refresh", request, REFRESH_MS,
                      &bundle, &ignored) == 0 &&
            !lacks_a_revoked_key(dir, bundle))
            return TAKE(bundle);
    }
    return NULL;
}

/* Either the member is behind, or this host has followed the other side of a split. Only a majority
 * can tell the latter, and without one the first bundle serves. That takes a member's worker and a sync,
 * so it comes last. */
static int ask_for_bundle(const char *dir, const char *key, json_t *request, json_t **ret,
                          struct trust_error *e)
{
    json_auto_t *second = NULL;
    struct trust_error ignored;

    if (ask(dir, key, "refresh", request, REFRESH_MS, ret, e) < 0)
        return -1;
    if (field_flag(request, "has_registry") || !lacks_a_revoked_key(dir, *ret))
        return 0;
    second = find_complete_bundle(dir, key, request);
    if (second == NULL)
        json_object_set(request, "confirm", json_true());
    if (second != NULL || ask(dir, key, "refresh", request, REFRESH_MS, &second, &ignored) == 0) {
        json_decref(*ret);
        *ret = TAKE(second);
    }
    return 0;
}

/* A hash of the record of machine.h, by which the members tell two users of one key apart; "" if
 * there is none. */
static void machine_mark(const char *dir, char ret[PKI_ID_BYTES])
{
    CLEANUP(freep) char *text = trust_file_read(dir, TRUST_MACHINE_FILE, NULL);

    *ret = '\0';
    if (text != NULL)
        pki_hash_hex(bytes_str(text), ret);
}

int trust_refresh(const char *dir, bool renew, struct trust_error *e)
{
    CLEANUP(freep) char *key = trust_file_read(dir, TRUST_KEY_FILE, e);
    CLEANUP(freep) char *certificate = trust_file_read(dir, TRUST_CERT_FILE, NULL);
    json_auto_t *request = json_pack("{sb sb}", "renew", renew, "has_registry",
                                     trust_file_exists(dir, TRUST_REGISTRY_FILE));
    json_auto_t *response = NULL;
    struct trust_host host;
    char mark[PKI_ID_BYTES];
    int returned;

    if (key == NULL)
        return -1;
    machine_mark(dir, mark);
    json_object_set_new(request, "machine", json_string(mark));
    json_object_set_new(request, "certificate", json_string(certificate));
    add_proxy(dir, key, request);
    /* trustd's own refreshes do this, so that no command waits for members that are gone. */
    if (!renew && trust_host_read(dir, &host, e) == 0 && !host.has_authority &&
        (returned = trust_take_way_back(dir, key, request, &host, e)) != 0)
        return returned < 0 ? -1 : 0;
    if (ask_for_bundle(dir, key, request, &response, e) == 0 &&
        (trust_file_exists(dir, TRUST_REGISTRY_FILE) ||
         trust_stay_with_quorum(dir, key, request, &response, e) == 0)) {
        /* A member passes its file on, and the sender may be one whose removal it has missed. */
        if (field_flag(request, "has_registry"))
            json_object_del(response, "revoked");
        if (trust_bundle_update(dir, key, response, e) == 0)
            return 0;
    }
    /* One member's word does not take the CA key from another; trustd decides that. */
    if (e->code == TRUST_REMOVED && trust_file_exists(dir, TRUST_REGISTRY_FILE))
        return -1;
    if (e->code == TRUST_REMOVED)
        trust_note_unconfirmed_removal(dir, key);
    trust_note_outcome(dir, key, e, response);
    return -1;
}
