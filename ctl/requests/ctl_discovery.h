/*
 * Endpoints from DNS: SRV records _etcd-client-ssl._tcp and _etcd-client._tcp of a domain.
 */
#ifndef CONCLAVE_CTL_CTL_DISCOVERY_H
#define CONCLAVE_CTL_CTL_DISCOVERY_H

#include <stdbool.h>

/* *ret: "https://a:2379,http://b:2379", secure ones first. service "": none. Without `insecure` the
 * http ones are left out, with a line on stderr each; *ret stays NULL when no other is left.
 * -ENOENT and *ret_error in etcd's words: there are no such records. free() both. Blocks. */
int ctl_discover_endpoints(const char *domain, const char *service, bool insecure, char **ret,
                           char **ret_error);

#endif
