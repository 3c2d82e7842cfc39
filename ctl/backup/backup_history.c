/*
 * A version of a key states two facts: that it was written in its revision, and that its key was created in
 * a revision. The second fact outlasts the compaction of that revision. A deletion states one fact. A file
 * has all facts that a later file of its history states about its revisions, because a compaction only
 * removes some.
 *
 * After a compaction, a file of another history may state nothing about those revisions, so the absence of a
 * contradiction proves nothing. The evidence is the marks of the cluster, or else a write that both files
 * have. A creation is no evidence, because a wiped cluster often gets the same keys in the same order.
 */
#include "ctl/backup/backup_history.h"

#include <fcntl.h>
#include <stdlib.h>
#include <xxhash.h>
#include "ctl/backup/file_sweep.h"
#include "ctl/backup/snapshot_keys.h"
#include "lib/bbolt/snapshot_file.h"
#include "lib/util/macros.h"
#include "lib/util/xmalloc.h"
#include "stored/kv/snapshot/etcd_buckets.h"

#define NO_REVISION INT64_MAX /* of v2 data, which has no history and so contradicts nothing */

struct backup_fact {
    int64_t revision;
    uint64_t hash; /* also of the revision; odd for a creation */
};

static bool find_bucket(const struct snapshot_file *f, enum etcd_bucket name,
                        struct bbolt_bucket *ret)
{
    struct bbolt_bucket root = bbolt_root(&f->db);

    return bbolt_bucket_find(&root, bytes_str(etcd_bucket_names[name]), ret) == 0;
}

/* Empty if there is no such key. */
static struct bytes value_of(const struct snapshot_file *f, enum etcd_bucket name, struct bytes key)
{
    struct bbolt_bucket bucket;
    struct bytes value;

    return find_bucket(f, name, &bucket) && bbolt_get(&bucket, key, &value) == 0 ? value
                                                                                 : BYTES_EMPTY;
}

bool backup_is_of_other_cluster(const struct snapshot_file *older,
                                const struct snapshot_file *newer)
{
    struct bbolt_bucket members;
    struct bbolt_cursor cursor;
    struct bbolt_item member;
    bool has_members = false;

    if (!find_bucket(older, ETCD_MEMBERS, &members))
        return false;
    for (bbolt_cursor_init(&cursor, &members); bbolt_cursor_next(&cursor, &member) == 1;) {
        if (value_of(newer, ETCD_MEMBERS, member.key).len > 0 ||
            value_of(newer, ETCD_MEMBERS_REMOVED, member.key).len > 0)
            return false;
        has_members = true;
    }
    return has_members;
}

struct walk {
    struct backup_history history;
    struct file_sweep *sweep; /* may be NULL */
};

static void add_fact(struct backup_history *h, int64_t revision, struct bytes content,
                     bool is_creation)
{
    if (h->fact_count == h->fact_capacity) {
        h->fact_capacity += h->fact_capacity / 2 + 64;
        h->facts = xreallocarray(h->facts, h->fact_capacity, sizeof(*h->facts));
    }
    h->facts[h->fact_count++] = (struct backup_fact){
        revision,
        XXH3_64bits_withSeed(content.data, content.len, (uint64_t)revision) << 1 | is_creation};
}

static void take_record(void *user, const struct snapshot_record *r)
{
    struct walk *w = user;

    if (w->sweep != NULL)
        file_sweep_reach(w->sweep, r->encoded);
    add_fact(&w->history, r->revision, r->is_deletion ? r->kv.key : r->encoded, false);
    if (!r->is_deletion)
        add_fact(&w->history, r->kv.create_revision, r->kv.key, true);
    w->history.has_keys = w->history.has_keys || !r->is_deletion;
}

/* stored/v2/v2_backup.h describes the bucket. */
static void take_v2_parts(struct backup_history *h, const struct snapshot_file *file)
{
    struct bbolt_bucket v2;
    struct bbolt_cursor cursor;
    struct bbolt_item item;

    if (!find_bucket(file, ETCD_CONCLAVE_V2, &v2))
        return;
    for (bbolt_cursor_init(&cursor, &v2); bbolt_cursor_next(&cursor, &item) == 1;)
        if (bytes_has_prefix(item.key, BYTES_LIT("part"))) {
            add_fact(h, NO_REVISION, item.value, false);
            h->has_keys = true;
        }
}

static int by_hash(const void *pa, const void *pb)
{
    const struct backup_fact *a = pa, *b = pb;

    return (a->hash > b->hash) - (a->hash < b->hash);
}

static struct backup_history collect(const struct snapshot_file *file,
                                     struct incarnation incarnation, struct file_sweep *sweep)
{
    struct snapshot_span span = {0};
    struct walk w = {.history.incarnation = incarnation, .sweep = sweep};
    struct backup_history *h = &w.history;
    struct bytes index;

    h->is_known = snapshot_walk(file, take_record, &w, &span);
    take_v2_parts(h, file);
    h->revision = span.newest;
    h->compact_revision = span.oldest;
    index = value_of(file, ETCD_META, BYTES_LIT("consistent_index"));
    h->raft_index = index.len == sizeof(uint64_t) ? wire_load_be64(index.data) : 0;
    if (h->fact_count > 0)
        qsort(h->facts, h->fact_count, sizeof(*h->facts), by_hash);
    return *h;
}

struct backup_history backup_history_of(const struct snapshot_file *file,
                                        struct incarnation incarnation)
{
    return collect(file, incarnation, NULL);
}

struct backup_history backup_history_read(const char *path, struct incarnation incarnation)
{
    CLEANUP(snapshot_file_close) struct snapshot_file file = {0};
    CLEANUP(closep) int fd = open(path, O_RDONLY | O_CLOEXEC);
    CLEANUP(freep) char *why = NULL;
    struct backup_history history = {0};
    uint8_t digest[SHA256_BYTES];
    struct file_sweep sweep;

    if (snapshot_file_open(path, &file, &why) != 0)
        return history;
    file_sweep_init(&sweep, file.image, fd, basename(path));
    history = collect(&file, incarnation, &sweep);
    file_sweep_end(&sweep, digest);
    return history;
}

/* A restored cluster has the early writes of the backups that came after its snapshot. So if a restore may
 * lie between two files, only the last write of the older one is evidence, and v2 data is none. */
static bool is_evidence(const struct backup_fact *shared, const struct backup_history *newer,
                        const struct backup_history *older)
{
    bool may_be_restored = newer->incarnation.number != older->incarnation.number ||
                           (older->incarnation.is_known && !newer->incarnation.is_known);

    return shared->hash % 2 == 0 && (!may_be_restored || shared->revision == older->revision);
}

bool backup_history_continues(const struct backup_history *newer,
                              const struct backup_history *older)
{
    bool has_evidence =
        !older->has_keys || marks_overlap(&newer->incarnation.marks, &older->incarnation.marks);
    size_t at = 0;

    if (!newer->is_known || !older->is_known ||
        incarnations_differ(newer->incarnation, older->incarnation) ||
        newer->revision < older->revision || newer->compact_revision < older->compact_revision ||
        newer->raft_index < older->raft_index)
        return false;
    for (size_t i = 0; i < newer->fact_count; i++) {
        const struct backup_fact *fact = &newer->facts[i];

        while (at < older->fact_count && older->facts[at].hash < fact->hash)
            at++;
        if (at < older->fact_count && older->facts[at].hash == fact->hash)
            has_evidence = has_evidence || is_evidence(fact, newer, older);
        else if (fact->revision <= older->revision)
            return false;
    }
    return has_evidence;
}

void backup_history_fini(struct backup_history *h)
{
    free(h->facts);
    *h = (struct backup_history){0};
}
