/* etcd's rule for the certificates of peers and scrapers: one that has addresses or DNS names must be
 * used from there. */
#ifndef CONCLAVE_TLS_TLS_ADDRESS_H
#define CONCLAVE_TLS_TLS_ADDRESS_H

#include "lib/loop/peer_names.h"

struct tls_stream;

/* 0: it is; -EACCES: it is not; 1: cb will know (answer->matches). */
int tls_check_address(struct loop *loop, const struct tls_stream *s,
                      const struct sockaddr_storage *from, peer_lookup_cb cb, void *user,
                      struct peer_lookup **ret_lookup);

#endif
