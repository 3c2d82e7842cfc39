/*
 * Passes each message and each event of a link to the objects that it concerns. A handler decodes
 * and calls, and does no more. A malformed message is counted and dropped; it never ends the
 * process.
 */
#include "stored/stored_ipc.h"

#include <errno.h>
#include <inttypes.h>
#include <stdlib.h>
#include <string.h>

#include "lib/ipc/ipc.h"
#include "lib/log/log.h"
#include "lib/proto/messages.h"
#include "lib/proto/raftd_stored.h"
#include "lib/util/buf.h"
#include "lib/util/macros.h"
#include "lib/util/xmalloc.h"
#include "stored/apply/apply.h"
#include "stored/apply/report.h"
#include "stored/auth/auth_service.h"
#include "stored/auth/token_service.h"
#include "stored/kv/kv.h"
#include "stored/kv/apply/store_members.h"
#include "stored/lease/lease_service.h"
#include "stored/links/gateways.h"
#include "stored/links/raftd_link.h"
#include "stored/serve/reads.h"
#include "stored/state/state.h"
#include "stored/stored.h"
#include "stored/stored_steps.h"
#include "stored/times/times.h"
#include "stored/transfer/transfer.h"
#include "stored/turn/turn.h"
#include "stored/upkeep/space.h"
#include "stored/serve/v2_service.h"
#include "stored/upkeep/offsite_mark.h"
#include "stored/watch/watch_service.h"

/* The context for the callbacks of the link to one gatewayd. */
struct stored_port {
    struct stored *s;
    struct stored_gateway *gw;
    uint64_t hello_generation; /* counts once the link is up */
};

static void malformed(struct stored *s, const char *from, uint16_t type)
{
    if (s->malformed_count++ % 1000 == 0)
        log_warn("dropped a malformed or unknown message of type %u from %s (%" PRIu64 " so far)",
                 (unsigned int)type, from, s->malformed_count);
}

static void fill_hello(struct stored *s, struct buf *body)
{
    CLEANUP(buf_fini) struct buf members = BUF_INIT;
    struct kv_state state;

    kv_get_state(stored_state_kv(s->state), &state);
    store_members_encode(kv_members(stored_state_kv(s->state)), &members);
    proto_hello_encode(
        body, &(struct proto_hello){.daemon = PROTO_DAEMON_STORED,
                                    .generation = s->args.generation,
                                    .cluster_id = stored_state_cluster_id(s->state),
                                    .member_id = stored_state_member_id(s->state),
                                    .applied_index = state.applied_index,
                                    .applied_term = state.applied_term,
                                    .durable_index = kv_durable_index(stored_state_kv(s->state)),
                                    .chain_hash = state.chain_hash,
                                    .has_served = s->service == MEMBER_SERVES_ALL,
                                    .conf_state = buf_bytes(&members)});
}

/* ---- raftd ---- */

static void raftd_fill_hello(void *user, struct buf *body)
{
    struct stored *s = user;

    /* raftd will send all entries above the applied index in this HELLO. */
    stored_apply_reset(s->apply);
    fill_hello(s, body);
}

static int raftd_on_hello(void *user, struct bytes body)
{
    struct stored *s = user;
    struct proto_hello m;
    int r = proto_hello_decode(body, &m);

    if (r == 0 && (m.daemon != PROTO_DAEMON_RAFTD || m.cluster_id == 0 || m.member_id == 0))
        r = -EPROTO;
    if (r < 0) {
        malformed(s, "raftd (hello)", 0);
        return r;
    }
    return stored_state_check_identity(s->state, m.cluster_id, m.member_id);
}

static void raftd_on_up(void *user)
{
    struct stored *s = user;

    stored_raftd_set_up(s->raftd, true);
    stored_report_link_up(s->report);
    stored_turn_request(s->turn);
}

static void raftd_on_down(void *user)
{
    struct stored *s = user;

    log_debug("link to raftd lost");
    stored_raftd_set_up(s->raftd, false);
    stored_apply_reset(s->apply);
    stored_reads_raftd_down(s->reads);
    stored_leases_role(s->leases);
    stored_transfer_down(s->transfer);
}

static int on_committed(struct stored *s, const struct ipc_frame *f)
{
    stored_times_committed(s->times, f->id, f->body);
    stored_apply_committed(s->apply, f->body);
    return 0;
}

static int on_role(struct stored *s, const struct ipc_frame *f)
{
    struct proto_raft_status role;
    int r = proto_raft_status_decode(f->body, &role);

    if (r != 0)
        return r;
    stored_raftd_set_role(s->raftd, &role);
    /* The role holds for every read that is handled from here on, so raftd may rely on it. */
    ipc_link_send(stored_raftd_link(s->raftd), PROTO_ROLE_ACK, f->id, BYTES_EMPTY);
    stored_auth_propose_key(s->auth);
    stored_steps_check_ready(s);
    stored_leases_role(s->leases);
    stored_offsite_mark_on_role(s->offsite_mark);
    stored_turn_request(s->turn);
    return 0;
}

static int on_barrier_index(struct stored *s, const struct ipc_frame *f)
{
    struct proto_barrier_index m;
    int r = proto_barrier_index_decode(f->body, &m);

    if (r == 0 && !stored_leases_barrier_index(s->leases, f->id, &m))
        stored_reads_barrier_index(s->reads, f->id, &m);
    return r;
}

static int on_forwarded(struct stored *s, const struct ipc_frame *f)
{
    struct proto_forwarded m;

    if (proto_forwarded_decode(f->body, &m) != 0)
        return -EBADMSG;
    if (proto_forward_is_of_times(m.body))
        return stored_times_forwarded(s->times, f->id, &m);
    if (proto_forward_is_of_tokens(m.body))
        return token_service_forwarded(stored_auth_tokens(s->auth), f->id, &m);
    return stored_leases_forwarded(s->leases, f->id, f->body);
}

static int on_forward_result(struct stored *s, const struct ipc_frame *f)
{
    if (stored_times_awaits(s->times, f->id))
        return stored_times_forward_result(s->times, f->id, f->body);
    if (token_service_awaits(stored_auth_tokens(s->auth), f->id))
        return token_service_forward_result(stored_auth_tokens(s->auth), f->id, f->body);
    return stored_leases_forward_result(s->leases, f->id, f->body);
}

static int on_snapshot(struct stored *s, const struct ipc_frame *f)
{
    return stored_transfer_frame(s->transfer, f->type, f->id, f->body);
}

static int on_activate(struct stored *s, const struct ipc_frame *f)
{
    stored_steps_activate(s, f->id, f->body);
    return 0;
}

static int on_discard(struct stored *s, const struct ipc_frame *f)
{
    CLEANUP(freep) char *text = xasprintf("%.*s", (int)f->body.len, (const char *)f->body.data);

    stored_turn_corrupt(s->turn, text);
    return 0;
}

static const struct {
    uint16_t type;
    int (*handle)(struct stored *s, const struct ipc_frame *f);
} raftd_table[] = {
    {PROTO_COMMITTED, on_committed},         {PROTO_ROLE, on_role},
    {PROTO_BARRIER_INDEX, on_barrier_index}, {PROTO_SNAP_SEND, on_snapshot},
    {PROTO_SNAP_RECEIVE, on_snapshot},       {PROTO_SNAP_CHUNK, on_snapshot},
    {PROTO_SNAP_ACTIVATE, on_activate},      {PROTO_SNAP_CANCEL, on_snapshot},
    {PROTO_SNAP_ACK, on_snapshot},           {PROTO_DISCARD, on_discard},
    {PROTO_FORWARDED, on_forwarded},         {PROTO_FORWARD_RESULT, on_forward_result},
};

static void raftd_on_frame(void *user, const struct ipc_frame *f)
{
    struct stored *s = user;

    for (size_t i = 0; i < ARRAY_LEN(raftd_table); i++) {
        if (raftd_table[i].type != f->type)
            continue;
        if (raftd_table[i].handle(s, f) != 0)
            malformed(s, "raftd", f->type);
        return;
    }
    malformed(s, "raftd", f->type);
}

static void raftd_on_writable(void *user)
{
    struct stored *s = user;

    stored_turn_request(s->turn);
}

static const struct ipc_link_ops raftd_ops = {
    .fill_hello = raftd_fill_hello,
    .on_hello = raftd_on_hello,
    .on_up = raftd_on_up,
    .on_down = raftd_on_down,
    .on_frame = raftd_on_frame,
    .on_writable = raftd_on_writable,
};

/* ---- gatewayd ---- */

static void gateway_fill_hello(void *user, struct buf *body)
{
    struct stored_port *port = user;

    fill_hello(port->s, body);
}

static int gateway_on_hello(void *user, struct bytes body)
{
    struct stored_port *port = user;
    struct proto_hello m;
    int r = proto_hello_decode(body, &m);

    if (r == 0 && (m.daemon != PROTO_DAEMON_GATEWAYD || m.gateway_index != port->gw->index ||
                   m.generation == 0))
        r = -EPROTO;
    if (r < 0) {
        malformed(port->s, "gatewayd (hello)", 0);
        return r;
    }
    port->hello_generation = m.generation;
    return 0;
}

static void tell_service(struct stored *s, struct stored_gateway *gw)
{
    struct buf *body = ipc_link_begin(gw->link, PROTO_SERVICE, 0);

    if (body == NULL)
        return; /* The gatewayd is told when it connects. */
    proto_u64_encode(body, &(struct proto_u64){.value = s->service});
    ipc_link_end(gw->link);
}

static void gateway_on_up(void *user)
{
    struct stored_port *port = user;

    port->gw->generation = port->hello_generation;
    stored_space_gateway_up(port->s->space);
    stored_auth_gateway_up(port->s->auth, port->gw);
    tell_service(port->s, port->gw);
}

static void gateway_on_down(void *user)
{
    struct stored_port *port = user;

    port->gw->generation = 0;
    stored_reads_gateway_down(port->s->reads, port->gw);
    stored_auth_gateway_down(port->s->auth, port->gw);
    stored_leases_gateway_down(port->s->leases, port->gw);
    stored_watch_gateway_down(port->s->watch, port->gw);
    stored_v2_gateway_down(port->s->v2, port->gw);
}

static void gateway_on_frame(void *user, const struct ipc_frame *f)
{
    struct stored_port *port = user;
    struct proto_u64 bytes;

    switch (f->type) {
    case PROTO_READ:
        stored_reads_request(port->s->reads, port->gw, f->id, f->body);
        return;
    case PROTO_CANCEL:
        stored_reads_cancel(port->s->reads, port->gw, f->id);
        stored_auth_cancel(port->s->auth, port->gw, f->id);
        return;
    case PROTO_STAGES_GET:
        stored_reads_explain(port->s->reads, port->gw, f->id);
        return;
    case PROTO_READ_ACK:
        if (proto_u64_decode(f->body, &bytes) != 0)
            break;
        stored_reads_ack(port->s->reads, port->gw, f->id, bytes.value);
        return;
    case PROTO_WATCH_CREATE:
    case PROTO_WATCH_CANCEL:
    case PROTO_WATCH_CLOSE:
    case PROTO_WATCH_ACK:
    case PROTO_WATCH_PROGRESS:
        if (stored_watch_frame(port->s->watch, port->gw, f->type, f->id, f->body) != 0)
            break;
        return;
    case PROTO_V2_WAIT:
    case PROTO_V2_UNWAIT:
        if (stored_v2_frame(port->s->v2, port->gw, f->type, f->id, f->body) != 0)
            break;
        return;
    default:
        break;
    }
    malformed(port->s, "gatewayd", f->type);
}

static void gateway_on_writable(void *user)
{
    struct stored_port *port = user;

    stored_turn_request(port->s->turn);
}

static const struct ipc_link_ops gateway_ops = {
    .fill_hello = gateway_fill_hello,
    .on_hello = gateway_on_hello,
    .on_up = gateway_on_up,
    .on_down = gateway_on_down,
    .on_frame = gateway_on_frame,
    .on_writable = gateway_on_writable,
};

/* ---- life ---- */

static int listen_for_gateway(struct stored *s, struct stored_gateway *gw)
{
    CLEANUP(freep) char *name = xasprintf("link stored-gatewayd %" PRIu32, gw->index);
    CLEANUP(freep) char *url = xasprintf("ipc://%s/stored.gw%" PRIu32, s->run_dir, gw->index);
    struct stored_port *port = &s->ports[gw->index];
    int r;

    *port = (struct stored_port){.s = s, .gw = gw};
    r = ipc_link_start(&(struct ipc_link_args){.loop = s->args.loop,
                                               .name = name,
                                               .url = url,
                                               .listen = true,
                                               .credit_bytes = IPC_CREDIT_BYTES_SHARED,
                                               .ops = &gateway_ops,
                                               .user = port},
                       &gw->link);
    if (r < 0)
        log_error("cannot listen on %s: %s", url, strerror(-r));
    return r;
}

static int dial_raftd(struct stored *s)
{
    CLEANUP(freep) char *url = xasprintf("ipc://%s/raftd.stored", s->run_dir);
    int r = stored_raftd_start(s->raftd, &(struct ipc_link_args){.loop = s->args.loop,
                                                                 .name = "link raftd-stored",
                                                                 .url = url,
                                                                 .listen = false,
                                                                 .ops = &raftd_ops,
                                                                 .user = s});

    if (r < 0)
        log_error("cannot dial %s: %s", url, strerror(-r));
    return r;
}

static int listen_for_gateways(struct stored *s)
{
    int r = 0;

    s->ports = xcalloc(s->gateways->count, sizeof(*s->ports));
    for (uint64_t i = 0; r == 0 && i < s->gateways->count; i++)
        r = listen_for_gateway(s, &s->gateways->items[i]);
    return r;
}

int stored_ipc_start(struct stored *s)
{
    int r = 0;

    if (!s->args.holds_gateways) {
        s->service = MEMBER_SERVES_ALL;
        r = listen_for_gateways(s);
    }
    return r < 0 ? r : dial_raftd(s);
}

/* The keyspace only moves forward, so a process that has served everything may go on doing so. */
void stored_ipc_admit_gateways(struct stored *s)
{
    enum member_service service = member_rules(stored_raftd_role(s->raftd)->member_state)->service;

    if (s->service == MEMBER_SERVES_ALL || s->service == service || !s->ready ||
        stored_turn_is_stopping(s->turn) || !stored_raftd_is_caught_up(s->raftd))
        return;
    s->service = service;
    if (s->ports == NULL && listen_for_gateways(s) < 0) {
        stored_turn_fatal(s->turn, "cannot listen for gatewayd");
        return;
    }
    for (uint64_t i = 0; i < s->gateways->count; i++)
        tell_service(s, &s->gateways->items[i]);
}

void stored_ipc_stop(struct stored *s)
{
    stored_raftd_stop(s->raftd);
    stored_gateways_stop(s->gateways);
    free(TAKE(s->ports));
}
