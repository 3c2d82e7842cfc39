/* The activity report that members exchange: its round trip, and what damaged ones may cause. */
#include <criterion/criterion.h>
#include <errno.h>
#include <stdlib.h>

#include "gatewayd/activity/counters.h"
#include "gatewayd/gatewayd.h"
#include "gatewayd/backend/backend.h"
#include "gatewayd/backend/gather.h"
#include "lib/loop/loop.h"
#include "lib/util/buf.h"
#include "lib/util/prng.h"
#include "lib/util/xmalloc.h"
#include "lib/wire/wire.h"

static struct buf report;
static struct proto_auth_state auth_state;
static bool is_refused;

const struct proto_auth_state *backend_auth_state(const struct backend *b)
{
    return &auth_state;
}

void gather_fail(struct gatewayd *gw, const struct gather_job *job)
{
    is_refused = true;
}

void gather_respond(struct gatewayd *gw, const struct gather_job *job, struct bytes part)
{
    buf_clear(&report);
    buf_append_bytes(&report, part);
}

/* Each list gets that many names of the greatest length, with one request each, in two seconds. */
static void make_report(uint32_t name_count)
{
    struct gatewayd gw = {0};
    uint8_t name[HITTER_NAME_BYTES_MAX] = {0};
    struct activity_counts *now;
    struct buf window = BUF_INIT;

    gw.loop = loop_new();
    cr_assert_not_null(gw.loop);
    activity_report(&gw, NULL, BYTES_EMPTY);
    now = activity_current(gw.activity);
    now->total[ACTIVITY_REQUESTS] = name_count;
    for (uint32_t i = 0; i < name_count; i++) {
        memcpy(name, &i, sizeof(i));
        for (size_t list = 0; list < ACTIVITY_LIST_COUNT; list++)
            heavy_hitters_add(&now->lists[list], bytes_of(name, sizeof(name)),
                              (uint64_t[HITTER_COLUMNS]){[ACTIVITY_REQUESTS] = 1});
    }
    activity_report(&gw, NULL, BYTES_EMPTY);
    wire_put_u32(&window, 2000);
    memcpy(report.data, window.data, window.len);
    buf_fini(&window);
    activity_free(gw.activity);
    loop_free(gw.loop);
}

static void free_report(void)
{
    buf_fini(&report);
}

TestSuite(activity_report, .fini = free_report);

Test(activity_report, the_largest_fits_and_may_be_extended)
{
    CLEANUP(freep) struct activity_counts *rates = xcalloc(1, sizeof(*rates));

    make_report(5000);
    cr_assert_leq(report.len, PROTO_REPORT_BYTES_MAX);
    buf_appendf(&report, "fields of a later release");
    cr_assert_eq(activity_add_report(rates, buf_bytes(&report)), 2000);
    cr_assert_eq(rates->total[ACTIVITY_REQUESTS], 2500 * ACTIVITY_RATE_SCALE);
    cr_assert_eq(rates->lists[ACTIVITY_PREFIXES].count, HITTERS_MAX / 2);
}

Test(activity_report, is_refused_to_a_member_with_older_permissions)
{
    CLEANUP(buf_fini) struct buf argument = BUF_INIT;
    struct gatewayd gw = {0};

    auth_state = (struct proto_auth_state){.enabled = true, .revision = 7};
    activity_put_argument(&gw, &argument);
    auth_state.revision++;
    activity_report(&gw, NULL, buf_bytes(&argument));
    cr_assert(is_refused);
    cr_assert_eq(report.len, 0);
}

Test(activity_report, a_truncated_one_adds_nothing)
{
    CLEANUP(freep) struct activity_counts *rates = xcalloc(1, sizeof(*rates));

    make_report(3);
    for (size_t len = 0; len < report.len; len++)
        cr_assert_eq(activity_add_report(rates, bytes_of(report.data, len)), -EBADMSG, "%zu", len);
    cr_assert_eq(rates->total[ACTIVITY_REQUESTS], 0);
    for (size_t list = 0; list < ACTIVITY_LIST_COUNT; list++)
        cr_assert_eq(rates->lists[list].count, 0);
}

/* Arbitrary names and overflowing counts fill the tables, which must then still make room. */
Test(activity_report, damaged_ones_keep_the_tables_bounded)
{
    CLEANUP(freep) struct activity_counts *rates = xcalloc(1, sizeof(*rates));
    struct prng p;

    prng_init(&p, 1);
    make_report(100);
    for (int round = 0; round < 1500; round++) {
        CLEANUP(buf_fini) struct buf damaged = BUF_INIT;

        buf_append_bytes(&damaged, buf_bytes(&report));
        for (int i = 0; i < 60; i++)
            damaged.data[prng_below(&p, damaged.len)] = (uint8_t)prng_below(&p, 256);
        (void)activity_add_report(rates, buf_bytes(&damaged));
        for (size_t list = 0; list < ACTIVITY_LIST_COUNT; list++)
            cr_assert_leq(rates->lists[list].count, HITTERS_MAX);
    }
    cr_assert(rates->lists[ACTIVITY_PREFIXES].has_dropped);
}
