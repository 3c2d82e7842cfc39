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

#include <stdlib.h>
#include "lib/util/buf.h"
#include "lib/util/xmalloc.h"

enum { ANCHORS_MAX = 6, DEPARTURES_PASSED = 2, CHAIN_MAX = 64 };

static void add_certificate(struct certificate_list *list, const json_t *registry, const char *key,
                            struct certificate_record record)
{
    struct host_record host = registry_host(registry, key);
    CLEANUP(freep) char *id = NULL;
    const char *anchor;

    if (host.role != TRUST_CLIENT || host.is_removed)
        return;
    id = xasprintf("%s:%s", key, record.authority);
    anchor = registry_certificate(registry, id).anchor;
    list->items[list->count++] = (struct certificate_record){
        .exists = true,
        .key = key,
        .authority = record.authority,
        .anchor = registry_trusts(registry, anchor) ? anchor : record.authority,
        .issued = record.issued,
        .expires = record.expires,
    };
}

/* The certificates that 0.2.0 has issued are only in the first two tables. */
struct certificate_list chain_client_certificates(const json_t *registry)
{
    size_t most = registry_count(registry, TABLE_REPORTS) +
                  registry_count(registry, TABLE_EARLIER_REPORTS) +
                  registry_count(registry, TABLE_CERTIFICATES);
    struct certificate_list list = {.items = xcalloc(most + 1, sizeof(*list.items))};

    FOR_EACH_RECORD(certificate_record, registry_last_report, TABLE_REPORTS, report, registry)
        add_certificate(&list, registry, report.id, report);
    FOR_EACH_RECORD(certificate_record, registry_earlier_report, TABLE_EARLIER_REPORTS, report,
                    registry)
        add_certificate(&list, registry, report.id, report);
    FOR_EACH_RECORD(certificate_record, registry_certificate, TABLE_CERTIFICATES, record, registry)
        add_certificate(&list, registry, record.key, record);
    return list;
}

void certificate_list_fini(struct certificate_list *list)
{
    free(list->items);
}

/* The number of former members that never had the CA's key. */
static int64_t excludes_of(const json_t *registry, const char *id)
{
    return registry_ca(registry, id).excludes;
}

static bool is_older(const json_t *registry, const char *a, const char *b)
{
    int64_t of_a = registry_ca(registry, a).generation;
    int64_t of_b = registry_ca(registry, b).generation;

    if (of_a == of_b) {
        of_a = excludes_of(registry, a);
        of_b = excludes_of(registry, b);
    }
    return of_a != of_b ? of_a < of_b : strcmp(a, b) < 0;
}

/* A registry of 0.2.0 lacks the keys of earlier authorities, so only its successor leads to each. */
static void add_successors_of_keyless(const json_t *registry, json_t *set)
{
    for (size_t size = 0; size != json_object_size(set);) {
        size = json_object_size(set);
        FOR_EACH_CA(authority, registry) {
            const char *parent = authority.parent;

            if (json_object_get(set, parent) != NULL && !registry_has_ca_key(registry, parent))
                json_object_set(set, authority.id, json_true());
        }
    }
}

/* The authorities that clients need a chain to pass. An expiry changes nothing here, so that the links that
 * were saved last always suffice. */
static json_t *find_anchors(const json_t *registry)
{
    json_t *anchors = json_object();
    const char *oldest = NULL;
    CLEANUP(certificate_list_fini) struct certificate_list certificates = {0};
    size_t trusted = 0;

    FOR_EACH_CA(item, registry) {
        trusted += item.is_trusted;
        if (item.is_trusted && (oldest == NULL || is_older(registry, item.id, oldest)))
            oldest = item.id;
    }
    if (trusted < 2)
        return anchors;
    json_object_set(anchors, oldest, json_true());
    certificates = chain_client_certificates(registry);
    for (size_t i = 0; i < certificates.count; i++) {
        if (registry_trusts(registry, certificates.items[i].anchor))
            json_object_set(anchors, certificates.items[i].anchor, json_true());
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
        const char *first = NULL;
        int64_t most = -1;

        FOR_EACH_CA(authority, registry) {
            int64_t excludes = authority.excludes;

            if (!authority.is_trusted || strcmp(authority.id, registry_signer(registry)) == 0 ||
                excludes >= below || excludes < most ||
                (first != NULL && excludes == most && is_older(registry, first, authority.id)))
                continue;
            first = authority.id;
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
    const char *best = NULL, *signer = registry_signer(registry);

    FOR_EACH_CA(authority, registry) {
        if (json_object_get(anchors, authority.id) != NULL && strcmp(authority.id, signer) != 0 &&
            (strcmp(from, signer) == 0 || is_older(registry, authority.id, from)) &&
            (best == NULL || is_older(registry, best, authority.id)))
            best = authority.id;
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
    CLEANUP(certificate_list_fini) struct certificate_list certificates =
        chain_client_certificates(registry);
    json_auto_t *used = json_pack("{sb}", registry_signer(registry), true);
    json_t *unused = json_object();

    /* A CA without a key is from 0.2.0, which has not recorded every certificate. */
    FOR_EACH_CA(item, registry) {
        if (item.is_trusted && !registry_has_ca_key(registry, item.id))
            json_object_set(used, item.id, json_true());
    }
    add_successors_of_keyless(registry, used);
    for (size_t i = 0; i < certificates.count; i++) {
        struct certificate_record item = certificates.items[i];

        if (item.expires >= now) {
            json_object_set(used, item.authority, json_true());
            json_object_set(used, item.anchor, json_true());
        }
    }
    FOR_EACH_CA(item, registry) {
        if (item.is_trusted && json_object_get(used, item.id) == NULL)
            json_object_set(unused, item.id, json_true());
    }
    return unused;
}

/* The certificate of `from` that `to` has signed; "" if there is none. */
static const char *link_between(const json_t *registry, const char *from, const char *to)
{
    CLEANUP(freep) char *id = xasprintf("%s:%s", from, to);

    if (strcmp(registry_ca(registry, from).parent, to) == 0)
        return registry_ca(registry, from).cross;
    return registry_link(registry, id).cross;
}

/* The newest trusted authority that has lost to `from` in concurrent rotations, or else the parent of
 * `from`. A token may name such a loser. */
static const char *predecessor_of(const json_t *registry, const char *from)
{
    const char *parent = registry_ca(registry, from).parent, *best = parent;

    FOR_EACH_CA(authority, registry) {
        if (strcmp(authority.parent, parent) == 0 && authority.is_trusted &&
            is_older(registry, authority.id, from) && is_older(registry, best, authority.id))
            best = authority.id;
    }
    return best;
}

static void add_link(json_t *registry, const char *from, const char *to, int64_t now)
{
    const struct pki_issuer issuer = {registry_ca(registry, to).certificate,
                                      registry_ca_key(registry, to)};
    CLEANUP(freep) char *cross = NULL;

    if (*link_between(registry, from, to) != '\0' || *issuer.key == '\0')
        return;
    /* After concurrent rotations, a former member may have the key of `from` but not that of `to`. */
    if (excludes_of(registry, from) < excludes_of(registry, to))
        return;
    cross = pki_cross_sign(registry_ca(registry, from).certificate, &issuer);
    if (cross != NULL)
        registry_add_link(registry, &(struct link_record){.from = from, .to = to, .cross = cross},
                          now);
}

void chain_add_links(json_t *registry, int64_t now)
{
    json_auto_t *anchors = find_waypoints(registry);
    const char *from = registry_signer(registry), *to;

    for (; from != NULL && (to = next_anchor(registry, anchors, from)) != NULL; from = to)
        add_link(registry, from, to, now);
    FOR_EACH_CA(authority, registry) {
        if (authority.is_trusted)
            add_link(registry, authority.id, predecessor_of(registry, authority.id), now);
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
        const char *parent = registry_ca(registry, from).parent;
        const char *to =
            to_retired ? predecessor_of(registry, from) : next_anchor(registry, anchors, from);

        if (to != NULL && *link_between(registry, from, to) == '\0')
            to = parent;
        if (!registry_ca(registry, to).exists)
            break;
        buf_appendf(&text, "%s", link_between(registry, from, to));
        from = to;
    }
    buf_append_u8(&text, '\0');
    return (char *)text.data;
}
