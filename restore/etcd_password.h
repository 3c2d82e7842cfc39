/*
 * Makes empty passwords comparable between migrated members. Hashes are not, since each member of etcd 3.4
 * salts its own. But such a member stores the empty password for any that is set through a member of 3.5.
 */
#ifndef CONCLAVE_RESTORE_ETCD_PASSWORD_H
#define CONCLAVE_RESTORE_ETCD_PASSWORD_H

#include "lib/util/bytes.h"

/* Returns `hash`, or warns and returns AUTH_EMPTY_PASSWORD_HASH if the password is empty. As slow as a login. */
struct bytes etcd_password_import(struct bytes user, struct bytes hash);

#endif
