#include "restore/etcd_tree.h"

#include <errno.h>
#include <stdlib.h>
#include <string.h>
#include <xxhash.h>

#include "lib/etcd/fields.h"
#include "lib/proto/entry.h"
#include "lib/proto/outcome.h"
#include "lib/util/macros.h"
#include "lib/util/text/go_text.h"
#include "lib/util/text/utf8.h"
#include "lib/util/xmalloc.h"
#include "lib/wire/pb.h"
#include "restore/etcd_log.h"
#include "restore/etcd_members.h"
#include "restore/etcd_log.h"

#define NS_PER_S INT64_C(1000000000)
static const struct bytes keys_top = {(const uint8_t *)"/1", 2};
static const struct bytes admin_top = {(const uint8_t *)"/2", 2};
static const struct bytes members_top = {(const uint8_t *)"/0/members", 10};

static int refuse(const char *why, char **ret_error)
{
    *ret_error = xasprintf("its keys of API 2: %s", why);
    return -EBADMSG;
}

bool etcd_tree_below(struct bytes path, struct bytes top, struct bytes *ret)
{
    if (path.len < top.len || memcmp(path.data, top.data, top.len) != 0 ||
        (path.len > top.len && path.data[top.len] != '/'))
        return false;
    *ret = path.len == top.len ? BYTES_LIT("/") : bytes_of(path.data + top.len, path.len - top.len);
    return true;
}

/* ---- life ---- */

void etcd_tree_init(struct etcd_tree *t, struct v2_store *keys, int64_t now_ns)
{
    *t = (struct etcd_tree){.keys = keys, .now_ns = now_ns, .raw_paths = OMAP_INIT};
    v2_store_init(&t->admin);
    keys->index = 0;
}

void etcd_tree_fini(struct etcd_tree *t)
{
    v2_store_fini(&t->admin);
    omap_fini(&t->raw_paths);
    buf_fini(&t->renamed);
    store_members_fini(&t->members);
}

/* ---- requests ---- */

/* What is left until then, in whole seconds; the time itself stays exact. */
static void set_ttl(struct proto_v2_write *m, int64_t expires_ns, int64_t now_ns)
{
    if (expires_ns > now_ns)
        m->ttl_s = (uint64_t)((expires_ns - now_ns - 1) / NS_PER_S + 1);
    m->now_ns = expires_ns - (int64_t)m->ttl_s * NS_PER_S;
    m->flags |= PROTO_V2_TTL;
}

/* etcd apply_v2.go Put */
static enum proto_v2_op op_of_put(const struct proto_v2_write *m, bool has_exist, bool exist)
{
    bool compares = m->prev_index > 0 || m->prev_value.len > 0;

    if (has_exist && !exist)
        return PROTO_V2_CREATE;
    if (compares)
        return PROTO_V2_COMPARE_AND_SWAP;
    return has_exist ? PROTO_V2_UPDATE : PROTO_V2_SET;
}

/* etcdserverpb.Request */
struct request {
    struct bytes texts[PB_V2_REQUEST__PREV_VALUE + 1]; /* both by field number */
    uint64_t numbers[PB_V2_REQUEST__REFRESH + 1];
    bool has_exist;
};

static bool read_request(struct bytes data, struct request *ret)
{
    struct pb_reader r = pb_reader(data);
    struct pb_field f;

    *ret = (struct request){0};
    while (pb_next(&r, &f)) {
        if (f.type == PB_LENGTH && f.number < ARRAY_LEN(ret->texts))
            ret->texts[f.number] = f.bytes;
        else if (f.type == PB_VARINT && f.number < ARRAY_LEN(ret->numbers))
            ret->numbers[f.number] = f.value;
        ret->has_exist = ret->has_exist || f.number == PB_V2_REQUEST__PREV_EXIST;
    }
    return !r.bad;
}

/* In a request of API 3 the second field would be a message, which never begins with a letter (etcd server.go
 * applyEntryNormal). */
bool etcd_entry_is_v2(struct bytes data)
{
    struct pb_reader r = pb_reader(data);
    struct pb_field f;

    while (pb_next(&r, &f))
        if (f.number == PB_V2_REQUEST__METHOD)
            return f.type == PB_LENGTH && f.bytes.len > 0 && f.bytes.data[0] >= 'A';
    return false;
}

static void append_as_utf8(struct buf *b, struct bytes text)
{
    while (text.len > 0) {
        size_t len = text.data[0] < 0x80 ? 1 : utf8_len(text);

        buf_append_bytes(b, len > 0 ? bytes_of(text.data, len) : BYTES_LIT("\xef\xbf\xbd"));
        len = MAX(len, (size_t)1);
        text = bytes_of(text.data + len, text.len - len);
    }
}

/* etcd's snapshots are JSON, and have U+FFFD for each byte that is not UTF-8. A member that has the
 * same write in its log must get the same bytes. */
static void replace_invalid_utf8(struct proto_v2_write *m, struct buf *text)
{
    struct bytes *parts[] = {&m->path, &m->value, &m->prev_value};
    size_t ends[ARRAY_LEN(parts)];

    buf_reserve(text, 1);
    for (size_t i = 0; i < ARRAY_LEN(parts); i++) {
        append_as_utf8(text, *parts[i]);
        ends[i] = text->len;
    }
    for (size_t i = 0, from = 0; i < ARRAY_LEN(parts); from = ends[i++])
        *parts[i] = bytes_of(text->data + from, ends[i] - from);
}

const char *etcd_tree_read(const struct etcd_entry *e, int64_t now_ns,
                           struct etcd_tree_request *ret, struct buf *text)
{
    struct proto_v2_write *m = &ret->write;
    struct request r;

    *ret = (struct etcd_tree_request){0};
    if (e->type != ETCD_ENTRY_NORMAL || !etcd_entry_is_v2(e->data))
        return NULL;
    if (!read_request(e->data, &r))
        return "a request cannot be read";
    *m = (struct proto_v2_write){.path = r.texts[PB_V2_REQUEST__PATH],
                                 .value = r.texts[PB_V2_REQUEST__VALUE],
                                 .prev_value = r.texts[PB_V2_REQUEST__PREV_VALUE],
                                 .prev_index = r.numbers[PB_V2_REQUEST__PREV_INDEX]};
    if (bytes_eq(r.texts[PB_V2_REQUEST__METHOD], BYTES_LIT("SYNC"))) {
        ret->kind = ETCD_TREE_EXPIRE;
        ret->expire_ns = r.numbers[PB_V2_REQUEST__TIME];
        return NULL;
    }
    if (bytes_eq(r.texts[PB_V2_REQUEST__METHOD], BYTES_LIT("PUT")))
        m->op = op_of_put(m, r.has_exist, r.numbers[PB_V2_REQUEST__PREV_EXIST] != 0);
    else if (bytes_eq(r.texts[PB_V2_REQUEST__METHOD], BYTES_LIT("POST")))
        m->op = PROTO_V2_CREATE_IN_ORDER;
    else if (bytes_eq(r.texts[PB_V2_REQUEST__METHOD], BYTES_LIT("DELETE")))
        m->op = m->prev_index > 0 || m->prev_value.len > 0 ? PROTO_V2_COMPARE_AND_DELETE
                                                           : PROTO_V2_DELETE;
    else
        return NULL; /* it only asks */
    m->flags = (uint8_t)((r.numbers[PB_V2_REQUEST__DIR] != 0 ? PROTO_V2_DIR : 0) |
                         (r.numbers[PB_V2_REQUEST__RECURSIVE] != 0 ? PROTO_V2_RECURSIVE : 0) |
                         (r.numbers[PB_V2_REQUEST__REFRESH] != 0 ? PROTO_V2_REFRESH : 0));
    if (r.numbers[PB_V2_REQUEST__EXPIRATION] != 0)
        set_ttl(m, (int64_t)r.numbers[PB_V2_REQUEST__EXPIRATION], now_ns);
    ret->raw_path = m->path;
    replace_invalid_utf8(m, text);
    while (m->path.len > 1 && m->path.data[m->path.len - 1] == '/')
        m->path.len--; /* etcd names its own directories so */
    if (!proto_v2_path_is_clean(m->path))
        return "a path is longer or deeper than Conclave takes";
    ret->kind = ETCD_TREE_WRITE;
    return NULL;
}

/* ---- the log ---- */

/* Members' attributes and the cluster's version: etcd keeps them here, too. */
static void write_own(struct etcd_tree *t, const struct proto_v2_write *m)
{
    struct bytes below;
    uint64_t id;

    if (etcd_tree_below(m->path, members_top, &below)) {
        CLEANUP(freep) char *text = xstrndup((const char *)below.data + 1, below.len - 1);
        const struct store_member *member;

        id = strtoull(text, NULL, 16);
        member = store_members_find(&t->members, id);
        if (member == NULL || member->removed)
            return;
    }
    t->keys->index++;
}

/* Whether the path, or a directory above it, has become the same as another one in the log. */
static bool collides(struct etcd_tree *t, struct bytes raw)
{
    CLEANUP(buf_fini) struct buf path = BUF_INIT;

    for (size_t from = 0, to = 1; to <= raw.len; to++) {
        void *hash, *known;
        uint64_t key;

        if (to < raw.len && raw.data[to] != '/')
            continue;
        append_as_utf8(&path, bytes_of(raw.data + from, to - from));
        from = to;
        if (path.len == to)
            continue;
        key = XXH3_64bits(path.data, path.len);
        hash = (void *)(uintptr_t)(XXH3_64bits(raw.data, to) | 1);
        known = omap_get(&t->raw_paths, key);
        if (known == NULL)
            omap_add(&t->raw_paths, key, hash);
        else if (known != hash)
            return true;
    }
    return false;
}

/* Notes the topmost node on the path whose name was changed. */
static void note_renamed(struct etcd_tree *t, struct bytes raw, struct bytes path)
{
    size_t len = 0;
    struct bytes key;

    while (len < MIN(raw.len, path.len) && raw.data[len] == path.data[len])
        len++;
    if (len == path.len)
        return;
    while (len < path.len && path.data[len] != '/')
        len++;
    if (!etcd_tree_below(bytes_of(path.data, len), keys_top, &key))
        return;
    buf_append(&t->renamed, &key.len, sizeof(key.len));
    buf_append_bytes(&t->renamed, key);
}

int etcd_tree_check_names(struct etcd_tree *t, char **ret_error)
{
    CLEANUP(buf_fini) struct buf why = BUF_INIT;
    struct bytes key, cause;
    enum v2_error error;

    for (size_t at = 0; at < t->renamed.len; at += sizeof(key.len) + key.len) {
        memcpy(&key.len, t->renamed.data + at, sizeof(key.len));
        key.data = t->renamed.data + at + sizeof(key.len);
        if (v2_store_find(t->keys, key, &error, &cause) == NULL)
            continue;
        buf_appendf(&why, "the name of ");
        go_text_json(&why, key);
        buf_appendf(&why, " is not UTF-8, so its clients would no longer find it. Rename or delete "
                          "it under etcd");
        buf_append_u8(&why, '\0');
        return refuse((const char *)why.data, ret_error);
    }
    buf_clear(&t->renamed);
    return 0;
}

static bool is_refused(const struct etcd_tree *t, const struct proto_v2_write *m)
{
    const struct v2_node *n;
    enum v2_error error;
    struct bytes cause;

    if (!t->refuses_dir_update || m->op != PROTO_V2_UPDATE)
        return false;
    n = v2_store_find(t->keys, m->path, &error, &cause);
    return n != NULL && n->is_dir;
}

static void write_key(struct etcd_tree *t, struct proto_v2_write *m)
{
    struct bytes below;

    if (etcd_tree_below(m->path, keys_top, &below)) {
        m->path = below;
        if (is_refused(t, m))
            return;
        if ((m->flags & PROTO_V2_TTL) != 0)
            t->next_end_ns = MIN(t->next_end_ns, m->now_ns + (int64_t)m->ttl_s * NS_PER_S);
        v2_store_write(t->keys, m, (struct v2_raft){0}, NULL);
    } else if (etcd_tree_below(m->path, admin_top, &below)) {
        t->is_admin_changed = true;
        m->path = below;
        t->admin.index = t->keys->index;
        v2_store_write(&t->admin, m, (struct v2_raft){0}, NULL);
        t->keys->index = t->admin.index;
    } else {
        write_own(t, m);
    }
    buf_clear(&t->keys->ops);
    buf_clear(&t->admin.ops);
}

static int change_members(struct etcd_tree *t, const struct etcd_entry *e, char **ret_error)
{
    CLEANUP(buf_fini) struct buf text = BUF_INIT;
    struct proto_conf_change change;
    int r = etcd_entry_conf_change(e, &change, &text, ret_error);

    if (r != 0 || store_members_check(&t->members, &change) != OUT_OK)
        return r;
    store_members_apply(&t->members, &change);
    t->keys->index += change.op == PROTO_CONF_REMOVE ? 2 : 1; /* it notes who was removed */
    return 0;
}

/* InternalRaftRequest of 3.5: cluster_version_set, cluster_member_attr_set {1: id} */
static void take_own_request(struct etcd_tree *t, struct bytes data)
{
    struct pb_reader r = pb_reader(data), attributes;
    const struct store_member *member = NULL;
    struct pb_field f;

    while (pb_next(&r, &f)) {
        if (f.number == PB_RAFT_REQUEST__CLUSTER_VERSION_SET && f.type == PB_LENGTH)
            t->keys->index++;
        if (f.number != PB_RAFT_REQUEST__CLUSTER_MEMBER_ATTR_SET || f.type != PB_LENGTH)
            continue;
        attributes = pb_reader(f.bytes);
        while (pb_next(&attributes, &f))
            if (f.number == PB_MEMBER_ATTR_SET__MEMBER_ID && f.type == PB_VARINT)
                member = store_members_find(&t->members, f.value);
        t->keys->index += member != NULL && !member->removed;
    }
}

int etcd_tree_apply(struct etcd_tree *t, const struct etcd_entry *e, char **ret_error)
{
    CLEANUP(buf_fini) struct buf text = BUF_INIT;
    struct etcd_tree_request request;
    const char *why;

    t->is_admin_changed = false;
    if (e->type != ETCD_ENTRY_NORMAL)
        return change_members(t, e, ret_error);
    if (!etcd_entry_is_v2(e->data)) {
        take_own_request(t, e->data);
        return 0;
    }
    why = etcd_tree_read(e, t->now_ns, &request, &text);
    if (why != NULL)
        return refuse(why, ret_error);
    if (request.kind == ETCD_TREE_WRITE && collides(t, request.raw_path))
        return refuse(
            "its log has keys that differ only in bytes that are not UTF-8, and etcd's snapshots keep only one of them. Rename those keys under etcd, and let it take a snapshot (--snapshot-count 1 and one more write)",
            ret_error);
    if (request.kind == ETCD_TREE_WRITE) {
        note_renamed(t, request.raw_path, request.write.path);
        write_key(t, &request.write);
    } else if (request.kind == ETCD_TREE_EXPIRE && (int64_t)request.expire_ns >= t->next_end_ns) {
        t->next_end_ns = v2_store_expire_before(t->keys, (int64_t)request.expire_ns);
        buf_clear(&t->keys->ops);
    }
    return 0;
}
