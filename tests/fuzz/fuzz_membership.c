/*
 * The members of an etcd that is migrated. Between FUZZ_NEXT, the input has the members of its snapshot
 * and then the entries of its log, each after its type. stored must be able to read the resulting table.
 */
#include <assert.h>

#include "lib/bbolt/snapshot_file.h"
#include "lib/etcd/fields.h"
#include "lib/wire/pb.h"
#include "restore/etcd_log.h"
#include "restore/etcd_members.h"
#include "restore/etcd_snapshot.h"
#include "stored/kv/apply/store_members.h"
#include "tests/fuzz/fuzz_input.h"
#include "tests/fuzz/fuzz_stores.h"
#include "tests/unit/kv_backup.h"

enum { ENTRIES_MAX = 32 };
enum { ADD, REMOVE, UPDATE, ADD_LEARNER }; /* raftpb.ConfChangeType */

static const struct bbolt *database(void)
{
    static struct snapshot_file file;
    static struct buf content;

    if (content.len == 0) {
        CLEANUP(freep) char *why = NULL;
        struct harness h;

        fuzz_store_init(&h, 0);
        content = backup_export(&h);
        harness_fini(&h);
        if (snapshot_file_of(buf_bytes(&content), &file, &why) != 0)
            PANIC("%s", why);
    }
    return &file.db;
}

static void run(struct bytes input)
{
    CLEANUP(store_members_fini) struct store_members members = {0}, again = {0}, none = {0};
    CLEANUP(buf_fini) struct buf table = BUF_INIT;
    CLEANUP(freep) char *why = NULL;
    uint8_t choice = fuzz_take_byte(&input);
    struct etcd_entry entries[ENTRIES_MAX];
    struct etcd_log log = {.member_id = 1, .cluster_id = choice % 3, .entries = entries};
    const struct etcd_snapshot snapshot = {.members = fuzz_take_until(&input, FUZZ_NEXT)};
    const struct etcd_members_args args = {
        &log, &snapshot, &none, database(), choice % ENTRIES_MAX, choice % 2 != 0};
    int r;

    for (; input.len > 0 && log.count < ENTRIES_MAX; log.count++) {
        enum etcd_entry_type type = fuzz_take_byte(&input) % (ETCD_ENTRY_CONF_V2 + 1);

        entries[log.count] =
            (struct etcd_entry){log.count + 1, 1, type, fuzz_take_until(&input, FUZZ_NEXT)};
    }
    r = etcd_members_read(&args, &members, &why);
    assert((r == 0) == (why == NULL));
    if (r != 0)
        return;
    store_members_encode(&members, &table);
    r = store_members_decode(&again, buf_bytes(&table));
    assert(r == 0 && again.count == members.count);
}

/* ---- seeds ---- */

static void put_change(struct buf *b, uint64_t type, uint64_t id, const char *member)
{
    buf_appendf(b, FUZZ_NEXT "%c", ETCD_ENTRY_CONF);
    pb_put_u64(b, PB_CONF_CHANGE__TYPE, type);
    pb_put_u64(b, PB_CONF_CHANGE__NODE_ID, id);
    pb_put_bytes(b, PB_CONF_CHANGE__CONTEXT, bytes_str(member));
}

static void seed(struct fuzz_corpus *c)
{
    CLEANUP(buf_fini) struct buf b = BUF_INIT;

    pb_put_u64(&b, PB_CONF_STATE__VOTERS, 1);
    pb_put_u64(&b, PB_CONF_STATE__LEARNERS, 2);
    put_change(&b, UPDATE, 1, "{\"peerURLs\":[\"http://b:1\",\"http://a:1\"]}");
    fuzz_add_kind(c, 2, buf_bytes(&b));
    put_change(&b, ADD_LEARNER, 3, "{\"peerURLs\":[\"http://c:1\"],\"isLearner\":true}");
    put_change(&b, ADD, 3, "{\"isPromote\":true}");
    put_change(&b, REMOVE, 2, "");
    buf_appendf(&b, FUZZ_NEXT "%c", ETCD_ENTRY_NORMAL);
    pb_put_bytes(&b, PB_V2_REQUEST__METHOD, BYTES_LIT("PUT"));
    pb_put_bytes(&b, PB_V2_REQUEST__PATH, BYTES_LIT("/0/members/1/attributes"));
    pb_put_bytes(&b, PB_V2_REQUEST__VALUE,
                 BYTES_LIT("{\"name\":\"a\",\"clientURLs\":[\"http://a:2\"]}"));
    buf_appendf(&b, FUZZ_NEXT "%c", ETCD_ENTRY_NORMAL);
    pb_put_bytes(&b, PB_RAFT_REQUEST__CLUSTER_MEMBER_ATTR_SET,
                 BYTES_LIT("\x08\3\x12\x0f\n\1c\x12\nhttp://c:2"));
    fuzz_add_kind(c, 9, buf_bytes(&b));
}

const struct fuzz_target fuzz_membership = {
    .name = "membership", .runs = 8000, .long_runs = 80000, .seed = seed, .run = run};
