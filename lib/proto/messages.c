/* Encodes and decodes the bodies that several links share. */
#include "lib/proto/messages.h"

#include <errno.h>
#include <string.h>
#include "lib/util/macros.h"
#include "lib/proto/proto_internal.h"

void proto_hello_encode(struct buf *b, const struct proto_hello *m)
{
    wire_put_u32(b, PROTO_VERSION);
    wire_put_u8(b, (uint8_t)m->daemon);
    wire_put_u64(b, m->generation);
    wire_put_u32(b, m->gateway_index);
    wire_put_u64(b, m->cluster_id);
    wire_put_u64(b, m->member_id);
    wire_put_u64(b, m->applied_index);
    wire_put_u64(b, m->applied_term);
    wire_put_u64(b, m->durable_index);
    wire_put_u64(b, m->chain_hash);
    wire_put_u8(b, m->has_served);
    wire_put_bytes(b, m->conf_state);
    wire_put_bytes(b, m->corruption);
}

int proto_hello_decode(struct bytes body, struct proto_hello *ret)
{
    struct wire_reader r = wire_reader(body);
    uint32_t version = wire_get_u32(&r);

    if (!r.bad && version != PROTO_VERSION)
        return -EPROTO;
    ret->daemon = (enum proto_daemon)get_enum(&r, PROTO_DAEMON_RAFTD, PROTO_DAEMON_PROXYD);
    ret->generation = wire_get_u64(&r);
    ret->gateway_index = wire_get_u32(&r);
    ret->cluster_id = wire_get_u64(&r);
    ret->member_id = wire_get_u64(&r);
    ret->applied_index = wire_get_u64(&r);
    ret->applied_term = wire_get_u64(&r);
    ret->durable_index = wire_get_u64(&r);
    ret->chain_hash = wire_get_u64(&r);
    ret->has_served = get_bool(&r);
    ret->conf_state = wire_get_bytes(&r);
    ret->corruption = wire_get_bytes(&r);
    return wire_reader_done(&r);
}

void proto_raft_status_encode(struct buf *b, const struct proto_raft_status *m)
{
    wire_put_u64(b, m->cluster_id);
    wire_put_u64(b, m->member_id);
    wire_put_u64(b, m->leader_id);
    wire_put_u64(b, m->leader_process);
    wire_put_u64(b, m->term);
    wire_put_u64(b, m->commit_index);
    wire_put_u64(b, m->applied_index);
    wire_put_u64(b, m->last_index);
    wire_put_u8(b, (uint8_t)m->state);
    wire_put_u8(b, (uint8_t)m->member_state);
    wire_put_u8(b, m->is_learner);
    wire_put_u8(b, m->is_removed);
    wire_put_u8(b, m->has_others);
    wire_put_u8(b, m->local_reads);
    wire_put_u8(b, m->enables_auth);
    wire_put_u64(b, m->leader_changes);
    wire_put_u64(b, m->proposals_pending);
    wire_put_u64(b, m->proposals_failed);
    wire_put_u64(b, m->read_indexes_failed);
    wire_put_u64(b, m->election_timeout_ms);
    wire_put_u64(b, m->incarnation);
    wire_put_u8(b, m->has_incarnation);
    for (size_t i = 0; i < ARRAY_LEN(m->marks); i++)
        wire_put_u64(b, m->marks[i]);
    wire_put_str(b, m->repair);
}

int proto_raft_status_decode(struct bytes body, struct proto_raft_status *ret)
{
    struct wire_reader r = wire_reader(body);
    struct bytes repair;

    ret->cluster_id = wire_get_u64(&r);
    ret->member_id = wire_get_u64(&r);
    ret->leader_id = wire_get_u64(&r);
    ret->leader_process = wire_get_u64(&r);
    ret->term = wire_get_u64(&r);
    ret->commit_index = wire_get_u64(&r);
    ret->applied_index = wire_get_u64(&r);
    ret->last_index = wire_get_u64(&r);
    ret->state = (enum proto_raft_state)get_enum(&r, PROTO_RAFT_FOLLOWER, PROTO_RAFT_LEADER);
    ret->member_state = (enum member_state)get_enum(&r, MEMBER_STARTING, MEMBER_STATE_COUNT - 1);
    ret->is_learner = get_bool(&r);
    ret->is_removed = get_bool(&r);
    ret->has_others = get_bool(&r);
    ret->local_reads = get_bool(&r);
    ret->enables_auth = get_bool(&r);
    ret->leader_changes = wire_get_u64(&r);
    ret->proposals_pending = wire_get_u64(&r);
    ret->proposals_failed = wire_get_u64(&r);
    ret->read_indexes_failed = wire_get_u64(&r);
    ret->election_timeout_ms = wire_get_u64(&r);
    ret->incarnation = wire_get_u64(&r);
    ret->has_incarnation = get_bool(&r);
    for (size_t i = 0; i < ARRAY_LEN(ret->marks); i++)
        ret->marks[i] = wire_get_u64(&r);
    repair = wire_get_bytes(&r);
    if (repair.len >= sizeof(ret->repair))
        return -EBADMSG;
    memset(ret->repair, 0, sizeof(ret->repair));
    if (repair.len != 0 && memccpy(ret->repair, repair.data, '\0', repair.len) != NULL)
        return -EBADMSG;
    return wire_reader_done(&r);
}

void proto_outcome_encode(struct buf *b, const struct proto_outcome *m)
{
    wire_put_u16(b, m->outcome);
}

int proto_outcome_decode(struct bytes body, struct proto_outcome *ret)
{
    struct wire_reader r = wire_reader(body);

    ret->outcome = wire_get_u16(&r);
    return wire_reader_done(&r);
}

void proto_u64_encode(struct buf *b, const struct proto_u64 *m)
{
    wire_put_u64(b, m->value);
}

int proto_u64_decode(struct bytes body, struct proto_u64 *ret)
{
    struct wire_reader r = wire_reader(body);

    ret->value = wire_get_u64(&r);
    return wire_reader_done(&r);
}
