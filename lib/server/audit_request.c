/* See request.h. This file decides what is recorded; describe.h says what a record contains. */
#include "lib/server/audit_request.h"

#include <stdlib.h>

#include "lib/audit/audit.h"
#include "lib/audit/describe.h"
#include "lib/audit/effects.h"
#include "lib/proto/gatewayd_stored.h"
#include "lib/server/audit_hold.h"
#include "lib/server/audit_needs.h"
#include "lib/server/client.h"
#include "lib/server/server_private.h"
#include "lib/util/xmalloc.h"

static struct audit_record record_of(const struct server_request *r, struct audit_key *keys)
{
    static const char *const protocols[] = {
        [SERVER_GRPC] = "grpc", [SERVER_JSON] = "json", [SERVER_WEBSOCKET] = "websocket",
        [SERVER_V2] = "v2",     [SERVER_HTTP] = "http",
    };
    const char *certificate = server_request_certificate_name(r);

    return (struct audit_record){
        .certificate = certificate != NULL ? bytes_str(certificate) : BYTES_EMPTY,
        .user = r->user != NULL ? bytes_str(r->user) : BYTES_EMPTY,
        .client = server_request_is_admin(r) ? BYTES_LIT("admin-socket") : server_request_client(r),
        .proxy = r->proxy,
        .protocol = protocols[r->protocol],
        .is_console = server_request_is_from_console(r),
        .method = r->method != NULL ? r->method->name : r->verb,
        .route = r->method != NULL ? NULL : r->route,
        .keys = keys,
    };
}

/* Without the audit log, only the console's writes are of interest. */
static bool records_writes(const struct server_request *r)
{
    return !r->is_forwarded && (audit_is_on(r->server->audit) || server_request_is_from_console(r));
}

static bool names_range(const struct audit_record *record, struct bytes key, struct bytes range_end)
{
    return record->key_count == 1 && bytes_eq(record->keys[0].named.key, key) &&
           bytes_eq(record->keys[0].named.range_end, range_end);
}

/* A proxy tests each connection with anonymous reads (proxyd/upstream/{endpoint,probe}.c). Any client
 * can send a proxy's field, so no read of real keys, users or roles may pass as one. */
static bool is_probe(const struct server_request *r, const struct audit_record *record)
{
    bool is_about_auth =
        r->method != NULL && r->method->service == etcd_method_authenticate.service;

    return r->user == NULL && r->protocol != SERVER_V2 && !is_about_auth &&
           (record->key_count == 0 || names_range(record, BYTES_LIT("\0"), BYTES_EMPTY) ||
            names_range(record, BYTES_LIT("b"), BYTES_LIT("a"))) &&
           server_request_is_from_proxy(r) &&
           http_req_header(r->http, SERVER_FORWARDED_FIELD).data == NULL;
}

void server_audit_needs_user(struct server *s, bool of_v3, bool of_v2)
{
    audit_set_needs_user(s->audit, of_v3, of_v2);
}

static void submit(const struct server_request *r, struct audit_record *record)
{
    if (record->kind != AUDIT_READ || (record->result == AUDIT_DENIED && !is_probe(r, record)))
        audit_write(r->server->audit, record);
}

static struct audit_effects *effects_of(struct audit *a, const struct etcd_method *method,
                                        struct bytes reply)
{
    struct audit_effects *effects = audit_scratch_effects(a);

    audit_effects_begin(effects, method, 0);
    audit_effects_feed(effects, reply);
    return effects;
}

/* ---- the completion hook ---- */

static void add_revoked_keys(struct audit *a, struct audit_record *record)
{
    struct proto_lease_end end;

    if (proto_lease_end_decode(buf_bytes(audit_last_revocation(a)), &end) == 0 &&
        end.lease == record->lease &&
        (uint64_t)end.revision == record->revision + (end.key_count == 0))
        audit_describe_lease_end(record, &end);
}

/* `call` is NULL if the request was refused by its headers. `kind` is that of the whole call. */
static void record_call(const struct server_request *r, const struct server_call *call,
                        enum audit_kind kind)
{
    static const struct server_call none;
    const struct server_call *c = call != NULL ? call : &none;
    const struct etcd_method *method = c->audit.step != NULL ? c->audit.step : r->method;
    struct bytes message = c->audit.step != NULL ? c->audit.step_message : c->message;
    struct audit_key keys[AUDIT_KEYS_MAX];
    struct audit_effects *effects = c->audit.streamed;
    struct audit_record record;

    if (c->audit.step != NULL)
        kind = audit_kind_of_method(method, message);
    if (r->code == GRPC_OK && (kind == AUDIT_READ || (kind == AUDIT_WRITE && !records_writes(r))))
        return;
    record = record_of(r, keys);
    record.kind = kind;
    if (r->code != SERVER_NO_CODE)
        audit_describe_status(&record, r->code, c->audit.error);
    else
        record.status = http_req_status(r->http);
    if (r->is_refused && r->code != GRPC_UNAVAILABLE) /* That one is only sent elsewhere. */
        record.result = AUDIT_DENIED;
    /* Nothing was attempted, or the steps have said it all. */
    if (record.result != AUDIT_DENIED &&
        (!r->has_started || (c->audit.has_steps && c->audit.step == NULL)))
        return;
    if (effects == NULL)
        effects = effects_of(r->server->audit, method, c->audit.reply);
    if ((c->has_run || message.len != 0) && !c->is_compressed &&
        !audit_describe_message(&record, method, message, effects, c->audit.reply))
        record.kind = AUDIT_READ;
    if (method->index == ETCD_METHOD_lease_revoke && record.result == AUDIT_OK)
        add_revoked_keys(r->server->audit, &record);
    submit(r, &record);
}

/* Returns the request's kind. */
static enum audit_kind record_http(const struct server_request *r)
{
    struct audit_key key;
    struct audit_record record = record_of(r, &key);

    audit_describe_http(&record, r);
    if (record.result != AUDIT_DENIED &&
        (record.kind == AUDIT_READ || (record.kind == AUDIT_WRITE && !records_writes(r))))
        return record.kind;
    if (r->protocol == SERVER_V2)
        audit_describe_v2_path(&record, r, audit_scratch_text(r->server->audit));
    if (r->state != NULL || record.result == AUDIT_DENIED) /* else no handler has seen it */
        submit(r, &record);
    return record.kind;
}

static enum audit_kind kind_of(const struct server_request *r)
{
    const struct server_call *call = r->state;
    struct audit_record record = {0};

    if (r->method != NULL)
        return audit_kind_of_method(r->method, call != NULL ? call->message : BYTES_EMPTY);
    audit_describe_http(&record, r);
    return record.kind;
}

static bool needs_line(const struct server_request *r, enum audit_kind kind)
{
    const struct server_call *call = r->state;

    if (kind == AUDIT_READ || r->method == NULL)
        return kind != AUDIT_READ;
    return call != NULL &&
           (r->method != &etcd_method_txn || !etcd_request_reads(r->method, call->message));
}

bool audit_refuses_request(const struct server_request *r)
{
    return audit_is_overloaded(r->server->audit) && !r->is_finished && needs_line(r, kind_of(r));
}

bool server_audit_is_overloaded(const struct server *s)
{
    return audit_is_overloaded(s->audit);
}

bool server_audit_blocks(struct server_call *call)
{
    call->audit.has_steps = audit_refuses_request(call->request); /* of which none will begin */
    return call->audit.has_steps;
}

/* A failed lock may have written in its earlier steps, but it acknowledges none of them. */
static bool has_succeeded(const struct server_request *r)
{
    return r->method != NULL ? r->code == GRPC_OK : http_req_status(r->http) / 100 == 2;
}

void audit_request_finished(struct server_request *r)
{
    struct server_call *call = r->method != NULL ? r->state : NULL;
    enum audit_kind kind;

    if (r->is_forwarded)
        return;
    if (r->method == NULL) {
        kind = record_http(r);
    } else {
        kind = kind_of(r);
        record_call(r, call, kind);
    }
    if (audit_must_wait(r->server->audit) && has_succeeded(r) && needs_line(r, kind))
        audit_hold_begin(r);
    if (call != NULL && call->audit.streamed != NULL) {
        audit_effects_fini(call->audit.streamed);
        free(TAKE(call->audit.streamed));
    }
}

void audit_call_response(struct server_call *call, struct bytes framed)
{
    if (!call->streaming && !call->request->is_finished &&
        audit_kind_of_method(call->method, call->message) == AUDIT_WRITE &&
        records_writes(call->request)) {
        call->audit.streamed = xcalloc(1, sizeof(*call->audit.streamed));
        audit_effects_begin(call->audit.streamed, call->method, GRPC_PREFIX_BYTES);
    }
    if (call->audit.streamed != NULL)
        audit_effects_feed(call->audit.streamed, framed);
}

/* ---- events within a call ---- */

void audit_password_checked(const struct server_request *r, struct bytes name, int outcome)
{
    struct audit_record record = record_of(r, NULL);
    struct grpc_status status = grpc_status_of_outcome(outcome);

    record.kind = AUDIT_LOGIN;
    record.user = name;
    audit_describe_status(&record, (int)status.code, status.text);
    audit_write(r->server->audit, &record);
}

void audit_watch_refused(const struct server_call *call, struct bytes key, struct bytes range_end,
                         int outcome)
{
    struct audit_key watched = {.named = {REQUEST_KEY_READ, .key = key, .range_end = range_end}};
    struct audit_record record = record_of(call->request, &watched);
    struct grpc_status status = grpc_status_of_outcome(outcome);

    record.key_count = 1;
    audit_describe_status(&record, (int)status.code, status.text);
    submit(call->request, &record);
}

static void make_detachment(struct audit_record *record)
{
    record->kind = AUDIT_WRITE;
    record->method = "LeaseDetach";
    record->has_ended_keys = false;
    for (size_t i = 0; i < record->key_count; i++)
        record->keys[i] =
            (struct audit_key){.named = {REQUEST_KEY_PUT, .key = record->keys[i].named.key}};
}

void audit_lease_ended(struct server *s, struct bytes message)
{
    struct audit_key keys[AUDIT_KEYS_MAX];
    struct audit_record record = {.kind = AUDIT_EXPIRY, .keys = keys};
    struct proto_lease_end end;

    if (proto_lease_end_decode(message, &end) != 0)
        return;
    if (end.is_expiry) {
        record.lease = end.lease;
        record.revision = (uint64_t)end.revision;
        audit_describe_lease_end(&record, &end);
        if (end.lease == 0)
            make_detachment(&record);
        audit_write(s->audit, &record);
    } else {
        buf_clear(audit_last_revocation(s->audit));
        buf_append_bytes(audit_last_revocation(s->audit), message);
    }
}

static void record_step(struct audit *a, struct audit_record record, const struct etcd_method *step,
                        struct bytes message, struct bytes response)
{
    struct audit_key keys[AUDIT_KEYS_MAX];

    record.kind = AUDIT_WRITE;
    record.keys = keys;
    if (audit_describe_message(&record, step, message, effects_of(a, step, response), response))
        audit_write(a, &record);
}

void audit_step_begin(struct server_call *call, const struct etcd_method *step,
                      struct bytes message)
{
    call->audit.has_steps = true;
    call->audit.step = step;
    call->audit.step_message = message;
}

void audit_step_done(struct server_call *call, struct bytes response)
{
    const struct server_request *r = call->request;

    if (call->audit.step != NULL && records_writes(r))
        record_step(r->server->audit, record_of(r, NULL), call->audit.step,
                    call->audit.step_message, response);
    call->audit.step = NULL;
}

struct audit_deferred {
    struct audit *audit;
    struct audit_record record;
    uint8_t texts[];
};

struct audit_deferred *audit_deferred_new(const struct server_call *call)
{
    struct audit_record record = record_of(call->request, NULL);
    struct audit_deferred *d = xmalloc(sizeof(*d) + record.user.len + record.certificate.len +
                                       record.client.len + record.proxy.len);
    struct bytes *const texts[] = {&record.user, &record.certificate, &record.client,
                                   &record.proxy};

    for (size_t i = 0, at = 0; i < ARRAY_LEN(texts); at += texts[i++]->len)
        if (texts[i]->len != 0)
            texts[i]->data = memcpy(d->texts + at, texts[i]->data, texts[i]->len);
    d->audit = call->request->server->audit;
    d->record = record;
    return d;
}

void audit_deferred_finish(struct audit_deferred *d, struct bytes txn, int outcome,
                           struct bytes response)
{
    struct grpc_status status = grpc_status_of_outcome(outcome);

    audit_describe_status(&d->record, (int)status.code, status.text);
    record_step(d->audit, d->record, &etcd_method_txn, txn,
                outcome == OUT_OK ? response : BYTES_EMPTY);
}

void audit_deferred_free(struct audit_deferred *d)
{
    free(d);
}
