/*
 * Who may do what by API 2, which has users and roles of its own (stored/v2/v2_auth.h). stamp: as it came
 * with the request; empty: nobody in particular.
 *
 * OUT_OK; OUT_PERMISSION_DENIED; OUT_AUTH_OLD_REVISION: users or roles changed since the stamp was made,
 * ask for another.
 */
#ifndef CONCLAVE_STORED_KV_V2_H
#define CONCLAVE_STORED_KV_V2_H

#include "lib/util/buf.h"
#include "lib/util/bytes.h"
#include "stored/kv/kv.h"
#include "stored/v2/v2_auth.h"

int kv_v2_may(struct kv *kv, struct bytes stamp, const struct v2_access *access);
/* For what was admitted before and goes on: the rights of now, however old the stamp. */
int kv_v2_may_still(struct kv *kv, struct bytes stamp, const struct v2_access *access);
int kv_v2_is_root(struct kv *kv, struct bytes stamp);

/* Vouches for a user. OUT_TIMEOUT_WAIT_APPLIED: there is no key to sign with yet. */
int kv_v2_make_stamp(struct kv *kv, struct bytes user, struct buf *stamp);

#endif
