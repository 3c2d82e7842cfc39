/*
 * A large response of a txn or a deletion in slices, as of the moment of its request, while entries
 * are applied in between. The functions behave like those of struct kv_range.
 */
#ifndef CONCLAVE_STORED_KV_RESPONSE_H
#define CONCLAVE_STORED_KV_RESPONSE_H

#include <stdbool.h>
#include <stdint.h>
#include "lib/util/buf.h"

struct kv_range;
struct kv_response;

void kv_response_free(struct kv_response *r); /* before the kv; NULL is fine */
int kv_response_step(struct kv_response *r, size_t max_bytes, struct buf *message);
uint64_t kv_response_total(const struct kv_response *r);
bool kv_response_waits(const struct kv_response *r); /* to sort, or for the disk */
/* The range that it is reading now, or NULL. */
const struct kv_range *kv_response_range(const struct kv_response *r);
void kv_response_yield(struct kv_response *r);
/* After the last step. A read-only txn with long compares may be refused without a message. */
int kv_response_outcome(const struct kv_response *r);
/* The memory that it holds while it waits. */
size_t kv_response_bytes(const struct kv_response *r);
/* The oldest revision that it reads, and so keeps from compaction. */
int64_t kv_response_revision(const struct kv_response *r);

#endif
