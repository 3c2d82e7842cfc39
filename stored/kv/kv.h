/*
 * The keyspace: etcd's revisioned map, executed deterministically from committed entries.
 *
 * Three parts: kv_index (every key and its revisions, in memory, ordered and counted), kv_cache
 * (encoded values under a budget), kv_engine (the two logs on disk). Entries are applied in turns;
 * a turn is one batch of the engine:
 *
 *     kv_begin_turn(kv);
 *     for each committed entry: kv_apply(kv, &entry, answer);
 *     seq = kv_end_turn(kv);           -> engine.write; answers may leave at once
 *     ... engine: written up to n      -> kv_on_written(kv, n)
 *     ... engine: durable up to n      -> kv_on_durable(kv, n), then kv_durable_index(kv)
 *
 * Answers are the bytes of the etcdserverpb response message, with header; nothing of the header
 * but the revision is state. Reads see everything applied, written by the engine or not.
 *
 * Nothing here reads a clock, and no order of a hash table is visible: equal entries give equal
 * states, answers and chain hashes on every member.
 *
 * Results: 0, a positive `enum outcome`, or a negative errno when the engine failed (then the
 * process must end). One thread (the loop's) unless a function says otherwise.
 */
#ifndef CONCLAVE_STORED_KV_H
#define CONCLAVE_STORED_KV_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>
#include "lib/util/buf.h"
#include "lib/util/bytes.h"

struct kv;
struct kv_engine;
struct kv_range_request;
struct kv_response;
struct lease_table;
struct proto_entry;
struct proto_fingerprint;
struct store_alarms;
struct store_members;
struct v2_store;

/* What an answer's header says besides the revision. */
struct kv_header {
    uint64_t cluster_id, member_id, raft_term;
};

/* Field 1 of every answer; header NULL: only the revision (inside a txn). */
void kv_put_header(struct buf *b, const struct kv_header *header, int64_t revision);

/* ---- opening ---- */

struct kv_args {
    struct kv_engine *engine;   /* borrowed; outlives the kv; what it holds now is durable */
    uint64_t cache_bytes;       /* of values; 0: 32 MiB. What is not yet written is kept above it */
    uint64_t auth_token_ttl_ms; /* of simple tokens */
    struct bytes checkpoint;    /* content of that file, or empty */
    /* Whether `checkpoint` stays valid until another one has been produced to its end. Opening is
     * then much faster (kv_packed.h). */
    bool keeps_checkpoint;
    /* More keys are deleted or compared in steps: the caller must run kv_ending_step, and expect
     * -EAGAIN from kv_apply. 0: no limit. */
    size_t keys_at_once;
    /* The values of the v2 API's last events count as in use, but only up to this size: no request
     * can free them, so they must not be able to fill the quota. */
    uint64_t v2_history_bytes_max;
    /* For tests; 0: the default. The size of an extent, the garbage that any store may keep, and
     * the memory of all sorted ranges together. */
    uint64_t extent_bytes, slack_bytes, sort_bytes;
};

/* Loads the checkpoint, replays what is newer, cuts back at a gap in the batch chain (those
 * entries come again from the log). A checkpoint that does not verify is ignored with
 * *ret_warning (free()) set. -EBADMSG: the engine's content is corrupt, and nothing was written; -EPROTO: it is of
 * another format. *ret_error (free()) says more. */
int kv_open(const struct kv_args *args, struct kv **ret_kv, char **ret_error, char **ret_warning);
void kv_free(struct kv *kv);
/* Before the kv_free of a process that exits: freeing millions of keys one by one takes seconds. */
void kv_leave_index(struct kv *kv);

struct kv_state {
    uint64_t applied_index, applied_term, chain_hash;
    int64_t revision, compact_revision; /* 1 and -1 in a fresh store */
};
void kv_get_state(const struct kv *kv, struct kv_state *ret);
/* False until the first keeper after a migration: members still differ then. */
bool kv_get_fingerprint(const struct kv *kv, struct proto_fingerprint *ret);
/* Of the leases, users, roles and alarms. It visits each of them. */
uint64_t kv_hash_metadata(const struct kv *kv);
uint64_t kv_applied_index(const struct kv *kv); /* of the state, alone */
/* Bytes that history and records need and what the caches take, for status and metrics. */
struct kv_stats {
    uint64_t key_count; /* live */
    uint64_t index_bytes, cache_bytes, unwritten_bytes;
    uint64_t record_bytes; /* of all records not yet compacted away: about what is in use on disk */
    /* of this process, as etcd counts: operations inside of txns too, txns with two or more */
    uint64_t put_total, delete_total, txn_total, range_total;
    uint64_t put_bytes;       /* keys and values of all puts */
    uint64_t history_removed; /* versions that compaction took away */
    uint64_t lease_count;
    uint64_t lease_granted_total, lease_revoked_total, lease_expired_total; /* of this process */
    uint64_t cache_hits, cache_misses;
    uint64_t loaded_index; /* of the checkpoint it was opened with; 0: it needs a new one */
    uint64_t change_count; /* versions made since then: what a start would have to replay */
    const struct metrics_histogram *lease_ttls; /* granted, in seconds; the keyspace's */
    bool kv_compacting;
};
void kv_get_stats(const struct kv *kv, struct kv_stats *ret);
const struct store_members *kv_members(const struct kv *kv);
const struct store_alarms *kv_alarms(const struct kv *kv);
unsigned int kv_cluster_version(const struct kv *kv); /* lib/proto/cluster_version.h */
struct bytes kv_etcd_version(const struct kv *kv);
struct bytes kv_downgrade(const struct kv *kv); /* target version of the one under way, or empty */
struct lease_table *kv_leases(struct kv *kv);   /* changed by kv_apply only */
struct v2_store *kv_v2(struct kv *kv); /* of API 2; likewise. Listings begin here (v2_list.h) */
/* Rises with every change of members, alarms or cluster version. */
uint64_t kv_tables_generation(const struct kv *kv);

/* ---- applying ---- */

/* Where the answer of one entry goes. */
struct kv_answer {
    const struct kv_header *header;
    struct buf *message; /* the response is appended, only when the outcome is OUT_OK */
    /* Unless this is 0, a response of a txn or deletion that is larger, or long work, is not
     * appended. The caller then gets `rest`, which yields all of it (kv_response.h). */
    size_t max_bytes;
    struct kv_response *rest;
    /* COMPACT with physical: the caller holds the answer back until kv_compact_unfinished() is
     * false or this revision is reached by kv_compact_finished_revision(); else 0 */
    int64_t wait_compact_revision;
};

void kv_begin_turn(struct kv *kv);
/* Executes one entry; one at or below the applied index is ignored with OUT_OK and no answer.
 * Entries must come without a gap (-EPROTO otherwise; nothing is executed then). answer NULL:
 * nobody waits. -EAGAIN: the entry needs more time. End the turn, run kv_ending_step, and pass the
 * same entry again. */
int kv_apply(struct kv *kv, const struct proto_entry *entry, struct kv_answer *answer);
/* Whether that entry needs a record from the disk. A job of the engine ends the wait. */
bool kv_apply_waits(const struct kv *kv);
/* Makes the first of these encoded entries faster to apply to a large index. Returns their end. */
const uint8_t *kv_prefetch_entries(const struct kv *kv, struct bytes entries);
/* The chain hash after an entry that was carried over from etcd's log (proto_carried). */
uint64_t kv_carried_hash(uint64_t index, uint64_t term);
/* Hands the batch to the engine. Its sequence, 0 when the turn executed nothing. */
uint64_t kv_end_turn(struct kv *kv);

/* Whether the keys of a large range or lease are still being deleted (kv_bulk_delete.h). Entries and
 * reads go on meanwhile, but the engine and the observer lag behind. Beginning a checkpoint or a
 * snapshot finishes the work at once. */
bool kv_is_ending(const struct kv *kv);
/* The caller should apply no more entries until the steps are done. */
bool kv_ending_is_full(const struct kv *kv);
/* Events up to this revision have been observed and may be read. */
int64_t kv_settled_revision(const struct kv *kv);
/* A step now would pile up records that the engine has not written yet. */
bool kv_ending_waits(const struct kv *kv);
/* Whether a key in the set of a lease has been deleted. */
bool kv_ending_has_detached(const struct kv *kv, struct bytes key);
void kv_ending_step(struct kv *kv, size_t max_keys); /* outside of a turn */
void kv_ending_finish(struct kv *kv);

void kv_on_written(struct kv *kv, uint64_t sequence);
void kv_on_durable(struct kv *kv, uint64_t sequence);
/* The applied index up to which everything survives a crash of the host. */
uint64_t kv_durable_index(const struct kv *kv);

/* ---- reading ---- */

/* Answers a range whose message is at most max_bytes: no allocation but the message's. -E2BIG:
 * larger, or needs a long walk or the disk: use kv_range_new. The request passed kv_check_range. */
int kv_range_now(struct kv *kv, const struct kv_range_request *m, const struct kv_header *header,
                 size_t max_bytes, struct buf *message);

/* Any range in slices, as of the revision at kv_range_new, while entries are applied in between.
 * It holds back what compaction would remove of its revision. Freed before the kv. */
struct kv_range;
int kv_range_new(struct kv *kv, const struct kv_range_request *m, const struct kv_header *header,
                 struct kv_range **ret_range);
/* The same for a LeaseTimeToLiveResponse: `head`, and the keys of the lease. Returns NULL if the
 * caller has to sort them instead, usually because they are few. */
struct lease;
struct kv_range *kv_range_of_lease(struct kv *kv, const struct lease *l, struct bytes head);
void kv_range_free(struct kv_range *range);
/* Appends at most about max_bytes (one key-value may exceed it) and looks at a bounded number of
 * keys. 1: call again (perhaps nothing was appended yet); 0: that was all; negative: failed. */
int kv_range_step(struct kv_range *range, size_t max_bytes, struct buf *message);
/* The same, but a key-value of max_bytes or more is not copied: `message` has a hole at
 * ret->offset, for ret->record. The caller passes a zeroed loan, and ends it before any other call
 * to the kv, also after a failure. */
struct kv_loan {
    size_t offset;
    struct bytes record; /* empty: there is no hole */
    struct kv_engine_iter *it;
};
int kv_range_step_lending(struct kv_range *range, size_t max_bytes, struct buf *message,
                          struct kv_loan *ret);
void kv_loan_end(struct kv *kv, struct kv_loan *loan);
/* Size of the whole message; 0: not known yet, and nothing was appended. */
uint64_t kv_range_total(const struct kv_range *range);
/* Whether it waits to sort, or a step would find the engine's job still running. */
bool kv_range_waits(const struct kv_range *range);
/* Whether a step has been taken, and only its records are missing. They take memory until the next. */
bool kv_range_is_fetching(const struct kv_range *range);
/* Whether a step would exceed the memory for sorting, which other ranges hold. */
bool kv_range_waits_to_sort(const struct kv_range *range);
/* Gives that memory up. The next steps then sort the remaining keys again. */
void kv_range_yield(struct kv_range *range);

/* A read-only txn (kv_txn_is_read_only). */
int kv_txn_read(struct kv *kv, struct bytes request, struct kv_answer *answer);
/* MemberListResponse, AlarmResponse. */
void kv_member_list(struct kv *kv, const struct kv_header *header, struct buf *message);
void kv_alarm_list(struct kv *kv, struct bytes alarm_request, const struct kv_header *header,
                   struct buf *message);

/* HashKVResponse in slices, etcd's algorithm over the records up to `revision` (0: current).
 * Steps read max_records from the index, and then start the pieces of a long job, which reads the
 * engine. kv_hash_step: 1: call again, 0: message appended. */
struct kv_hash;
int kv_hash_new(struct kv *kv, int64_t revision, const struct kv_header *header,
                struct kv_hash **ret_hash);
/* The same, but the result is remembered. If its revision is compacted later, that result is repeated. */
int kv_hash_new_cached(struct kv *kv, int64_t revision, const struct kv_header *header,
                       struct kv_hash **ret_hash);
int kv_hash_step(struct kv_hash *hash, size_t max_records, struct buf *message);
/* Whether a step would do nothing until the engine has written or has ended a job. */
bool kv_hash_waits(const struct kv_hash *hash);
/* Whether it is still reading the index, and so keeps compaction from removing history. */
bool kv_hash_holds_history(const struct kv_hash *hash);
void kv_hash_hurry(struct kv_hash *hash); /* Its pieces then follow each other without pauses. */
void kv_hash_free(struct kv_hash *hash);  /* Does not wait for the job. */

/* ---- events: what a watcher is told (kv_events.c) ---- */

struct kv_event {
    int64_t main;
    uint32_t sub;
    bool is_delete;
    struct bytes key;
    struct bytes record; /* of a put: the KeyValue; of a deletion: empty */
};
/* Called for every change, in revision order, by kv_apply or an ending's step. Everything in the
 * event is borrowed for the call, and the keyspace may not be used meanwhile. fn NULL: nobody. */
typedef void (*kv_observer)(void *user, const struct kv_event *event);
void kv_set_observer(struct kv *kv, kv_observer fn, void *user);

/* Likewise for each lease that is revoked or expires. */
struct proto_lease_end;
typedef void (*kv_lease_observer)(void *user, const struct proto_lease_end *end);
void kv_set_lease_observer(struct kv *kv, kv_lease_observer fn, void *user);

/* Events of one key with from <= main <= to, oldest first, from the index; at most max (0: none
 * are left). Records are not read: kv_event_record does. */
struct kv_event_place {
    int64_t main;
    uint32_t sub, size; /* of a put's record */
    bool is_delete;
};
size_t kv_key_events(const struct kv *kv, struct bytes key, int64_t from, int64_t to,
                     struct kv_event_place *ret, size_t max);
/* Events of all keys of a range, unsorted. SIZE_MAX: more than max, or more than max_keys keys to
 * look at. Keys are borrowed until the next change. */
struct kv_key_place {
    struct kv_event_place at;
    struct bytes key;
};
size_t kv_range_events(const struct kv *kv, struct bytes key, struct bytes range_end, int64_t from,
                       int64_t to, size_t max_keys, struct kv_key_place *ret, size_t max);
/* These three return as kv_load_record does (kv_load.h). The first appends the KeyValue of a put. */
struct kv_loads;
int kv_event_record(struct kv *kv, struct kv_loads *loads, const struct kv_event_place *at,
                    struct buf *ret);
/* Appends the KeyValue that the event replaced or deleted; nothing when there was none or when it
 * is compacted away. */
int kv_event_prev(struct kv *kv, struct kv_loads *loads, struct bytes key, int64_t main,
                  struct buf *ret);
/* The same, but a compacted KeyValue counts while it has not been removed. */
int kv_event_prev_kept(struct kv *kv, struct kv_loads *loads, struct bytes key, int64_t main,
                       struct buf *ret);
/* Appends WatchResponse.events (field 11) with one event. prev empty: none. */
void kv_event_encode(const struct kv_event *event, struct bytes prev, struct buf *ret);

/* The log itself from (main, sub) on, as far as the engine has written it when this is called: up
 * to kv_written_revision, all of it. Its steps may wait for the disk, and may run in a job. */
struct kv_log_iter;
int64_t kv_written_revision(const struct kv *kv);
struct kv_log_iter *kv_log_iter_new(struct kv *kv, int64_t main, uint32_t sub);
void kv_log_iter_free(struct kv_log_iter *it); /* before the kv; NULL is fine */
bool kv_log_iter_next(struct kv_log_iter *it, struct kv_event *ret); /* borrowed until the next */
/* 0, or a negative errno: not all that lies before its place was given. */
int kv_log_iter_result(const struct kv_log_iter *it);

/* ---- compaction of history ---- */

/* Entries of kind COMPACT move the compact revision at once. The index follows in slices, and the
 * disk later (kv_reclaim.h). kv_compact_pending: there is something to do now. One step looks at
 * about max_keys keys; call it outside of a turn. It resumes after a restart by itself. */
bool kv_compact_pending(const struct kv *kv);
/* There is something to do, now or after a wait for the engine or a checkpoint. */
bool kv_compact_unfinished(const struct kv *kv);
/* The removal up to that revision has to wait, but only until a view or a checkpoint has read the
 * index. */
bool kv_compact_awaits_pin(const struct kv *kv, int64_t revision);
/* The removal begins only when the applied entries have become durable. */
bool kv_compact_needs_sync(const struct kv *kv);
void kv_compact_step(struct kv *kv, size_t max_keys);
/* The history below this revision has left the index, and does not count as in use. */
int64_t kv_compact_finished_revision(const struct kv *kv);

/* ---- checkpoint: the index as a file, so that opening does not scan history ---- */

/* The state exactly as of kv_checkpoint_new, produced in slices while entries are applied; some of
 * it is handed to the engine. The caller writes the bytes to a new file, syncs it, and renames it
 * into place only when kv_checkpoint_is_durable(); then it calls kv_checkpoint_placed. */
struct kv_checkpoint;
struct kv_checkpoint *kv_checkpoint_new(struct kv *kv);
uint64_t kv_checkpoint_index(const struct kv_checkpoint *c);
/* Within a long history a step may append nothing, and compaction waits for the history's end. */
int kv_checkpoint_step(struct kv_checkpoint *c, size_t max_bytes, struct buf *out); /* 1, 0, <0 */
/* The next step hands up to 64 KiB of the small tables to the engine, and nothing to out. */
bool kv_checkpoint_in_tables(const struct kv_checkpoint *c);
void kv_checkpoint_free(struct kv_checkpoint *c);
/* The engine has durably what the latest one, which ended with 0, goes with. */
bool kv_checkpoint_is_durable(const struct kv *kv);
/* Tells that the checkpoint of this index is in place, outside of a turn. The tables of older ones
 * are deleted, and the garbage before it may be erased. */
void kv_checkpoint_placed(struct kv *kv, uint64_t index);

/* Verifies the checksums of a file, piece by piece, on any thread. Begin with zeros. */
struct kv_checkpoint_check {
    uint8_t start[9]; /* of the block: its header and kind */
    size_t at;        /* in the block */
    uint32_t crc;
    bool is_complete; /* the last block has ended */
};
bool kv_checkpoint_check(struct kv_checkpoint_check *c, struct bytes piece); /* false: corrupt */

/* ---- the whole state as a stream, for a follower that fell behind ---- */

struct kv_snapshot;
struct kv_snapshot_meta {
    uint64_t index, term, chain_hash;
    int64_t revision, compact_revision;
};
struct kv_snapshot *kv_snapshot_new(struct kv *kv, struct kv_snapshot_meta *ret_meta);
/* Borrowed. kv_view_prepare does in slices what kv_snapshot_ready would do in one go. */
struct kv_view *kv_snapshot_view(struct kv_snapshot *s);
/* False until the engine has written everything the snapshot contains; then kv_snapshot_step may
 * be called. */
bool kv_snapshot_ready(struct kv_snapshot *s);
/* About how large the stream is without the small tables, once it is ready. */
uint64_t kv_snapshot_bytes(const struct kv_snapshot *s);
/* Once this is false, the steps read only the engine and may run on another thread. */
bool kv_snapshot_in_tables(const struct kv_snapshot *s);
/* 1: more to come, 0: that was all (the last 32 bytes are the SHA-256 of everything before). */
int kv_snapshot_step(struct kv_snapshot *s, size_t max_bytes, struct buf *out);
void kv_snapshot_free(struct kv_snapshot *s);

/* Fills a fresh engine from such a stream. Nothing may use the engine's content unless
 * kv_restore_finish returned 0: then kv_open on it (without checkpoint) gives the sender's state.
 */
struct kv_restore;
struct kv_restore *kv_restore_new(struct kv_engine *engine);
int kv_restore_feed(struct kv_restore *r, struct bytes data); /* 0, -EBADMSG, -EIO */
/* Sequence handed to the engine last: wait for it to be written before more is fed (flow). */
uint64_t kv_restore_sequence(const struct kv_restore *r);
int kv_restore_finish(struct kv_restore *r, struct kv_snapshot_meta *ret_meta); /* 0 or -EBADMSG */
/* About how large the whole stream is; 0: unknown. */
uint64_t kv_restore_bytes(const struct kv_restore *r);
/* What -EBADMSG was about, for the log. */
const char *kv_restore_problem(const struct kv_restore *r);
void kv_restore_free(struct kv_restore *r);

#endif
