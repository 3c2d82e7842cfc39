#include "supervisor/children/conf_fd.h"

#include <errno.h>
#include <sys/mman.h>
#include <unistd.h>
#include "lib/util/fs/atomic_file.h"
#include "lib/util/xmalloc.h"

int conf_fd_make(struct bytes conf)
{
    int fd = memfd_create("conclave-conf", MFD_CLOEXEC);
    int r = fd < 0 ? -errno : file_write_all(fd, conf);

    if (r < 0) {
        closep(&fd);
        return r;
    }
    lseek(fd, 0, SEEK_SET);
    return fd;
}
