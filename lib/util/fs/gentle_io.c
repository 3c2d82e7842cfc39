/* Cuts write-back and the freeing of blocks into pieces of some tenths of a millisecond. */
#include "lib/util/fs/gentle_io.h"

#include <errno.h>
#include <fcntl.h>
#include <sys/file.h>
#include <sys/stat.h>
#include <unistd.h>

enum { WRITE_BYTES = 128 << 10, SHRINK_BYTES = 512 << 10, SHRINK_PAUSE_US = 500 };
enum { HURRIED_SHRINK_BYTES = 4 << 20 }; /* about two milliseconds of discarding */

int gentle_write_back_piece(int fd, uint64_t offset, uint64_t len)
{
    if (sync_file_range(fd, (off_t)offset, (off_t)len,
                        SYNC_FILE_RANGE_WRITE | SYNC_FILE_RANGE_WAIT_AFTER) == 0)
        return 0;
    return errno == ENOSYS || errno == EPERM ? 0 : -errno; /* Some sandboxes lack or forbid it. */
}

int gentle_write_back(int fd, uint64_t offset, uint64_t len)
{
    int r = 0;

    for (uint64_t done = 0; done < len && r == 0; done += WRITE_BYTES)
        r = gentle_write_back_piece(fd, offset + done, WRITE_BYTES);
    return r;
}

static bool has_reader(int fd)
{
    return flock(fd, LOCK_EX | LOCK_NB) != 0 && errno == EWOULDBLOCK;
}

void gentle_close(int fd, bool hurried)
{
    off_t step = hurried ? HURRIED_SHRINK_BYTES : SHRINK_BYTES;
    struct stat st;

    if (fd < 0)
        return;
    if (fstat(fd, &st) == 0 && st.st_nlink == 0 && !has_reader(fd)) {
        for (off_t size = st.st_size - step; size > 0 && ftruncate(fd, size) == 0; size -= step)
            usleep(SHRINK_PAUSE_US);
    }
    close(fd);
}

/* The kernel grants a write lease only on a file's sole descriptor. */
static bool is_only_descriptor(int fd)
{
    return fcntl(fd, F_SETLEASE, F_WRLCK) == 0 && fcntl(fd, F_SETLEASE, F_UNLCK) == 0;
}

int gentle_unlink(const char *path)
{
    int fd = open(path, O_WRONLY | O_CLOEXEC | O_NOFOLLOW | O_NONBLOCK);
    int r = unlink(path) == 0 ? 0 : -errno;
    struct stat st;

    if (fd < 0)
        return r;
    /* While it has a name, another open could break the lease, and the signal for that is fatal. */
    if (fstat(fd, &st) == 0 && st.st_nlink == 0 && is_only_descriptor(fd))
        gentle_close(fd, false);
    else
        close(fd);
    return r;
}
