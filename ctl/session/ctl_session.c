/* See ctl_session.h. */
#include "ctl/session/ctl_session.h"

#include <inttypes.h>
#include <signal.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include "ctl/session/ctl_grant.h"
#include "ctl/session/ctl_keepalive.h"
#include "lib/client/ctl_watch.h"
#include "lib/api/errors.h"
#include "lib/loop/loop.h"
#include "lib/util/xmalloc.h"

#define ABANDON_NS UINT64_C(1000000000)

struct ctl_session {
    struct ctl *c;
    int64_t lease; /* 0: not granted yet */
    uint64_t ttl_ns, requested_ns;
    uint64_t deadline_ns; /* of the wait, by loop_clock_ns; 0: none */
    bool may_queue;
    struct ctl_keepalive *keepalive;
    struct loop_signal *signals[2];
    const char *warning;
    bool lost, interrupted;
};

static void on_signal(void *user)
{
    struct ctl_session *s = user;

    s->interrupted = true;
}

static void on_lost(void *user, const char *error)
{
    struct ctl_session *s = user;

    if (error != NULL)
        fprintf(stderr, "cannot renew the lease: %s\n", error);
    if (s->warning != NULL)
        fprintf(stderr, "%s\n", s->warning);
    s->lost = true;
}

/* Returns `max_ns` without a deadline. Once it has passed, 1 ns, because 0 would mean no limit. */
static uint64_t time_left_ns(const struct ctl_session *s, uint64_t max_ns)
{
    uint64_t now = loop_clock_ns();

    if (s->deadline_ns == 0)
        return max_ns;
    return now >= s->deadline_ns ? 1 : MIN(s->deadline_ns - now, max_ns != 0 ? max_ns : UINT64_MAX);
}

static bool is_overdue(const struct ctl_session *s)
{
    return s->deadline_ns != 0 && loop_clock_ns() >= s->deadline_ns;
}

#define NOT_IN_TIME "the lock was not acquired in time: "

NORETURN static void time_out(struct ctl_session *s, const char *why)
{
    if (s->lease != 0)
        ctl_session_abandon(s);
    ctl_die(CTL_EXIT_LOCK_TIMEOUT, NOT_IN_TIME "%s", why);
}

NORETURN static void die_of_error(struct ctl_session *s, const struct grpc_error *error)
{
    if (s->deadline_ns != 0 &&
        (s->lost || error->code == GRPC_DEADLINE_EXCEEDED || error->code == GRPC_UNAVAILABLE))
        time_out(s, error->message); /* A later try may succeed. */
    ctl_die(CTL_EXIT_ERROR, "%s", error->message);
}

/* As ctl_ask, within the time limit of the wait. */
static void *ask(struct ctl_session *s, const struct etcd_method *method, const void *request)
{
    ProtobufCMessage *answer = NULL;
    struct grpc_error error = {0};

    if (grpc_channel_unary(s->c->client, method, request, time_left_ns(s, s->c->command_ns),
                           &answer, &error) != 0)
        die_of_error(s, &error);
    return answer;
}

struct ctl_session *ctl_session_new(struct ctl *c, int64_t ttl_s, int64_t wait_ns)
{
    static const struct ctl_keepalive_handler handler = {.on_lost = on_lost};
    struct grpc_error error = {0};
    struct ctl_grant grant;
    Etcdserverpb__LeaseGrantResponse *granted;
    struct ctl_session *s = xcalloc(1, sizeof(*s));

    s->c = c;
    ctl_globals(c); /* The time to type a password does not count. */
    s->may_queue = wait_ns != 0;
    if (wait_ns != CTL_WAIT_FOREVER) {
        s->deadline_ns = loop_clock_ns() + (s->may_queue ? (uint64_t)wait_ns : c->command_ns);
        c->defers_login = true;
    }
    ctl_connect(c);
    /* Who waits for others as long as it takes waits for the cluster too. */
    if (ctl_grant(c, ttl_s, time_left_ns(s, 0), &grant, &error) != 0)
        die_of_error(s, &error);
    granted = grant.response;
    s->requested_ns = grant.requested_ns;
    s->ttl_ns = (uint64_t)MAX(granted->ttl, (int64_t)1) * UINT64_C(1000000000);
    c->command_ns = s->ttl_ns; /* then it is lost */
    s->lease = granted->id;
    s->signals[0] = loop_signal_new(c->loop, SIGINT, on_signal, s);
    s->signals[1] = loop_signal_new(c->loop, SIGTERM, on_signal, s);
    s->keepalive = ctl_keepalive_new(c->loop, c->client, s->lease, granted->ttl, &handler, s);
    ctl_answer_free(granted);
    return s;
}

bool ctl_session_free(struct ctl_session *s)
{
    Etcdserverpb__LeaseRevokeRequest request = ETCDSERVERPB__LEASE_REVOKE_REQUEST__INIT;
    ProtobufCMessage *answer = NULL;
    struct grpc_error error = {0};
    bool held;

    ctl_keepalive_free(s->keepalive);
    request.id = s->lease;
    if (ctl_try(s->c, &etcd_method_lease_revoke, &request, &answer, &error) == 0)
        ctl_answer_free(answer);
    else if (grpc_outcome_of_text(bytes_str(error.message)) == OUT_LEASE_NOT_FOUND)
        s->lost = true; /* since the last renewal */
    held = !s->lost;
    grpc_error_fini(&error); /* it ends by itself then */
    loop_signal_free(s->signals[0]);
    loop_signal_free(s->signals[1]);
    free(s);
    return held;
}

void ctl_session_abandon(struct ctl_session *s)
{
    s->c->command_ns = ABANDON_NS;
    ctl_session_free(s);
}

uint64_t ctl_session_ttl_ns(const struct ctl_session *s)
{
    return s->ttl_ns;
}

uint64_t ctl_session_valid_until_ns(const struct ctl_session *s)
{
    return MAX(s->requested_ns + s->ttl_ns, ctl_keepalive_valid_until_ns(s->keepalive));
}

void ctl_session_set_warning(struct ctl_session *s, const char *warning)
{
    s->warning = warning;
}

bool ctl_session_lost(const struct ctl_session *s)
{
    return s->lost;
}

bool ctl_session_interrupted(const struct ctl_session *s)
{
    return s->interrupted;
}

/* ---- the queue ---- */

/* Creates the key unless it is there, and asks for the oldest one; true: it is ours. */
static bool place_take(struct ctl_session *s, const char *prefix, const char *value,
                       struct ctl_place *place)
{
    Etcdserverpb__TxnRequest txn = ETCDSERVERPB__TXN_REQUEST__INIT;
    Etcdserverpb__Compare absent = ETCDSERVERPB__COMPARE__INIT;
    Etcdserverpb__PutRequest put = ETCDSERVERPB__PUT_REQUEST__INIT;
    Etcdserverpb__RangeRequest own = ETCDSERVERPB__RANGE_REQUEST__INIT,
                               oldest = ETCDSERVERPB__RANGE_REQUEST__INIT;
    Etcdserverpb__RequestOp put_op = ETCDSERVERPB__REQUEST_OP__INIT,
                            own_op = ETCDSERVERPB__REQUEST_OP__INIT,
                            oldest_op = ETCDSERVERPB__REQUEST_OP__INIT;
    Etcdserverpb__Compare *compares[] = {&absent};
    Etcdserverpb__RequestOp *then[] = {&put_op, &oldest_op}, *otherwise[] = {&own_op, &oldest_op};
    Etcdserverpb__TxnResponse *r;
    const Etcdserverpb__RangeResponse *range;
    bool first;

    absent.key = put.key = own.key = ctl_data(place->key);
    absent.target = ETCDSERVERPB__COMPARE__COMPARE_TARGET__CREATE;
    absent.target_union_case = ETCDSERVERPB__COMPARE__TARGET_UNION_CREATE_REVISION;
    put.value = ctl_data(value);
    put.lease = s->lease;
    oldest.key = ctl_data(prefix);
    oldest.range_end = ctl_prefix_end(oldest.key);
    oldest.sort_order = ETCDSERVERPB__RANGE_REQUEST__SORT_ORDER__ASCEND;
    oldest.sort_target = ETCDSERVERPB__RANGE_REQUEST__SORT_TARGET__CREATE;
    oldest.limit = 1;
    put_op.request_case = ETCDSERVERPB__REQUEST_OP__REQUEST_REQUEST_PUT;
    put_op.request_put = &put;
    own_op.request_case = oldest_op.request_case = ETCDSERVERPB__REQUEST_OP__REQUEST_REQUEST_RANGE;
    own_op.request_range = &own;
    oldest_op.request_range = &oldest;
    txn.compare = compares;
    txn.n_compare = 1;
    txn.success = then;
    txn.failure = otherwise;
    txn.n_success = txn.n_failure = 2;
    r = ask(s, &etcd_method_txn, &txn);
    free(oldest.range_end.data);
    if (r->header == NULL || r->n_responses != 2 ||
        r->responses[1]->response_case != ETCDSERVERPB__RESPONSE_OP__RESPONSE_RESPONSE_RANGE)
        ctl_die(CTL_EXIT_ERROR, "the answer makes no sense");
    place->create_revision = place->header_revision = r->header->revision;
    if (!r->succeeded &&
        r->responses[0]->response_case == ETCDSERVERPB__RESPONSE_OP__RESPONSE_RESPONSE_RANGE &&
        r->responses[0]->response_range->n_kvs > 0)
        place->create_revision = r->responses[0]->response_range->kvs[0]->create_revision;
    range = r->responses[1]->response_range;
    first = range->n_kvs == 0 || range->kvs[0]->create_revision == place->create_revision;
    ctl_answer_free(r);
    return first;
}

struct gone {
    bool deleted, ended;
};

static void on_response(void *user, const Etcdserverpb__WatchResponse *r)
{
    struct gone *g = user;

    for (size_t i = 0; i < r->n_events; i++)
        if (r->events[i]->type == MVCCPB__EVENT__EVENT_TYPE__DELETE)
            g->deleted = true;
}

static void on_ended(void *user, const char *message)
{
    struct gone *g = user;

    g->ended = true;
}

/* A waiter whose lease has expired also finds no older key, while a younger one holds the lock. */
static bool has_place(struct ctl_session *s, const struct ctl_place *place)
{
    Etcdserverpb__RangeRequest request = ETCDSERVERPB__RANGE_REQUEST__INIT;
    Etcdserverpb__RangeResponse *r;
    bool exists;

    request.key = ctl_data(place->key);
    r = ask(s, &etcd_method_range, &request);
    exists = r->n_kvs > 0 && r->kvs[0]->create_revision == place->create_revision;
    ctl_answer_free(r);
    return exists;
}

/* Waits until no key below prefix is older than the place that `own` watches. Returns NULL, or why the
 * wait has failed. */
static const char *wait_older(struct ctl_session *s, const char *prefix, struct place_watch *own,
                              int64_t *ret_revision)
{
    const struct ctl_place *place = own->place;
    const char *loss = NULL;

    for (;;) {
        Etcdserverpb__RangeRequest request = ETCDSERVERPB__RANGE_REQUEST__INIT;
        Etcdserverpb__RangeResponse *r;
        struct ctl_watch *watch;
        struct gone gone = {0};

        request.key = ctl_data(prefix);
        request.range_end = ctl_prefix_end(request.key);
        request.sort_order = ETCDSERVERPB__RANGE_REQUEST__SORT_ORDER__DESCEND;
        request.sort_target = ETCDSERVERPB__RANGE_REQUEST__SORT_TARGET__CREATE;
        request.limit = 1;
        request.max_create_revision = place->create_revision - 1;
        r = ask(s, &etcd_method_range, &request);
        free(request.range_end.data);
        *ret_revision = r->header != NULL ? r->header->revision : 0;
        if (r->n_kvs == 0) {
            ctl_answer_free(r);
            return has_place(s, place) ? NULL : PLACE_DELETED;
        }
        watch = ctl_watch_new(s->c->loop, s->c->client,
                              &(struct ctl_watch_args){.key = r->kvs[0]->key,
                                                       .revision = *ret_revision + 1,
                                                       .on_response = on_response,
                                                       .on_ended = on_ended,
                                                       .user = &gone});
        while (!gone.deleted && !gone.ended && !s->interrupted && !s->lost && loss == NULL) {
            if (!s->may_queue || is_overdue(s))
                time_out(s, "another client holds it");
            loop_run_once(s->c->loop, loop_ms_from_ns(time_left_ns(s, UINT64_C(1000000000))));
            loss = place_watch_loss(own, time_left_ns(s, UINT64_MAX));
        }
        ctl_watch_free(watch);
        ctl_answer_free(r);
        if (s->interrupted)
            return "interrupted";
        if (s->lost)
            return "session expired";
        if (loss != NULL)
            return loss;
    }
}

/* A key also goes away with its lease, and only the revocation shows whether that has happened. */
NORETURN static void die_of_loss(struct ctl_session *s, const char *error_prefix, const char *why)
{
    bool has_limit = s->deadline_ns != 0;
    int status = has_limit ? CTL_EXIT_LOCK_TIMEOUT : CTL_EXIT_ERROR;
    const char *prefix = has_limit ? NOT_IN_TIME : error_prefix;

    if (has_limit)
        s->c->command_ns = ABANDON_NS;
    if (!ctl_session_free(s))
        ctl_die(status, "%ssession expired", prefix);
    ctl_die(status, "%sthe place in the queue is lost: %s", prefix, why);
}

void ctl_session_enter(struct ctl_session *s, const char *name, const char *value,
                       const char *error_prefix, struct ctl_place *ret)
{
    CLEANUP(freep) char *prefix = xasprintf("%s/", name);
    struct place_watch own;
    const char *loss;

    *ret = (struct ctl_place){.key = xasprintf("%s%" PRIx64, prefix, (uint64_t)s->lease)};
    if (place_take(s, prefix, value, ret))
        return;
    place_watch_start(&own, s->c, ret);
    loss = wait_older(s, prefix, &own, &ret->header_revision);
    place_watch_stop(&own);
    if (loss == NULL)
        return;
    if (!s->interrupted)
        die_of_loss(s, error_prefix, loss);
    ctl_session_leave(s, ret);
    ctl_session_free(s);
    ctl_die(CTL_EXIT_ERROR, "context canceled");
}

bool ctl_session_leave(struct ctl_session *s, struct ctl_place *place)
{
    Etcdserverpb__DeleteRangeRequest request = ETCDSERVERPB__DELETE_RANGE_REQUEST__INIT;
    ProtobufCMessage *answer = NULL;
    struct grpc_error error = {0};
    bool was_gone = false;

    request.key = ctl_data(place->key);
    if (ctl_try(s->c, &etcd_method_delete, &request, &answer, &error) == 0) {
        was_gone = ((Etcdserverpb__DeleteRangeResponse *)answer)->deleted == 0;
        ctl_answer_free(answer);
    }
    grpc_error_fini(&error);
    free(place->key);
    place->key = NULL;
    return !was_gone;
}
