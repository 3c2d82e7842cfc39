/*
 * The linker calls this in place of fdatasync in stored, and so in the static LevelDB, whose C interface
 * has no other hook. An fsync of the WAL waits for all that the device was given before it. A large
 * table is therefore written back in pieces first.
 */
#include <errno.h>
#include <sys/stat.h>

#include "lib/util/gentle_io.h"

enum { WHOLE_BYTES_MAX = 4 << 20 }; /* more than the tables and logs of a small store have */

int engine_fdatasync(int fd) __asm__("__wrap_fdatasync");
int libc_fdatasync(int fd) __asm__("__real_fdatasync");

int engine_fdatasync(int fd)
{
    struct stat st;
    int r = 0;

    if (fstat(fd, &st) == 0 && S_ISREG(st.st_mode) && st.st_size > WHOLE_BYTES_MAX)
        r = gentle_write_back_hurried(fd, (uint64_t)st.st_size);
    if (r == 0)
        return libc_fdatasync(fd);
    errno = -r;
    return -1;
}
