/* Why a host or the cluster cannot return to etcd with its writes. Nothing here changes anything. */
#ifndef CONCLAVE_ADMIN_ADOPT_RETURN_CHECK_H
#define CONCLAVE_ADMIN_ADOPT_RETURN_CHECK_H

#include "admin/json/etcd_messages.h"
#include "lib/proto/freeze.h"

struct adoption;
struct return_record;

/* Checks etcd's unit, settings and programs. If they pass, *ret becomes a new record with
 * the restore tool and the quota. */
int return_check_etcd(const struct adoption *a, struct return_record *ret);
/* The part of that which is cheap enough to repeat while the keyspace is frozen. */
int return_check_unit(const struct adoption *a);
/* The part that the way back without the writes needs too. */
int return_check_installed(const struct adoption *a);

/* The current members replace a->members, if each of them has an etcd to return to. */
int return_check_members(struct adoption *a, struct etcd_members members);
/* Fails with the explanation. */
int return_refuse(enum freeze_obstacle obstacle);

#endif
