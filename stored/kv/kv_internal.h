/*
 * Shared by the keyspace's files.
 *
 * Keys in the engine. Each begins with the byte KV_FORMAT, which changes with the layout:
 *   zero BE64, name          what only this member cares about: "extent", revision BE64, index
 *                            BE64 and "garbage" (kv_extent.h); "tables", index BE64, part BE32
 *                            (kv_tables.c); "trimmed" (kv_checkpoint.c); "journal" (lease_journal.h);
 *                            "compacted", which only old data has, and nothing reads
 *   main BE64 sub BE32       a version: mvccpb.KeyValue bytes as etcd encodes them; a deletion is
 *                            a zero byte (no message begins with one) and a KeyValue with the key
 *   revision BE64 ~0 BE32    a batch record, see struct kv_batch_record. It sorts right behind the
 *     index BE64             versions it covers: revision is the one after the batch
 *
 * So everything that is appended is above everything before, and LevelDB moves its tables down
 * without rewriting them. Two families of keys made it merge every table with all others.
 */
#ifndef CONCLAVE_STORED_KV_INTERNAL_H
#define CONCLAVE_STORED_KV_INTERNAL_H

#include <stdatomic.h>
#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>
#include "lib/etcd/kv_check.h"
#include "lib/proto/raftd_stored.h"
#include "lib/util/arena.h"
#include "lib/util/buf.h"
#include "lib/util/bytes.h"
#include "lib/util/containers/hmap.h"
#include "lib/util/containers/list.h"
#include "lib/util/containers/omap.h"
#include "lib/wire/wire.h"
#include "stored/auth_store/auth_stamp.h"
#include "stored/auth_store/auth_store.h"
#include "stored/auth_store/auth_tokens.h"
#include "lib/metrics/metrics.h"
#include "stored/kv/apply/kv_bulk_delete.h"
#include "stored/kv/kv.h"
#include "stored/kv/index/kv_cache.h"
#include "stored/engine/engine_pace.h"
#include "stored/engine/kv_engine.h"
#include "stored/kv/disk/kv_extent.h"
#include "stored/kv/index/kv_index.h"
#include "stored/kv/read/kv_load.h"
#include "stored/kv/disk/kv_reclaim.h"
#include "stored/kv/read/kv_sort.h"
#include "stored/lease_table/lease_table.h"
#include "stored/lease_table/lease_view.h"
#include "stored/kv/apply/store_alarms.h"
#include "stored/kv/apply/store_members.h"
#include "stored/v2/v2_state.h"
#include "stored/v2/v2_store.h"

enum {
    KV_CACHE_BYTES_DEFAULT = 32 << 20,
    KV_SORT_BYTES_DEFAULT = 64 << 20,
    KV_SLACK_BYTES_DEFAULT = 40 << 20,
    KV_FORMAT = 3, /* 2: whole tables in batch records; 1: two families of keys, 'r' and 'i' */
    KV_RECORD_KEY_BYTES = 13,
    KV_BATCH_KEY_BYTES = 21,
    KV_TABLES_KEY_BYTES = 27,
};
#define KV_META_KEY(name) BYTES_LIT("\x03\0\0\0\0\0\0\0\0" name)
#define KV_META_JOURNAL KV_META_KEY("journal")
#define KV_META_TRIMMED KV_META_KEY("trimmed")

struct proto_payload;

/* A revision that somebody still reads: compaction removes nothing it needs. */
struct kv_pin {
    struct list node;
    int64_t revision;
    bool is_brief; /* It goes after a walk over the index, whatever any client does. */
};

/* Revisions that a view has yet to read: the extents with any of them are not erased. */
struct kv_hold {
    struct list node;
    _Atomic int64_t first_main; /* The reading thread raises it. */
    int64_t last_main;
};

struct kv_handed {
    uint64_t sequence, index;
    int64_t revision;
};

struct kv_revision {
    int64_t main;
    uint32_t sub;
};

struct kv_compact {
    bool is_walking;
    int64_t target;
    uint64_t wait_index; /* the walk drops nothing before this is durable */
    int64_t removed;     /* the target of the last complete walk */
    struct buf cursor;   /* the next key; empty: from the start */
    unsigned int holds;  /* the walk waits while checkpoints copy a long history */
    uint64_t dropped;    /* puts, by this process */
};

enum { KV_HASHES_KEPT = 10 }; /* etcd mvcc/hash.go hashStorageMaxSize */

/* The latest results of HashKV, newest first. A revision of 0 marks a free place. */
struct kv_hashes {
    struct kv_hash_result {
        int64_t revision, compact_revision;
        uint32_t crc;
    } list[KV_HASHES_KEPT];
};

struct kv_reclaim {
    uint64_t slack_bytes;
    bool in_round, is_planned;
    enum kv_reclaim_goal goal;
    uint64_t needs_index; /* of a checkpoint in place, before the round is planned */
    bool is_merging, is_paced, forbids_holds;
    struct engine_pace pace; /* of its scans */

    /* the next batch of deletes */
    enum { KV_RECLAIM_SCANNING, KV_RECLAIM_SCANNED, KV_RECLAIM_HANDED_OVER } stage;
    struct list runs; /* ascending; only the last one can have a scan */
    struct buf batch;
    uint64_t batch_deletes, batch_erased_bytes;

    struct list holds;
    bool is_owed; /* A hold has ended, and no round has been planned and completed since. */
    bool pays;    /* The running round was planned without any hold. */
    uint64_t checkpoint_bytes;   /* of the latest file */
    uint64_t placed_batch_bytes; /* the checkpoint's own batch record, once a scan has met it */
    uint64_t secrets_index; /* Batch records up to here may have v2 values or password hashes. */

    /* deletes that the engine has not been told to merge */
    struct buf erased;                 /* ranges of the log */
    struct buf tables_from, tables_to; /* keys; empty: none */
    uint64_t tables_sequence;
    uint64_t unmerged_bytes, reclaimed_bytes;
    bool has_unknown_deletes; /* An earlier process may have stopped before its merge. */
};

/* Where the engine has the nodes of API 2: from this part on, of the tables as of this index. */
struct kv_tree_place {
    uint64_t index;
    uint32_t part; /* 0: nowhere */
};
/* What the engine has of the tables as of an index. */
struct kv_tables_parts {
    uint64_t index;
    uint32_t first, count;
    uint64_t bytes;            /* of those parts, about */
    struct kv_tree_place tree; /* when that is not here */
};

/* Large ranges and leases whose keys are being deleted (apply/kv_bulk_delete.h). */
struct kv_endings {
    size_t keys_at_once; /* that one entry deletes or compares without a pause */
    struct list queue;   /* oldest first */
    size_t queued_count;
    uint64_t begun_keys, largest_keys; /* since the queue was empty: of all entries, and of one */
    int64_t settled;                   /* the revision at that time */
    bool is_awaited;                   /* by the next entry */
    uint64_t keys_left;                /* that the index still shows as live */
    struct buf records;                /* the next piece */
    size_t record_count;
    struct buf puts; /* into what is left of the ranges */
    /* Sequences: of the first piece, and of the batch after the last one (UINT64_MAX: to come). */
    uint64_t first_piece, after_pieces;
    size_t observed; /* the observer has heard of kv->batch up to here */
};

struct kv {
    struct kv_engine *engine;
    struct kv_index index;
    struct kv_cache cache;

    struct store_members members;
    struct store_alarms alarms;
    struct buf etcd_version;
    uint8_t cluster_version;       /* 0 until one is committed */
    uint64_t offsite_stated_index; /* kv_offsite.h */
    struct lease_table leases;
    uint64_t lease_granted_total, lease_revoked_total, lease_expired_total;
    struct metrics_histogram lease_ttls;
    struct auth_store auth;
    struct v2_store v2;
    uint64_t v2_history_bytes_max;
    struct v2_loader *v2_loader; /* while it is read from the engine */
    uint64_t tables_generation;
    uint64_t auth_generation;
    struct auth_tokens auth_tokens; /* of this process, not of the state */
    struct auth_stamps auth_stamps;

    uint64_t applied_index, applied_term, chain_hash;
    int64_t revision, compact_revision;

    /* the turn */
    bool in_turn;
    bool members_changed, alarms_changed, version_changed;
    struct buf auth_ops; /* entries that changed auth: {kind, body} each */
    uint64_t turn_prev_index, turn_prev_hash;
    uint64_t sequence; /* of the batch being built, else of the next one */
    struct buf batch;
    size_t batch_bytes_hint; /* the size of the one before */

    uint64_t written_sequence, durable_sequence, durable_index;
    struct kv_handed *handed; /* batches not durable yet: [handed_first, handed_count) */
    size_t handed_first, handed_count, handed_cap;
    size_t handed_written; /* [handed_first, handed_written) are written */
    int64_t written_revision;

    struct list pins;
    struct list checkpoints;             /* that are being produced */
    struct kv_position checkpoint;       /* the latest one begun */
    struct kv_garbage_head garbage_head; /* as in the engine */
    uint64_t checkpoint_sequence;        /* of what it has written to the engine so far */
    struct kv_tables_parts *table_sets;  /* in the engine */
    size_t table_set_count;
    uint64_t whole_tables_index; /* the engine has all parts as of it; 0: of none */
    struct kv_tree_place tree;   /* the newest that is whole, */
    uint64_t tree_changes;       /* and what v2.change_count was then */
    struct kv_position placed;   /* the checkpoint that a start would use; zero: none */
    struct kv_endings endings;
    struct kv_path *path;        /* of the next entry, while its compares are evaluated */
    struct kv_loads entry_loads; /* the values that the next entry puts again */
    size_t lender_count;         /* kv_fetch.c */
    struct kv_sort_budget sort_budget;
    struct kv_extents extents;
    struct kv_reclaim reclaim;
    struct kv_compact compact;
    struct kv_hashes asked_hashes, compacted_hashes; /* of this process, not of the state */
    kv_observer observer;
    void *observer_user;
    kv_lease_observer lease_observer;
    void *lease_observer_user;
    bool lease_seen;                 /* some put ever carried one: a checkpoint must look it up */
    struct hmap orphans;             /* by the ID that they name (kv_orphans.h) */
    struct buf granted_with_orphans; /* int64_t */

    struct arena arena; /* of the request at hand */
    struct buf scratch, reply_nodes;
    struct buf record; /* the latest of kv_version_load or kv_version_record */
    struct kv_revision record_at;
    uint64_t put_total, delete_total, txn_total, range_total, put_bytes;
    uint64_t loaded_index, replayed; /* when it was opened: see struct kv_stats */
};

static inline struct kv_position kv_position_now(const struct kv *kv)
{
    return (struct kv_position){kv->revision, kv->applied_index};
}

/* What the v2 API adds to the bytes in use. */
static inline uint64_t kv_v2_used_bytes(const struct kv *kv)
{
    return v2_store_bytes(&kv->v2) + MIN(kv->v2.history.value_bytes, kv->v2_history_bytes_max);
}

/* Whether a new iterator would see this batch, and exactly the versions that the extents count. */
static inline bool kv_has_written(const struct kv *kv, uint64_t sequence)
{
    return kv->engine->ops->written(kv->engine) >= MAX(sequence, kv->extents.erased_sequence);
}

/* Tells the engine, and returns -EIO. Any thread. */
int kv_report_corruption(struct kv_engine *engine, const char *fmt, ...) PRINTF_LIKE(2, 3);

/* ---- encoding ---- */

static inline void kv_record_key(uint8_t out[KV_RECORD_KEY_BYTES], int64_t main, uint32_t sub)
{
    out[0] = KV_FORMAT;
    wire_store_be64(out + 1, (uint64_t)main);
    wire_store_be32(out + 9, sub);
}

static inline void kv_batch_key(uint8_t out[KV_BATCH_KEY_BYTES], int64_t revision, uint64_t index)
{
    kv_record_key(out, revision, UINT32_MAX);
    wire_store_be64(out + KV_RECORD_KEY_BYTES, index);
}

/* False: it is a key of another kind. */
static inline bool kv_record_key_parse(struct bytes key, int64_t *ret_main, uint32_t *ret_sub)
{
    if (key.len != KV_RECORD_KEY_BYTES || key.data[0] != KV_FORMAT)
        return false;
    *ret_main = (int64_t)wire_load_be64(key.data + 1);
    *ret_sub = wire_load_be32(key.data + 9);
    return true;
}

static inline bool kv_batch_key_parse(struct bytes key, int64_t *ret_revision, uint64_t *ret_index)
{
    if (key.len != KV_BATCH_KEY_BYTES || key.data[0] != KV_FORMAT)
        return false;
    *ret_revision = (int64_t)wire_load_be64(key.data + 1);
    *ret_index = wire_load_be64(key.data + KV_RECORD_KEY_BYTES);
    return true;
}

/* The parts of an encoded KeyValue. */
struct kv_record {
    struct bytes key, value;
    int64_t create_revision, mod_revision, version, lease;
    bool is_delete;
};
size_t kv_record_size(const struct kv_record *r);
void kv_record_encode(const struct kv_record *r, uint8_t *out); /* kv_record_size bytes */
int kv_record_decode(struct bytes data, struct kv_record *ret); /* -EBADMSG */

/* A length-delimited field whose length is known at the end. */
size_t kv_pb_begin(struct buf *b, uint32_t field);
void kv_pb_end(struct buf *b, size_t at);

/* What a file or another member may say: above it is room for more writes than will ever be. */
#define KV_REVISION_MAX (INT64_MAX / 2)
/* The numbers of a version found at revision `main` are possible. */
bool kv_record_is_sane(const struct kv_record *r, int64_t main);

/* State after a turn, stored with it. */
struct kv_batch_record {
    bool is_base; /* the first one of a restored state: nothing before it, tables in kv_tables.c */
    uint64_t prev_index, prev_hash, hash, term;
    int64_t revision, compact_revision;
    bool has_members, has_alarms, has_version;
    struct bytes members, alarms, version; /* whole tables, when the turn changed them */
    uint8_t cluster_version; /* likewise; left out if 0, so that release 0.4.0 reads the record */
    /* in part 0 of kv_tables.c: the head of the one, the other as a whole */
    bool has_leases, has_auth;
    struct bytes leases, auth;
    bool has_lease_ops, has_auth_ops; /* else: what the turn changed in them */
    struct bytes lease_ops, auth_ops;
    bool has_v2, has_v2_ops; /* likewise */
    struct bytes v2, v2_ops;
    struct kv_tree_place v2_at; /* with v2, when its nodes are among the parts of an older index */
};
void kv_batch_record_encode(struct buf *b, const struct kv_batch_record *r);
int kv_batch_record_decode(struct bytes data, struct kv_batch_record *ret);
/* Its revisions are possible; not for those that carry tables only. */
bool kv_batch_record_is_sane(const struct kv_batch_record *r);
int kv_load_tables(struct kv *kv, const struct kv_batch_record *r);

/* ---- the small tables as of one index (kv_tables.c) ---- */

struct kv_tables_writer {
    uint64_t index;
    uint32_t next_part;
    struct lease_view leases;
    struct v2_state v2;
    uint64_t v2_changes; /* when it began */
    struct kv_tree_place
        tree; /* of its nodes, once they have been given, or those of an older index */
    struct buf value;
    uint8_t key[KV_TABLES_KEY_BYTES];
};
/* The leases and the store of API 2 as of now, and the tables that the record has. */
void kv_tables_begin(struct kv_tables_writer *w, uint64_t index,
                     const struct kv_batch_record *tables, struct lease_table *leases,
                     struct v2_store *v2);
/* again: a tree of API 2 that the engine has as it is now is not given once more. */
void kv_tables_begin_now(struct kv_tables_writer *w, struct kv *kv, bool again);
/* The next part, for the engine; borrowed until the next call. False: that was all. */
bool kv_tables_next(struct kv_tables_writer *w, struct bytes *ret_key, struct bytes *ret_value);
void kv_tables_end(struct kv_tables_writer *w);

bool kv_tables_key_parse(struct bytes key, uint64_t *ret_index, uint32_t *ret_part);
int kv_tables_load(struct kv *kv, uint64_t index); /* -EBADMSG: not there, or damaged */

/* Parts that are in the engine, so that they can be removed. tree: with part 0, v2_at of its record. */
void kv_tables_note(struct kv *kv, uint64_t index, uint32_t part, size_t bytes,
                    struct kv_tree_place tree);
int kv_tables_note_all(struct kv *kv); /* when a store is opened */
void kv_tables_delete_below(struct kv *kv, uint64_t index, struct buf *batch);
uint64_t kv_tables_bytes(const struct kv *kv);

/* ---- values ---- */

/* Reads the record of a version as kv_load_record does, for the functions below. Those wait for the
 * disk if it is not the latest record that was read. */
int kv_version_load(struct kv *kv, struct kv_loads *loads, const struct kv_version *v, bool keep);
/* Decodes the record. Its bytes last until the next call of either function. */
int kv_version_record(struct kv *kv, const struct kv_loads *loads, const struct kv_version *v,
                      struct kv_record *ret);
/* The index has only the lease of the newest version. */
static inline bool kv_index_knows_lease(const struct kv *kv, const struct kv_entry *e,
                                        const struct kv_version *v)
{
    return !kv->lease_seen || (e->mod_revision == v->main && e->mod_sub == v->sub);
}
int kv_version_lease(struct kv *kv, const struct kv_entry *e, const struct kv_version *v,
                     int64_t *ret);
/* What reading a record of this size may cost, in keys looked at. */
static inline int kv_record_cost(uint32_t size)
{
    return 32 + (int)(size / 128);
}

/* Checks what the engine has returned for a version that the index lists; a failure is reported.
 * `result` is that of the lookup. Returns 0 or a negative errno. */
int kv_check_stored(struct kv_engine *engine, int result, int64_t main, uint32_t sub,
                    struct bytes record);

/* A change of the entry being executed, as it goes to the engine. */
void kv_observe(struct kv *kv, int64_t main, uint32_t sub, struct bytes record);

/* A range in etcd's convention: an empty range_end means the key alone, a single zero byte means
 * all keys from the key on, and any other range_end is the first key outside. */
struct kv_bounds {
    struct bytes from, to;
    bool is_single, has_to;
};
struct kv_bounds kv_bounds(struct bytes key, struct bytes range_end);
static inline bool kv_bounds_past(const struct kv_bounds *b, struct bytes key)
{
    if (b->is_single)
        return !bytes_eq(key, b->from);
    return b->has_to && bytes_cmp(key, b->to) >= 0;
}
uint64_t kv_count_live(const struct kv *kv, const struct kv_bounds *b);

/* ---- txn and ranges ---- */

/* Writes of one entry: all share the main revision. */
struct kv_writer {
    int64_t main;
    uint32_t sub;
    uint64_t deleted, counted; /* keys that its deletions have looked at, for each purpose */
};

/* A response that is being built (kv_response.c). Everywhere, NULL means that nobody waits for one. */
struct kv_reply {
    struct kv *kv;
    struct buf *out;
    size_t start, max_bytes;
    uint32_t open; /* the innermost operation's node */
    size_t range_count;
    bool is_late; /* The index has moved on since the request. */
};
void kv_reply_begin(struct kv_reply *reply, struct kv *kv, struct kv_answer *answer,
                    enum kv_op_type type);
/* These enclose the response of a txn's operation. */
void kv_reply_open(struct kv_reply *reply, enum kv_op_type type);
void kv_reply_close(struct kv_reply *reply);
size_t kv_reply_room(const struct kv_reply *reply);
/* Ends the operation's response with the key-values before the writer's next change, now or later.
 * For a range, `key` is its request. Both are borrowed until kv_reply_end. */
int kv_reply_query(struct kv_reply *reply, const struct kv_writer *w, struct bytes key,
                   struct bytes range_end);
int kv_reply_end(struct kv_reply *reply, const struct kv_writer *w, struct kv_answer *answer);
/* Responds to a read-only txn once its path, which this takes, is chosen. */
int kv_reply_later(struct kv *kv, struct kv_path *path, struct kv_answer *answer);

int kv_write_put(struct kv *kv, struct kv_writer *w, const struct kv_put_request *m,
                 const struct kv_header *header, struct kv_reply *reply);
int kv_write_delete(struct kv *kv, struct kv_writer *w, const struct kv_delete_request *m,
                    const struct kv_header *header, struct kv_reply *reply);
void kv_write_delete_key(struct kv *kv, struct kv_writer *w, struct bytes key); /* if it lives */
/* If the put needs a value from the disk, kv->entry_loads waits afterwards. */
int kv_check_put_state(struct kv *kv, const struct kv_put_request *m, bool in_txn);
/* etcd refuses writes while an alarm is active: CORRUPT everything, NOSPACE what stores. */
int kv_check_alarms(const struct kv *kv, uint64_t cost);

/* ---- leases ---- */
bool kv_lease_exists(const struct kv *kv, int64_t lease);
void kv_lease_attach_all(struct kv *kv); /* opening: attachments from the keys' own records */
int kv_apply_lease_grant(struct kv *kv, const struct proto_payload *payload,
                         const struct kv_header *header, struct buf *message);
int kv_apply_lease_revoke(struct kv *kv, struct kv_writer *w, struct bytes body,
                          const struct kv_header *header, struct buf *message);
/* term: of the entry */
int kv_apply_lease_keeper(struct kv *kv, uint64_t term, struct bytes body);
int kv_apply_lease_clock(struct kv *kv, uint64_t term, struct bytes body);
int kv_apply_lease_expire(struct kv *kv, struct kv_writer *w, uint64_t term, struct bytes body);

/* ---- orphans (kv_orphans.c) ---- */
void kv_orphans_add(struct kv *kv, const struct kv_entry *e); /* when a store is opened */
void kv_orphans_note_grant(struct kv *kv, int64_t lease);
void kv_orphans_fini(struct kv *kv);

/* ---- reading the index during a bulk delete (apply/kv_bulk_delete.h) ---- */
/* What every reader of the index uses in place of kv_entry_at_sub. */
static inline bool kv_version_at(const struct kv *kv, const struct kv_entry *e,
                                 struct kv_revision at, struct kv_version *ret)
{
    if (LIKELY(e->mod_revision < at.main && kv->endings.keys_left == 0)) {
        *ret = kv_entry_newest(e);
        return kv_entry_is_live(e);
    }
    return kv_entry_at_sub(e, at.main, at.sub, ret) && !kv_ending_hides(kv, e, at);
}

/* ---- API 2 (kv_v2.c) ---- */
int kv_v2_apply(struct kv *kv, const struct proto_payload *payload, const struct proto_entry *entry,
                struct buf *message);
void kv_v2_expire(struct kv *kv, struct lease *l); /* the node that hangs on it goes with it */

/* ---- ranges within other requests (kv_range.c) ---- */

struct kv_query {
    struct kv_range_request m;
    /* KV_OP_RANGE yields a RangeResponse; a put or a deletion only its field with prev_kv. */
    enum kv_op_type type;
    struct kv_revision at; /* It sees the versions before this one. */
};
struct kv_range_size {
    uint64_t total;           /* of the message; 0: nothing is known yet */
    uint64_t count, answered; /* live keys in the range, and key-values in the message */
    uint64_t kvs_bytes;
    uint64_t sorted_bytes; /* at least those of the values */
    bool more;
};
/* As kv_range_now, while `at` is the index's next change. ret_size may be NULL. */
int kv_query_now(struct kv *kv, const struct kv_query *q, const struct kv_header *header,
                 size_t max_bytes, struct buf *message, struct kv_range_size *ret_size);
/* At any later time. The caller keeps the request's bytes, and a pin. */
struct kv_range *kv_query_new(struct kv *kv, const struct kv_query *q,
                              const struct kv_range_size *size);
struct kv_range_size kv_range_size(const struct kv_range *range);
/* The request's revision against the store: OUT_OK, OUT_COMPACTED, OUT_FUTURE_REVISION. */
int kv_check_range_revision(const struct kv *kv, const struct kv_range_request *m);

/* ---- the compares of a txn (kv_path.c) ---- */

struct kv_path {
    struct kv_txn_request txn; /* with `succeeded` set along the path */
    struct arena arena;
    struct kv *kv;
    struct kv_revision at;
    /* The walk is inside [0, open_count), and has not reached [next, count). */
    struct kv_condition *conditions;
    size_t open_count, next, count;
    struct kv_bounds first_end; /* No open condition ends before these bounds do. */
    struct buf cursor;          /* the next key, while a condition is open */
    size_t work;                /* of this slice */
    bool is_brief;              /* It is given up after one slice, so it starts no job. */
    bool is_interrupted;        /* at the cursor's key, which has to be read from the disk */
    struct kv_loads loads;
};
/* Sets `succeeded` along the path. Returns 0 or a negative errno; -EAGAIN: use slices. */
int kv_path_choose(struct kv *kv, struct kv_txn_request *m);
/* Copies the request, which is valid. The caller keeps the present revision from compaction. */
struct kv_path *kv_path_new(struct kv *kv, struct bytes txn_request);
int kv_path_step(struct kv_path *path); /* -EAGAIN: call again */
void kv_path_free(struct kv_path *path);

/* ---- txns (kv_txn.c) ---- */

static inline const struct kv_op *kv_txn_branch(const struct kv_txn_request *m, size_t *ret_count)
{
    *ret_count = m->succeeded ? m->success_count : m->failure_count;
    return m->succeeded ? m->success : m->failure;
}
/* -EAGAIN: kv->path is set, and kv_txn_resume continues. answer may be NULL. */
int kv_txn_apply(struct kv *kv, struct kv_writer *w, struct bytes request,
                 struct kv_answer *answer);
int kv_txn_resume(struct kv *kv, struct kv_writer *w, struct kv_answer *answer);
/* Checks and executes a path that is chosen. */
int kv_txn_execute(struct kv *kv, struct kv_writer *w, const struct kv_txn_request *m,
                   struct kv_reply *reply);

/* ---- auth (kv_auth.c, kv_auth_requests.c) ---- */
int kv_auth_who_is(struct kv *kv, struct bytes stamp, struct auth_identity *ret_who);
int kv_auth_replay(struct kv *kv, struct bytes ops); /* -EBADMSG */
/* Entries of the Auth service; message NULL: nobody waits. */
int kv_auth_apply(struct kv *kv, const struct proto_payload *entry, uint64_t index,
                  const struct kv_header *header, struct buf *message);

/* ---- compaction ---- */
int64_t kv_compact_limit(const struct kv *kv);    /* how far it may go with the pins as they are */
void kv_compact_wake(struct kv *kv);              /* the compact revision or a pin moved */
void kv_unpin(struct kv *kv, struct kv_pin *pin); /* harmless if it is in no list */
void kv_compact_finish(struct kv *kv);            /* at a start */
void kv_hash_note_compaction(struct kv *kv);
uint64_t kv_hand_over(struct kv *kv, struct buf *batch); /* outside of a turn: its sequence */
/* The same for a batch with keys before the end of the log (kv_engine.h, set_apart). */
uint64_t kv_hand_over_apart(struct kv *kv, struct buf *batch);

/* ---- reclaiming (kv_reclaim_plan.c) ---- */
/* *ret_needs_index: of the checkpoint that must be in place first. */
bool kv_reclaim_is_due(const struct kv *kv, enum kv_reclaim_goal goal, uint64_t *ret_needs_index);
void kv_reclaim_choose(struct kv *kv, enum kv_reclaim_goal goal);
/* Whether a new view of so many bytes may hold extents. */
bool kv_reclaim_may_hold(const struct kv *kv, int64_t revision, uint64_t bytes);
bool kv_reclaim_is_held(const struct kv *kv, size_t extent);
/* These two are in kv_reclaim.c. Releasing is harmless for a hold that is in no list. */
void kv_reclaim_hold(struct kv *kv, struct kv_hold *hold);
void kv_reclaim_release(struct kv *kv, struct kv_hold *hold);
/* Lowers `below`, so that dead deletions of lower revisions hide no put in the extents [from, to). */
int64_t kv_reclaim_deletions_below(const struct kv *kv, int64_t below, size_t from, size_t to);

/* ---- checkpoints ---- */
/* Call this before the entry's newest version is replaced or deleted. */
void kv_checkpoint_note_lease(struct kv *kv, const struct kv_entry *e);
/* Adds the mark that tells a start without a checkpoint where the chain of batch records begins. */
void kv_checkpoint_put_mark(const struct kv *kv, struct buf *batch);
int kv_checkpoint_load(struct kv *kv, struct bytes file, char **ret_warning);

/* ---- putting the engine's versions above `after` into the index (kv_replay.c) ---- */
struct kv_replay *kv_replay_new(struct kv *kv, int64_t after);
void kv_replay_take(struct kv_replay *r, int64_t main, uint32_t sub, struct bytes data);
int kv_replay_finish(struct kv_replay *r, char **ret_error); /* once kv->revision is final */
void kv_replay_free(struct kv_replay *r);

/* Makes the extents from the whole log, up to the present state (kv_rebuild.c). `replay` gets the
 * versions; NULL: the index is complete and compacted. `stale` gets deletes for the engine. */
int kv_rebuild_extents(struct kv *kv, struct kv_replay *replay, struct buf *stale,
                       char **ret_error);

#endif
