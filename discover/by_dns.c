/*
 * The members as SRV records name them: _etcd-server-ssl._tcp.DOMAIN (https) and
 * _etcd-server._tcp.DOMAIN (http). Every target is a member, whether its name resolves or not, because
 * hosts that counted different members would found different clusters. Names only have to resolve
 * as far as this member needs them to find its own record.
 */
#include "discover/discover.h"

#include <errno.h>
#include <stdlib.h>
#include <string.h>

#include "discover/registry.h"
#include "lib/util/buf.h"
#include "lib/util/net/dns_srv.h"
#include "lib/util/net/url_match.h"
#include "lib/util/xmalloc.h"

/* Adds the targets' URLs. The results are those of dns_srv_lookup. */
static int look_up(const struct discover_conf *conf, const char *domain, const char *scheme,
                   const char *label, struct url_list *targets, char **ret_error)
{
    const char *suffix = conf->discovery_srv_name;
    CLEANUP(freep)
    char *name = xasprintf("_%s%s%s._tcp.%s", label, *suffix != '\0' ? "-" : "", suffix, domain);
    CLEANUP(dns_srv_list_fini) struct dns_srv_list records = {0};
    int r = dns_srv_lookup_exact(name, &records, ret_error);

    for (size_t i = 0; i < records.count; i++) {
        const char *host = records.items[i].host;
        size_t len = strlen(host);
        CLEANUP(freep) char *url = NULL;

        len -= len > 0 && host[len - 1] == '.';
        url = xasprintf("%s://%.*s:%u", scheme, (int)len, host, records.items[i].port);
        if (len != 0) /* RFC 2782: the target "." says that the service is not available. */
            url_list_add(targets, bytes_str(url));
    }
    return r;
}

static bool is_own(struct url_resolver *resolver, const struct url_list *own, const char *target)
{
    for (size_t i = 0; i < own->count; i++) {
        /* The target with the scheme of the advertised URL */
        CLEANUP(freep)
        char *place = xasprintf("%.*s%s", (int)strcspn(own->items[i], ":"), own->items[i],
                                strchr(target, ':'));

        if (!url_match(resolver, own->items[i], place))
            continue;
        if (strcmp(place, target) != 0)
            discover_fail("bootstrap at %s from DNS has scheme mismatch with expected peer %s",
                          target, own->items[i]);
        return true;
    }
    return false;
}

static char *describe_wait(const struct url_resolver *resolver)
{
    CLEANUP(freep) char *names = url_list_join(&resolver->unresolved);

    return xasprintf("cannot resolve %s yet, so this member cannot find its own SRV record", names);
}

/* Reports the members and returns NULL, or returns the reason to try again (free()). */
static char *name_members(const struct discover_conf *conf, const struct url_list *own,
                          const struct url_list *targets, const char *lookup_error)
{
    CLEANUP(url_resolver_fini) struct url_resolver resolver = {0};
    CLEANUP(buf_fini) struct buf cluster = BUF_INIT;
    size_t own_count = 0, other_count = 0;

    for (size_t i = 0; i < targets->count; i++) {
        buf_appendf(&cluster, "%s", i != 0 ? "," : "");
        if (is_own(&resolver, own, targets->items[i])) {
            buf_appendf(&cluster, "%s=%s", conf->name, targets->items[i]);
            own_count++;
            continue;
        }
        /* The others get numbers as names, and this member's name may be a number too. */
        CLEANUP(freep) char *number = xasprintf("%zu", other_count++);
        buf_appendf(&cluster, "%s%s=%s", number, strcmp(number, conf->name) == 0 ? "_" : "",
                    targets->items[i]);
    }
    /* Where a host's name and its SRV record appear together, both may still be missing. */
    for (size_t i = 0; i < own->count && own_count < own->count; i++)
        url_resolves(&resolver, own->items[i]);
    if (own_count < own->count && resolver.unresolved.count != 0)
        return describe_wait(&resolver);
    if (targets->count == 0)
        discover_fail("error querying DNS SRV records for _etcd-server %s",
                      lookup_error != NULL ? lookup_error : "(no record has a target)");
    if (own_count == 0 && own->count != 0) {
        CLEANUP(freep) char *all = url_list_join(targets);

        discover_fail("cannot find local etcd member \"%s\" in SRV records: none of %s matches "
                      "--initial-advertise-peer-urls=%s",
                      conf->name, all, conf->initial_advertise_peer_urls);
    }
    buf_append_u8(&cluster, 0);
    discover_found((const char *)cluster.data, NULL);
    return NULL;
}

/* The first domain with a target has all members. Its other set of records may have some too, so both
 * need a response. A failure in another domain only matters if no domain has a target. */
static char *search(const struct discover_conf *conf, const struct url_list *own)
{
    CLEANUP(freep) char *domains = dns_srv_expand(conf->discovery_srv);
    CLEANUP(url_list_fini) struct url_list targets = {0};
    CLEANUP(freep) char *failure = NULL;
    CLEANUP(freep) char *absence = NULL;

    for (char *rest = domains; rest != NULL && targets.count == 0;) {
        const char *domain = strsep(&rest, " ");
        CLEANUP(freep) char *secure_error = NULL;
        CLEANUP(freep) char *plain_error = NULL;
        int secure = look_up(conf, domain, "https", "etcd-server-ssl", &targets, &secure_error);
        int plain = look_up(conf, domain, "http", "etcd-server", &targets, &plain_error);

        if (targets.count != 0)
            free(TAKE(failure));
        if (failure == NULL && (secure == -EAGAIN || plain == -EAGAIN))
            failure = secure == -EAGAIN ? TAKE(secure_error) : TAKE(plain_error);
        if (absence == NULL && strcmp(domain, conf->discovery_srv) == 0)
            absence = TAKE(plain_error);
    }
    return failure != NULL ? TAKE(failure) : name_members(conf, own, &targets, absence);
}

void discover_by_dns(const struct discover_conf *conf)
{
    CLEANUP(url_list_fini) struct url_list own = {0};
    unsigned int attempt = 0;
    char *why;

    if (!discover_looks_on(conf))
        url_list_split(bytes_str(conf->initial_advertise_peer_urls), &own);
    while ((why = search(conf, &own)) != NULL) {
        registry_pause(&attempt, why);
        free(why);
    }
}
