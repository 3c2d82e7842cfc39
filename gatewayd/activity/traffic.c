/* See traffic.h. */
#include "gatewayd/activity/traffic.h"

#include <stdio.h>

#include "gatewayd/activity/counters.h"
#include "gatewayd/gatewayd.h"
#include "lib/api/request_keys.h"
#include "lib/http/http_path.h"
#include "lib/server/call.h"
#include "lib/server/client.h"
#include "lib/util/cluster/key_prefix.h"

enum { HEALTH_CHECK_BYTES_MAX = 256, WAITED_DIGITS_MAX = 6 };

/* The route and the size decide, and no header, so that other load cannot pass for a health check. */
static bool is_health_check(const struct server_request *r, const uint64_t counts[HITTER_COLUMNS])
{
    if (counts[ACTIVITY_BYTES_IN] > HEALTH_CHECK_BYTES_MAX)
        return false;
    if (r->method != NULL)
        return r->method == &etcd_method_health_check || r->method == &etcd_method_status;
    return r->route != NULL &&
           (strcmp(r->route, "/health") == 0 || strcmp(r->route, "/livez") == 0 ||
            strcmp(r->route, "/readyz") == 0);
}

static void count_caller(struct activity *a, const struct server_request *r,
                         const uint64_t counts[HITTER_COLUMNS])
{
    struct activity_counts *now = activity_current(a);

    for (size_t column = 0; column < HITTER_COLUMNS; column++)
        now->total[column] += counts[column];
    if (is_health_check(r, counts))
        activity_add_health_check(a, server_request_client(r), counts);
    else
        heavy_hitters_add(&now->lists[ACTIVITY_CLIENTS], server_request_client(r), counts);
    if (r->user != NULL)
        heavy_hitters_add(&now->lists[ACTIVITY_USERS], bytes_str(r->user), counts);
}

static void count_prefix(struct activity *a, struct bytes name,
                         const uint64_t counts[HITTER_COLUMNS])
{
    if (name.len != 0)
        heavy_hitters_add(&activity_current(a)->lists[ACTIVITY_PREFIXES], name, counts);
}

/* ---- v3 ---- */

static struct bytes prefix_of_range(struct bytes key, struct bytes range_end)
{
    bool starts_at_first_key = key.len == 0 || (key.len == 1 && key.data[0] == 0);

    if (starts_at_first_key && bytes_eq(range_end, BYTES_LIT("\0")))
        return BYTES_LIT("(all keys)");
    return key_prefix(key);
}

/* A proxy checks its members by reading an empty range and the key "\0", which concerns no data. */
static bool is_probe(const struct request_key *k)
{
    if (k->use != REQUEST_KEY_READ || bytes_eq(k->range_end, BYTES_LIT("\0")))
        return false;
    return k->range_end.len != 0 ? bytes_cmp(k->key, k->range_end) >= 0
                                 : bytes_eq(k->key, BYTES_LIT("\0"));
}

static void count_v3_key(struct activity *a, const struct etcd_method *method, struct bytes message,
                         const uint64_t counts[HITTER_COLUMNS])
{
    struct request_key chosen = request_keys_main(method, message);
    struct key_prefix_room room;
    bool is_queue; /* The key is the name of a lock or election. */

    if (is_probe(&chosen))
        return;
    is_queue = chosen.use == REQUEST_KEY_LOCK || method == &etcd_method_leader ||
               method == &etcd_method_observe;
    count_prefix(a,
                 is_queue ? key_prefix_below(chosen.key, &room)
                          : prefix_of_range(chosen.key, chosen.range_end),
                 counts);
}

static void count_call(struct activity *a, const struct server_request *r, size_t sent)
{
    const struct server_call *call = r->state; /* NULL if it was refused before its body */
    struct bytes message = call != NULL ? call->message : BYTES_EMPTY;
    uint64_t counts[HITTER_COLUMNS] = {[ACTIVITY_BYTES_OUT] = sent};

    if (!r->has_sent && r->method->type != GRPC_BIDI_STREAM) {
        counts[ACTIVITY_REQUESTS] = 1;
        counts[ACTIVITY_WRITES] = !etcd_request_reads(r->method, message);
        counts[ACTIVITY_BYTES_IN] = message.len;
    }
    count_caller(a, r, counts);
    count_v3_key(a, r->method, message, counts);
}

/* ---- v2 and other HTTP ---- */

static bool is_about_v2_keys(const struct server_request *r)
{
    return r->protocol == SERVER_V2 && strcmp(r->route, "/v2/keys") == 0;
}

static void count_v2_key(struct activity *a, const struct server_request *r,
                         const uint64_t counts[HITTER_COLUMNS])
{
    CLEANUP(buf_fini) struct buf plain = BUF_INIT;
    struct bytes path = http_path_only(http_req_path(r->http)), bad;
    size_t route_len = strlen(r->route);
    struct key_prefix_room room;

    if (path.len != 0 && memchr(path.data, '%', path.len) != NULL) {
        (void)http_unescape(&plain, path, false, &bad);
        path = buf_bytes(&plain);
    }
    if (path.len < route_len)
        return;
    path = bytes_of(path.data + route_len, path.len - route_len);
    count_prefix(a, key_prefix_of_v2(path, false, &room), counts);
}

static void count_http(struct activity *a, const struct server_request *r, size_t sent)
{
    const uint64_t counts[HITTER_COLUMNS] = {
        [ACTIVITY_REQUESTS] = 1,
        [ACTIVITY_WRITES] = r->protocol == SERVER_V2 && (server_request_verb_is(r, "PUT") ||
                                                         server_request_verb_is(r, "POST") ||
                                                         server_request_verb_is(r, "DELETE")),
        [ACTIVITY_BYTES_IN] = http_req_path(r->http).len + http_req_body(r->http).len,
        [ACTIVITY_BYTES_OUT] = sent,
    };

    count_caller(a, r, counts);
    if (is_about_v2_keys(r))
        count_v2_key(a, r, counts);
}

/* ---- the hooks ---- */

static uint64_t waited_at_proxy_us(const struct server_request *r)
{
    struct bytes text = http_req_header(r->http, SERVER_WAITED_FIELD);
    uint64_t ms = 0;

    for (size_t i = 0; i < MIN(text.len, (size_t)WAITED_DIGITS_MAX); i++)
        ms = 10 * ms + (uint8_t)(text.data[i] - '0') % 10;
    return 1000 * ms;
}

static void count_wait(struct activity *a, const struct server_request *r)
{
    const uint64_t counts[HITTER_COLUMNS] = {
        [ACTIVITY_DELAYED] = 1, [ACTIVITY_WAITED_US] = r->queued_ns / 1000 + waited_at_proxy_us(r)};
    struct bytes client = server_request_client(r);
    char name[HITTER_NAME_BYTES_MAX + 1];

    if (counts[ACTIVITY_WAITED_US] == 0)
        return;
    if (r->user != NULL) {
        snprintf(name, sizeof(name), "%.*s %s", (int)client.len, (const char *)client.data,
                 r->user);
        client = bytes_str(name);
    }
    heavy_hitters_add(&activity_current(a)->lists[ACTIVITY_HELD_BACK], client, counts);
}

static void count(struct activity *a, const struct server_request *r, size_t sent)
{
    if (!r->has_sent)
        count_wait(a, r);
    if (r->method != NULL)
        count_call(a, r, sent);
    else
        count_http(a, r, sent);
}

void activity_on_sent(void *gatewayd, const struct server_request *r, size_t len)
{
    const struct gatewayd *gw = gatewayd;

    if (gw->activity != NULL && !r->is_finished)
        count(gw->activity, r, len);
}

void activity_on_finished(void *gatewayd, const struct server_request *r)
{
    const struct gatewayd *gw = gatewayd;

    if (gw->activity != NULL && !r->has_sent)
        count(gw->activity, r, 0);
}

void activity_on_message(struct gatewayd *gw, const struct server_request *r, struct bytes message)
{
    const uint64_t counts[HITTER_COLUMNS] = {
        [ACTIVITY_REQUESTS] = 1, [ACTIVITY_BYTES_IN] = message.len};

    if (gw->activity == NULL)
        return;
    count_caller(gw->activity, r, counts);
    count_v3_key(gw->activity, r->method, message, counts);
}

void activity_on_events(struct gatewayd *gw, struct bytes key, struct bytes range_end, size_t len)
{
    if (gw->activity != NULL)
        count_prefix(gw->activity, prefix_of_range(key, range_end),
                     (uint64_t[HITTER_COLUMNS]){[ACTIVITY_BYTES_OUT] = len});
}

void activity_on_v2_data(struct gatewayd *gw, const struct server_request *r, struct bytes path,
                         bool is_directory, size_t len)
{
    const uint64_t counts[HITTER_COLUMNS] = {[ACTIVITY_BYTES_OUT] = len};
    struct key_prefix_room room;

    if (gw->activity == NULL)
        return;
    count_caller(gw->activity, r, counts);
    if (is_about_v2_keys(r))
        count_prefix(gw->activity, key_prefix_of_v2(path, is_directory, &room), counts);
}
