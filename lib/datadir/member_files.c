/* Reads and writes what the processes of a member share in its directories. */
#include "lib/datadir/member_files.h"

#include <dirent.h>
#include <errno.h>
#include <inttypes.h>
#include <stdio.h>
#include <pthread.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>
#include "lib/util/fs/atomic_file.h"
#include "lib/util/hash/crc32c.h"
#include "lib/util/macros.h"
#include "lib/util/fs/small_file.h"
#include "lib/util/xmalloc.h"

/* Returns the length of the first line, which is all that an old file has. */
static size_t encode_id(const struct db_id *id, struct buf *out)
{
    size_t line;

    buf_appendf(out, "cluster=%" PRIx64 " member=%" PRIx64 "\n", id->cluster_id, id->member_id);
    line = out->len;
    buf_appendf(out, "crc=%08" PRIx32 "\n", crc32c(0, out->data, line));
    return line;
}

int db_id_read(const char *member_dir, struct db_id *ret)
{
    CLEANUP(freep) char *path = xasprintf("%s/" DATA_DB_ID, member_dir);
    CLEANUP(buf_fini) struct buf text = BUF_INIT;
    CLEANUP(buf_fini) struct buf expected = BUF_INIT;
    struct db_id id = {0};
    int r = small_file_read(path, &text);

    if (r < 0)
        return r;
    buf_append_u8(&text, '\0');
    text.len--;
    if (sscanf((const char *)text.data, "cluster=%" SCNx64 " member=%" SCNx64, &id.cluster_id,
               &id.member_id) != 2 ||
        id.cluster_id == 0 || id.member_id == 0)
        return -EBADMSG;
    id.has_checksum = encode_id(&id, &expected) != text.len;
    if (!id.has_checksum)
        expected.len = text.len;
    if (!bytes_eq(buf_bytes(&text), buf_bytes(&expected)))
        return -EBADMSG;
    *ret = id;
    return 0;
}

int db_id_write(const char *member_dir, const struct db_id *id, bool sync)
{
    CLEANUP(freep) char *path = xasprintf("%s/" DATA_DB_ID, member_dir);
    CLEANUP(buf_fini) struct buf text = BUF_INIT;

    encode_id(id, &text);
    return atomic_file_write(path, buf_bytes(&text), 0600, sync);
}

static void encode_self(const struct member_self *self, struct buf *out)
{
    buf_appendf(out, "name=%s\npeer-url=%s\nhas-peers=%d\nconfigured-urls=%s\n", self->name,
                self->peer_url, self->has_peers, self->configured_urls);
    buf_appendf(out, "crc=%08" PRIx32 "\n", crc32c(0, out->data, out->len));
}

int member_self_read(const char *member_dir, struct member_self *ret)
{
    CLEANUP(freep) char *path = xasprintf("%s/" DATA_SELF, member_dir);
    CLEANUP(buf_fini) struct buf text = BUF_INIT;
    CLEANUP(buf_fini) struct buf expected = BUF_INIT;
    struct member_self self = {0};
    char has_peers;
    int r = small_file_read(path, &text);

    if (r < 0)
        return r;
    buf_append_u8(&text, '\0');
    text.len--;
    if (sscanf((const char *)text.data,
               "name=%255s peer-url=%1024s has-peers=%c configured-urls=%1024s", self.name,
               self.peer_url, &has_peers, self.configured_urls) != 4)
        return -EBADMSG;
    self.has_peers = has_peers == '1';
    encode_self(&self, &expected);
    if (!bytes_eq(buf_bytes(&text), buf_bytes(&expected)))
        return -EBADMSG;
    *ret = self;
    return 0;
}

int member_self_write(const char *member_dir, const struct member_self *self)
{
    CLEANUP(freep) char *path = xasprintf("%s/" DATA_SELF, member_dir);
    CLEANUP(buf_fini) struct buf text = BUF_INIT;
    CLEANUP(buf_fini) struct buf old = BUF_INIT;

    encode_self(self, &text);
    if (small_file_read(path, &old) == 0 && bytes_eq(buf_bytes(&old), buf_bytes(&text)))
        return 0;
    return atomic_file_write(path, buf_bytes(&text), 0600, true);
}

char *member_peers_read(const char *member_dir)
{
    CLEANUP(freep) char *path = xasprintf("%s/" DATA_PEERS, member_dir);
    CLEANUP(buf_fini) struct buf text = BUF_INIT;

    if (small_file_read(path, &text) < 0 || text.len == 0)
        return NULL;
    return xstrndup((const char *)text.data, text.len);
}

int member_peers_write(const char *member_dir, const char *urls)
{
    CLEANUP(freep) char *path = xasprintf("%s/" DATA_PEERS, member_dir);
    CLEANUP(freep) char *old = member_peers_read(member_dir);

    if (old != NULL && strcmp(old, urls) == 0)
        return 0;
    return atomic_file_write(path, bytes_str(urls), 0600, true);
}

char *finding_read(const char *dir, const char *name)
{
    CLEANUP(freep) char *path = xasprintf("%s/%s", dir, name);
    CLEANUP(buf_fini) struct buf text = BUF_INIT;

    if (access(path, F_OK) != 0)
        return NULL;
    if (small_file_read(path, &text) < 0 || text.len == 0 || text.data[0] == '\0')
        return xasprintf("%s exists", path);
    return xstrndup((const char *)text.data, text.len);
}

int finding_write(const char *dir, const char *name, const char *text, bool sync)
{
    /* Two writers would remove each other's temporary file. */
    static pthread_mutex_t lock = PTHREAD_MUTEX_INITIALIZER;
    CLEANUP(freep) char *path = xasprintf("%s/%s", dir, name);
    int r;

    pthread_mutex_lock(&lock);
    r = access(path, F_OK) == 0 ? 0 : atomic_file_write(path, bytes_str(text), 0600, sync);
    pthread_mutex_unlock(&lock);
    return r;
}

void finding_remove(const char *dir, const char *name)
{
    CLEANUP(freep) char *path = xasprintf("%s/%s", dir, name);

    (void)unlink(path);
}

size_t member_count_kept(const char *member_dir, const char *prefix)
{
    const struct dirent *entry;
    DIR *dir = opendir(member_dir);
    size_t count = 0;

    if (dir == NULL)
        return 0;
    while ((entry = readdir(dir)) != NULL)
        count += bytes_has_prefix(bytes_str(entry->d_name), bytes_str(prefix));
    closedir(dir);
    return count;
}
