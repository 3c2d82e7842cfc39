/*
 * What the hosts of an adoption tell each other through etcd's own log. conclave-admin proposes a
 * note at its member's peer port, and conclave-restore finds it in each member's WAL.
 *
 * A note is the request that lists alarms, which changes nothing in any etcd release. Its member ID
 * is the sender's, and its request ID, which no client can choose, is one of these.
 */
#ifndef CONCLAVE_ETCD_ADOPT_NOTE_H
#define CONCLAVE_ETCD_ADOPT_NOTE_H

#include <stdint.h>

/* etcd's own request IDs have the time in the bytes that are zero here. */
#define ADOPT_NOTE_READY UINT64_C(0x636f000000000001)    /* can switch now; repeated each second */
#define ADOPT_NOTE_WITHDRAW UINT64_C(0x636f000000000002) /* cannot, until its next READY */
#define ADOPT_NOTE_SWITCH UINT64_C(0x636f000000000003)   /* has seen that all can */

#endif
