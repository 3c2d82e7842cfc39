/* The keyspace's off-host mark (lib/proto/offsite_mark.h). */
#ifndef CONCLAVE_STORED_KV_OFFSITE_H
#define CONCLAVE_STORED_KV_OFFSITE_H

#include "lib/proto/offsite_mark.h"

struct kv;

uint64_t kv_offsite_mark(const struct kv *kv);
bool kv_offsite_is_expected(const struct kv *kv);
/* The last entry that has stated the present mark since the keyspace was opened, or 0. */
uint64_t kv_offsite_stated_index(const struct kv *kv);
void kv_offsite_apply(struct kv *kv, uint64_t index, uint64_t number);

#endif
