/* The comparison of mismatch.h. mismatch_report.c acts on its result. */
#include "raftd/members/mismatch.h"

#include <stdlib.h>
#include <string.h>
#include "lib/util/macros.h"
#include "lib/util/net/url_match.h"
#include "lib/util/xmalloc.h"
#include "raftd/members/boot_cluster.h"
#include "raftd/members/table.h"

static bool is_default(const struct url_list *urls)
{
    return urls->count == 1 && strcmp(urls->items[0], DEFAULT_PEER_URL) == 0;
}

static void resolve_nothing(void *user, const char *host, struct url_list *ret_addresses)
{
}

/* A bootstrap lists the URLs of initial-cluster, which may have a name for an advertised address. */
static bool is_listed_as_advertised(const struct url_list *listed,
                                    const struct url_list *advertised,
                                    const struct boot_member *initial)
{
    CLEANUP(url_resolver_fini) struct url_resolver resolver = {.resolve = resolve_nothing};

    if (url_list_unmatched(&resolver, listed, advertised) == NULL &&
        url_list_unmatched(&resolver, advertised, listed) == NULL)
        return true;
    return resolver.unresolved.count != 0 && initial != NULL && url_list_eq(&initial->urls, listed);
}

static bool is_member(const struct raftd_members *members, const struct boot_member *initial)
{
    for (size_t i = 0; i < members->count; i++) {
        const struct raftd_member *m = &members->list[i];

        if (!m->removed &&
            (strcmp(m->name, initial->name) == 0 || url_list_eq(&m->peer_urls, &initial->urls)))
            return true;
    }
    return false;
}

/* A removed member keeps neither its name nor its URLs, so removals can only be counted. */
static unsigned int compare_lists(const struct mismatch_args *a, const struct boot_cluster *initial)
{
    size_t others = raftd_members_count_others(a->members, a->member_id), known = 0, strangers = 0;

    for (size_t i = 0; i < initial->count; i++) {
        const struct boot_member *m = &initial->list[i];

        if (strcmp(m->name, a->name) == 0 || url_list_eq(&m->urls, a->advertised))
            continue;
        if (is_member(a->members, m))
            known++;
        else
            strangers++;
    }
    if (known + strangers > a->members->count - 1)
        return MISMATCH_LONGER;
    return strangers != 0 || known != others ? MISMATCH_OUTDATED : 0;
}

unsigned int mismatch_find(const struct mismatch_args *a)
{
    const struct raftd_member *own = raftd_members_find(a->members, a->member_id);
    CLEANUP(boot_cluster_fini) struct boot_cluster initial = {0};
    CLEANUP(freep) char *why = NULL;
    unsigned int found = 0;

    if (own == NULL || own->removed)
        return 0;
    if (boot_cluster_parse(a->initial_cluster, &initial, &why) == 0)
        found = compare_lists(a, &initial);
    if (!is_default(a->advertised) &&
        !is_listed_as_advertised(&own->peer_urls, a->advertised,
                                 boot_cluster_find(&initial, a->name)))
        found |= is_default(&own->peer_urls) && raftd_members_count_others(a->members, own->id) == 0
                     ? MISMATCH_DEFAULT_URL
                     : MISMATCH_PEER_URL;
    /* Only a restore names a member before an election. */
    if (a->is_unused && a->members->count == 1 && initial.count > 1 && *own->name != '\0' &&
        (strcmp(own->name, a->name) != 0 || (found & (MISMATCH_DEFAULT_URL | MISMATCH_PEER_URL))))
        found |= MISMATCH_RESTORED_ALONE;
    return found;
}
