/* See split_brain.h. */
#include "lib/trust/split_brain.h"

#include <time.h>
#include "lib/trust/call.h"
#include "lib/trust/numbers.h"
#include "lib/util/text/json_fields.h"
#include "lib/trust/files.h"
#include "lib/trust/member_keys.h"
#include "lib/trust/way_back.h"
#include "lib/util/macros.h"
#include "lib/util/xmalloc.h"

enum { TRUST_PORT_MS = 6000, CLIENT_PORT_MS = 3000, GRACE_S = 300, GAP_S = 3600 };

enum sign { SIGN_NONE, SIGN_SILENT, SIGN_RESPONDS, SIGN_READY };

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

/* A rescued member lists only itself even before it has revoked the others. Members that have merely
 * moved keep their names. */
static bool forgets_most(const json_t *bundle, json_t *dropped, size_t known_count)
{
    size_t forgotten = 0;
    const char *name;
    json_t *address;

    json_object_foreach(dropped, name, address)
        forgotten += json_object_get(json_object_get(bundle, "members"), name) == NULL;
    return 2 * forgotten > known_count;
}

/* The address may be a standby's by now, whose proxy is ready whenever the rescued member is. Certificates
 * cannot tell, since a standby and the member that it replaces keep theirs. */
static enum sign ask_member(const char *dir, const char *address, unsigned int port)
{
    CLEANUP(freep) char *url = trust_url(address, port);
    CLEANUP(reply_fini) struct reply ready = {0};
    CLEANUP(reply_fini) struct reply proxy = {0};

    trust_get(dir, url, "/readyz", CLIENT_PORT_MS, &ready);
    if (ready.contact.reach != REACH_RESPONDS)
        return ready.contact.reach == REACH_SILENT ? SIGN_SILENT : SIGN_NONE;
    trust_get(dir, url, "/proxy/health", CLIENT_PORT_MS, &proxy);
    if (proxy.status != 0 && proxy.status != 404) /* A member has no such route. */
        return SIGN_NONE;
    return ready.status == 200 ? SIGN_READY : SIGN_RESPONDS;
}

/* The time is kept in a file, because each refresh stands alone. A rescued member is known by its CAs.
 * The wait cannot last until GAP_S, so such a time is from an earlier encounter. */
static bool has_grace_expired(const char *dir, const json_t *bundle)
{
    struct trust_error ignored;
    CLEANUP(closep) int lock = trust_dir_lock(dir, &ignored);
    json_auto_t *grace = trust_file_read_json(dir, TRUST_GRACE_FILE, NULL);
    int64_t waited_s = time(NULL) - bounded_field(grace, "since");
    char other_side[PKI_ID_BYTES];

    pki_hash_hex(bytes_str(field_text(bundle, "ca")), other_side);
    if (field_is(grace, "rival", other_side) && waited_s >= 0 && waited_s < GAP_S)
        return waited_s >= GRACE_S;
    json_decref(grace);
    grace = json_pack("{ss sI}", "rival", other_side, "since", (json_int_t)time(NULL));
    /* A host that cannot write this could not install the bundle either. */
    if (lock >= 0)
        trust_file_write_json(dir, TRUST_GRACE_FILE, grace, &ignored);
    return false;
}

void trust_note_split(const char *dir)
{
    struct trust_error ignored;
    CLEANUP(closep) int lock = trust_dir_lock(dir, &ignored);

    if (lock >= 0 && trust_file_write(dir, TRUST_SPLIT_FILE, "", &ignored) == 0)
        trust_file_remove(dir, TRUST_GRACE_FILE, &ignored);
}

/* A dropped member that knows of the removal of one of the bundle's members, as a new {NAME: ADDRESS};
 * otherwise NULL. A removal is final, so that member needs no quorum to say so. */
static json_t *find_witness(const char *dir, struct trust_peer peer, const json_t *request,
                            json_t *dropped, const json_t *bundle)
{
    json_auto_t *own = trust_read_member_keys(dir);
    json_auto_t *other_side = trust_bundle_member_keys(bundle);
    const char *name;
    json_t *address;

    json_object_foreach(dropped, name, address) {
        json_auto_t *other = NULL;
        struct trust_error ignored;

        peer.address = json_string_value(address);
        if (!trust_bundle_removes(bundle, field_text(own, name)) &&
            trust_call(&peer, "refresh", request, TRUST_PORT_MS, &other, &ignored) == 0 &&
            trust_bundle_find_removed(other, other_side) != NULL)
            return json_pack("{sO}", name, address);
    }
    return NULL;
}

json_t *trust_find_working_members(const char *dir, const char *key, const json_t *request,
                                   const json_t *known, const json_t *bundle,
                                   const struct trust_host *host)
{
    CLEANUP(trust_peer_fini) struct trust_peer peer = trust_peer_read(dir, NULL);
    json_auto_t *dropped = json_deep_copy(known);
    const char *name;
    json_t *address, *witness;
    bool has_silent = false;
    size_t responses = 0;
    void *next;

    peer.own_key = key;
    peer.port = host->trust_port;
    trust_open_way_back(dir, bundle);
    json_object_foreach_safe(dropped, next, name, address) {
        if (trust_lists_address(json_object_get(bundle, "members"), json_string_value(address)))
            json_object_del(dropped, name);
    }
    if (peer.authorities == NULL || 2 * json_object_size(dropped) < json_object_size(known))
        return NULL;
    if ((witness = find_witness(dir, peer, request, dropped, bundle)) != NULL)
        return witness;
    if (2 * json_object_size(dropped) == json_object_size(known) ||
        (!revokes_more(bundle, peer.revoked) &&
         !forgets_most(bundle, dropped, json_object_size(known))))
        return NULL;
    json_object_foreach(dropped, name, address) {
        enum sign sign;

        peer.address = json_string_value(address);
        sign = trust_confirms_membership(&peer, TRUST_PORT_MS)
                   ? SIGN_READY
                   : ask_member(dir, peer.address, host->client_port);
        if (sign == SIGN_READY) {
            if (revokes_more(bundle, peer.revoked)) /* Otherwise the sender may only be behind. */
                trust_note_split(dir);
            return TAKE(dropped);
        }
        responses += sign == SIGN_RESPONDS;
        has_silent |= sign == SIGN_SILENT;
    }
    /* A silent member may be merely slow, and a majority may be in an election. Members that have
     * outlived the rescue may be restarting. */
    if ((has_silent || 2 * responses > json_object_size(known) ||
         trust_file_exists(dir, TRUST_SPLIT_FILE)) &&
        !has_grace_expired(dir, bundle))
        return TAKE(dropped);
    trust_keep_way_back(dir, &peer, dropped, bundle);
    return NULL;
}

static bool lists_host(const json_t *hosts, const char *field, const char *value)
{
    json_t *host;
    size_t i;

    json_array_foreach(hosts, i, host) {
        if (field_is(host, field, value) && !field_is(host, "role", "proxy"))
            return true;
    }
    return false;
}

static bool has_given_up(const json_t *response, const char *name, const char *address,
                         const char *key)
{
    const json_t *hosts = json_object_get(response, "hosts");
    const json_t *members = json_object_get(response, "members");

    if (json_is_array(hosts))
        return !lists_host(hosts, "name", name);
    if (json_is_array(members)) /* Raft knows a member's name only once that has started. */
        return !lists_host(members, "name", name) && !lists_host(members, "address", address);
    return (json_is_object(members) && json_object_get(members, name) == NULL) ||
           list_has_text(json_object_get(response, "revoked"), key);
}

bool trust_is_other_side(const char *dir, const json_t *response)
{
    json_auto_t *known = trust_host_members(dir);
    json_auto_t *keys = trust_read_member_keys(dir);
    size_t given_up = 0;
    const char *name;
    json_t *address;

    json_object_foreach(known, name, address)
        given_up += has_given_up(response, name, field_text(known, name), field_text(keys, name));
    return 2 * given_up > json_object_size(known);
}

/* A rescued member is not always recognized, because the old cluster may have other members by now. But
 * a real removal reaches a majority of the remaining members, which is at least half of the known ones. */
bool trust_poll_confirms_removal(struct trust_poll *p, const char *dir, const char *address,
                                 const json_t *response)
{
    json_auto_t *known = trust_host_members(dir);
    json_auto_t *host = trust_file_read_json(dir, TRUST_HOST_FILE, NULL);

    /* The members that a removed host knows are never updated, so too few of them may be left. */
    if (field_flag(host, "removed"))
        return true;
    p->refuser = address;
    p->refusals += !trust_is_other_side(dir, response);
    return p->refusals > 0 && 2 * p->refusals >= json_object_size(known);
}

int trust_poll_fail(const struct trust_poll *p, struct trust_error *e)
{
    const char *colon = p->best.code != TRUST_OK ? ": " : "";
    bool has_response = p->best.code != TRUST_OK && p->best.code != TRUST_UNREACHABLE &&
                        p->best.code != TRUST_UNVERIFIED;

    if (has_response || (p->other_side == NULL && p->refuser == NULL)) {
        *e = p->best;
        return -1;
    }
    if (p->refuser != NULL)
        return trust_fail(
            e, TRUST_UNREACHABLE,
            "the member at %s says that this host was removed, but it may have been rescued, and too few members on this host's side respond to confirm that%s%s. To move this host to that member's cluster, get a token there and run `conclave join` here, with this host's --proxy or --standby, if any",
            p->refuser, colon, p->best.text);
    return trust_fail(
        e, TRUST_UNREACHABLE,
        "the member at %s seems to have been rescued, and no member on this host's side responds%s%s. If they are lost, an application host or standby follows the rescued member by itself, which can take five minutes. To move at once, get a token from that member, and run `conclave join` here, with this host's --proxy or --standby, if any",
        p->other_side, colon, p->best.text);
}
