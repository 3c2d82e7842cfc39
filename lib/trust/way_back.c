/*
 * See way_back.h. A host does not talk to a key on its list of revoked ones, so following the wrong side
 * of a split cuts it off from the working members. The way back therefore uses the files that it had
 * before. Those who were left behind can claim anything with them, so that way ends for good when the
 * host drops their CA. From then on, their claim can only make it stop serving.
 */
#include "lib/trust/way_back.h"

#include <stdlib.h>
#include <time.h>
#include "lib/trust/files.h"
#include "lib/trust/member_keys.h"
#include "lib/trust/numbers.h"
#include "lib/util/buf.h"
#include "lib/util/text/json_fields.h"
#include "lib/util/macros.h"
#include "lib/util/xmalloc.h"

enum { FORMER_MS = 2000, REFRESH_MS = 6000, SIDES_MAX = 16 };

/* ---- the sides that this host has left ---- */

/* Oldest first. The file is the last one, with the others in it. */
static json_t *read_sides(const char *dir)
{
    json_t *last = trust_file_read_json(dir, TRUST_FORMER_FILE, NULL), *sides = json_array();

    json_array_extend(sides, json_object_get(last, "earlier"));
    json_object_del(last, "earlier");
    json_array_append_new(sides, last);
    return sides;
}

static json_t *last_side(const json_t *sides)
{
    return json_array_get(sides, json_array_size(sides) - 1);
}

/* Under the directory's lock. A host that cannot write this could not install a bundle either. */
static void write_sides(const char *dir, json_t *sides)
{
    json_auto_t *last = json_copy(last_side(sides));
    json_auto_t *earlier = json_copy(sides);
    struct trust_error ignored;

    if (last == NULL) {
        trust_file_remove(dir, TRUST_FORMER_FILE, &ignored);
        return;
    }
    json_array_remove(earlier, json_array_size(earlier) - 1);
    json_object_set(last, "earlier", earlier);
    trust_file_write_json(dir, TRUST_FORMER_FILE, last, &ignored);
}

static bool is_same_side(const json_t *a, const json_t *b)
{
    static const char *const names[] = {"members", "keys", "ca", "followed"};

    for (size_t i = 0; i < ARRAY_LEN(names); i++) {
        const json_t *x = json_object_get(a, names[i]), *y = json_object_get(b, names[i]);

        if (x != y && !json_equal(x, y))
            return false;
    }
    return true;
}

/* Its index, or the length of the list. */
static size_t find_side(const json_t *sides, const json_t *former)
{
    size_t i = 0;

    while (i < json_array_size(sides) && !is_same_side(json_array_get(sides, i), former))
        i++;
    return i;
}

/* Under the directory's lock. A full list loses a side without a way back, or else its last one, so
 * that a rescued member cannot push out the rightful members by rescuing again and again. */
static void add_side(const char *dir, json_t *former)
{
    json_auto_t *sides = read_sides(dir);
    size_t evicted = json_array_size(sides) - 1;

    if (json_object_update(json_array_get(sides, find_side(sides, former)), former) < 0) {
        for (size_t i = 0; i < json_array_size(sides); i++)
            if (!field_flag(json_array_get(sides, i), "open"))
                evicted = i;
        if (json_array_size(sides) >= SIDES_MAX)
            json_array_remove(sides, evicted);
        json_array_append(sides, former);
    }
    write_sides(dir, sides);
}

static bool has_lost_most(const json_t *bundle, const json_t *former)
{
    json_t *members = json_object_get(former, "members"), *address;
    size_t lost = 0;
    const char *name;

    json_object_foreach(members, name, address) {
        lost += list_has_text(json_object_get(bundle, "lost"),
                              field_text(json_object_get(former, "keys"), name));
    }
    return 2 * lost > json_object_size(members);
}

/* Only a rescue or restore opens the way back. Members that a quorum has removed must not get one,
 * because with old files they can pose as a quorum themselves. A rescued member declares the others
 * lost after it has dropped them from its list, so a later bundle may be the first to show that. */
void trust_open_way_back(const char *dir, const json_t *bundle)
{
    struct trust_error ignored;
    CLEANUP(closep) int lock = trust_dir_lock(dir, &ignored);
    json_auto_t *sides = read_sides(dir);
    json_t *former;
    size_t i;

    json_array_foreach(sides, i, former) {
        if (lock >= 0 && has_lost_most(bundle, former) && !field_flag(former, "open")) {
            json_object_set(former, "open", json_true());
            write_sides(dir, sides);
        }
    }
}

void trust_keep_way_back(const char *dir, const struct trust_peer *peer, json_t *dropped,
                         const json_t *bundle)
{
    struct trust_error ignored;
    CLEANUP(closep) int lock = trust_dir_lock(dir, &ignored);
    json_auto_t *former =
        json_pack("{sO so ss ss ss* sI}", "members", dropped, "keys", trust_read_member_keys(dir),
                  "ca", peer->authorities, "revoked", peer->revoked != NULL ? peer->revoked : "",
                  "admitted", peer->admitted, "left_at", (json_int_t)time(NULL));

    /* The rescued member may have left its side by the time that the former members respond. */
    json_object_set_new(former, "followed", trust_bundle_member_keys(bundle));
    if (has_lost_most(bundle, former))
        json_object_set(former, "open", json_true());
    if (lock >= 0)
        add_side(dir, former);
}

/* ---- asking them ---- */

/* Whether the host trusts one of the CAs that it had then. The end of the rotation drops them. */
static bool trusts_former_ca(const char *dir, const json_t *former)
{
    CLEANUP(freep) char *authorities = trust_file_read(dir, TRUST_CA_FILE, NULL);

    for (const char *at = field_text(former, "ca");
         authorities != NULL && (at = strstr(at, "-----BEGIN ")) != NULL; at++) {
        CLEANUP(freep) char *certificate = pki_first_certificate(at);

        if (certificate != NULL && strstr(authorities, certificate) != NULL)
            return true;
    }
    return false;
}

/* A host that has followed the rescued member has kept its earlier members already. */
void trust_note_unconfirmed_removal(const char *dir, const char *key)
{
    struct trust_error ignored;
    CLEANUP(closep) int lock = trust_dir_lock(dir, &ignored);
    CLEANUP(freep) char *present = trust_file_read(dir, TRUST_KEY_FILE, NULL);
    CLEANUP(freep) char *authorities = trust_file_read(dir, TRUST_CA_FILE, NULL);
    CLEANUP(freep) char *revoked = trust_read_revoked(dir, NULL);
    CLEANUP(freep) char *admitted = trust_read_admitted(dir);
    json_auto_t *host = trust_file_read_json(dir, TRUST_HOST_FILE, NULL);
    json_auto_t *former = trust_file_read_json(dir, TRUST_FORMER_FILE, NULL);

    if (lock < 0 || present == NULL || strcmp(present, key) != 0 || authorities == NULL ||
        revoked == NULL || field_flag(host, "removed") ||
        (field_flag(former, "open") && trusts_former_ca(dir, former)))
        return;
    json_decref(former);
    former = json_pack("{so ss ss ss* sb}", "members", trust_host_members(dir), "ca", authorities,
                       "revoked", revoked, "admitted", admitted, "open", true);
    add_side(dir, former);
}

/* The member that was removed before `left_at`, or NULL. One that was removed after this host had
 * followed it was rescued by right. The two clocks may differ, so ages are compared. */
static const char *find_removed_first(const json_t *bundle, json_t *keys, int64_t left_at)
{
    int64_t followed_s = time(NULL) - left_at;
    const char *name;
    json_t *key;

    json_object_foreach(keys, name, key) {
        const json_t *age_s =
            json_object_get(json_object_get(bundle, "removal_ages"), field_text(keys, name));

        if (trust_bundle_removes(bundle, field_text(keys, name)) && age_s != NULL &&
            json_integer_value(age_s) >= followed_s)
            return name;
    }
    return NULL;
}

/* One is not enough: it may have been expelled rightly, and can then say anything. */
static bool most_confirm(json_t *members, struct trust_peer *peer)
{
    size_t count = json_object_size(members), confirmed = 0, failed = 0;
    const char *name;
    json_t *address;

    json_object_foreach(members, name, address) {
        if (2 * confirmed > count || 2 * failed >= count)
            break;
        peer->address = field_text(members, name);
        if (trust_confirms_membership(peer, FORMER_MS))
            confirmed++;
        else
            failed++;
    }
    return 2 * confirmed > count;
}

/* The confirmed bundle of the former members, if most of them have a quorum; otherwise NULL. */
static json_t *ask_former(json_t *former, const char *key, const json_t *request, unsigned int port)
{
    json_auto_t *confirming = json_deep_copy(request);
    json_auto_t *bundle = NULL;
    struct trust_peer peer = {.own_key = key,
                              .port = port,
                              .authorities = field_text(former, "ca"),
                              .revoked = field_text(former, "revoked"),
                              .admitted = field_text(former, "admitted")};
    struct trust_error ignored;

    json_object_set(confirming, "confirm", json_true());
    /* The last one that was asked has confirmed. */
    if (!most_confirm(json_object_get(former, "members"), &peer) ||
        trust_call(&peer, "refresh", confirming, REFRESH_MS, &bundle, &ignored) < 0)
        return NULL;
    return field_flag(bundle, "confirmed") ? TAKE(bundle) : NULL;
}

/* free() */
static char *describe_claim(const json_t *former, const char *removed, const char *rest)
{
    CLEANUP(buf_fini) struct buf names = BUF_INIT;
    const char *name;
    json_t *address;

    json_object_foreach(json_object_get(former, "members"), name, address)
        buf_appendf(&names, "%s%s", names.len > 0 ? ", " : "", name);
    return xasprintf("the former members %.*s have a quorum, and say that they have removed %s%s",
                     (int)names.len, (const char *)names.data, removed, rest);
}

/* `name` NULL: they claim nothing. A join may have deleted the file meanwhile. */
static void note_claim(const char *dir, const json_t *side, const char *name, bool contests)
{
    struct trust_error ignored;
    CLEANUP(closep) int lock = trust_dir_lock(dir, &ignored);
    json_auto_t *sides = read_sides(dir);
    json_t *former = json_array_get(sides, find_side(sides, side));

    if (lock < 0 || former == NULL)
        return;
    if (contests) {
        CLEANUP(freep) char *text = describe_claim(
            former, name,
            trust_file_exists(dir, TRUST_REGISTRY_FILE)
                ? " before this host followed its rescue or restore and became a member there. "
                  "That member still runs, but this host's proxy serves neither side"
                : " before this host followed its rescue or restore. This host serves neither side "
                  "until you run `conclave join` here with a token of the rightful one");

        trust_file_write(dir, TRUST_CONTESTED_FILE, text, &ignored);
    }
    json_object_set_new(former, "removed", json_string(name != NULL ? name : ""));
    write_sides(dir, sides);
}

static void forget_side(const char *dir, const json_t *former, bool with_later_ones)
{
    struct trust_error ignored;
    CLEANUP(closep) int lock = trust_dir_lock(dir, &ignored);
    json_auto_t *sides = read_sides(dir);
    size_t i = find_side(sides, former);

    while (json_array_remove(sides, i) == 0 && with_later_ones) {
    }
    if (lock >= 0)
        write_sides(dir, sides);
}

/* The bundle of that side if the host is to return to it; otherwise NULL. */
static json_t *hear_side(const char *dir, const char *key, const json_t *request,
                         const struct trust_host *host, json_t *former, bool is_last)
{
    int64_t left_at = bounded_field(former, "left_at");
    json_auto_t *bundle = ask_former(former, key, request, host->trust_port);
    json_auto_t *keys = trust_read_member_keys(dir);
    json_t *followed = json_object_get(former, "followed");
    const char *removed = trust_bundle_find_removed(bundle, keys);
    const char *first = find_removed_first(bundle, followed, left_at);
    bool has_no_claim =
        bundle != NULL && removed == NULL && trust_bundle_find_removed(bundle, followed) == NULL;

    /* A host that was only told of its removal has followed nobody. */
    if ((left_at == 0 ? removed : first) != NULL && !host->has_authority &&
        trusts_former_ca(dir, former))
        return TAKE(bundle);
    /* In the first case, their addresses belong to the rescued cluster, as after they have joined it. */
    if (has_lost_most(bundle, former) || (has_no_claim && !is_last))
        forget_side(dir, former, false);
    else if (first != NULL || !field_is(former, "removed", removed != NULL ? removed : ""))
        note_claim(dir, former, first != NULL ? first : removed, first != NULL);
    return NULL;
}

/* Each side that is gone costs timeouts, so those between the first and the last are sampled at random. */
int trust_take_way_back(const char *dir, const char *key, const json_t *request,
                        const struct trust_host *host, struct trust_error *e)
{
    json_auto_t *sides = read_sides(dir);
    size_t count = json_array_size(sides), i;
    size_t sampled = count > 2 ? 1 + arc4random_uniform((uint32_t)count - 2) : 0;
    json_t *former;

    json_array_foreach(sides, i, former) {
        json_auto_t *bundle = NULL;

        if (field_flag(former, "open") && (i == 0 || i == sampled || i + 1 == count))
            bundle = hear_side(dir, key, request, host, former, i + 1 == count);
        if (bundle == NULL)
            continue;
        if (trust_bundle_update(dir, key, bundle, e) < 0)
            return -1;
        forget_side(dir, former, true);
        return 1;
    }
    return 0;
}

bool trust_is_contested(const char *dir)
{
    return trust_file_exists(dir, TRUST_CONTESTED_FILE);
}

const char *trust_contested_advice(const char *dir)
{
    if (trust_file_exists(dir, TRUST_REGISTRY_FILE))
        return "Decide which side has the right data. If it is this one, stop the former members for good, and run `conclave join --standby` here with a token of this side. Otherwise run `conclave leave` here, and join the other side (docs/emergencies.md#a-member-belongs-to-another-cluster).";
    return "Decide which side has the right data, and get a token there. Then run `conclave join` here, with this host's --proxy or --standby (docs/emergencies.md#a-member-belongs-to-another-cluster).";
}

char *trust_describe_conflict(const char *dir)
{
    json_auto_t *sides = read_sides(dir);
    json_t *former;
    size_t i;

    if (trust_is_contested(dir))
        return trust_file_read(dir, TRUST_CONTESTED_FILE, NULL);
    json_array_foreach(sides, i, former) {
        if (!field_is(former, "removed", "") && !trust_file_exists(dir, TRUST_REGISTRY_FILE))
            return describe_claim(former, field_text(former, "removed"),
                                  ". This host stays with the rescued or restored cluster");
    }
    return NULL;
}
