/* See plan.h. */
#include "lib/settings/plan.h"

#include <errno.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>
#include "lib/datadir/member_files.h"
#include "lib/util/xmalloc.h"

static bool has_name(const struct settings *s)
{
    return settings_is_given(s, "name") && *settings_text(s, "name") != '\0';
}

static int wait_for(struct settings_error *e)
{
    e->unresolved = true;
    return -EINVAL;
}

static bool is_local(const struct host *host)
{
    char ip[INET6_ADDRSTRLEN];
    enum host_place place = host_locate(host, ip);

    return place == HOST_IS_HERE || place == HOST_IS_LOOPBACK ||
           (place == HOST_IS_ELSEWHERE && host_can_bind(ip));
}

static void choose(struct plan *plan, size_t i)
{
    plan->self = &plan->hosts.list[i];
    plan->is_standby = i >= plan->member_count;
}

/* Reads the name and address of the member whose data this host has into plan->own. */
static bool recall(const struct settings *s, struct plan *plan)
{
    const char *data_dir = settings_text(s, "data-dir");
    CLEANUP(url_fini) struct url url = {0};
    CLEANUP(freep) char *dir = NULL, *why = NULL;
    struct member_self member;

    if (*data_dir != '\0' || s->state_dir != NULL)
        dir = xasprintf("%s/" DATA_MEMBER, *data_dir != '\0' ? data_dir : s->state_dir);
    else
        dir = xasprintf("%s.etcd/" DATA_MEMBER, settings_text(s, "name"));
    return !s->list_decides && member_self_read(dir, &member) == 0 &&
           url_parse(bytes_str(member.peer_url), &url, &why) == 0 &&
           host_set(&plan->own, has_name(s) ? settings_text(s, "name") : member.name,
                    url_dial_host(&url), &why) == 0;
}

/* The listed hosts whose names do not resolve. */
struct unresolved {
    const struct host *last;
    size_t count;
};

static int find_by_address(const struct settings *s, struct plan *plan, struct unresolved *unknown,
                           struct settings_error *e)
{
    for (size_t i = 0; i < plan->hosts.count; i++) {
        const struct host *host = &plan->hosts.list[i];
        char ip[INET6_ADDRSTRLEN];
        enum host_place place = host_locate(host, ip);

        if (place == HOST_IS_UNKNOWN)
            *unknown = (struct unresolved){host, unknown->count + 1};
        if (place != HOST_IS_HERE && place != HOST_IS_LOOPBACK)
            continue;
        if (plan->self != NULL)
            return settings_error_at(
                s, "cluster-members", e,
                "this host has the addresses of both %s and %s: choose one with --name",
                plan->self->name, host->name);
        choose(plan, i);
    }
    return 0;
}

static void find_by_name(const struct settings *s, struct plan *plan)
{
    for (size_t i = 0; i < plan->hosts.count; i++)
        if (strcmp(plan->hosts.list[i].name, settings_text(s, "name")) == 0)
            choose(plan, i);
}

/* The list can give a member another address, which it must follow in any case. It can neither drop
 * nor rename one: `conclave setup` numbers the hosts anew for each list. */
static int find_member(struct settings *s, struct plan *plan, struct settings_error *e)
{
    struct unresolved unknown = {0};

    for (size_t i = 0; i < plan->hosts.count; i++)
        if (host_same_address(plan->hosts.list[i].address, plan->own.address) &&
            is_local(&plan->own))
            choose(plan, i);
    if (plan->self == NULL && has_name(s))
        find_by_name(s, plan);
    else if (plan->self == NULL && find_by_address(s, plan, &unknown, e) < 0)
        return -EINVAL;
    if (plan->self != NULL && (is_local(plan->self) || !is_local(&plan->own)))
        memcpy(plan->own.address, plan->self->address, HOST_TEXT_BYTES);
    if (plan->self == NULL || strcmp(plan->self->name, plan->own.name) != 0 ||
        strcmp(plan->self->address, plan->own.address) != 0)
        settings_notice(s, true,
                        "the cluster block does not list %s at %s, but the data directory is that "
                        "member's, so this host starts as it",
                        plan->own.name, plan->own.address);
    plan->self = &plan->own;
    return 0;
}

static bool is_named_like_machine(const struct host *host)
{
    char name[HOST_TEXT_BYTES] = "";

    return gethostname(name, sizeof(name) - 1) == 0 && strcasecmp(host->name, name) == 0;
}

/* At the first boot, the address of a listed host may come after the start. */
static char *find_awaited(const struct plan *plan, const struct host *unknown)
{
    bool is_routed = false;

    if (unknown != NULL)
        return xasprintf("cannot resolve %s, so this host cannot tell whether it is %s",
                         unknown->address, unknown->name);
    for (size_t i = 0; i < plan->hosts.count; i++) {
        const struct host *host = &plan->hosts.list[i];

        if (is_named_like_machine(host))
            return xasprintf("this host is named %s, but does not have %s", host->name,
                             host->address);
        is_routed = is_routed || host_is_routed(host);
    }
    return is_routed ? NULL
                     : xstrdup("this host has no route to any listed host, so it may still get "
                               "one of their addresses");
}

int plan_find_self(struct settings *s, struct plan *plan, struct settings_error *e)
{
    struct unresolved unknown = {0};

    if (recall(s, plan))
        return find_member(s, plan, e);
    if (settings_is_given(s, "name")) {
        find_by_name(s, plan);
        if (plan->self != NULL)
            return 0;
        return settings_error_at(
            s, "name", e, "\"%s\" is not among the members and standbys of the cluster block",
            settings_text(s, "name"));
    }
    if (find_by_address(s, plan, &unknown, e) < 0)
        return -EINVAL;
    if (plan->self != NULL)
        return 0;
    s->awaited = find_awaited(plan, unknown.last);
    /* A dead member's name must not make the file invalid on a host that has only a proxy. */
    if (unknown.count < plan->hosts.count)
        return 0;
    settings_error_at(s, "cluster-members", e, "%s", s->awaited);
    return wait_for(e);
}

/* Without `name`, a host with a role is named as the lists name its address, or else as the machine. */
static char *name_for_role(const struct settings *s, const struct plan *plan)
{
    char name[HOST_TEXT_BYTES] = "";

    if (has_name(s))
        return xstrdup(settings_text(s, "name"));
    for (size_t i = 0; i < plan->hosts.count; i++)
        if (host_same_address(plan->hosts.list[i].address, settings_text(s, "cluster-address")))
            return xstrdup(plan->hosts.list[i].name);
    (void)gethostname(name, sizeof(name) - 1);
    return xstrdup(name);
}

int plan_read_role(const struct settings *s, struct plan *plan, struct settings_error *e)
{
    const char *role = settings_text(s, "cluster-role");
    const char *address = settings_text(s, "cluster-address");
    CLEANUP(freep) char *name = NULL;
    CLEANUP(freep) char *why = NULL;

    if (*role == '\0' && *address != '\0')
        return settings_error_at(s, "cluster-address", e,
                                 "cluster.address needs cluster.role: member or standby");
    if (*role == '\0' || strcmp(role, "proxy") == 0)
        return 0;
    plan->is_standby = strcmp(role, "standby") == 0;
    if (!plan->is_standby && strcmp(role, "member") != 0)
        return settings_error_at(s, "cluster-role", e,
                                 "cluster.role is member, standby or proxy, not \"%s\"", role);
    if (*address == '\0')
        return settings_error_at(
            s, "cluster-role", e,
            "a %s needs cluster.address, the IP address or DNS name of this host", role);
    name = name_for_role(s, plan);
    if (host_set(&plan->own, name, address, &why) < 0)
        return settings_error_at(s, "cluster-address", e, "%s", why);
    plan->self = &plan->own;
    return 0;
}

/* Debian's /etc/hosts has the machine's own name at 127.0.1.1, where no other host reaches it. The
 * wildcard address would collide with the local proxy. A host without managed certificates may have
 * no TLS, so it keeps to the networks of the other listed hosts, if there are any. */
static void list_addresses_behind_loopback(const struct plan *plan, struct url_list *ret_ips)
{
    if (plan->hosts.count == 1 || plan->is_managed) {
        host_list_own(ret_ips);
        return;
    }
    for (size_t i = 0; i < plan->hosts.count; i++)
        host_list_source(&plan->hosts.list[i], ret_ips);
}

int plan_list_addresses(struct settings *s, const struct plan *plan, struct url_list *ret_ips,
                        struct settings_error *e)
{
    const char *key =
        settings_is_given(s, "cluster-address") ? "cluster-address" : "cluster-members";
    const struct host *self = plan->self;
    char ip[INET6_ADDRSTRLEN] = "";
    enum host_place place;

    if (settings_is_given(s, "listen-peer-urls") && settings_is_given(s, "listen-client-urls"))
        return 0;
    place = host_locate(self, ip);
    if (place == HOST_IS_UNKNOWN) {
        settings_error_at(s, key, e, "cannot resolve %s, the address at which %s is to listen",
                          self->address, self->name);
        return wait_for(e);
    }
    if (place == HOST_IS_LOOPBACK && !settings_is_given(s, "listen-peer-urls")) {
        /* The local proxy listens there, and would forward to itself. */
        if (strcmp(ip, "127.0.0.1") == 0 || strcmp(ip, "::1") == 0)
            return settings_error_at(
                s, key, e,
                "%s is %s on this host, where no other host reaches it: give its IP address, or correct /etc/hosts",
                self->address, ip);
        list_addresses_behind_loopback(plan, ret_ips);
        if (ret_ips->count == 0)
            s->awaited = xasprintf("%s is %s on this host, which has no address yet at which the "
                                   "other hosts could reach it",
                                   self->address, ip);
    } else if (!host_can_bind(ip)) {
        s->awaited = xasprintf("this host does not have %s, the address of %s", ip, self->name);
    }
    url_list_add(ret_ips, bytes_str(ip));
    return 0;
}
