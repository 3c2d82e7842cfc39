/*
 * An engine in memory for a state that is written once and then opened, as in kv_rehearsal.h. It
 * keeps each batch compressed.
 *
 * A batch has only puts, in ascending order, and no other batch has a key within its range. An
 * iterator only moves forward, and does not outlive a write. There are no jobs.
 */
#ifndef CONCLAVE_STORED_ENGINE_PACKED_H
#define CONCLAVE_STORED_ENGINE_PACKED_H

struct kv_engine;

struct kv_engine *engine_packed_new(void);
/* Sequences begin again, as with a new process. */
void engine_packed_reopen(struct kv_engine *engine);
void engine_packed_free(struct kv_engine *engine);

#endif
