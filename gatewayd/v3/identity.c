#include "gatewayd/v3/identity.h"

#include <assert.h>
#include <string.h>
#include "gatewayd/activity/traffic.h"
#include "gatewayd/backend/auth_cache.h"
#include "gatewayd/backend/auth_header.h"
#include "gatewayd/backend/backend.h"
#include "gatewayd/backend/member_change.h"
#include "gatewayd/gatewayd.h"
#include "gatewayd/v3/call.h"
#include "lib/api/request_keys.h"
#include "lib/etcd/kv_check.h"
#include "lib/http/http_server.h"
#include "lib/log/log.h"
#include "lib/loop/loop.h"
#include "lib/proto/gatewayd_stored.h"
#include "lib/proto/outcome.h"
#include "lib/proto/ticket.h"
#include "lib/util/macros.h"
#include "lib/wire/wire.h"

enum {
    QUEUE_BYTES_MAX = 4 << 20, /* messages of one stream that wait for an identity */
    LOGINLESS_LOG_MS = 60 * 1000,
};

/* ---- who ---- */

static const char *common_name_of(const struct grpc_call *call)
{
    const struct server_request *r = call->base.request;

    if (r->protocol != SERVER_GRPC && !server_request_is_admin(r) &&
        !server_conf_has_trust_dir(&call->gw->conf->server))
        return NULL;
    return server_request_connection_user(r);
}

/* Whether a field of a transaction fits the look of a lock's waiter, which learns no value. */
static bool is_part_of_look(const struct pb_field *f)
{
    struct pb_reader op = pb_reader(f->bytes);
    struct pb_field range, more;

    if (f->number == PB_TXN_REQUEST__COMPARE)
        return pb_find_u64(f->bytes, PB_COMPARE__TARGET) == KV_TARGET_CREATE;
    return pb_next(&op, &range) && !pb_next(&op, &more) && range.type == PB_LENGTH &&
           range.number == PB_REQUEST_OP__REQUEST_RANGE &&
           pb_find_u64(range.bytes, PB_RANGE_REQUEST__KEYS_ONLY) != 0 &&
           pb_find_u64(range.bytes, PB_RANGE_REQUEST__SORT_TARGET) == KV_BY_CREATE &&
           pb_find_u64(range.bytes, PB_RANGE_REQUEST__LIMIT) == 1;
}

static bool is_look(struct bytes txn)
{
    struct pb_reader r = pb_reader(txn);
    struct pb_field f;

    while (pb_next(&r, &f))
        if (f.type != PB_LENGTH || !is_part_of_look(&f))
            return false;
    return !r.bad;
}

/* A ticket counts only for what an open stream or a waiting lock does: it changes no key. */
static struct bytes ticket_of(const struct grpc_call *call)
{
    const struct etcd_method *m = call->base.method;
    struct bytes ticket;

    if (m != &etcd_method_watch && m != &etcd_method_observe && m != &etcd_method_txn &&
        m != &etcd_method_lease_keep_alive)
        return BYTES_EMPTY;
    ticket = http_req_header(call->base.request->http, TICKET_FIELD);
    if (ticket.len == 0 || !bytes_eq(ticket_token(ticket), call->base.token) ||
        (m == &etcd_method_watch && !call->auth_is_passive) ||
        (m == &etcd_method_txn && !is_look(call->base.message)))
        return BYTES_EMPTY;
    return ticket;
}

/* False: the caller shows nothing. A token goes before a certificate. */
static bool claim_of(const struct grpc_call *call, struct proto_auth_claim *ret)
{
    struct bytes token = call->base.token;
    const char *name;

    if (token.data != NULL) {
        struct bytes ticket = ticket_of(call);

        *ret = auth_token_claim(call->base.request, token);
        if (call->auth_is_passive)
            ret->type = PROTO_AUTH_CLAIM_PASSIVE_TOKEN;
        if (ticket.len != 0)
            *ret = (struct proto_auth_claim){ret->type == PROTO_AUTH_CLAIM_TOKEN
                                                 ? PROTO_AUTH_CLAIM_TICKET
                                                 : PROTO_AUTH_CLAIM_PASSIVE_TICKET,
                                             ticket};
        return true;
    }
    name = common_name_of(call);
    if (name == NULL)
        return false;
    *ret =
        (struct proto_auth_claim){.type = PROTO_AUTH_CLAIM_COMMON_NAME, .value = bytes_str(name)};
    return true;
}

static bool is_same(const struct auth_stamp *a, const struct auth_stamp *b)
{
    return a != NULL && b != NULL && a->len == b->len && memcmp(a->data, b->data, a->len) == 0;
}

static void free_retired(struct grpc_call *call)
{
    struct auth_stamp *stamp;

    for (size_t at = 0; at < call->retired_stamps.len; at += sizeof(stamp)) {
        memcpy(&stamp, call->retired_stamps.data + at, sizeof(stamp));
        auth_stamp_unref(stamp);
    }
    buf_clear(&call->retired_stamps);
}

static void set_stamp(struct grpc_call *call, struct auth_stamp *stamp)
{
    if (call->stamp == stamp || is_same(call->stamp, stamp)) {
        auth_stamp_unref(stamp);
        return;
    }
    if (backend_call_active(&call->backend) && call->stamp != NULL) {
        buf_append(&call->retired_stamps, &call->stamp, sizeof(call->stamp));
    } else {
        free_retired(call);
        auth_stamp_unref(call->stamp);
    }
    call->stamp = stamp;
    call->backend.identity = stamp != NULL ? bytes_of(stamp->data, stamp->len) : BYTES_EMPTY;
    if (stamp != NULL) /* The user stays when a stream's token expires or its client leaves. */
        server_request_set_user(call->base.request, proto_stamp_user(call->backend.identity));
}

static void on_stamp(struct auth_waiter *w, int outcome, struct auth_stamp *stamp)
{
    struct grpc_call *call = CONTAINER_OF(w, struct grpc_call, auth_waiter);

    set_stamp(call, stamp);
    if (!call->base.ended)
        call->auth_resolved(call, outcome);
}

/* The identity is empty while auth is off or if no token came. */
void grpc_auth_resolve(struct grpc_call *call, void (*done)(struct grpc_call *call, int outcome))
{
    struct gatewayd *gw = call->gw;
    struct proto_auth_claim claim;
    struct auth_stamp *stamp;

    if (LIKELY(backend_auth_is_off(gw->backend)) || !claim_of(call, &claim)) {
        set_stamp(call, NULL);
        done(call, OUT_OK);
        return;
    }
    call->auth_resolved = done;
    call->auth_waiter.done = on_stamp;
    stamp = auth_cache_find(gw->auth_cache, &claim, call->base.request, &call->auth_waiter);
    if (stamp != NULL) {
        set_stamp(call, stamp);
        done(call, OUT_OK);
    }
}

void grpc_auth_recall_user(struct grpc_call *call)
{
    const struct auth_stamp *stamp;
    struct proto_auth_claim claim;

    if (claim_of(call, &claim) && (stamp = auth_cache_peek(call->gw->auth_cache, &claim)) != NULL)
        server_request_set_user(call->base.request,
                                proto_stamp_user(bytes_of(stamp->data, stamp->len)));
}

void grpc_auth_resolve_v2(struct grpc_call *call, void (*done)(struct grpc_call *call, int outcome))
{
    CLEANUP(buf_fini) struct buf basic = BUF_INIT;
    const char *name = common_name_of(call);
    struct proto_auth_claim claim;
    struct auth_stamp *stamp;

    if (auth_read_basic(call->base.token, &basic)) {
        claim = (struct proto_auth_claim){PROTO_AUTH_CLAIM_V2_PASSWORD, buf_bytes(&basic)};
    } else if (name != NULL) {
        claim = (struct proto_auth_claim){PROTO_AUTH_CLAIM_V2_COMMON_NAME, bytes_str(name)};
    } else {
        done(call, OUT_AUTH_FAILED);
        return;
    }
    call->auth_resolved = done;
    call->auth_waiter.done = on_stamp;
    stamp = auth_cache_find(call->gw->auth_cache, &claim, call->base.request, &call->auth_waiter);
    buf_wipe(&basic);
    if (stamp != NULL)
        on_stamp(&call->auth_waiter, OUT_OK, stamp);
}

/* ---- tokens that another member may have revoked (token_gate.h) ---- */

static bool has_simple_token(const struct grpc_call *call)
{
    return call->stamp != NULL && call->stamp->len > 0 && token_is_revocable(call->base.token);
}

static bool note_key(void *user, const struct request_key *key)
{
    *(bool *)user = true;
    return false;
}

/* A new password revokes tokens too, and its response does not wait. It outdates their stamps, but
 * only the check of a key looks at that. */
static bool checks_keys(const struct grpc_call *call)
{
    const struct etcd_method *m = call->base.method;
    bool names_key = false;

    if (m == &etcd_method_txn) {
        request_keys_walk(m, call->base.message,
                          &(struct request_key_visitor){.visit = note_key, .user = &names_key});
        return names_key;
    }
    return m != &etcd_method_compact &&
           (m->service == etcd_method_put.service || m->service == etcd_method_lock.service ||
            m->service == etcd_method_campaign.service);
}

/* A role can be revoked too, so this holds for certificates as well. The host's administrator is
 * exempt, and can thus save and repair a member that has no quorum. */
static bool needs_root_role(const struct grpc_call *call)
{
    const struct etcd_method *m = call->base.method;

    return (m->auth == GRPC_AUTH_ROOT || m == &etcd_method_lease_history) &&
           (call->base.token.data != NULL || !server_request_is_admin(call->base.request));
}

static enum confirmation confirmation_of(const struct grpc_call *call)
{
    struct bytes token = call->base.token;

    if (call->stamp == NULL || call->stamp->len == 0)
        return CONFIRM_NOTHING;
    if (needs_root_role(call))
        return CONFIRM_ALL;
    if (token.len == 0 || memchr(token.data, '.', token.len) == NULL)
        return CONFIRM_NOTHING;
    if (!checks_keys(call))
        return CONFIRM_ALL;
    return token_is_revocable(token) ? CONFIRM_LOGOUTS : CONFIRM_NOTHING; /* A JWT has no logout. */
}

static bool is_confirmed(const struct grpc_call *call)
{
    return call->confirmation == CONFIRM_NOTHING || call->has_read_index ||
           (call->confirmation == CONFIRM_LOGOUTS && token_gate_is_open(call->gw->token_gate));
}

static void on_read_index(struct backend_call *backend, int outcome, struct bytes part,
                          uint64_t total_bytes)
{
    struct grpc_call *call = CONTAINER_OF(backend, struct grpc_call, backend);

    backend_cancel(call->gw->backend, backend);
    if (outcome != OUT_OK) {
        grpc_fail_outcome(call, outcome);
        return;
    }
    token_gate_note_success(call->gw->token_gate, backend);
    call->has_read_index = true;
    if (!call->base.ended)
        grpc_auth_run(call);
}

bool grpc_auth_awaits_read_index(struct grpc_call *call)
{
    if (LIKELY(call->confirmation == CONFIRM_NOTHING))
        return false;
    token_gate_forget(&call->doubt);
    call->has_read_index = is_confirmed(call);
    if (call->has_read_index)
        return false;
    call->backend.done = on_read_index;
    call->backend.deadline_ns = call->base.deadline_ns;
    token_gate_ask(call->gw->token_gate, &call->backend);
    return true;
}

/* Linearizable reads that use grpc_forward_read are held there. Local ones need no quorum. */
static bool needs_current_token(const struct grpc_call *call)
{
    const struct etcd_method *m = call->base.method;

    if (m == &etcd_method_range_stream)
        return pb_find_u64(call->base.message, PB_RANGE_REQUEST__SERIALIZABLE) == 0;
    return m == &etcd_method_lease_ttl || m == &etcd_method_lease_list ||
           m == &etcd_method_leader || m == &etcd_method_observe || needs_root_role(call) ||
           !etcd_request_reads(m, call->base.message);
}

static void on_doubt_revoked(struct token_doubt *d)
{
    struct grpc_call *call = CONTAINER_OF(d, struct grpc_call, doubt);

    if (!call->base.ended)
        grpc_fail_outcome(call, OUT_TIMEOUT_CONN_LOST);
}

/* Watches outlive their token, and must not wait for a read index. So the stream ends if a logout
 * turns out to have come first, and its client opens another. stored announces a logout before the
 * events that follow it. */
static void doubt_admission(struct grpc_call *call)
{
    if (call->base.method == &etcd_method_watch && confirmation_of(call) != CONFIRM_NOTHING) {
        call->doubt.on_revoked = on_doubt_revoked;
        token_gate_doubt(call->gw->token_gate, &call->doubt,
                         proto_stamp_user(call->backend.identity));
    }
}

bool grpc_auth_outlasts_changes(const struct grpc_call *call)
{
    return call->base.token.data == NULL || has_simple_token(call) || ticket_of(call).len != 0;
}

/* After UNAVAILABLE, etcd's Go client logs in and resumes its watches. It gives up a canceled one. */
void grpc_auth_end_anonymous(struct grpc_call *call)
{
    server_call_end(&call->base, GRPC_UNAVAILABLE,
                    "etcdserver: authentication has been enabled; repeat the call as a user");
}

/* ---- the messages of a stream ---- */

static void deliver(struct grpc_call *call, struct bytes message)
{
    activity_on_message(call->gw, call->base.request, message);
    if (!call->base.ended)
        call->handler->on_message(call, message);
}

static void deliver_end(struct grpc_call *call)
{
    if (!call->base.ended && call->handler->on_half_closed != NULL)
        call->handler->on_half_closed(call);
}

static void deliver_queue(struct grpc_call *call)
{
    struct buf queue = call->auth_queue;
    struct wire_reader r = wire_reader(buf_bytes(&queue));

    call->auth_queue = BUF_INIT;
    while (r.pos < r.end)
        deliver(call, wire_get_bytes(&r));
    buf_fini(&queue);
    if (call->auth_half_closed)
        deliver_end(call);
}

static void on_message_resolved(struct grpc_call *call, int outcome)
{
    if (call->auth_is_passive && call->auth_use_waits) {
        call->auth_is_passive = false;
        grpc_auth_resolve(call, on_message_resolved);
        return;
    }
    if (outcome == OUT_OK)
        doubt_admission(call);
    call->auth_outcome = outcome;
    call->auth_waiting = false;
    deliver_queue(call); /* empty when this is still the call of grpc_auth_message */
}

void grpc_auth_message(struct grpc_call *call, struct bytes message)
{
    enum token_need need =
        call->handler->token_need != NULL ? call->handler->token_need(message) : TOKEN_USED;

    if (!call->auth_waiting && need == TOKEN_NOT_NEEDED) {
        deliver(call, message);
        return;
    }
    if (call->auth_waiting) {
        call->auth_use_waits |= need == TOKEN_USED;
    } else {
        call->auth_waiting = true;
        call->auth_is_passive = need == TOKEN_SHOWN;
        call->auth_use_waits = false;
        grpc_auth_resolve(call, on_message_resolved);
        if (!call->auth_waiting) {
            deliver(call, message);
            return;
        }
        if (!call->base.ended && call->handler->on_message_waits != NULL)
            call->handler->on_message_waits(call);
    }
    if (call->auth_queue.len + message.len > QUEUE_BYTES_MAX) {
        server_call_report(&call->base, LIMIT_STREAM_QUEUE, QUEUE_BYTES_MAX);
        grpc_fail_outcome(call, OUT_TOO_MANY_REQUESTS);
        return;
    }
    wire_put_bytes(&call->auth_queue, message);
}

static void on_refreshed(struct grpc_call *call, int outcome)
{
    on_message_resolved(call, outcome);
    if (!call->base.ended)
        call->handler->on_refreshed(call);
}

void grpc_auth_refresh(struct grpc_call *call)
{
    if (call->auth_waiting)
        return;
    call->auth_waiting = true;
    grpc_auth_resolve(call, on_refreshed);
}

void grpc_auth_half_close(struct grpc_call *call)
{
    if (call->auth_waiting)
        call->auth_half_closed = true;
    else
        deliver_end(call);
}

/* ---- before the handler ---- */

static void run_handler(struct grpc_call *call)
{
    call->login_changes = call->gw->login_changes;
    call->handler->run(call);
}

bool grpc_auth_is_outdated(const struct grpc_call *call)
{
    return call->login_changes != call->gw->login_changes && !call->base.ended;
}

static bool is_information(const struct grpc_call *call)
{
    return call->base.method->auth == GRPC_AUTH_INFO || call->base.method->auth == GRPC_AUTH_USER;
}

/* Clients made for etcd up to 3.5 only say that they cannot connect. */
static void log_loginless(struct grpc_call *call)
{
    struct gatewayd *gw = call->gw;
    uint64_t now_ms = loop_now_ms(gw->loop);
    /* A proxy tries Status once on each connection, and does without it. */
    bool is_check = server_request_is_from_proxy(call->base.request) &&
                    http_req_header(call->base.request->http, "x-forwarded-for").data == NULL;

    if (is_check || !log_pace_every(&gw->loginless, LOGINLESS_LOG_MS, now_ms, NULL))
        return;
    log_warn("%s was refused to %s, which sent no token: authentication is enabled. Clients made "
             "for etcd up to 3.5, such as older Patroni, call it before they log in; "
             "auth-open-cluster-info: true allows it",
             call->base.method->name, http_req_peer(call->base.request->http));
}

static void on_need(struct backend_call *backend, int outcome, struct bytes part,
                    uint64_t total_bytes)
{
    struct grpc_call *call = CONTAINER_OF(backend, struct grpc_call, backend);

    if (outcome != OUT_OK) {
        if (grpc_auth_again(call, outcome))
            return;
        if (outcome == OUT_USER_EMPTY && is_information(call))
            log_loginless(call);
        grpc_fail_outcome(call, outcome);
        return;
    }
    call->backend.body = BYTES_EMPTY;
    run_handler(call);
}

static void ask_need(struct grpc_call *call, bool linearizable)
{
    static const uint8_t needs[] = {
        [GRPC_AUTH_STORED] = PROTO_AUTH_NEED_USER,
        [GRPC_AUTH_USER] = PROTO_AUTH_NEED_USER,
        [GRPC_AUTH_INFO] = PROTO_AUTH_NEED_USER,
        [GRPC_AUTH_ROOT] = PROTO_AUTH_NEED_ROOT,
    };

    call->backend.done = on_need;
    call->backend.body = bytes_of(&needs[call->base.method->auth], 1);
    call->backend.deadline_ns = call->base.deadline_ns;
    backend_read(call->gw->backend, &call->backend, PROTO_READ_AUTH_NEED, linearizable);
}

/* Such a write would be refused when it is applied, after every member has synced it, and near the
 * quota it could raise the NOSPACE alarm. A read index tells whether auth is still enabled. */
static bool is_anonymous_write(const struct grpc_call *call)
{
    return call->stamp == NULL && backend_auth_state(call->gw->backend)->enabled &&
           !etcd_request_reads(call->base.method, call->base.message);
}

/* This member has received the entry that enables auth, and the others may have applied it. */
static bool may_need_root_by_now(const struct grpc_call *call)
{
    return backend_status(call->gw->backend)->enables_auth && call->stamp == NULL &&
           needs_root_role(call);
}

static bool changes_members(const struct grpc_call *call)
{
    const struct etcd_method *m = call->base.method;

    return m == &etcd_method_member_add || m == &etcd_method_member_remove ||
           m == &etcd_method_member_update || m == &etcd_method_member_promote;
}

static void on_read_doubt_revoked(struct token_doubt *d)
{
    struct grpc_call *call = CONTAINER_OF(d, struct grpc_call, doubt);

    if (call->base.ended || call->base.streaming || call->state != NULL ||
        !backend_call_active(&call->backend)) {
        on_doubt_revoked(d);
        return;
    }
    backend_cancel(call->gw->backend, &call->backend);
    grpc_auth_run(call);
}

/* A local read waits for no read index, but stored may apply a logout, and later writes, before it
 * serves the read. It announces the logout first, so the token is then checked again. Status and
 * the member list do that by themselves (grpc_auth_is_outdated). */
static void doubt_local_read(struct grpc_call *call)
{
    if (is_confirmed(call) || needs_current_token(call) ||
        call->base.method->auth == GRPC_AUTH_INFO)
        return;
    call->doubt.on_revoked = on_read_doubt_revoked;
    token_gate_doubt(call->gw->token_gate, &call->doubt, proto_stamp_user(call->backend.identity));
}

static void on_resolved(struct grpc_call *call, int outcome)
{
    call->confirmation = confirmation_of(call);
    if (outcome == OUT_OK)
        doubt_local_read(call);
    if (outcome != OUT_OK)
        grpc_fail_outcome(call, outcome);
    else if (call->confirmation != CONFIRM_NOTHING && needs_current_token(call) &&
             grpc_auth_awaits_read_index(call))
        return;
    else if (is_anonymous_write(call) || may_need_root_by_now(call) ||
             (changes_members(call) && member_change_needs_read_index(call->gw->backend)))
        ask_need(call, true);
    else if (call->base.method->auth == GRPC_AUTH_STORED ||
             backend_auth_is_off(call->gw->backend) ||
             (is_information(call) && call->gw->conf->auth_open_cluster_info))
        run_handler(call);
    else
        ask_need(call, false);
}

void grpc_auth_run(struct grpc_call *call)
{
    enum grpc_auth auth = call->base.method->auth;

    if (auth == GRPC_AUTH_OPEN || auth == GRPC_AUTH_STREAM ||
        (auth == GRPC_AUTH_INFO && call->gw->conf->auth_open_cluster_info))
        run_handler(call);
    else
        grpc_auth_resolve(call, on_resolved);
}

bool grpc_auth_is_stale(struct grpc_call *call, int outcome, struct bytes identity)
{
    struct proto_auth_claim claim;
    bool is_stale =
        outcome == OUT_AUTH_OLD_REVISION || (outcome == OUT_USER_EMPTY && identity.len == 0);

    if (!is_stale || call->base.ended || !claim_of(call, &claim) ||
        (call->was_refused && bytes_eq(buf_bytes(&call->refused_identity), identity)))
        return false;
    call->was_refused = true;
    buf_clear(&call->refused_identity);
    buf_append_bytes(&call->refused_identity, identity);
    return true;
}

bool grpc_auth_again(struct grpc_call *call, int outcome)
{
    if (call->base.streaming || call->state != NULL ||
        (call->base.method->auth != GRPC_AUTH_STORED && !is_information(call) &&
         call->base.method->auth != GRPC_AUTH_ROOT) ||
        !grpc_auth_is_stale(call, outcome, call->backend.identity))
        return false;
    grpc_auth_run(call);
    return true;
}

void grpc_auth_end(struct grpc_call *call)
{
    auth_cache_cancel(&call->auth_waiter);
    token_gate_forget(&call->doubt);
    set_stamp(call, NULL);
    free_retired(call);
    buf_fini(&call->retired_stamps);
    buf_fini(&call->auth_queue);
    buf_fini(&call->refused_identity);
}
