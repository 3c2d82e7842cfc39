/* See namespace_leases.h. A probe is a LeaseTimeToLive call that asks for the lease's keys. */
#include "proxyd/streams/namespace_leases.h"

#include <stdlib.h>
#include <string.h>

#include "lib/api/errors.h"
#include "lib/api/methods.h"
#include "lib/etcd/fields.h"
#include "lib/loop/loop.h"
#include "lib/util/macros.h"
#include "lib/util/xmalloc.h"
#include "lib/wire/pb.h"
#include "proxyd/proxyd.h"
#include "proxyd/upstream/members.h"
#include "proxyd/upstream/own_call.h"
#include "proxyd/upstream/peek.h"

enum {
    RETRY_MS = 50,
    RETRY_MS_MAX = 5000,
    PROBES_MAX = 16,      /* in flight for one list */
    GRANTS_MAX = 1 << 16, /* remembered by each of two generations */
};

/* One call to the members, with its retries. */
struct step {
    struct lease_call *owner;
    const struct etcd_method *method;
    struct buf request;
    void (*done)(struct step *s, int code, struct bytes response);
    struct own_call *call;
    struct loop_timer *timer;
    uint64_t tried, give_up_ms;
};

struct lease_call {
    struct proxyd *p;
    struct local_call *client;
    struct buf request;
    struct step steps[PROBES_MAX];
    struct buf all, listed; /* LeaseLeases: the member's response, and the client's */
    struct pb_reader unprobed;
    size_t probe_count;
};

/* ---- grants ---- */

static void remember_grant(struct proxyd *p, uint64_t id)
{
    if (p->grants[0].count == GRANTS_MAX) {
        hmap_fini(&p->grants[1]);
        p->grants[1] = p->grants[0];
        p->grants[0] = HMAP_INIT;
    }
    hmap_put(&p->grants[0], id, p);
}

static bool was_granted(const struct proxyd *p, uint64_t id)
{
    return hmap_get(&p->grants[0], id) != NULL || hmap_get(&p->grants[1], id) != NULL;
}

/* ---- steps ---- */

static bool is_read(const struct step *s)
{
    return (s->method->flags & METHOD_READS) != 0;
}

static void on_response(void *user, int code, struct bytes response)
{
    struct step *s = user;
    bool may_retry = code != GRPC_OK && (is_read(s) ? refusal_is_temporary(code, response)
                                                    : refusal_is_harmless(response));

    s->call = NULL;
    if (may_retry && loop_now_ms(s->owner->p->loop) < s->give_up_ms)
        loop_timer_start(s->timer, RETRY_MS, 0);
    else
        s->done(s, code, response);
}

static void send_step(void *user)
{
    struct step *s = user;

    s->call = own_call_start(s->owner->p,
                             &(struct own_call_args){.path = s->method->path,
                                                     .message = buf_bytes(&s->request),
                                                     .caller = local_call_caller(s->owner->client),
                                                     .repeatable = is_read(s),
                                                     .done = on_response,
                                                     .user = s},
                             &s->tried);
    if (s->call != NULL)
        return;
    if (loop_now_ms(s->owner->p->loop) < s->give_up_ms)
        loop_timer_start(s->timer, RETRY_MS, 0);
    else
        local_call_end(s->owner->client, GRPC_UNAVAILABLE,
                       bytes_str(members_unavailable_text(s->owner->p->members)));
}

static void start_step(struct step *s, const struct etcd_method *method, struct bytes request,
                       void (*done)(struct step *s, int code, struct bytes response))
{
    if (s->timer == NULL)
        s->timer = loop_timer_new(s->owner->p->loop, "namespace lease", send_step, s);
    s->method = method;
    s->done = done;
    s->tried = 0;
    s->give_up_ms = loop_now_ms(s->owner->p->loop) + RETRY_MS_MAX;
    buf_clear(&s->request);
    buf_append_bytes(&s->request, request);
    send_step(s);
}

static void finish(struct step *s, int code, struct bytes response)
{
    if (code == GRPC_OK)
        local_call_send(s->owner->client, response);
    else
        local_call_end(s->owner->client, code, response);
}

/* ---- probes ---- */

struct verdict {
    uint64_t id;
    bool is_own, has_outside_keys;
};

static void probe(struct step *s, uint64_t id,
                  void (*done)(struct step *s, int code, struct bytes response))
{
    CLEANUP(buf_fini) struct buf request = BUF_INIT;

    pb_put_u64(&request, PB_LEASE_TIME_TO_LIVE_REQUEST__ID, id);
    pb_put_bool(&request, PB_LEASE_TIME_TO_LIVE_REQUEST__KEYS, true);
    start_step(s, &etcd_method_lease_ttl, buf_bytes(&request), done);
}

static struct verdict read_probe(const struct step *s, struct bytes response)
{
    const struct proxyd *p = s->owner->p;
    struct verdict v = {.id =
                            pb_find_u64(buf_bytes(&s->request), PB_LEASE_TIME_TO_LIVE_REQUEST__ID)};
    struct pb_reader r = pb_reader(response);
    struct pb_field f;

    v.is_own = was_granted(p, v.id);
    while (pb_next(&r, &f)) {
        if (f.number != PB_LEASE_TIME_TO_LIVE_RESPONSE__KEYS)
            continue;
        if (peek_starts_with(f.bytes, bytes_str(p->conf->namespace)))
            v.is_own = true;
        else
            v.has_outside_keys = true;
    }
    return v;
}

/* A user may be allowed a call and not its probe, which needs read permission for all of the keys. */
static bool may_skip_probe(const struct step *s, int code)
{
    return code == GRPC_PERMISSION_DENIED && read_probe(s, BYTES_EMPTY).is_own;
}

/* ---- the methods ---- */

static void on_granted(struct step *s, int code, struct bytes response)
{
    if (code == GRPC_OK)
        remember_grant(s->owner->p, pb_find_u64(response, PB_LEASE_GRANT_RESPONSE__ID));
    finish(s, code, response);
}

static void grant(void *state, struct bytes request)
{
    struct lease_call *c = state;

    start_step(&c->steps[0], &etcd_method_lease_grant, request, on_granted);
}

static void on_revoke_probed(struct step *s, int code, struct bytes response)
{
    struct verdict v = read_probe(s, code == GRPC_OK ? response : BYTES_EMPTY);

    if (code != GRPC_OK && !may_skip_probe(s, code))
        finish(s, code, response);
    else if (v.has_outside_keys)
        local_call_fail(s->owner->client, v.is_own ? OUT_PERMISSION_DENIED : OUT_LEASE_NOT_FOUND);
    else
        start_step(s, &etcd_method_lease_revoke, buf_bytes(&s->owner->request), finish);
}

static void revoke_lease(void *state, struct bytes request)
{
    struct lease_call *c = state;

    buf_append_bytes(&c->request, request);
    probe(&c->steps[0], pb_find_u64(request, PB_LEASE_REVOKE_REQUEST__ID), on_revoke_probed);
}

static void on_time_to_live_probed(struct step *s, int code, struct bytes response)
{
    struct verdict v = read_probe(s, code == GRPC_OK ? response : BYTES_EMPTY);
    CLEANUP(buf_fini) struct buf unknown = BUF_INIT;

    if (code != GRPC_OK && !may_skip_probe(s, code)) {
        finish(s, code, response);
    } else if (v.has_outside_keys && !v.is_own) {
        pb_put_message(&unknown, PB_LEASE_TIME_TO_LIVE_RESPONSE__HEADER,
                       peek_field(response, PB_LEASE_TIME_TO_LIVE_RESPONSE__HEADER));
        pb_put_u64(&unknown, PB_LEASE_TIME_TO_LIVE_RESPONSE__ID, v.id);
        pb_put_i64(&unknown, PB_LEASE_TIME_TO_LIVE_RESPONSE__TTL, -1);
        finish(s, GRPC_OK, buf_bytes(&unknown));
    } else { /* local_call_send removes the keys outside of the namespace */
        start_step(s, &etcd_method_lease_ttl, buf_bytes(&s->owner->request), finish);
    }
}

static void time_to_live(void *state, struct bytes request)
{
    struct lease_call *c = state;

    buf_append_bytes(&c->request, request);
    probe(&c->steps[0], pb_find_u64(request, PB_LEASE_TIME_TO_LIVE_REQUEST__ID),
          on_time_to_live_probed);
}

static void on_list_probed(struct step *s, int code, struct bytes response);

/* Gives the step the next lease, if there is one. */
static void probe_next(struct step *s)
{
    struct lease_call *c = s->owner;
    struct pb_field f;

    while (!local_call_has_ended(c->client) && pb_next(&c->unprobed, &f)) {
        if (f.number == PB_LEASE_LEASES_RESPONSE__LEASES) {
            c->probe_count++;
            probe(s, pb_find_u64(f.bytes, PB_LEASE_STATUS__ID), on_list_probed);
            return;
        }
    }
    if (c->probe_count == 0)
        finish(s, GRPC_OK, buf_bytes(&c->listed));
}

static void on_list_probed(struct step *s, int code, struct bytes response)
{
    struct verdict v = read_probe(s, code == GRPC_OK ? response : BYTES_EMPTY);
    CLEANUP(buf_fini) struct buf status = BUF_INIT;

    if (code != GRPC_OK && code != GRPC_PERMISSION_DENIED) {
        finish(s, code, response);
        return;
    }
    if (v.is_own) {
        pb_put_u64(&status, PB_LEASE_STATUS__ID, v.id);
        pb_put_message(&s->owner->listed, PB_LEASE_LEASES_RESPONSE__LEASES, buf_bytes(&status));
    }
    s->owner->probe_count--;
    probe_next(s);
}

static void on_listed(struct step *s, int code, struct bytes response)
{
    struct lease_call *c = s->owner;

    if (code != GRPC_OK) {
        finish(s, code, response);
        return;
    }
    pb_put_message(&c->listed, PB_LEASE_LEASES_RESPONSE__HEADER,
                   peek_field(response, PB_LEASE_LEASES_RESPONSE__HEADER));
    buf_append_bytes(&c->all, response);
    c->unprobed = pb_reader(buf_bytes(&c->all));
    for (size_t i = 0; i < PROBES_MAX && !local_call_has_ended(c->client); i++)
        probe_next(&c->steps[i]);
}

static void list_leases(void *state, struct bytes request)
{
    struct lease_call *c = state;

    start_step(&c->steps[0], &etcd_method_lease_list, request, on_listed);
}

/* ---- life ---- */

static void *call_new(struct proxyd *p, struct local_call *client)
{
    struct lease_call *c = xcalloc(1, sizeof(*c));

    c->p = p;
    c->client = client;
    for (size_t i = 0; i < PROBES_MAX; i++)
        c->steps[i].owner = c;
    return c;
}

static void call_free(void *state)
{
    struct lease_call *c = state;

    for (size_t i = 0; i < PROBES_MAX; i++) {
        own_call_forget(c->steps[i].call);
        loop_timer_free(c->steps[i].timer);
        buf_fini(&c->steps[i].request);
    }
    buf_fini(&c->request);
    buf_fini(&c->all);
    buf_fini(&c->listed);
    free(c);
}

const struct local_service namespace_grant_service = {
    .open = call_new, .message = grant, .close = call_free};
const struct local_service namespace_list_service = {
    .open = call_new, .message = list_leases, .close = call_free};
const struct local_service namespace_revoke_service = {
    .open = call_new, .message = revoke_lease, .close = call_free};
const struct local_service namespace_time_to_live_service = {
    .open = call_new, .message = time_to_live, .close = call_free};
