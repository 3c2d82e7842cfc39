/*
 * See ctl_registration.h. At most one request is in flight, and step() chooses the next from the
 * state. Every request can be repeated after an unknown outcome: the lease ID is chosen here and
 * never changes, and a write is conditional on the revision that was read.
 *
 * The watch only prompts a read. So does each keep-alive, because a watch that resumes in a
 * restored cluster waits for a revision that is still to come.
 */
#include "ctl/session/ctl_registration.h"

#include <errno.h>
#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/random.h>
#include "ctl/session/ctl_grant.h"
#include "ctl/session/ctl_keepalive.h"
#include "lib/client/ctl_watch.h"
#include "lib/api/errors.h"
#include "lib/loop/loop.h"
#include "lib/util/xmalloc.h"

enum {
    RETRY_MS = 250,
    REWATCH_MS = 1000,
    REFUSED_RETRY_MS = 2000, /* each attempt may cost the cluster a password hash */
    WRITE_PAUSE_MS = 1000,   /* bounds a fight with a client that keeps deleting the key */
    NO_REVISION = -1,        /* no key has it, so a write on this condition changes nothing */
};

enum holder { HOLDER_NONE, HOLDER_SELF, HOLDER_OTHER };

struct ctl_registration {
    struct ctl *c;
    const char *key, *value;
    int64_t ttl_s, lease;
    struct loop_timer *timer; /* runs step() */
    struct ctl_keepalive *keepalive;
    struct ctl_watch *watch;

    struct grpc_rpc *call;
    const struct etcd_method *method;
    ProtobufCMessage *response;
    uint64_t next_request_ms, next_write_ms;

    bool is_wanted;
    bool is_permitted; /* a write that changes nothing was accepted */
    bool has_lease;    /* granted, and not known to be revoked */
    bool is_renewing;  /* the keep-alives work */
    bool must_read;    /* the key may have changed */
    bool must_write;   /* if it still has mod_revision */
    bool was_registered;
    int64_t revision;     /* of the last read */
    int64_t mod_revision; /* 0: absent */
    enum holder holder;   /* as last reported */
    char *error;          /* as last reported */
    char *refusal;
};

static void report(const struct ctl_registration *r, const char *text)
{
    fprintf(stderr, "register %s: %s\n", r->key, text);
}

static void refuse(struct ctl_registration *r, const char *why)
{
    if (r->refusal == NULL)
        r->refusal = xstrdup(why);
}

static void step_soon(struct ctl_registration *r)
{
    loop_timer_start(r->timer, 0, 0);
}

static void read_soon(struct ctl_registration *r)
{
    r->must_read = true;
    step_soon(r);
}

/* ---- the streams ---- */

static void on_alive(void *user, const Etcdserverpb__LeaseKeepAliveResponse *response)
{
    struct ctl_registration *r = user;

    if (response->ttl > r->ttl_s) {
        CLEANUP(freep) char *text =
            xasprintf("the TTL is raised to the cluster's minimum of %" PRId64 "s", response->ttl);

        report(r, text);
        r->ttl_s = response->ttl;
    }
    read_soon(r);
}

static void on_lost(void *user, const char *error)
{
    struct ctl_registration *r = user;

    report(r, "the lease has expired or cannot be renewed; registering again");
    r->holder = HOLDER_NONE;
    r->is_renewing = false;
    r->next_request_ms = loop_now_ms(r->c->loop) + RETRY_MS;
    step_soon(r);
}

static void on_events(void *user, const Etcdserverpb__WatchResponse *response)
{
    if (response->n_events > 0)
        read_soon(user);
}

/* Events may have been lost to a compaction. The read starts another watch. */
static void on_watch_ended(void *user, const char *message)
{
    struct ctl_registration *r = user;

    ctl_watch_free(r->watch);
    r->watch = NULL;
    r->next_request_ms = loop_now_ms(r->c->loop) + REWATCH_MS;
    read_soon(r);
}

static void stop_streams(struct ctl_registration *r)
{
    ctl_keepalive_free(r->keepalive);
    ctl_watch_free(r->watch);
    r->keepalive = NULL;
    r->watch = NULL;
    r->is_renewing = false;
}

/* ---- responses ---- */

static void granted(struct ctl_registration *r)
{
    static const struct ctl_keepalive_handler handler = {.on_alive = on_alive, .on_lost = on_lost};

    r->has_lease = r->is_renewing = r->must_read = true;
    r->must_write = false;
    r->keepalive = ctl_keepalive_new(r->c->loop, r->c->client, r->lease, r->ttl_s, &handler, r);
}

static void revoked(struct ctl_registration *r)
{
    report(r, "deregistered");
    r->holder = HOLDER_NONE;
    r->has_lease = false;
}

static enum holder holder_of(const struct ctl_registration *r, const Mvccpb__KeyValue *kv)
{
    if (kv == NULL || kv->lease == 0)
        return HOLDER_NONE;
    if (kv->lease != r->lease)
        return r->was_registered ? HOLDER_OTHER : HOLDER_NONE;
    if (!bytes_eq((struct bytes){kv->value.data, kv->value.len}, bytes_str(r->value)))
        return HOLDER_NONE;
    return HOLDER_SELF;
}

static void set_holder(struct ctl_registration *r, enum holder holder)
{
    if (holder == HOLDER_SELF && r->holder != HOLDER_SELF)
        report(r, "registered");
    if (holder == HOLDER_OTHER && r->holder != HOLDER_OTHER)
        report(r, "another instance holds the key; waiting until it is gone");
    r->holder = holder;
    r->was_registered |= holder == HOLDER_SELF;
}

/* A permanent key would be deleted with the lease. */
static void check_takeover(struct ctl_registration *r, const Etcdserverpb__RangeResponse *range)
{
    if (!r->was_registered && range->n_kvs > 0 && range->kvs[0]->lease == 0)
        refuse(r, "the key exists and has no lease; delete it or choose another key");
}

static void was_read(struct ctl_registration *r, const Etcdserverpb__RangeResponse *range)
{
    const Mvccpb__KeyValue *kv = range->n_kvs > 0 ? range->kvs[0] : NULL;
    int64_t revision = range->header != NULL ? range->header->revision : 0;

    check_takeover(r, range);
    set_holder(r, holder_of(r, kv));
    r->must_write = r->holder == HOLDER_NONE;
    r->mod_revision = kv != NULL ? kv->mod_revision : 0;
    if (revision < r->revision) { /* a restore */
        ctl_watch_free(r->watch);
        r->watch = NULL;
    }
    r->revision = revision;
    if (r->watch == NULL)
        r->watch = ctl_watch_new(r->c->loop, r->c->client,
                                 &(struct ctl_watch_args){.key = ctl_data(r->key),
                                                          .revision = revision + 1,
                                                          .on_response = on_events,
                                                          .on_ended = on_watch_ended,
                                                          .user = r});
}

static void was_written(struct ctl_registration *r, const Etcdserverpb__TxnResponse *txn)
{
    r->is_permitted = true;
    if (txn->succeeded)
        set_holder(r, HOLDER_SELF);
    else if (txn->n_responses > 0 &&
             txn->responses[0]->response_case == ETCDSERVERPB__RESPONSE_OP__RESPONSE_RESPONSE_RANGE)
        check_takeover(r, txn->responses[0]->response_range);
}

static bool is_refusal(const struct ctl_registration *r, int code, int outcome)
{
    if (r->c->user != NULL &&
        (outcome == OUT_INVALID_AUTH_TOKEN || outcome == OUT_AUTH_OLD_REVISION))
        return false;
    return code == GRPC_PERMISSION_DENIED || code == GRPC_UNAUTHENTICATED ||
           code == GRPC_INVALID_ARGUMENT || code == GRPC_OUT_OF_RANGE ||
           code == GRPC_UNIMPLEMENTED || outcome == OUT_NO_PASSWORD_USER ||
           outcome == OUT_VERIFY_ONLY;
}

static void failed(struct ctl_registration *r, int code, int outcome, const char *message)
{
    bool is_refused = is_refusal(r, code, outcome);

    if (outcome == OUT_UNHEALTHY)
        message = CTL_GRANTS_PAUSED;
    r->must_read = true;
    r->next_request_ms = loop_now_ms(r->c->loop) + (is_refused ? REFUSED_RETRY_MS : RETRY_MS);
    if (is_refused && !r->was_registered) {
        refuse(r, message);
    } else if (r->error == NULL || strcmp(r->error, message) != 0) {
        CLEANUP(freep) char *text = xasprintf("%s; retrying", message);

        report(r, text);
        free(r->error);
        r->error = xstrdup(message);
    }
}

static void on_message(void *user, struct bytes message)
{
    struct ctl_registration *r = user;

    ctl_answer_free(r->response);
    r->response = protobuf_c_message_unpack(etcd_method_types(r->method)->output, NULL, message.len,
                                            message.data);
}

static void on_done(void *user, int code, const char *message)
{
    struct ctl_registration *r = user;
    int outcome = grpc_outcome_of_text(bytes_str(message));

    r->call = NULL;
    if (r->method == &etcd_method_lease_grant && (code == 0 || outcome == OUT_LEASE_EXIST))
        granted(r);
    else if (r->method == &etcd_method_lease_revoke &&
             (code == 0 || outcome == OUT_LEASE_NOT_FOUND))
        revoked(r);
    else if (outcome == OUT_LEASE_NOT_FOUND)
        on_lost(r, NULL);
    else if (code != 0 || r->response == NULL)
        failed(r, code, outcome, code != 0 ? message : "malformed response");
    else if (r->method == &etcd_method_range)
        was_read(r, (const void *)r->response);
    else
        was_written(r, (const void *)r->response);
    if (r->holder != HOLDER_NONE && code == 0) { /* The next outage is reported again. */
        free(r->error);
        r->error = NULL;
    }
    step_soon(r);
}

/* ---- requests ---- */

static void send_request(struct ctl_registration *r, const struct etcd_method *method,
                         const void *request)
{
    static const struct grpc_rpc_handler handler = {.on_message = on_message, .on_done = on_done};

    ctl_answer_free(r->response);
    r->response = NULL;
    r->method = method;
    r->call = grpc_rpc_start(r->c->client, &(struct grpc_rpc_args){.method = method,
                                                                   .request = request,
                                                                   .timeout_ns = r->c->command_ns,
                                                                   .handler = &handler,
                                                                   .user = r});
}

static void send_grant(struct ctl_registration *r)
{
    Etcdserverpb__LeaseGrantRequest request = ETCDSERVERPB__LEASE_GRANT_REQUEST__INIT;

    request.id = r->lease;
    request.ttl = r->ttl_s;
    send_request(r, &etcd_method_lease_grant, &request);
}

static void send_revoke(struct ctl_registration *r)
{
    Etcdserverpb__LeaseRevokeRequest request = ETCDSERVERPB__LEASE_REVOKE_REQUEST__INIT;

    request.id = r->lease;
    send_request(r, &etcd_method_lease_revoke, &request);
}

static void send_read(struct ctl_registration *r)
{
    Etcdserverpb__RangeRequest request = ETCDSERVERPB__RANGE_REQUEST__INIT;

    request.key = ctl_data(r->key);
    send_request(r, &etcd_method_range, &request);
}

static void send_write(struct ctl_registration *r, int64_t mod_revision)
{
    Etcdserverpb__TxnRequest txn = ETCDSERVERPB__TXN_REQUEST__INIT;
    Etcdserverpb__Compare unchanged = ETCDSERVERPB__COMPARE__INIT, *compares = &unchanged;
    Etcdserverpb__RequestOp op = ETCDSERVERPB__REQUEST_OP__INIT, *ops = &op;
    Etcdserverpb__RequestOp otherwise = ETCDSERVERPB__REQUEST_OP__INIT, *failure = &otherwise;
    Etcdserverpb__PutRequest put = ETCDSERVERPB__PUT_REQUEST__INIT;
    Etcdserverpb__RangeRequest range = ETCDSERVERPB__RANGE_REQUEST__INIT;

    unchanged.key = put.key = range.key = ctl_data(r->key);
    unchanged.target = ETCDSERVERPB__COMPARE__COMPARE_TARGET__MOD;
    unchanged.target_union_case = ETCDSERVERPB__COMPARE__TARGET_UNION_MOD_REVISION;
    unchanged.mod_revision = mod_revision;
    put.value = ctl_data(r->value);
    put.lease = r->lease;
    op.request_case = ETCDSERVERPB__REQUEST_OP__REQUEST_REQUEST_PUT;
    op.request_put = &put;
    otherwise.request_case = ETCDSERVERPB__REQUEST_OP__REQUEST_REQUEST_RANGE;
    otherwise.request_range = &range;
    txn.compare = &compares;
    txn.success = &ops;
    txn.failure = &failure;
    txn.n_compare = txn.n_success = txn.n_failure = 1;
    send_request(r, &etcd_method_txn, &txn);
}

/* False: step() runs again at that time. */
static bool is_due(struct ctl_registration *r, uint64_t at_ms)
{
    uint64_t now_ms = loop_now_ms(r->c->loop);

    if (now_ms < at_ms)
        loop_timer_start(r->timer, at_ms - now_ms, 0);
    return now_ms >= at_ms;
}

static void step(void *user)
{
    struct ctl_registration *r = user;

    if (r->call != NULL || !is_due(r, r->next_request_ms))
        return;
    if (!r->is_permitted && r->refusal == NULL) {
        send_write(r, NO_REVISION);
    } else if (!r->is_wanted || r->refusal != NULL) {
        if (r->has_lease)
            send_revoke(r);
    } else if (!r->is_renewing) {
        stop_streams(r);
        send_grant(r);
    } else if (r->must_read) {
        r->must_read = false;
        send_read(r);
    } else if (r->must_write && is_due(r, r->next_write_ms)) {
        r->must_read = true;
        r->next_write_ms = loop_now_ms(r->c->loop) + WRITE_PAUSE_MS;
        send_write(r, r->mod_revision);
    }
}

/* ---- the interface ---- */

struct ctl_registration *ctl_registration_new(struct ctl *c, const char *key, const char *value,
                                              int64_t ttl_s)
{
    struct ctl_registration *r = xcalloc(1, sizeof(*r));

    if (getrandom(&r->lease, sizeof(r->lease), 0) != (ssize_t)sizeof(r->lease))
        ctl_die(CTL_EXIT_ERROR, "cannot choose a lease ID: %s", strerror(errno));
    r->lease = (r->lease & INT64_MAX) | 1;
    r->c = c;
    r->key = key;
    r->value = value;
    r->ttl_s = ttl_s;
    c->defers_login = true;
    ctl_connect(c);
    r->timer = loop_timer_new(c->loop, "registration", step, r);
    step_soon(r);
    return r;
}

void ctl_registration_free(struct ctl_registration *r)
{
    stop_streams(r);
    grpc_rpc_free(r->call);
    ctl_answer_free(r->response);
    loop_timer_free(r->timer);
    free(r->error);
    free(r->refusal);
    free(r);
}

void ctl_registration_want(struct ctl_registration *r, bool is_wanted)
{
    if (is_wanted == r->is_wanted)
        return;
    r->is_wanted = is_wanted;
    /* A write that arrives after the revocation fails for lack of its lease. */
    if (!is_wanted && r->is_permitted) {
        stop_streams(r);
        grpc_rpc_free(r->call);
        r->call = NULL;
        r->next_request_ms = 0;
    }
    step_soon(r);
}

bool ctl_registration_has_lease(const struct ctl_registration *r)
{
    return r->has_lease;
}

const char *ctl_registration_refusal(const struct ctl_registration *r)
{
    return r->refusal;
}
