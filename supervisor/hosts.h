/* The lists of hosts in a `cluster:` block, and which of their hosts is this machine. */
#ifndef CONCLAVE_SUPERVISOR_HOSTS_H
#define CONCLAVE_SUPERVISOR_HOSTS_H

#include <netinet/in.h>
#include <stddef.h>
#include <stdint.h>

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

enum host_place {
    HOST_IS_ELSEWHERE,
    HOST_IS_HERE,     /* an interface has its address */
    HOST_IS_LOOPBACK, /* its name leads to this machine, but not to an address that others reach */
    HOST_IS_UNKNOWN,  /* its name does not resolve */
};
/* May ask a name server. ret_ip is written for HOST_IS_HERE and HOST_IS_LOOPBACK. */
enum host_place host_locate(const struct host *host, char ret_ip[INET6_ADDRSTRLEN]);

char *host_url(const char *scheme, const char *address, uint64_t port); /* free() */

#endif
