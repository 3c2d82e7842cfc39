/* Reads lists of hosts and compares them with this machine's interfaces. */
#include "lib/util/cluster/hosts.h"

#include <arpa/inet.h>
#include <errno.h>
#include <ifaddrs.h>
#include <inttypes.h>
#include <netdb.h>
#include <stdio.h>
#include <string.h>
#include "lib/util/macros.h"
#include "lib/util/net/tcp.h"
#include "lib/util/net/url.h"
#include "lib/util/xmalloc.h"

static bool is_word(const char *text)
{
    size_t len = strspn(text, "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789._-");

    return len > 0 && len < HOST_TEXT_BYTES && text[len] == '\0' && *text != '-';
}

static bool is_ip(const char *text)
{
    struct sockaddr_storage address;
    socklen_t len;

    return tcp_parse_address(text, 0, &address, &len);
}

/* "10.0.0.300" is a mistyped address and no host name. */
static bool is_address(const char *text)
{
    if (is_ip(text))
        return text[strspn(text, "0.:")] != '\0';
    return is_word(text) && text[strspn(text, "0123456789.")] != '\0';
}

static bool is_link_local(const char *text)
{
    struct in6_addr ip;

    return inet_pton(AF_INET6, text, &ip) == 1 && IN6_IS_ADDR_LINKLOCAL(&ip);
}

static bool is_loopback(const char *ip)
{
    return strncmp(ip, "127.", 4) == 0 || strcmp(ip, "::1") == 0;
}

bool host_same_address(const char *a, const char *b)
{
    struct in6_addr x, y;

    if (inet_pton(AF_INET6, a, &x) == 1 && inet_pton(AF_INET6, b, &y) == 1)
        return memcmp(&x, &y, sizeof(x)) == 0;
    return strcasecmp(a, b) == 0;
}

static char *fault_of_host(const char *name, const char *address)
{
    if (address == NULL)
        return xasprintf(
            "\"%.80s\" lacks a name or an address: expected pairs such as n1: 10.0.0.1", name);
    if (!is_word(name))
        return xasprintf("the name \"%.80s\" must consist of letters, digits, '.', '_' and '-'",
                         name);
    if (!is_address(address))
        return xasprintf(
            "%s: \"%.80s\" is not the IP address or name of one host (without scheme, brackets or port)",
            name, address);
    if (is_link_local(address))
        return xasprintf(
            "%s: %s is link-local; give an address that works without an interface's name", name,
            address);
    return NULL;
}

int host_set(struct host *host, const char *name, const char *address, char **ret_why)
{
    char *fault = fault_of_host(name, address);

    if (fault != NULL) {
        *ret_why = fault;
        return -EINVAL;
    }
    snprintf(host->name, HOST_TEXT_BYTES, "%s", name);
    snprintf(host->address, HOST_TEXT_BYTES, "%s", address);
    return 0;
}

static char *fault_in_list(const struct hosts *hosts, const char *name, const char *address)
{
    if (hosts->count == HOSTS_MAX)
        return xasprintf("a cluster has at most %d hosts", HOSTS_MAX);
    for (size_t i = 0; i < hosts->count; i++) {
        if (strcmp(hosts->list[i].name, name) == 0)
            return xasprintf("the name %s is given twice", name);
        if (host_same_address(hosts->list[i].address, address))
            return xasprintf("%s and %s have the same address, %s", hosts->list[i].name, name,
                             address);
    }
    return NULL;
}

int hosts_add(struct hosts *hosts, const char *text, char **ret_why)
{
    CLEANUP(freep) char *copy = xstrdup(text);
    char *rest = *copy != '\0' ? copy : NULL, *address;

    while ((address = strsep(&rest, ",")) != NULL) {
        const char *word = strsep(&address, "="), *name = word + strspn(word, " \t");
        struct host host;
        char *fault;

        if (host_set(&host, name, address, ret_why) < 0)
            return -EINVAL;
        fault = fault_in_list(hosts, name, address);
        if (fault != NULL) {
            *ret_why = fault;
            return -EINVAL;
        }
        hosts->list[hosts->count++] = host;
    }
    return 0;
}

static bool ip_of(const struct sockaddr *address, char ret_ip[INET6_ADDRSTRLEN])
{
    if (address == NULL || (address->sa_family != AF_INET && address->sa_family != AF_INET6))
        return false;
    return getnameinfo(address,
                       address->sa_family == AF_INET ? sizeof(struct sockaddr_in)
                                                     : sizeof(struct sockaddr_in6),
                       ret_ip, INET6_ADDRSTRLEN, NULL, 0, NI_NUMERICHOST) == 0;
}

/* A trial bind would not do: with ip_nonlocal_bind it succeeds for every address. */
static bool has_interface(const struct ifaddrs *interfaces, const char *ip)
{
    char own[INET6_ADDRSTRLEN];

    for (const struct ifaddrs *i = interfaces; i != NULL; i = i->ifa_next)
        if (ip_of(i->ifa_addr, own) && strcmp(own, ip) == 0)
            return true;
    return false;
}

enum host_place host_locate(const struct host *host, char ret_ip[INET6_ADDRSTRLEN])
{
    const char *address = strcmp(host->address, "localhost") == 0 ? "127.0.0.1" : host->address;
    const struct addrinfo hints = {.ai_socktype = SOCK_STREAM};
    enum host_place place = HOST_IS_ELSEWHERE;
    struct ifaddrs *interfaces;
    struct addrinfo *found;

    if (getaddrinfo(address, NULL, &hints, &found) != 0)
        return HOST_IS_UNKNOWN;
    if (getifaddrs(&interfaces) < 0) {
        freeaddrinfo(found);
        return HOST_IS_UNKNOWN;
    }
    for (const struct addrinfo *a = found; a != NULL && place != HOST_IS_HERE; a = a->ai_next) {
        char ip[INET6_ADDRSTRLEN];

        if (!ip_of(a->ai_addr, ip))
            continue;
        if (!is_ip(address) && is_loopback(ip))
            place = HOST_IS_LOOPBACK; /* Debian's /etc/hosts has the own name at 127.0.1.1 */
        else if (has_interface(interfaces, ip))
            place = HOST_IS_HERE;
        else if (a != found)
            continue;
        memcpy(ret_ip, ip, sizeof(ip));
    }
    freeifaddrs(interfaces);
    freeaddrinfo(found);
    return place;
}

int host_try_bind(const char *ip)
{
    CLEANUP(closep) int fd = -1;
    struct sockaddr_storage address;
    socklen_t len;

    if (!tcp_parse_address(ip, 0, &address, &len))
        return -EADDRNOTAVAIL;
    fd = socket(address.ss_family, SOCK_STREAM | SOCK_CLOEXEC, 0);
    return fd >= 0 && bind(fd, (const struct sockaddr *)&address, len) == 0 ? 0 : -errno;
}

bool host_can_bind(const char *ip)
{
    return host_try_bind(ip) != -EADDRNOTAVAIL; /* Other errors are the listener's to report. */
}

static void add_if_reachable(struct url_list *ips, const struct sockaddr *address)
{
    char ip[INET6_ADDRSTRLEN];

    if (ip_of(address, ip) && !is_loopback(ip) && !is_link_local(ip) &&
        strncmp(ip, "169.254.", 8) != 0 && host_can_bind(ip))
        url_list_add(ips, bytes_str(ip));
}

void host_list_own(struct url_list *ret_ips)
{
    struct ifaddrs *interfaces;

    if (getifaddrs(&interfaces) < 0)
        return;
    for (const struct ifaddrs *i = interfaces; i != NULL; i = i->ifa_next)
        add_if_reachable(ret_ips, i->ifa_addr);
    freeifaddrs(interfaces);
}

/* Connecting a datagram socket only asks the routing table. */
static bool find_sources(const struct host *host, struct url_list *ips)
{
    const struct addrinfo hints = {.ai_socktype = SOCK_DGRAM};
    struct addrinfo *found;
    bool is_routed = false;

    if (getaddrinfo(host->address, "9", &hints, &found) != 0)
        return false;
    for (const struct addrinfo *a = found; a != NULL; a = a->ai_next) {
        CLEANUP(closep) int fd = socket(a->ai_family, SOCK_DGRAM | SOCK_CLOEXEC, 0);
        struct sockaddr_storage source = {0};
        socklen_t len = sizeof(source);

        if (fd < 0 || connect(fd, a->ai_addr, a->ai_addrlen) < 0 ||
            getsockname(fd, (struct sockaddr *)&source, &len) < 0)
            continue;
        is_routed = true;
        add_if_reachable(ips, (struct sockaddr *)&source);
    }
    freeaddrinfo(found);
    return is_routed;
}

void host_list_source(const struct host *host, struct url_list *ips)
{
    (void)find_sources(host, ips);
}

bool host_is_routed(const struct host *host)
{
    CLEANUP(url_list_fini) struct url_list ips = {0};

    return find_sources(host, &ips);
}

static bool is_among(const char *word, const char *const *words)
{
    while (*words != NULL && strcasecmp(word, *words) != 0)
        words++;
    return *words != NULL;
}

static const char *why_impossible(const char *address)
{
    const char *dot = strrchr(address, '.');
    struct in6_addr ip6;
    struct in_addr ip;

    if (inet_pton(AF_INET, address, &ip) == 1)
        return ntohl(ip.s_addr) >> 24 == 0 || IN_MULTICAST(ntohl(ip.s_addr)) ||
                       ip.s_addr == INADDR_BROADCAST
                   ? "is not the address of one host"
                   : NULL;
    if (inet_pton(AF_INET6, address, &ip6) == 1)
        return IN6_IS_ADDR_MULTICAST(&ip6) ? "is not the address of one host" : NULL;
    if (*address == '.' || strstr(address, "..") != NULL ||
        (dot != NULL && dot[1] != '\0' && dot[1 + strspn(dot + 1, "0123456789")] == '\0'))
        return "is neither an IP address nor a host name";
    return NULL;
}

static bool is_only_local(const char *address)
{
    return strcasecmp(address, "localhost") == 0 || (is_ip(address) && is_loopback(address));
}

char *hosts_find_mistake(const struct hosts *hosts)
{
    static const char *const values[] = {"true", "false", "yes", "no", "on", "off", "null", NULL};
    static const char *const keys[] = {"name", "role", "encrypt", "data-dir", "output", NULL};

    for (size_t i = 0; i < hosts->count; i++) {
        const struct host *host = &hosts->list[i];
        const char *why = why_impossible(host->address);

        if (is_among(host->address, values) ||
            (is_among(host->name, keys) && strpbrk(host->address, ".:") == NULL))
            return xasprintf("\"%s: %s\" is a setting and not a host; check its indentation",
                             host->name, host->address);
        if (why != NULL)
            return xasprintf("%s: %s %s", host->name, host->address, why);
        for (size_t k = 0; k < hosts->count && is_only_local(host->address); k++)
            if (is_ip(hosts->list[k].address) && !is_only_local(hosts->list[k].address))
                return xasprintf("%s: %s is a loopback address, which the host %s cannot reach",
                                 host->name, host->address, hosts->list[k].address);
    }
    return NULL;
}

char *host_url(const char *scheme, const char *address, uint64_t port)
{
    if (strchr(address, ':') != NULL)
        return xasprintf("%s://[%s]:%" PRIu64, scheme, address, port);
    return xasprintf("%s://%s:%" PRIu64, scheme, address, port);
}
