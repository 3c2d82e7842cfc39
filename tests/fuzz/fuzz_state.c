/*
 * States of a keyspace. First byte even: the stream from a leader, without its SHA-256, which is made
 * here; what is taken opens and goes on. Odd: a checkpoint file as blocks {u32 length, bytes}, whose CRCs
 * are made here; it may be ignored, with or without a warning.
 */
#include <assert.h>
#include <stdlib.h>

#include "lib/util/hash/crc32c.h"
#include "lib/util/macros.h"
#include "lib/util/xmalloc.h"
#include "lib/util/hash/sha256.h"
#include "lib/wire/wire.h"
#include "stored/engine/engine_mem.h"
#include "tests/fuzz/fuzz.h"
#include "tests/fuzz/fuzz_stores.h"

static void run_stream(struct bytes stream)
{
    struct engine_mem *engine = engine_mem_new(false);
    struct kv_restore *r = kv_restore_new(engine_mem_kv(engine));
    struct kv_snapshot_meta meta;
    uint8_t digest[SHA256_BYTES];
    size_t half = stream.len / 2;
    int e = kv_restore_feed(r, bytes_of(stream.data, half));

    if (e == 0)
        e = kv_restore_feed(r, bytes_of(stream.data + half, stream.len - half));
    sha256_of(stream, digest);
    if (e == 0)
        e = kv_restore_feed(r, bytes_of(digest, sizeof(digest)));
    if (e == 0)
        e = kv_restore_finish(r, &meta);
    assert(e == 0 || kv_restore_problem(r) != NULL);
    kv_restore_free(r);
    if (e == 0)
        fuzz_store_must_go_on(engine);
    engine_mem_free(engine);
}

static void run_checkpoint(struct bytes blocks)
{
    CLEANUP(buf_fini) struct buf file = BUF_INIT;
    CLEANUP(buf_fini) struct buf out = BUF_INIT;
    CLEANUP(freep) char *error = NULL;
    CLEANUP(freep) char *warning = NULL;
    struct wire_reader r = wire_reader(blocks);
    struct engine_mem *engine = engine_mem_new(false);
    struct kv *kv;

    while (r.pos < r.end) {
        size_t len = wire_get_u32(&r), left = (size_t)(r.end - r.pos);

        if (r.bad)
            break;
        len = MIN(len, left);
        wire_put_u32(&file, (uint32_t)len);
        wire_put_u32(&file, crc32c(0, r.pos, len));
        buf_append(&file, r.pos, len);
        r.pos += len;
    }
    if (kv_open(&(struct kv_args){.engine = engine_mem_kv(engine), .checkpoint = buf_bytes(&file)},
                &kv, &error, &warning) == 0) {
        kv_range_now(
            kv, &(struct kv_range_request){.key = BYTES_LIT("\0"), .range_end = BYTES_LIT("\0")},
            &harness_header, 1 << 16, &out);
        kv_free(kv);
    }
    engine_mem_free(engine);
}

static void run(struct bytes input)
{
    struct bytes rest;

    if (input.len == 0)
        return;
    rest = bytes_of(input.data + 1, input.len - 1);
    if ((input.data[0] & 1) == 0)
        run_stream(rest);
    else
        run_checkpoint(rest);
}

/* ---- seeds ---- */

static void seed_stream(struct fuzz_corpus *c, struct harness *h)
{
    CLEANUP(buf_fini) struct buf stream = BUF_INIT;
    struct kv_snapshot_meta meta;
    struct kv_snapshot *s = kv_snapshot_new(h->kv, &meta);
    bool ready = kv_snapshot_ready(s);

    assert(ready);
    while (kv_snapshot_step(s, 1000, &stream) == 1)
        ;
    kv_snapshot_free(s);
    fuzz_add_kind(c, 0, bytes_of(stream.data, stream.len - SHA256_BYTES));
}

static void seed_checkpoint(struct fuzz_corpus *c, struct harness *h)
{
    CLEANUP(buf_fini) struct buf blocks = BUF_INIT;
    struct wire_reader r;

    harness_checkpoint(h);
    r = wire_reader(buf_bytes(&h->checkpoint));
    while (r.pos < r.end) {
        uint32_t len = wire_get_u32(&r);

        (void)wire_get_u32(&r); /* the CRC */
        wire_put_u32(&blocks, len);
        buf_append(&blocks, r.pos, len);
        r.pos += len;
    }
    fuzz_add_kind(c, 1, buf_bytes(&blocks));
}

static void seed(struct fuzz_corpus *c)
{
    for (unsigned int which = 0; which < FUZZ_STORES; which++) {
        struct harness h;

        fuzz_store_init(&h, which);
        seed_stream(c, &h);
        seed_checkpoint(c, &h);
        harness_fini(&h);
    }
}

const struct fuzz_target fuzz_state = {
    .name = "state", .runs = 3000, .long_runs = 20000, .seed = seed, .run = run};
