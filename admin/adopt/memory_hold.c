/*
 * A read of /proc/PID/cmdline keeps a reference to that process's address space while it copies.
 * Here it copies to a page whose fault is never served, so it lasts until the userfaultfd is closed.
 */
#include "admin/adopt/memory_hold.h"

#include <errno.h>
#include <fcntl.h>
#include <linux/userfaultfd.h>
#include <poll.h>
#include <pthread.h>
#include <signal.h>
#include <stdbool.h>
#include <stdint.h>
#include <stdlib.h>
#include <sys/eventfd.h>
#include <sys/ioctl.h>
#include <sys/mman.h>
#include <sys/syscall.h>
#include <unistd.h>
#include "lib/util/macros.h"
#include "lib/util/xmalloc.h"

struct memory_hold {
    int source_fd, fault_fd, ended_fd;
    struct uffdio_range page;
    bool has_reader;
    pthread_t reader;
};

static void *read_into_page(void *user)
{
    const struct memory_hold *h = user;

    (void)!read(h->source_fd, (void *)(uintptr_t)h->page.start, 1);
    (void)eventfd_write(h->ended_fd, 1);
    return NULL;
}

static int prepare_page(struct memory_hold *h)
{
    size_t size = (size_t)sysconf(_SC_PAGESIZE);
    void *page = mmap(NULL, size, PROT_READ | PROT_WRITE, MAP_PRIVATE | MAP_ANONYMOUS, -1, 0);

    if (page == MAP_FAILED)
        return -errno;
    h->page = (struct uffdio_range){.start = (uintptr_t)page, .len = size};
    h->fault_fd = (int)syscall(SYS_userfaultfd, O_CLOEXEC | O_NONBLOCK);
    if (h->fault_fd < 0 ||
        ioctl(h->fault_fd, UFFDIO_API, &(struct uffdio_api){.api = UFFD_API}) < 0 ||
        ioctl(h->fault_fd, UFFDIO_REGISTER,
              &(struct uffdio_register){.range = h->page, .mode = UFFDIO_REGISTER_MODE_MISSING}) <
            0)
        return -errno;
    return 0;
}

/* A signal would disturb the fault, so the reader takes none. */
static int start_reader(struct memory_hold *h)
{
    struct pollfd events[] = {{.fd = h->fault_fd, .events = POLLIN},
                              {.fd = h->ended_fd, .events = POLLIN}};
    sigset_t all, before;
    int r;

    sigfillset(&all);
    pthread_sigmask(SIG_SETMASK, &all, &before);
    r = -pthread_create(&h->reader, NULL, read_into_page, h);
    h->has_reader = r == 0;
    if (r == 0 && poll(events, ARRAY_LEN(events), -1) < 0)
        r = -errno;
    pthread_sigmask(SIG_SETMASK, &before, NULL);
    return r == 0 && events[1].revents != 0 ? -ESRCH : r;
}

int memory_hold_new(pid_t pid, struct memory_hold **ret)
{
    CLEANUP(freep) char *path = xasprintf("/proc/%d/cmdline", pid);
    struct memory_hold *h = xmalloc(sizeof(*h));
    int r;

    *h = (struct memory_hold){.fault_fd = -1, .ended_fd = -1};
    h->source_fd = open(path, O_RDONLY | O_CLOEXEC);
    if (h->source_fd < 0 || (h->ended_fd = eventfd(0, EFD_CLOEXEC)) < 0)
        r = errno == ENOENT ? -ESRCH : -errno;
    else
        r = prepare_page(h);
    if (r == 0)
        r = start_reader(h);
    if (r == 0)
        *ret = h;
    else
        memory_hold_free(h);
    return r;
}

void memory_hold_free(struct memory_hold *h)
{
    if (h == NULL)
        return;
    closep(&h->fault_fd);
    if (h->has_reader)
        pthread_join(h->reader, NULL);
    if (h->page.len > 0)
        munmap((void *)(uintptr_t)h->page.start, h->page.len);
    closep(&h->source_fd);
    closep(&h->ended_fd);
    free(h);
}
