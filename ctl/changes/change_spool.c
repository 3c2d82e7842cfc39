/* See change_spool.h. A record is a head, the key and the value. */
#include "ctl/changes/change_spool.h"

#include <assert.h>
#include <errno.h>
#include <fcntl.h>
#include <inttypes.h>
#include <stdlib.h>
#include <unistd.h>
#include "ctl/changes/export_file.h"
#include "lib/stream/plain_file.h"
#include "lib/util/xmalloc.h"

enum { MEMORY_BYTES = 1 << 20 };

struct head {
    uint32_t key_len, value_len : 31, keeps_lease : 1;
    int64_t mod_revision; /* negative for a deletion */
};

NORETURN static void fail(int error)
{
    ctl_die(CTL_EXIT_ERROR, "cannot keep the plan in %s: %s; set TMPDIR to another directory",
            plain_file_default_dir(), strerror(error));
}

static void flush(struct change_spool *s)
{
    int r;

    if (s->file == NULL) {
        CLEANUP(freep) char *dir = NULL;
        int fd = plain_file_create(NULL, &dir);

        if (fd < 0 || (s->file = fdopen(fd, "r")) == NULL)
            fail(errno);
    }
    r = plain_file_append(fileno(s->file), buf_bytes(&s->newest));
    if (r < 0)
        fail(-r);
    buf_clear(&s->newest);
}

void change_spool_add(struct change_spool *s, const struct guarded_change *change)
{
    const struct head head = {(uint32_t)change->key.len, (uint32_t)change->value.len,
                              change->keeps_lease,
                              change->deletes ? -change->mod_revision : change->mod_revision};

    assert(s->read_count == 0);
    if (s->newest.len >= MEMORY_BYTES)
        flush(s);
    buf_append(&s->newest, &head, sizeof(head));
    buf_append_bytes(&s->newest, change->key);
    buf_append_bytes(&s->newest, change->value);
    s->count++;
}

/* The next bytes are in the file, or after its end in memory. */
static void take(struct change_spool *s, void *to, size_t len)
{
    size_t got = s->file != NULL ? fread(to, 1, len, s->file) : 0;

    if (got == len)
        return;
    if (got != 0 || (s->file != NULL && ferror(s->file) != 0) || len > s->newest.len - s->taken)
        fail(EIO);
    memcpy(to, s->newest.data + s->taken, len);
    s->taken += len;
}

bool change_spool_next(struct change_spool *s, struct guarded_change *ret)
{
    struct head head;
    uint8_t *data;

    if (s->read_count == s->count)
        return false;
    if (s->read_count++ == 0 && s->file != NULL && fseek(s->file, 0, SEEK_SET) != 0)
        fail(errno);
    take(s, &head, sizeof(head));
    data = buf_reserve(&s->record, (size_t)head.key_len + head.value_len);
    take(s, data, (size_t)head.key_len + head.value_len);
    *ret = (struct guarded_change){.key = bytes_of(data, head.key_len),
                                   .value = bytes_of(data + head.key_len, head.value_len),
                                   .mod_revision = imaxabs(head.mod_revision),
                                   .deletes = head.mod_revision < 0,
                                   .keeps_lease = head.keeps_lease};
    return true;
}

/* A container with a read-only root has only /dev/shm. */
static const char *dir_of_copies(void)
{
    const char *dir = plain_file_default_dir();

    return getenv("TMPDIR") == NULL && access(dir, W_OK) != 0 && access("/dev/shm", W_OK) == 0
               ? "/dev/shm"
               : dir;
}

char *change_spool_export(struct change_spool *s, const char *kind, int64_t revision,
                          const struct key_range *range)
{
    char *path = xasprintf("%s/conclave-%s-XXXXXX.json", dir_of_copies(), kind);
    CLEANUP(closep) int dir_fd = open(dir_of_copies(), O_RDONLY | O_CLOEXEC);
    CLEANUP(closep) int fd = mkostemps(path, (int)strlen(".json"), O_CLOEXEC);
    CLEANUP(buf_fini) struct buf out = BUF_INIT;
    struct guarded_change change;
    int r = 0;

    if (fd < 0)
        fail(errno);
    export_put_head(&out, revision, range != NULL ? NULL : "",
                    range != NULL ? *range : (struct key_range){0});
    while (r == 0 && change_spool_next(s, &change)) {
        export_put_entry(&out,
                         &(struct key_value){
                             .key = change.key, .value = change.value, .lease = change.keeps_lease},
                         s->read_count == 1);
        if (out.len >= MEMORY_BYTES) {
            r = plain_file_append(fd, buf_bytes(&out));
            buf_clear(&out);
        }
    }
    buf_append_bytes(&out, BYTES_LIT(EXPORT_TAIL));
    if (r == 0)
        r = plain_file_append(fd, buf_bytes(&out));
    if (r == 0 && (fsync(fd) != 0 || (dir_fd >= 0 && fsync(dir_fd) != 0 && errno != EINVAL)))
        r = -errno;
    if (r != 0) {
        (void)unlink(path);
        fail(-r);
    }
    s->read_count = s->taken = 0;
    return path;
}

void change_spool_fini(struct change_spool *s)
{
    if (s->file != NULL)
        fclose(s->file);
    buf_fini(&s->newest);
    buf_fini(&s->record);
}
