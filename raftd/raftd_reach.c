/*
 * Tells the log which members this one reaches: each connection as it comes and goes, and, while
 * there is no leader, who is missing. Without that a member that waits for others is silent. The
 * second is told again after twice the time, so that a night without a quorum fills no disk.
 */
#include <inttypes.h>
#include "lib/log/log.h"
#include "lib/util/buf.h"
#include "lib/util/crc32c.h"
#include "lib/util/xmalloc.h"
#include "raftd/raftd.h"

enum { LEADERLESS_TIMEOUTS = 5 }; /* elections that fail now and then are no news */

/* "000000000000000a (name, http://host:2380)" */
static void put_member(struct buf *b, const struct raftd_member *m)
{
    CLEANUP(freep) char *urls = url_list_join(&m->peer_urls);

    buf_appendf(b, "%016" PRIx64 " (%s%s%s)", m->id, m->name, *m->name != '\0' ? ", " : "", urls);
}

static void tell_connection(const struct raftd *r, uint64_t id, enum log_level level,
                            const char *what)
{
    const struct raftd_member *m = raftd_members_find(&r->members, id);
    CLEANUP(buf_fini) struct buf text = BUF_INIT;

    if (m == NULL || m->removed || r->stopping)
        return; /* one that asks who the members are, or is on its way out */
    put_member(&text, m);
    log_write(level, "%s member %.*s", what, (int)text.len, (const char *)text.data);
}

void raftd_reach_up(const struct raftd *r, uint64_t id)
{
    tell_connection(r, id, LOG_LEVEL_INFO, "connected to");
}

void raftd_reach_down(const struct raftd *r, uint64_t id)
{
    tell_connection(r, id, LOG_LEVEL_WARN, "lost the connection to");
}

static void tell_leaderless(const struct raftd *r, uint64_t since_ms)
{
    CLEANUP(buf_fini) struct buf away = BUF_INIT;

    for (size_t i = 0; i < r->members.count; i++) {
        const struct raftd_member *m = &r->members.list[i];

        if (m->removed || m->id == r->member_id || peers_is_up(r->peers, m->id))
            continue;
        buf_appendf(&away, away.len == 0 ? "; cannot reach member " : ", ");
        put_member(&away, m);
    }
    log_warn("no leader for %" PRIu64 " s%.*s", since_ms / 1000, (int)away.len,
             away.len != 0 ? (const char *)away.data : "");
}

/* A member that has never run has published no name, but initial-cluster may have one for it. */
static void put_name(struct buf *b, const struct raftd_member *m, const char *initial_cluster)
{
    CLEANUP(boot_cluster_fini) struct boot_cluster first = {0};
    CLEANUP(freep) char *why = NULL;
    const char *name = m->name;

    if (*name == '\0' && boot_cluster_parse(initial_cluster, &first, &why) == 0)
        for (size_t i = 0; i < first.count; i++)
            if (url_list_eq(&first.list[i].urls, &m->peer_urls))
                name = first.list[i].name;
    if (*name != '\0')
        buf_appendf(b, "%s", name);
    else
        put_member(b, m);
}

/* systemd/restart-in-turn reads this place, which all members derive alike from their ids. */
static void put_place(struct buf *b, const struct raftd *r)
{
    size_t place = 0, count = 0;

    for (size_t i = 0; i < r->members.count; i++) {
        const struct raftd_member *m = &r->members.list[i];

        count += !m->removed;
        place += !m->removed && m->id <= r->member_id;
    }
    buf_appendf(b, ", member %zu of %zu", place, count);
}

/* The line in `systemctl status`, such as "no leader: waiting for n2, n3". */
static void tell_status(struct raftd *r)
{
    bool has_leader = raft_leader(r->raft) != 0;
    CLEANUP(url_list_fini) struct url_list away = {0}; /* names, which the list sorts */
    CLEANUP(buf_fini) struct buf text = BUF_INIT;
    uint32_t crc;

    for (size_t i = 0; i < r->members.count; i++) {
        const struct raftd_member *m = &r->members.list[i];

        if (m->removed || m->id == r->member_id || peers_is_up(r->peers, m->id))
            continue;
        put_name(&text, m, r->conf->initial_cluster);
        url_list_add(&away, buf_bytes(&text));
        buf_clear(&text);
    }
    buf_appendf(&text, "%s",
                !has_leader          ? "no leader"
                : raftd_is_leader(r) ? "leader"
                                     : "follower");
    for (size_t i = 0; i < away.count; i++)
        buf_appendf(&text, "%s%s",
                    i > 0        ? ", "
                    : has_leader ? ", cannot reach "
                                 : ": waiting for ",
                    away.items[i]);
    if (has_leader && away.count == 0)
        put_place(&text, r);
    crc = crc32c(0, text.data, text.len);
    if (crc != r->status_crc)
        daemon_status(r->d, "%.*s", (int)text.len, (const char *)text.data);
    r->status_crc = crc;
}

void raftd_reach_tick(struct raftd *r)
{
    uint64_t now = raftd_now_ms(r);

    tell_status(r);
    if (raft_leader(r->raft) != 0) {
        r->leaderless_since_ms = 0;
    } else if (r->leaderless_since_ms == 0) {
        r->leaderless_since_ms = now;
        r->leaderless_tell_ms = now + LEADERLESS_TIMEOUTS * r->conf->election_ms;
    } else if (now >= r->leaderless_tell_ms) {
        tell_leaderless(r, now - r->leaderless_since_ms);
        r->leaderless_tell_ms = now + (now - r->leaderless_since_ms);
    }
}
