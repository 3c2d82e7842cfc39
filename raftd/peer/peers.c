/*
 * Life of the transport, who the peers are, and what looks after them every half second. The
 * connections are in the files that peers_internal.h names.
 */
#include "raftd/peer/peers.h"

#include <assert.h>
#include <errno.h>
#include <inttypes.h>
#include <stdlib.h>
#include <string.h>
#include "lib/log/log.h"
#include "lib/metrics/metrics.h"
#include "lib/proto/cluster_version.h"
#include "lib/util/macros.h"
#include "lib/util/xmalloc.h"
#include "raftd/peer/peers_internal.h"

enum {
    CHECK_MS = 500,
    PING_MS = 2000,
    SILENCE_MS = 5000, /* a member that cannot be reached for so long is told to the log */
    ROUND_TRIP_FIRST_NS = 100000, /* etcd's buckets: 0.0001 s, 16 of them */
    ROUND_TRIP_BUCKETS = 16,
    CONNECT_MS_MIN = 1000,
    CONNECT_ROUND_TRIPS = 5,
    TIMEOUT_MS_MIN = 5000,    /* etcd allows a write to a peer as much */
    TIMEOUT_ROUND_TRIPS = 20, /* TCP sends a segment three times more in that time */
    TIMEOUT_MS_MAX = 120000,
};

struct peer *peers_find(const struct peers *p, uint64_t id)
{
    for (size_t i = 0; i < p->count; i++) {
        if (p->list[i]->id == id)
            return p->list[i];
    }
    return NULL;
}

bool peers_is_asking(const struct peers *p)
{
    struct peer_introduction unused;

    return p->ops->introduce != NULL && !p->ops->introduce(p->user, 0, &unused);
}

int peers_need_tls(struct peers *p, char **ret_error)
{
    if (p->tls.client != NULL)
        return 0;
    if (p->tls_conf == NULL) {
        *ret_error = xstrdup("no TLS");
        return -EPROTONOSUPPORT;
    }
    return peer_tls_open(p->tls_conf, p->run_dir, &p->tls, ret_error);
}

/* ---- pings ---- */

static void ping(struct peers *p, uint64_t id, enum peer_type type, uint64_t clock_ns)
{
    struct buf *b = peers_begin(p, id, PEER_LANE_MAIN, type);

    if (b == NULL)
        return;
    wire_put_u64(b, clock_ns);
    peers_end(p);
}

static bool has_missed_pong(const struct peer *peer, uint64_t now_ns)
{
    return loop_ms_from_ns(now_ns - peer->measured_ns) > PING_MS * 3 / 2;
}

uint64_t peers_steady_ms(const struct peer *peer)
{
    uint64_t now_ns = loop_clock_ns();

    return has_missed_pong(peer, now_ns) ? 0 : loop_ms_from_ns(now_ns - peer->steady_ns);
}

void peers_on_ping(struct peers *p, uint64_t from, const struct peer_frame *f)
{
    struct peer *peer = peers_find(p, from);
    struct wire_reader r = wire_reader(f->body);
    uint64_t clock_ns = wire_get_u64(&r), now = loop_clock_ns();

    if (peer == NULL || r.bad)
        return;
    if (f->type == PEER_PING) {
        ping(p, peer->id, PEER_PONG, clock_ns);
    } else if (clock_ns <= now && clock_ns >= peer->measured_ns) {
        if (has_missed_pong(peer, now))
            peer->steady_ns = now;
        /* Round trips do not overlap, so a hang counts once, however many pings it has delayed. */
        peer->measured_ns = now;
        peer->stats.last_round_trip_ns = now - clock_ns;
        metrics_histogram_add(&peer->stats.round_trips, now - clock_ns);
    }
}

/* ---- who the peers are ---- */

static void peer_free(struct peer *peer)
{
    for (int k = 0; k < PEER_LANE_COUNT; k++)
        peers_lane_fini(&peer->lanes[k]);
    url_list_fini(&peer->urls);
    free(peer->unlisted_url);
    free(peer);
}

/* Looks among the new URLs for the one at which the member has responded. */
static void find_connected_url(struct peer *peer, const struct url_list *urls)
{
    if (peer->unlisted_url == NULL)
        peer->unlisted_url = xstrdup(peer->urls.items[peer->url_at]);
    peer->url_at = 0;
    peer->answered_url_at = SIZE_MAX; /* A refusal elsewhere does not show that it has exited. */
    for (size_t i = 0; i < urls->count && peer->unlisted_url != NULL; i++) {
        if (strcmp(urls->items[i], peer->unlisted_url) == 0) {
            peer->url_at = peer->answered_url_at = i;
            free(TAKE(peer->unlisted_url));
        }
    }
}

/* A new URL may be another name for the same address, so that no restart follows. The quorum does
 * not need the bulk lane, which therefore finds that out. */
static void try_new_urls(struct peers *p, struct peer *peer)
{
    struct lane *bulk = &peer->lanes[PEER_LANE_BULK];
    bool was_up = bulk->state == LANE_UP;

    peer->update_logged = false;
    peers_lane_fini(bulk);
    peers_lane_init(bulk, p, peer, PEER_LANE_BULK);
    if (was_up)
        p->ops->on_bulk_down(p->user, peer->id);
}

/* Keeps the connections, and returns false if there are none to keep. A member listens at its new
 * URLs only after a restart, and until then the quorum may need it. While securing, only the scheme
 * changes, and a new connection could lose a proposal. */
static bool replace_urls(struct peers *p, struct peer *peer, const struct url_list *urls)
{
    if (!peers_are_securing(p) || urls->count != peer->urls.count) {
        if (!peer->stats.up || (peer->answered_as != peer->id && peer->answered_as != 0))
            return false;
        find_connected_url(peer, urls);
    }
    url_list_fini(&peer->urls);
    for (size_t i = 0; i < urls->count; i++)
        url_list_add(&peer->urls, bytes_str(urls->items[i]));
    if (peer->unlisted_url != NULL)
        try_new_urls(p, peer);
    return true;
}

int peers_set(struct peers *p, uint64_t id, const struct url_list *urls)
{
    struct peer *peer = peers_find(p, id);

    assert(id != 0);
    if (urls->count == 0)
        return -EINVAL;
    if (peer != NULL) {
        if (url_list_eq(&peer->urls, urls))
            return 0;
        if (replace_urls(p, peer, urls))
            return 0;
        peers_remove(p, id);
    }
    if (p->count == PEERS_MAX)
        return -ENOSPC;
    peer = xcalloc(1, sizeof(*peer));
    peer->id = id;
    peer->down_since_ms = loop_now_ms(p->loop);
    peer->stats.round_trips.first_ns = ROUND_TRIP_FIRST_NS;
    peer->stats.round_trips.buckets = ROUND_TRIP_BUCKETS;
    for (size_t i = 0; i < urls->count; i++)
        url_list_add(&peer->urls, bytes_str(urls->items[i]));
    p->list[p->count++] = peer;
    for (int k = 0; k < PEER_LANE_COUNT; k++)
        peers_lane_init(&peer->lanes[k], p, peer, (enum peer_lane)k);
    return 0;
}

void peers_remove(struct peers *p, uint64_t id)
{
    for (size_t i = 0; i < p->count; i++) {
        if (p->list[i]->id == id) {
            bool was_up = p->list[i]->stats.up;

            peer_free(p->list[i]);
            p->list[i] = p->list[--p->count];
            if (was_up)
                p->ops->on_down(p->user, id);
            return;
        }
    }
}

bool peers_has(const struct peers *p, uint64_t id)
{
    return peers_find(p, id) != NULL;
}

bool peers_is_up(const struct peers *p, uint64_t id)
{
    const struct peer *peer = peers_find(p, id);

    return peer != NULL && peer->stats.up;
}

bool peers_is_at_former_url(const struct peers *p, uint64_t id)
{
    return peers_is_up(p, id) && peers_find(p, id)->unlisted_url != NULL;
}

uint64_t peers_cluster_of(const struct peers *p, uint64_t id)
{
    return peers_is_up(p, id) ? peers_find(p, id)->answered_in : 0;
}

uint64_t peers_responder(const struct peers *p, uint64_t id)
{
    return peers_is_up(p, id) ? peers_find(p, id)->answered_as : 0;
}

uint64_t peers_applicant_at(const struct peers *p, uint64_t id)
{
    return peers_cluster_of(p, id) == 0 ? peers_responder(p, id) : 0;
}

bool peers_responds_at(const struct peers *p, uint64_t id, const struct url_list *urls)
{
    const struct peer *peer = peers_find(p, id);

    if (peers_responder(p, id) != id || peers_cluster_of(p, id) != p->self.cluster_id ||
        peer->answered_url_at >= peer->urls.count)
        return false;
    for (size_t i = 0; i < urls->count; i++)
        if (strcmp(urls->items[i], peer->urls.items[peer->answered_url_at]) == 0)
            return true;
    return false;
}

unsigned int peers_version(const struct peers *p, uint64_t id)
{
    return peers_is_up(p, id) ? peers_find(p, id)->version : 0;
}

void peers_set_process(struct peers *p, uint64_t process)
{
    p->process = process;
}

uint64_t peers_process(const struct peers *p, uint64_t id)
{
    return peers_is_up(p, id) ? peers_find(p, id)->process : 0;
}

bool peers_get_stats(const struct peers *p, uint64_t id, struct peer_stats *ret)
{
    const struct peer *peer = peers_find(p, id);

    if (peer != NULL)
        *ret = peer->stats;
    return peer != NULL;
}

enum peer_failure peers_get_failure(const struct peers *p, uint64_t id, const char **ret_why)
{
    const struct peer *peer = peers_find(p, id);

    if (ret_why != NULL)
        *ret_why = peer != NULL ? peer->why : "";
    return peer != NULL ? peer->failure : PEER_UNREACHABLE;
}

void peers_get_totals(const struct peers *p, struct peers_totals *ret)
{
    *ret = p->totals;
}

static bool is_applicant(const struct peers *p)
{
    return p->self.cluster_id == 0 && p->self.from != 0;
}

void peers_set_identity(struct peers *p, uint64_t cluster_id, uint64_t member_id)
{
    if (p->self.cluster_id == cluster_id && p->self.from == member_id)
        return;
    if (is_applicant(p))
        peers_callers_end(p); /* They know this process only by the header of its response. */
    p->self.cluster_id = cluster_id;
    p->self.from = member_id;
    for (size_t i = 0; i < p->count; i++) {
        for (int k = 0; k < PEER_LANE_COUNT; k++)
            peers_lane_redial(&p->list[i]->lanes[k]);
    }
}

/* ---- life ---- */

static void on_flush(void *user)
{
    struct peers *p = user;

    p->revoked_keys_checked = false;
    for (size_t i = 0; i < p->count; i++) {
        for (int k = 0; k < PEER_LANE_COUNT; k++)
            peers_lane_flush(&p->list[i]->lanes[k]);
    }
}

static void on_check(void *user)
{
    struct peers *p = user;
    uint64_t now = loop_now_ms(p->loop);
    /* A member ends the connection after a ping without a cluster ID. */
    bool ping_due = now - p->last_ping_ms >= PING_MS && !is_applicant(p);

    if (ping_due)
        p->last_ping_ms = now;
    for (size_t i = 0; i < p->count; i++) {
        struct peer *peer = p->list[i];

        for (int k = 0; k < PEER_LANE_COUNT; k++)
            peers_lane_rest(&peer->lanes[k]);
        peers_offers_check(peer);
        if (peer->stats.up && ping_due)
            ping(p, peer->id, PEER_PING, loop_clock_ns());
        if (!peer->stats.up && !peer->silence_logged && now - peer->down_since_ms >= SILENCE_MS) {
            peer->silence_logged = true;
            if (peer->why[0] == '\0') /* The first attempt has not ended. */
                log_warn("cannot reach member %016" PRIx64 " at %s: no response", peer->id,
                         peer->urls.items[peer->url_at]);
            else
                log_warn("cannot reach member %016" PRIx64 " at %s", peer->id, peer->why);
        }
    }
    peers_callers_check(p);
    peers_check_revocations(p);
    peers_revoked_check(p);
}

int peers_start(const struct peers_args *args, struct peers **ret, char **ret_error)
{
    struct peers *p = xcalloc(1, sizeof(*p));
    int r;

    p->loop = args->loop;
    p->ops = args->ops;
    p->user = args->user;
    p->tls_conf = args->tls;
    p->run_dir = args->run_dir;
    p->member_dir = args->member_dir;
    p->required_version = CLUSTER_VERSION_MIN;
    p->self = (struct peer_header){
        .cluster_id = args->cluster_id, .from = args->member_id, .generation = args->generation};
    p->timeout_ms = MIN(MAX(TIMEOUT_ROUND_TRIPS * args->round_trip_ms, (uint64_t)TIMEOUT_MS_MIN),
                        (uint64_t)TIMEOUT_MS_MAX);
    p->connect_ms = MIN(MAX(CONNECT_ROUND_TRIPS * args->round_trip_ms, (uint64_t)CONNECT_MS_MIN),
                        p->timeout_ms);
    p->self_urls = xstrdup(args->self_urls);
    list_init(&p->strangers);
    list_init(&p->callers);
    p->flush = loop_hook_new(p->loop, "peers_flush", LOOP_PHASE_FLUSH, on_flush, p);
    p->check = loop_timer_new(p->loop, "peers_check", on_check, p);
    loop_timer_start_chore(p->check, CHECK_MS);
    r = peers_ports_open(p, args, ret_error);
    if (r != 0) {
        peers_stop(p);
        return r;
    }
    peers_revoked_start(p);
    *ret = p;
    return 0;
}

void peers_stop(struct peers *p)
{
    if (p == NULL)
        return;
    peers_revoked_stop(p);
    loop_timer_free(p->check);
    loop_hook_free(p->flush);
    peers_ports_close(p);
    peers_callers_free(p);
    for (size_t i = 0; i < p->count; i++)
        peer_free(p->list[i]);
    peer_tls_close(&p->tls);
    buf_fini(&p->scratch);
    buf_fini(&p->revoked_keys);
    buf_fini(&p->withheld_keys);
    free(p->self_urls);
    free(p);
}
