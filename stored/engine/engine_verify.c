/*
 * Checks CURRENT, then the MANIFEST that it names, then the logs and tables that this needs.
 *
 * A MANIFEST that has lost its end is noticed even without SYNCED: LevelDB deletes a log or table
 * only after the edit that replaces it is durable, so the shorter MANIFEST needs a missing file.
 */
#include "stored/engine/engine_verify.h"

#include <dirent.h>
#include <errno.h>
#include <fcntl.h>
#include <inttypes.h>
#include <stdarg.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>

#include "lib/datadir/names.h"
#include "lib/log/log.h"
#include "lib/util/buf.h"
#include "lib/util/macros.h"
#include "lib/util/xmalloc.h"
#include "stored/engine/ldb_format.h"

enum {
    NAME_BYTES = 40,
    PAGE_BYTES = 4096,
    READ_BYTES = 1 << 20, /* An fsync of the WAL may have to wait for so much. */
    /* A start reads the newest tables up to this size, about 30 ms. The scrub reads the others. */
    START_TABLE_BYTES = 32 << 20,
};

struct name {
    char text[NAME_BYTES];
};

struct cut {
    struct name name;
    size_t at;
    bool is_below_synced; /* the torn record began before the last sync */
};

struct check {
    const char *dir;
    bool is_open; /* LevelDB appends to files and removes them meanwhile */
    bool has_synced;
    struct engine_synced synced;
    struct ldb_manifest manifest;
    struct buf cuts; /* struct cut */
    char *error;
};

struct file {
    void *memory;
    struct bytes content;
};

static void check_fini(struct check *c)
{
    ldb_manifest_fini(&c->manifest);
    buf_fini(&c->cuts);
    free(c->error);
}

static int finish(struct check *c, int r, char **ret_error)
{
    if (r < 0)
        *ret_error = TAKE(c->error);
    return r;
}

static struct name name_of(const char *prefix, uint64_t number, const char *suffix)
{
    struct name name;

    snprintf(name.text, sizeof(name.text), "%s%06" PRIu64 "%s", prefix, number, suffix);
    return name;
}

PRINTF_LIKE(3, 4) static int corrupt(struct check *c, const char *name, const char *fmt, ...)
{
    char what[160];
    va_list args;

    va_start(args, fmt);
    vsnprintf(what, sizeof(what), fmt, args);
    va_end(args);
    free(c->error);
    c->error = xasprintf("%s/%s %s", c->dir, name, what);
    return -EBADMSG;
}

static int unreadable(struct check *c, const char *name, int r)
{
    if (r == -ENOENT)
        return corrupt(c, name, "is missing");
    (void)corrupt(c, name, "cannot be read: %s", strerror(-r));
    return r == -EIO || r == -EUCLEAN || r == -EISDIR ? -EBADMSG : r;
}

/* ---- files ---- */

static void file_fini(struct file *f)
{
    free(f->memory);
}

/* `flags` may be O_DIRECT, which is dropped where the file system refuses it. */
static int read_file(const struct check *c, const char *name, int flags, struct file *ret)
{
    CLEANUP(freep) char *path = xasprintf("%s/%s", c->dir, name);
    CLEANUP(closep) int fd = open(path, O_RDONLY | O_CLOEXEC | O_NONBLOCK | flags);
    size_t len = 0, room;
    struct stat st;

    if (fd < 0)
        return errno == EINVAL && flags != 0 ? read_file(c, name, 0, ret) : -errno;
    if (fstat(fd, &st) != 0)
        return -errno;
    room = ((size_t)st.st_size / PAGE_BYTES + 1) * PAGE_BYTES;
    free(ret->memory);
    ret->memory = aligned_alloc(PAGE_BYTES, room);
    if (ret->memory == NULL)
        return -ENOMEM;
    while (len < (size_t)st.st_size) {
        ssize_t n = read(fd, (char *)ret->memory + len, MIN(room - len, (size_t)READ_BYTES));

        if (n < 0 && errno == EINTR)
            continue;
        if (n < 0)
            return errno == EINVAL && flags != 0 ? read_file(c, name, 0, ret) : -errno;
        if (n == 0)
            break;
        len += (size_t)n;
    }
    ret->content = bytes_of(ret->memory, len);
    return 0;
}

/* Appends the numbers of the files with this suffix as uint64_t. */
static int list_files(struct check *c, const char *suffix, struct buf *ret)
{
    DIR *dir = opendir(c->dir);
    const struct dirent *entry;
    int r;

    if (dir == NULL)
        return errno == ENOENT ? 0 : unreadable(c, "", -errno);
    while ((errno = 0, entry = readdir(dir)) != NULL) {
        uint64_t number = engine_file_number(entry->d_name, "", suffix);

        if (number != 0)
            buf_append(ret, &number, sizeof(number));
    }
    r = -errno;
    closedir(dir);
    return r < 0 ? unreadable(c, "", r) : 0;
}

static int stat_file(const struct check *c, const char *name, struct stat *ret)
{
    CLEANUP(freep) char *path = xasprintf("%s/%s", c->dir, name);

    return stat(path, ret) == 0 ? 0 : -errno;
}

/* ---- CURRENT, MANIFEST and logs ---- */

static int read_current(struct check *c, uint64_t *ret_number)
{
    CLEANUP(file_fini) struct file f = {0};
    CLEANUP(freep) char *text = NULL;
    int r = read_file(c, "CURRENT", 0, &f);

    if (r < 0)
        return unreadable(c, "CURRENT", r);
    text = xstrndup(f.memory, f.content.len);
    *ret_number = strlen(text) == f.content.len ? engine_file_number(text, "MANIFEST-", "\n") : 0;
    return *ret_number != 0 ? 0 : corrupt(c, "CURRENT", "does not name a MANIFEST");
}

static int check_end(struct check *c, struct name name, size_t file_bytes, struct ldb_log_end end,
                     uint64_t synced_bytes)
{
    bool is_below_synced = end.records_end < synced_bytes;

    if (file_bytes < synced_bytes)
        return corrupt(c, name.text, "has %zu bytes, but %" PRIu64 " were synced", file_bytes,
                       synced_bytes);
    if (end.tail == LDB_TAIL_NONE)
        return 0;
    /* A size that was taken during a write lies inside a fragment, and at the end of a page. */
    if (synced_bytes > 0 && synced_bytes % PAGE_BYTES == 0)
        synced_bytes = (synced_bytes - 1) / LDB_LOG_BLOCK_BYTES * LDB_LOG_BLOCK_BYTES;
    if (end.checked_end < synced_bytes || (!c->has_synced && end.tail == LDB_TAIL_INVALID))
        return corrupt(c, name.text, "has an invalid record at offset %zu", end.checked_end);
    if (end.tail != LDB_TAIL_PARTIAL)
        buf_append(&c->cuts, &(struct cut){name, end.records_end, is_below_synced},
                   sizeof(struct cut));
    return 0;
}

static int check_manifest(struct check *c)
{
    CLEANUP(file_fini) struct file f = {0};
    struct name name;
    uint64_t number = 0;
    int r;

    c->has_synced = engine_synced_read(c->dir, &c->synced);
    r = read_current(c, &number);
    if (r < 0)
        return r;
    name = name_of("MANIFEST-", number, "");
    if (c->has_synced && c->synced.manifest.number > number)
        return corrupt(c, "CURRENT", "names %s, but a newer one was in use", name.text);
    c->has_synced = c->has_synced && c->synced.manifest.number == number;
    if (!c->has_synced)
        c->synced = (struct engine_synced){0};
    r = read_file(c, name.text, 0, &f);
    if (r < 0)
        return unreadable(c, name.text, r);
    ldb_manifest_parse(f.content, &c->manifest);
    r = check_end(c, name, f.content.len, c->manifest.end, c->synced.manifest.bytes);
    if (r == 0 && !c->manifest.is_complete)
        return corrupt(c, name.text, "is incomplete");
    return r;
}

/* Whether LevelDB has removed a missing file itself. A failure to find out is reported. */
static int check_missing(struct check *c, struct name name, uint64_t number, bool is_log)
{
    CLEANUP(check_fini) struct check now = {.dir = c->dir};
    int r = c->is_open ? check_manifest(&now) : 0;

    if (r < 0)
        return finish(&now, r, &c->error);
    if (c->is_open && (is_log ? number < now.manifest.log_number
                              : omap_get(&now.manifest.tables, number) == NULL))
        return 0;
    return corrupt(c, name.text, "is missing, or the MANIFEST is truncated");
}

static int check_log(struct check *c, uint64_t number)
{
    CLEANUP(file_fini) struct file f = {0};
    struct name name = name_of("", number, ".log");
    uint64_t synced_bytes = 0;
    int r = read_file(c, name.text, 0, &f);

    if (r < 0)
        return r == -ENOENT ? check_missing(c, name, number, true) : unreadable(c, name.text, r);
    for (size_t i = 0; i < ENGINE_SYNCED_LOGS_MAX; i++)
        if (c->synced.logs[i].number == number)
            synced_bytes = c->synced.logs[i].bytes;
    return check_end(c, name, f.content.len, ldb_log_check(f.content), synced_bytes);
}

static int compare_numbers(const void *a, const void *b)
{
    uint64_t x = *(const uint64_t *)a, y = *(const uint64_t *)b;

    return x < y ? -1 : x > y;
}

static int check_logs(struct check *c)
{
    CLEANUP(buf_fini) struct buf list = BUF_INIT;
    const uint64_t *numbers;
    int r = list_files(c, ".log", &list);

    buf_append(&list, &c->manifest.log_number, sizeof(uint64_t));
    for (size_t i = 0; i < ENGINE_SYNCED_LOGS_MAX; i++)
        buf_append(&list, &c->synced.logs[i].number, sizeof(uint64_t));
    qsort(list.data, list.len / sizeof(uint64_t), sizeof(uint64_t), compare_numbers);
    numbers = (const uint64_t *)(void *)list.data;
    for (size_t i = 0; r == 0 && i < list.len / sizeof(uint64_t); i++)
        if (numbers[i] >= MAX(c->manifest.log_number, 1) && (i == 0 || numbers[i] > numbers[i - 1]))
            r = check_log(c, numbers[i]);
    return r;
}

/* ---- tables ---- */

static int check_table(struct check *c, struct engine_file_size table, bool reads)
{
    CLEANUP(file_fini) struct file f = {0};
    struct name name = name_of("", table.number, ".ldb");
    struct stat st;
    size_t offset;
    int r = stat_file(c, name.text, &st);

    if (r == 0 && (uint64_t)st.st_size != table.bytes)
        return corrupt(c, name.text, "has %" PRIu64 " bytes instead of %" PRIu64,
                       (uint64_t)st.st_size, table.bytes);
    if (r == 0 && reads)
        r = read_file(c, name.text, c->is_open ? O_DIRECT : 0, &f);
    if (r < 0)
        return r == -ENOENT ? check_missing(c, name, table.number, false)
                            : unreadable(c, name.text, r);
    if (reads && !ldb_table_check(f.content, &offset))
        return corrupt(c, name.text, "has a checksum mismatch at offset %zu", offset);
    return 0;
}

static struct engine_tables list_tables(const struct check *c)
{
    struct engine_tables tables = {xcalloc(c->manifest.tables.count + 1, sizeof(*tables.list)), 0};
    struct omap_iter it = omap_seek(&c->manifest.tables, 0);
    uint64_t number;
    void *size;

    while (omap_next(&it, &number, &size))
        tables.list[tables.count++] = (struct engine_file_size){number, (uintptr_t)size};
    return tables;
}

static int check_tables_at_start(struct check *c)
{
    struct engine_tables tables = list_tables(c);
    uint64_t bytes = 0;
    int r = 0;

    for (size_t i = tables.count; r == 0 && i > 0; i--) {
        r = check_table(c, tables.list[i - 1], bytes < START_TABLE_BYTES);
        bytes += tables.list[i - 1].bytes;
    }
    free(tables.list);
    return r;
}

/* ---- a closed directory ---- */

/* Whether there are files that only a database with content has. LevelDB writes CURRENT first. */
static int has_content(struct check *c, bool *ret)
{
    CLEANUP(buf_fini) struct buf files = BUF_INIT;
    struct stat st;
    int r = list_files(c, ".ldb", &files);

    if (r == 0 && c->manifest.is_complete) { /* The first open may have ended after its log. */
        *ret = files.len > 0;
        return 0;
    }
    if (r == 0)
        r = list_files(c, ".log", &files);
    *ret = files.len > 0 || stat_file(c, DATA_SYNCED, &st) == 0 ||
           stat_file(c, DATA_CHECKPOINT, &st) == 0;
    return r;
}

static int write_durably(const char *path, struct bytes content)
{
    CLEANUP(closep) int fd = open(path, O_WRONLY | O_CREAT | O_TRUNC | O_CLOEXEC, 0600);
    ssize_t n = fd >= 0 ? write(fd, content.data, content.len) : -1;

    if (n != (ssize_t)content.len)
        return n < 0 ? -errno : -ENOSPC;
    return fdatasync(fd) == 0 ? 0 : -errno;
}

static int cut_torn(struct check *c)
{
    CLEANUP(buf_fini) struct buf torn = BUF_INIT;
    CLEANUP(freep) char *torn_path = xasprintf("%s/" DATA_TORN, c->dir);
    const struct cut *cuts = (const struct cut *)(void *)c->cuts.data;
    int r = 0;

    for (size_t i = 0; r == 0 && i < c->cuts.len / sizeof(*cuts); i++) {
        CLEANUP(freep) char *path = xasprintf("%s/%s", c->dir, cuts[i].name.text);
        CLEANUP(file_fini) struct file f = {0};

        r = read_file(c, cuts[i].name.text, 0, &f);
        if (r == 0 && f.content.len > cuts[i].at) {
            buf_append(&torn, f.content.data + cuts[i].at, f.content.len - cuts[i].at);
            r = write_durably(torn_path, buf_bytes(&torn));
        }
        if (r == 0 && cuts[i].is_below_synced) /* The next start would miss those bytes. */
            r = engine_synced_remove(c->dir);
        if (r == 0 && truncate(path, (off_t)cuts[i].at) != 0)
            r = -errno;
        if (r < 0)
            c->error = xasprintf("cannot truncate the torn tail of %s: %s", path, strerror(-r));
        else
            log_warn("%s: truncated a torn tail at offset %zu; the bytes are kept in %s", path,
                     cuts[i].at, torn_path);
    }
    return r == -EBADMSG ? -EIO : r;
}

static int check_closed(struct check *c, enum engine_origin *ret_origin)
{
    bool is_used = false;
    struct stat st;
    int r;

    if (stat_file(c, "CURRENT", &st) == -ENOENT) {
        r = has_content(c, &is_used);
        *ret_origin = ENGINE_ORIGIN_NEW;
        return r == 0 && is_used ? corrupt(c, "CURRENT", "is missing") : r;
    }
    r = check_manifest(c);
    if (r == 0 && c->manifest.log_number == 0)
        r = has_content(c, &is_used);
    if (r == 0 && is_used)
        r = corrupt(c, "CURRENT", "names the MANIFEST of an empty database, but there are tables");
    if (r == 0)
        r = check_logs(c);
    if (r == 0)
        r = check_tables_at_start(c);
    *ret_origin = c->has_synced ? ENGINE_ORIGIN_OWN : ENGINE_ORIGIN_FOREIGN;
    return r == 0 ? cut_torn(c) : r;
}

int engine_verify_closed(const char *dir, enum engine_origin *ret_origin, char **ret_error)
{
    CLEANUP(check_fini) struct check c = {.dir = dir};

    return finish(&c, check_closed(&c, ret_origin), ret_error);
}

/* ---- an open directory ---- */

int engine_verify_open(const char *dir, struct engine_tables *ret, char **ret_error)
{
    CLEANUP(check_fini) struct check c = {.dir = dir, .is_open = true};
    int r = check_manifest(&c);

    if (r == 0)
        r = check_logs(&c);
    if (r == 0)
        *ret = list_tables(&c);
    return finish(&c, r, ret_error);
}

int engine_verify_table(const char *dir, struct engine_file_size table, char **ret_error)
{
    CLEANUP(check_fini) struct check c = {.dir = dir, .is_open = true};
    struct name name = name_of("", table.number, ".ldb");
    struct stat st;
    int r = check_table(&c, table, true);

    if (r == -EBADMSG && stat_file(&c, name.text, &st) == -ENOENT) /* A deleted table shrinks. */
        r = check_missing(&c, name, table.number, false);
    return finish(&c, r, ret_error);
}

int engine_read_current(const char *dir, uint64_t *ret_number, char **ret_error)
{
    CLEANUP(check_fini) struct check c = {.dir = dir};

    return finish(&c, read_current(&c, ret_number), ret_error);
}
