/*
 * The handlers of the connections to other members. Their `user` is the process.
 */
#ifndef CONCLAVE_RAFTD_PEER_H
#define CONCLAVE_RAFTD_PEER_H

extern const struct peers_ops raftd_peers_ops;

#endif
