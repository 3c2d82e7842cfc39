/* IP addresses and CIDR ranges as text, and whether an address lies in a range. */
#ifndef CONCLAVE_UTIL_NETWORK_H
#define CONCLAVE_UTIL_NETWORK_H

#include <stdbool.h>
#include <stdint.h>
#include "lib/util/bytes.h"

/* IPv4 is kept as ::ffff:a.b.c.d. A single address has 128 bits. */
struct network {
    uint8_t address[16];
    unsigned int bits;
};

bool network_parse_address(struct bytes text, struct network *ret); /* "10.0.0.7", "::1" */
bool network_parse(struct bytes text, struct network *ret);         /* also "10.0.0.0/24" */
bool network_contains(const struct network *range, const struct network *address);
bool network_is_loopback(const struct network *address);

#endif
