/* Keeps the record in step with the member's life, and compares incarnations. */
#include "raftd/identity/identity.h"

#include <assert.h>
#include <errno.h>
#include <inttypes.h>
#include <stdlib.h>
#include <string.h>
#include <sys/random.h>
#include "lib/daemon/daemon.h"
#include "lib/datadir/names.h"
#include "lib/log/log.h"
#include "lib/util/clock.h"
#include "lib/util/macros.h"
#include "lib/util/hash/sha256.h"
#include "lib/util/xmalloc.h"
#include "raftd/identity/pairing.h"
#include "lib/datadir/identity_record.h"
#include "raftd/advice.h"
#include "raftd/peer/peers.h"
#include "raftd/self.h"
#include "raftd/wal/wal.h"

/* The incarnation of a forced start is a tag, its time in units of 16 s, and random bits. The time is
 * always above that of the incarnation before, so the clock orders only starts from different disks. */
enum { FORCE_TAG = 0xf5c, FORCE_TIME_BITS = 28, FORCE_RANDOM_BITS = 24, FORCE_UNIT_S = 16 };

struct met {
    uint64_t member_id, incarnation;
    bool is_presumed, has_log;
};

struct identity {
    const struct raftd_self *self;
    const char *member_dir;
    struct identity_record record;
    bool is_settled; /* The record describes a member that has, or had, a WAL. */
    bool is_forcing;
    uint64_t forced_incarnation;
    uint64_t sponsor;
    uint64_t removed[IDENTITY_FORMER_MAX]; /* as a joining member's sponsor has it */
    size_t removed_count;
    struct met met[PEERS_MAX]; /* the newest word of each peer, the oldest row reused first */
    size_t met_next;
};

static int try_save(struct identity *id)
{
    assert(id->is_settled); /* A host without a WAL leaves no record. */
    return identity_record_write(id->member_dir, &id->record, !id->self->conf->unsafe_no_fsync);
}

static void save(struct identity *id)
{
    int e = try_save(id);

    if (e != 0)
        daemon_fatal(id->self->daemon, "cannot write %s/" DATA_IDENTITY ": %s", id->member_dir,
                     strerror(-e));
}

/* For a change that the next start derives again, so that a full disk does not prevent this one. */
static void save_or_warn(struct identity *id)
{
    int e = try_save(id);

    if (e != 0)
        log_warn("cannot write %s/" DATA_IDENTITY ": %s", id->member_dir, strerror(-e));
}

struct identity *identity_open(const struct raftd_self *self, const char *member_dir,
                               const char *wal_dir)
{
    struct identity *id = xcalloc(1, sizeof(*id));
    CLEANUP(freep) char *why = NULL;
    int e = identity_record_read(member_dir, &id->record);

    id->self = self;
    id->member_dir = member_dir;
    if (e == -EBADMSG) {
        log_warn("%s/" DATA_IDENTITY " is corrupt; the WAL and the other members restore it",
                 member_dir);
        id->record.force = FORCE_SPENT; /* Acting twice would lose writes. */
    } else if (e != 0 && e != -ENOENT) {
        daemon_fatal(self->daemon, "cannot read %s/" DATA_IDENTITY ": %s", member_dir,
                     strerror(-e));
    }
    why = pairing_check(member_dir, wal_dir, e == 0 ? &id->record : NULL);
    if (why != NULL)
        daemon_fatal(self->daemon, "%s", why);
    return id;
}

void identity_free(struct identity *id)
{
    free(id);
}

/* ---- the WAL ---- */

/* Returns 0 for an incarnation of another origin. */
static uint64_t force_time(uint64_t incarnation)
{
    uint64_t stamp = incarnation >> FORCE_RANDOM_BITS;

    return stamp >> FORCE_TIME_BITS == FORCE_TAG ? stamp % (UINT64_C(1) << FORCE_TIME_BITS) : 0;
}

bool incarnation_began_with_rescue(uint64_t incarnation)
{
    return force_time(incarnation) != 0;
}

static uint64_t draw_incarnation(const struct identity *id)
{
    uint64_t now = (uint64_t)MAX(clock_unix_ns(), 0) / 1000000000 / FORCE_UNIT_S;
    uint64_t time = MAX(now, force_time(id->record.incarnation) + 1);
    uint64_t number = 0;

    while (number == 0)
        if (getrandom(&number, sizeof(number), 0) < 0 && errno != EINTR)
            daemon_fatal(id->self->daemon, "getrandom: %s", strerror(errno));
    return (((uint64_t)FORCE_TAG << FORCE_TIME_BITS) + time) << FORCE_RANDOM_BITS |
           number >> (64 - FORCE_RANDOM_BITS);
}

/* Returns whether the record has changed. */
static bool decide_force(struct identity *id)
{
    bool is_set = id->self->conf->force_new_cluster;

    if (id->record.force == FORCE_PENDING) {
        id->is_forcing = true;
        id->forced_incarnation = id->record.incarnation;
    } else if (id->record.force == FORCE_ARMED && is_set) {
        id->is_forcing = true;
        id->forced_incarnation = draw_incarnation(id);
    } else if (is_set) {
        log_warn(
            "force-new-cluster is ignored, because it has acted already, or was set at this "
            "member's first start: remove the setting. It acts again after one start without it");
    } else if (id->record.force == FORCE_SPENT) {
        id->record.force = FORCE_ARMED;
        return true;
    }
    return false;
}

void identity_resume(struct identity *id, uint64_t cluster_id, uint64_t member_id,
                     const struct wal *wal)
{
    bool changed = decide_force(id);

    assert(!id->is_settled);
    id->is_settled = true;
    id->record.cluster_id = cluster_id;
    id->record.member_id = member_id;
    if (wal != NULL && id->record.log == 0)
        identity_bind_log(id, wal);
    else if (changed)
        save_or_warn(id);
    if (id->record.incarnation != 0)
        log_info("this member is in incarnation %" PRIx64 " of its cluster (origin: %s)",
                 id->record.incarnation, identity_origin_name(id->record.origin));
}

static const struct met *find_met(const struct identity *id, uint64_t member_id)
{
    for (size_t i = 0; i < ARRAY_LEN(id->met); i++)
        if (member_id != 0 && id->met[i].member_id == member_id)
            return &id->met[i];
    return NULL;
}

void identity_note_removed(struct identity *id, uint64_t sponsor, uint64_t member_id)
{
    if (identity_incarnation_of(id, sponsor) != 0)
        id->removed[id->removed_count++ % ARRAY_LEN(id->removed)] = member_id;
}

void identity_begin(struct identity *id, uint64_t sponsor)
{
    const struct met *row = find_met(id, sponsor);

    assert(!id->is_settled); /* A member that has had a WAL never begins again. */
    assert(id->self->member_id != 0);
    id->record = (struct identity_record){
        .cluster_id = id->self->cluster_id,
        .member_id = id->self->member_id,
        .incarnation = identity_incarnation_of(id, sponsor),
        .origin = sponsor == 0                       ? ORIGIN_BOOTSTRAP
                  : row != NULL && !row->is_presumed ? ORIGIN_JOIN
                                                     : ORIGIN_UNKNOWN,
        /* The setting may have come with a file that was copied from a rescued host. */
        .force = id->self->conf->force_new_cluster ? FORCE_SPENT : FORCE_ARMED,
        .former_count = MIN(id->removed_count, ARRAY_LEN(id->removed)),
    };
    id->sponsor = sponsor;
    memcpy(id->record.former, id->removed, sizeof(id->removed));
    id->is_settled = true;
    save(id);
}

void identity_release_log(struct identity *id)
{
    id->record.log = 0;
    save(id);
}

void identity_bind_log(struct identity *id, const struct wal *wal)
{
    assert(id->record.log == 0); /* A keyspace belongs to one WAL until that is released. */
    id->record.log = wal_number(wal);
    save_or_warn(id);
}

bool identity_names_log(const struct identity *id)
{
    return id->record.log != 0;
}

bool identity_is_restored(const struct identity *id)
{
    return id->record.origin == ORIGIN_RESTORE;
}

bool identity_is_rescued_member(const struct identity *id)
{
    return id->record.origin == ORIGIN_FORCE;
}

bool identity_is_migrated(const struct identity *id)
{
    return id->record.origin == ORIGIN_MIGRATION;
}

bool identity_is_in_later_incarnation(const struct identity *id)
{
    return id->record.incarnation != 0;
}

uint64_t identity_sponsor(const struct identity *id)
{
    return id->sponsor;
}

/* ---- force-new-cluster ---- */

bool identity_is_forcing(const struct identity *id)
{
    return id->is_forcing;
}

static void add_former_peer(struct identity_record *r, uint64_t member_id)
{
    if (r->former_count == ARRAY_LEN(r->former))
        memmove(r->former, r->former + 1, --r->former_count * sizeof(*r->former));
    r->former[r->former_count++] = member_id;
}

void identity_begin_force(struct identity *id, const uint64_t *former_peers, size_t count)
{
    assert(id->is_forcing);
    assert(id->record.force != FORCE_SPENT); /* Acting twice would lose writes. */
    for (size_t i = 0; i < count; i++)
        if (!identity_is_former_peer(id, former_peers[i]))
            add_former_peer(&id->record, former_peers[i]);
    id->record.incarnation = id->forced_incarnation;
    id->record.origin = ORIGIN_FORCE;
    id->record.force = FORCE_PENDING;
    save(id);
}

void identity_end_force(struct identity *id)
{
    assert(id->is_forcing);
    assert(id->record.force == FORCE_PENDING);
    assert(id->record.incarnation == id->forced_incarnation);
    id->record.force = id->self->conf->force_new_cluster ? FORCE_SPENT : FORCE_ARMED;
    save(id);
    id->is_forcing = false;
    log_warn("force-new-cluster: this is the only member of the new incarnation %" PRIx64
             " of the cluster",
             id->record.incarnation);
}

bool identity_is_former_peer(const struct identity *id, uint64_t member_id)
{
    for (size_t i = 0; i < id->record.former_count; i++)
        if (id->record.former[i] == member_id)
            return true;
    return false;
}

/* ---- peers ---- */

uint64_t identity_incarnation(const struct identity *id)
{
    return id->is_forcing ? id->forced_incarnation : id->record.incarnation;
}

uint64_t identity_log_digest(uint64_t log)
{
    return log != 0 ? sha256_u64(bytes_of(&log, sizeof(log))) : 0;
}

bool identity_has_incarnation(const struct identity *id)
{
    return id->is_settled;
}

/* A forced start removes all other IDs, so each member in the table was added after it. */
bool identity_introduce(const struct identity *id, const struct identity_peer *caller,
                        struct peer_introduction *ret)
{
    bool is_ours = caller->is_member && !id->is_forcing && !identity_is_former_peer(id, caller->id);

    *ret = (struct peer_introduction){
        .incarnation = identity_incarnation(id),
        .own_log = identity_log_digest(id->record.log),
        .caller_log = is_ours ? identity_log_digest(caller->log) : 0,
        .is_presumed = id->record.origin == ORIGIN_UNKNOWN && !id->is_forcing,
        .vouches = is_ours && id->record.origin == ORIGIN_FORCE,
    };
    return id->is_settled;
}

/* Returns whether the incarnation is news. */
static bool note_met(struct identity *id, uint64_t member_id,
                     const struct peer_introduction *theirs)
{
    struct met *row = (struct met *)find_met(id, member_id);
    bool is_news = row == NULL || row->incarnation != theirs->incarnation;

    if (row == NULL)
        row = &id->met[id->met_next++ % ARRAY_LEN(id->met)];
    *row = (struct met){member_id, theirs->incarnation, theirs->is_presumed, theirs->own_log != 0};
    return is_news;
}

/* For a member that took part in that incarnation under a release without the record. */
static bool adopt(struct identity *id, uint64_t member_id, const struct peer_introduction *theirs)
{
    bool knows_log =
        theirs->caller_log != 0 && theirs->caller_log == identity_log_digest(id->record.log);

    if (id->record.origin != ORIGIN_UNKNOWN || id->is_forcing || theirs->is_presumed ||
        (!knows_log && !theirs->vouches))
        return false;
    assert(id->is_settled);
    assert(id->record.force != FORCE_PENDING);
    id->record.incarnation = theirs->incarnation;
    id->record.origin = ORIGIN_JOIN;
    save_or_warn(id);
    log_info("member %016" PRIx64 " knows this member as one of incarnation %" PRIx64, member_id,
             theirs->incarnation);
    return true;
}

/* A member that has lost its disk may have bootstrapped again, and a sole founder then serves an
 * empty keyspace. It is dialled so that raftd/logs tells it, and refuses everything else itself. */
static bool has_bootstrapped_again(const struct identity_peer *peer,
                                   const struct peer_introduction *theirs)
{
    return theirs->incarnation == 0 && !theirs->is_presumed && peer->log != 0 &&
           theirs->own_log != 0 && theirs->own_log != identity_log_digest(peer->log);
}

bool identity_accepts(struct identity *id, const struct identity_peer *peer,
                      const struct peer_introduction *theirs)
{
    bool is_news = note_met(id, peer->id, theirs);

    if (!id->is_settled || theirs->incarnation == identity_incarnation(id) ||
        adopt(id, peer->id, theirs))
        return true;
    if (is_news) {
        CLEANUP(freep) char *join = raftd_advice_join(id->self, NULL);

        log_error(
            "member %016" PRIx64 " is in another incarnation of this cluster (%" PRIx64
            "; this member is in %" PRIx64 "): one of them went through a restore or "
            "force-new-cluster without the other. They ignore each other. Keep the side "
            "that has the right data, and replace the members of the other side. If this member is "
            "one of those, stop it, and remove it where it is still listed. %s",
            peer->id, theirs->incarnation, identity_incarnation(id), join);
    }
    return peer->is_member && !id->is_forcing && has_bootstrapped_again(peer, theirs);
}

uint64_t identity_incarnation_of(const struct identity *id, uint64_t member_id)
{
    const struct met *row = find_met(id, member_id);

    return row != NULL ? row->incarnation : 0;
}

bool identity_peer_has_log(const struct identity *id, uint64_t member_id)
{
    const struct met *row = find_met(id, member_id);

    return row != NULL && row->has_log;
}

bool identity_has_met_later_incarnation(const struct identity *id)
{
    for (size_t i = 0; i < ARRAY_LEN(id->met); i++)
        if (id->met[i].incarnation != 0)
            return true;
    return false;
}
