/*
 * Transfers of the whole state: to and from another member, one of each at a time, and to clients
 * as exports.
 */
#ifndef CONCLAVE_STORED_TRANSFER_TRANSFER_H
#define CONCLAVE_STORED_TRANSFER_TRANSFER_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

#include "lib/util/bytes.h"

struct buf;
struct loop;
struct metrics_histogram;
struct stored_conf;
struct stored_export;
struct stored_raftd;
struct stored_state;
struct stored_transfer;
struct stored_turn;

/* The sender runs at most this far ahead of SNAP_ACK. */
enum { STORED_SNAP_WINDOW_BYTES = 4 << 20 };

/* Everything here is borrowed and outlives the object. */
struct stored_transfer_args {
    struct loop *loop;
    const struct stored_conf *conf;
    struct stored_turn *turn;
    struct stored_state *state;
    struct stored_raftd *raftd;
    void (*status)(void *user, const char *text); /* gets the progress, or ""; may be NULL */
    void *user;
};

struct stored_transfer *stored_transfer_new(const struct stored_transfer_args *args);
void stored_transfer_free(struct stored_transfer *transfer);

/* Handles a SNAP_* message other than SNAP_ACTIVATE. A negative errno means that it is
 * malformed. */
int stored_transfer_frame(struct stored_transfer *transfer, uint16_t type, uint64_t id,
                          struct bytes body);

void stored_transfer_work(struct stored_transfer *transfer);
/* Ends the transfers between members, because the link to raftd is down. */
void stored_transfer_down(struct stored_transfer *transfer);
/* Call this before the state closes. */
void stored_transfer_end_sending(struct stored_transfer *transfer);

/* The first and the last step of SNAP_ACTIVATE; between them the caller swaps the states. False
 * means that no such state is staged, and raftd has been told so. */
bool stored_transfer_take_staged(struct stored_transfer *transfer, uint64_t id);
void stored_transfer_activated(struct stored_transfer *transfer, uint64_t id);

/* Begins an export of the present keyspace. Returns NULL if too many are under way. */
struct stored_export *stored_export_new(struct stored_transfer *transfer, bool has_v2);
/* Does not wait for the worker's slice. Accepts NULL. */
void stored_export_free(struct stored_export *x);
/* Returns 1 with the next part, which is borrowed until the next call; 0 if no part is ready,
 * and a turn follows when one is; or a negative errno. */
int stored_export_next(struct stored_export *x, size_t max_bytes, struct bytes *ret_part);
/* The size of the export, which is known from the first part on. */
uint64_t stored_export_total(const struct stored_export *x);
int64_t stored_export_revision(const struct stored_export *x);

bool stored_transfer_is_sending(const struct stored_transfer *transfer);
const struct metrics_histogram *stored_transfer_send_times(const struct stored_transfer *transfer);
void stored_transfer_metrics(const struct stored_transfer *transfer, struct buf *b);

#endif
