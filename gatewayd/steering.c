/* See steering.h. */
#include "gatewayd/steering.h"

#include <assert.h>
#include <stdlib.h>
#include <string.h>
#include "gatewayd/availability.h"
#include "gatewayd/gatewayd.h"
#include "gatewayd/refused_calls.h"
#include "gatewayd/targets.h"
#include "gatewayd/v3/call.h"
#include "lib/grpc/grpc_timeout.h"
#include "lib/http/http_server.h"
#include "lib/http/http_steer.h"
#include "lib/loop/loop.h"
#include "lib/proto/outcome.h"
#include "lib/util/hash/crc32c.h"
#include "lib/util/xmalloc.h"

enum {
    /* A client sends all its waiting calls at once, and the repeated one need not be the first. */
    TRIAL_MS = 50,
    SHARED_ATTEMPTS = 3,            /* to get a client of a shared name to another member */
    REFUSAL_MS = 100,               /* for the first of them */
    DETOUR_MS = HTTP_HOLD_MS + 200, /* what another member takes to send that client away */
    SLOW_CLIENT_MS = 200,
    ASSUMED_MEMBERS = 5,     /* until raftd has reported them */
    CLOSES_MS = 10000,       /* gRPC connects five times within that time. */
    PATIENT_HOLD_MS = 15000, /* gRPC gives up a connection after 20 s. */
    /* Some libraries connect only for their next stream, and Go's client visits another broken
     * member twice before that one refuses too. */
    KEEP_ALIVE_REFUSAL_MS = REFUSAL_MS + 2 * DETOUR_MS,
    HTTP_REFUSAL_INTERVAL_MS = 2000,
    READER_MS = 60000, /* for how long one read counts */
    PAUSE_MS = 15000,
    ATTEMPTS_PER_STEP =
        10, /* Holds grow, so that Go's 100 attempts last for a quarter of an hour. */
    PARKED_BYTES_MAX = 64 << 20, /* uncompressed, which lib/http does not see */
};

/* etcd client/v3/retry.go, isSafeRetryMutableRPC; the same from 3.4 to 3.7 */
static const char go_repeats_text[] = "there is no connection available";

/* Of refusals, after they have failed to move a client. */
struct pause {
    uint64_t start_ms;
    unsigned int count; /* since the member last knew of a quorum */
};

struct steering {
    struct gatewayd *gw;
    void (*resume)(void *gw, struct server_call *call);
    struct targets *targets;
    struct refused_calls refused;
    struct list parked;
    size_t parked_bytes;
    struct loop_timer *timer; /* resumes them */
    enum member_state state;  /* at the last change */
    uint64_t http_refusal_ms;
    uint64_t data_readers_until_ms;
    /* A JSON or v2 client is also back if it merely connects for each request. That says nothing
     * about the other members, so it stops no refusal for Go's client. */
    struct pause pause, http_pause;
};

static enum member_state state_of(const struct steering *s)
{
    return backend_status(s->gw->backend)->member_state;
}

/* Then it declines only what its audit log refuses, and that refusal is final. */
static bool is_in_service(const struct steering *s)
{
    return member_rules(state_of(s))->takes_connections;
}

/* ---- the client ---- */

static bool has_agent(const struct server_request *r, const char *name)
{
    struct bytes agent = http_req_header(r->http, "user-agent");

    return agent.len != 0 && memmem(agent.data, agent.len, name, strlen(name)) != NULL;
}

static bool is_etcd_go_client(const struct server_request *r)
{
    return http_req_header(r->http, "client-api-version").len != 0 && has_agent(r, "grpc-go/");
}

/* grpc-go always waits for them, but its first call can overtake the acknowledgment. */
static bool awaits_settings(const struct server_request *r)
{
    return http_req_awaited_settings(r->http) || has_agent(r, "grpc-go/");
}

static enum target target_of(const struct steering *s, const struct server_request *r)
{
    return targets_classify(s->targets, r->http);
}

static bool reaches_others_by_reconnecting(const struct steering *s, const struct server_request *r)
{
    return !server_request_is_from_proxy(r) && !server_request_is_admin(r) &&
           target_of(s, r) != TARGET_MEMBER;
}

static struct call_sighting sighting_of(const struct steering *s, const struct server_request *r,
                                        struct bytes message)
{
    struct bytes timeout = http_req_header(r->http, "grpc-timeout");
    struct bytes authority = http_req_authority(r->http);
    uint32_t seed = (uint32_t)r->method->index;
    struct call_sighting sighting = {.now_ms = loop_now_ms(s->gw->loop)};
    CLEANUP(freep) char *error = NULL;
    uint64_t timeout_ns;

    if (authority.len != 0)
        seed = crc32c(seed, authority.data, authority.len);
    sighting.key = (uint64_t)crc32c(seed, r->client.data, r->client.len) << 32;
    if (message.len != 0)
        sighting.key |= crc32c(0, message.data, message.len);
    if (timeout.len != 0 &&
        (error = grpc_timeout_decode(timeout, GRPC_TIMEOUT_DIGITS_MAX, &timeout_ns)) == NULL)
        sighting.deadline_ms = http_req_start_ms(r->http) + loop_ms_from_ns(timeout_ns);
    return sighting;
}

/* With one endpoint, conclavectl waits for no SETTINGS. It repeats a refused call any number of times,
 * at the next address of that endpoint. The archiver has the same library. */
static bool is_ctl_with_one_endpoint(const struct server_request *r)
{
    return !http_req_awaited_settings(r->http) &&
           (has_agent(r, "conclavectl") || has_agent(r, "conclave-archive"));
}

static bool is_ctl_by_shared_name(const struct steering *s, const struct server_request *r)
{
    return is_ctl_with_one_endpoint(r) && target_of(s, r) != TARGET_MEMBER;
}

static bool should_leave(const struct steering *s, const struct server_request *r,
                         const struct bytes *message)
{
    return UNLIKELY(availability_declines(s->gw->availability, r, message)) &&
           r->protocol == SERVER_GRPC && http_req_can_turn_away(r->http) &&
           (awaits_settings(r) || is_ctl_by_shared_name(s, r));
}

/* ---- pauses of refusals ---- */

static bool may_be_without_quorum(const struct steering *s)
{
    enum member_state state = state_of(s);

    return state == MEMBER_NO_QUORUM || state == MEMBER_CUT_OFF || state == MEMBER_FAILED;
}

/* Metrics and status do not count, since nearly every member is asked for them. */
static bool is_served_read(const struct server_request *r)
{
    if (r->method != NULL)
        return r->code == GRPC_OK &&
               (r->method == &etcd_method_range || r->method == &etcd_method_txn ||
                r->method == &etcd_method_range_stream || r->method == &etcd_method_member_list);
    if (r->protocol == SERVER_V2)
        return http_req_status(r->http) == 200 || http_req_status(r->http) == 404;
    return http_req_status(r->http) == 200 && r->route != NULL &&
           (strcmp(r->route, "/livez") == 0 || strcmp(r->route, "/health") == 0);
}

static bool has_readers(const struct steering *s, const struct server_request *r)
{
    return may_be_without_quorum(s) && http_req_port_is_needed(r->http);
}

static bool is_probe(const struct server_request *r)
{
    return r->method == NULL && strcmp(r->route, "/v2/keys") != 0;
}

/* A probe bears an occasional refusal, so it must not keep the clients of a name at this member. */
static bool has_data_readers(const struct steering *s, const struct server_request *r)
{
    return has_readers(s, r) && loop_now_ms(s->gw->loop) < s->data_readers_until_ms;
}

static bool is_paused(const struct steering *s, const struct pause *p,
                      const struct server_request *r)
{
    static const unsigned int factors[] = {1, 4, 16};
    uint64_t pause_ms = PAUSE_MS;

    if (p->count == 0)
        return false;
    if (has_data_readers(s, r))
        pause_ms *= factors[MIN((size_t)p->count, ARRAY_LEN(factors)) - 1];
    return loop_now_ms(s->gw->loop) < p->start_ms + pause_ms;
}

static void start_pause(struct steering *s, struct pause *p, const struct server_request *r)
{
    if (may_be_without_quorum(s) && !is_paused(s, p, r))
        *p = (struct pause){loop_now_ms(s->gw->loop), p->count + 1};
}

/* Records what it grants. A repeated JSON or v2 request cannot be recognized, so its host stands
 * for it, unless that has been away for long. */
static bool grants_http_refusal(struct steering *s, const struct server_request *r)
{
    struct call_sighting host = {.key = crc32c(0, r->client.data, r->client.len),
                                 .now_ms = loop_now_ms(s->gw->loop),
                                 .deadline_ms = CALL_IS_PATIENT};
    struct call_refusals earlier = refused_calls_refusals(&s->refused, &host);

    if (is_paused(s, &s->pause, r))
        return false;
    if (!has_data_readers(s, r))
        return true;
    if (earlier.count != 0 && earlier.away_ms < PAUSE_MS)
        start_pause(s, &s->http_pause, r);
    if (!is_paused(s, &s->http_pause, r))
        host.refusal_ms = HTTP_REFUSAL_MS;
    refused_calls_add(&s->refused, &host);
    return host.refusal_ms != 0;
}

/* ---- etcd's Go client ---- */

static unsigned int members_behind_name(const struct steering *s)
{
    size_t count = targets_member_count(s->targets);

    return count == 0 ? ASSUMED_MEMBERS : (unsigned int)MAX(count, (size_t)SHARED_ATTEMPTS);
}

/* Go's dialer starts at the first address each time, so it reaches a member only while all before that
 * one refuse. A call that is back after a refusal was sent away by a later member too. So each refusal
 * outlasts one more such detour, up to all members but this one and a healthy one. */
static uint64_t refusal_ms_for(const struct steering *s, unsigned int count)
{
    uint64_t detours_max = members_behind_name(s) - 2;

    assert(count != 0);
    return REFUSAL_MS +
           MIN((uint64_t)(count - 1) * DETOUR_MS, detours_max * DETOUR_MS + SLOW_CLIENT_MS);
}

static bool has_tried_all(const struct steering *s, enum target target,
                          const struct call_sighting *sighting, unsigned int count)
{
    if (count <= (target == TARGET_MEMBER ? 0 : SHARED_ATTEMPTS))
        return false;
    /* If no time is left for the detours, this member's error says more than a timeout. */
    return target != TARGET_SHARED_NAME || count > members_behind_name(s) ||
           (sighting->deadline_ms != 0 &&
            sighting->deadline_ms < sighting->now_ms + refusal_ms_for(s, count));
}

/* What readers bear for one call: enough to pass as many members as a quorum can spare. One that
 * still votes may send clients away too, so each pause but the first is followed by one more. */
static unsigned int refusals_max(const struct steering *s)
{
    return (members_behind_name(s) - 1) / 2 + (s->pause.count >= 2);
}

/* Another member would have held its connection too. */
static bool has_missed_refusal(struct call_refusals earlier)
{
    return earlier.count != 0 && earlier.away_ms < 2 * HTTP_HOLD_MS;
}

/* A call without a deadline may be taken for that of another client, so it proves less. */
static bool has_left_in_vain(const struct steering *s, const struct server_request *r,
                             const struct call_sighting *sighting, unsigned int count)
{
    struct call_refusals earlier = refused_calls_refusals(&s->refused, sighting);
    bool has_deadline = sighting->deadline_ms != 0;

    if (earlier.count == 0 || has_missed_refusal(earlier))
        return false;
    if (!has_readers(s, r))
        return has_deadline && count > members_behind_name(s);
    return earlier.count >= (has_deadline ? refusals_max(s) : members_behind_name(s));
}

/* Returns 0 for no refusal. */
static uint64_t next_refusal_ms(const struct steering *s, const struct server_request *r,
                                const struct call_sighting *sighting, unsigned int count)
{
    struct call_refusals earlier = refused_calls_refusals(&s->refused, sighting);

    if (count == 0 || is_paused(s, &s->pause, r))
        return 0;
    if (has_readers(s, r)) {
        unsigned int step = MIN(earlier.count + 1, refusals_max(s) + has_missed_refusal(earlier));

        /* Passing another member takes three detours. With less time, it would not even be back. */
        if (step > 1 && !has_missed_refusal(earlier) && sighting->deadline_ms != 0 &&
            sighting->deadline_ms < sighting->now_ms + 3 * DETOUR_MS)
            return 0;
        return refusal_ms_for(s, step);
    }
    /* It never stops for good: the client may have been too slow, or the other members down. */
    if (has_tried_all(s, TARGET_SHARED_NAME, sighting, count) && count % SHARED_ATTEMPTS != 0)
        return 0;
    return refusal_ms_for(s, count);
}

/* Returns false if the call is to run here. */
static bool send_go_away(struct steering *s, struct grpc_call *call)
{
    struct server_request *r = call->base.request;
    struct call_sighting sighting = sighting_of(s, r, call->base.message);
    unsigned int count = refused_calls_count(&s->refused, &sighting);
    enum target target = target_of(s, r);
    bool has_no_other = has_tried_all(s, target, &sighting, count);
    struct http_return next = {.hold_ms = HTTP_HOLD_MS};

    if (has_left_in_vain(s, r, &sighting, count))
        start_pause(s, &s->pause, r);
    if (has_no_other && is_in_service(s))
        return false;
    /* As without a quorum, it gets its watch, or learns that there is no leader. */
    if (has_no_other && state_of(s) == MEMBER_CUT_OFF &&
        (call->base.requires_leader || r->method == &etcd_method_watch))
        return false;
    next.awaits_service = target == TARGET_MEMBER && !is_in_service(s) && count < ATTEMPTS_PER_STEP;
    if (has_no_other || next.awaits_service)
        next.hold_ms = HTTP_PARTLY_HOLD_MS * MIN(1 + count / ATTEMPTS_PER_STEP, 9U);
    if (target == TARGET_SHARED_NAME)
        sighting.refusal_ms = next_refusal_ms(s, r, &sighting, count);
    if (sighting.refusal_ms != 0)
        http_req_refuse_connections(r->http, sighting.refusal_ms);
    refused_calls_add(&s->refused, &sighting);
    /* A call with many responses is repeated only by gRPC itself. */
    if (r->method->type == GRPC_SERVER_STREAM)
        http_req_turn_away(r->http, next);
    else
        http_req_dismiss_connection(r->http, next);
    server_call_end(&call->base, GRPC_UNAVAILABLE, go_repeats_text);
    return true;
}

/* ---- other gRPC clients ---- */

/* Without a deadline, a repeated call looks like the next one of a busy client. The next write mostly
 * differs, but a client that polls sends the same read again and again. */
static bool is_known_by_message(const struct steering *s, const struct server_request *r)
{
    return r->method->type == GRPC_UNARY && (r->method->flags & METHOD_READS) == 0 &&
           http_req_header(r->http, "grpc-timeout").len == 0 &&
           (!member_serves_all(state_of(s)) || is_in_service(s));
}

/* `message` is NULL while only the headers have arrived. */
static struct call_sighting other_sighting_of(const struct steering *s,
                                              const struct server_request *r,
                                              const struct bytes *message)
{
    struct call_sighting sighting;

    if (message == NULL || !is_known_by_message(s, r) || etcd_request_reads(r->method, *message))
        return sighting_of(s, r, BYTES_EMPTY);
    sighting = sighting_of(s, r, *message);
    sighting.deadline_ms = CALL_IS_PATIENT;
    return sighting;
}

static bool has_no_other_member(struct steering *s, struct server_request *r,
                                const struct bytes *message)
{
    struct call_sighting sighting = other_sighting_of(s, r, message);
    bool is_patient = sighting.deadline_ms == CALL_IS_PATIENT;
    /* Streams are rare, so a quick return tells enough. */
    bool is_distinct = is_patient
                           ? http_req_awaited_connection(r->http)
                           : sighting.deadline_ms != 0 || r->method->type == GRPC_BIDI_STREAM;

    if (!is_distinct || refused_calls_count(&s->refused, &sighting) <
                            (is_ctl_by_shared_name(s, r) ? SHARED_ATTEMPTS : 1))
        return http_req_connection_is_kept(r->http);
    http_req_keep_connection(
        r->http, MAX(is_patient ? 0 : sighting.deadline_ms, sighting.now_ms + 2 * TRIAL_MS));
    return true;
}

/* Such a call would not be recognized, and would fail, if it came back before the member serves. So
 * it waits for its connection, which costs a client with a list nothing. */
static bool waits_for_connection(const struct steering *s, const struct server_request *r,
                                 const struct call_sighting *sighting)
{
    return sighting->deadline_ms == 0 && r->method->type != GRPC_BIDI_STREAM &&
           (!member_serves_all(state_of(s)) || state_of(s) == MEMBER_LAGGING);
}

static void turn_away(struct steering *s, struct server_request *r, const struct bytes *message)
{
    struct call_sighting sighting = other_sighting_of(s, r, message);
    uint64_t end_ms = sighting.deadline_ms != 0 ? sighting.deadline_ms : UINT64_MAX;
    struct http_return next = {.hold_ms = HTTP_HOLD_MS};

    if (target_of(s, r) == TARGET_MEMBER) {
        next.awaits_service = true;
        next.hold_ms =
            waits_for_connection(s, r, &sighting) ? PATIENT_HOLD_MS : HTTP_PARTLY_HOLD_MS;
    } else if (!is_ctl_by_shared_name(s, r) && end_ms > sighting.now_ms) {
        next.closes_ms = MIN(end_ms - sighting.now_ms, (uint64_t)CLOSES_MS);
    }
    refused_calls_add(&s->refused, &sighting);
    http_req_turn_away(r->http, next);
    r->code = GRPC_UNAVAILABLE;
}

/* A call that is about to be queued (lib/server/schedule.h) is admitted again at its turn. Until then,
 * nothing would report that it has closed. */
static bool may_park(const struct steering *s, const struct grpc_call *call)
{
    return call->base.request->has_started &&
           s->parked_bytes + call->base.message.len <= PARKED_BYTES_MAX;
}

static void park(struct steering *s, struct grpc_call *call)
{
    assert(call->base.request->has_started);
    s->parked_bytes += call->base.message.len;
    list_push_back(&s->parked, &call->parked);
    server_call_hold(&call->base);
    server_call_waits(&call->base);
}

void steering_forget(struct grpc_call *call)
{
    if (call->parked.next == NULL)
        return;
    call->gw->steering->parked_bytes -= call->base.message.len;
    list_remove(&call->parked);
    call->parked = (struct list){0};
}

static void resume_parked(void *user)
{
    struct steering *s = user;
    struct list due;

    list_init(&due);
    list_move_all(&due, &s->parked);
    while (!list_empty(&due)) {
        struct grpc_call *call = LIST_ENTRY(due.next, struct grpc_call, parked);
        struct server_request *r = call->base.request;

        steering_forget(call);
        if (!call->base.ended && http_req_was_reset(r->http)) { /* with an earlier one on trial */
            turn_away(s, r, &call->base.message);
            server_call_fail(&call->base, OUT_NO_LEADER);
        }
        if (call->base.ended)
            continue;
        server_call_stops_waiting(&call->base);
        s->resume(s->gw, &call->base);
        if (call->parked.next == NULL && !call->awaits_json_gate &&
            r->method->type == GRPC_BIDI_STREAM)
            server_call_release(&call->base);
    }
}

/* A hung, cut-off or differing member is not about to recover, so a call there gets its usual error. A stream
 * waits by itself. */
static bool waits_for_service(const struct steering *s, const struct grpc_call *call)
{
    return !is_in_service(s) && state_of(s) != MEMBER_HUNG && state_of(s) != MEMBER_CUT_OFF &&
           state_of(s) != MEMBER_DIFFERING && call->base.method->type != GRPC_BIDI_STREAM;
}

/* conclavectl repeats a read after the request timeout, but cannot repeat a write. A member that has
 * failed or is under repair refuses that at once, with the reason. */
static bool is_write_of_waiting_ctl(const struct steering *s, const struct grpc_call *call)
{
    const struct server_request *r = call->base.request;

    return UNLIKELY(waits_for_service(s, call)) && state_of(s) != MEMBER_FAILED &&
           !member_is_under_repair(state_of(s)) && r->method->type == GRPC_UNARY &&
           (r->method->flags & METHOD_READS) == 0 && is_ctl_with_one_endpoint(r) &&
           availability_declines(s->gw->availability, r, &call->base.message);
}

/* ---- keep-alives ---- */

bool steering_can_move(const struct steering *s, const struct server_request *r)
{
    return r->protocol == SERVER_GRPC && backend_status(s->gw->backend)->has_others &&
           reaches_others_by_reconnecting(s, r);
}

/* A lease cannot wait for a state that takes no connections, nor for a second attempt. */
void steering_on_stuck_keep_alive(struct steering *s, struct server_request *r)
{
    if (!steering_can_move(s, r) || !availability_is_at_fault(s->gw->availability))
        return;
    if (target_of(s, r) == TARGET_SHARED_NAME && !is_paused(s, &s->pause, r))
        http_req_refuse_connections(r->http,
                                    has_data_readers(s, r) ? REFUSAL_MS : KEEP_ALIVE_REFUSAL_MS);
    http_req_dismiss_connection(r->http, (struct http_return){.hold_ms = HTTP_HOLD_MS});
}

/* ---- etcd's v2 client ---- */

/* A member that serves its old data can still respond to a read. */
static bool is_bound_to_fail(const struct steering *s, const struct server_request *r)
{
    enum member_state state = state_of(s);

    return member_is_under_repair(state) ||
           ((state == MEMBER_FAILED || state == MEMBER_HUNG || state == MEMBER_CUT_OFF ||
             state == MEMBER_DIFFERING) &&
            !server_request_verb_is(r, "GET") && !server_request_verb_is(r, "HEAD"));
}

static bool is_relayed(const struct server_request *r)
{
    static const char *const fields[] = {"x-forwarded-for", "x-forwarded-proto", "forwarded",
                                         "via"};

    for (size_t i = 0; i < ARRAY_LEN(fields); i++)
        if (http_req_header_named(r->http, bytes_str(fields[i])).data != NULL)
            return true;
    return false;
}

/* With a list, that client hides an error by trying the next member. With one name, only a redirect
 * makes it try again. Others, such as curl, could take one for a success. The URL has to be absolute,
 * and only an advertised one cannot lead the client of a balancer with TLS to plain HTTP. An HTTP proxy
 * may have replaced the URL that its client used. */
static bool should_redirect(const struct steering *s, const struct server_request *r)
{
    return r->protocol == SERVER_V2 && has_agent(r, "Go-http-client/") && is_bound_to_fail(s, r) &&
           targets_is_advertised(s->targets, r->http) && !is_relayed(r);
}

static void redirect_to_same_url(struct server_request *r)
{
    CLEANUP(buf_fini) struct buf url = BUF_INIT;

    buf_append_bytes(&url, http_req_scheme(r->http));
    buf_append_bytes(&url, BYTES_LIT("://"));
    buf_append_bytes(&url, http_req_authority(r->http));
    buf_append_bytes(&url, http_req_path(r->http));
    server_respond_with(r->http, 307, NULL,
                        &(struct http_header){BYTES_LIT("location"), buf_bytes(&url)}, 1,
                        BYTES_EMPTY);
}

/* ---- admission ---- */

static bool is_json_or_v2(const struct server_request *r)
{
    return r->protocol == SERVER_JSON || r->protocol == SERVER_V2;
}

static bool admits_http_request(struct steering *s, struct server_request *r)
{
    enum target target = target_of(s, r);
    bool redirects = target != TARGET_MEMBER && should_redirect(s, r) &&
                     (target != TARGET_SHARED_NAME || grants_http_refusal(s, r));

    if (target == TARGET_MEMBER)
        return true;
    if (redirects && target == TARGET_SHARED_NAME)
        http_req_refuse_connections_in_turn(r->http);
    http_req_dismiss_connection(r->http, (struct http_return){.hold_ms = HTTP_HOLD_MS});
    if (redirects)
        redirect_to_same_url(r);
    return !redirects;
}

/* The request may have arrived before the member noticed its failure, and may even time out before.
 * Its client sees the error, as it would with a list, and its next attempt goes elsewhere. */
void steering_on_failure(struct steering *s, const struct server_request *r)
{
    struct http_req *req = r->http;
    uint64_t now_ms = loop_now_ms(s->gw->loop);
    bool has_waited = now_ms - http_req_start_ms(req) >= backend_election_ms(s->gw->backend);

    if (!is_json_or_v2(r) || !reaches_others_by_reconnecting(s, r))
        return;
    if (!availability_declines(s->gw->availability, r, NULL) &&
        !(has_waited && availability_is_at_fault(s->gw->availability)))
        return;
    if (target_of(s, r) == TARGET_SHARED_NAME &&
        now_ms >= s->http_refusal_ms + HTTP_REFUSAL_INTERVAL_MS && grants_http_refusal(s, r)) {
        s->http_refusal_ms = now_ms;
        http_req_refuse_connections(req, has_data_readers(s, r) ? REFUSAL_MS : HTTP_REFUSAL_MS);
    }
    http_req_dismiss_connection(req, (struct http_return){.hold_ms = HTTP_HOLD_MS});
}

bool steering_admits_request(struct steering *s, struct server_request *r)
{
    if (is_json_or_v2(r))
        availability_watch_daemons(s->gw->availability);
    /* An HTTP/2 proxy can put a v2 write on the connection of gRPC calls. */
    if (UNLIKELY(r->method == NULL && http_req_is_on_trial(r->http)))
        http_req_keep_connection(r->http, 0);
    if (LIKELY(!availability_declines(s->gw->availability, r, NULL)))
        return true;
    if (is_json_or_v2(r))
        return admits_http_request(s, r);
    /* The sooner a call is turned away, the more likely it is the last one of its connection. */
    if (!should_leave(s, r, NULL) || is_etcd_go_client(r) || http_req_is_on_trial(r->http) ||
        is_known_by_message(s, r) || has_no_other_member(s, r, NULL))
        return true;
    turn_away(s, r, NULL);
    return false;
}

static bool lets_run(struct steering *s, struct grpc_call *call)
{
    struct server_request *r = call->base.request;
    uint64_t now_ms = loop_now_ms(s->gw->loop);

    if (UNLIKELY(http_req_was_reset(r->http))) { /* Its client may repeat it elsewhere. */
        server_call_fail(&call->base, OUT_NO_LEADER);
        return false;
    }
    if (LIKELY(!should_leave(s, r, &call->base.message))) {
        if (!is_write_of_waiting_ctl(s, call) || !may_park(s, call))
            return true;
        park(s, call);
        return false;
    }
    if (is_etcd_go_client(r)) {
        call->stays = call->stays || !send_go_away(s, call);
        return call->stays;
    }
    call->stays = call->stays || has_no_other_member(s, r, &call->base.message);
    if (call->stays && !(waits_for_service(s, call) && may_park(s, call)))
        return true;
    if (call->trial_end_ms == 0)
        call->trial_end_ms = now_ms + TRIAL_MS;
    if (call->stays) {
        park(s, call);
    } else if (http_req_is_on_trial(r->http) && now_ms < call->trial_end_ms) {
        if (!may_park(s, call))
            return true;
        park(s, call);
        if (!loop_timer_active(s->timer))
            loop_timer_start(s->timer, call->trial_end_ms - now_ms, 0);
    } else {
        turn_away(s, r, &call->base.message);
        server_call_fail(&call->base, OUT_NO_LEADER);
    }
    return false;
}

bool steering_admits_call(struct steering *s, struct grpc_call *call)
{
    const struct etcd_method *m = call->base.method;

    if (!lets_run(s, call))
        return false;
    /* No GOAWAY may exclude this call from now on, or its client would have it applied twice. */
    if (UNLIKELY(http_req_is_on_trial(call->base.request->http)) &&
        call->base.request->has_started && (m->flags & METHOD_READS) == 0 &&
        m != &etcd_method_lease_keep_alive)
        http_req_keep_connection(call->base.request->http, 0);
    return true;
}

void steering_on_refusal(struct steering *s, struct grpc_call *call)
{
    struct server_request *r = call->base.request;

    if (call->stays || !should_leave(s, r, &call->base.message))
        return;
    if (is_etcd_go_client(r))
        send_go_away(s, call);
    else
        turn_away(s, r, &call->base.message);
}

void steering_on_finished(struct steering *s, const struct server_request *r)
{
    /* A reader that came by a shared name gets to the next address. */
    if (UNLIKELY(may_be_without_quorum(s)) && is_served_read(r) &&
        target_of(s, r) != TARGET_SHARED_NAME && http_req_need_port(r->http, READER_MS) &&
        !is_probe(r))
        s->data_readers_until_ms = loop_now_ms(s->gw->loop) + READER_MS;
    /* A stream reports its error after a status of 200. */
    if (r->code == GRPC_UNAVAILABLE && http_req_status(r->http) == 200)
        steering_on_failure(s, r);
}

void steering_on_change(struct steering *s)
{
    if (state_of(s) == s->state)
        return;
    s->state = state_of(s);
    targets_refresh(s->targets);
    if (is_in_service(s))
        refused_calls_clear(&s->refused);
    if (!may_be_without_quorum(s))
        s->pause = s->http_pause = (struct pause){0};
    if (!list_empty(&s->parked))
        loop_timer_start(s->timer, 0, 0);
}

struct steering *steering_new(struct gatewayd *gw,
                              void (*resume)(void *gw, struct server_call *call))
{
    struct steering *s = xcalloc(1, sizeof(*s));

    s->gw = gw;
    s->resume = resume;
    s->targets = targets_new(gw);
    list_init(&s->parked);
    s->timer = loop_timer_new(gw->loop, "parked calls", resume_parked, s);
    return s;
}

void steering_free(struct steering *s)
{
    if (s == NULL)
        return;
    refused_calls_clear(&s->refused);
    targets_free(s->targets);
    loop_timer_free(s->timer);
    free(s);
}
