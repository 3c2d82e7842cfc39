/*
 * The parts that the link to stored and the links to the gatewayds have in common.
 */
#ifndef CONCLAVE_RAFTD_LINKS_LINK_H
#define CONCLAVE_RAFTD_LINKS_LINK_H

struct buf;
struct ipc_link;
struct ipc_link_args;
struct raftd_self;

enum { LINK_DRAIN_MS = 200 }; /* how long queued frames may take to leave at the end */

/* Listens at `socket` in the run directory, or ends the process. `args` has name, ops and user. */
struct ipc_link *link_listen(const struct raftd_self *self, const char *socket,
                             const struct ipc_link_args *args);
void link_fill_hello(const struct raftd_self *self, struct buf *body);

#endif
