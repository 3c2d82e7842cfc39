/* See tls_address.h. */
#include "lib/tls/tls_address.h"

#include <errno.h>
#include <stdlib.h>
#include <string.h>
#include "lib/tls/tls.h"
#include "lib/util/xmalloc.h"

struct name_list {
    const struct sockaddr_storage *from;
    char *dns[PEER_NAMES_MAX];
    size_t dns_count;
    bool has_address, address_matches;
};

static void on_name(void *user, const char *name, bool is_address)
{
    struct name_list *n = user;
    char from[INET6_ADDRSTRLEN];

    if (is_address) {
        peer_address_format(n->from, from, sizeof(from));
        n->has_address = true;
        n->address_matches = n->address_matches || strcmp(from, name) == 0;
    } else if (n->dns_count < PEER_NAMES_MAX) {
        n->dns[n->dns_count++] = xstrdup(name);
    }
}

int tls_check_address(struct loop *loop, const struct tls_stream *s,
                      const struct sockaddr_storage *from, peer_lookup_cb cb, void *user,
                      struct peer_lookup **ret_lookup)
{
    struct name_list names = {.from = from};
    int r;

    tls_stream_peer_names(s, on_name, &names);
    r = names.address_matches || (!names.has_address && names.dns_count == 0) ? 0 : -EACCES;
    if (r != 0 && names.dns_count > 0) {
        *ret_lookup = peer_lookup_names(loop, names.dns, names.dns_count, from, cb, user);
        r = 1;
    }
    for (size_t i = 0; i < names.dns_count; i++)
        free(names.dns[i]);
    return r;
}
