/*
 * Replicas cannot diverge. Each seed generates a snapshot file, usually an inconsistent one, which
 * all replicas import. They then apply the same entries. One never restarts; the others restart with
 * or without a checkpoint, reclaim space, or receive another's state, each at points of its own.
 * KV_REPLICAS_SEEDS makes the search longer.
 */
#include <criterion/criterion.h>
#include <inttypes.h>
#include <stdlib.h>

#include "lib/bbolt/bbolt_writer.h"
#include "lib/bbolt/snapshot_file.h"
#include "lib/etcd/fields.h"
#include "lib/proto/v2.h"
#include "lib/util/macros.h"
#include "lib/util/prng.h"
#include "lib/util/xmalloc.h"
#include "lib/wire/pb.h"
#include "stored/engine/engine_mem.h"
#include "stored/kv/snapshot/etcd_buckets.h"
#include "stored/kv/kv_internal.h"
#include "stored/kv/apply/kv_orphans.h"
#include "stored/kv/read/kv_view.h"
#include "tests/unit/kv_backup.h"
#include "tests/unit/kv_harness.h"

enum { REPLICAS = 4, STEPS = 80, KEEPER = 77 };

/* "/a" is also a path of the v2 tree, and the reserved IDs are also those of its TTLs and of aliases. */
static const char *const keys[] = {"/a", "b", "c", "d", "e"};
static const char *const names[] = {"ann", "root", "zed"}; /* of users and of roles */
static const int64_t leases[] = {                          /* in the order of a file */
                                 1,
                                 INT64_MAX,
                                 INT64_MIN,
                                 (int64_t)(V2_LEASE_PREFIX + 4),
                                 (int64_t)(V2_LEASE_PREFIX + 5),
                                 (int64_t)(LEASE_ALIAS_FIRST + 2),
                                 -1};

struct world {
    uint64_t seed;
    struct prng prng;
    struct harness replicas[REPLICAS];
    unsigned int clearings; /* txns that have cleared orphans */
};

static size_t below(struct prng *p, size_t bound)
{
    return (size_t)prng_below(p, bound);
}

#define ANY(p, array) ((array)[below(p, ARRAY_LEN(array))])

static int64_t any_lease_or_none(struct prng *p)
{
    return below(p, 3) == 0 ? 0 : ANY(p, leases);
}

/* ---- the file ---- */

static void add_message(struct bbolt_writer *w, struct bytes key, struct buf *message)
{
    bbolt_writer_add(w, key, buf_bytes(message));
    buf_clear(message);
}

static void write_auth(struct prng *p, struct bbolt_writer *w, struct buf *m)
{
    bbolt_writer_begin(w, KEY("authRoles"));
    for (size_t i = 0; i < ARRAY_LEN(names); i++) {
        for (size_t n = below(p, 4); n > 0; n--) { /* unsorted, repeated, inverted, of any type */
            size_t at = kv_pb_begin(m, PB_ROLE__KEY_PERMISSION);

            pb_put_u64(m, PB_PERMISSION__PERM_TYPE, below(p, 4));
            pb_put_bytes(m, PB_PERMISSION__KEY, KEY(ANY(p, keys)));
            pb_put_bytes(m, PB_PERMISSION__RANGE_END, KEY(ANY(p, keys)));
            kv_pb_end(m, at);
        }
        if (below(p, 2) == 0)
            add_message(w, KEY(names[i]), m);
        buf_clear(m);
    }
    bbolt_writer_end(w);
    bbolt_writer_begin(w, KEY("authUsers"));
    for (size_t i = 0; i < ARRAY_LEN(names); i++) {
        for (size_t n = below(p, 4); n > 0; n--) /* also repeated and missing ones */
            pb_put_bytes(m, PB_USER__ROLES, KEY(ANY(p, names)));
        add_message(w, KEY(names[i]), m);
    }
    bbolt_writer_end(w);
}

/* A key may change several times in a revision. An odd record does not follow from those before. */
static void write_versions(struct prng *p, struct bbolt_writer *w, int64_t last, struct buf *m)
{
    struct kv_record now[ARRAY_LEN(keys)] = {0};
    size_t oddness = below(p, 3);

    bbolt_writer_begin(w, KEY("key"));
    for (int64_t main = oddness > 0 && below(p, 4) == 0 ? 1 : 2; main <= last; main++) {
        for (uint64_t sub = 0, count = 1 + below(p, 3); sub < count; sub++) {
            size_t k = below(p, ARRAY_LEN(keys));
            bool is_odd = below(p, 8) < oddness;
            bool deletes = below(p, 3) == 0 && (is_odd || now[k].version > 0);
            struct kv_record r = {.key = KEY(keys[k])};
            uint8_t revision[ETCD_TOMBSTONE_BYTES];

            if (!deletes) {
                r.create_revision = now[k].version > 0 ? now[k].create_revision : main;
                r.mod_revision = main;
                r.version = MIN(now[k].version + 1, main);
                r.value = KEY(ANY(p, names));
                r.lease = any_lease_or_none(p);
            }
            if (!deletes && is_odd) {
                r.create_revision = 1 + (int64_t)below(p, (size_t)main);
                r.version = 1 + (int64_t)below(p, (size_t)main);
            }
            now[k] = r;
            kv_record_encode(&r, buf_reserve(m, kv_record_size(&r)));
            m->len = kv_record_size(&r);
            etcd_revision_key(revision, main, sub);
            add_message(w, bytes_of(revision, ETCD_REVISION_BYTES + deletes), m);
        }
    }
    bbolt_writer_end(w);
}

static void write_buckets(uint64_t seed, struct bbolt_writer *w)
{
    CLEANUP(buf_fini) struct buf m = BUF_INIT;
    uint8_t key[ETCD_TOMBSTONE_BYTES];
    struct prng p;
    int64_t last;

    prng_init(&p, ~seed);
    last = 1 + (int64_t)below(&p, 25);
    bbolt_writer_begin(w, KEY("alarm"));
    pb_put_u64(&m, PB_ALARM_MEMBER__MEMBER_ID, 5);
    pb_put_u64(&m, PB_ALARM_MEMBER__ALARM, below(&p, 12));
    bbolt_writer_add(w, buf_bytes(&m), BYTES_EMPTY);
    buf_clear(&m);
    bbolt_writer_end(w);
    write_auth(&p, w, &m);
    write_versions(&p, w, last, &m);
    bbolt_writer_begin(w, KEY("lease"));
    for (size_t i = 0; i < ARRAY_LEN(leases); i++) {
        if (below(&p, 2) == 0)
            continue;
        wire_store_be64(key, (uint64_t)leases[i]);
        pb_put_i64(&m, PB_LEASE__ID, leases[i]);
        pb_put_i64(&m, PB_LEASE__TTL, (int64_t)below(&p, 20) - 3);
        pb_put_i64(&m, PB_LEASE__REMAINING_TTL, (int64_t)below(&p, 30) - 10);
        add_message(w, bytes_of(key, sizeof(uint64_t)), &m);
    }
    bbolt_writer_end(w);
    bbolt_writer_begin(w, KEY("meta"));
    etcd_revision_key(key, (int64_t)below(&p, (size_t)last + 2), 0);
    if (below(&p, 2) == 0)
        bbolt_writer_add(w, KEY("scheduledCompactRev"), bytes_of(key, ETCD_REVISION_BYTES));
    bbolt_writer_end(w);
}

static struct buf generate_file(uint64_t seed)
{
    struct buf file = BUF_INIT;
    struct bbolt_layout layout, same;

    for (int pass = 0; pass < 2; pass++) {
        struct bbolt_writer *w = bbolt_writer_new(pass == 0 ? NULL : &layout, &file);

        write_buckets(seed, w);
        bbolt_writer_finish(w, pass == 0 ? &layout : &same);
        bbolt_writer_free(w);
    }
    return file;
}

/* A migration gives the chain hash; a restore passes 0. */
static void import(struct bytes file, uint64_t chain_hash, struct harness *h)
{
    struct snapshot_file f;
    struct kv_import *m;
    char *error = NULL;
    int r;

    *h = (struct harness){
        .term = 2, .engine = engine_mem_new(false), .extent_bytes = 200, .slack_bytes = 200};
    cr_assert_eq(snapshot_file_of(file, &f, &error), 0, "%s", error);
    r = kv_import_new(&(struct kv_import_args){.file = &f,
                                               .engine = engine_mem_kv(h->engine),
                                               .index = 1,
                                               .term = 1,
                                               .chain_hash = chain_hash,
                                               .accepts_inconsistency = true},
                      &m, &error);
    cr_assert_eq(r, 0, "%s", error);
    cr_assert_eq(kv_import_step(m, SIZE_MAX, &error), 0, "%s", error);
    cr_assert_eq(kv_import_finish(m, &error), 0, "%s", error);
    kv_import_free(m);
    engine_mem_kill(h->engine);
    cr_assert_eq(harness_open(h), 0);
}

/* ---- what happens to one replica ---- */

static void settle(struct harness *h)
{
    kv_ending_finish(h->kv);
    kv_on_written(h->kv, engine_mem_write(h->engine, SIZE_MAX));
    kv_on_durable(h->kv, engine_mem_sync(h->engine));
}

static void restart(struct harness *h, bool keeps_checkpoint)
{
    settle(h);
    harness_close(h);
    engine_mem_kill(h->engine);
    if (!keeps_checkpoint)
        buf_clear(&h->checkpoint);
    cr_assert_eq(harness_open(h), 0);
}

static void transfer(struct harness *from, struct harness *to)
{
    CLEANUP(buf_fini) struct buf stream = BUF_INIT;
    struct engine_mem *fresh = engine_mem_new(false);
    struct kv_restore *restore = kv_restore_new(engine_mem_kv(fresh));
    struct kv_snapshot_meta meta;
    struct kv_snapshot *s = kv_snapshot_new(from->kv, &meta);
    int r;

    cr_assert(kv_snapshot_ready(s));
    while ((r = kv_snapshot_step(s, 1000, &stream)) == 1) {
    }
    cr_assert_eq(r, 0);
    kv_snapshot_free(s);
    r = kv_restore_feed(restore, buf_bytes(&stream));
    cr_assert(r == 0 && kv_restore_finish(restore, &meta) == 0, "%s", kv_restore_problem(restore));
    kv_restore_free(restore);
    harness_close(to);
    engine_mem_free(to->engine);
    engine_mem_kill(fresh);
    to->engine = fresh;
    buf_clear(&to->checkpoint);
    cr_assert_eq(harness_open(to), 0);
}

static void disturb(struct world *w)
{
    struct harness *h = &w->replicas[1 + below(&w->prng, REPLICAS - 1)];

    h->keys_at_once = below(&w->prng, 3); /* from its next start */
    switch (below(&w->prng, 8)) {
    case 0:
        restart(h, false);
        break;
    case 1:
    case 2:
        restart(h, true);
        break;
    case 3:
        harness_place_checkpoint(h);
        break;
    case 4:
        transfer(&ANY(&w->prng, w->replicas), h);
        break;
    case 5:
        harness_finish_compaction(h);
        harness_reclaim(h, KV_RECLAIM_ALL);
        break;
    default:
        break;
    }
}

/* ---- entries ---- */

static int apply(struct world *w, enum proto_kind kind, struct buf body)
{
    const struct harness *first = &w->replicas[0];
    int outcome = harness_apply(&w->replicas[0], kind, buf_bytes(&body));

    for (struct harness *h = w->replicas + 1; h < w->replicas + REPLICAS; h++) {
        cr_assert(harness_apply(h, kind, buf_bytes(&body)) == outcome &&
                      h->kv->chain_hash == first->kv->chain_hash &&
                      bytes_eq(buf_bytes(&h->answer), buf_bytes(&first->answer)),
                  "seed %" PRIu64 ": entry %" PRIu64 " of kind %d", w->seed, h->index, (int)kind);
    }
    buf_fini(&body);
    return outcome;
}

/* As stored/upkeep/orphans.c does at one member. False: an alarm prevents it. */
static bool clear_orphans(struct world *w, struct harness *h, int64_t lease)
{
    for (struct buf txn = BUF_INIT; kv_orphans_of(h->kv, lease, NULL); txn = BUF_INIT) {
        if (kv_orphans_check_writable(h->kv) != OUT_OK)
            return false;
        kv_orphans_of(h->kv, lease, &txn);
        cr_assert_eq(apply(w, PROTO_KIND_TXN, txn), OUT_OK);
        w->clearings++;
    }
    return true;
}

static void grant(struct world *w)
{
    int64_t lease = ANY(&w->prng, leases);
    bool asks = below(&w->prng, 3) > 0; /* A grant from etcd's log does not. */
    bool exists = kv_lease_exists(w->replicas[0].kv, lease);
    int outcome;

    if (asks && !clear_orphans(w, &ANY(&w->prng, w->replicas), lease))
        return;
    outcome = apply(w, proto_lease_grant_kind(lease), grant_body(lease));
    if (kv_orphans_check_writable(w->replicas[0].kv) == OUT_OK)
        cr_assert_eq(outcome, exists ? OUT_LEASE_EXIST : OUT_OK, "seed %" PRIu64, w->seed);
    disturb(w);
    while ((lease = kv_orphans_granted(w->replicas[0].kv)) != 0)
        cr_assert(!asks && clear_orphans(w, &w->replicas[0], lease), "seed %" PRIu64, w->seed);
}

/* Any lease of the table, also that of a v2 TTL. */
static void expire(struct world *w)
{
    const struct lease_table *t = kv_leases(w->replicas[0].kv);
    struct omap_iter it = omap_seek(&t->by_id, 0);
    struct buf body = BUF_INIT;
    uint64_t id;
    void *lease;

    wire_put_u64(&body, KEEPER);
    wire_put_u64(&body, t->granted);
    while (omap_next(&it, &id, &lease))
        if (below(&w->prng, 4) == 0)
            wire_put_u64(&body, id);
    cr_assert_eq(apply(w, PROTO_KIND_LEASE_EXPIRE, body), OUT_OK);
}

static struct kv_put_request any_put(struct prng *p)
{
    struct kv_put_request m = {.key = KEY(ANY(p, keys)), .prev_kv = true};

    m.ignore_lease = below(p, 4) == 0;
    m.lease = m.ignore_lease ? 0 : any_lease_or_none(p);
    m.value = KEY(ANY(p, names));
    return m;
}

static struct buf pair_of_names(struct prng *p)
{
    struct buf body = BUF_INIT;

    pb_put_bytes(&body, 1, KEY(ANY(p, names)));
    pb_put_bytes(&body, 2, KEY(ANY(p, names)));
    return body;
}

static void apply_any(struct world *w)
{
    static const enum proto_kind auth_kinds[] = {PROTO_KIND_ROLE_ADD, PROTO_KIND_ROLE_DELETE,
                                                 PROTO_KIND_USER_GRANT_ROLE,
                                                 PROTO_KIND_USER_REVOKE_ROLE};
    struct prng *p = &w->prng;
    struct kv_put_request put = any_put(p);
    struct kv_delete_request rest = {KEY(ANY(p, keys)), BYTES_LIT("\0"), .prev_kv = true};
    struct op_parts twice[] = {{KV_OP_DELETE, .delete_range = rest}, {KV_OP_PUT, .put = put}};
    size_t revision = (size_t)w->replicas[0].kv->revision;
    enum proto_kind auth_kind = ANY(p, auth_kinds);
    struct buf body = BUF_INIT;

    switch (below(p, 16)) {
    case 0:
        apply(w, PROTO_KIND_DELETE_RANGE, delete_body(&(struct kv_delete_request){.key = put.key}));
        break;
    case 1:
        apply(w, PROTO_KIND_TXN,
              txn_body(&(struct txn_parts){.success = twice, .success_count = 2}));
        break;
    case 2:
    case 3:
    case 4:
        grant(w);
        break;
    case 5:
    case 6:
        apply(w, PROTO_KIND_LEASE_REVOKE, revoke_body(ANY(p, leases)));
        break;
    case 7:
        expire(w);
        break;
    case 8:
        apply(w, PROTO_KIND_COMPACT, compact_body((int64_t)below(p, revision + 1), false));
        break;
    case 9:
        proto_v2_write_encode(&body, &(struct proto_v2_write){.op = PROTO_V2_SET,
                                                              .flags = PROTO_V2_TTL,
                                                              .ttl_s = 9,
                                                              .path = KEY(keys[0])});
        apply(w, PROTO_KIND_V2_WRITE, body);
        break;
    case 10:
        apply(w, auth_kind, pair_of_names(p));
        break;
    case 11:
        pb_put_u64(&body, PB_ALARM_REQUEST__ACTION, 2); /* DEACTIVATE */
        pb_put_u64(&body, PB_ALARM_REQUEST__MEMBER_ID, 5);
        pb_put_u64(&body, PB_ALARM_REQUEST__ALARM, 1 + below(p, 2));
        apply(w, PROTO_KIND_ALARM, body);
        break;
    default:
        apply(w, PROTO_KIND_PUT, put_body(&put));
    }
}

/* ---- comparing ---- */

static void describe_leases(const struct harness *h, struct buf *out)
{
    struct omap_iter it = omap_seek(&h->kv->leases.by_id, 0);
    uint64_t id;
    void *item;

    while (omap_next(&it, &id, &item)) {
        const struct lease *l = item;
        CLEANUP(freep) struct bytes *sorted = lease_keys_sorted(&l->keys);

        buf_appendf(out, "%" PRIx64 " %" PRIx64 " %" PRIu64, id, (uint64_t)l->client_id, l->number);
        for (size_t i = 0; i < l->keys.count; i++)
            wire_put_bytes(out, sorted[i]);
    }
}

/* From the index alone, and beginning anywhere, since it remembers what it has looked up. */
static void describe_history(struct world *w, struct harness *h, struct buf *out)
{
    int64_t first = MAX(h->kv->compact_revision, 1), count = h->kv->revision - first + 1;
    int64_t start = (int64_t)below(&w->prng, (size_t)count),
            direction = below(&w->prng, 2) ? 1 : -1;
    uint64_t sum = 0;

    for (int64_t i = 0; i < count; i++) {
        struct kv_range_request m = {KEY("/"), KEY("z"), .keys_only = true,
                                     .revision = first + (count + start + direction * i) % count};

        cr_assert_eq(harness_range(h, &m, 1000), OUT_OK);
        sum += kv_version_hash(m.revision, 0, buf_bytes(&h->answer));
    }
    wire_put_u64(out, sum);
}

static void describe_journal(const struct lease_journal *j, uint64_t after, struct buf *out)
{
    for (size_t i = lease_journal_seek(j, after); i < j->count; i++)
        lease_change_put(out, 1, lease_journal_at(j, i));
}

/* A journal may begin later than that of the replica that never restarts, but lacks nothing after. */
static void compare_journals(const struct lease_table *whole, const struct lease_table *t)
{
    CLEANUP(buf_fini) struct buf expected = BUF_INIT, found = BUF_INIT;

    describe_journal(&whole->journal, t->journal.start.index, &expected);
    describe_journal(&t->journal, 0, &found);
    cr_assert(bytes_eq(buf_bytes(&found), buf_bytes(&expected)));
    cr_assert_eq(t->digest, whole->digest);
    cr_assert_eq(t->clock_ms, whole->clock_ms);
    cr_assert_eq(lease_table_sequence(t), lease_table_sequence(whole));
}

static void compare(struct world *w)
{
    static const char *const parts[] = {"file", "leases", "history"};
    struct buf views[REPLICAS][ARRAY_LEN(parts)] = {0};

    for (size_t i = 0; i < REPLICAS; i++) {
        settle(&w->replicas[i]);
        views[i][0] = backup_export(&w->replicas[i]);
        describe_leases(&w->replicas[i], &views[i][1]);
        describe_history(w, &w->replicas[i], &views[i][2]);
        compare_journals(&w->replicas[0].kv->leases, &w->replicas[i].kv->leases);
    }
    for (size_t i = REPLICAS; i-- > 0;) {
        for (size_t k = 0; k < ARRAY_LEN(parts); k++) {
            cr_assert(bytes_eq(buf_bytes(&views[i][k]), buf_bytes(&views[0][k])),
                      "seed %" PRIu64 ": the %s of replica %zu after entry %" PRIu64, w->seed,
                      parts[k], i, w->replicas[0].index);
            buf_fini(&views[i][k]);
        }
    }
}

static void check_restore(struct harness *h)
{
    CLEANUP(buf_fini) struct buf file = backup_export(h);
    struct harness restored;

    import(buf_bytes(&file), 0, &restored);
    cr_assert_eq(lease_table_count(&restored.kv->leases), lease_table_count(&h->kv->leases));
    for (size_t i = 0; i < ARRAY_LEN(leases); i++) {
        const struct lease *was = lease_table_find_client(&h->kv->leases, leases[i]);
        const struct lease *is = lease_table_find_client(&restored.kv->leases, leases[i]);

        cr_assert_eq(is != NULL, was != NULL);
        cr_assert(is == NULL || (is->ttl == was->ttl && is->keys.count == was->keys.count));
    }
    harness_fini(&restored);
}

static struct buf keeper_body(void)
{
    struct buf body = BUF_INIT;

    wire_put_u64(&body, KEEPER);
    return body;
}

static unsigned int run_seed(uint64_t seed)
{
    CLEANUP(buf_fini) struct buf file = generate_file(seed);
    struct world w = {.seed = seed};

    prng_init(&w.prng, seed);
    for (size_t i = 0; i < REPLICAS; i++)
        import(buf_bytes(&file), seed % 2, &w.replicas[i]);
    apply(&w, PROTO_KIND_V2_BEGIN, BUF_INIT);
    apply(&w, PROTO_KIND_LEASE_KEEPER, keeper_body());
    for (int step = 0; step < STEPS; step++) {
        disturb(&w);
        apply_any(&w);
        if (step % 10 == 0)
            compare(&w);
    }
    compare(&w);
    check_restore(&w.replicas[0]);
    for (size_t i = 0; i < REPLICAS; i++)
        harness_fini(&w.replicas[i]);
    return w.clearings;
}

Test(kv_replicas, stay_equal_whatever_was_imported)
{
    const char *seeds = getenv("KV_REPLICAS_SEEDS");
    unsigned int clearings = 0;

    for (uint64_t seed = 1; seed <= (seeds != NULL ? strtoull(seeds, NULL, 10) : 40); seed++)
        clearings += run_seed(seed);
    cr_assert_gt(clearings, 0);
}

/* One member has imported etcd's database before some entries, and the other after them. */
Test(kv_replicas, agree_after_migrating_at_different_entries)
{
    for (uint64_t seed = 1; seed <= 20; seed++) {
        CLEANUP(buf_fini) struct buf file = generate_file(seed);
        struct world w = {.seed = seed};
        struct harness *early = &w.replicas[0], *late = &w.replicas[1];
        CLEANUP(buf_fini) struct buf keeper = keeper_body();
        struct buf views[2] = {0};
        struct prng *p = &w.prng;

        prng_init(p, seed);
        import(buf_bytes(&file), 1, early);
        lease_table_mark_migrated(kv_leases(early->kv));
        for (int i = 0; i < 10; i++) {
            int64_t lease = ANY(p, leases);
            CLEANUP(buf_fini) struct buf revocation = revoke_body(lease);
            CLEANUP(buf_fini) struct buf body = grant_body(lease);

            harness_apply(early, PROTO_KIND_LEASE_REVOKE, buf_bytes(&revocation));
            if (!kv_orphans_of(early->kv, lease, NULL))
                harness_apply(early, proto_lease_grant_kind(lease), buf_bytes(&body));
        }
        buf_fini(&file);
        file = backup_export(early);
        import(buf_bytes(&file), 1, late);
        lease_table_mark_migrated(kv_leases(late->kv));
        for (size_t i = 0; i < ARRAY_LEN(views); i++) {
            harness_apply(&w.replicas[i], PROTO_KIND_LEASE_KEEPER, buf_bytes(&keeper));
            describe_leases(&w.replicas[i], &views[i]);
            harness_fini(&w.replicas[i]);
        }
        cr_assert(bytes_eq(buf_bytes(&views[0]), buf_bytes(&views[1])), "seed %" PRIu64, seed);
        buf_fini(&views[0]);
        buf_fini(&views[1]);
    }
}

/* A member that migrates after the role has been added again finds the user with it. */
Test(kv_replicas, a_migration_keeps_the_missing_roles_of_a_user)
{
    size_t missing = 0;

    for (uint64_t seed = 1; seed <= 10; seed++) {
        CLEANUP(buf_fini) struct buf file = generate_file(seed);
        struct harness h;

        import(buf_bytes(&file), 1, &h);
        missing += auth_store_role(&h.kv->auth, KEY("zed")) == NULL &&
                   auth_user_has_role(auth_store_user(&h.kv->auth, KEY("ann")), KEY("zed"));
        harness_fini(&h);
    }
    cr_assert_gt(missing, 0);
}

/* Earlier releases have applied these entries, and their logs are replayed. */
Test(kv_replicas, an_ordinary_grant_still_refuses_a_reserved_id)
{
    CLEANUP(buf_fini) struct buf body = grant_body(v2_lease_id(4));
    struct harness h;

    harness_init(&h, false);
    cr_assert_eq(harness_apply(&h, PROTO_KIND_LEASE_GRANT, buf_bytes(&body)), OUT_LEASE_EXIST);
    cr_assert_eq(harness_apply(&h, PROTO_KIND_LEASE_GRANT_RESERVED, buf_bytes(&body)), OUT_OK);
    harness_fini(&h);
}
