/* Reads lists of hosts and compares them with this machine's interfaces. */
#include "supervisor/hosts.h"

#include <arpa/inet.h>
#include <errno.h>
#include <ifaddrs.h>
#include <inttypes.h>
#include <netdb.h>
#include <stdio.h>
#include <string.h>
#include "lib/util/tcp.h"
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

static bool is_same_address(const char *a, const char *b)
{
    struct in6_addr x, y;

    if (inet_pton(AF_INET6, a, &x) == 1 && inet_pton(AF_INET6, b, &y) == 1)
        return memcmp(&x, &y, sizeof(x)) == 0;
    return strcasecmp(a, b) == 0;
}

static char *fault_of(const struct hosts *hosts, const char *name, const char *address)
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
    if (hosts->count == HOSTS_MAX)
        return xasprintf("a cluster has at most %d hosts", HOSTS_MAX);
    for (size_t i = 0; i < hosts->count; i++) {
        if (strcmp(hosts->list[i].name, name) == 0)
            return xasprintf("the name %s is given twice", name);
        if (is_same_address(hosts->list[i].address, address))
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
        char *fault = fault_of(hosts, name, address);

        if (fault != NULL) {
            *ret_why = fault;
            return -EINVAL;
        }
        snprintf(hosts->list[hosts->count].name, HOST_TEXT_BYTES, "%s", name);
        snprintf(hosts->list[hosts->count++].address, HOST_TEXT_BYTES, "%s", address);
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
        if (!is_ip(address) && (strncmp(ip, "127.", 4) == 0 || strcmp(ip, "::1") == 0))
            place = HOST_IS_LOOPBACK; /* Debian's /etc/hosts has the own name at 127.0.1.1 */
        else if (has_interface(interfaces, ip))
            place = HOST_IS_HERE;
        else
            continue;
        memcpy(ret_ip, ip, sizeof(ip));
    }
    freeifaddrs(interfaces);
    freeaddrinfo(found);
    return place;
}

char *host_url(const char *scheme, const char *address, uint64_t port)
{
    if (strchr(address, ':') != NULL)
        return xasprintf("%s://[%s]:%" PRIu64, scheme, address, port);
    return xasprintf("%s://%s:%" PRIu64, scheme, address, port);
}
