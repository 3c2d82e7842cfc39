/*
 * Holds back a migration in place while other members still run etcd. A converted member could not
 * serve beside them, and etcd could no longer start on its directory.
 */
#ifndef CONCLAVE_RESTORE_ETCD_PEERS_H
#define CONCLAVE_RESTORE_ETCD_PEERS_H

struct takeover;

/* Returns once no other member of etcd's member list responds as etcd, and the host of one has been
 * reached, which the only voter does not need. Reports what it waits for. */
void etcd_peers_await_stop(const struct takeover *t);

#endif
