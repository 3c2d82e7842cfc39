/*
 * See pulse.h. A member is silent when a question has been open for three beats longer than its usual
 * round trip, and no other connection has brought a byte either: on a saturated link the response
 * queues behind bulk data. Beats are counted, so that a pause of this process is not blamed on the member.
 */
#include "proxyd/upstream/pulse.h"

#include <errno.h>
#include <stdlib.h>

#include "lib/api/methods.h"
#include "lib/etcd/fields.h"
#include "lib/http/http_client.h"
#include "lib/loop/loop.h"
#include "lib/server/request.h"
#include "lib/util/macros.h"
#include "lib/util/xmalloc.h"
#include "proxyd/proxyd.h"
#include "proxyd/upstream/grpc_call.h"
#include "proxyd/upstream/peek.h"

enum {
    BEATS_PER_TIMEOUT = 5,
    SILENT_BEATS = 3,
    BEAT_MS_MIN = 20,
    BEAT_MS_MAX = 10000,
    RETRY_MS = 1000, /* until the election timeout is known */
    RESPONSE_BYTES_MAX = 256,
    STATUS_SERVING = 1,
};

struct pulse {
    struct pulse_args args;
    struct loop_timer *timer;
    struct http_call *call;
    struct buf response;
    enum fitness told;
    uint64_t beat_ms; /* 0: not known */
    uint64_t asked_ms, last_trip_ms;
    uint64_t usual_trip_ms; /* the shorter of the last two, so that one pause does not count */
    uint64_t seen_bytes, quiet_beats;
    uint64_t calls_total;
    bool reports_state;
};

static void on_data(void *user, struct http_call *call, struct bytes data)
{
    struct pulse *p = user;

    if (p->response.len < RESPONSE_BYTES_MAX)
        buf_append_bytes(&p->response, data);
}

static bool says_serving(const struct pulse *p)
{
    struct bytes frames = buf_bytes(&p->response), message;

    return grpc_frame_next(&frames, &message) &&
           pb_find_u64(message, PB_HEALTH_CHECK_RESPONSE__STATUS) == STATUS_SERVING;
}

static void set_pace(struct pulse *p, uint64_t election_ms)
{
    uint64_t trip_ms = loop_now_ms(p->args.p->loop) - p->asked_ms;
    uint64_t beat_ms =
        MIN(MAX(election_ms / BEATS_PER_TIMEOUT, (uint64_t)BEAT_MS_MIN), (uint64_t)BEAT_MS_MAX);

    p->usual_trip_ms = p->beat_ms != 0 ? MIN(trip_ms, p->last_trip_ms) : trip_ms;
    p->last_trip_ms = trip_ms;
    if (beat_ms != p->beat_ms)
        loop_timer_start_chore(p->timer, beat_ms);
    p->beat_ms = beat_ms;
}

static void on_closed(void *user, struct http_call *call, int error)
{
    struct pulse *p = user;
    uint64_t election_ms;

    if (error == -ECANCELED)
        return; /* p is freed */
    p->call = NULL;
    p->quiet_beats = 0;
    election_ms = peek_number(http_call_header(call, SERVER_ELECTION_FIELD));
    p->reports_state = p->reports_state || election_ms != 0;
    if (election_ms != 0)
        set_pace(p, election_ms);
    else if (p->args.is_only_check && !p->reports_state)
        set_pace(p, RETRY_MS * BEATS_PER_TIMEOUT);
    if (p->beat_ms != 0) {
        bool is_fit =
            p->reports_state ? says_serving(p) : fitness_of_check(call, error) == FITNESS_FIT;

        p->told = is_fit ? FITNESS_FIT : FITNESS_STALLED;
        p->args.on_news(p->args.user);
    } else if (fitness_of_check(call, error) == FITNESS_FIT) {
        loop_timer_stop(p->timer); /* It was free to respond, and does not know the service. */
    }
}

static void ask(struct pulse *p)
{
    static const struct http_call_handler handler = {.on_data = on_data, .on_closed = on_closed};
    const struct caller needs_leader = {.requires_leader = true};
    CLEANUP(buf_fini) struct buf request = BUF_INIT, frame = BUF_INIT;

    pb_put_bytes(&request, PB_HEALTH_CHECK_REQUEST__SERVICE, BYTES_LIT(SERVER_MEMBER_SERVICE));
    grpc_frame_put(&frame, buf_bytes(&request));
    buf_clear(&p->response);
    p->asked_ms = loop_now_ms(p->args.p->loop);
    p->call = grpc_call_start(
        p->args.client,
        &(struct grpc_call_args){.proxy_id = p->args.p->id,
                                 .path = etcd_method_health_check.path,
                                 .caller = p->args.is_only_check ? &needs_leader : NULL,
                                 .frames = buf_bytes(&frame),
                                 .skips_hold = true,
                                 .handler = &handler,
                                 .user = p});
    p->calls_total += p->call != NULL;
}

static void on_timer(void *user)
{
    struct pulse *p = user;
    uint64_t bytes = p->args.bytes_received(p->args.user);

    p->quiet_beats = p->call != NULL && bytes == p->seen_bytes ? p->quiet_beats + 1 : 0;
    p->seen_bytes = bytes;
    if (p->call == NULL)
        ask(p);
    if (p->beat_ms == 0)
        return;
    p->args.on_news(p->args.user);
    p->args.on_beat(p->args.user);
}

struct pulse *pulse_new(const struct pulse_args *args)
{
    struct pulse *p = xcalloc(1, sizeof(*p));

    p->args = *args;
    p->told = FITNESS_UNKNOWN;
    p->timer = loop_timer_new(args->p->loop, "pulse", on_timer, p);
    loop_timer_start(p->timer, RETRY_MS, RETRY_MS);
    ask(p);
    return p;
}

void pulse_free(struct pulse *p)
{
    if (p == NULL)
        return;
    if (p->call != NULL)
        http_call_cancel(p->call);
    loop_timer_free(p->timer);
    buf_fini(&p->response);
    free(p);
}

uint64_t pulse_open_calls(const struct pulse *p)
{
    return p != NULL && p->call != NULL;
}

uint64_t pulse_calls_total(const struct pulse *p)
{
    return p != NULL ? p->calls_total : 0;
}

enum fitness pulse_fitness(const struct pulse *p)
{
    if (p == NULL || p->beat_ms == 0)
        return FITNESS_UNKNOWN;
    return p->quiet_beats >= SILENT_BEATS + p->usual_trip_ms / p->beat_ms ? FITNESS_SILENT
                                                                          : p->told;
}
