/* See raftd_view.h. */
#include "raftd/raftd_view.h"

#include <inttypes.h>
#include <sys/statvfs.h>
#include "config.h"
#include "lib/util/text/go_text.h"
#include "raftd/consensus/consensus.h"
#include "raftd/consensus/disk.h"
#include "raftd/identity/identity.h"
#include "raftd/logs/peer_logs.h"
#include "raftd/members/healer.h"
#include "raftd/members/replacement.h"
#include "raftd/members/membership.h"
#include "raftd/members/spares.h"
#include "raftd/members/table.h"
#include "raftd/peer/peers.h"
#include "raftd/raftd.h"
#include "raftd/raftd_conf.h"
#include "raftd/requests/changes.h"
#include "raftd/wal/wal.h"

enum { SILENCE_MS_MAX = 5000 }; /* Followers ping each other every other second. */

static const char *truth(bool value)
{
    return value ? "true" : "false";
}

static void put_urls(struct buf *b, const char *key, const struct url_list *urls)
{
    buf_appendf(b, ",\"%s\":[", key);
    for (size_t i = 0; i < urls->count; i++) {
        if (i > 0)
            buf_append_u8(b, ',');
        go_text_json(b, bytes_str(urls->items[i]));
    }
    buf_append_u8(b, ']');
}

/* Only the leader hears from every member often enough to notice a silent connection at once. */
bool raftd_view_hears(const struct raftd *r, uint64_t id)
{
    struct peer_stats stats;

    if (id == r->self.member_id)
        return true;
    if (r->peers == NULL)
        return false;
    if (consensus_is_leader(r->consensus))
        return changes_member_is_there(r->changes, id);
    return peers_get_stats(r->peers, id, &stats) && stats.up && !peer_logs_refuses(r->logs, id) &&
           self_now_ms(&r->self) - stats.last_seen_ms < SILENCE_MS_MAX;
}

/* The WAL of a member that certainly has this one's history, or 0. A peer that is merely connected
 * may be left from an earlier cluster with the same IDs. */
static uint64_t shared_wal(const struct raftd *r, uint64_t id, bool follows)
{
    if (id == r->self.member_id)
        return disk_wal(r->disk) != NULL ? wal_number(disk_wal(r->disk)) : 0;
    return r->logs != NULL && (follows || id == consensus_status(r->consensus)->leader)
               ? peer_logs_known_log(r->logs, id)
               : 0;
}

static void put_member(const struct raftd *r, const struct raftd_member *m, struct buf *b)
{
    const struct raft *raft = consensus_raft(r->consensus);
    uint64_t commit_index = consensus_status(r->consensus)->commit_index;
    CLEANUP(url_list_fini) struct url_list client_urls = {0};
    struct raft_progress progress;
    struct peer_stats stats;
    bool follows =
        raft != NULL && raft_get_progress(raft, m->id, &progress) && progress.match_index != 0;
    uint64_t wal = identity_log_digest(shared_wal(r, m->id, follows));

    url_list_split(bytes_str(m->client_urls), &client_urls);
    buf_appendf(b, "{\"id\":\"%" PRIx64 "\",\"name\":", m->id);
    go_text_json(b, bytes_str(m->name));
    put_urls(b, "peer_urls", &m->peer_urls);
    put_urls(b, "client_urls", &client_urls);
    buf_appendf(b, ",\"learner\":%s,\"connected\":%s", truth(m->is_learner),
                truth(raftd_view_hears(r, m->id)));
    if (r->peers != NULL && raftd_view_hears(r, m->id) &&
        peers_get_stats(r->peers, m->id, &stats) && stats.last_round_trip_ns != 0)
        buf_appendf(b, ",\"rtt_seconds\":%.6f", (double)stats.last_round_trip_ns / 1e9);
    if (r->peers != NULL && raftd_view_hears(r, m->id) && peers_process(r->peers, m->id) != 0)
        buf_appendf(b, ",\"process\":\"%" PRIx64 "\"", peers_process(r->peers, m->id));
    /* A new leader does not know the position of a member that it has not heard from. */
    if (m->id == r->self.member_id && consensus_is_leader(r->consensus))
        buf_appendf(b, ",\"lag\":0");
    else if (follows)
        buf_appendf(b, ",\"lag\":%" PRIu64, commit_index - MIN(commit_index, progress.match_index));
    if (wal != 0)
        buf_appendf(b, ",\"wal\":\"%" PRIx64 "\"", wal);
    buf_append_u8(b, '}');
}

static void put_members(const struct raftd *r, struct buf *b)
{
    const struct raftd_members *members = membership_members(r->membership);
    size_t count = 0;

    buf_appendf(b, ",\"members\":[");
    for (size_t i = 0; i < members->count; i++) {
        if (members->list[i].removed)
            continue;
        if (count++ > 0)
            buf_append_u8(b, ',');
        put_member(r, &members->list[i], b);
    }
    buf_append_u8(b, ']');
}

static void put_removed(const struct raftd *r, struct buf *b)
{
    const struct raftd_members *members = membership_members(r->membership);
    size_t count = 0;

    buf_appendf(b, ",\"removed\":{");
    for (size_t i = 0; i < members->count; i++) {
        uint64_t id = members->list[i].id;

        if (!members->list[i].removed || members->list[i].is_learner)
            continue;
        buf_appendf(b, "%s\"%" PRIx64 "\":\"%s\"", count++ > 0 ? "," : "", id,
                    replacement_has_successor(members, id)                ? "replaced"
                    : identity_is_former_peer(disk_identity(r->disk), id) ? "forced"
                                                                          : "requested");
    }
    buf_append_u8(b, '}');
}

static void put_standbys(const struct raftd *r, struct buf *b)
{
    const struct spare *usable[SPARES_MAX];
    size_t count = healer_list_spares(r->healer, usable);
    CLEANUP(url_list_fini) struct url_list urls = {0};

    for (size_t i = 0; i < count; i++)
        url_list_add(&urls, bytes_str(usable[i]->peer_urls));
    put_urls(b, "standbys", &urls);
}

/* An entry beyond the commit index may yet be replaced. */
static void put_predecessors(const struct predecessors *p, uint64_t commit_index, struct buf *b)
{
    buf_appendf(b, ",\"after_index\":%" PRIu64 ",\"predecessors\":[", p->after);
    for (size_t i = 0; i < p->count; i++)
        buf_appendf(b,
                    "%s{\"process\":\"%" PRIx64 "\",\"after_index\":%" PRIu64
                    ",\"commit_index\":%" PRIu64 "}",
                    i > 0 ? "," : "", p->list[i].process, p->list[i].after,
                    MIN(p->list[i].index, commit_index));
    buf_append_u8(b, ']');
}

void raftd_view(struct raftd *r, struct buf *b)
{
    const struct raft_status *status = consensus_status(r->consensus);
    struct statvfs fs;

    buf_appendf(b,
                "{\"id\":\"%" PRIx64 "\",\"cluster_id\":\"%" PRIx64
                "\",\"version\":\"" PACKAGE_VERSION "\",\"term\":%" PRIu64,
                r->self.member_id, r->self.cluster_id, status->term);
    buf_appendf(b, ",\"incarnation\":\"%" PRIx64 "\"",
                identity_incarnation(disk_identity(r->disk)));
    buf_appendf(b, ",\"process\":\"%" PRIx64 "\"", r->self.process);
    if (status->leader != 0)
        buf_appendf(b, ",\"leader\":\"%" PRIx64 "\"", status->leader);
    if (statvfs(r->self.conf->data_dir, &fs) == 0)
        buf_appendf(b, ",\"disk_free_bytes\":%" PRIu64, (uint64_t)fs.f_bavail * fs.f_frsize);
    buf_appendf(b, ",\"commit_index\":%" PRIu64, status->commit_index);
    put_predecessors(&r->ancestry.predecessors, status->commit_index, b);
    put_members(r, b);
    put_removed(r, b);
    put_standbys(r, b);
    buf_appendf(b, "}\n");
}
