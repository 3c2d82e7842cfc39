/*
 * Shared memory for the large batches of one connection, from the listener to the dialer. A socket
 * clears a page and copies it twice; here a batch is copied once, and the stream only says where it
 * is.
 *
 * The listener makes a new ring for each connection, and never reads it. The dialer only reads it.
 * So there is no shared state that the death of either could leave broken, and the memory ends with
 * the last mapping.
 */
#ifndef CONCLAVE_IPC_IPC_RING_H
#define CONCLAVE_IPC_IPC_RING_H

#include <stdbool.h>
#include <stdint.h>
#include "lib/util/bytes.h"

enum {
    IPC_RING_BYTES = 6 << 20,
    IPC_RING_BATCH_BYTES_MIN = 4 << 10, /* a smaller one is as cheap in the stream */
};

/* On the wire as it is, little-endian. */
struct ipc_ring_place {
    uint32_t offset, len;
};

struct ipc_ring;

/* Both return 0 or a negative errno. The descriptor is the caller's to close. */
int ipc_ring_new(struct ipc_ring **ret_ring, int *ret_fd);
int ipc_ring_map(int fd, struct ipc_ring **ret_ring);
void ipc_ring_free(struct ipc_ring *ring); /* NULL is fine */

/* Copies `head` and `tail` to one place, which is in use until ipc_ring_release is called with at
 * least `until`. False: there is no room. */
bool ipc_ring_put(struct ipc_ring *ring, struct bytes head, struct bytes tail, uint64_t until,
                  struct ipc_ring_place *ret);
void ipc_ring_release(struct ipc_ring *ring, uint64_t consumed);
/* To be called now and then: gives the pages back if nothing was put since the last call. */
void ipc_ring_rest(struct ipc_ring *ring);

/* Empty if the place is not inside the ring. */
struct bytes ipc_ring_get(const struct ipc_ring *ring, struct ipc_ring_place place);

#endif
