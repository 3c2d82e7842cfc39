/*
 * Keeps certificate chains short, however many rotations are unfinished.
 *
 * A client trusts the authority that it was given, its *anchor*, and a host trusts all of them. A
 * member's chain is one line from the signer through the anchors to the oldest trusted authority. The
 * authorities between are skipped by *links*: cross-certificates that are signed with the kept key of
 * the older end, and stored so that all members make the same chain.
 *
 * Java accepts ten certificates, and GnuTLS sixteen. So beyond ANCHORS_MAX the signer becomes no further
 * anchor: a new client is given the newest one as well.
 */
#include "lib/trust/chain.h"

#include "lib/util/buf.h"
#include "lib/util/xmalloc.h"

enum { ANCHORS_MAX = 6, DEPARTURES_PASSED = 2, CHAIN_MAX = 64 };

static json_t *authority_of(const json_t *registry, const char *id)
{
    return id != NULL ? registry_get(registry, "authorities", id) : NULL;
}

static void add_certificate(json_t *list, const json_t *registry, const char *key,
                            const json_t *record)
{
    const json_t *host = registry_get(registry, "hosts", key);
    const char *authority = field_text(record, "authority");
    CLEANUP(freep) char *id = NULL;
    const char *anchor;

    if (!field_is(host, "role", "client") || field_flag(host, "removed"))
        return;
    id = xasprintf("%s:%s", key, authority);
    anchor = field_text(registry_get(registry, "certificates", id), "anchor");
    json_array_append_new(list, json_pack("{ss ss ss sI sI}", "key", key, "authority", authority,
                                          "anchor",
                                          registry_trusts(registry, anchor) ? anchor : authority,
                                          "issued", (json_int_t)field_number(record, "issued"),
                                          "expires", (json_int_t)field_number(record, "expires")));
}

/* Release 0.2.0 writes only the first two tables. */
json_t *chain_client_certificates(const json_t *registry)
{
    json_t *list = json_array(), *record;
    const char *id;

    json_object_foreach(registry_table(registry, "reports"), id, record)
        add_certificate(list, registry, id, record);
    json_object_foreach(registry_table(registry, "earlier"), id, record)
        add_certificate(list, registry, id, record);
    json_object_foreach(registry_table(registry, "certificates"), id, record)
        add_certificate(list, registry, field_text(record, "key"), record);
    return list;
}

/* The number of former members that never had the CA's key. */
static int64_t excludes_of(const json_t *registry, const char *id)
{
    return field_number(authority_of(registry, id), "excludes");
}

static bool is_older(const json_t *registry, const char *a, const char *b)
{
    int64_t of_a = field_number(authority_of(registry, a), "generation");
    int64_t of_b = field_number(authority_of(registry, b), "generation");

    if (of_a == of_b) {
        of_a = excludes_of(registry, a);
        of_b = excludes_of(registry, b);
    }
    return of_a != of_b ? of_a < of_b : strcmp(a, b) < 0;
}

/* Release 0.2.0 deletes the key of an earlier authority, so only its successor leads to it. */
static void add_successors_of_keyless(const json_t *registry, json_t *set)
{
    for (size_t size = 0; size != json_object_size(set);) {
        json_t *authority;
        const char *id;

        size = json_object_size(set);
        json_object_foreach(registry_table(registry, "authorities"), id, authority) {
            const char *parent = field_text(authority, "parent");

            if (json_object_get(set, parent) != NULL &&
                registry_get(registry, "keys", parent) == NULL)
                json_object_set(set, id, json_true());
        }
    }
}

/* The authorities that clients need a chain to pass. An expiry changes nothing here, so that the links that
 * were saved last always suffice. */
static json_t *find_anchors(const json_t *registry)
{
    json_t *anchors = json_object(), *item;
    const char *id, *oldest = NULL;
    json_auto_t *certificates = NULL;
    size_t i, trusted = 0;

    json_object_foreach(registry_table(registry, "authorities"), id, item) {
        trusted += registry_trusts(registry, id);
        if (registry_trusts(registry, id) && (oldest == NULL || is_older(registry, id, oldest)))
            oldest = id;
    }
    if (trusted < 2)
        return anchors;
    json_object_set(anchors, oldest, json_true());
    certificates = chain_client_certificates(registry);
    json_array_foreach(certificates, i, item) {
        if (registry_trusts(registry, field_text(item, "anchor")))
            json_object_set(anchors, field_text(item, "anchor"), json_true());
    }
    add_successors_of_keyless(registry, anchors);
    return anchors;
}

/* A host that knows of a member's departure accepts a new member only by an authority that is later
 * than that (tls_admitted.h), and may know only the first of those. So a chain also passes the first
 * authority after each of the last departures. */
static json_t *find_waypoints(const json_t *registry)
{
    json_t *waypoints = find_anchors(registry);
    int64_t below = INT64_MAX;

    for (int i = 0; i < DEPARTURES_PASSED; i++) {
        const char *id, *first = NULL;
        int64_t most = -1;
        json_t *authority;

        json_object_foreach(registry_table(registry, "authorities"), id, authority) {
            int64_t excludes = field_number(authority, "excludes");

            if (!registry_trusts(registry, id) || strcmp(id, registry_signer(registry)) == 0 ||
                excludes >= below || excludes < most ||
                (first != NULL && excludes == most && is_older(registry, first, id)))
                continue;
            first = id;
            most = excludes;
        }
        if (first == NULL)
            break;
        json_object_set(waypoints, first, json_true());
        below = most;
    }
    add_successors_of_keyless(registry, waypoints);
    return waypoints;
}

/* The newest anchor before `from`, borrowed from the registry; NULL if there is none. The loser of two
 * concurrent rotations counts as the older one. */
static const char *next_anchor(const json_t *registry, const json_t *anchors, const char *from)
{
    const char *id, *best = NULL, *signer = registry_signer(registry);
    json_t *authority;

    json_object_foreach(registry_table(registry, "authorities"), id, authority) {
        if (json_object_get(anchors, id) != NULL && strcmp(id, signer) != 0 &&
            (strcmp(from, signer) == 0 || is_older(registry, id, from)) &&
            (best == NULL || is_older(registry, best, id)))
            best = id;
    }
    return best;
}

const char *chain_choose_anchor(const json_t *registry)
{
    json_auto_t *anchors = find_anchors(registry);
    const char *signer = registry_signer(registry);

    if (json_object_size(anchors) < ANCHORS_MAX || json_object_get(anchors, signer) != NULL)
        return signer;
    return next_anchor(registry, anchors, signer);
}

json_t *chain_unused_authorities(const json_t *registry, int64_t now)
{
    json_auto_t *certificates = chain_client_certificates(registry);
    json_auto_t *used = json_pack("{sb}", registry_signer(registry), true);
    json_t *unused = json_object(), *item;
    const char *id;
    size_t i;

    /* Release 0.2.0 has not recorded every certificate. */
    json_object_foreach(registry_table(registry, "authorities"), id, item) {
        if (registry_trusts(registry, id) && registry_get(registry, "keys", id) == NULL)
            json_object_set(used, id, json_true());
    }
    add_successors_of_keyless(registry, used);
    json_array_foreach(certificates, i, item) {
        if (field_number(item, "expires") >= now) {
            json_object_set(used, field_text(item, "authority"), json_true());
            json_object_set(used, field_text(item, "anchor"), json_true());
        }
    }
    json_object_foreach(registry_table(registry, "authorities"), id, item) {
        if (registry_trusts(registry, id) && json_object_get(used, id) == NULL)
            json_object_set(unused, id, json_true());
    }
    return unused;
}

/* The certificate of `from` that `to` has signed; "" if there is none. */
static const char *link_between(const json_t *registry, const char *from, const char *to)
{
    CLEANUP(freep) char *id = xasprintf("%s:%s", from, to);

    if (field_is(authority_of(registry, from), "parent", to))
        return field_text(authority_of(registry, from), "cross");
    return field_text(registry_get(registry, "links", id), "cross");
}

/* The newest trusted authority that has lost to `from` in concurrent rotations, or else the parent of
 * `from`. A token may name such a loser. */
static const char *predecessor_of(const json_t *registry, const char *from)
{
    const char *parent = field_text(authority_of(registry, from), "parent"), *best = parent, *id;
    json_t *authority;

    json_object_foreach(registry_table(registry, "authorities"), id, authority) {
        if (field_is(authority, "parent", parent) && registry_trusts(registry, id) &&
            is_older(registry, id, from) && is_older(registry, best, id))
            best = id;
    }
    return best;
}

static void add_link(json_t *registry, const char *from, const char *to, int64_t now)
{
    const struct pki_issuer issuer = {field_text(authority_of(registry, to), "certificate"),
                                      field_text(registry_get(registry, "keys", to), "key")};
    CLEANUP(freep) char *id = xasprintf("%s:%s", from, to);
    CLEANUP(freep) char *cross = NULL;

    if (*link_between(registry, from, to) != '\0' || *issuer.key == '\0')
        return;
    /* After concurrent rotations, a former member may have the key of `from` but not that of `to`. */
    if (excludes_of(registry, from) < excludes_of(registry, to))
        return;
    cross = pki_cross_sign(field_text(authority_of(registry, from), "certificate"), &issuer);
    if (cross != NULL)
        registry_put(registry, "links", id,
                     json_pack("{ss ss ss}", "from", from, "to", to, "cross", cross), now);
}

void chain_add_links(json_t *registry, int64_t now)
{
    json_auto_t *anchors = find_waypoints(registry);
    const char *from = registry_signer(registry), *to;
    json_t *authority;

    for (; from != NULL && (to = next_anchor(registry, anchors, from)) != NULL; from = to)
        add_link(registry, from, to, now);
    json_object_foreach(registry_table(registry, "authorities"), from, authority) {
        if (registry_trusts(registry, from))
            add_link(registry, from, predecessor_of(registry, from), now);
    }
}

char *registry_chain(const json_t *registry, const char *certificate, bool to_retired)
{
    CLEANUP(freep) char *first = pki_first_certificate(certificate);
    json_auto_t *anchors = to_retired ? NULL : find_waypoints(registry);
    const char *from = registry_signer(registry);
    struct buf text = BUF_INIT;

    buf_appendf(&text, "%s", first != NULL ? first : "");
    for (size_t i = 0; from != NULL && i < CHAIN_MAX; i++) {
        const char *parent = field_text(authority_of(registry, from), "parent");
        const char *to =
            to_retired ? predecessor_of(registry, from) : next_anchor(registry, anchors, from);

        if (to != NULL && *link_between(registry, from, to) == '\0')
            to = parent;
        if (authority_of(registry, to) == NULL)
            break;
        buf_appendf(&text, "%s", link_between(registry, from, to));
        from = to;
    }
    buf_append_u8(&text, '\0');
    return (char *)text.data;
}
