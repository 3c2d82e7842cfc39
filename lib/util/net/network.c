/* See network.h. */
#include "lib/util/net/network.h"

#include <arpa/inet.h>
#include <string.h>

enum { BITS = 128, IPV4_AT = 12 };

static const struct network ipv4 = {.address = {[10] = 0xff, 0xff}, .bits = IPV4_AT * 8};

static bool is_ipv6_text(struct bytes text)
{
    return memchr(text.data, ':', text.len) != NULL;
}

bool network_parse_address(struct bytes text, struct network *ret)
{
    char copy[INET6_ADDRSTRLEN];
    struct network n = ipv4;

    if (text.len == 0 || text.len >= sizeof(copy) || memchr(text.data, '\0', text.len) != NULL)
        return false;
    memcpy(copy, text.data, text.len);
    copy[text.len] = '\0';
    if (is_ipv6_text(text) ? inet_pton(AF_INET6, copy, n.address) != 1
                           : inet_pton(AF_INET, copy, n.address + IPV4_AT) != 1)
        return false;
    n.bits = BITS;
    *ret = n;
    return true;
}

bool network_parse(struct bytes text, struct network *ret)
{
    const uint8_t *slash = text.len != 0 ? memchr(text.data, '/', text.len) : NULL;
    size_t at = slash != NULL ? (size_t)(slash - text.data) : text.len;
    unsigned int bits = 0;
    struct network n;

    if (!network_parse_address(bytes_of(text.data, at), &n) || at + 1 == text.len)
        return false;
    for (size_t i = at + 1; i < text.len; i++) {
        if (text.data[i] < '0' || text.data[i] > '9' || bits > BITS)
            return false;
        bits = bits * 10 + (unsigned int)(text.data[i] - '0');
    }
    if (slash != NULL)
        n.bits = is_ipv6_text(text) ? bits : ipv4.bits + bits;
    if (n.bits > BITS)
        return false;
    *ret = n;
    return true;
}

bool network_contains(const struct network *range, const struct network *address)
{
    unsigned int whole = range->bits / 8, rest = range->bits % 8;

    return memcmp(range->address, address->address, whole) == 0 &&
           (rest == 0 || (range->address[whole] ^ address->address[whole]) >> (8 - rest) == 0);
}

bool network_is_loopback(const struct network *address)
{
    static const struct network loopback6 = {.address = {[15] = 1}, .bits = BITS};

    return network_contains(&loopback6, address) ||
           (network_contains(&ipv4, address) && address->address[IPV4_AT] == 127);
}
