/*
 * Admits writes at a given rate, and shares it among the members whose clients send them. Pure.
 *
 * Each member may use a quantum per round, and a round begins when the rate has paid for the last
 * one. So a member whose clients write little never waits, and the others get equal shares.
 */
#ifndef CONCLAVE_RAFTD_REQUESTS_WRITE_LIMIT_H
#define CONCLAVE_RAFTD_REQUESTS_WRITE_LIMIT_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>
#include "raftd/core/raft.h"

/* All zero: there is no limit. */
struct write_limit {
    uint64_t per_s;
    int64_t credit; /* in thousandths of a write */
    uint64_t renewed_ms;
    struct {
        uint64_t member_id, used;
    } shares[RAFT_MEMBERS_MAX];
    size_t share_count;
};

void write_limit_set(struct write_limit *l, uint64_t per_s, uint64_t now_ms); /* 0: none */
/* Begins a round if one is due. The writes that wait are to be offered next, before any new one. */
void write_limit_renew(struct write_limit *l, uint64_t now_ms);
bool write_limit_admit(struct write_limit *l, uint64_t member_id);

#endif
