/* Counts snapshot transfers, and writes their metrics. */
#include "raftd/keyspace/transfers.h"

#include <inttypes.h>
#include <stdio.h>

static struct transfer_figures *figures_of(struct transfers *t, uint64_t peer_id,
                                           enum transfer_direction d)
{
    static const struct transfer_figures empty = {
        .durations = {.first_ns = 100000000, .buckets = 10}};
    size_t i = 0;

    while (i < t->count && t->list[i].peer_id != peer_id)
        i++;
    if (i == TRANSFERS_PEERS_MAX)
        return NULL;
    if (i == t->count)
        t->list[t->count++] =
            (struct peer_transfers){.peer_id = peer_id, .sent = empty, .received = empty};
    return d == TRANSFER_SEND ? &t->list[i].sent : &t->list[i].received;
}

uint64_t transfers_new_id(struct transfers *t)
{
    return ++t->last_id;
}

void transfers_begin(struct transfers *t, uint64_t peer_id, enum transfer_direction d)
{
    struct transfer_figures *f = figures_of(t, peer_id, d);

    if (f != NULL)
        f->counts[TRANSFERS_INFLIGHT]++;
}

void transfers_end(struct transfers *t, uint64_t peer_id, enum transfer_direction d, bool success,
                   uint64_t took_ms)
{
    struct transfer_figures *f = figures_of(t, peer_id, d);

    if (f == NULL || f->counts[TRANSFERS_INFLIGHT] == 0)
        return;
    f->counts[TRANSFERS_INFLIGHT]--;
    f->counts[success ? TRANSFERS_SUCCEEDED : TRANSFERS_FAILED]++;
    if (success)
        metrics_histogram_add(&f->durations, took_ms * 1000000);
}

/* ---- metrics ---- */

static const struct transfer_figures *at(const struct transfers *t, size_t i,
                                         enum transfer_direction d)
{
    return d == TRANSFER_SEND ? &t->list[i].sent : &t->list[i].received;
}

static bool happened(const struct transfer_figures *f)
{
    return f->counts[TRANSFERS_INFLIGHT] + f->counts[TRANSFERS_SUCCEEDED] +
               f->counts[TRANSFERS_FAILED] >
           0;
}

static void label_of(char label[40], const struct transfers *t, size_t i, enum transfer_direction d)
{
    snprintf(label, 40, "%s=\"%" PRIx64 "\"", d == TRANSFER_SEND ? "To" : "From",
             t->list[i].peer_id);
}

static bool any_happened(const struct transfers *t, enum transfer_direction d)
{
    for (size_t i = 0; i < t->count; i++)
        if (happened(at(t, i, d)))
            return true;
    return false;
}

static void put_count(const struct transfers *t, struct buf *b, enum transfer_direction d,
                      int count, const char *name, const char *type, const char *help)
{
    char label[40];

    metrics_family(b, name, type, help);
    for (size_t i = 0; i < t->count; i++) {
        if (!happened(at(t, i, d)))
            continue;
        label_of(label, t, i, d);
        metrics_sample(b, name, label, at(t, i, d)->counts[count]);
    }
}

static void put_durations(const struct transfers *t, struct buf *b, enum transfer_direction d,
                          const char *name, const char *help)
{
    char label[40];

    metrics_family(b, name, "histogram", help);
    for (size_t i = 0; i < t->count; i++) {
        if (!happened(at(t, i, d)))
            continue;
        label_of(label, t, i, d);
        metrics_histogram_samples(b, name, label, &at(t, i, d)->durations);
    }
}

void transfers_metrics(const struct transfers *t, struct buf *b)
{
    if (any_happened(t, TRANSFER_RECEIVE)) {
        put_count(t, b, TRANSFER_RECEIVE, TRANSFERS_INFLIGHT,
                  "etcd_network_snapshot_receive_inflights_total", "gauge",
                  "Snapshots that are being received from another member.");
        put_count(t, b, TRANSFER_RECEIVE, TRANSFERS_SUCCEEDED,
                  "etcd_network_snapshot_receive_success", "counter",
                  "Snapshots that were received from another member completely.");
        put_count(t, b, TRANSFER_RECEIVE, TRANSFERS_FAILED,
                  "etcd_network_snapshot_receive_failures", "counter",
                  "Snapshots that could not be received from another member.");
        put_durations(t, b, TRANSFER_RECEIVE,
                      "etcd_network_snapshot_receive_total_duration_seconds",
                      "Time to receive a complete snapshot.");
    }
    if (any_happened(t, TRANSFER_SEND)) {
        put_count(t, b, TRANSFER_SEND, TRANSFERS_INFLIGHT,
                  "etcd_network_snapshot_send_inflights_total", "gauge",
                  "Snapshots that are being sent to another member.");
        put_count(t, b, TRANSFER_SEND, TRANSFERS_SUCCEEDED, "etcd_network_snapshot_send_success",
                  "counter", "Snapshots that were sent to another member completely.");
        put_count(t, b, TRANSFER_SEND, TRANSFERS_FAILED, "etcd_network_snapshot_send_failures",
                  "counter", "Snapshots that could not be sent to another member.");
        put_durations(t, b, TRANSFER_SEND, "etcd_network_snapshot_send_total_duration_seconds",
                      "Time to send a complete snapshot.");
    }
}
