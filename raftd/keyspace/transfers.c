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

static const struct {
    const char *label, *counts[TRANSFER_COUNTS], *durations;
} names[] = {
    [TRANSFER_SEND] = {"To",
                       {"etcd_network_snapshot_send_inflights_total",
                        "etcd_network_snapshot_send_success",
                        "etcd_network_snapshot_send_failures"},
                       "etcd_network_snapshot_send_total_duration_seconds"},
    [TRANSFER_RECEIVE] = {"From",
                          {"etcd_network_snapshot_receive_inflights_total",
                           "etcd_network_snapshot_receive_success",
                           "etcd_network_snapshot_receive_failures"},
                          "etcd_network_snapshot_receive_total_duration_seconds"},
};
static const struct {
    const char *type, *help;
} count_families[TRANSFER_COUNTS] = {
    [TRANSFERS_INFLIGHT] = {"gauge", "Keyspaces on their way."},
    [TRANSFERS_SUCCEEDED] = {"counter", "Total number of keyspaces that arrived."},
    [TRANSFERS_FAILED] = {"counter", "Total number of keyspaces that did not arrive."},
};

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
    snprintf(label, 40, "%s=\"%" PRIx64 "\"", names[d].label, t->list[i].peer_id);
}

static void put_direction(const struct transfers *t, struct buf *b, enum transfer_direction d)
{
    bool any = false;
    char label[40];

    for (size_t i = 0; i < t->count; i++)
        any = any || happened(at(t, i, d));
    if (!any)
        return;
    for (int c = 0; c < TRANSFER_COUNTS; c++) {
        metrics_family(b, names[d].counts[c], count_families[c].type, count_families[c].help);
        for (size_t i = 0; i < t->count; i++) {
            if (!happened(at(t, i, d)))
                continue;
            label_of(label, t, i, d);
            metrics_sample(b, names[d].counts[c], label, at(t, i, d)->counts[c]);
        }
    }
    metrics_family(b, names[d].durations, "histogram",
                   "Total latency distributions of keyspaces that arrived.");
    for (size_t i = 0; i < t->count; i++) {
        if (!happened(at(t, i, d)))
            continue;
        label_of(label, t, i, d);
        metrics_histogram_samples(b, names[d].durations, label, &at(t, i, d)->durations);
    }
}

void transfers_metrics(const struct transfers *t, struct buf *b)
{
    put_direction(t, b, TRANSFER_RECEIVE);
    put_direction(t, b, TRANSFER_SEND);
}
