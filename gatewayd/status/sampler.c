/* See sampler.h. A sample costs one short query each to raftd and stored, sent together. */
#include "gatewayd/status/sampler.h"

#include <errno.h>
#include <math.h>
#include <stdlib.h>
#include "gatewayd/backend/backend.h"
#include "gatewayd/backend/watches.h"
#include "gatewayd/gatewayd.h"
#include "gatewayd/status/sample_ring.h"
#include "lib/http/http_server.h"
#include "lib/loop/loop.h"
#include "lib/metrics/metrics.h"
#include "lib/proto/outcome.h"
#include "lib/util/clock.h"
#include "lib/util/xmalloc.h"

enum {
    INTERVAL_MS = SAMPLE_INTERVAL_S * 1000,
    EARLY_MS = 100, /* The timer's clock is coarser than the loop's. */
    DAEMON_WAIT_MS = 2000,
};

static_assert(sizeof(struct sample_ring) < PROTO_REPORT_BYTES_MAX, "a full ring fits in a report");

struct sampler {
    struct gatewayd *gw;
    struct loop_timer *timer;
    struct backend_call raft_call, store_call;
    unsigned int pending;
    struct sample_reading reading;
    struct sample_ring ring;
};

/* ---- sampling ---- */

static void end_step(struct sampler *s)
{
    if (--s->pending == 0)
        sample_ring_add(&s->ring, &s->reading);
}

static void on_raft(struct backend_call *call, int outcome, struct bytes part, uint64_t total_bytes)
{
    struct sampler *s = CONTAINER_OF(call, struct sampler, raft_call);
    struct proto_raft_figures raft;

    if (outcome == OUT_OK && proto_raft_figures_decode(part, &raft) == 0) {
        s->reading.raft = raft;
        if (raft.disk_free_bytes != UINT64_MAX)
            s->reading.values[SAMPLE_DISK_FREE_BYTES] = (double)raft.disk_free_bytes;
    }
    end_step(s);
}

static void on_store(struct backend_call *call, int outcome, struct bytes part,
                     uint64_t total_bytes)
{
    struct sampler *s = CONTAINER_OF(call, struct sampler, store_call);
    double *values = s->reading.values;
    struct proto_store_status store;

    if (outcome == OUT_OK && proto_store_status_decode(part, &store) == 0) {
        s->reading.stored_process = backend_stored_generation(s->gw->backend);
        values[SAMPLE_PUTS] = (double)store.put_total;
        values[SAMPLE_RANGES] = (double)store.range_total;
        values[SAMPLE_TXNS] = (double)store.txn_total;
        values[SAMPLE_DELETES] = (double)store.delete_total;
        values[SAMPLE_DB_BYTES] = (double)store.db_bytes;
        values[SAMPLE_DB_BYTES_IN_USE] = (double)store.db_bytes_in_use;
        values[SAMPLE_QUOTA_BYTES] = store.quota_bytes != 0 ? (double)store.quota_bytes : NAN;
        values[SAMPLE_LEASES] = (double)store.lease_count;
        values[SAMPLE_KEYS] = (double)store.key_count;
    }
    end_step(s);
}

static void read_clients(const struct gatewayd *gw, double *values)
{
    const struct http_counters *http = server_counters(gw->server);
    struct watches_stats watches;

    watches_get_stats(gw->watches, &watches);
    values[SAMPLE_WATCHERS] = (double)watches.watcher_count;
    values[SAMPLE_CONNECTIONS] = (double)http->connections;
    values[SAMPLE_BYTES_IN] = (double)http->bytes_in;
    values[SAMPLE_BYTES_OUT] = (double)http->bytes_out;
}

static void read_member(struct sampler *s)
{
    uint64_t resident = metrics_member_resident_bytes();

    s->reading.values[SAMPLE_MEMORY_BYTES] = resident != 0 ? (double)resident : NAN;
    s->raft_call.deadline_ns = s->reading.at_ns + DAEMON_WAIT_MS * UINT64_C(1000000);
    s->store_call.deadline_ns = s->raft_call.deadline_ns;
    s->pending += 2;
    backend_raft_figures(s->gw->backend, &s->raft_call);
    backend_read(s->gw->backend, &s->store_call, PROTO_READ_STATUS, false);
}

static void on_timer(void *user)
{
    struct sampler *s = user;
    struct gatewayd *gw = s->gw;

    if (s->pending != 0 || gw->stopping)
        return;
    s->reading = sample_reading_empty((loop_now_ms(gw->loop) + EARLY_MS) / INTERVAL_MS,
                                      loop_now_ns(gw->loop));
    s->pending = 1;
    read_clients(gw, s->reading.values);
    if (gw->conf->gateway_index == 0)
        read_member(s);
    end_step(s);
}

struct sampler *sampler_new(struct gatewayd *gw)
{
    struct sampler *s = xcalloc(1, sizeof(*s));

    s->gw = gw;
    s->raft_call.done = on_raft;
    s->store_call.done = on_store;
    s->timer = loop_timer_new(gw->loop, "sampler", on_timer, s);
    loop_timer_start_chore(s->timer, INTERVAL_MS);
    return s;
}

void sampler_free(struct sampler *s)
{
    if (s == NULL)
        return;
    backend_cancel(s->gw->backend, &s->raft_call);
    backend_cancel(s->gw->backend, &s->store_call);
    loop_timer_free(s->timer);
    free(s);
}

/* ---- the report ---- */

void sampler_produce(struct gatewayd *gw, const struct gather_job *job, struct bytes argument)
{
    const struct sample_ring *ring = &gw->sampler->ring;
    struct wire_reader r = wire_reader(argument);
    size_t wanted = wire_get_u32(&r), count = MIN(wanted, sample_ring_count(ring));
    CLEANUP(buf_fini) struct buf part = BUF_INIT;

    wire_put_i64(&part, clock_unix_ns());
    wire_put_i64(&part, (int64_t)loop_clock_ns());
    wire_put_u64(&part, ring->last.slot);
    wire_put_u16(&part, (uint16_t)count);
    wire_put_u8(&part, SAMPLE_SERIES_COUNT);
    for (size_t age = count; age-- > 0;)
        buf_append(&part, sample_ring_row(ring, ring->last.slot - age), sizeof(ring->rows[0]));
    gather_respond(gw, job, buf_bytes(&part));
}

int samples_part_decode(struct bytes part, struct samples_part *ret)
{
    struct wire_reader r = wire_reader(part);

    ret->unix_ns = wire_get_i64(&r);
    ret->monotonic_ns = wire_get_i64(&r);
    ret->last_slot = wire_get_u64(&r);
    ret->row_count = wire_get_u16(&r);
    ret->series_count = wire_get_u8(&r);
    ret->rows = wire_rest(&r);
    if (r.bad || ret->unix_ns < 0 || ret->monotonic_ns < 0 || ret->last_slot > UINT32_MAX ||
        ret->row_count > MIN(ret->last_slot, (uint64_t)SAMPLE_SLOTS) ||
        ret->rows.len < ret->row_count * ret->series_count * sizeof(double))
        return -EBADMSG;
    return 0;
}

double samples_part_value(const struct samples_part *part, uint64_t slot, size_t series)
{
    size_t row;
    double value;

    if (slot > part->last_slot || part->last_slot - slot >= part->row_count ||
        series >= part->series_count)
        return NAN;
    row = part->row_count - 1 - (size_t)(part->last_slot - slot);
    memcpy(&value, part->rows.data + (row * part->series_count + series) * sizeof(value),
           sizeof(value));
    return value;
}
