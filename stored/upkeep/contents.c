/*
 * Reads the tree of API 2 and the index in time slices, and then has a long job read every version
 * from the engine.
 *
 * The hash must equal that of a 0.4.0 member. So the tree is in its low half only once the cluster
 * has begun to write by API 2, and until then in the bits of the metadata.
 */
#include "stored/upkeep/contents.h"

#include <assert.h>
#include <inttypes.h>
#include <stdlib.h>
#include <string.h>

#include "lib/etcd/fields.h"
#include "lib/ipc/ipc.h"
#include "lib/log/log.h"
#include "lib/loop/loop.h"
#include "lib/proto/messages.h"
#include "lib/proto/outcome.h"
#include "lib/proto/raftd_stored.h"
#include "lib/util/buf.h"
#include "lib/util/hash/crc32c.h"
#include "lib/util/macros.h"
#include "lib/util/xmalloc.h"
#include "lib/wire/pb.h"
#include "stored/kv/kv.h"
#include "stored/links/raftd_link.h"
#include "stored/state/state.h"
#include "stored/turn/turn.h"
#include "stored/v2/v2_state.h"
#include "stored/v2/v2_store.h"

enum {
    RECORDS_PER_STEP = 200,
    TREE_BYTES_PER_STEP = 16 << 10,
};

struct stored_contents {
    struct stored_contents_args args;
    struct kv_hash *hash; /* NULL: idle */
    uint64_t index;       /* of the entry that asked */
    bool has_given_way;   /* since the last complete hash */
    struct v2_state tree;
    bool tree_is_read;
    uint32_t tree_crc;
    uint64_t metadata_hash;
};

static void tell(struct stored_contents *contents, uint64_t index, uint64_t hash)
{
    struct buf *b = stored_raftd_is_up(contents->args.raftd)
                        ? ipc_link_begin(stored_raftd_link(contents->args.raftd), PROTO_CONTENTS, 0)
                        : NULL;

    if (b == NULL)
        return; /* this member is left out of the comparison */
    proto_contents_encode(b, &(struct proto_contents){.index = index, .hash = hash});
    ipc_link_end(stored_raftd_link(contents->args.raftd));
}

static void end(struct stored_contents *contents)
{
    kv_hash_free(TAKE(contents->hash));
    v2_state_fini(&contents->tree);
}

/* Returns false if the slice ended before the whole tree was read. */
static bool read_tree(struct stored_contents *contents, uint64_t deadline)
{
    CLEANUP(buf_fini) struct buf part = BUF_INIT;

    while (loop_clock_ns() < deadline) {
        buf_clear(&part);
        if (!v2_state_next(&contents->tree, TREE_BYTES_PER_STEP, &part)) {
            if (!contents->tree.begun) {
                contents->metadata_hash ^= contents->tree_crc;
                contents->tree_crc = 0;
            }
            v2_state_fini(&contents->tree);
            contents->tree_is_read = true;
            return true;
        }
        contents->tree_crc = crc32c(contents->tree_crc, part.data, part.len);
    }
    return false;
}

/* A 0.4.0 member sums these bytes, with -1 for a compaction at revision 0. */
static uint32_t add_response(uint32_t crc, struct bytes response)
{
    int64_t compacted = (int64_t)pb_find_u64(response, PB_HASH_KV_RESPONSE__COMPACT_REVISION);
    CLEANUP(buf_fini) struct buf b = BUF_INIT;

    pb_put_message(&b, PB_HASH_KV_RESPONSE__HEADER,
                   pb_find_bytes(response, PB_HASH_KV_RESPONSE__HEADER));
    pb_put_u64(&b, PB_HASH_KV_RESPONSE__HASH, pb_find_u64(response, PB_HASH_KV_RESPONSE__HASH));
    pb_put_i64(&b, PB_HASH_KV_RESPONSE__COMPACT_REVISION, compacted > 0 ? compacted : -1);
    pb_put_u64(&b, PB_HASH_KV_RESPONSE__HASH_REVISION,
               pb_find_u64(response, PB_HASH_KV_RESPONSE__HASH_REVISION));
    return crc32c(crc, b.data, b.len);
}

/* What has ended the last hash is likely to recur. */
static bool is_hurried(const struct stored_contents *contents)
{
    return stored_raftd_role(contents->args.raftd)->member_state == MEMBER_JOINING ||
           contents->has_given_way;
}

void stored_contents_work(struct stored_contents *contents)
{
    CLEANUP(buf_fini) struct buf response = BUF_INIT; /* HashKVResponse without its header */
    uint64_t deadline = 0;
    int r;

    if (contents->hash == NULL || kv_hash_waits(contents->hash))
        return; /* A turn follows when the engine has written or read. */
    if (is_hurried(contents))
        kv_hash_hurry(contents->hash);
    if (kv_hash_holds_history(contents->hash) &&
        (deadline = stored_turn_take_slice(contents->args.turn)) == 0)
        return;
    if (!contents->tree_is_read && !read_tree(contents, deadline))
        return;
    do
        r = kv_hash_step(contents->hash, RECORDS_PER_STEP, &response);
    while (r == 1 && !kv_hash_waits(contents->hash) && loop_clock_ns() < deadline);
    if (r == 1)
        return;
    if (r < 0) {
        log_error("cannot hash the keyspace at index %" PRIu64 ": %s", contents->index,
                  strerror(-r));
        end(contents);
        stored_turn_fatal(contents->args.turn, "the engine cannot be read");
        return;
    }
    /* Bit 32 keeps the hash from being 0, which tells raftd that the reading is under way. Bit 33
     * tells a 0.4.0 member that the hash covers the metadata. */
    tell(contents, contents->index,
         contents->metadata_hash << 34 | 3ULL << 32 |
             add_response(contents->tree_crc, buf_bytes(&response)));
    contents->has_given_way = false;
    end(contents);
}

static void begin_tree(struct stored_contents *contents)
{
    CLEANUP(buf_fini) struct buf head = BUF_INIT;

    contents->tree_is_read = false;
    v2_state_begin(&contents->tree, kv_v2(stored_state_kv(contents->args.state)));
    v2_state_omit_unsettled(&contents->tree);
    v2_state_head(&contents->tree, &head);
    contents->tree_crc = crc32c(0, head.data, head.len);
}

void stored_contents_begin(struct stored_contents *contents, uint64_t index)
{
    static const struct kv_header nobody = {0};
    int r;

    end(contents);
    r = kv_hash_new(stored_state_kv(contents->args.state), 0, &nobody, &contents->hash);
    assert(r == OUT_OK); /* the present is never compacted away */
    contents->index = index;
    contents->metadata_hash = kv_hash_metadata(stored_state_kv(contents->args.state));
    begin_tree(contents);
    tell(contents, index, 0);
    stored_turn_request(contents->args.turn);
}

void stored_contents_give_up(struct stored_contents *contents)
{
    if (contents->hash == NULL)
        return;
    end(contents);
    tell(contents, 0, 0);
}

void stored_contents_give_way(struct stored_contents *contents)
{
    if (contents->hash == NULL)
        return;
    if (contents->has_given_way)
        log_warn("the comparison of the contents is postponed again; pause the defragmentations");
    else
        log_info("the comparison of the contents is postponed, so that space can be freed");
    contents->has_given_way = true;
    stored_contents_give_up(contents);
    stored_turn_request(contents->args.turn);
}

bool stored_contents_is_running(const struct stored_contents *contents)
{
    return contents->hash != NULL;
}

struct stored_contents *stored_contents_new(const struct stored_contents_args *args)
{
    struct stored_contents *contents = xcalloc(1, sizeof(*contents));

    contents->args = *args;
    return contents;
}

void stored_contents_free(struct stored_contents *contents)
{
    if (contents == NULL)
        return;
    free(contents);
}
