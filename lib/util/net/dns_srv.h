/* SRV records (RFC 2782), asked of the C library's resolver. Who includes this links -lresolv. */
#ifndef CONCLAVE_UTIL_DNS_SRV_H
#define CONCLAVE_UTIL_DNS_SRV_H

#include <stddef.h>
#include <stdint.h>

struct dns_srv {
    char *host; /* as the record has it: etcd's records end with a dot */
    uint16_t port;
    uint16_t priority; /* the lowest first */
    uint16_t weight;   /* among those of one priority */
};
struct dns_srv_list {
    struct dns_srv *items;
    size_t count;
};
/* Blocks, and uses the search domains of resolv.conf. Returns 0, -ENOENT if there are no records, or
 * -EAGAIN if no name server could tell. *ret_error (free()) is in the words of etcd's tools. */
int dns_srv_lookup(const char *name, struct dns_srv_list *ret, char **ret_error);
/* The same without search domains. Only this one reports every temporary failure, because a search
 * remembers one result for all the names that it has tried. */
int dns_srv_lookup_exact(const char *name, struct dns_srv_list *ret, char **ret_error);
/* Returns the domains in which a search looks for the services of `domain`, in the resolver's order
 * and separated by spaces (free()). */
char *dns_srv_expand(const char *domain);
void dns_srv_list_fini(struct dns_srv_list *list);

#endif
