/* See secure.h: the hosts and clusters that cannot be secured as they are. */
#include "admin/secure/secure.h"

#include <stdlib.h>
#include <string.h>
#include "admin/adopt/record.h"
#include "admin/cli/output.h"
#include "admin/host/address.h"
#include "admin/host/system.h"
#include "lib/util/net/url.h"
#include "lib/util/xmalloc.h"

/* ---- this host ---- */

static void warn_of_proxy(const struct secure_host *h)
{
    CLEANUP(url_list_fini) struct url_list urls = {0};

    if (!h->has_block && secure_host_requires_certificates(h))
        admin_progress("This host requires client certificates, so its local proxy stays off. To "
                       "admit local programs without one, remove cluster.proxy from %s after "
                       "--finish, and start " UNIT_PROXY ".",
                       admin_path(ADMIN_CONFIG));
    url_list_split(bytes_str(admin_setting(&h->settings, "cluster-proxy")), &urls);
    for (size_t i = 0; i < urls.count; i++) {
        CLEANUP(freep) char *host = secure_host_in_url(urls.items[i]);

        if (strncmp(urls.items[i], "https://", strlen("https://")) == 0)
            admin_warn("after --finish, the local proxy no longer serves %s, but plain HTTP",
                       urls.items[i]);
        else if (strncmp(urls.items[i], "http://", strlen("http://")) == 0 &&
                 !secure_is_loopback(host))
            admin_warn("cluster.proxy has %s: whoever reaches that address will still use the "
                       "cluster without a certificate",
                       urls.items[i]);
    }
}

static int check_settings(const struct secure_host *h)
{
    static const char *const derived[] = {"listen-client-http-urls", "proxy-endpoints",
                                          "admin-socket"};
    const struct admin_settings *s = &h->settings;

    for (size_t i = 0; i < ARRAY_LEN(derived); i++)
        if (admin_setting_is_given(s, derived[i]))
            return admin_fail("%s is set, but a secured host derives it. Remove it from %s or %s, "
                              "restart this host's units, and try again",
                              derived[i], admin_path(ADMIN_CONFIG), admin_path(ADMIN_ENVIRONMENT));
    if (h->role == TRUST_MEMBER && strcmp(admin_setting(s, "proxy"), "off") != 0)
        return admin_fail(
            "proxy is set, but a secured host has only the local proxy. Remove it from "
            "%s, and use conclave-proxy.service",
            admin_path(ADMIN_CONFIG));
    if (!h->has_block && h->role != TRUST_MEMBER)
        return admin_fail("this host is a standby without a cluster block. Secure the members, "
                          "and then add it again with conclave join --standby");
    if (strcmp(admin_setting(s, "tls-max-version"), "TLS1.2") == 0)
        return admin_fail("hosts need TLS 1.3 to tell the two kinds of certificate apart: remove "
                          "tls-max-version from %s",
                          admin_path(ADMIN_CONFIG));
    return 0;
}

static int check_address(const struct secure_host *h)
{
    CLEANUP(freep) char *why = NULL;
    struct host self;

    if (h->has_block)
        return 0;
    if (strcasecmp(h->address, "localhost") == 0 || strcmp(h->address, "127.0.0.1") == 0 ||
        strcmp(h->address, "::1") == 0)
        return admin_fail("this member's peer URL is at %s, where no other host reaches it. Give "
                          "this host's IP address or DNS name with --address",
                          h->address);
    if (host_set(&self, h->name, h->address, &why) < 0)
        return admin_fail("%s", why);
    return address_check(&self);
}

/* A secured host listens at the ports that it advertises. */
static int check_port(const struct secure_host *h, const char *listened, const char *advertised,
                      unsigned int port)
{
    CLEANUP(url_list_fini) struct url_list urls = {0};

    url_list_split(bytes_str(admin_setting(&h->settings, listened)), &urls);
    for (size_t i = 0; i < urls.count; i++)
        if (secure_port_in_url(urls.items[i]) == port)
            return 0;
    return admin_fail(
        "%s has the port %u, but %s does not. A secured host listens at the port "
        "that it advertises: make them agree in %s, restart the member, and try again",
        advertised, port, listened, admin_path(ADMIN_CONFIG));
}

/* Without a certificate of its own, a host has only the managed rules for an https listener. */
static bool has_tls_for_anybody(const struct secure_host *h)
{
    return (*admin_setting(&h->settings, "cert-file") != '\0' ||
            admin_setting_is_on(&h->settings, "auto-tls")) &&
           *admin_setting(&h->settings, "trusted-ca-file") == '\0' &&
           !admin_setting_is_on(&h->settings, "client-cert-auth");
}

static int check_listeners(const struct secure_host *h)
{
    if (h->state != SECURE_OPEN || !trust_role_serves(h->role))
        return 0;
    if (check_port(h, "listen-client-urls", "advertise-client-urls", h->client_port) < 0 ||
        check_port(h, "listen-peer-urls", "initial-advertise-peer-urls", h->peer_port) < 0)
        return -1;
    if (has_tls_for_anybody(h) && secure_host_gains_listener(h))
        return admin_fail("this host would begin to serve clients at %s, and its TLS settings "
                          "admit them without a certificate. In %s, set client-cert-auth and "
                          "trusted-ca-file, or add that address to listen-client-urls if it may be "
                          "open until --finish",
                          h->address, admin_path(ADMIN_CONFIG));
    return 0;
}

/* ---- the members ---- */

static char *join_urls(const struct texts *urls)
{
    CLEANUP(url_list_fini) struct url_list list = {0};

    FOR_EACH(url, urls->items, urls->count)
        url_list_add(&list, bytes_str(*url));
    return url_list_join(&list);
}

static int check_member(const struct secure_host *h, const struct etcd_member *member,
                        struct hosts *seen)
{
    CLEANUP(freep) char *clients = join_urls(&member->client_urls);
    CLEANUP(freep) char *peers = join_urls(&member->peer_urls);
    CLEANUP(freep) char *address = secure_member_address(member);
    const char *name = member->name;
    CLEANUP(freep) char *entry = xasprintf("%s=%s", name, address);
    CLEANUP(freep) char *why = NULL;

    if (*clients == '\0')
        return admin_fail("the member at %s has never started: start it, or remove it", peers);
    if (!trust_is_name(name))
        return admin_fail("a certificate cannot carry the member's name \"%s\": restart it with a "
                          "name of " TRUST_NAME_RULE,
                          name);
    if (hosts_add(seen, entry, &why) < 0)
        return admin_fail("each member needs a name and a host of its own: %s", why);
    if (secure_port_in_url(peers) != h->peer_port || secure_client_port(clients) != h->client_port)
        return admin_fail("all members need the same ports, but %s has %s and %s, and this host "
                          "%u and %u. Change its ports and its peer URL first",
                          name, clients, peers, h->client_port, h->peer_port);
    return 0;
}

static int check_members(const struct secure_host *h)
{
    CLEANUP(freep) struct hosts *seen = xcalloc(1, sizeof(*seen));
    CLEANUP(freep) char *why = NULL;
    CLEANUP(arena_fini) struct arena pool = ARENA_INIT;
    struct etcd_members members = secure_list_members(&pool, &why);
    bool is_listed = false;

    /* A member of a block can take its certificate while it is down. */
    if (members.count == 0)
        return h->has_block
                   ? 0
                   : admin_fail("this host's member does not respond at its admin socket: %s", why);
    for (size_t i = 0; i < members.count; i++) {
        if (check_member(h, &members.items[i], seen) < 0)
            return -1;
        is_listed = is_listed || host_same_address(seen->list[i].address, h->address);
    }
    if (!is_listed && !(h->is_moving && seen->count == 1))
        return admin_fail(
            "no member has a peer URL at %s. Correct initial-advertise-peer-urls in %s", h->address,
            admin_path(ADMIN_CONFIG));
    return 0;
}

int secure_host_check(const struct secure_host *h)
{
    const char *adoption = adoption_unfinished();

    if (adoption != NULL)
        return admin_fail("%s", adoption);
    if (check_settings(h) < 0 || check_address(h) < 0 ||
        (h->role == TRUST_MEMBER && h->state == SECURE_OPEN && check_members(h) < 0) ||
        check_listeners(h) < 0)
        return -1;
    warn_of_proxy(h);
    return secure_host_try_final_file(h);
}
