/*
 * What an etcd left. The first byte chooses: a file of its log; entries of it, each behind a byte with its type and
 * two with its length; or the store of API 2 as a snapshot has it.
 *
 * An entry that is carried over is one that stored can read, and a tree that was taken over can be settled.
 */
#include <assert.h>
#include <stdlib.h>
#include <string.h>

#include "lib/proto/entry.h"
#include "lib/util/macros.h"
#include "lib/util/xmalloc.h"
#include "lib/wire/pb.h"
#include "lib/wire/wire.h"
#include "restore/etcd_entry.h"
#include "restore/etcd_log.h"
#include "restore/etcd_snapshot.h"
#include "restore/etcd_tree.h"
#include "tests/fuzz/fuzz.h"

enum part { LOG, ENTRIES, SNAPSHOT, TREE, PARTS };
enum { ENTRIES_MAX = 50 };
static const int64_t now_ns = 1800000000000000000;

static void settle(struct etcd_tree *tree, int r)
{
    CLEANUP(freep) char *why = NULL;

    if (r == 0)
        r = etcd_tree_finish(tree, &why);
    if (r == 0) {
        v2_store_begin(tree->keys, 0, 0);
        assert(tree->keys->begun && !v2_store_wants_begin(tree->keys));
    }
    etcd_tree_fini(tree);
}

/* A hash takes longer than a thousand inputs. */
static bool has_password(struct bytes data)
{
    return data.len > 1 && (memmem(data.data, data.len, "\xe2\x44", 2) != NULL ||
                            memmem(data.data, data.len, "\xfa\x44", 2) != NULL);
}

static int take_entry(struct etcd_tree *tree, const struct etcd_entry *e)
{
    CLEANUP(buf_fini) struct buf payload = BUF_INIT;
    CLEANUP(freep) char *why = NULL;
    struct proto_payload p;
    struct proto_carried who;
    int r = etcd_tree_apply(tree, e, &why);

    assert((r == 0) == (why == NULL));
    if (r != 0 || has_password(e->data))
        return r;
    r = etcd_entry_carry(e, &(struct etcd_v2_effect){true, tree->keys->index, now_ns},
                         (struct etcd_rules){.lease_ttl_min = 2}, &payload, &why);
    assert((r == 0) == (why == NULL));
    if (r != 0)
        return r;
    r = proto_payload_decode(buf_bytes(&payload), &p);
    assert(r == 0 && proto_carried_read(&p, &who));
    fuzz_touch(p.body);
    return 0;
}

static void take_entries(struct bytes input)
{
    struct v2_store keys;
    struct etcd_tree tree;
    struct wire_reader r = wire_reader(input);
    int result = 0;

    v2_store_init(&keys);
    etcd_tree_init(&tree, &keys, now_ns);
    for (uint64_t i = 1; i <= ENTRIES_MAX && result == 0 && r.pos < r.end; i++) {
        struct etcd_entry e = {.index = i, .term = 1};
        size_t len;

        e.type = wire_get_u8(&r) % 3;
        len = wire_get_u16(&r);
        len = MIN(len, (size_t)(r.end - r.pos));
        e.data = bytes_of(r.pos, len);
        r.pos += len;
        if (!r.bad)
            result = take_entry(&tree, &e);
    }
    settle(&tree, result);
    v2_store_fini(&keys);
}

static void take_tree(struct bytes json)
{
    CLEANUP(freep) char *why = NULL;
    struct v2_store keys;
    struct etcd_tree tree;

    v2_store_init(&keys);
    etcd_tree_init(&tree, &keys, now_ns);
    settle(&tree, etcd_tree_load(&tree, json, &why));
    v2_store_fini(&keys);
}

static void take_log(struct bytes file)
{
    CLEANUP(freep) char *why = NULL;
    struct etcd_log log = {0};

    if (etcd_log_read(&log, file, &why) == 0)
        for (size_t i = 0; i < log.count; i++)
            fuzz_touch(log.entries[i].data);
    etcd_log_close(&log);
}

static void run(struct bytes input)
{
    struct etcd_snapshot snapshot = {0};
    struct bytes rest;

    if (input.len == 0)
        return;
    rest = bytes_of(input.data + 1, input.len - 1);
    switch ((enum part)(input.data[0] % PARTS)) {
    case LOG:
        take_log(rest);
        break;
    case ENTRIES:
        take_entries(rest);
        break;
    case SNAPSHOT:
        if (etcd_snapshot_read(rest, &snapshot) == NULL)
            fuzz_touch(snapshot.store);
        break;
    case TREE:
        take_tree(rest);
        break;
    case PARTS:
        break;
    }
}

/* ---- seeds ---- */

static void put_entry(struct buf *b, uint8_t type, struct buf *data)
{
    wire_put_u8(b, type);
    wire_put_u16(b, (uint16_t)data->len);
    buf_append_bytes(b, buf_bytes(data));
    buf_clear(data);
}

static void put_v2(struct buf *b, const char *method, const char *path, const char *value,
                   int64_t expires_ns)
{
    CLEANUP(buf_fini) struct buf data = BUF_INIT;

    pb_put_u64(&data, 1, 7);
    pb_put_bytes(&data, 2, bytes_str(method));
    pb_put_bytes(&data, 3, bytes_str(path));
    pb_put_bytes(&data, 4, bytes_str(value));
    pb_put_i64(&data, 9, expires_ns);
    pb_put_i64(&data, 15, expires_ns);
    put_entry(b, ETCD_ENTRY_NORMAL, &data);
}

static void seed(struct fuzz_corpus *c)
{
    static const char member[] = "{\"id\":1,\"peerURLs\":[\"http://a:2380\"],\"name\":\"a\"}";
    static const char tree[] =
        "{\"Root\":{\"Path\":\"/\",\"Children\":{\"0\":{\"Children\":{}},\"1\":{\"Children\":{\"k\":{"
        "\"CreatedIndex\":3,\"ModifiedIndex\":4,\"ExpireTime\":\"2027-01-01T00:00:00.5+01:00\",\"Value\":"
        "\"v\",\"Children\":null},\"d\":{\"CreatedIndex\":5,\"ModifiedIndex\":5,\"ExpireTime\":\"0001-01-"
        "01T00:00:00Z\",\"Children\":{}}}}}},\"CurrentIndex\":9}";
    CLEANUP(buf_fini) struct buf entries = BUF_INIT;
    CLEANUP(buf_fini) struct buf data = BUF_INIT;
    CLEANUP(buf_fini) struct buf log = BUF_INIT;

    pb_put_u64(&data, 3, 1);
    pb_put_bytes(&data, 4, bytes_str(member));
    put_entry(&entries, ETCD_ENTRY_CONF, &data);
    put_v2(&entries, "PUT", "/0/members/1/attributes", "{}", 0);
    put_v2(&entries, "PUT", "/1/a/b", "v", now_ns + 5);
    put_v2(&entries, "POST", "/1/a", "v", 0);
    put_v2(&entries, "PUT", "/2/roles/r", "{\"role\":\"r\"}", 0);
    put_v2(&entries, "SYNC", "", "", now_ns + 9);
    put_v2(&entries, "DELETE", "/1/a", "", 0);
    pb_put_message(&data, 4, BYTES_LIT("\x0a\x01k"));
    put_entry(&entries, ETCD_ENTRY_NORMAL, &data);
    fuzz_add_kind(c, ENTRIES, buf_bytes(&entries));
    fuzz_add_kind(c, TREE, BYTES_LIT(tree));
    /* a record of type 4, and one of a member's identity */
    buf_append(&log, "\x02\0\0\0\0\0\0\x86\x08\x04\0\0\0\0\0\0", 16);
    fuzz_add_kind(c, LOG, buf_bytes(&log));
    fuzz_add_kind(c, SNAPSHOT, BYTES_LIT("\x08\x01\x12\x02\x0a\x00"));
}

const struct fuzz_target fuzz_takeover = {
    .name = "takeover", .runs = 5000, .long_runs = 10000, .seed = seed, .run = run};
