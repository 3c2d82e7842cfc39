/* Wraps the engine's functions. See slow_disk.h. */
#include "tests/unit/slow_disk.h"

#include <criterion/criterion.h>
#include <errno.h>

#include "lib/util/hash/crc32c.h"
#include "lib/util/containers/hmap.h"
#include "lib/util/prng.h"
#include "stored/engine/engine_pace.h"
#include "stored/engine/kv_engine.h"

static struct {
    struct kv_engine *engine;
    const struct kv_engine_ops *plain;
    struct kv_engine_ops ops;
    struct prng prng;
    unsigned int miss_percent;
    struct hmap cached; /* checksums of the keys that were read since their last miss */
    struct buf jobs;
    size_t job_count;
    bool in_job;
} disk;

static int get(struct kv_engine *e, struct bytes key, struct buf *ret)
{
    void *was_cached = hmap_put(&disk.cached, crc32c(0, key.data, key.len), &disk);

    cr_assert(disk.in_job || was_cached != NULL, "the loop waits for a record");
    return disk.plain->get(e, key, ret);
}

static int try_get(struct kv_engine *e, struct bytes key, struct buf *ret)
{
    if (prng_below(&disk.prng, 100) < disk.miss_percent) {
        hmap_remove(&disk.cached, crc32c(0, key.data, key.len));
        return -EAGAIN;
    }
    hmap_put(&disk.cached, crc32c(0, key.data, key.len), &disk);
    return disk.plain->get(e, key, ret);
}

static struct kv_engine_iter *try_at(struct kv_engine *e, struct bytes key)
{
    struct kv_engine_iter *it;

    if (prng_below(&disk.prng, 100) < disk.miss_percent)
        return NULL;
    it = disk.plain->iter_new(e, false);
    disk.plain->iter_seek(it, key);
    return it;
}

static void seek(struct kv_engine_iter *it, struct bytes key)
{
    cr_assert(disk.in_job, "an iterator seeks on the loop");
    disk.plain->iter_seek(it, key);
}

static void next(struct kv_engine_iter *it)
{
    cr_assert(disk.in_job, "an iterator moves on the loop");
    disk.plain->iter_next(it);
}

static void submit(struct kv_engine *e, const struct kv_engine_job *job)
{
    buf_append(&disk.jobs, job, sizeof(*job));
}

void slow_disk_attach(struct kv_engine *engine, uint64_t seed, unsigned int miss_percent)
{
    disk.engine = engine;
    disk.plain = engine->ops;
    disk.ops = *engine->ops;
    disk.ops.get = get;
    disk.ops.try_get = try_get;
    disk.ops.iter_try_at = try_at;
    disk.ops.iter_seek = seek;
    disk.ops.iter_next = next;
    disk.ops.submit = submit;
    disk.miss_percent = miss_percent;
    prng_init(&disk.prng, seed);
    engine->ops = &disk.ops;
    engine->defers_reads = true;
}

void slow_disk_detach(void)
{
    while (slow_disk_run_job()) {
    }
    disk.engine->ops = disk.plain;
    disk.engine->defers_reads = false;
    hmap_fini(&disk.cached);
    buf_fini(&disk.jobs);
}

bool slow_disk_run_job(void)
{
    struct kv_engine_job job, *jobs = (struct kv_engine_job *)(void *)disk.jobs.data;
    size_t count = disk.jobs.len / sizeof(job), i;

    if (count == 0)
        return false;
    i = prng_below(&disk.prng, count);
    job = jobs[i];
    jobs[i] = jobs[count - 1];
    disk.jobs.len -= sizeof(job);
    if (job.pace != NULL)
        job.pace->piece_bytes = 1 + prng_below(&disk.prng, 500);
    disk.in_job = true;
    if (!*job.cancelled || prng_below(&disk.prng, 2) == 0) /* It may have begun already. */
        job.run(job.arg);
    disk.in_job = false;
    disk.job_count++;
    job.done(job.arg);
    return true;
}

size_t slow_disk_job_count(void)
{
    return disk.job_count;
}
