/* See fuzz_leases.h. An input is the moment, and then each log's name, digest and changes. This file
 * frames them, and stands in for the downloads of archive/reader/reader.c and archive/reader/replay.c. */
#include "tests/fuzz/fuzz_leases.h"

#include <assert.h>

#include "archive/format/lease_log.h"
#include "archive/rebuild/lease_replay.h"

enum { LOGS_MAX = 4, LEASE = 9, TTL = 100 };

static char names[LOGS_MAX][2] = {"0", "1", "2", "3"};
static struct buf contents[LOGS_MAX];

void reader_download_all(struct reader *r, struct download *list, size_t count)
{
}

enum status replay_view(const struct plan *plan, struct download *d, struct bytes *ret,
                        struct io_error *e)
{
    *ret = fuzz_fit(&contents[*d->name - '0']);
    return STATUS_OK;
}

struct span extent_of(const struct timeline *t)
{
    return (struct span){.first = 1, .last = 9};
}

static void add_log(struct timeline *t, struct bytes input)
{
    struct lease_object *o = &t->leases[t->lease_count];
    struct lease_log log = {0};

    o->name = names[t->lease_count];
    o->after = (t->lease_count > 0 ? o[-1].after : 0) + fuzz_take_byte(&input);
    o->last = o->after + 1 + fuzz_take_byte(&input);
    o->revision = fuzz_take_byte(&input);
    log.digest = fuzz_take_byte(&input) * lease_digest(LEASE, TTL);
    log.changes = input;
    lease_log_make(&log, &t->id, o, &contents[t->lease_count++]);
}

void fuzz_leases_replay(struct store *store, struct bytes input)
{
    struct lease_object logs[LOGS_MAX] = {0};
    /* The root page is beyond the end, so the backup has no leases. */
    const struct base base = {.file.db.root_page = 2, .revision = 1, .raft_index = 1};
    struct backup backup = {.revision = 1};
    struct timeline t = {.id = timeline_id_make(1, 2, 3), .backups = &backup, .leases = logs};
    struct plan plan = {.timeline = &t, .backup = &backup};
    struct replay replay = {0};
    struct lease_replay result;
    struct io_error e;
    enum status status;

    plan.revision = replay.revision = 1 + fuzz_take_byte(&input);
    plan.time_ms = 1000 * fuzz_take_byte(&input);
    plan.lease_index = (uint64_t)fuzz_take_byte(&input) - 1;
    replay.lease_index = fuzz_take_byte(&input);
    t.head.leases.index = fuzz_take_byte(&input);
    while (input.len > 0 && t.lease_count < LOGS_MAX)
        add_log(&t, fuzz_take_until(&input, FUZZ_NEXT));
    status = lease_replay_collect(&(struct reader){.store = store}, &plan, &base,
                                  &(struct manifest){0}, &replay, &result, &e);
    assert(status == STATUS_OK && (result.record != LEASES_MISSING || result.why.code != IO_OK));
    lease_set_fini(&result.set);
    for (size_t i = 0; i < t.lease_count; i++)
        buf_fini(&contents[i]);
}

void fuzz_leases_seed(struct fuzz_corpus *c, uint8_t kind)
{
    static const struct lease_change changes[] = {
        {LEASE_GRANTED, LEASE, TTL, 2, 1, 1000, 1000},
        {LEASE_ENDED_WITH_KEYS, LEASE, TTL, 3, 1, 2000, 2000},
        {LEASE_RECORD_BREAKS, 0, 0, 5, 2, 2000, 9000},
        {LEASE_RECORD_BEGINS, 0, 0, 5, 3, 9000, 9000},
        {LEASE_LISTED, LEASE, TTL, 5, 3, 9000, 9000}};

    for (uint8_t moment = 0; moment < 3; moment++) {
        CLEANUP(buf_fini) struct buf b = BUF_INIT;

        buf_append(&b, (uint8_t[]){moment, (uint8_t)(5 * moment), 0, 0, 5}, 5);
        buf_append_bytes(&b, BYTES_LIT("\1\0\1\1"));
        lease_log_put(&b, &changes[0]);
        buf_append_bytes(&b, BYTES_LIT(FUZZ_NEXT "\0\3\1\1"));
        for (size_t i = 0; i < ARRAY_LEN(changes); i++)
            lease_log_put(&b, &changes[i]);
        fuzz_add_kind(c, kind, buf_bytes(&b));
    }
}
