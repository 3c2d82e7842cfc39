/* Two buffers take turns: the loop empties one while a worker fills the other. */
#include "stored/transfer/producer.h"

#include <stdlib.h>

#include "lib/util/macros.h"
#include "lib/util/xmalloc.h"
#include "stored/engine/engine_pace.h"
#include "stored/engine/kv_engine.h"

enum { KEPT_BYTES = 2 * ENGINE_PIECE_BYTES_MAX }; /* A large value makes a larger piece. */

struct producer {
    struct producer_args args;
    struct engine_pace pace;
    struct buf taken;
    size_t taken_at;
    bool job_running, cancelled;

    /* A running job owns the source and the fields below. */
    struct buf made;
    int result;
};

struct producer *producer_new(const struct producer_args *args)
{
    struct producer *p = xcalloc(1, sizeof(*p));

    p->args = *args;
    p->result = 1;
    return p;
}

void producer_free(struct producer *p)
{
    p->cancelled = true;
    if (p->job_running)
        return;
    p->args.free(p->args.source);
    buf_fini(&p->taken);
    buf_fini(&p->made);
    free(p);
}

void producer_hurry(struct producer *p)
{
    p->pace.urgency = ENGINE_URGENT;
}

static void job_run(void *arg)
{
    struct producer *p = arg;

    p->result = p->args.step(p->args.source, p->pace.piece_bytes, &p->made);
    p->pace.piece_bytes = MAX(p->pace.piece_bytes, p->made.len);
}

static void job_done(void *arg)
{
    struct producer *p = arg;

    p->job_running = false;
    if (p->cancelled)
        producer_free(p);
}

static void swap_buffers(struct producer *p)
{
    struct buf spare = p->taken;

    buf_clear(&spare);
    buf_trim(&spare, KEPT_BYTES);
    p->taken = p->made;
    p->taken_at = 0;
    p->made = spare;
}

int producer_next(struct producer *p, size_t max_bytes, struct bytes *ret_part)
{
    if (p->taken_at == p->taken.len && !p->job_running) {
        if (p->result < 0)
            return p->result;
        swap_buffers(p);
        p->job_running = p->result == 1;
        if (p->job_running)
            kv_engine_submit(p->args.engine, (struct kv_engine_job){.run = job_run,
                                                                    .done = job_done,
                                                                    .arg = p,
                                                                    .cancelled = &p->cancelled,
                                                                    .pace = &p->pace});
    }
    if (p->taken_at == p->taken.len)
        return 0;
    *ret_part = bytes_of(p->taken.data + p->taken_at, MIN(max_bytes, p->taken.len - p->taken_at));
    p->taken_at += ret_part->len;
    return 1;
}

bool producer_has_ended(const struct producer *p)
{
    return !p->job_running && p->result == 0 && p->made.len == 0 && p->taken_at == p->taken.len;
}
