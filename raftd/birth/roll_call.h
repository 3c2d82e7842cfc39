/*
 * Decides when a member may bootstrap whose list comes from a cluster block, or has led it to a
 * running cluster before.
 *
 * Such a list is often edited after the bootstrap, and then describes a second cluster to a new
 * host. So the member waits while a listed host is there but does not confirm the same new cluster.
 * A host that is down is indistinguishable from one that is not installed yet. It delays the
 * bootstrap only briefly, unless this host has met another cluster before.
 */
#ifndef CONCLAVE_RAFTD_BIRTH_ROLL_CALL_H
#define CONCLAVE_RAFTD_BIRTH_ROLL_CALL_H

#include <stdbool.h>

struct boot_cluster;
struct peers;
struct raftd_self;
struct roll_call;

/* All arguments are borrowed. The members of `first` are dialed by their IDs, and one that has
 * responded is no longer among the peers. */
struct roll_call *roll_call_new(const struct raftd_self *self, const struct peers *peers,
                                const struct boot_cluster *first, const char *member_dir);
void roll_call_free(struct roll_call *rc);
/* To be called several times per second. Reports what it waits for. */
bool roll_call_is_over(struct roll_call *rc);

/* A listed host is a member of a running cluster. This is remembered until the member has a log. */
void roll_call_note_cluster(const char *member_dir);
bool roll_call_has_met_cluster(const char *member_dir);
void roll_call_forget(const char *member_dir);

#endif
