/* Writes member/entries.kept-*, with one JSON object for each request. */
#include "raftd/logs/kept_entries.h"

#include <errno.h>
#include <fcntl.h>
#include <inttypes.h>
#include <unistd.h>
#include "lib/api/methods.h"
#include "lib/datadir/names.h"
#include "lib/etcd/fields.h"
#include "lib/http/http_path.h"
#include "lib/json/json_codec.h"
#include "lib/log/log.h"
#include "lib/proto/entry.h"
#include "lib/proto/v2.h"
#include "lib/util/fs/atomic_file.h"
#include "lib/util/text/base64.h"
#include "lib/util/macros.h"
#include "lib/util/xmalloc.h"
#include "lib/wire/pb.h"
#include "raftd/consensus/disk.h"
#include "raftd/wal/wal.h"

enum { CHUNK_BYTES = 1 << 20 };

/* The kinds that a method proposes. */
static const struct etcd_method *const methods[PROTO_KIND_MAX + 1] = {
    [PROTO_KIND_PUT] = &etcd_method_put,
    [PROTO_KIND_DELETE_RANGE] = &etcd_method_delete,
    [PROTO_KIND_TXN] = &etcd_method_txn,
    [PROTO_KIND_LEASE_GRANT] = &etcd_method_lease_grant,
    [PROTO_KIND_LEASE_GRANT_RESERVED] = &etcd_method_lease_grant,
    [PROTO_KIND_LEASE_REVOKE] = &etcd_method_lease_revoke,
    [PROTO_KIND_AUTH_ENABLE] = &etcd_method_auth_enable,
    [PROTO_KIND_AUTH_DISABLE] = &etcd_method_auth_disable,
    [PROTO_KIND_USER_ADD] = &etcd_method_user_add,
    [PROTO_KIND_USER_DELETE] = &etcd_method_user_delete,
    [PROTO_KIND_USER_CHANGE_PASSWORD] = &etcd_method_user_passwd,
    [PROTO_KIND_USER_GRANT_ROLE] = &etcd_method_user_grant,
    [PROTO_KIND_USER_REVOKE_ROLE] = &etcd_method_user_revoke,
    [PROTO_KIND_ROLE_ADD] = &etcd_method_role_add,
    [PROTO_KIND_ROLE_DELETE] = &etcd_method_role_delete,
    [PROTO_KIND_ROLE_GRANT_PERMISSION] = &etcd_method_role_grant,
    [PROTO_KIND_ROLE_REVOKE_PERMISSION] = &etcd_method_role_revoke,
};

/* An entry's body is the client's request, except for a grant and for the hash of a password. */
static void restore_request(struct buf *out, const struct etcd_method *method,
                            const ProtobufCMessageDescriptor *type, struct bytes body)
{
    const ProtobufCFieldDescriptor *hash =
        protobuf_c_message_descriptor_get_field_by_name(type, "hashedPassword");
    CLEANUP(buf_fini) struct buf text = BUF_INIT;
    struct proto_lease_grant grant;

    if (method == &etcd_method_lease_grant && proto_lease_grant_decode(body, &grant) == 0) {
        pb_put_i64(out, PB_LEASE_GRANT_REQUEST__TTL, grant.ttl);
        pb_put_i64(out, PB_LEASE_GRANT_REQUEST__ID, grant.id);
        return;
    }
    buf_append_bytes(out, body);
    if (hash == NULL)
        return;
    base64_encode(&text, pb_find_bytes(body, hash->id));
    pb_put_bytes(out, hash->id, buf_bytes(&text)); /* The last value of a field counts. */
}

static int put_v3_request(struct buf *out, const struct etcd_method *method, struct bytes body)
{
    const ProtobufCMessageDescriptor *type = etcd_method_types(method)->input;
    CLEANUP(buf_fini) struct buf request = BUF_INIT;

    restore_request(&request, method, type, body);
    buf_appendf(out, ",\"method\":\"POST\",\"path\":\"/v3%s\",\"request\":", method->json[0]);
    return json_from_pb(buf_bytes(&request), type, out);
}

/* The value is in the form, because a URL has a lower limit. */
static int put_v2_request(struct buf *out, struct bytes body)
{
    struct proto_v2_write w;
    const char *method = "PUT";

    if (proto_v2_write_decode(body, &w) != 0)
        return -EBADMSG;
    if (w.op == PROTO_V2_CREATE_IN_ORDER)
        method = "POST";
    else if (w.op == PROTO_V2_DELETE || w.op == PROTO_V2_COMPARE_AND_DELETE)
        method = "DELETE";
    buf_appendf(out, ",\"method\":\"%s\",\"path\":\"/v2/keys", method);
    http_escape_path(out, w.path);
    if ((w.flags & PROTO_V2_SLASH) && w.path.len > 1)
        buf_append_u8(out, '/');
    buf_appendf(out, "?dir=%s%s%s%s%s", w.flags & PROTO_V2_DIR ? "true" : "false",
                w.flags & PROTO_V2_RECURSIVE ? "&recursive=true" : "",
                w.flags & PROTO_V2_REFRESH ? "&refresh=true" : "",
                w.op == PROTO_V2_CREATE ? "&prevExist=false" : "",
                w.op == PROTO_V2_UPDATE ? "&prevExist=true" : "");
    if (w.flags & PROTO_V2_TTL)
        buf_appendf(out, "&ttl=%" PRIu64, w.ttl_s);
    if (w.prev_index != 0)
        buf_appendf(out, "&prevIndex=%" PRIu64, w.prev_index);
    if (w.prev_value.len != 0) {
        buf_appendf(out, "&prevValue=");
        http_escape_value(out, w.prev_value);
    }
    buf_appendf(out, "\",\"request\":\"%s", w.value.len != 0 ? "value=" : "");
    http_escape_value(out, w.value);
    buf_append_u8(out, '"');
    return 0;
}

static int put_request(struct buf *out, const struct proto_payload *p)
{
    if (p->kind == PROTO_KIND_V2_WRITE)
        return put_v2_request(out, p->body);
    if (p->kind > PROTO_KIND_MAX || methods[p->kind] == NULL)
        return -ENOTSUP;
    return put_v3_request(out, methods[p->kind], p->body);
}

/* Appends nothing for the members' own entries, which they propose again. */
static void put_entry(struct buf *out, const struct wal_entry *e)
{
    struct proto_payload payload;
    size_t start;

    if (proto_payload_decode(e->data, &payload) != 0 || payload.origin_generation == 0)
        return;
    buf_appendf(out, "{\"index\":%" PRIu64 ",\"term\":%" PRIu64, e->index, e->term);
    start = out->len;
    if (put_request(out, &payload) != 0) {
        out->len = start;
        buf_appendf(out, ",\"kind\":%u,\"body\":\"", (unsigned int)payload.kind);
        base64_encode(out, payload.body);
        buf_append_u8(out, '"');
    }
    buf_appendf(out, "}\n");
}

/* Opens *fd when it meets the first request. */
static int write_entries(struct disk *disk, uint64_t first, const char *path, int *fd)
{
    CLEANUP(wal_entries_fini) struct wal_entries chunk = WAL_ENTRIES_INIT;
    CLEANUP(buf_fini) struct buf lines = BUF_INIT;
    int e;

    while ((e = wal_read_entries(disk_wal(disk), first, UINT64_MAX, CHUNK_BYTES, &chunk)) == 0) {
        first += chunk.count;
        buf_clear(&lines);
        for (size_t i = 0; i < chunk.count; i++)
            put_entry(&lines, &chunk.entries[i]);
        if (lines.len == 0)
            continue;
        if (*fd < 0 && (*fd = open(path, O_WRONLY | O_CREAT | O_TRUNC | O_CLOEXEC, 0600)) < 0)
            return -errno;
        if ((e = file_write_all(*fd, buf_bytes(&lines))) != 0)
            return e;
    }
    if (e == -EBADMSG)
        disk_report_corruption(disk, wal_read_error(disk_wal(disk)));
    return e == -ERANGE ? 0 : e; /* This member has acknowledged no entry that is unwritten. */
}

int kept_entries_save(struct disk *disk, uint64_t first)
{
    const struct wal_info *info = wal_info(disk_wal(disk));
    CLEANUP(freep) char *path = NULL, *tmp = NULL;
    CLEANUP(closep) int fd = -1;
    uint64_t term = 0;
    int e;

    first = MAX(first, info->first_index);
    (void)wal_entry_term(disk_wal(disk), info->last_index, &term);
    path = xasprintf("%s/" DATA_ENTRIES_KEPT "%" PRIu64 "-%" PRIu64 "-%" PRIu64,
                     disk_member_dir(disk), term, first, info->last_index);
    tmp = xasprintf("%s.tmp", path);
    e = write_entries(disk, first, tmp, &fd);
    if (fd < 0)
        return e;
    if (e == 0)
        e = fsync(fd) == 0 ? atomic_file_commit(tmp, path, true) : -errno;
    if (e != 0) {
        unlink(tmp);
        return e;
    }
    log_warn(
        "the leader replaces the end of this member's log, whose requests are kept in %s. If "
        "disks were rolled back, it may have writes that the cluster lacks (docs/reference/diverged-data.md). "
        "Otherwise delete it with conclave clean",
        path);
    return 0;
}
