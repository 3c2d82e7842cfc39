/* Finds the gatewayd that waits for an answer, and frames answers as RESULT messages. */
#include "stored/links/gateways.h"

#include <assert.h>
#include <stdlib.h>

#include "lib/ipc/ipc.h"
#include "lib/proto/gatewayd_stored.h"
#include "lib/proto/messages.h"
#include "lib/proto/outcome.h"
#include "lib/server/limits.h"
#include "lib/util/macros.h"
#include "lib/util/xmalloc.h"

enum {
    DRAIN_MS = 200,
    LARGE_RESULT_BYTES = 2 << 20,
};

struct stored_gateways *stored_gateways_new(size_t count)
{
    struct stored_gateways *gateways =
        xcalloc(1, sizeof(*gateways) + count * sizeof(gateways->items[0]));

    gateways->count = count;
    for (size_t i = 0; i < count; i++)
        gateways->items[i].index = (uint32_t)i;
    return gateways;
}

void stored_gateways_free(struct stored_gateways *gateways)
{
    free(gateways);
}

void stored_gateways_stop(struct stored_gateways *gateways)
{
    for (size_t i = 0; i < gateways->count; i++) {
        struct stored_gateway *gw = &gateways->items[i];

        ipc_link_stop(gw->link, DRAIN_MS);
        gw->link = NULL;
        gw->generation = 0;
    }
}

struct stored_gateway *stored_gateways_find(struct stored_gateways *gateways, uint64_t generation)
{
    for (uint64_t i = 0; i < gateways->count; i++) {
        if (gateways->items[i].generation == generation)
            return &gateways->items[i];
    }
    return NULL;
}

void stored_gateway_send_result(struct stored_gateway *gw, uint64_t id, int outcome,
                                struct bytes message)
{
    uint64_t total;

    assert(outcome >= 0 && outcome < OUT_COUNT);
    assert(outcome == OUT_OK || message.len == 0);
    if (message.len >= LARGE_RESULT_BYTES &&
        ipc_link_backlog(gw->link) > STORED_BACKLOG_BYTES_MAX) {
        limit_hit(LIMIT_RESULT_BACKLOG, STORED_BACKLOG_BYTES_MAX, NULL);
        outcome = OUT_TIMEOUT_CONN_LOST; /* the client must not conclude that its write failed */
        message = BYTES_EMPTY;
    }
    total = message.len;
    do {
        size_t len = MIN(message.len, (size_t)STORED_RESULT_PART_BYTES);
        struct buf *b = ipc_link_begin(gw->link, PROTO_RESULT, id);

        if (b == NULL)
            return; /* the gatewayd that asked is gone */
        proto_result_encode(
            b, &(struct proto_result){.outcome = (uint16_t)outcome, .total_bytes = total});
        ipc_link_end_with(gw->link, bytes_of(message.data, len));
        if (len == message.len)
            return;
        message.data += len;
        message.len -= len;
    } while (message.len > 0);
}

void stored_gateway_send_part(struct stored_gateway *gw, uint64_t id, uint64_t total,
                              struct bytes part)
{
    struct buf *out = ipc_link_begin(gw->link, PROTO_RESULT, id);

    if (out == NULL)
        return; /* The gatewayd is gone, and the read ends with its link. */
    proto_result_encode(out, &(struct proto_result){.total_bytes = total});
    ipc_link_end_with(gw->link, part);
}
