/*
 * Conclave writes a file's pages in the order of a walk. The hash then stays just ahead of the walk,
 * and what lies behind both leaves the page cache, where it would displace a member's data.
 *
 * etcd's pages are in any order. At the walk's first jump, the rest is hashed at once and stays in
 * the page cache, which saves the walk a seek for each page.
 */
#include "ctl/backup/file_sweep.h"

#include <fcntl.h>
#include <sys/mman.h>

#include "lib/util/macros.h"

enum {
    HASH_BYTES = 128 << 10, /* They stay in the CPU's cache for the walk. */
    JUMP_BYTES = 1 << 20,
    DROP_BYTES = 8 << 20, /* So much also stays, for readers that lag behind the walk. */
};

void file_sweep_init(struct file_sweep *s, struct bytes image, int fd, const char *name)
{
    *s = (struct file_sweep){.image = image,
                             .fd = fd,
                             .sha256 = sha256_new(),
                             .progress = {.verb = "Verifying", .name = name, .total = image.len}};
    /* Where the file system has large pages, reading into them takes a fraction of the CPU. */
    (void)madvise((void *)(uintptr_t)image.data, image.len, MADV_HUGEPAGE);
}

static void hash_up_to(struct file_sweep *s, size_t end)
{
    while (s->hashed < end) {
        size_t len = MIN(s->image.len - s->hashed, (size_t)HASH_BYTES);

        sha256_add(s->sha256, bytes_of(s->image.data + s->hashed, len));
        s->hashed += len;
        ctl_progress_show_bytes(&s->progress, s->hashed);
    }
}

/* The kernel keeps a page that is mapped. */
static void drop_some(struct file_sweep *s)
{
    (void)madvise((void *)(uintptr_t)(s->image.data + s->dropped), DROP_BYTES, MADV_DONTNEED);
    (void)posix_fadvise(s->fd, (off_t)s->dropped, DROP_BYTES, POSIX_FADV_DONTNEED);
    s->dropped += DROP_BYTES;
}

void file_sweep_reach(struct file_sweep *s, struct bytes part)
{
    size_t at = (size_t)(part.data - s->image.data);

    if (!s->has_jumped && (at > s->hashed + JUMP_BYTES || at < s->dropped)) {
        s->has_jumped = true;
        s->fd = -1;
        hash_up_to(s, s->image.len);
        /* Each miss of the walk would read a large page. */
        (void)madvise((void *)(uintptr_t)s->image.data, s->image.len, MADV_NOHUGEPAGE);
    }
    hash_up_to(s, at + part.len);
    while (s->fd >= 0 && at >= s->dropped + 2 * DROP_BYTES)
        drop_some(s);
}

void file_sweep_end(struct file_sweep *s, uint8_t ret[SHA256_BYTES])
{
    hash_up_to(s, s->image.len);
    ctl_progress_erase(&s->progress);
    sha256_end(s->sha256, ret);
    sha256_free(TAKE(s->sha256));
}
