/*
 * When this member's proposals were appended, made durable and committed, for gatewayd's log of
 * slow requests. It records how the log's indexes move, and works out the times of a proposal only
 * when asked.
 */
#ifndef CONCLAVE_RAFTD_REQUESTS_TIMELINE_H
#define CONCLAVE_RAFTD_REQUESTS_TIMELINE_H

#include <stdint.h>

struct buf;
struct gateway_call;
struct raft;
struct timeline;

struct timeline *timeline_new(void);
void timeline_free(struct timeline *t);

/* The core's indexes may have moved. */
void timeline_note(struct timeline *t, const struct raft *raft, uint64_t now_ns);
/* Remembers a proposal that has ended here, or is being asked about. `taken_ns` is 0 if it was never
 * handed over, and `index` unless it was delivered to stored. */
void timeline_add(struct timeline *t, const struct gateway_call *call, uint64_t taken_ns,
                  uint64_t index);
/* Appends the body of STAGES. `raft` may be NULL. */
void timeline_explain(const struct timeline *t, const struct raft *raft, uint64_t member_id,
                      const struct gateway_call *call, struct buf *out);

#endif
