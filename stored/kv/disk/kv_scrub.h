/*
 * Verifies the digests of the extents that exist when it begins, one extent after the other. A
 * mismatch is reported to the engine as corruption.
 */
#ifndef CONCLAVE_STORED_KV_SCRUB_H
#define CONCLAVE_STORED_KV_SCRUB_H

#include <stdint.h>

struct kv;
struct kv_scrub;

struct kv_scrub *kv_scrub_new(struct kv *kv);
void kv_scrub_free(struct kv_scrub *s); /* before the kv; accepts NULL */
/* Outside of a turn. Returns 1 when an extent of *ret_bytes has been verified, 0 at the end, -EAGAIN
 * until the engine has written or has ended a job, or another negative errno. */
int kv_scrub_step(struct kv_scrub *s, uint64_t *ret_bytes);

#endif
