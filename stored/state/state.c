/* Locks and recovers the directory, and opens and closes engine and keyspace. */
#include "stored/state/state.h"

#include <errno.h>
#include <fcntl.h>
#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/mman.h>
#include <sys/stat.h>
#include <time.h>
#include <unistd.h>

#include "lib/log/log.h"
#include "lib/loop/loop.h"
#include "lib/util/macros.h"
#include "lib/datadir/member_files.h"
#include "lib/util/xmalloc.h"
#include "stored/engine/engine_leveldb.h"
#include "stored/kv/kv.h"
#include "stored/kv/apply/kv_auth.h"
#include "stored/state/stored_dir.h"
#include "stored/state/user_ages.h"
#include "stored/stored_conf.h"
#include "stored/turn/turn.h"

enum {
    KEYS_AT_ONCE = 2000, /* two or three milliseconds */
    V2_HISTORY_QUOTA_PART = 8,
    LOCK_RETRY_MS = 20,
    LOCK_LOG_EVERY = 500, /* retries */
};

struct stored_state {
    struct stored_state_args args;
    struct stored_dir dir;
    uint64_t cluster_id, member_id;
    bool identity_is_saved; /* with its checksum */
    char *corruption;
    struct engine_leveldb *engine;
    struct kv *kv;
    struct bytes checkpoint; /* the file's content, while kv borrows from it */
    void (*durable)(void *user);
    void *durable_user;
};

/* ---- the directory and its identity ---- */

static int identity_load(struct stored_state *state)
{
    struct db_id id;
    int r = db_id_read(state->dir.path, &id);

    /* raftd compares the WAL with member/identity instead (raftd/identity/pairing.c). */
    if (r == -EBADMSG)
        log_warn("%s/" DATA_DB_ID " is corrupt, and will be written again", state->dir.path);
    if (r < 0)
        return r == -ENOENT || r == -EBADMSG ? 0 : r;
    state->cluster_id = id.cluster_id;
    state->member_id = id.member_id;
    state->identity_is_saved = id.has_checksum;
    return 0;
}

static int identity_save(struct stored_state *state)
{
    const struct db_id id = {.cluster_id = state->cluster_id, .member_id = state->member_id};
    int r = db_id_write(state->dir.path, &id, !state->args.conf->unsafe_no_fsync);

    state->identity_is_saved = r == 0;
    return r;
}

/* Waits for an earlier stored that still holds the directory, because that process may write. */
static int lock(struct stored_state *state)
{
    const struct timespec pause = {.tv_nsec = LOCK_RETRY_MS * 1000000L};
    unsigned int tries = 0;
    int r;

    while ((r = stored_dir_lock(&state->dir)) == -EWOULDBLOCK) {
        if (tries++ % LOCK_LOG_EVERY == 0)
            log_warn("waiting for the process that holds %s/" DATA_DB_LOCK, state->dir.path);
        nanosleep(&pause, NULL);
    }
    return r;
}

int stored_state_claim_dir(struct stored_state *state)
{
    bool had_db;
    int r;

    r = stored_dir_open(&state->dir, state->args.conf->data_dir);
    if (r < 0) {
        log_error("cannot open %s/" DATA_MEMBER ": %s", state->args.conf->data_dir, strerror(-r));
        return r;
    }
    r = lock(state);
    if (r < 0) {
        log_error("cannot lock %s/" DATA_DB_LOCK ": %s", state->dir.path, strerror(-r));
        return r;
    }
    had_db = access(state->dir.db, F_OK) == 0 || access(state->dir.staged, F_OK) == 0;
    r = stored_dir_recover(&state->dir);
    if (r < 0) {
        log_error("cannot prepare %s: %s", state->dir.path, strerror(-r));
        return r;
    }
    state->corruption = finding_read(state->dir.db, DATA_CORRUPT_MARK);
    if (state->corruption == NULL)
        state->corruption = finding_read(state->args.run_dir, FINDING_KEYSPACE);
    r = identity_load(state);
    if (r < 0) {
        log_error("cannot read %s/" DATA_DB_ID ": %s", state->dir.path, strerror(-r));
        return r;
    }
    if (!had_db && state->cluster_id != 0)
        log_warn("%s was missing: the keyspace has to be rebuilt", state->dir.db);
    return 0;
}

const char *stored_state_corruption(const struct stored_state *state)
{
    return state->corruption;
}

void stored_state_mark_corrupt(struct stored_state *state)
{
    int r = finding_write(state->dir.db, DATA_CORRUPT_MARK, state->corruption,
                          !state->args.conf->unsafe_no_fsync);

    if (r < 0)
        log_warn("cannot write %s/" DATA_CORRUPT_MARK ": %s; after a restart of the member the "
                 "corruption has to be found again",
                 state->dir.db, strerror(-r));
}

/* The mark leaves with the directory, so one rename ends the repair. */
int stored_state_replace_corrupt(struct stored_state *state, struct bytes why_keep)
{
    CLEANUP(freep) char *mark = finding_read(state->dir.db, DATA_KEEP_MARK), *kept = NULL;
    int r = state->identity_is_saved ? 0 : identity_save(state);

    if (r < 0)
        return r;
    finding_remove(state->args.run_dir, FINDING_KEYSPACE);
    if (mark != NULL)
        why_keep = bytes_str(mark);
    r = why_keep.len != 0 ? stored_dir_activate_keeping(&state->dir, &kept)
                          : stored_dir_replace_corrupt(&state->dir, &kept);
    if (r == 0 && why_keep.len != 0)
        log_warn("the former keyspace is kept in %s, because %.*s", kept, (int)why_keep.len,
                 (const char *)why_keep.data);
    else if (r == 0)
        log_warn("the former keyspace is kept in %s", kept);
    return r;
}

static int adopt_identity(struct stored_state *state, uint64_t cluster_id, uint64_t member_id)
{
    CLEANUP(freep) char *text = NULL;
    bool is_first = state->cluster_id == 0;
    int r;

    state->cluster_id = cluster_id;
    state->member_id = member_id;
    if (state->identity_is_saved || state->corruption != NULL)
        return 0;
    r = identity_save(state);
    if (r == 0 || !is_first)
        return 0; /* A full disk only delays the checksum for a file that has none. */
    text = xasprintf("cannot write the identity to %s: %s", state->dir.path, strerror(-r));
    stored_turn_fatal(state->args.turn, text);
    return r;
}

int stored_state_check_identity(struct stored_state *state, uint64_t cluster_id, uint64_t member_id)
{
    CLEANUP(freep) char *text = NULL;

    if (state->cluster_id == 0 ||
        (cluster_id == state->cluster_id && member_id == state->member_id))
        return adopt_identity(state, cluster_id, member_id);
    text = xasprintf("the keyspace in %s belongs to member %" PRIx64 " of cluster %" PRIx64
                     ", the log to member %" PRIx64 " of cluster %" PRIx64
                     ": data-dir and wal-dir have to be of one member",
                     state->dir.path, state->member_id, state->cluster_id, member_id, cluster_id);
    stored_turn_fatal(state->args.turn, text);
    return -EPERM;
}

/* ---- engine and keyspace ---- */

/* Reads the checkpoint file; empty when there is none. It is verified once and unpacked later, so a
 * mapping of the file would let later corruption of the disk into the index. */
static int read_checkpoint(const struct stored_state *state, struct bytes *ret)
{
    CLEANUP(freep) char *path = xasprintf("%s/" DATA_CHECKPOINT, state->dir.db);
    CLEANUP(closep) int fd = open(path, O_RDONLY | O_CLOEXEC);
    struct stat st;
    void *p;

    *ret = BYTES_EMPTY;
    if (fd < 0)
        return errno == ENOENT ? 0 : -errno;
    if (fstat(fd, &st) != 0)
        return -errno;
    if (st.st_size == 0)
        return 0;
    p = mmap(NULL, (size_t)st.st_size, PROT_READ | PROT_WRITE, MAP_PRIVATE | MAP_ANONYMOUS, -1, 0);
    if (p == MAP_FAILED)
        return -errno;
    (void)madvise(p, (size_t)st.st_size, MADV_HUGEPAGE);
    for (off_t done = 0; done < st.st_size;) {
        ssize_t n = read(fd, (char *)p + done, (size_t)(st.st_size - done));
        int r = n < 0 ? -errno : -EIO;

        if (n <= 0) {
            munmap(p, (size_t)st.st_size);
            return r;
        }
        done += n;
    }
    *ret = bytes_of(p, (size_t)st.st_size);
    return 0;
}

void stored_state_release_checkpoint(struct stored_state *state)
{
    if (state->checkpoint.len > 0)
        munmap((void *)(uintptr_t)state->checkpoint.data, state->checkpoint.len);
    state->checkpoint = BYTES_EMPTY;
}

static void on_written(void *user, uint64_t sequence)
{
    struct stored_state *state = user;

    kv_on_written(state->kv, sequence);
    stored_turn_request(state->args.turn); /* Entries may have waited for room in the engine. */
}

static void on_job_ended(void *user)
{
    struct stored_state *state = user;

    stored_turn_request(state->args.turn);
}

static void on_durable(void *user, uint64_t sequence)
{
    struct stored_state *state = user;

    kv_on_durable(state->kv, sequence);
    state->durable(state->durable_user);
    /* A checkpoint or a compaction may have waited for this sync. */
    stored_turn_request(state->args.turn);
}

static void on_engine_fatal(void *user, const char *text)
{
    struct stored_state *state = user;

    stored_turn_fatal(state->args.turn, text);
}

static void on_engine_corrupt(void *user, const char *text)
{
    struct stored_state *state = user;

    stored_turn_corrupt(state->args.turn, text);
}

/* Damage and an unknown format are fatal. Other errors are only logged, as a restart may help. */
static int refuse_state(struct stored_state *state, int r, const char *text)
{
    if (r == -EBADMSG)
        stored_turn_corrupt(state->args.turn, text);
    else if (r == -EPROTO)
        stored_turn_fatal(state->args.turn, text);
    else
        log_error("%s", text);
    return r;
}

int stored_state_open(struct stored_state *state, uint64_t token_ttl_ms)
{
    CLEANUP(freep) char *error = NULL;
    CLEANUP(freep) char *warning = NULL;
    uint64_t started = loop_clock_ns(), quota = stored_conf_quota_bytes(state->args.conf);
    struct kv_state opened;
    struct kv_stats stats;
    int r;

    r = engine_leveldb_open(
        &(struct engine_leveldb_args){.loop = state->args.loop,
                                      .path = state->dir.db,
                                      .no_fsync = state->args.conf->unsafe_no_fsync,
                                      .defers_reads = true,
                                      .written = on_written,
                                      .durable = on_durable,
                                      .job_ended = on_job_ended,
                                      .fatal = on_engine_fatal,
                                      .corrupt = on_engine_corrupt,
                                      .user = state},
        &state->engine, &error);
    if (r < 0)
        return refuse_state(state, r, error);
    r = read_checkpoint(state, &state->checkpoint);
    if (r < 0)
        log_warn("cannot read the checkpoint in %s: %s; reading all history instead", state->dir.db,
                 strerror(-r));
    r = kv_open(&(struct kv_args){.engine = engine_leveldb_kv(state->engine),
                                  .cache_bytes = state->args.conf->value_cache_bytes,
                                  .auth_token_ttl_ms = token_ttl_ms,
                                  .keys_at_once = KEYS_AT_ONCE,
                                  .keeps_checkpoint = true,
                                  .v2_history_bytes_max =
                                      quota != 0 ? quota / V2_HISTORY_QUOTA_PART : UINT64_MAX,
                                  .checkpoint = state->checkpoint},
                &state->kv, &error, &warning);
    if (warning != NULL)
        log_warn("%s: %s", state->dir.db, warning);
    if (r < 0) {
        CLEANUP(freep) char *text = xasprintf("%s: %s", state->dir.db, error);

        return refuse_state(state, r, text);
    }
    user_ages_load(kv_auth_store(state->kv), state->args.run_dir);
    kv_get_state(state->kv, &opened);
    kv_get_stats(state->kv, &stats);
    log_info("opened %s in %" PRIu64 " ms: index %" PRIu64 ", revision %" PRId64 ", %" PRIu64
             " keys",
             state->dir.db, (loop_clock_ns() - started) / 1000000, opened.applied_index,
             opened.revision, stats.key_count);
    return 0;
}

void stored_state_close(struct stored_state *state)
{
    if (state->kv != NULL && !stored_turn_has_failed(state->args.turn))
        kv_ending_finish(state->kv);
    if (state->engine != NULL) /* A cancelled transfer keeps its view until its job ends. */
        engine_leveldb_finish_jobs(state->engine);
    if (state->kv != NULL && state->args.exits_after_stop &&
        stored_turn_is_stopping(state->args.turn) && !stored_turn_has_failed(state->args.turn))
        kv_leave_index(state->kv);
    kv_free(TAKE(state->kv));
    stored_state_release_checkpoint(state);
    engine_leveldb_close(TAKE(state->engine));
}

bool stored_state_takes_upkeep(const struct stored_state *state)
{
    return stored_turn_is_lightly_loaded(state->args.turn)
               ? !engine_leveldb_is_behind(state->engine)
               : !engine_leveldb_is_full(state->engine);
}

void stored_state_on_durable(struct stored_state *state, void (*durable)(void *user), void *user)
{
    state->durable = durable;
    state->durable_user = user;
}

struct kv *stored_state_kv(const struct stored_state *state)
{
    return state->kv;
}

struct engine_leveldb *stored_state_engine(const struct stored_state *state)
{
    return state->engine;
}

struct stored_dir *stored_state_dir(struct stored_state *state)
{
    return &state->dir;
}

uint64_t stored_state_cluster_id(const struct stored_state *state)
{
    return state->cluster_id;
}

uint64_t stored_state_member_id(const struct stored_state *state)
{
    return state->member_id;
}

struct stored_state *stored_state_new(const struct stored_state_args *args)
{
    struct stored_state *state = xcalloc(1, sizeof(*state));

    state->args = *args;
    state->dir = STORED_DIR_NONE;
    return state;
}

void stored_state_free(struct stored_state *state)
{
    if (state == NULL)
        return;
    stored_dir_close(&state->dir);
    free(state->corruption);
    free(state);
}
