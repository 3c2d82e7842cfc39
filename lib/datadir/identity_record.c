/* Encodes the record as `key=value` lines with a checksum, so that an operator can read it. */
#include "lib/datadir/identity_record.h"

#include <assert.h>
#include <errno.h>
#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include "lib/datadir/names.h"
#include "lib/util/fs/atomic_file.h"
#include "lib/util/buf.h"
#include "lib/util/hash/crc32c.h"
#include "lib/util/macros.h"
#include "lib/util/fs/small_file.h"
#include "lib/util/xmalloc.h"

static const char *const origins[ORIGIN_COUNT] = {"unknown", "bootstrap", "migration",
                                                  "join",    "restore",   "force-new-cluster"};
static const char *const forces[FORCE_COUNT] = {"armed", "pending", "spent"};

const char *identity_origin_name(enum identity_origin origin)
{
    return origins[origin];
}

static void encode(const struct identity_record *r, struct buf *out)
{
    buf_appendf(out,
                "cluster=%" PRIx64 "\nmember=%" PRIx64 "\nincarnation=%" PRIx64 "\nwal=%" PRIx64
                "\norigin=%s\nforce-new-cluster=%s\n",
                r->cluster_id, r->member_id, r->incarnation, r->log, origins[r->origin],
                forces[r->force]);
    for (size_t i = 0; i < r->former_count; i++)
        buf_appendf(out, "former-peer=%" PRIx64 "\n", r->former[i]);
    buf_appendf(out, "crc=%08" PRIx32 "\n", crc32c(0, out->data, out->len));
}

static unsigned int position(const char *const *names, unsigned int count, const char *name)
{
    while (count > 1 && strcmp(names[count - 1], name) != 0)
        count--;
    return count - 1;
}

static void take_line(struct identity_record *r, const char *key, const char *value)
{
    uint64_t number = strtoull(value, NULL, 16);

    if (strcmp(key, "cluster") == 0)
        r->cluster_id = number;
    else if (strcmp(key, "member") == 0)
        r->member_id = number;
    else if (strcmp(key, "incarnation") == 0)
        r->incarnation = number;
    else if (strcmp(key, "wal") == 0)
        r->log = number;
    else if (strcmp(key, "origin") == 0)
        r->origin = position(origins, ORIGIN_COUNT, value);
    else if (strcmp(key, "force-new-cluster") == 0)
        r->force = position(forces, FORCE_COUNT, value);
    else if (strcmp(key, "former-peer") == 0 && r->former_count < IDENTITY_FORMER_MAX)
        r->former[r->former_count++] = number;
}

/* The lines are read loosely, and the result must encode to the very same bytes. */
int identity_record_read(const char *member_dir, struct identity_record *ret)
{
    CLEANUP(freep) char *path = xasprintf("%s/" DATA_IDENTITY, member_dir);
    CLEANUP(buf_fini) struct buf text = BUF_INIT;
    CLEANUP(buf_fini) struct buf expected = BUF_INIT;
    CLEANUP(freep) char *lines = NULL;
    struct identity_record record = {0};
    int r = small_file_read(path, &text);

    if (r < 0)
        return r;
    if (text.len == 0)
        return -EBADMSG;
    lines = xstrndup((const char *)text.data, text.len);
    for (char *rest = lines, *value; (value = strsep(&rest, "\n")) != NULL;) {
        const char *key = strsep(&value, "=");

        if (value != NULL)
            take_line(&record, key, value);
    }
    encode(&record, &expected);
    if (!bytes_eq(buf_bytes(&text), buf_bytes(&expected)))
        return -EBADMSG;
    *ret = record;
    return 0;
}

int identity_record_write(const char *member_dir, const struct identity_record *record, bool sync)
{
    CLEANUP(freep) char *path = xasprintf("%s/" DATA_IDENTITY, member_dir);
    CLEANUP(buf_fini) struct buf text = BUF_INIT;

    assert(record->origin < ORIGIN_COUNT);
    assert(record->force < FORCE_COUNT);
    assert(record->former_count <= IDENTITY_FORMER_MAX);
    encode(record, &text);
    return atomic_file_write(path, buf_bytes(&text), 0600, sync);
}
