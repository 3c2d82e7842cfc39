#include "admin/host/address.h"

#include <arpa/inet.h>
#include <errno.h>
#include <ifaddrs.h>
#include <net/if.h>
#include <netdb.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include "admin/cli/output.h"
#include "lib/util/net/tcp.h"
#include "lib/util/net/url.h"
#include "lib/util/xmalloc.h"

/* The only IPv4 address of the list, or without any its only address. */
static const char *only_address(const struct url_list *ips)
{
    const char *found = NULL;

    for (size_t i = 0; i < ips->count; i++) {
        if (strchr(ips->items[i], ':') != NULL)
            continue;
        if (found != NULL)
            return NULL;
        found = ips->items[i];
    }
    return found == NULL && ips->count == 1 ? ips->items[0] : found;
}

/* The interface of the default route with the lowest metric; see proc_net(5) for the columns. */
static bool find_default_interface(bool ipv6, char ret[IF_NAMESIZE])
{
    FILE *f = fopen(ipv6 ? "/proc/net/ipv6_route" : "/proc/net/route", "re");
    char line[256], name[IF_NAMESIZE], mask[9], metric[16];
    unsigned long best = 0;
    bool found = false;

    while (f != NULL && fgets(line, sizeof(line), f) != NULL) {
        int count =
            ipv6 ? sscanf(line, "%*s %8s %*s %*s %*s %15s %*s %*s %*s %15s", mask, metric, name)
                 : sscanf(line, "%15s %*s %*s %*s %*s %*s %15s %8s", name, metric, mask);
        unsigned long cost;

        if (count != 3 || mask[strspn(mask, "0")] != '\0' || strcmp(name, "lo") == 0)
            continue;
        cost = strtoul(metric, NULL, ipv6 ? 16 : 10);
        if (found && cost >= best)
            continue;
        memcpy(ret, name, IF_NAMESIZE);
        best = cost;
        found = true;
    }
    if (f != NULL)
        fclose(f);
    return found;
}

static void keep_default_route(const struct url_list *ips, struct url_list *ret)
{
    struct ifaddrs *interfaces;
    char name[IF_NAMESIZE], ip[INET6_ADDRSTRLEN];

    if ((!find_default_interface(false, name) && !find_default_interface(true, name)) ||
        getifaddrs(&interfaces) < 0)
        return;
    for (const struct ifaddrs *i = interfaces; i != NULL; i = i->ifa_next) {
        if (i->ifa_addr == NULL || strcmp(i->ifa_name, name) != 0 ||
            getnameinfo(i->ifa_addr, sizeof(struct sockaddr_in6), ip, sizeof(ip), NULL, 0,
                        NI_NUMERICHOST) != 0)
            continue;
        for (size_t k = 0; k < ips->count; k++)
            if (strcmp(ips->items[k], ip) == 0)
                url_list_add(ret, bytes_str(ip));
    }
    freeifaddrs(interfaces);
}

static void list_sources(const struct trust_token *token, struct url_list *ret)
{
    for (size_t i = 0; i < token->address_count && ret->count == 0; i++) {
        struct host member = {0};

        snprintf(member.address, sizeof(member.address), "%s", token->addresses[i]);
        host_list_source(&member, ret);
    }
}

static char *guess_without_token(void)
{
    CLEANUP(url_list_fini) struct url_list own = {0}, routed = {0};
    const char *address;

    host_list_own(&own);
    keep_default_route(&own, &routed);
    address = only_address(only_address(&own) != NULL ? &own : &routed);
    return address != NULL ? xstrdup(address) : NULL;
}

char *address_toward(const struct pairs *members)
{
    CLEANUP(url_list_fini) struct url_list sources = {0};
    const char *source;

    FOR_EACH(known, members->items, members->count) {
        struct host member = {0};

        snprintf(member.address, sizeof(member.address), "%s", known->value);
        host_list_source(&member, &sources);
    }
    source = only_address(&sources);
    return source != NULL ? xstrdup(source) : NULL;
}

void address_list_listeners(const char *address, struct url_list *ips)
{
    struct host host = {0};
    char ip[INET6_ADDRSTRLEN];
    enum host_place place;

    snprintf(host.address, sizeof(host.address), "%s", address);
    place = host_locate(&host, ip);
    if (place == HOST_IS_LOOPBACK)
        host_list_own(ips);
    else
        url_list_add(ips, bytes_str(place == HOST_IS_UNKNOWN ? address : ip));
}

bool address_is_own(const char *address)
{
    struct host host = {0};
    char ip[INET6_ADDRSTRLEN];
    enum host_place place;

    snprintf(host.address, sizeof(host.address), "%s", address);
    place = host_locate(&host, ip);
    return place == HOST_IS_HERE || place == HOST_IS_LOOPBACK;
}

int address_choose(const struct trust_token *token, char ret[HOST_TEXT_BYTES])
{
    CLEANUP(url_list_fini) struct url_list own = {0}, routed = {0};
    CLEANUP(freep) char *all = NULL, *guess = token == NULL ? guess_without_token() : NULL;
    const char *address = guess;

    host_list_own(&own);
    if (token != NULL) {
        list_sources(token, &routed);
        if (routed.count == 0)
            return admin_fail(
                "this host cannot resolve %s, the member in the token, or has no route "
                "to it from an address that others can reach; correct that, or give "
                "--address",
                token->addresses[0]);
        address = only_address(&routed);
    }
    if (address != NULL) {
        snprintf(ret, HOST_TEXT_BYTES, "%s", address);
        return 0;
    }
    if (own.count == 0)
        return admin_fail("this host has no address that other hosts could reach; give --address");
    all = url_list_join(&own);
    return admin_fail("this host has several addresses (%s); choose one with --address", all);
}

/* The kernel lets a socket bind such an address, but refuses to connect one. Nothing is sent. */
static bool is_broadcast(const char *ip)
{
    CLEANUP(closep) int fd = socket(AF_INET, SOCK_DGRAM | SOCK_CLOEXEC, 0);
    struct sockaddr_in where = {.sin_family = AF_INET, .sin_port = htons(9)};

    return inet_pton(AF_INET, ip, &where.sin_addr) == 1 &&
           (IN_MULTICAST(ntohl(where.sin_addr.s_addr)) ||
            (connect(fd, (const struct sockaddr *)&where, sizeof(where)) < 0 && errno == EACCES));
}

int address_check(const struct host *host)
{
    CLEANUP(url_list_fini) struct url_list own = {0};
    CLEANUP(freep) char *all = NULL;
    char ip[INET6_ADDRSTRLEN] = "";
    enum host_place place = host_locate(host, ip);

    if (place == HOST_IS_UNKNOWN)
        return admin_fail("cannot resolve %s, the address of this host", host->address);
    if (strcmp(ip, "127.0.0.1") == 0 || strcmp(ip, "::1") == 0)
        return admin_fail("other hosts cannot reach this one at %s, and the local proxy listens "
                          "there; give another address",
                          host->address);
    if (place != HOST_IS_ELSEWHERE || (host_can_bind(ip) && !is_broadcast(ip)))
        return 0;
    host_list_own(&own);
    all = url_list_join(&own);
    return admin_fail("%s is not an address of this host, which has %s", host->address,
                      own.count > 0 ? all : "none");
}

int address_check_port(const char *address, unsigned int port, const char *purpose)
{
    struct host host = {0};
    char ip[INET6_ADDRSTRLEN];
    struct sockaddr_storage where;
    CLEANUP(closep) int fd = -1;
    socklen_t len;

    snprintf(host.address, sizeof(host.address), "%s", address);
    if (host_locate(&host, ip) == HOST_IS_UNKNOWN ||
        !tcp_parse_address(ip, (uint16_t)port, &where, &len))
        return 0;
    fd = socket(where.ss_family, SOCK_STREAM | SOCK_CLOEXEC, 0);
    if (fd < 0 || setsockopt(fd, SOL_SOCKET, SO_REUSEADDR, &(int){1}, sizeof(int)) < 0 ||
        bind(fd, (const struct sockaddr *)&where, len) == 0 || errno != EADDRINUSE)
        return 0; /* Other errors are the daemon's to report. */
    return admin_fail("another program listens on port %u of %s, which %s needs; stop it first. To "
                      "migrate from etcd, see conclave adopt --help",
                      port, ip, purpose);
}
