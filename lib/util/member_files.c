/* Reads and writes db.id and findings. */
#include "lib/util/member_files.h"

#include <errno.h>
#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>
#include "lib/util/crc32c.h"
#include "lib/util/macros.h"
#include "lib/util/small_file.h"
#include "lib/util/xmalloc.h"

/* Older releases read the first line and ignore the checksum after it. Returns that line's length. */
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
    CLEANUP(freep) char *path = xasprintf("%s/db.id", member_dir);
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
    CLEANUP(freep) char *path = xasprintf("%s/db.id", member_dir);
    CLEANUP(buf_fini) struct buf text = BUF_INIT;

    encode_id(id, &text);
    return small_file_write(path, buf_bytes(&text), sync);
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
    CLEANUP(freep) char *path = xasprintf("%s/%s", dir, name);
    int r = access(path, F_OK) == 0 ? 0 : small_file_write(path, bytes_str(text), sync);

    /* Another thread may have renamed the temporary file first. */
    return r == -ENOENT && access(path, F_OK) == 0 ? 0 : r;
}

void finding_remove(const char *dir, const char *name)
{
    CLEANUP(freep) char *path = xasprintf("%s/%s", dir, name);

    (void)unlink(path);
}
