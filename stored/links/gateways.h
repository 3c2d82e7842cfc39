/*
 * The table of the links to the gatewayds. Every object may read it; stored_ipc.c fills it in. An
 * object that has state for each gatewayd keeps an array of its own, by `index`.
 */
#ifndef CONCLAVE_STORED_LINKS_GATEWAYS_H
#define CONCLAVE_STORED_LINKS_GATEWAYS_H

#include <stddef.h>
#include <stdint.h>

#include "lib/util/bytes.h"

struct ipc_link;

enum {
    STORED_PART_BYTES = 64 << 10,       /* of an answer that is produced in slices */
    STORED_RESULT_PART_BYTES = 1 << 20, /* of an answer that exists as a whole */
    /* Writes can produce responses faster than clients take them, and cannot wait for that. */
    STORED_BACKLOG_BYTES_MAX = 256 << 20,
};

struct stored_gateway {
    uint32_t index;
    struct ipc_link *link;
    uint64_t generation; /* of the process on the other side; 0 while the link is down */
};

struct stored_gateways {
    size_t count;
    struct stored_gateway items[];
};

struct stored_gateways *stored_gateways_new(size_t count);
void stored_gateways_free(struct stored_gateways *gateways);
void stored_gateways_stop(struct stored_gateways *gateways);
/* Returns NULL if the gatewayd of that generation is gone. */
struct stored_gateway *stored_gateways_find(struct stored_gateways *gateways, uint64_t generation);

/* Sends a whole answer. The message must be empty unless the outcome is OUT_OK. */
void stored_gateway_send_result(struct stored_gateway *gw, uint64_t id, int outcome,
                                struct bytes message);
/* Sends one part of an answer. `total` is UINT64_MAX while the length is unknown. */
void stored_gateway_send_part(struct stored_gateway *gw, uint64_t id, uint64_t total,
                              struct bytes part);

#endif
