/* See reports.h. */
#include "raftd/requests/reports.h"

#include <errno.h>
#include "lib/ipc/ipc.h"
#include "lib/proto/report.h"
#include "raftd/links/gateways.h"
#include "raftd/members/table.h"
#include "raftd/peer/peers.h"
#include "raftd/self.h"

/* Far below the limit of the queue, so that reports never make it drop a snapshot's chunk. */
enum { BACKLOG_BYTES_MAX = PEERS_QUEUE_BYTES_MAX / 4 };

static_assert((int)RAFTD_GATEWAYS_MAX <= (int)PROTO_REPORT_PARTS_MAX, "one part per gatewayd");

static bool is_other_member(const struct reports *r, uint64_t id)
{
    const struct raftd_member *m = raftd_members_find(r->members, id);

    return m != NULL && !m->removed && id != r->self->member_id;
}

static enum proto_report_reach send_to_peer(const struct reports *r, uint64_t id,
                                            enum peer_type type, const struct proto_report *m)
{
    struct buf *b;

    if (!peers_is_up(r->peers, id) ||
        peers_backlog(r->peers, id, PEER_LANE_BULK) > BACKLOG_BYTES_MAX)
        return PROTO_REPORT_UNREACHABLE;
    b = peers_begin(r->peers, id, PEER_LANE_BULK, type);
    if (b == NULL)
        return PROTO_REPORT_UNREACHABLE;
    proto_report_encode(b, m);
    peers_end(r->peers);
    return PROTO_REPORT_ASKED;
}

static bool send_to_gateway(const struct reports *r, uint32_t gateway, uint16_t type,
                            const struct proto_report *m)
{
    struct ipc_link *link = gateways_link(r->gateways, gateway);

    if (!ipc_link_writable(link))
        return false;
    proto_report_encode(ipc_link_begin(link, type, m->request_id), m);
    ipc_link_end(link);
    return true;
}

/* m->member is the member that has asked. */
static void respond(const struct reports *r, const struct proto_report *m)
{
    if (m->member != r->self->member_id)
        (void)send_to_peer(r, m->member, PEER_REPORT, m);
    else if (m->gateway < r->self->conf->gateway_count)
        (void)send_to_gateway(r, m->gateway, PROTO_REPORT, m);
}

static void respond_failed(const struct reports *r, struct proto_report m)
{
    m.failed = true;
    m.body = BYTES_EMPTY;
    respond(r, &m);
}

static void ask_gateways(const struct reports *r, struct proto_report query)
{
    uint32_t running[RAFTD_GATEWAYS_MAX];
    uint8_t count = 0;

    for (uint32_t i = 0; i < r->self->conf->gateway_count; i++)
        if (ipc_link_is_up(gateways_link(r->gateways, i)))
            running[count++] = i;
    query.part = 0;
    query.part_count = count != 0 ? count : 1;
    if (count == 0)
        respond_failed(r, query);
    for (; query.part < count; query.part++)
        if (!send_to_gateway(r, running[query.part], PROTO_REPORT_QUERY, &query))
            respond_failed(r, query);
}

int reports_on_gateway_query(const struct reports *r, const struct gateway_call *call,
                             struct bytes body)
{
    CLEANUP(buf_fini) struct buf list = BUF_INIT;
    struct proto_report query;

    if (proto_report_decode(body, PROTO_REPORT_ARGUMENT_BYTES_MAX, &query) != 0)
        return -EBADMSG;
    query.member = r->self->member_id;
    query.gateway = (uint8_t)call->gateway;
    for (size_t i = 0; i < r->members->count; i++) {
        const struct raftd_member *m = &r->members->list[i];
        struct proto_report_member listed = {m->id, PROTO_REPORT_ASKED, bytes_str(m->name)};

        if (m->removed)
            continue;
        if (m->id != r->self->member_id)
            listed.reach = send_to_peer(r, m->id, PEER_REPORT_QUERY, &query);
        proto_report_member_encode(&list, &listed);
    }
    ipc_link_send(gateways_link(r->gateways, call->gateway), PROTO_REPORT_MEMBERS, query.request_id,
                  buf_bytes(&list));
    ask_gateways(r, query);
    return 0;
}

int reports_on_peer_query(const struct reports *r, uint64_t from, struct bytes body)
{
    struct proto_report query;

    if (proto_report_decode(body, PROTO_REPORT_ARGUMENT_BYTES_MAX, &query) != 0)
        return -EBADMSG;
    query.member = from;
    if (is_other_member(r, from))
        ask_gateways(r, query);
    return 0;
}

int reports_on_gateway_report(const struct reports *r, struct bytes body)
{
    struct proto_report m;

    if (proto_report_decode(body, PROTO_REPORT_BYTES_MAX, &m) != 0)
        return -EBADMSG;
    respond(r, &m);
    return 0;
}

int reports_on_peer_report(const struct reports *r, uint64_t from, struct bytes body)
{
    struct proto_report m;

    if (proto_report_decode(body, PROTO_REPORT_BYTES_MAX, &m) != 0)
        return -EBADMSG;
    m.member = from;
    if (is_other_member(r, from) && m.gateway < r->self->conf->gateway_count)
        (void)send_to_gateway(r, m.gateway, PROTO_REPORT, &m);
    return 0;
}
