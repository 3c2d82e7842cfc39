/* stored's end of the link to raftd, and the role that raftd announced over it. */
#ifndef CONCLAVE_STORED_LINKS_RAFTD_LINK_H
#define CONCLAVE_STORED_LINKS_RAFTD_LINK_H

#include <stdbool.h>
#include <stdint.h>

#include "lib/proto/entry.h"
#include "lib/util/bytes.h"
#include "stored/kv/kv.h"

struct ipc_link;
struct ipc_link_args;
struct proto_forward_reply;
struct proto_raft_status;
struct stored_raftd;
struct stored_state;

/* Everything here is borrowed and outlives the object. */
struct stored_raftd_args {
    struct stored_state *state;
};

struct stored_raftd *stored_raftd_new(const struct stored_raftd_args *args);
void stored_raftd_free(struct stored_raftd *raftd);

/* stored_ipc.c runs the link and reports its events. */
int stored_raftd_start(struct stored_raftd *raftd, const struct ipc_link_args *args);
void stored_raftd_stop(struct stored_raftd *raftd);
void stored_raftd_set_up(struct stored_raftd *raftd, bool is_up);
void stored_raftd_set_role(struct stored_raftd *raftd, const struct proto_raft_status *role);

struct ipc_link *stored_raftd_link(const struct stored_raftd *raftd);
bool stored_raftd_is_up(const struct stored_raftd *raftd);
/* Proposes an entry for which no client waits. proto_propose_own explains `term`. */
void stored_raftd_propose_own(struct stored_raftd *raftd, uint64_t term, enum proto_kind kind,
                              struct bytes body);
/* Responds to the FORWARDED with this ID. */
void stored_raftd_reply(struct stored_raftd *raftd, uint64_t id,
                        const struct proto_forward_reply *m);
/* Reads and leases both ask for barriers, and tell the answers apart by these ids. */
uint64_t stored_raftd_new_barrier_id(struct stored_raftd *raftd);

/* Whether a ROLE has come over the present connection. */
bool stored_raftd_has_role(const struct stored_raftd *raftd);
/* The newest ROLE, which may stem from an earlier connection. */
const struct proto_raft_status *stored_raftd_role(const struct stored_raftd *raftd);
bool stored_raftd_has_leader(const struct stored_raftd *raftd);
uint64_t stored_raftd_election_ms(const struct stored_raftd *raftd);
/* The ids and the term for the header of a response. */
struct kv_header stored_raftd_header(const struct stored_raftd *raftd);
/* Whether all entries are executed that were committed when the connection began. */
bool stored_raftd_is_caught_up(const struct stored_raftd *raftd);
/* Whether raftd's grant of local reads is in force (stored/README.md, "Reads"). */
bool stored_raftd_needs_no_barrier(const struct stored_raftd *raftd);

#endif
