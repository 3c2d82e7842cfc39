/*
 * A bulk delete removes the keys of a large range or lease in steps, while later entries are
 * applied. Identifiers call it an "ending". Its records, responses and hashes are exactly those of
 * a deletion that is done all at once.
 *
 * The entry takes its revision immediately. From then on its keys count as deleted, although the
 * index still shows them as live. Three files keep this delay invisible:
 *
 *   kv_bulk_delete_visibility.c   hides the keys that the steps have not reached yet
 *   kv_bulk_delete_steps.c        queues bulk deletes, deletes their keys, and notifies the observer
 *   kv_bulk_delete_engine.c       writes the deletions so that a crash keeps all of them or none
 *
 * Code inside stored/kv must follow these rules:
 *
 * - To read a key, call kv_version_at (kv_internal.h) instead of kv_entry_at_sub.
 * - Before trusting the index's count of a range, check kv_ending_touches.
 * - Before writing a key, call kv_ending_reach. After a put during a bulk delete, call
 *   kv_ending_note_put.
 * - Before revoking a lease, call kv_ending_reach_lease. When only reading a lease's keys, skip
 *   those for which kv_ending_has_detached is true.
 * - Before handing a batch to the engine, call kv_ending_before_batch.
 * - While kv_is_ending is true, do not notify the observer. The steps do that, in revision order.
 * - Work that needs the engine to hold every applied entry, such as a checkpoint, a snapshot or a
 *   hash, must wait until kv_is_ending is false, or call kv_ending_finish.
 *
 * The owner of the keyspace drives the steps with the functions in kv.h. Between event-loop
 * iterations it calls kv_ending_step, unless kv_ending_waits is true. It applies no entries while
 * kv_ending_is_full is true.
 */
#ifndef CONCLAVE_STORED_KV_APPLY_KV_BULK_DELETE_H
#define CONCLAVE_STORED_KV_APPLY_KV_BULK_DELETE_H

#include "stored/kv/kv.h"

struct kv_bounds;
struct kv_entry;
struct kv_revision;
struct kv_writer;
struct lease;
struct lease_keys;

/* ---- starting and dropping ---- */

/* Takes ownership of `keys`, and deletes them at the writer's revision. */
void kv_ending_begin_lease(struct kv *kv, struct kv_writer *w, int64_t lease,
                           struct lease_keys *keys);
/* Deletes the `count` live keys from `first` on, at the writer's revision. */
void kv_ending_begin_range(struct kv *kv, struct kv_writer *w, const struct kv_entry *first,
                           const struct kv_bounds *bounds, uint64_t count);
/* Whether the queue has room for another range. */
bool kv_ending_has_room(const struct kv *kv);
/* Frees the queue without finishing it. Only for a keyspace that is being freed. */
void kv_ending_drop(struct kv *kv);

/* ---- visibility ---- */

/* If a bulk delete has yet to delete this key, these delete it from the index now. */
void kv_ending_reach(struct kv *kv, struct bytes key);
void kv_ending_reach_entry(struct kv *kv, struct kv_entry *e);
/* Does the same for every key of the lease. Returns false if there are too many such keys. The
 * entry must then wait for the steps. */
bool kv_ending_reach_lease(struct kv *kv, const struct lease *l);
/* Remembers a put into a range that is being deleted, so that kv_ending_count includes the key. */
void kv_ending_note_put(struct kv *kv, const struct kv_entry *e);
/* Returns what kv_count_live will return once all bulk deletes are complete. */
uint64_t kv_ending_count(struct kv *kv, struct kv_writer *w, struct kv_bounds b);
/* Whether the index may show keys in these bounds that count as deleted. */
bool kv_ending_touches(const struct kv *kv, const struct kv_bounds *b);
/* Whether this key counts as deleted for a reader of the versions before `at`. */
bool kv_ending_hides(const struct kv *kv, const struct kv_entry *e, struct kv_revision at);

/* ---- engine writes ---- */

/* Completes all bulk deletes, because a batch stands for everything that was applied before it. */
void kv_ending_before_batch(struct kv *kv);
/* The engine has written `sequence`. Returns the sequence up to which puts are written too. */
uint64_t kv_ending_puts_written(struct kv *kv, uint64_t sequence);

#endif
