#include "restore/etcd_snapshot.h"

#include <dirent.h>
#include <errno.h>
#include <fcntl.h>
#include <inttypes.h>
#include <stdbool.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/mman.h>
#include <sys/stat.h>
#include <unistd.h>

#include "lib/datadir/names.h"
#include "lib/etcd/fields.h"
#include "lib/util/hash/crc32c.h"
#include "lib/util/macros.h"
#include "lib/util/xmalloc.h"
#include "lib/wire/pb.h"

/* "%016x-%016x.snap", of term and index: in the order of their names the newest is the last. */
static int is_snapshot(const struct dirent *e)
{
    uint64_t term, index;
    int end = 0;

    return sscanf(e->d_name, "%16" SCNx64 "-%16" SCNx64 DATA_SNAP_SUFFIX "%n", &term, &index,
                  &end) == 2 &&
           end == 38 && e->d_name[end] == '\0';
}

const char *etcd_snapshot_read(struct bytes file, struct etcd_snapshot *ret)
{
    struct pb_reader r = pb_reader(file), place;
    struct bytes data = BYTES_EMPTY, metadata = BYTES_EMPTY;
    uint64_t crc = 0;
    struct pb_field f;

    while (pb_next(&r, &f)) {
        if (f.number == PB_SNAP_FILE__CRC && f.type == PB_VARINT)
            crc = f.value;
        else if (f.number == PB_SNAP_FILE__DATA && f.type == PB_LENGTH)
            data = f.bytes;
    }
    if (r.bad || data.len == 0)
        return "not a snapshot";
    if (crc32c(0, data.data, data.len) != crc)
        return "checksum mismatch";
    r = pb_reader(data);
    while (pb_next(&r, &f)) {
        if (f.number == PB_RAFT_SNAPSHOT__DATA && f.type == PB_LENGTH)
            ret->store = f.bytes;
        else if (f.number == PB_RAFT_SNAPSHOT__METADATA && f.type == PB_LENGTH)
            metadata = f.bytes;
    }
    place = pb_reader(metadata);
    while (pb_next(&place, &f)) {
        if (f.number == PB_SNAPSHOT_METADATA__CONF_STATE && f.type == PB_LENGTH)
            ret->members = f.bytes;
        else if (f.number == PB_SNAPSHOT_METADATA__INDEX && f.type == PB_VARINT)
            ret->index = f.value;
        else if (f.number == PB_SNAPSHOT_METADATA__TERM && f.type == PB_VARINT)
            ret->term = f.value;
    }
    return r.bad || place.bad || ret->index == 0 ? "not a snapshot" : NULL;
}

static int open_file(const char *path, struct etcd_snapshot *ret, char **ret_error)
{
    CLEANUP(closep) int fd = open(path, O_RDONLY | O_CLOEXEC);
    struct stat st;
    const char *why;
    void *map;
    int e;

    if (fd < 0 || fstat(fd, &st) != 0 || st.st_size == 0) {
        e = fd < 0 ? -errno : -EBADMSG;
        *ret_error = xasprintf("%s: %s", path, fd < 0 ? strerror(-e) : "the file is empty");
        return e;
    }
    map = mmap(NULL, (size_t)st.st_size, PROT_READ, MAP_PRIVATE, fd, 0);
    if (map == MAP_FAILED) {
        e = -errno;
        *ret_error = xasprintf("%s: %s", path, strerror(-e));
        return e;
    }
    ret->map = bytes_of(map, (size_t)st.st_size);
    why = etcd_snapshot_read(ret->map, ret);
    if (why == NULL)
        return 0;
    *ret_error = xasprintf("%s: %s", path, why);
    etcd_snapshot_close(ret);
    return -EBADMSG;
}

int etcd_snapshot_open(const char *dir, uint64_t below, struct etcd_snapshot *ret, char **ret_error)
{
    struct dirent **names = NULL;
    int count = scandir(dir, &names, is_snapshot, alphasort), e = 0;

    *ret = (struct etcd_snapshot){0};
    if (count < 0) {
        e = -errno;
        *ret_error = xasprintf("%s: %s", dir, strerror(-e));
        return e;
    }
    for (int i = count - 1; i >= 0 && ret->index == 0; i--) {
        CLEANUP(freep) char *path = xasprintf("%s/%s", dir, names[i]->d_name);

        if (strtoull(strchr(names[i]->d_name, '-') + 1, NULL, 16) >= below)
            continue;
        free(TAKE(*ret_error));
        e = open_file(path, ret, ret_error);
    }
    while (count > 0)
        free(names[--count]);
    free(names);
    return e;
}

void etcd_snapshot_close(struct etcd_snapshot *s)
{
    if (s->map.len > 0)
        munmap((void *)(uintptr_t)s->map.data, s->map.len);
    *s = (struct etcd_snapshot){0};
}
