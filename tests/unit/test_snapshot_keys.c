/* The keys of a snapshot agree with a model, however many passes over the file they take. */
#include <criterion/criterion.h>
#include <stdlib.h>
#include "ctl/backup/snapshot_keys.h"
#include "lib/bbolt/bbolt_writer.h"
#include "lib/bbolt/snapshot_file.h"
#include "lib/etcd/fields.h"
#include "lib/util/prng.h"
#include "lib/wire/pb.h"
#include "stored/kv/snapshot/etcd_buckets.h"

enum { KEYS = 250, REVISIONS = 1500 };

/* model[KEY] becomes the key's mod_revision as of `wanted`, or 0. */
static void write_history(struct bbolt_writer *w, uint64_t seed, int64_t wanted, int64_t *model,
                          struct bbolt_layout *ret)
{
    struct prng prng;

    prng_init(&prng, seed);
    bbolt_writer_begin(w, BYTES_LIT("key"));
    for (int64_t revision = 2; revision <= REVISIONS; revision++) {
        CLEANUP(buf_fini) struct buf record = BUF_INIT;
        uint8_t key = (uint8_t)prng_below(&prng, KEYS), name[ETCD_TOMBSTONE_BYTES];
        bool deletes = prng_below(&prng, 5) < seed % 5;

        pb_put_bytes(&record, PB_KEY_VALUE__KEY, bytes_of(&key, 1));
        pb_put_i64(&record, PB_KEY_VALUE__MOD_REVISION, revision);
        etcd_revision_key(name, revision, 0);
        bbolt_writer_add(w, bytes_of(name, deletes ? ETCD_TOMBSTONE_BYTES : ETCD_REVISION_BYTES),
                         buf_bytes(&record));
        if (revision <= wanted)
            model[key] = deletes ? 0 : revision;
    }
    bbolt_writer_end(w);
    bbolt_writer_begin(w, BYTES_LIT("meta"));
    bbolt_writer_end(w);
    bbolt_writer_finish(w, ret);
    bbolt_writer_free(w);
}

Test(snapshot_keys, passes_give_each_key_once_and_in_order)
{
    for (uint64_t seed = 0; seed < 60; seed++) {
        CLEANUP(buf_fini) struct buf image = BUF_INIT;
        int64_t model[KEYS] = {0}, wanted = REVISIONS - (int64_t)seed * 20;
        struct snapshot_file file;
        const struct snapshot_keys_args args = {.file = &file,
                                                .range = {ctl_zero_byte(), ctl_zero_byte()},
                                                .revision = wanted,
                                                .pass_keys = 1 + seed * seed / 12};
        struct bbolt_layout layout;
        struct snapshot_keys *keys;
        struct key_value kv;
        char *why;

        write_history(bbolt_writer_new(NULL, NULL), seed, wanted, model, &layout);
        write_history(bbolt_writer_new(&layout, &image), seed, wanted, model, &layout);
        cr_assert_eq(snapshot_file_of(buf_bytes(&image), &file, &why), 0);
        cr_assert_not_null(keys = snapshot_keys_new(&args, &why));
        for (size_t key = 0; key < KEYS; key++)
            if (model[key] != 0)
                cr_assert(snapshot_keys_next(keys, &kv) && kv.key.data[0] == key &&
                              kv.mod_revision == model[key],
                          "seed %d, key %zu", (int)seed, key);
        cr_assert_not(snapshot_keys_next(keys, &kv));
        snapshot_keys_free(keys);
    }
}
