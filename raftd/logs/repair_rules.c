/*
 * A new log continues the claim of the lost one (known_logs.h): it has the same number, and its
 * batches begin in the next epoch, above all that any member has heard of. Members of any release
 * therefore accept it, and refuse the lost log as an older copy.
 */
#include "raftd/logs/repair_rules.h"

#include <assert.h>
#include <errno.h>
#include <string.h>
#include "lib/util/macros.h"
#include "lib/util/sim_bug.h"
#include "lib/wire/wire.h"
#include "raftd/logs/known_logs.h"

raft_index repair_state_index_min(const struct raft *raft)
{
    struct raft_status status;

    raft_get_status(raft, &status);
    return SIM_BUG(REPAIR_OLD_STATE) ? 1 : MAX(status.applied_index, (raft_index)1);
}

/* A keyspace ahead of the log would make the core drop its log, and with it entries whose
 * acknowledgement is about to leave. */
enum repair_verdict repair_judge_state(const struct raft *raft, raft_index applied_index)
{
    struct raft_status status;

    raft_get_status(raft, &status);
    if (applied_index < repair_state_index_min(raft))
        return REPAIR_STATE_TOO_OLD;
    return applied_index > MIN(status.commit_index, status.stored_index) ? REPAIR_STATE_AHEAD
                                                                         : REPAIR_STATE_FITS;
}

static struct rejoin_fence *fence_of(struct rejoin_fences *fences, raft_id member)
{
    for (size_t i = 0; i < ARRAY_LEN(fences->list); i++)
        if (fences->list[i].member == member)
            return &fences->list[i];
    return &fences->list[fences->next++ % ARRAY_LEN(fences->list)];
}

bool rejoin_request(struct rejoin_fences *fences, struct raft *raft, raft_id member,
                    uint64_t process, struct rejoin_grant *ret)
{
    struct raft_progress progress;
    struct raft_proposed entry;
    struct raft_status status;
    struct rejoin_fence *fence;

    if (!raft_get_progress(raft, member, &progress))
        return false; /* This member does not lead, or the other is none. */
    raft_get_status(raft, &status);
    assert(raft_get_state(raft) == RAFT_LEADER);
    fence = fence_of(fences, member);
    if (fence->member != member || fence->process != process || fence->term != status.term) {
        if (raft_propose(raft, RAFT_ENTRY_NORMAL, BYTES_EMPTY, &entry) != 0)
            return false;
        /* No acknowledgement from before the loss can cover a new entry. */
        assert(entry.index > progress.match_index);
        assert(entry.index > status.commit_index);
        *fence = (struct rejoin_fence){member, process, entry.term, entry.index};
    }
    assert(fence->term == status.term);
    assert(status.applied_index <= status.commit_index);
    if (status.applied_index < fence->index && !SIM_BUG(REJOIN_UNFENCED))
        return false;
    *ret = (struct rejoin_grant){.process = process, .index = status.applied_index};
    return raft_log_term(raft, ret->index, &ret->term) == 0 && ret->term == status.term;
}

void rejoin_grant_encode(struct buf *b, const struct rejoin_grant *grant)
{
    wire_put_u64(b, grant->process);
    wire_put_u64(b, grant->term);
    wire_put_u64(b, grant->index);
    wire_put_bytes(b, grant->members);
}

int rejoin_grant_decode(struct bytes body, struct rejoin_grant *ret)
{
    struct wire_reader r = wire_reader(body);

    ret->process = wire_get_u64(&r);
    ret->term = wire_get_u64(&r);
    ret->index = wire_get_u64(&r);
    ret->members = wire_get_bytes(&r);
    if (ret->term == 0 || ret->index == 0 || ret->members.len > WAL_CONF_BYTES_MAX)
        return -EBADMSG;
    return wire_reader_done(&r);
}

/* Release 0.1.0 notes a log that exists twice with the highest number there is. */
bool rejoin_can_succeed(const struct log_claim *known)
{
    return known->to < UINT64_MAX - 2 * WAL_EPOCH_BATCHES;
}

int rejoin_create_log(struct wal_options options, const struct wal_metadata *owner, raft_id leader,
                      const struct rejoin_grant *grant, const struct log_claim *known,
                      struct wal_error *err)
{
    const struct wal_snapshot marker = {grant->index, grant->term, grant->members};
    const struct wal_hard_state state = {grant->term, leader, grant->index};
    const struct wal_batch first = {.snapshot = &marker, .hard_state = &state};
    struct wal *wal = NULL;
    int e;

    assert(leader != 0); /* The vote of the grant's term is used. */
    if (known->log != 0)
        options.salt = known->log;
    options.batches_before = (known->to / WAL_EPOCH_BATCHES + 1) * WAL_EPOCH_BATCHES;
    if (SIM_BUG(REJOIN_SAME_EPOCH))
        options.batches_before = WAL_EPOCH_BATCHES;
    e = wal_create(&options, owner, &first, &wal, err);
    if (e == 0 && rejoin_can_succeed(known)) {
        assert(wal_info(wal)->last_index == grant->index);
        assert(wal_info(wal)->hard_state.term == grant->term);
        assert(wal_info(wal)->hard_state.vote == leader);
        assert(known->log == 0 || wal_number(wal) == known->log);
        assert(wal_newest_batch(wal) > known->to || SIM_BUG(REJOIN_SAME_EPOCH));
    }
    wal_close(wal);
    return e;
}
