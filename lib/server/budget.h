/*
 * The memory that a process spends on responses which their clients have not read yet.
 *
 * Three things count: what lib/http has queued or was told of (http_req_set_held), bytes that
 * several responses share (budget_add), and claims for large responses that are still arriving.
 * While their sum is at or above the budget,
 * - responses whose clients have accepted nothing for BUDGET_STALL_MS are ended, largest first;
 * - claims wait, and their connections are served round robin.
 * The last eighth of the budget is for connections without another claim, which pass the others.
 * Small responses need no claim, and a response that is being read is never ended.
 *
 * There is one budget per process; it is unlimited until budget_start. Loop thread only.
 */
#ifndef CONCLAVE_SERVER_BUDGET_H
#define CONCLAVE_SERVER_BUDGET_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>
#include "lib/util/containers/list.h"

struct budget_client;
struct buf;
struct http_server;
struct loop;

enum {
    BUDGET_SMALL_BYTES = 64 << 10,
    /* Flow control shows a slow reader's progress only in steps of part of a window. */
    BUDGET_STALL_MS = 5000,
};

void budget_start(struct loop *loop, struct http_server *server, uint64_t bytes_max);
void budget_stop(void); /* before the server is freed; harmless without a start */

/* For bytes that belong to no single request, such as those given to http_respond_shared. */
void budget_add(size_t bytes);
void budget_remove(size_t bytes);

/* Room for one large response. All zero at first; the fields are budget.c's. */
struct budget_claim {
    struct list node;
    struct budget_client *client;
    size_t bytes;
    bool is_granted, is_waiting, has_passed;
    void (*on_granted)(struct budget_claim *claim);
};

/*
 * Returns true if the claim is granted now, or was before. Otherwise on_granted is called later,
 * from a timer. A claim may exceed what is left of the budget, or the whole of it. `connection` is
 * a server_request_connection_hash; with 0 the claim counts as one of its own. `peer` is for the log.
 */
bool budget_claim(struct budget_claim *claim, size_t bytes, uint32_t connection, const char *peer,
                  void (*on_granted)(struct budget_claim *claim));
/* Grants the claim without waiting, or changes the size of a granted one. */
void budget_resize(struct budget_claim *claim, size_t bytes);
/* Ends the claim, or the wait for it. Harmless if there is neither. */
void budget_release(struct budget_claim *claim);

/*
 * The response of a write cannot wait, because it cannot be produced again. Returns false, and
 * reports the limit, if it has to be dropped: it is very large, and twice the budget is in use.
 */
bool budget_admits_write_response(uint64_t bytes, const char *peer);

uint64_t budget_used_bytes(void);
void budget_put_metrics(struct buf *b);

#endif
