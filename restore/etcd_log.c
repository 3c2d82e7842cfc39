#include "restore/etcd_log.h"

#include <dirent.h>
#include <errno.h>
#include <fcntl.h>
#include <inttypes.h>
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

enum {
    FRAME_BYTES = 8,
    SECTOR_BYTES = 512,
    RECORD_METADATA = 1,
    RECORD_ENTRY = 2,
    RECORD_STATE = 3,
    RECORD_CRC = 4,
    RECORD_SNAPSHOT = 5,
};

/* ---- records ---- */

struct record {
    uint64_t type, crc;
    struct bytes data;
};

/* Where the reader is: one of several files. */
struct place {
    struct etcd_log *log;
    struct bytes file;
    size_t at;       /* of the record */
    size_t torn_end; /* of one that did not arrive wholly, which is the last */
    bool is_last;
    bool is_growing;
    bool has_crc; /* the chain has begun */
    uint32_t crc;
};

struct etcd_log_live {
    char *dir;
    struct place place;
    uint64_t sequence; /* of its file */
    int fd;            /* of that file, which stays readable when etcd purges it */
};

static bool read_fields(struct bytes message, uint64_t numbers[], struct bytes *data, size_t count)
{
    struct pb_reader r = pb_reader(message);
    struct pb_field f;

    while (pb_next(&r, &f)) {
        if (f.type == PB_VARINT && f.number < count)
            numbers[f.number] = f.value;
        else if (f.type == PB_LENGTH && data != NULL)
            *data = f.bytes;
    }
    return !r.bad;
}

/* Entries that replace others, and those behind a snapshot that came from the leader. */
static const char *take_entry(struct etcd_log *log, struct bytes message)
{
    uint64_t n[PB_RAFT_ENTRY__INDEX + 1] = {0};
    struct bytes data = BYTES_EMPTY;
    uint64_t first = log->count > 0 ? log->entries[0].index : 0;

    if (!read_fields(message, n, &data, ARRAY_LEN(n)) ||
        n[PB_RAFT_ENTRY__TYPE] > ETCD_ENTRY_CONF_V2 || n[PB_RAFT_ENTRY__INDEX] == 0)
        return "not an entry";
    if (log->count > 0 && n[PB_RAFT_ENTRY__INDEX] > first + log->count)
        return "entries are missing before it";
    log->count = log->count > 0 && n[PB_RAFT_ENTRY__INDEX] >= first
                     ? (size_t)(n[PB_RAFT_ENTRY__INDEX] - first)
                     : 0;
    if (log->count == log->cap) {
        log->cap = log->cap * 2 + 1024;
        log->entries = xreallocarray(log->entries, log->cap, sizeof(log->entries[0]));
    }
    log->entries[log->count++] =
        (struct etcd_entry){.index = n[PB_RAFT_ENTRY__INDEX],
                            .term = n[PB_RAFT_ENTRY__TERM],
                            .type = (enum etcd_entry_type)n[PB_RAFT_ENTRY__TYPE],
                            .data = data};
    return NULL;
}

static const char *take_snapshot(struct etcd_log *log, struct bytes message)
{
    uint64_t n[PB_WAL_SNAPSHOT__TERM + 1] = {0};
    const struct etcd_entry *own;

    if (!read_fields(message, n, NULL, ARRAY_LEN(n)))
        return "not a snapshot's place";
    log->snapshot_index = MAX(log->snapshot_index, n[PB_WAL_SNAPSHOT__INDEX]);
    own = etcd_log_find(log, n[PB_WAL_SNAPSHOT__INDEX]);
    if ((log->count > 0 && n[PB_WAL_SNAPSHOT__INDEX] >= log->entries[0].index + log->count) ||
        (own != NULL && log->live != NULL && own->term != n[PB_WAL_SNAPSHOT__TERM]))
        log->count = 0; /* it came from the leader, and what follows begins behind it */
    return NULL;
}

static const char *take_metadata(struct etcd_log *log, struct bytes message)
{
    uint64_t n[PB_WAL_METADATA__CLUSTER_ID + 1] = {0};

    if (!read_fields(message, n, NULL, ARRAY_LEN(n)) || n[PB_WAL_METADATA__MEMBER_ID] == 0 ||
        n[PB_WAL_METADATA__CLUSTER_ID] == 0)
        return "not a member's identity";
    if (log->member_id != 0 && (log->member_id != n[PB_WAL_METADATA__MEMBER_ID] ||
                                log->cluster_id != n[PB_WAL_METADATA__CLUSTER_ID]))
        return "of another member than the records before it";
    log->member_id = n[PB_WAL_METADATA__MEMBER_ID];
    log->cluster_id = n[PB_WAL_METADATA__CLUSTER_ID];
    return NULL;
}

/* NULL, or what is wrong. */
static const char *take(struct place *p, const struct record *r)
{
    uint64_t n[PB_HARD_STATE__COMMIT + 1] = {0};

    if (r->type == RECORD_CRC) {
        if (p->has_crc && r->crc != p->crc)
            return "the files before it end otherwise";
        p->crc = (uint32_t)r->crc;
        p->has_crc = true;
        return NULL;
    }
    p->crc = crc32c(p->crc, r->data.data, r->data.len);
    if (p->crc != r->crc)
        return "checksum mismatch";
    switch (r->type) {
    case RECORD_METADATA:
        return take_metadata(p->log, r->data);
    case RECORD_ENTRY:
        return take_entry(p->log, r->data);
    case RECORD_SNAPSHOT:
        return take_snapshot(p->log, r->data);
    case RECORD_STATE:
        if (!read_fields(r->data, n, NULL, ARRAY_LEN(n)))
            return "not a state";
        p->log->term = n[PB_HARD_STATE__TERM];
        p->log->vote = n[PB_HARD_STATE__VOTE];
        p->log->commit = n[PB_HARD_STATE__COMMIT];
        return NULL;
    default:
        return "unknown record";
    }
}

/* ---- files ---- */

static bool is_zero(const uint8_t *from, const uint8_t *to)
{
    return from == to || (*from == 0 && memcmp(from, from + 1, (size_t)(to - from) - 1) == 0);
}

/* Some sector of the record never arrived on the disk (etcd wal/decoder.go isTornEntry). */
static bool is_torn(const struct place *p, size_t len)
{
    size_t from = p->at + FRAME_BYTES, end = from + len;

    while (from < end) {
        size_t to = MIN(end, (from / SECTOR_BYTES + 1) * SECTOR_BYTES);

        if (is_zero(p->file.data + from, p->file.data + to))
            return true;
        from = to;
    }
    return false;
}

static uint64_t load_le64(const uint8_t *p)
{
    uint64_t v = 0;

    for (unsigned int i = 0; i < 8; i++)
        v |= (uint64_t)p[i] << (8 * i);
    return v;
}

/* 1: a record was taken; 0: the end; negative: *ret_what is wrong with it. */
static int step(struct place *p, const char **ret_what)
{
    size_t left = p->file.len - p->at;
    struct record record = {.data = BYTES_EMPTY};
    uint64_t head, len, padding, n[PB_WAL_RECORD__CRC + 1] = {0};
    struct place before = *p;

    if (left < FRAME_BYTES || (head = load_le64(p->file.data + p->at)) == 0)
        return 0;
    len = head & (UINT64_MAX >> 8);
    padding = head >> 63 != 0 ? head >> 56 & 7 : 0;
    if (len + padding > left - FRAME_BYTES) {
        *ret_what = "the file ends within a record";
        p->torn_end = p->file.len;
        return p->is_last ? 0 : -EBADMSG;
    }
    if (!read_fields(bytes_of(p->file.data + p->at + FRAME_BYTES, len), n, &record.data,
                     ARRAY_LEN(n))) {
        *ret_what = "not a record";
    } else {
        record.type = n[PB_WAL_RECORD__TYPE];
        record.crc = n[PB_WAL_RECORD__CRC];
        *ret_what = take(p, &record);
    }
    if (*ret_what == NULL) {
        p->at += FRAME_BYTES + len + padding;
        return 1;
    }
    *p = before;
    if (!p->is_last || !(p->is_growing || is_torn(p, len + padding)))
        return -EBADMSG;
    p->torn_end = p->at + FRAME_BYTES + len + padding;
    return 0;
}

static int read_file(struct place *p, const char *name, char **ret_error)
{
    const char *what = NULL;
    size_t end = p->file.len;
    int r;

    p->torn_end = 0;
    while ((r = step(p, &what)) == 1)
        ;
    if (r < 0) {
        *ret_error = xasprintf("%s at offset %zu: %s", name, p->at, what);
        return r;
    }
    if (p->is_growing || is_zero(p->file.data + p->at, p->file.data + end))
        return 0;
    while (end > p->at && p->file.data[end - 1] == 0)
        end--;
    if (end > p->torn_end) {
        /* etcd cuts off what is behind, too, and cannot know that it was never acknowledged */
        *ret_error = xasprintf("%s at offset %zu: %s, and there is more behind it", name, p->at,
                               what != NULL ? what : "the end");
        return -EBADMSG;
    }
    p->log->torn_bytes = end - p->at;
    return 0;
}

int etcd_log_read(struct etcd_log *log, struct bytes file, char **ret_error)
{
    struct place p = {.log = log, .file = file, .is_last = true};

    return read_file(&p, "log", ret_error);
}

bool etcd_log_file_name(const char *name, uint64_t *ret_sequence, uint64_t *ret_index)
{
    int end = 0;

    return sscanf(name, "%16" SCNx64 "-%16" SCNx64 DATA_SEGMENT_SUFFIX "%n", ret_sequence,
                  ret_index, &end) == 2 &&
           end == 37 && name[end] == '\0';
}

static int map_file(struct etcd_log *log, int fd)
{
    struct stat st;
    void *map = NULL;

    if (fstat(fd, &st) != 0)
        return -errno;
    if (st.st_size > 0 &&
        (map = mmap(NULL, (size_t)st.st_size, PROT_READ, MAP_SHARED, fd, 0)) == MAP_FAILED)
        return -errno;
    log->files = xreallocarray(log->files, log->file_count + 1, sizeof(log->files[0]));
    log->files[log->file_count++] = map != NULL ? bytes_of(map, (size_t)st.st_size) : BYTES_EMPTY;
    return 0;
}

static void unmap_file(struct bytes file)
{
    if (file.len > 0)
        munmap((void *)(uintptr_t)file.data, file.len);
}

static bool is_locked(int fd)
{
    struct flock lock = {.l_type = F_WRLCK, .l_whence = SEEK_SET};

    return fcntl(fd, F_OFD_GETLK, &lock) == 0 && lock.l_type != F_UNLCK;
}

static int is_log_file(const struct dirent *e)
{
    uint64_t sequence, index;

    return etcd_log_file_name(e->d_name, &sequence, &index);
}

static int fail_file(const char *path, int e, char **ret_error)
{
    *ret_error = xasprintf("%s: %s", path, e == -EBUSY ? "an etcd is writing it" : strerror(-e));
    return e;
}

/* Reads on in the open file. A file that has grown is mapped again, because entries point into the
 * old mapping. */
static int read_on(struct etcd_log *log, struct etcd_log_live *l, const char *path, bool is_last,
                   bool is_final, char **ret_error)
{
    struct place *p = &l->place;
    struct stat st;
    int r = fstat(l->fd, &st) == 0 ? 0 : -errno;

    if (r == 0 && is_final && is_locked(l->fd))
        r = -EBUSY; /* perhaps an etcd whose data directory was copied */
    if (r == 0 && (size_t)st.st_size > p->file.len && (r = map_file(log, l->fd)) == 0)
        p->file = log->files[log->file_count - 1];
    if (r == 0 && (size_t)st.st_size < p->at)
        r = -ESTALE;
    if (r != 0)
        return fail_file(path, r, ret_error);
    p->file.len = MIN(p->file.len, (size_t)st.st_size);
    p->log = log;
    p->is_last = is_last;
    p->is_growing = is_last && !is_final;
    return read_file(p, path, ret_error);
}

/* The names are in order. Without an open file, reading begins at the one that holds what comes
 * behind `from`. etcd completes a file before it gives the next one its name. */
static int read_files(struct etcd_log *log, struct etcd_log_live *l, struct dirent **names,
                      int count, uint64_t from, bool is_final, char **ret_error)
{
    uint64_t sequence, index;
    int first = 0, r = 0;

    for (int i = 0; i < count; i++) {
        etcd_log_file_name(names[i]->d_name, &sequence, &index);
        if (l->fd >= 0 ? sequence <= l->sequence : index <= from)
            first = i + (l->fd >= 0);
    }
    if (l->fd >= 0) {
        CLEANUP(freep) char *path =
            xasprintf("%s/%016" PRIx64 "-" DATA_SEGMENTS, l->dir, l->sequence);

        r = read_on(log, l, path, first == count, is_final, ret_error);
    }
    for (int i = first; i < count && r == 0; i++) {
        CLEANUP(freep) char *path = xasprintf("%s/%s", l->dir, names[i]->d_name);
        int fd;

        etcd_log_file_name(names[i]->d_name, &sequence, &index);
        if (l->fd >= 0 && sequence != l->sequence + 1) {
            *ret_error = xasprintf("%s: the file before it is missing", path);
            return -EBADMSG;
        }
        fd = open(path, O_RDONLY | O_NONBLOCK | O_CLOEXEC);
        if (fd < 0)
            return fail_file(path, -errno, ret_error);
        closep(&l->fd);
        l->fd = fd;
        l->sequence = sequence;
        l->place.file = BYTES_EMPTY;
        l->place.at = 0;
        r = read_on(log, l, path, i == count - 1, is_final, ret_error);
    }
    return r;
}

static int read_dir(struct etcd_log *log, struct etcd_log_live *l, uint64_t from, bool is_final,
                    char **ret_error)
{
    struct dirent **names = NULL;
    int count = scandir(l->dir, &names, is_log_file, alphasort), r;

    if (count <= 0) {
        r = count < 0 ? -errno : -ENOENT;
        *ret_error =
            xasprintf("%s: %s", l->dir, count < 0 ? strerror(-r) : "there is no log in it");
        free(names);
        return r;
    }
    r = read_files(log, l, names, count, from, is_final, ret_error);
    if (r == 0 && log->member_id == 0) {
        *ret_error = xasprintf("%s: the log does not say whose it is", l->dir);
        r = -EBADMSG;
    }
    while (count > 0)
        free(names[--count]);
    free(names);
    return r;
}

static void live_free(struct etcd_log_live *l)
{
    if (l == NULL)
        return;
    closep(&l->fd);
    free(l->dir);
    free(l);
}

static int open_log(const char *dir, uint64_t from, bool is_live, struct etcd_log *ret,
                    char **ret_error)
{
    struct etcd_log_live *l = xmalloc(sizeof(*l));
    struct etcd_log log = {.live = is_live ? l : NULL};
    int r;

    *l = (struct etcd_log_live){.dir = xstrdup(dir), .fd = -1};
    r = read_dir(&log, l, from, !is_live, ret_error);
    if (!is_live)
        live_free(l);
    if (r == 0)
        *ret = log;
    else
        etcd_log_close(&log);
    return r;
}

int etcd_log_open(const char *dir, uint64_t from, struct etcd_log *ret, char **ret_error)
{
    return open_log(dir, from, false, ret, ret_error);
}

int etcd_log_open_live(const char *dir, uint64_t from, struct etcd_log *ret, char **ret_error)
{
    return open_log(dir, from, true, ret, ret_error);
}

int etcd_log_follow(struct etcd_log *log, bool is_final, char **ret_error)
{
    return read_dir(log, log->live, 0, is_final, ret_error);
}

bool etcd_log_is_locked(const struct etcd_log *log)
{
    return is_locked(log->live->fd);
}

static bool holds(struct bytes file, const uint8_t *p)
{
    return (uintptr_t)p - (uintptr_t)file.data < file.len;
}

void etcd_log_forget_before(struct etcd_log *log, uint64_t index)
{
    const struct etcd_entry *kept = etcd_log_find(log, index);
    size_t dropped = kept != NULL ? (size_t)(kept - log->entries) : 0, i = 0, unused = 0;

    if (dropped <= log->count / 2)
        return; /* Each entry is then moved only a few times. */
    log->count -= dropped;
    memmove(log->entries, kept, log->count * sizeof(*kept));
    while (i < log->count && log->entries[i].data.len == 0)
        i++;
    while (unused + 1 < log->file_count &&
           (i == log->count || !holds(log->files[unused], log->entries[i].data.data)))
        unmap_file(log->files[unused++]);
    log->file_count -= unused;
    memmove(log->files, log->files + unused, log->file_count * sizeof(log->files[0]));
}

void etcd_log_close(struct etcd_log *log)
{
    for (size_t i = 0; i < log->file_count; i++)
        unmap_file(log->files[i]);
    live_free(log->live);
    free(log->files);
    free(log->entries);
    *log = (struct etcd_log){0};
}

const struct etcd_entry *etcd_log_find(const struct etcd_log *log, uint64_t index)
{
    uint64_t first = log->count > 0 ? log->entries[0].index : 0;

    return log->count > 0 && index >= first && index - first < log->count
               ? &log->entries[index - first]
               : NULL;
}
