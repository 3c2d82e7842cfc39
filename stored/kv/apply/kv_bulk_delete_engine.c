/*
 * Writes a bulk delete (kv_bulk_delete.h) to the engine, so that a crash keeps all of it or none of
 * it.
 *
 * While a bulk delete runs, no batch record goes to the engine. The deletions are written ahead in
 * pieces, and a restart removes any pieces that no batch record follows. At the end, everything
 * that was applied in the meantime is written as one batch, after a fence. If a crash comes
 * earlier, the entries are applied again from raftd's log.
 */
#include "stored/kv/kv_internal.h"
#include "stored/kv/apply/kv_bulk_delete_internal.h"

#include <assert.h>

#include "lib/util/macros.h"

enum {
    PIECE_KEYS = 8, /* in multiples of keys_at_once */
    PIECE_BYTES = 1 << 20,
};

bool kv_bulk_delete_has_piece(const struct kv *kv)
{
    return kv->endings.records.len >= PIECE_BYTES ||
           kv->endings.record_count / PIECE_KEYS >= kv->endings.keys_at_once;
}

bool kv_ending_waits(const struct kv *kv)
{
    return kv_bulk_delete_has_piece(kv) && kv->written_sequence + 1 < kv->sequence;
}

void kv_bulk_delete_write_piece(struct kv *kv)
{
    struct kv_endings *all = &kv->endings;

    if (all->first_piece == 0)
        all->first_piece = kv->sequence;
    all->after_pieces = UINT64_MAX;
    all->record_count = 0;
    kv->engine->ops->write(kv->engine, kv->sequence++, &all->records);
    kv_on_written(kv, kv->engine->ops->written(kv->engine));
}

void kv_ending_before_batch(struct kv *kv)
{
    kv_ending_finish(kv);
    if (LIKELY(kv->endings.after_pieces != UINT64_MAX))
        return;
    kv->engine->ops->fence(kv->engine);
    kv->endings.after_pieces = kv->sequence;
}

/* The puts of a held batch were cached under sequences that pieces have taken since. */
uint64_t kv_ending_puts_written(struct kv *kv, uint64_t sequence)
{
    if (sequence >= kv->endings.after_pieces)
        kv->endings.first_piece = 0;
    return kv->endings.first_piece != 0 ? MIN(sequence, kv->endings.first_piece - 1) : sequence;
}

/* No key occurs twice in the batch, so its order does not matter. */
void kv_bulk_delete_release_batch(struct kv *kv)
{
    assert(kv->endings.keys_left == 0);
    kv_bulk_delete_observe(kv, kv->batch.len);
    buf_append_bytes(&kv->batch, buf_bytes(&kv->endings.records));
    buf_fini(&kv->endings.records);
    buf_fini(&kv->endings.puts);
    kv->endings.record_count = 0;
    if (!kv->in_turn)
        kv_hand_over(kv, &kv->batch);
}
