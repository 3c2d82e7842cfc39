/*
 * Between the files of lib/ipc: the batch codec (ipc_batch.c), the wall around nng (ipc_wall.c) and
 * the state of a link (ipc_link.c).
 */
#ifndef CONCLAVE_IPC_IPC_INTERNAL_H
#define CONCLAVE_IPC_IPC_INTERNAL_H

#include <assert.h>
#include <stdbool.h>
#include <stdint.h>
#include <sys/types.h>
#include "lib/ipc/ipc.h"
#include "lib/util/bytes.h"

/* ---- batch ---- */

enum {
    IPC_BATCH_MAGIC = 0x42434c43, /* "CLCB" */
    IPC_BATCH_VERSION = 3,
    IPC_TYPE_HELLO = 1,
    /* A batch is closed when it is longer than this, so none is longer than this and one frame. */
    IPC_BATCH_SPLIT_BYTES = 56 << 10,
};

enum ipc_batch_flag {
    IPC_BATCH_REPORT = 1,  /* tell at once what you have consumed: the sender is closing */
    IPC_BATCH_SECRET = 2,  /* a password is in it: wipe it once it is delivered */
    IPC_BATCH_MAPPED = 4,  /* its sender, a dialer, has mapped the ring (ipc_ring.h) */
    IPC_BATCH_IN_RING = 8, /* instead of frames it has the struct ipc_ring_place of a whole batch */
};

/* On the wire as it is, little-endian. Frames follow without padding. */
struct ipc_batch_header {
    uint32_t magic;
    uint16_t version;
    uint16_t flags;
    uint32_t frames_len; /* bytes that follow */
    uint32_t frame_count;
    uint64_t consumed; /* bytes of the receiver's frames, headers included, handled so far */
    uint64_t sent_ns;
};
static_assert(sizeof(struct ipc_batch_header) == 32, "wire layout");

struct ipc_frame_header {
    uint32_t body_len;
    uint16_t type;
    uint16_t reserved; /* 0 */
    uint64_t id;       /* of HELLO: what its sender may have unconsumed at the receiver, in bytes */
};
static_assert(sizeof(struct ipc_frame_header) == 16, "wire layout");

enum {
    IPC_BATCH_BYTES_MAX = (int)sizeof(struct ipc_batch_header) + IPC_BATCH_SPLIT_BYTES +
                          (int)sizeof(struct ipc_frame_header) + IPC_FRAME_BYTES_MAX,
};

/* How long the batch is that starts here: 0 when its header is not complete, -EBADMSG when it is
 * not one of ours, else at most IPC_BATCH_BYTES_MAX. */
ssize_t ipc_batch_len(struct bytes start);
/* Those of the batch that starts here; 0 until its header is complete. */
uint16_t ipc_batch_flags(struct bytes start);
/* Checks a whole batch: header, every frame's bounds, their number, types, no byte left over.
 * 0 or -EBADMSG. */
int ipc_batch_check(struct bytes batch, struct ipc_batch_header *ret);

/* Steps through the frames of a checked batch. */
struct ipc_batch_reader {
    const uint8_t *pos;
    uint32_t left;
};
struct ipc_batch_reader ipc_batch_reader(struct bytes batch);
bool ipc_batch_next(struct ipc_batch_reader *r, struct ipc_frame *ret);

/* ---- wall ---- */

struct ipc_wall;
struct loop;

/* What returned -EAGAIN may be done now: LOOP_READ and LOOP_HANGUP for receiving, LOOP_WRITE for
 * sending, none of them for a caller. Now and then it is for nothing. */
typedef void (*ipc_wall_cb)(void *user, unsigned int events);

struct ipc_wall_args {
    struct loop *loop;
    const char *name; /* borrowed */
    const char *url;
    bool listen;
    ipc_wall_cb on_ready;
    void *user;
};

int ipc_wall_open(const struct ipc_wall_args *args, struct ipc_wall **ret_wall);
void ipc_wall_close(struct ipc_wall *w); /* NULL is fine; on_ready is not called any more */
void ipc_wall_wake(struct ipc_wall *w);  /* calls on_ready soon, as for a caller */

/* None of these blocks. -EAGAIN: not now, call again when ready; other errors: it failed, or the
 * connection ended. */
/* Takes a caller, or calls: 0, and the new connection replaces the one there was; else that stays. */
int ipc_wall_connect(struct ipc_wall *w);
ssize_t ipc_wall_recv(struct ipc_wall *w, void *data, size_t len);
ssize_t ipc_wall_send(struct ipc_wall *w, const void *data, size_t len); /* bytes taken */
/* A descriptor can travel with the first bytes of a connection. The receiver asks for it before it
 * reads them, and gets -ENOENT if there is none. */
ssize_t ipc_wall_send_descriptor(struct ipc_wall *w, struct bytes data, int fd);
int ipc_wall_peek_descriptor(struct ipc_wall *w);

/* No more callers until the next ipc_wall_connect: they wait in the kernel. */
void ipc_wall_settle(struct ipc_wall *w);
void ipc_wall_disconnect(struct ipc_wall *w);
/* To be called now and then: a listener whose socket somebody removed listens anew, so that dialers
 * find it. The connection stays. */
void ipc_wall_keep_name(struct ipc_wall *w);

#endif
