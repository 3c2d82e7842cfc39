/*
 * Finds the moment at which all hosts switch, while this host's copy is kept current.
 *
 * A prepared host proposes READY to its own etcd each second (lib/etcd/adopt_note.h), which takes
 * the member's peer certificate and no login. A host that sees a recent READY of every member that
 * runs etcd proposes SWITCH, and each host switches when that entry reaches its WAL. Without that entry,
 * a host leaves etcd only if that makes a majority with the members that run Conclave.
 *
 * This only keeps the pause short. Switching at any other moment is as safe (steps.h).
 */
#ifndef CONCLAVE_ADMIN_ADOPT_AGREE_H
#define CONCLAVE_ADMIN_ADOPT_AGREE_H

#include "admin/adopt/steps.h"

struct follower;

enum agreement {
    AGREED,         /* etcd will have no quorum, or `wait` says not to care. */
    AGREED_NOT_YET, /* Only with ADOPT_WAIT_IN_UNIT. *ret_pending has the members that it waits for. */
};

/* Returns an enum agreement, or -1. Keeps a->members current. */
int adopt_agree(struct adoption *a, struct follower *f, enum adopt_wait wait,
                struct adopt_members *ret_pending);

#endif
