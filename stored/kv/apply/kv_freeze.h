/*
 * Freezes the keyspace, so that every host can give etcd the same last state. lib/proto/freeze.h has
 * the requests.
 *
 *     open --all hosts are ready--> frozen --all have exported the same--> final
 *       ^---------------------------'  a host withdraws or cancels; an alarm; a membership change
 *
 * While the state is frozen, no entry changes what a snapshot holds, and no lease expires. No etcd
 * runs yet, so reads, watches, logins and keep-alives are still correct and continue. A host starts
 * etcd only when the state is final, and from then on the member refuses reads and keep-alives too.
 */
#ifndef CONCLAVE_STORED_KV_FREEZE_H
#define CONCLAVE_STORED_KV_FREEZE_H

#include <stdbool.h>
#include <stdint.h>
#include "lib/proto/entry.h"
#include "lib/proto/gatewayd_stored.h"
#include "stored/kv/apply/store_alarms.h"

struct kv;

/* The index at which the state froze, or 0 if it is open. */
uint64_t kv_freeze_index(const struct kv *kv);

/* Both return OUT_OK, or the refusal. */
int kv_freeze_admit_entry(const struct kv *kv, enum proto_kind kind);
int kv_freeze_admit_read(const struct kv *kv, enum proto_read_kind kind);

/* Applies an ALARM entry whose type is a freeze_row. */
void kv_freeze_apply(struct kv *kv, uint64_t index, uint64_t sender, bool is_activation,
                     struct store_alarm request);
/* Ends an agreement that is not final, because what the hosts have checked no longer holds. */
void kv_freeze_cancel(struct kv *kv);

/* Whether this AlarmRequest is for the rows. */
bool kv_freeze_is_asked(struct bytes alarm_request);
/* Appends them as AlarmResponse.alarms. */
void kv_freeze_put_rows(const struct kv *kv, struct buf *message);

#endif
