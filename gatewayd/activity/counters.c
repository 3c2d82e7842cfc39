/*
 * See counters.h. The window is a ring of periods, of which the oldest is cleared for reuse.
 *
 * A report is: u32 milliseconds, the total's counts, and for each list a u16 number of rows, each
 * with its name, counts and credits. Later releases may append more.
 */
#include "gatewayd/activity/counters.h"

#include <stdio.h>
#include <stdlib.h>

#include "gatewayd/gatewayd.h"
#include "gatewayd/backend/backend.h"
#include "gatewayd/backend/gather.h"
#include "lib/loop/loop.h"
#include "lib/util/xmalloc.h"
#include "lib/wire/wire.h"

#define HEALTH_CHECKS "(health checks)"

enum {
    PERIOD_MS = 2000,
    /* A proxy sends about 8 per second by default, and 53 at the shortest election timeout. */
    ROUTINE_CHECKS_MAX = 60 * PERIOD_MS / 1000,
    PERIOD_COUNT = 6, /* five complete ones and the current one */
    IDLE_MS = 60000,
    RATE_WINDOW_MS_MIN = 1000, /* One request in the first millisecond is not 1000 per second. */
    ROW_BYTES_MAX = 4 + HITTER_NAME_BYTES_MAX + 2 * 8 * HITTER_COLUMNS,
    HELD_BACK_PER_COLUMN = 50,
    ROWS_MAX = ACTIVITY_HELD_BACK * HITTERS_MAX / 2 + HITTER_COLUMNS * HELD_BACK_PER_COLUMN,
};
static_assert((ROWS_MAX + ACTIVITY_LIST_COUNT) * ROW_BYTES_MAX <= PROTO_REPORT_BYTES_MAX,
              "a report fits");

struct activity {
    struct loop_timer *timer;
    uint64_t asked_ms;
    size_t current;
    uint64_t began_ms[PERIOD_COUNT];
    struct activity_counts periods[PERIOD_COUNT];
};

struct activity_counts *activity_current(struct activity *a)
{
    return &a->periods[a->current];
}

void activity_add_health_check(struct activity *a, struct bytes client,
                               const uint64_t counts[HITTER_COLUMNS])
{
    char name[HITTER_NAME_BYTES_MAX + 1];

    snprintf(name, sizeof(name), "%.*s " HEALTH_CHECKS, (int)client.len, (const char *)client.data);
    heavy_hitters_add(&activity_current(a)->lists[ACTIVITY_CLIENTS], bytes_str(name), counts);
}

void activity_free(struct activity *a)
{
    if (a == NULL)
        return;
    loop_timer_free(a->timer);
    free(a);
}

static void on_period_over(void *user)
{
    struct gatewayd *gw = user;
    struct activity *a = gw->activity;
    uint64_t now_ms = loop_now_ms(gw->loop);

    if (now_ms - a->asked_ms >= IDLE_MS) {
        activity_free(TAKE(gw->activity));
        return;
    }
    a->current = (a->current + 1) % PERIOD_COUNT;
    a->began_ms[a->current] = now_ms;
    memset(activity_current(a)->total, 0, sizeof(activity_current(a)->total));
    for (size_t list = 0; list < ACTIVITY_LIST_COUNT; list++)
        heavy_hitters_clear(&activity_current(a)->lists[list]);
}

static struct activity *activity_new(struct gatewayd *gw)
{
    struct activity *a = xcalloc(1, sizeof(*a));

    for (size_t i = 0; i < PERIOD_COUNT; i++)
        a->began_ms[i] = loop_now_ms(gw->loop);
    a->timer = loop_timer_new(gw->loop, "activity period", on_period_over, gw);
    loop_timer_start(a->timer, PERIOD_MS, PERIOD_MS);
    return a;
}

/* ---- writing a report ---- */

static void put_columns(struct buf *out, const uint64_t values[HITTER_COLUMNS])
{
    for (size_t column = 0; column < HITTER_COLUMNS; column++)
        wire_put_u64(out, values[column]);
}

/* Routine health checks share one row, or a proxy on every host would fill the list. An address that
 * sends more keeps its own. */
static struct bytes reported_name(const struct hitter *row, size_t list)
{
    struct bytes name = hitter_name(row), mark = BYTES_LIT(HEALTH_CHECKS);
    bool is_routine = list == ACTIVITY_CLIENTS &&
                      row->counts[ACTIVITY_REQUESTS] <= ROUTINE_CHECKS_MAX &&
                      memmem(name.data, name.len, mark.data, mark.len) != NULL;

    return is_routine ? mark : name;
}

static void put_list(struct buf *out, const struct activity *a, size_t list)
{
    CLEANUP(freep) struct heavy_hitters *sum = xmalloc(sizeof(*sum));
    const struct hitter *rows[HITTERS_MAX];
    size_t count;

    heavy_hitters_clear(sum);
    for (size_t period = 0; period < PERIOD_COUNT; period++) {
        const struct heavy_hitters *h = &a->periods[period].lists[list];

        for (const struct hitter *row = h->rows; row < h->rows + h->count; row++)
            heavy_hitters_merge(sum, reported_name(row, list), row->counts, row->credits);
    }
    heavy_hitters_shrink(sum);
    for (count = 0; count < sum->count; count++)
        rows[count] = &sum->rows[count];
    if (list == ACTIVITY_HELD_BACK)
        count = heavy_hitters_top(sum, HELD_BACK_PER_COLUMN, rows);
    wire_put_u16(out, (uint16_t)count);
    for (size_t i = 0; i < count; i++) {
        wire_put_bytes(out, hitter_name(rows[i]));
        put_columns(out, rows[i]->counts);
        put_columns(out, rows[i]->credits);
    }
}

void activity_put_argument(const struct gatewayd *gw, struct buf *out)
{
    proto_auth_state_encode(out, backend_auth_state(gw->backend));
}

/* A member that lags may have admitted a user who has lost the permission since. */
static bool is_asker_behind(const struct gatewayd *gw, struct bytes argument)
{
    const struct proto_auth_state *own = backend_auth_state(gw->backend);
    struct proto_auth_state asker;

    return proto_auth_state_decode(argument, &asker) == 0 &&
           ((own->enabled && (!asker.enabled || asker.revision < own->revision)) ||
            (own->v2_enabled && !asker.v2_enabled));
}

void activity_report(struct gatewayd *gw, const struct gather_job *job, struct bytes argument)
{
    CLEANUP(buf_fini) struct buf out = BUF_INIT;
    uint64_t total[HITTER_COLUMNS] = {0};
    struct activity *a;

    if (is_asker_behind(gw, argument)) {
        gather_fail(gw, job);
        return;
    }
    if (gw->activity == NULL)
        gw->activity = activity_new(gw);
    a = gw->activity;
    a->asked_ms = loop_now_ms(gw->loop);
    for (size_t period = 0; period < PERIOD_COUNT; period++)
        for (size_t column = 0; column < HITTER_COLUMNS; column++)
            total[column] += a->periods[period].total[column];
    wire_put_u32(&out, (uint32_t)(a->asked_ms - a->began_ms[(a->current + 1) % PERIOD_COUNT]));
    put_columns(&out, total);
    for (size_t list = 0; list < ACTIVITY_LIST_COUNT; list++)
        put_list(&out, a, list);
    gather_respond(gw, job, buf_bytes(&out));
}

/* ---- reading a report ---- */

static void get_rates(struct wire_reader *r, uint32_t window_ms, uint64_t ret[HITTER_COLUMNS])
{
    for (size_t column = 0; column < HITTER_COLUMNS; column++)
        ret[column] = wire_get_u64(r) * 1000 * ACTIVITY_RATE_SCALE /
                      MAX(window_ms, (uint32_t)RATE_WINDOW_MS_MIN);
}

/* With `rates` NULL it only validates. */
static int64_t read_report(struct activity_counts *rates, struct bytes report)
{
    struct wire_reader r = wire_reader(report);
    uint32_t window_ms = wire_get_u32(&r);
    uint64_t counts[HITTER_COLUMNS], credits[HITTER_COLUMNS];

    get_rates(&r, window_ms, counts);
    for (size_t column = 0; rates != NULL && column < HITTER_COLUMNS; column++)
        rates->total[column] += counts[column];
    for (size_t list = 0; list < ACTIVITY_LIST_COUNT; list++) {
        for (size_t left = wire_get_u16(&r); left > 0 && !r.bad; left--) {
            struct bytes name = wire_get_bytes(&r);

            get_rates(&r, window_ms, counts);
            get_rates(&r, window_ms, credits);
            if (rates != NULL)
                heavy_hitters_merge(&rates->lists[list], name, counts, credits);
        }
    }
    return r.bad ? -EBADMSG : (int64_t)window_ms;
}

int64_t activity_add_report(struct activity_counts *rates, struct bytes report)
{
    return read_report(NULL, report) < 0 ? -EBADMSG : read_report(rates, report);
}
