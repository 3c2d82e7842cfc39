#include "restore/follow.h"

#include <assert.h>
#include <errno.h>
#include <fcntl.h>
#include <inttypes.h>
#include <jansson.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/file.h>
#include <unistd.h>

#include "lib/etcd/adopt_note.h"
#include "lib/loop/loop.h"
#include "lib/proto/gatewayd_stored.h"
#include "lib/proto/raftd_stored.h"
#include "lib/util/macros.h"
#include "lib/datadir/member_files.h"
#include "lib/util/containers/omap.h"
#include "lib/util/fs/tree.h"
#include "lib/util/xmalloc.h"
#include "restore/etcd_entry.h"
#include "restore/etcd_live_db.h"
#include "restore/log_tail.h"
#include "restore/replica.h"
#include "restore/takeover_internal.h"
#include "stored/kv/kv.h"
#include "stored/kv/apply/kv_auth.h"
#include "stored/lease_table/lease_table.h"

#define MS UINT64_C(1000000)
#define SLICE_NS (50 * MS)
#define COMPARE_EVERY_NS (500 * MS)
#define NOTE_LIFE_NS (3000 * MS)

enum {
    FAILURES_MAX = 4, /* in a row; most causes, such as a file that etcd has just purged, pass */
    RETRY_US = 500000,
    GARBAGE_BYTES = 128 << 20,
};

/* What is compared with etcd's database. An entry that had another effect there shows in these. */
struct facts {
    int64_t revision;
    uint64_t lease_count, auth_revision;
};

/* The last key that a revocation has deleted. */
struct deletion {
    int64_t main, sub;
};

struct follower {
    const struct takeover_args *etcd;
    const char *dir;
    char *etcd_snap, *etcd_db, *copy, *discarded, *member, *db;
    struct loop *loop;
    char *error;
    unsigned int failures;
    struct takeover t;       /* index, term and tree are those of the replica */
    struct replica *replica; /* NULL: there is none yet */
    struct log_tail tail;    /* up to t.index */
    struct buf facts;        /* as of each entry from facts_index to t.index */
    uint64_t facts_index;
    struct buf deletions;            /* that etcd's database has yet to show, oldest first */
    uint64_t etcd_index, etcd_bytes; /* of etcd's database */
    uint64_t viewed_ns;
    bool is_compared;
    uint64_t noted_index; /* Notes up to this entry are old, or were taken. */
    uint64_t noted_ns;    /* when they were last taken; 0: never */
    struct omap ready_ns; /* by member ID: a uint64_t, a time before its READY; 0: none */
    bool is_switch_noted;
};

static void respond(json_t *response)
{
    if (response == NULL || json_dumpf(response, stdout, JSON_COMPACT) != 0 || puts("") < 0 ||
        fflush(stdout) != 0)
        _exit(1);
    json_decref(response);
}

/* Takes `text`. JSON has no place for the bytes of a corrupt file. */
static void say(const char *kind, char *text)
{
    json_t *line = json_pack("{s:s}", kind, text);

    for (char *c = text; line == NULL && *c != '\0'; c++)
        if ((unsigned char)*c >= 0x80)
            *c = '?';
    respond(line != NULL ? line : json_pack("{s:s}", kind, text));
    free(text);
}

static int fail(struct follower *f, int e, const char *path)
{
    f->error = xasprintf(
        "%s: %s", path, e == -EAGAIN ? "etcd changes it faster than it can be read" : strerror(-e));
    return e;
}

/* ---- comparing ---- */

static void note_facts(struct follower *f)
{
    struct kv *kv = replica_kv(f->replica);
    struct kv_state state;
    struct facts facts;

    kv_get_state(kv, &state);
    facts = (struct facts){.revision = state.revision,
                           .lease_count =
                               lease_table_count(kv_leases(kv)) - kv_v2(kv)->root->children.timed,
                           .auth_revision = kv_auth_store(kv)->revision};
    buf_append(&f->facts, &facts, sizeof(facts));
}

static void note_revocation(void *user, const struct proto_lease_end *end)
{
    struct follower *f = user;
    struct deletion last = {end->revision, (int64_t)end->key_count - 1};

    if (end->key_count > 0)
        buf_append(&f->deletions, &last, sizeof(last));
}

/* Opening the replica has attached every key to the lease that it names. The running etcd has not if
 * the key is older than the grant, and its revocation then deletes fewer keys. */
static int compare_deletions(struct follower *f, struct etcd_view *v)
{
    const struct deletion *d = (const void *)f->deletions.data;
    size_t count = f->deletions.len / sizeof(*d), done = 0;

    for (; done < count && d[done].main <= v->revision; done++) {
        int r = etcd_view_lacks_deletion(v, d[done].main, d[done].sub);

        if (r == -EAGAIN)
            break;
        if (r < 0)
            return fail(f, r, f->etcd_db);
        if (r > 0) {
            f->error = xasprintf("at revision %" PRId64 ", etcd has revoked a lease and kept a key "
                                 "that is older than its grant",
                                 d[done].main);
            return -EBADMSG;
        }
    }
    if (done > 0) {
        f->deletions.len -= done * sizeof(*d);
        memmove(f->deletions.data, d + done, f->deletions.len);
    }
    return 0;
}

/* etcd 3.4 keeps only its keys in step with its index. */
static int compare(struct follower *f, struct etcd_view *v)
{
    size_t skipped = v->index - f->facts_index, offset = skipped * sizeof(struct facts);
    struct facts own;

    f->is_compared = true;
    if (v->index < f->facts_index)
        return 0; /* The copy is ahead of etcd's database, like the log that is carried. */
    assert(offset < f->facts.len);
    memcpy(&own, f->facts.data + offset, sizeof(own));
    if (own.revision != v->revision ||
        (f->t.rules.is_3_5_or_later &&
         (own.lease_count != v->lease_count || own.auth_revision != v->auth_revision))) {
        f->error = xasprintf("at entry %" PRIu64 ", etcd has revision %" PRId64 ", %" PRIu64
                             " leases and auth revision %" PRIu64 ", but the copy has %" PRId64
                             ", %" PRIu64 " and %" PRIu64,
                             v->index, v->revision, v->lease_count, v->auth_revision, own.revision,
                             own.lease_count, own.auth_revision);
        return -EBADMSG;
    }
    f->facts.len -= offset;
    memmove(f->facts.data, f->facts.data + offset, f->facts.len);
    f->facts_index += skipped;
    return compare_deletions(f, v);
}

/* ---- the first state ---- */

static uint64_t last_index(const struct follower *f)
{
    const struct etcd_log *log = &f->t.log;

    return log->count > 0 ? log->entries[log->count - 1].index : log->snapshot_index;
}

/* A leader's snapshot replaces the log, and a new leader its end. */
static int check_log_continues(struct follower *f)
{
    const struct takeover *t = &f->t;
    const struct etcd_entry *e = etcd_log_find(&t->log, t->index);

    if (e != NULL ? e->term == t->term
                  : t->index == t->snapshot.index && t->term == t->snapshot.term &&
                        (last_index(f) <= t->index || etcd_log_find(&t->log, t->index + 1) != NULL))
        return 0;
    f->error = xasprintf("etcd's log no longer continues entry %" PRIu64, t->index);
    return -EBADMSG;
}

static int open_log(struct follower *f, uint64_t below)
{
    struct takeover *t = &f->t;
    int e;

    takeover_fini(t);
    takeover_init(t, f->etcd, &f->error);
    e = etcd_snapshot_open(f->etcd_snap, below, &t->snapshot, &f->error);
    return e == 0 ? etcd_log_open_live(t->place.wal, t->snapshot.index, &t->log, &f->error) : e;
}

static void begin_following(struct follower *f)
{
    takeover_note_revision(&f->t, replica_kv(f->replica));
    kv_set_lease_observer(replica_kv(f->replica), note_revocation, f);
    buf_clear(&f->deletions);
    log_tail_clear(&f->tail);
    buf_clear(&f->facts);
    f->facts_index = f->t.index;
    note_facts(f);
    f->etcd_index = f->viewed_ns = 0;
    f->is_compared = false;
}

static void remove_leftovers(const struct follower *f)
{
    tree_remove(f->discarded);
    tree_remove(f->copy);
}

static void discard(struct follower *f)
{
    replica_free(TAKE(f->replica));
    remove_leftovers(f);
    (void)rename(f->member, f->discarded); /* A crash must not leave a part of a keyspace. */
    remove_leftovers(f);
}

/* Holds the segments that etcd would otherwise purge during a long conversion. An error recurs. */
static void hold_log(void *user)
{
    struct takeover *t = user;
    CLEANUP(freep) char *ignored = NULL;

    (void)etcd_log_follow(&t->log, false, &ignored);
}

/* The log is opened first, so that it reaches back to the copy whatever etcd purges. */
static int copy_etcd(struct follower *f)
{
    int e = open_log(f, UINT64_MAX);

    if (e != 0)
        return e;
    if (f->noted_index == 0)
        f->noted_index = last_index(f);
    e = etcd_live_db_copy(f->etcd_db, f->copy);
    if (e == -EAGAIN)
        return fail(f, e, f->etcd_db);
    if (e != 0) {
        f->error = xasprintf("cannot copy %s to %s: %s", f->etcd_db, f->copy, strerror(-e));
        return e;
    }
    e = takeover_open_db(&f->t, f->copy);
    if (e == 0)
        e = etcd_log_follow(&f->t.log, false, &f->error);
    return e == 0 ? takeover_find_state(&f->t) : e;
}

static int convert(struct follower *f)
{
    struct takeover *t = &f->t;
    struct member_build_args args;
    struct kv_stats stats;
    int e;

    discard(f);
    e = copy_etcd(f);
    if (e != 0)
        return e;
    args = takeover_build_args(t, &t->members);
    args.loop = f->loop;
    args.dir = f->dir;
    args.on_step = hold_log;
    e = member_build_keyspace(&args, &t->built, &f->error);
    snapshot_file_close(&t->file);
    tree_remove(f->copy);
    if (e == 0)
        e = replica_open(f->loop, f->db, &f->replica, &f->error);
    if (e == 0)
        e = takeover_advance_tree(t);
    if (e != 0)
        return e;
    kv_get_stats(replica_kv(f->replica), &stats);
    if (stats.key_count != t->built.imported.key_count ||
        kv_applied_index(replica_kv(f->replica)) != t->index) {
        f->error = xstrdup("the converted keyspace is not what was written");
        return -EBADMSG;
    }
    if (t->built.imported.inconsistent_count > 0)
        say("warning", xstrdup(TAKEOVER_INCOMPLETE));
    begin_following(f);
    return 0;
}

static int resume(struct follower *f)
{
    CLEANUP(etcd_view_fini) struct etcd_view view = {0};
    struct takeover *t = &f->t;
    struct kv_state state;
    struct db_id id;
    int e = db_id_read(f->member, &id);

    remove_leftovers(f);
    if (e != 0)
        return fail(f, e, f->member);
    e = replica_open(f->loop, f->db, &f->replica, &f->error);
    if (e != 0)
        return e;
    kv_get_state(replica_kv(f->replica), &state);
    e = open_log(f, state.applied_index + 1);
    if (e != 0)
        return e;
    if (id.cluster_id != t->log.cluster_id || id.member_id != t->log.member_id ||
        (state.applied_index > t->snapshot.index &&
         etcd_log_find(&t->log, t->snapshot.index + 1) == NULL)) {
        f->error = xstrdup("etcd's log does not reach back to the earlier copy");
        return -ENOENT;
    }
    e = etcd_view_take(&view, f->etcd_db);
    if (e != 0)
        return fail(f, e, f->etcd_db);
    takeover_read_release(t, &view.db);
    t->index = f->noted_index = state.applied_index;
    t->term = state.applied_term;
    e = check_log_continues(f);
    if (e == 0)
        e = etcd_tree_load(&t->tree, t->snapshot.store, &f->error);
    if (e == 0)
        e = takeover_advance_tree(t);
    if (e == 0)
        begin_following(f);
    return e;
}

/* ---- following ---- */

/* Notes count as soon as they arrive: the leader may be gone before it says that they are committed. */
static void take_notes(struct follower *f)
{
    const struct etcd_log *log = &f->t.log;

    if (log->count > 0)
        f->noted_index = MAX(f->noted_index, log->entries[0].index - 1);
    for (const struct etcd_entry *e; (e = etcd_log_find(log, f->noted_index + 1)) != NULL;
         f->noted_index++) {
        uint64_t sender, note = etcd_entry_note(e, &sender), *time;

        f->is_switch_noted = f->is_switch_noted || note == ADOPT_NOTE_SWITCH;
        if (note != ADOPT_NOTE_READY && note != ADOPT_NOTE_WITHDRAW)
            continue;
        time = omap_get(&f->ready_ns, sender);
        if (time == NULL)
            omap_add(&f->ready_ns, sender, time = xmalloc(sizeof(*time)));
        /* A note has no time, and may have waited here for the whole of a conversion. */
        *time = note == ADOPT_NOTE_READY ? f->noted_ns : 0;
    }
    f->noted_ns = loop_clock_ns();
}

/* etcd writes its commit index late, but what its database has is committed too. */
static uint64_t committed_index(const struct follower *f)
{
    uint64_t last = last_index(f);

    return MAX(MIN(f->t.log.commit, last), f->etcd_index <= last ? f->etcd_index : 0);
}

static int apply_until(struct follower *f, uint64_t deadline_ns)
{
    CLEANUP(buf_fini) struct buf payload = BUF_INIT;
    struct takeover *t = &f->t;

    takeover_read_clock(t);
    while (t->index < committed_index(f) && loop_clock_ns() < deadline_ns) {
        const struct etcd_entry *e = etcd_log_find(&t->log, t->index + 1);
        struct wal_entry own;
        int r;

        assert(e != NULL);
        buf_clear(&payload);
        r = takeover_carry_entry(t, e, &payload);
        if (r != 0)
            return r;
        own = (struct wal_entry){.index = e->index,
                                 .term = e->term,
                                 .type = e->type == ETCD_ENTRY_NORMAL ? PROTO_ENTRY_NORMAL
                                                                      : PROTO_ENTRY_CONF,
                                 .data = buf_bytes(&payload)};
        r = replica_apply(
            f->replica,
            &(struct proto_entry){
                .index = own.index, .term = own.term, .type = own.type, .data = own.data},
            &f->error);
        if (r >= 0)
            r = takeover_check_entry(t, replica_kv(f->replica), own.index, own.data, r);
        if (r != 0)
            return r;
        if (own.type == PROTO_ENTRY_CONF)
            log_tail_clear(&f->tail);
        log_tail_add(&f->tail, &own);
        t->index = e->index;
        t->term = e->term;
        note_facts(f);
    }
    return t->index < committed_index(f) ? 0 : etcd_tree_check_names(&t->tree, &f->error);
}

/* The database is read before the log, which then has the entries that led to it. */
static int catch_up(struct follower *f, bool is_final)
{
    CLEANUP(etcd_view_fini) struct etcd_view view = {0};
    bool has_view = false;
    int e;

    if (is_final || !f->is_compared || loop_clock_ns() - f->viewed_ns >= COMPARE_EVERY_NS) {
        e = etcd_view_take(&view, f->etcd_db);
        if (e != 0 && (e != -EAGAIN || is_final || !f->is_compared))
            return fail(f, e, f->etcd_db);
        has_view = e == 0;
    }
    if (has_view) {
        f->viewed_ns = loop_clock_ns();
        f->etcd_index = view.index;
        f->etcd_bytes = bbolt_size(&view.db);
    }
    e = etcd_log_follow(&f->t.log, is_final, &f->error);
    if (e == 0)
        e = check_log_continues(f);
    if (e != 0)
        return e;
    take_notes(f);
    e = apply_until(f, is_final ? UINT64_MAX : loop_clock_ns() + 2 * SLICE_NS);
    etcd_log_forget_before(&f->t.log, f->t.index);
    return e == 0 && has_view && view.index <= f->t.index ? compare(f, &view) : e;
}

static json_t *describe_members(const struct follower *f)
{
    const struct store_members *members = kv_members(replica_kv(f->replica));
    json_t *list = json_array();

    for (const struct store_member *m = members->list; m < members->list + members->count; m++) {
        const uint64_t *ready_ns = omap_get(&f->ready_ns, m->id);
        CLEANUP(freep) char *url = xasprintf("%.*s", (int)m->peer_urls.len, m->peer_urls.data);
        CLEANUP(freep) char *name = xasprintf("%.*s", (int)m->name.len, m->name.data);

        url[strcspn(url, ",")] = '\0';
        if (!m->removed)
            json_array_append_new(list, json_pack("{s:o, s:s, s:s, s:b, s:b}", "id",
                                                  json_sprintf("%" PRIx64, m->id), "name",
                                                  *name != '\0' ? name : "unnamed", "peer_url", url,
                                                  "voter", !m->is_learner, "ready",
                                                  ready_ns != NULL && *ready_ns != 0 &&
                                                      loop_clock_ns() - *ready_ns < NOTE_LIFE_NS));
    }
    return list;
}

static void report(struct follower *f, bool has_work)
{
    bool is_behind = f->t.index < committed_index(f);
    bool is_ready = !is_behind && f->is_compared && replica_starts_quickly(f->replica);

    if (is_ready)
        f->failures = 0;
    respond(json_pack("{s:b, s:b, s:b, s:b, s:o, s:o, s:o}", "ready", is_ready, "busy",
                      is_behind || has_work, "locked", etcd_log_is_locked(&f->t.log), "switch",
                      f->is_switch_noted, "cluster", json_sprintf("%" PRIx64, f->t.log.cluster_id),
                      "member", json_sprintf("%" PRIx64, f->t.log.member_id), "members",
                      describe_members(f)));
}

/* Only stored reclaims the space of compacted history. */
static bool has_outgrown_etcd(const struct follower *f)
{
    return f->is_compared &&
           replica_disk_bytes(f->replica) > f->etcd_bytes + f->etcd_bytes / 2 + GARBAGE_BYTES;
}

static int try_advance(struct follower *f)
{
    int e = 0;

    if (f->replica == NULL) {
        e = access(f->db, F_OK) == 0 ? resume(f) : convert(f);
    } else if (!f->is_switch_noted && has_outgrown_etcd(f)) {
        say("progress", xstrdup("Converting again, to drop the history that etcd has compacted."));
        e = convert(f);
    }
    if (e == 0)
        e = catch_up(f, false);
    return e == 0 ? replica_work(f->replica, loop_clock_ns() + SLICE_NS, &f->error) : e;
}

static int advance(struct follower *f)
{
    int e;

    while ((e = try_advance(f)) < 0) {
        if (access(f->etcd_db, F_OK) != 0 || !wal_dir_has_segments(f->t.place.wal))
            return e; /* The copy may be all that is left. */
        discard(f);
        if (e != -EBUSY && ++f->failures == FAILURES_MAX)
            return e;
        say("progress", e == -EBUSY ? xstrdup("Waiting for etcd to finish a compaction.")
                                    : xasprintf("Converting again: %s.", f->error));
        free(TAKE(f->error));
        usleep(RETRY_US);
    }
    report(f, e == 1);
    return 0;
}

static int finish(struct follower *f)
{
    struct takeover *t = &f->t;
    struct member_build_args args;
    int e;

    assert(f->replica != NULL);
    /* The WAL's lock tells whether etcd runs. That of its database lasts as long as its memory. */
    e = catch_up(f, true);
    if (e != 0)
        return e;
    if (t->log.commit > last_index(f)) {
        f->error = xstrdup("a committed part of etcd's log is lost");
        return -EBADMSG;
    }
    if (f->etcd_index > t->index) {
        f->error = xstrdup("etcd's database is ahead of the log that was followed");
        return -EBADMSG;
    }
    args = takeover_build_args(t, kv_members(replica_kv(f->replica)));
    args.dir = f->dir;
    args.wal_dir = f->etcd->new_wal_dir;
    args.applied_count = f->tail.end - f->tail.first;
    args.applied = args.applied_count > 0 ? f->tail.entries + f->tail.first : NULL;
    replica_stop(f->replica);
    e = takeover_rehearse(t, replica_kv(f->replica));
    replica_close(f->replica);
    if (e == 0)
        e = member_build_log(&args, &t->built, &f->error);
    if (e == 0)
        respond(json_pack("{s:b}", "finished", true));
    return e;
}

void follow(const struct takeover_args *etcd)
{
    const char *dir = etcd->follow_into;
    struct follower f = {.etcd = etcd,
                         .dir = dir,
                         .etcd_snap = xasprintf("%s/" DATA_MEMBER_SNAP, etcd->data_dir),
                         .etcd_db = xasprintf("%s/" DATA_ETCD_DB, etcd->data_dir),
                         .copy = xasprintf("%s/etcd.db", dir),
                         .discarded = xasprintf("%s/discarded", dir),
                         .member = xasprintf("%s/" DATA_MEMBER, dir),
                         .db = xasprintf("%s/" DATA_MEMBER_DB, dir),
                         .loop = loop_new(),
                         .ready_ns = OMAP_INIT};
    /* The process of a command that was killed may still be on its way out. */
    int lock_fd = open(dir, O_RDONLY | O_DIRECTORY | O_CLOEXEC), request = 0;
    int e = lock_fd >= 0 && flock(lock_fd, LOCK_EX) == 0 ? 0 : fail(&f, -errno, dir);

    takeover_init(&f.t, etcd, &f.error);
    if (e == 0 && f.loop == NULL)
        e = fail(&f, -EMFILE, "the event loop");
    while (e == 0 && (request = getchar()) == 'a')
        e = advance(&f);
    if (e == 0 && f.replica != NULL && request == 'f')
        e = finish(&f);
    else if (f.replica != NULL)
        replica_close(f.replica);
    if (e != 0)
        say("error", f.error != NULL ? f.error : xstrdup(strerror(-e)));
    else if (request == 'f')
        (void)getchar(); /* An exit would take the CPU from the member that is starting. */
    _exit(e != 0);       /* See replica_close. */
}
