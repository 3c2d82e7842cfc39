/* The steps of an address change that touch the trust directory or other hosts. */
#include "lib/trust/renumber.h"

#include <stdlib.h>
#include <time.h>
#include "lib/trust/authority.h"
#include "lib/trust/call.h"
#include "lib/trust/files.h"
#include "lib/trust/split_brain.h"
#include "lib/util/cluster/hosts.h"
#include "lib/util/xmalloc.h"

enum { VISIT_MS = 4000, LOCATE_MS = 8000, CHANGE_MS = 20000 };

/* ---- the registry ---- */

json_t *registry_places(const json_t *registry)
{
    json_t *places = json_object();

    FOR_EACH_HOST(host, registry) {
        if (host.is_live && *host.address != '\0')
            json_object_set_new(places, host.name, json_string(host.address));
    }
    return places;
}

int trust_check_place(json_t *places, const char *name, const char *address, const json_t *plan,
                      struct trust_error *e)
{
    const char *other;
    json_t *place;

    json_object_foreach(places, other, place) {
        if (strcmp(other, name) != 0 && host_same_address(field_text(places, other), address) &&
            (field_is(plan, other, "") || host_same_address(field_text(plan, other), address)))
            return trust_fail(
                e, TRUST_CONFLICT,
                "the cluster has %s at %s; add %s=ADDRESS if that host moves too, or remove it first",
                other, address, other);
    }
    return 0;
}

void registry_renumber(json_t *registry, const char *id, const char *address)
{
    host_set_address(registry_host(registry, id), address, time(NULL));
}

/* ---- where the other members are ---- */

int trust_note_place(const char *dir, const char *id, struct host_record record,
                     const char *address, struct trust_error *e)
{
    CLEANUP(closep) int lock = trust_dir_lock(dir, e);
    json_auto_t *notes = trust_file_read_json(dir, TRUST_MOVED_FILE, NULL);

    if (lock < 0)
        return -1;
    if (notes == NULL)
        notes = json_object();
    if (strcmp(record.address, address) == 0)
        json_object_del(notes, id);
    else
        json_object_set_new(notes, id, json_pack("{ss ss}", "from", record.address, "to", address));
    return json_object_size(notes) > 0 ? trust_file_write_json(dir, TRUST_MOVED_FILE, notes, e)
                                       : trust_file_remove(dir, TRUST_MOVED_FILE, e);
}

char *trust_place_of(const char *dir, const char *id, struct host_record record)
{
    json_auto_t *notes = trust_file_read_json(dir, TRUST_MOVED_FILE, NULL);
    const json_t *note = json_object_get(notes, id);
    const char *registered = record.address;
    struct trust_error ignored;

    if (note != NULL && field_is(note, "from", registered))
        return xstrdup(field_text(note, "to"));
    if (note != NULL) /* It must not apply again if the member moves back. */
        (void)trust_note_place(dir, id, record, registered, &ignored);
    return xstrdup(registered);
}

void trust_meeting_fini(struct trust_meeting *m)
{
    json_decref(m->places);
    json_decref(m->unreached);
    json_decref(m->refusal);
}

static bool ends_meeting(const struct trust_error *e)
{
    return e->code == TRUST_REMOVED || e->code == TRUST_FAILED;
}

static int visit(const char *dir, const struct trust_peer *peer, struct host_record record,
                 const json_t *request, struct trust_meeting *m, struct trust_error *e)
{
    json_auto_t *response = NULL;

    if (trust_call(peer, "announce", request, VISIT_MS, &response, e) < 0) {
        json_decref(m->refusal);
        m->refusal = TAKE(response);
        return -1;
    }
    m->is_dismissed |= !field_flag(response, "keeper");
    json_decref(m->places);
    m->places = json_incref(json_object_get(response, "places"));
    return field_is(request, "address", "")
               ? 0
               : trust_note_place(dir, peer->key_id, record, peer->address, e);
}

static int visit_member(const char *dir, struct trust_peer peer, struct host_record record,
                        const char *planned, const json_t *request, struct trust_meeting *m,
                        struct trust_error *e)
{
    CLEANUP(freep) char *known = trust_place_of(dir, peer.key_id, record);
    struct trust_error second;

    peer.address = *planned != '\0' ? planned : known;
    if (visit(dir, &peer, record, request, m, e) == 0)
        return 0;
    if (ends_meeting(e) || strcmp(known, peer.address) == 0)
        return -1;
    peer.address = known;
    if (visit(dir, &peer, record, request, m, &second) == 0)
        return 0;
    if (ends_meeting(&second))
        *e = second;
    return -1;
}

int trust_meet(const char *dir, const json_t *plan, bool has_moved, struct trust_meeting *m,
               struct trust_error *e)
{
    CLEANUP(freep) char *key = trust_file_read(dir, TRUST_KEY_FILE, e);
    json_auto_t *registry = trust_file_read_json(dir, TRUST_REGISTRY_FILE, e);
    json_auto_t *request = NULL;
    struct trust_poll poll = {0};
    struct trust_host self;
    size_t ca_hosts = 1;

    trust_meeting_fini(m);
    *m = (struct trust_meeting){.places = registry_places(registry), .unreached = json_object()};
    if (key == NULL || registry == NULL || trust_host_read(dir, &self, e) < 0)
        return -1;
    request = json_pack("{ss* ss*}", "standing", has_moved ? "settled" : NULL, "address",
                        has_moved ? self.address : NULL);
    FOR_EACH_HOST(host, registry) {
        const struct trust_peer peer = {.port = self.trust_port, .own_key = key, .key_id = host.id};
        const char *name = host.name;

        if (strcmp(host.id, self.key_id) == 0 || !host.is_ca_host)
            continue;
        ca_hosts++;
        if (visit_member(dir, peer, host, field_text(plan, name), request, m, e) == 0)
            continue;
        if (e->code == TRUST_REMOVED
                ? trust_poll_confirms_removal(&poll, dir, host.address, m->refusal)
                : ends_meeting(e))
            return -1;
        json_object_set_new(m->unreached, name, json_string(e->text));
    }
    m->has_majority = 2 * (ca_hosts - json_object_size(m->unreached)) > ca_hosts;
    return poll.refuser != NULL && !m->has_majority ? trust_poll_fail(&poll, e) : 0;
}

/* ---- this member ---- */

json_t *trust_ask_for_original(const char *dir, const json_t *plan, const json_t *skipped)
{
    CLEANUP(trust_peer_fini) struct trust_peer peer = trust_peer_read(dir, NULL);
    json_auto_t *members = trust_host_members(dir);
    json_auto_t *sighting = NULL;
    struct trust_error ignored;
    struct trust_host self;
    const char *name;
    json_t *known;

    if (peer.own_key == NULL || peer.authorities == NULL ||
        trust_host_read(dir, &self, &ignored) < 0)
        return NULL;
    peer.port = self.trust_port;
    json_object_foreach(members, name, known) {
        json_auto_t *response = NULL;

        if (strcmp(name, self.name) == 0 || json_object_get(skipped, name) != NULL)
            continue;
        peer.address = field_text(field_is(plan, name, "") ? members : plan, name);
        if (trust_call(&peer, "locate", NULL, LOCATE_MS, &response, &ignored) < 0 &&
            !field_is(members, name, peer.address)) {
            json_decref(TAKE(response));
            peer.address = json_string_value(known);
            (void)trust_call(&peer, "locate", NULL, LOCATE_MS, &response, &ignored);
        }
        if (field_flag(response, "responds"))
            return TAKE(response);
        if (sighting == NULL && field_flag(response, "connected"))
            sighting = TAKE(response);
    }
    return TAKE(sighting);
}

int trust_renumber_member(const char *dir, const char *address, struct trust_error *e)
{
    CLEANUP(closep) int lock = trust_dir_lock(dir, e);
    CLEANUP(freep) char *key = trust_file_read(dir, TRUST_KEY_FILE, e);
    CLEANUP(freep) char *certificate = trust_file_read(dir, TRUST_CERT_FILE, NULL);
    json_auto_t *registry = trust_file_read_json(dir, TRUST_REGISTRY_FILE, e);
    json_auto_t *members = trust_host_members(dir);
    json_auto_t *bundle = NULL;
    struct trust_host self;

    if (lock < 0 || key == NULL || registry == NULL || trust_host_read(dir, &self, e) < 0)
        return -1;
    registry_renumber(registry, self.key_id, address);
    json_object_set_new(members, self.name, json_string(address));
    bundle = registry_bundle(
        registry, self.key_id,
        certificate != NULL && registry_knows_issuer(registry, certificate) ? certificate : "",
        false, members, time(NULL), e);
    if (bundle == NULL || trust_file_write_json(dir, TRUST_REGISTRY_FILE, registry, e) < 0)
        return -1;
    return trust_bundle_install(dir, key, bundle, e);
}

bool trust_is_moving(const char *dir, const struct trust_host *host)
{
    json_auto_t *registry = trust_file_read_json(dir, TRUST_REGISTRY_FILE, NULL);

    return registry == NULL || registry_host(registry, host->key_id).is_moving;
}

/* ---- other hosts ---- */

int trust_find_members(const char *dir, json_t *plan, struct trust_error *e)
{
    CLEANUP(trust_peer_fini) struct trust_peer peer = trust_peer_read(dir, e);
    CLEANUP(freep) char *certificate = trust_file_read(dir, TRUST_CERT_FILE, NULL);
    json_auto_t *request = json_pack("{ss*}", "certificate", certificate);
    json_auto_t *other_bundle = NULL;
    struct trust_poll poll = {0};
    struct trust_host self;
    const char *name;
    json_t *address;

    if (peer.own_key == NULL || peer.authorities == NULL || trust_host_read(dir, &self, e) < 0)
        return -1;
    peer.port = self.trust_port;
    json_object_foreach(plan, name, address) {
        json_auto_t *bundle = NULL;
        int r;

        if (strcmp(name, self.name) == 0)
            continue;
        peer.address = json_string_value(address);
        r = trust_call(&peer, "refresh", request, VISIT_MS, &bundle, e);
        if (r == 0 && !trust_is_other_side(dir, bundle))
            return trust_bundle_update(dir, peer.own_key, bundle, e);
        if (r == 0) {
            poll.other_side = peer.address;
            json_decref(other_bundle);
            other_bundle = TAKE(bundle);
        } else if (e->code == TRUST_REMOVED
                       ? trust_poll_confirms_removal(&poll, dir, peer.address, bundle)
                       : !trust_keep_asking(&poll.best, e)) {
            return -1;
        }
    }
    /* The plan only says where a rescued member is. Whether to follow it is decided as in any refresh. */
    if (other_bundle != NULL && poll.best.code != TRUST_BUSY)
        return trust_stay_with_quorum(dir, peer.own_key, request, &other_bundle, e) < 0
                   ? -1
                   : trust_bundle_update(dir, peer.own_key, other_bundle, e);
    /* A refresh would record the removal on the rescued member's word. */
    if (other_bundle != NULL || (poll.refuser != NULL && poll.refusals == 0))
        return trust_poll_fail(&poll, e);
    if (trust_refresh(dir, false, e) == 0)
        return 0;
    if (e->code == TRUST_REMOVED || (poll.best.code == TRUST_OK && poll.refuser == NULL))
        return -1;
    return trust_poll_fail(&poll, e);
}

int trust_renumber_standby(const char *dir, const char *address, json_t *plan,
                           struct trust_error *e)
{
    CLEANUP(freep) char *key = trust_file_read(dir, TRUST_KEY_FILE, e);
    json_auto_t *request = json_pack("{ss sO}", "address", address, "plan", plan);
    json_auto_t *bundle = NULL;

    if (key == NULL || trust_request(dir, "renumber", request, CHANGE_MS, &bundle, e) < 0)
        return -1;
    return trust_bundle_update(dir, key, bundle, e);
}
