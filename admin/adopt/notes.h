/* This host's notes in etcd's log (lib/etcd/adopt_note.h). No function here reports a failure. */
#ifndef CONCLAVE_ADMIN_ADOPT_NOTES_H
#define CONCLAVE_ADMIN_ADOPT_NOTES_H

#include <stdint.h>
#include "lib/datadir/member_files.h"

struct adoption;

/* Hands a proposal to this host's etcd, as a follower does to its leader. Returns NULL, or why etcd
 * has not taken it (free()). */
char *adopt_note_send(struct adoption *a, uint64_t note, const char *peer_url, struct db_id id);
/* Takes back this host's READY, which the others would count for some more seconds. It needs neither
 * the follower nor space on a disk, and does nothing if that has been done. */
void adopt_withdraw(struct adoption *a);

#endif
