/*
 * See registration.h.
 *
 *   GRANT --> PUT --> RENEW, every third of the time --> GRANT when the lease is gone
 */
#include "proxyd/upstream/registration.h"

#include <jansson.h>
#include <stdlib.h>
#include <unistd.h>

#include "lib/api/errors.h"
#include "lib/api/methods.h"
#include "lib/etcd/fields.h"
#include "lib/log/log.h"
#include "lib/loop/loop.h"
#include "lib/util/text/go_text.h"
#include "lib/util/macros.h"
#include "lib/util/xmalloc.h"
#include "lib/wire/pb.h"
#include "proxyd/upstream/own_call.h"
#include "proxyd/proxyd.h"

enum { AGAIN_MS = 1000, NO_MEMBER_MS = 50, HOST_BYTES_MAX = 256 };

struct registration {
    struct proxyd *p;
    struct loop_timer *timer;
    struct own_call *call;
    uint64_t tried;
    enum { GRANT, PUT, RENEW } step;
    uint64_t lease, ttl_s;
    bool told; /* that it does not work */
};

static void put_host(struct buf *b)
{
    char host[HOST_BYTES_MAX] = "";

    (void)gethostname(host, sizeof(host) - 1);
    buf_append_bytes(b, bytes_str(host));
}

/* ---- this one's key ---- */

static void put_value(const struct proxyd *p, struct buf *out)
{
    CLEANUP(buf_fini) struct buf host = BUF_INIT;
    CLEANUP(buf_fini) struct buf about = BUF_INIT;

    put_host(&host);
    buf_appendf(&about, "{\"name\":");
    go_text_json(&about, buf_bytes(&host));
    buf_appendf(&about, "}");
    buf_appendf(out, "{\"Op\":0,\"Addr\":");
    go_text_json(out, bytes_str(p->conf->advertise));
    buf_appendf(out, ",\"Metadata\":");
    go_text_json(out, buf_bytes(&about));
    buf_appendf(out, "}");
}

static void put_request(const struct registration *r, struct buf *out)
{
    const struct proxyd_conf *c = r->p->conf;
    CLEANUP(buf_fini) struct buf text = BUF_INIT;

    if (r->step == GRANT) {
        pb_put_u64(out, PB_LEASE_GRANT_REQUEST__TTL, c->resolver_ttl_s);
    } else if (r->step == RENEW) {
        pb_put_u64(out, PB_LEASE_KEEP_ALIVE_REQUEST__ID, r->lease);
    } else {
        buf_appendf(&text, "%s%s/%s", c->namespace, c->resolver_prefix, c->advertise);
        pb_put_bytes(out, PB_PUT_REQUEST__KEY, buf_bytes(&text));
        buf_clear(&text);
        put_value(r->p, &text);
        pb_put_bytes(out, PB_PUT_REQUEST__VALUE, buf_bytes(&text));
        pb_put_u64(out, PB_PUT_REQUEST__LEASE, r->lease);
    }
}

static void take_answer(struct registration *r, struct bytes message)
{
    uint64_t ttl_s = pb_find_u64(message, PB_LEASE_KEEP_ALIVE_RESPONSE__TTL);

    if (r->step == GRANT) {
        r->lease = pb_find_u64(message, PB_LEASE_GRANT_RESPONSE__ID);
        r->ttl_s = MAX(ttl_s, UINT64_C(1));
        r->step = PUT;
        loop_timer_start(r->timer, 0, 0);
        return;
    }
    if (r->step == PUT)
        log_info("registered \"%s\" below %s with a lease of %u s", r->p->conf->advertise,
                 r->p->conf->resolver_prefix, (unsigned int)r->ttl_s);
    if (r->step == RENEW && (int64_t)ttl_s <= 0) {
        log_warn("the lease of this proxy's registration has expired; registering again");
        r->step = GRANT;
        loop_timer_start(r->timer, 0, 0);
        return;
    }
    r->step = RENEW;
    r->told = false;
    loop_timer_start(r->timer, r->ttl_s * 1000 / 3, 0);
}

static void on_answer(void *user, int code, struct bytes message)
{
    struct registration *r = user;

    r->call = NULL;
    if (code == 0) {
        take_answer(r, message);
        return;
    }
    if (!r->told)
        log_warn(
            "this proxy cannot be registered: %.*s (gRPC code %d)%s", (int)message.len,
            (const char *)message.data, code,
            grpc_outcome_of_text(message) == OUT_USER_EMPTY
                ? "; it has no credentials, so remove --resolver-prefix and --resolver-ttl while authentication is enabled"
                : "");
    r->told = true;
    if (r->step == PUT) /* the lease may be what is wrong */
        r->step = GRANT;
    loop_timer_start(r->timer, AGAIN_MS, 0);
}

static void on_timer(void *user)
{
    const char *const paths[] = {[GRANT] = etcd_method_lease_grant.path,
                                 [PUT] = etcd_method_put.path,
                                 [RENEW] = etcd_method_lease_keep_alive.path};
    struct registration *r = user;
    CLEANUP(buf_fini) struct buf request = BUF_INIT;

    put_request(r, &request);
    r->call = own_call_start(r->p,
                             &(struct own_call_args){.path = paths[r->step],
                                                     .message = buf_bytes(&request),
                                                     .repeatable = r->step == RENEW,
                                                     .done = on_answer,
                                                     .user = r},
                             &r->tried);
    if (r->call == NULL)
        loop_timer_start(r->timer, NO_MEMBER_MS, 0);
}

struct registration *registration_new(struct proxyd *p)
{
    struct registration *r;

    if (*p->conf->resolver_prefix == '\0')
        return NULL;
    r = xcalloc(1, sizeof(*r));
    r->p = p;
    r->timer = loop_timer_new(p->loop, "registration", on_timer, r);
    loop_timer_start(r->timer, 0, 0);
    return r;
}

void registration_free(struct registration *r)
{
    if (r == NULL)
        return;
    own_call_forget(r->call);
    loop_timer_free(r->timer);
    free(r);
}

/* ---- everybody's ---- */

void registration_put_request(const struct proxyd *p, struct buf *out)
{
    CLEANUP(buf_fini) struct buf key = BUF_INIT;

    buf_appendf(&key, "%s%s/", p->conf->namespace, p->conf->resolver_prefix);
    pb_put_bytes(out, PB_RANGE_REQUEST__KEY, buf_bytes(&key));
    key.data[key.len - 1]++; /* the first behind all that begin so */
    pb_put_bytes(out, PB_RANGE_REQUEST__RANGE_END, buf_bytes(&key));
}

static void put_member(struct buf *out, struct bytes name, struct bytes url)
{
    CLEANUP(buf_fini) struct buf member = BUF_INIT;

    pb_put_bytes(&member, PB_MEMBER__NAME, name);
    pb_put_bytes(&member, PB_MEMBER__CLIENT_URLS, url);
    pb_put_message(out, PB_MEMBER_LIST_RESPONSE__MEMBERS, buf_bytes(&member));
}

static struct bytes text_in(const json_t *object, const char *name)
{
    const char *text = json_string_value(json_object_get(object, name));

    return text != NULL ? bytes_str(text) : BYTES_EMPTY;
}

/* False: it is no proxy's. */
static bool put_registered(struct buf *out, struct bytes key_value)
{
    struct pb_reader r = pb_reader(key_value);
    struct pb_field f;
    json_t *value = NULL, *about;
    struct bytes url, text;

    while (value == NULL && pb_next(&r, &f))
        if (f.number == PB_KEY_VALUE__VALUE && f.type == PB_LENGTH)
            value = json_loadb((const char *)f.bytes.data, f.bytes.len, 0, NULL);
    url = text_in(value, "Addr");
    text = text_in(value, "Metadata");
    about = text.len != 0 ? json_loadb((const char *)text.data, text.len, 0, NULL) : NULL;
    if (url.len != 0)
        put_member(out, text_in(about, "name"), url);
    json_decref(about);
    json_decref(value);
    return url.len != 0;
}

bool registration_put_list(const struct proxyd *p, struct bytes response, struct buf *out)
{
    CLEANUP(buf_fini) struct buf host = BUF_INIT;
    struct pb_reader r = pb_reader(response);
    struct pb_field f;
    bool found = false;

    while (pb_next(&r, &f)) {
        if (f.number == PB_RANGE_RESPONSE__HEADER)
            pb_put_field(out, &f);
        else if (f.number == PB_RANGE_RESPONSE__KVS && f.type == PB_LENGTH)
            found = put_registered(out, f.bytes) || found;
    }
    put_host(&host);
    if (!found)
        put_member(out, buf_bytes(&host), bytes_str(p->conf->advertise));
    return !r.bad;
}
