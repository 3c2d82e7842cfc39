/* Why a host or the cluster cannot return to etcd with its writes. Nothing here changes anything. */
#ifndef CONCLAVE_ADMIN_ADOPT_RETURN_CHECK_H
#define CONCLAVE_ADMIN_ADOPT_RETURN_CHECK_H

#include <jansson.h>
#include "lib/proto/freeze.h"

struct adoption;

/* Checks etcd's unit, settings and programs. Returns what a restore needs to know of them, as the
 * fields "tool" and "quota" (0: none), or NULL after a failure. */
json_t *return_check_etcd(const struct adoption *a);
/* The part of that which is cheap enough to repeat while the keyspace is frozen. */
int return_check_unit(const struct adoption *a);
/* The part that the way back without the writes needs too. */
int return_check_installed(const struct adoption *a);

/* `members` is the array of a MemberListResponse. It replaces a->members, if all have an etcd. */
int return_check_members(struct adoption *a, const json_t *members);
/* Fails with the explanation. */
int return_refuse(enum freeze_obstacle obstacle);

#endif
