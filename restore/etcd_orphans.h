/*
 * Finds the leases whose keys a running etcd may not have attached.
 *
 * etcd attaches a key when it is put, and every key at a start, but none at a grant. A key that
 * named the lease before its grant therefore outlives the revocation, unless that etcd has restarted
 * in between. The import is such a start, so here the revocation would delete a key that the other
 * members' databases may still have.
 *
 * The database does not show when a lease was granted. The sign is a grant in the log with no later
 * put of one of the lease's keys.
 */
#ifndef CONCLAVE_RESTORE_ETCD_ORPHANS_H
#define CONCLAVE_RESTORE_ETCD_ORPHANS_H

#include <stdint.h>

struct etcd_log;
struct hmap;
struct kv;

/* `kv` has been imported as of entry `index`. Maps the ID of each such lease to the index of
 * its grant, as a pointer, in `ret_ids`. */
void etcd_orphans_find(const struct etcd_log *log, uint64_t index, struct kv *kv,
                       struct hmap *ret_ids);

#endif
