/* The lists of hosts in a `cluster:` block, and which of their hosts is this machine. */
#ifndef CONCLAVE_UTIL_HOSTS_H
#define CONCLAVE_UTIL_HOSTS_H

#include <netinet/in.h>
#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

struct url_list;

enum { HOSTS_MAX = 64, HOST_TEXT_BYTES = 256 };

struct host {
    char name[HOST_TEXT_BYTES];
    char address[HOST_TEXT_BYTES]; /* an IP address without brackets, or a host name */
};

struct hosts {
    struct host list[HOSTS_MAX];
    size_t count;
};

/* Appends the hosts of "n1=10.0.0.1,n2=db2.example.org". No name or address may come twice.
 * Returns 0, or -EINVAL with *ret_why (free()). */
int hosts_add(struct hosts *hosts, const char *text, char **ret_why);
/* Checks and stores one host. Returns as hosts_add does. */
int host_set(struct host *host, const char *name, const char *address, char **ret_why);
bool host_same_address(const char *a, const char *b); /* as written; resolves nothing */

enum host_place {
    HOST_IS_ELSEWHERE,
    HOST_IS_HERE,     /* an interface has its address */
    HOST_IS_LOOPBACK, /* its name leads to this machine, but not to an address that others reach */
    HOST_IS_UNKNOWN,  /* its name does not resolve */
};
/* May ask a name server. ret_ip is written unless the result is HOST_IS_UNKNOWN. */
enum host_place host_locate(const struct host *host, char ret_ip[INET6_ADDRSTRLEN]);
/* Binds a socket to this IP address, and closes it. Returns 0 or a negative errno. */
int host_try_bind(const char *ip);
/* False: no socket can be bound to this IP address now. */
bool host_can_bind(const char *ip);
/* Appends this machine's addresses other than loopback and link-local ones. */
void host_list_own(struct url_list *ret_ips);
/* Appends, unless it is there, the address from which this machine reaches `host`. Sends nothing. */
void host_list_source(const struct host *host, struct url_list *ips);
bool host_is_routed(const struct host *host); /* this machine has a route to it; sends nothing */
/* Names an entry that is well-formed but cannot be meant (free()), or returns NULL. */
char *hosts_find_mistake(const struct hosts *hosts);

char *host_url(const char *scheme, const char *address, uint64_t port); /* free() */

#endif
