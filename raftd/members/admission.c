/* See admission.h. Hosts are compared as they are written, so no offer waits for a name server. */
#include "raftd/members/admission.h"

#include <ctype.h>
#include <stdlib.h>
#include <string.h>
#include "lib/util/macros.h"
#include "lib/util/cluster/member_id.h"
#include "lib/util/net/url_match.h"
#include "lib/util/xmalloc.h"
#include "raftd/members/table.h"

enum { NAME_SHOWN_MAX = 100 };

/* A member that joined later often has the default token, whatever the cluster's is. The token is
 * known to be the cluster's if a first member's ID derives from it. */
static bool is_token_proven(const struct admission *rules)
{
    for (size_t i = 0; i < rules->members->count; i++) {
        const struct raftd_member *m = &rules->members->list[i];

        if (m->id == member_id_derive((const char *const *)m->peer_urls.items, m->peer_urls.count,
                                      rules->token, NULL))
            return true;
    }
    return false;
}

static bool names_another_cluster(const struct admission *rules, struct bytes name)
{
    if (name.len == 0 || bytes_eq(name, bytes_str(rules->cluster_name)) ||
        bytes_eq(name, bytes_str(rules->token)))
        return false;
    return *rules->cluster_name != '\0' || is_token_proven(rules);
}

static void resolve_nothing(void *user, const char *host, struct url_list *ret_addresses)
{
}

static bool is_listed(const char *hosts, const char *url)
{
    CLEANUP(url_resolver_fini) struct url_resolver literal = {.resolve = resolve_nothing};
    CLEANUP(freep) char *copy = xstrdup(hosts);
    char *rest = copy, *address;

    while ((address = strsep(&rest, ",")) != NULL) {
        CLEANUP(freep) char *listed = NULL;

        strsep(&address, "=");
        if (address == NULL)
            continue;
        listed = xasprintf(strchr(address, ':') != NULL ? "%.*s://[%s]%s" : "%.*s://%s%s",
                           (int)strcspn(url, ":"), url, address, strrchr(url, ':'));
        if (url_match(&literal, listed, url))
            return true;
    }
    return false;
}

static char *find_fault(const struct admission *rules, struct bytes peer_urls, struct bytes name)
{
    CLEANUP(url_list_fini) struct url_list urls = {0};
    CLEANUP(freep) char *why = NULL;

    if (url_list_parse(peer_urls, &urls, &why) != 0)
        return xstrdup("its peer URLs are invalid");
    /* The standby is not told this cluster's name. */
    if (names_another_cluster(rules, name))
        return xasprintf("it names another cluster, \"%.*s\" (cluster.name or "
                         "initial-cluster-token)",
                         (int)MIN(name.len, (size_t)NAME_SHOWN_MAX), (const char *)name.data);
    for (size_t i = 0; i < urls.count && *rules->hosts != '\0'; i++)
        if (!is_listed(rules->hosts, urls.items[i]))
            return xasprintf("cluster.spares in the member's file does not list the host of %s",
                             urls.items[i]);
    return NULL;
}

char *admission_check(const struct admission *rules, struct bytes peer_urls,
                      struct bytes cluster_name)
{
    char *fault = find_fault(rules, peer_urls, cluster_name);

    for (char *p = fault; p != NULL && *p != '\0'; p++)
        if (iscntrl((unsigned char)*p))
            *p = '?'; /* The text goes into the log and into a header. */
    return fault;
}
