#include "restore/etcd_live_db.h"

#include <errno.h>
#include <fcntl.h>
#include <string.h>
#include <sys/mman.h>
#include <sys/sendfile.h>
#include <sys/stat.h>
#include <unistd.h>

#include "lib/bbolt/bbolt_format.h"
#include "lib/bbolt/bbolt_internal.h"
#include "lib/util/fs/atomic_file.h"
#include "lib/util/macros.h"
#include "lib/util/xmalloc.h"
#include "lib/wire/wire.h"
#include "stored/kv/snapshot/etcd_buckets.h"

enum { ATTEMPTS = 50, COPY_STEP_BYTES = 64 << 20, COMPACTION_IDLE_S = 1 };

/* ---- a view ---- */

/* Pages are parsed in private memory, where etcd cannot change them after a bounds check. */
static int load(struct etcd_view *v, int fd, size_t offset, size_t len)
{
    ssize_t n = pread(fd, v->map + offset, len, (off_t)offset);

    return n < 0 ? -errno : (size_t)n == len ? 0 : -EBADMSG;
}

static int load_page(struct etcd_view *v, int fd, uint64_t id, struct bytes *ret)
{
    size_t unit = v->db.page_bytes;
    int r = id >= 2 && id < v->db.page_count && v->pages_left-- > 0 ? 0 : -EBADMSG;

    if (r == 0)
        r = load(v, fd, id * unit, unit);
    if (r == 0)
        r = bbolt_page_get(&v->db, id, ret);
    if (r == 0 && ret->len > unit)
        r = load(v, fd, (id + 1) * unit, ret->len - unit);
    if (r == 0)
        buf_append(&v->runs, ret, sizeof(*ret));
    return r;
}

static int load_bucket(struct etcd_view *v, int fd, const struct bbolt_item *item,
                       unsigned int depth);

/* With `is_keys`, only the last element of each level. */
static int load_children(struct etcd_view *v, int fd, struct bytes page, bool is_keys,
                         unsigned int depth)
{
    uint32_t count = bbolt_page_count(page);
    const uint8_t *unread = page.data;
    int r = 0;

    if (depth > BBOLT_CURSOR_DEPTH || BBOLT_HEADER_BYTES + count * BBOLT_ELEMENT_BYTES > page.len)
        return -EBADMSG;
    for (uint32_t i = is_keys && count > 0 ? count - 1 : 0; i < count && r == 0; i++) {
        struct bbolt_item item;
        struct bytes child;
        uint64_t id;

        if (bbolt_page_flags(page) == BBOLT_PAGE_BRANCH) {
            r = bbolt_branch_child(page, i, &item.key, &id);
            if (r == 0)
                r = load_page(v, fd, id, &child);
            if (r == 0)
                r = load_children(v, fd, child, is_keys, depth + 1);
            continue;
        }
        r = bbolt_leaf_item(page, i, &item);
        /* pages_left does not count inline buckets, so shared ones would take exponential time. */
        if (r != 0 || item.key.data < unread)
            return -EBADMSG;
        unread = bytes_end(item.value);
        if (item.is_bucket)
            r = load_bucket(v, fd, &item, depth + 1);
        else if (is_keys && item.key.len >= sizeof(uint64_t))
            v->revision = (int64_t)wire_load_be64(item.key.data);
    }
    return r;
}

static int load_bucket(struct etcd_view *v, int fd, const struct bbolt_item *item,
                       unsigned int depth)
{
    bool is_keys = bytes_eq(item->key, bytes_str(etcd_bucket_names[ETCD_KEY]));
    struct bbolt_bucket bucket;
    int r = bbolt_bucket_decode(&v->db, item->value, &bucket);
    struct bytes page = r == 0 ? bucket.inline_page : BYTES_EMPTY;

    if (r == 0 && bucket.root != 0)
        r = load_page(v, fd, bucket.root, &page);
    return r == 0 ? load_children(v, fd, page, is_keys, depth) : r;
}

static bool metas_are_unchanged(const struct etcd_view *v, int fd)
{
    uint8_t meta[BBOLT_HEADER_BYTES + BBOLT_META_BYTES];

    for (size_t offset = 0; offset <= v->db.page_bytes; offset += v->db.page_bytes)
        if (pread(fd, meta, sizeof(meta), (off_t)offset) != (ssize_t)sizeof(meta) ||
            memcmp(meta, v->map + offset, sizeof(meta)) != 0)
            return false;
    return true;
}

static int attempt(struct etcd_view *v, int fd)
{
    CLEANUP(freep) char *why = NULL;
    struct bytes page;
    struct stat st;
    void *map;
    int r;

    etcd_view_fini(v);
    if (fstat(fd, &st) != 0)
        return -errno;
    if (st.st_size == 0)
        return -EBADMSG;
    map = mmap(NULL, (size_t)st.st_size, PROT_READ | PROT_WRITE,
               MAP_PRIVATE | MAP_ANONYMOUS | MAP_NORESERVE, -1, 0);
    if (map == MAP_FAILED)
        return -errno;
    v->map = map;
    v->map_bytes = (size_t)st.st_size;
    (void)madvise(map, v->map_bytes, MADV_NOHUGEPAGE); /* The pages are few and far apart. */
    r = load(v, fd, 0, MIN(v->map_bytes, (size_t)2 * BBOLT_PAGE_BYTES_MAX));
    if (r == 0)
        r = bbolt_open(bytes_of(map, v->map_bytes), &v->db, &why);
    if (r != 0)
        return r;
    page = bytes_of(map, (size_t)2 * v->db.page_bytes);
    buf_append(&v->runs, &page, sizeof(page));
    v->pages_left = v->db.page_count;
    if (v->db.freelist_page != BBOLT_NO_FREELIST)
        r = load_page(v, fd, v->db.freelist_page, &page);
    if (r == 0)
        r = load_page(v, fd, v->db.root_page, &page);
    if (r == 0)
        r = load_children(v, fd, page, false, 0);
    return metas_are_unchanged(v, fd) ? r : -EAGAIN;
}

static bool find_bucket(const struct etcd_view *v, enum etcd_bucket which, struct bbolt_bucket *ret)
{
    struct bbolt_bucket root = bbolt_root(&v->db);

    return bbolt_bucket_find(&root, bytes_str(etcd_bucket_names[which]), ret) == 0;
}

/* 0 if there is none. */
static uint64_t number_in(const struct etcd_view *v, enum etcd_bucket which, const char *name)
{
    struct bbolt_bucket bucket;
    struct bytes value;

    return find_bucket(v, which, &bucket) && bbolt_get(&bucket, bytes_str(name), &value) == 0 &&
                   value.len >= sizeof(uint64_t)
               ? wire_load_be64(value.data)
               : 0;
}

static int take(struct etcd_view *v, int fd)
{
    struct bbolt_bucket leases;
    struct bbolt_cursor cursor;
    struct bbolt_item item;
    int r = -EAGAIN;

    /* A file that has grown since its size was read looks corrupt. */
    for (int i = 0; i < ATTEMPTS && (r == -EAGAIN || r == -EBADMSG); i++)
        r = attempt(v, fd);
    if (r != 0)
        return r;
    v->index = number_in(v, ETCD_META, "consistent_index");
    v->scheduled = (int64_t)number_in(v, ETCD_META, "scheduledCompactRev");
    v->finished = (int64_t)number_in(v, ETCD_META, "finishedCompactRev");
    v->revision = MAX(MAX(v->revision, INT64_C(1)), MAX(v->scheduled, v->finished));
    v->auth_revision = MAX(number_in(v, ETCD_AUTH, "authRevision"), UINT64_C(1));
    if (!find_bucket(v, ETCD_LEASE, &leases))
        return 0;
    bbolt_cursor_init(&cursor, &leases);
    while ((r = bbolt_cursor_next(&cursor, &item)) == 1)
        v->lease_count++;
    return r;
}

int etcd_view_take(struct etcd_view *view, const char *path)
{
    int fd = open(path, O_RDONLY | O_NOFOLLOW | O_NONBLOCK | O_CLOEXEC);
    int r = fd < 0 ? -errno : take(view, fd);

    view->fd = fd;
    view->has_fd = fd >= 0;
    return r;
}

void etcd_view_fini(struct etcd_view *view)
{
    if (view->map != NULL)
        munmap(view->map, view->map_bytes);
    if (view->has_fd)
        close(view->fd);
    buf_fini(&view->runs);
    *view = (struct etcd_view){0};
}

/* An etcd that was stopped within a compaction never finishes it, and commits nothing either. */
static int check_unchanged(const struct etcd_view *v, int fd)
{
    CLEANUP(etcd_view_fini) struct etcd_view now = {0};
    int r = take(&now, fd);

    if (r != 0 || now.db.transaction == v->db.transaction)
        return r;
    return v->scheduled <= v->finished && now.scheduled == v->scheduled ? 0 : -EBUSY;
}

/* ---- older revisions ---- */

/* Returns 0 or -ENOENT. The last child of each level is in the view, and must not be read again. */
static int find_key(struct etcd_view *v, const struct bbolt_bucket *bucket, struct bytes key)
{
    struct bytes page = bucket->inline_page;
    uint64_t id = bucket->root;
    bool is_in_view = true;
    int r = id != 0 ? bbolt_page_get(&v->db, id, &page) : 0;

    v->pages_left = BBOLT_CURSOR_DEPTH;
    for (unsigned int depth = 0; r == 0 && depth < BBOLT_CURSOR_DEPTH; depth++) {
        bool is_branch = bbolt_page_flags(page) == BBOLT_PAGE_BRANCH;
        uint32_t count = bbolt_page_count(page), i = count;
        struct bbolt_item item;

        if (BBOLT_HEADER_BYTES + count * BBOLT_ELEMENT_BYTES > page.len)
            break;
        do {
            if (i-- == 0)
                return -ENOENT;
            r = is_branch ? bbolt_branch_child(page, i, &item.key, &id)
                          : bbolt_leaf_item(page, i, &item);
        } while (r == 0 && bytes_cmp(item.key, key) > 0);
        if (r == 0 && !is_branch)
            return bytes_eq(item.key, key) ? 0 : -ENOENT;
        is_in_view = is_in_view && i == count - 1;
        if (r == 0)
            r = is_in_view ? bbolt_page_get(&v->db, id, &page) : load_page(v, v->fd, id, &page);
    }
    return r != 0 ? r : -EBADMSG;
}

int etcd_view_lacks_deletion(struct etcd_view *view, int64_t main, int64_t sub)
{
    uint8_t key[18] = {[8] = '_', [17] = 't'};
    struct bbolt_bucket keys;
    int r, changed;

    if (main <= view->scheduled)
        return 0;
    wire_store_be64(key, (uint64_t)main);
    wire_store_be64(key + 9, (uint64_t)sub);
    r = find_bucket(view, ETCD_KEY, &keys) ? find_key(view, &keys, bytes_of(key, sizeof(key)))
                                           : -EBADMSG;
    if (r == 0)
        return 0;
    changed = check_unchanged(view, view->fd);
    if (changed != 0)
        return changed == -EBUSY ? -EAGAIN : changed;
    return r == -ENOENT ? 1 : r;
}

/* ---- a copy ---- */

static int write_copy(const struct etcd_view *v, int source, const char *to)
{
    CLEANUP(closep) int fd = open(to, O_WRONLY | O_CREAT | O_TRUNC | O_NOFOLLOW | O_CLOEXEC, 0600);
    const struct bytes *runs = (const void *)v->runs.data;
    off_t size = (off_t)bbolt_size(&v->db);
    int r = fd < 0 ? -errno : 0;

    for (off_t at = 0; at < size && r == 0;) {
        ssize_t n = sendfile(fd, source, &at, (size_t)MIN(size - at, (off_t)COPY_STEP_BYTES));

        r = n < 0 ? -errno : n == 0 ? -EBADMSG : 0;
    }
    for (size_t i = 0; i < v->runs.len / sizeof(*runs) && r == 0; i++)
        r = lseek(fd, runs[i].data - v->map, SEEK_SET) < 0 ? -errno : file_write_all(fd, runs[i]);
    return r;
}

int etcd_live_db_copy(const char *path, const char *to)
{
    /* A link in a directory of etcd's user must not make root read another file. */
    CLEANUP(closep) int fd = open(path, O_RDONLY | O_NOFOLLOW | O_NONBLOCK | O_CLOEXEC);
    CLEANUP(etcd_view_fini) struct etcd_view view = {0};
    int r = fd < 0 ? -errno : take(&view, fd);

    if (r == 0 && view.scheduled > view.finished) {
        sleep(COMPACTION_IDLE_S);
        r = check_unchanged(&view, fd);
    }
    if (r == 0)
        r = write_copy(&view, fd, to);
    return r == 0 ? check_unchanged(&view, fd) : r;
}
