/* See ipc_ring.h. Places are released in the order in which they were taken. */
#include "lib/ipc/ipc_ring.h"

#include <assert.h>
#include <errno.h>
#include <fcntl.h>
#include <stdlib.h>
#include <string.h>
#include <sys/mman.h>
#include <sys/stat.h>
#include <unistd.h>
#include "lib/util/macros.h"
#include "lib/util/xmalloc.h"

enum {
    PLACES_MAX = 512,
    LINE_BYTES = 64, /* two places share no cache line */
    /* With the fixed size, neither side can make the other's access fail with SIGBUS. */
    SEALS = F_SEAL_SHRINK | F_SEAL_GROW | F_SEAL_SEAL,
};

struct ipc_ring {
    uint8_t *data;
    size_t end; /* of the newest place */
    bool was_used, has_pages;
    size_t first, count;
    struct {
        uint64_t until;
        size_t offset;
    } places[PLACES_MAX];
};

static int map(int fd, int protection, struct ipc_ring **ret)
{
    void *data = mmap(NULL, IPC_RING_BYTES, protection, MAP_SHARED, fd, 0);

    if (data == MAP_FAILED)
        return -errno;
    *ret = xcalloc(1, sizeof(**ret));
    (*ret)->data = data;
    return 0;
}

int ipc_ring_new(struct ipc_ring **ret_ring, int *ret_fd)
{
    CLEANUP(closep) int fd = memfd_create("conclave-link", MFD_CLOEXEC | MFD_ALLOW_SEALING);
    int r;

    if (fd < 0 || ftruncate(fd, IPC_RING_BYTES) != 0 || fcntl(fd, F_ADD_SEALS, SEALS) != 0)
        return -errno;
    r = map(fd, PROT_READ | PROT_WRITE, ret_ring);
    if (r < 0)
        return r;
    *ret_fd = fd;
    fd = -1;
    return 0;
}

int ipc_ring_map(int fd, struct ipc_ring **ret_ring)
{
    int seals = fcntl(fd, F_GET_SEALS);
    struct stat st;

    if (seals < 0 || fstat(fd, &st) != 0)
        return -errno;
    if ((seals & SEALS) != SEALS || st.st_size != IPC_RING_BYTES)
        return -EPROTO;
    return map(fd, PROT_READ, ret_ring);
}

void ipc_ring_free(struct ipc_ring *ring)
{
    if (ring != NULL)
        munmap(ring->data, IPC_RING_BYTES);
    free(ring);
}

/* IPC_RING_BYTES: nowhere. */
static size_t find_room(const struct ipc_ring *ring, size_t len)
{
    size_t oldest = ring->places[ring->first].offset, end = ring->end;

    if (ring->count == 0)
        return len <= IPC_RING_BYTES ? 0 : IPC_RING_BYTES;
    if (end <= oldest)
        return len <= oldest - end ? end : IPC_RING_BYTES;
    /* While little is in use, going back early touches less memory, which the CPU's caches hold. */
    if (len <= IPC_RING_BYTES - end && oldest / 4 < end - oldest + len)
        return end;
    return len <= oldest ? 0 : IPC_RING_BYTES;
}

bool ipc_ring_put(struct ipc_ring *ring, struct bytes head, struct bytes tail, uint64_t until,
                  struct ipc_ring_place *ret)
{
    size_t len = head.len + tail.len, room = (len + LINE_BYTES - 1) / LINE_BYTES * LINE_BYTES;
    size_t offset = find_room(ring, room), at = (ring->first + ring->count) % PLACES_MAX;

    assert(head.len > 0);
    if (offset == IPC_RING_BYTES || ring->count == PLACES_MAX)
        return false;
    assert(offset + room <= IPC_RING_BYTES);
    memcpy(ring->data + offset, head.data, head.len);
    if (tail.len > 0)
        memcpy(ring->data + offset + head.len, tail.data, tail.len);
    ring->places[at].until = until;
    ring->places[at].offset = offset;
    ring->count++;
    ring->end = offset + room;
    ring->was_used = ring->has_pages = true;
    *ret = (struct ipc_ring_place){(uint32_t)offset, (uint32_t)len};
    return true;
}

void ipc_ring_release(struct ipc_ring *ring, uint64_t consumed)
{
    for (; ring->count > 0 && ring->places[ring->first].until <= consumed; ring->count--)
        ring->first = (ring->first + 1) % PLACES_MAX;
}

void ipc_ring_rest(struct ipc_ring *ring)
{
    if (ring->has_pages && !ring->was_used && ring->count == 0) {
        madvise(ring->data, IPC_RING_BYTES, MADV_REMOVE);
        ring->has_pages = false;
    }
    ring->was_used = false;
}

struct bytes ipc_ring_get(const struct ipc_ring *ring, struct ipc_ring_place place)
{
    if ((uint64_t)place.offset + place.len > IPC_RING_BYTES)
        return BYTES_EMPTY;
    return bytes_of(ring->data + place.offset, place.len);
}
