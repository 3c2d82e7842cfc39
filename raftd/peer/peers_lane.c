/*
 * A connection that we dial, for what we say alone; the member dials us for what it says. So no two
 * connections ever compete, and what one of them loses is known to its sender.
 *
 * Frames gather in `out` and leave with one write per turn. After the end of a connection its queue
 * is gone: raft sends again what matters.
 *
 * The entries lane is dialled when the main lane is up, at the address that answered, and queues
 * frames meanwhile. Either one ends the other, so a member is up or down as a whole: it never gets
 * heartbeats while its entries are lost unnoticed.
 *
 * An end is told from the lane's own callbacks only, as the last thing they do: whoever is told may
 * remove the peer. Elsewhere a connection that is to end is shut down, and its callback comes.
 */
#include <assert.h>
#include <errno.h>
#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/uio.h>
#include "lib/log/log.h"
#include "lib/proto/cluster_version.h"
#include "lib/tls/tls.h"
#include "lib/util/macros.h"
#include "lib/util/net/tcp.h"
#include "lib/util/xmalloc.h"
#include "raftd/peer/peers_internal.h"

enum {
    RECONNECT_MS_MIN = 10,
    RECONNECT_MS_MAX = 200,
    HANDSHAKE_RETRY_MS = 400, /* wrong certificates do not become right by asking at once */
    STABLE_MS = 1000,         /* a connection that lived so long was no flapping */
    WRITE_BYTES = 256 * 1024, /* one write; TLS holds as much once more */
    WRITES_PER_TURN = 8,
    AHEAD_BYTES = 32 * 1024,
    SMALL_SEGMENTS_MS = 60000, /* Connections that are dialed later try the full size again. */
};

static void on_io(void *user, unsigned int events);

static void lane_close(struct lane *l)
{
    peer_conn_close(&l->conn);
    loop_timer_stop(l->timer);
    buf_fini(&l->answer);
    buf_fini(&l->out);
    l->out_at = l->room = 0;
    l->window = (struct peer_window){0};
    l->overflowed = false;
    l->has_revoked_keys = l->is_adopted = false;
    l->state = LANE_CLOSED;
}

static void end_and_redial(struct lane *l, const char *why)
{
    struct peer *peer = l->peer;
    uint64_t now = loop_now_ms(l->peers->loop);
    bool was_up = l->state == LANE_UP;
    uint32_t wait_ms;

    if (l->kind == PEER_LANE_MAIN) {
        snprintf(peer->why, sizeof(peer->why), "%s: %s", peer->urls.items[peer->url_at], why);
        peer->failure = l->state >= LANE_HANDSHAKE                            ? PEER_REJECTED
                        : l->state == LANE_RESOLVING && l->address_count == 0 ? PEER_UNRESOLVED
                                                                              : PEER_UNREACHABLE;
        if (!was_up || peer->answered_as != peer->id) /* The URL may be another member's by now. */
            peer->url_at = (peer->url_at + 1) % peer->urls.count;
    } else if (peer->unlisted_url != NULL) {
        if (!peer->update_logged)
            log_warn("member %016" PRIx64
                     " is still connected at %s, but does not respond at its new URL %s: %s",
                     peer->id, peer->unlisted_url, peer->urls.items[peer->url_at], why);
        peer->update_logged = true;
        peer->url_at = (peer->url_at + 1) % peer->urls.count;
    }
    if (was_up && now - l->up_since_ms >= STABLE_MS)
        l->backoff_ms = 0;
    l->backoff_ms =
        MIN(MAX(l->backoff_ms * 2, (uint32_t)RECONNECT_MS_MIN), (uint32_t)RECONNECT_MS_MAX);
    wait_ms = l->backoff_ms;
    if (l->conn.transport.tls != NULL && !was_up) {
        l->peers->totals.tls_failures += !peer->is_foreign;
        wait_ms = HANDSHAKE_RETRY_MS;
    }
    /* The member may require TLS by now, and this one may have missed the change of its URL. */
    if (peers_are_securing(l->peers) && !was_up && l->state >= LANE_HANDSHAKE)
        l->tries_tls = !l->tries_tls;
    lane_close(l);
    if (l->kind == PEER_LANE_MAIN)
        lane_close(&peer->lanes[PEER_LANE_ENTRIES]);
    l->state = LANE_WAITING;
    loop_timer_start(l->timer, wait_ms, 0);
    if (was_up && l->kind == PEER_LANE_BULK) {
        l->peers->ops->on_bulk_down(l->peers->user, peer->id);
    } else if (was_up) {
        free(TAKE(peer->unlisted_url));
        peer->stats.up = false;
        peer->stats.up_since_ms = 0;
        peer->stats.disconnects++;
        peer->down_since_ms = now;
        l->peers->ops->on_down(l->peers->user, peer->id);
    }
}

/* The last act of whoever calls it. */
static void lane_end(struct lane *l, const char *why)
{
    struct peer *peer = l->peer;

    if (l->kind == PEER_LANE_MAIN)
        peer->stats.is_port_closed = false;
    if (l->kind != PEER_LANE_ENTRIES) {
        end_and_redial(l, why);
        return;
    }
    assert(peer->lanes[PEER_LANE_MAIN].state == LANE_UP);
    /* If this repeats, the member is never down for long enough to be logged as unreachable. */
    if (l->state != LANE_UP && !peer->entries_failure_logged) {
        peer->entries_failure_logged = true;
        log_warn("member %016" PRIx64
                 " accepted a connection, but not a second one for entries: %s",
                 peer->id, why);
    }
    end_and_redial(&peer->lanes[PEER_LANE_MAIN], why);
}

static void tell_gone(const struct lane *l)
{
    if (l->peer->process != 0 && l->peers->ops->on_gone != NULL)
        l->peers->ops->on_gone(l->peers->user, l->peer->id);
}

/* A reset or a timeout may be the network's doing, but a refusal mostly comes from the member's host.
 * A firewall gives itself away by ICMP, or by the connections that the member has not closed. */
static void connect_failed(struct lane *l, int error)
{
    bool is_closed = error == ECONNREFUSED && l->kind == PEER_LANE_MAIN &&
                     !(l->conn.io != NULL && peer_conn_was_rejected(&l->conn));

    if (is_closed && l->peer->url_at == l->peer->answered_url_at)
        tell_gone(l);
    lane_end(l, strerror(error));
    if (is_closed) /* That lane was not up, so nobody has been told. */
        l->peer->stats.is_port_closed = !l->peer->may_be_running;
}

/* ---- output ---- */

static bool is_ahead(const struct lane *l)
{
    for (size_t i = 0; i < l->peers->count && l->kind == PEER_LANE_ENTRIES; i++) {
        const struct lane *other = &l->peers->list[i]->lanes[PEER_LANE_ENTRIES];

        if (other->out.len - other->out_at > l->out.len - l->out_at + AHEAD_BYTES)
            return true;
    }
    return false;
}

static size_t ask_window(struct lane *l)
{
    struct peer_window_input in = {.now_us = loop_clock_ns() / 1000,
                                   .waiting = l->out.len - l->out_at,
                                   .probe_began_us = &l->peers->probe_began_us,
                                   .is_ahead = is_ahead(l)};

    if (l->kind == PEER_LANE_MAIN || !peer_conn_measure(&l->conn, &in))
        return SIZE_MAX;
    return peer_window_room(&l->window, &in);
}

static int write_out(struct lane *l)
{
    bool is_held = false;
    struct transport *t = &l->conn.transport;
    int r = peer_conn_flush(&l->conn);

    l->out_peak = MAX(l->out_peak, l->out.len);
    if (l->state != LANE_UP) {
        peer_conn_watch(&l->conn, LOOP_READ);
        return r;
    }
    for (int i = 0; i < WRITES_PER_TURN && r == 0 && l->out_at < l->out.len; i++) {
        struct iovec iov = {.iov_base = l->out.data + l->out_at,
                            .iov_len = MIN(l->out.len - l->out_at, (size_t)WRITE_BYTES)};
        ssize_t n;

        if (l->room == 0 && (l->room = ask_window(l)) == 0) {
            is_held = true;
            break;
        }
        iov.iov_len = MIN(iov.iov_len, l->room);
        n = t->ops->writev(t, &iov, 1);
        if (n < 0 && n != -EAGAIN)
            return (int)n;
        if (n > 0) {
            l->out_at += (size_t)n;
            l->room -= (size_t)n;
            l->peer->stats.bytes_sent += (uint64_t)n;
        }
        if (n < (ssize_t)iov.iov_len || transport_pending(t) > 0)
            break;
    }
    if (l->out_at == l->out.len) {
        buf_clear(&l->out);
        l->out_at = 0;
        l->overflowed = false;
    } else if (l->out_at > l->out.len / 2) {
        buf_consume(&l->out, l->out_at);
        l->out_at = 0;
    }
    if (is_held && !loop_timer_active(l->timer))
        loop_timer_start(l->timer, 1, 0);
    peer_conn_watch(&l->conn, l->out.len > 0 && !is_held ? LOOP_READ | LOOP_WRITE : LOOP_READ);
    return r;
}

void peers_lane_flush(struct lane *l)
{
    if (l->state == LANE_UP && l->out.len > 0 && write_out(l) < 0)
        shutdown(l->conn.transport.fd, SHUT_RDWR);
}

void peers_lane_redial(struct lane *l)
{
    if (l->state >= LANE_GREETING && l->kind != PEER_LANE_ENTRIES)
        shutdown(l->conn.transport.fd, SHUT_RDWR);
}

void peers_lane_rest(struct lane *l)
{
    if (l->state != LANE_UP)
        return;
    if (l->out.len == 0 && l->out_peak < l->out.cap / 4)
        buf_fini(&l->out);
    if (l->out_peak == 0 && l->conn.transport.ops->rest != NULL)
        l->conn.transport.ops->rest(&l->conn.transport);
    l->out_peak = l->out.len;
}

static int greet(struct lane *l)
{
    CLEANUP(buf_fini) struct buf b = BUF_INIT;
    struct peer_header h = l->peers->self;

    h.to = l->peer->id;
    h.lane = l->kind;
    if (l->kind == PEER_LANE_ENTRIES)
        h.generation = l->peers->process;
    peer_header_encode(&b, &h);
    l->peer->stats.bytes_sent += b.len;
    l->state = LANE_GREETING;
    loop_timer_start(l->timer, l->peers->timeout_ms, 0);
    return peer_conn_greet(&l->conn, buf_bytes(&b));
}

/* ---- input ---- */

/* 1: accepted; 0: incomplete. Members of other clusters are refused by their frames instead. */
static int take_introduction(struct lane *l, const struct peer_header *h, struct bytes said)
{
    const struct peers *p = l->peers;
    struct peer_introduction theirs;

    l->peer->is_foreign = false;
    if ((h->lane & PEER_HEADER_INTRODUCES) == 0)
        return 1;
    if (peer_introduction_read(said, &theirs) == 0)
        return 0;
    theirs.has_replaced_caller = (h->lane & PEER_HEADER_HAS_REPLACED) != 0;
    if (p->ops->accepts != NULL && (p->self.cluster_id == h->cluster_id || peers_is_asking(p)))
        l->peer->is_foreign = !p->ops->accepts(p->user, h->from, &theirs);
    return l->peer->is_foreign ? -EXDEV : 1;
}

static unsigned int version_of(const struct peer_header *answer)
{
    unsigned int version = answer->lane >> PEER_HEADER_VERSION_SHIFT & UINT8_MAX;

    if (version != 0)
        return version;
    return (answer->lane & PEER_HEADER_VERSION_4) == PEER_HEADER_VERSION_4 ? 4 : 3;
}

bool peers_is_outdated(const struct peers *p, const struct peer *peer)
{
    return peer->version != 0 && peer->version < p->required_version;
}

/* 1: the member's greeting is complete. It says nothing more on this connection. */
static int read_answer(struct lane *l)
{
    struct transport *t = &l->conn.transport;
    struct buf *in = &l->peers->scratch;
    ssize_t n = t->ops->read(t, buf_reserve(in, PEER_READ_BYTES), PEER_READ_BYTES);
    struct peer_header h;
    struct bytes said;
    int r;

    if (n == -EAGAIN)
        return 0;
    if (n <= 0)
        return n == 0 ? -EPIPE : (int)n;
    if (l->state == LANE_UP)
        return -EPROTO;
    buf_append(&l->answer, in->data, (size_t)n);
    said = buf_bytes(&l->answer);
    r = peer_header_read(&said, &h);
    if (r > 0)
        r = take_introduction(l, &h, said);
    if (r > 0 && l->kind == PEER_LANE_MAIN) {
        l->peer->version = version_of(&h);
        l->peer->knows_revoked = (h.lane & PEER_HEADER_IS_MANAGED) != 0;
        if (l->peer->process != h.generation)
            tell_gone(l);
        l->peer->process = h.generation;
        l->peer->answered_as = h.from;
        l->peer->answered_in = h.cluster_id;
        l->peer->answered_url_at = l->peer->url_at;
    }
    if (r > 0 && l->kind == PEER_LANE_BULK && l->peer->unlisted_url != NULL) {
        if (h.from != l->peer->id)
            return -ESTALE;
        free(TAKE(l->peer->unlisted_url));
        l->peer->answered_url_at = l->peer->url_at;
    }
    if (r > 0 && l->kind == PEER_LANE_ENTRIES && h.generation != l->peer->process)
        return -ESTALE;
    if (r > 0 && version_of(&h) < l->peers->required_version)
        return -ENOTSUP;
    return r;
}

/* The timer connects, because a failure must not be told from within the main lane's set_up. A member
 * that has offered the main lane offers this one too. */
static void open_entries(const struct lane *main_lane)
{
    struct lane *l = &main_lane->peer->lanes[PEER_LANE_ENTRIES];

    assert(l->state == LANE_CLOSED);
    l->addresses[0] = main_lane->addresses[main_lane->address_at - 1];
    l->address_count = 1;
    l->address_at = main_lane->is_adopted ? 1 : 0;
    l->state = LANE_CONNECTING;
    loop_timer_start(l->timer, main_lane->is_adopted ? l->peers->timeout_ms : 0, 0);
}

static void say_hello(struct lane *l)
{
    struct peer_hello hello = {.peer_urls = bytes_str(l->peers->self_urls)};
    size_t start = peer_frame_begin(&l->out, PEER_HELLO);

    peer_hello_encode(&l->out, &hello);
    peer_frame_end(&l->out, start);
}

static void set_up(struct lane *l)
{
    struct peer *peer = l->peer;

    if (l->kind == PEER_LANE_ENTRIES)
        peer->entries_failure_logged = false;
    else
        say_hello(l);
    loop_hook_arm(l->peers->flush);
    loop_timer_stop(l->timer);
    buf_fini(&l->answer);
    l->state = LANE_UP;
    l->up_since_ms = loop_now_ms(l->peers->loop);
    if (l->kind != PEER_LANE_MAIN)
        return;
    open_entries(l);
    if (l->is_adopted && !peer->adoption_logged)
        log_warn("member %016" PRIx64 " cannot be dialed at %s, so it takes part over connections "
                 "that it makes itself. Does a firewall block that port?",
                 peer->id, l->url.text);
    peer->adoption_logged = l->is_adopted;
    peer->silence_logged = false;
    peer->stats.up = true;
    peer->stats.up_since_ms = l->up_since_ms;
    l->peers->ops->on_up(l->peers->user, peer->id);
}

/* ---- connecting ---- */

static void connect_next(struct lane *l)
{
    int error = EHOSTUNREACH;

    while (l->address_at < l->address_count) {
        const struct sockaddr_storage *to = &l->addresses[l->address_at++];
        int fd = socket(to->ss_family, SOCK_STREAM | SOCK_CLOEXEC | SOCK_NONBLOCK, 0);

        if (fd < 0) {
            error = errno;
            continue;
        }
        peer_conn_open(&l->conn, l->peers, fd, on_io, l);
        if (l->kind == PEER_LANE_MAIN)
            peer_conn_set_urgent(&l->conn);
        if (loop_now_ms(l->peers->loop) < l->peer->small_segments_until_ms)
            peer_conn_use_small_segments(&l->conn);
        if (connect(fd, (const struct sockaddr *)to, peer_address_len(to)) == 0 ||
            errno == EINPROGRESS) {
            l->state = LANE_CONNECTING;
            peer_conn_watch(&l->conn, LOOP_WRITE);
            loop_timer_start(l->timer, l->peers->connect_ms, 0);
            return;
        }
        error = errno;
        peer_conn_close(&l->conn);
    }
    connect_failed(l, error);
}

static void on_addresses(void *user, const struct peer_lookup *answer)
{
    struct lane *l = user;

    l->lookup = NULL;
    memcpy(l->addresses, answer->addresses, sizeof(l->addresses));
    l->address_count = answer->address_count;
    if (l->address_count == 0)
        lane_end(l, "no such host");
    else
        connect_next(l);
}

static bool is_secure(const struct lane *l)
{
    return strcmp(l->url.scheme, "https") == 0 || peers_are_managed(l->peers) || l->tries_tls;
}

static void dial(struct lane *l)
{
    CLEANUP(freep) char *error = NULL;
    socklen_t len;

    url_fini(&l->url);
    l->url_at = l->peer->url_at;
    l->address_at = l->address_count = 0;
    if (url_parse(bytes_str(l->peer->urls.items[l->peer->url_at]), &l->url, &error) < 0 ||
        (is_secure(l) && peers_need_tls(l->peers, &error) < 0)) {
        lane_end(l, error);
        return;
    }
    if (is_secure(l) && tls_context_fence(l->peers->tls.client) != NULL) {
        lane_end(l, tls_context_fence(l->peers->tls.client));
        return;
    }
    l->address_count = tcp_address(&l->url, &l->addresses[0], &len) ? 1 : 0;
    if (l->address_count > 0) {
        connect_next(l);
        return;
    }
    l->state = LANE_RESOLVING; /* however long it takes: lookups must not pile up */
    l->lookup = peer_lookup_host(l->peers->loop, l->url.host, l->url.port, on_addresses, l);
}

/* The lane that has the URL. */
static const struct lane *dialer_of(const struct lane *l)
{
    return l->kind == PEER_LANE_ENTRIES ? &l->peer->lanes[PEER_LANE_MAIN] : l;
}

static void on_connected(struct lane *l)
{
    const struct lane *dialled = dialer_of(l);
    int error = peer_conn_error(&l->conn);

    if (error != 0 && l->address_at < l->address_count) {
        peer_conn_close(&l->conn);
        connect_next(l);
        return;
    }
    if (error != 0) {
        connect_failed(l, error);
        return;
    }
    peer_conn_begin(&l->conn, is_secure(dialled) ? l->peers->tls.client : NULL,
                    l->peers->tls.server_name != NULL ? l->peers->tls.server_name
                                                      : dialled->url.host);
    l->state = LANE_HANDSHAKE;
    loop_timer_start(l->timer, l->peers->timeout_ms, 0);
    on_io(l, 0);
}

static void on_timer(void *user)
{
    struct lane *l = user;

    if (l->state == LANE_WAITING)
        dial(l);
    else if (l->state == LANE_UP)
        peers_lane_flush(l);
    else if (l->state == LANE_CONNECTING && l->address_at < l->address_count) {
        peer_conn_close(&l->conn);
        connect_next(l);
    } else
        lane_end(l, "timed out");
}

/* ---- offers ---- */

/* The port has verified the member's certificate in the lane's place. */
static bool is_protected_alike(const struct lane *l, const struct peer_conn *conn)
{
    const struct peer_tls_conf *tls = l->peers->tls_conf;

    if (peers_are_securing(l->peers) || is_secure(dialer_of(l)) != (conn->transport.tls != NULL))
        return false;
    return conn->transport.tls == NULL || tls->auto_tls || *tls->ca_file != '\0';
}

/* Returns the number of the lane's address from which the offer comes, counted from 1, or 0. */
static size_t match_offer(const struct lane *l, const struct peer_header *offer,
                          const struct sockaddr_storage *from)
{
    /* A member that joins does not know its ID yet. */
    if ((offer->from != 0 && offer->from != l->peer->id) ||
        (l->state != LANE_WAITING && l->state != LANE_CONNECTING))
        return 0;
    for (size_t i = 0; i < l->address_count; i++)
        if (peer_address_same_host(&l->addresses[i], from) &&
            peer_address_port(&l->addresses[i]) == offer->generation)
            return i + 1;
    return 0;
}

void peers_lane_adopt(struct peers *p, const struct peer_header *offer,
                      const struct sockaddr_storage *from, struct peer_conn *conn)
{
    uint32_t kind = offer->lane & ~PEER_HEADER_OFFER;

    for (size_t i = 0; i < p->count && kind < PEER_LANE_COUNT; i++) {
        struct lane *l = &p->list[i]->lanes[kind];
        size_t number = match_offer(l, offer, from);

        if (number == 0 || !is_protected_alike(l, conn))
            continue;
        peer_conn_close(&l->conn);
        peer_conn_move(&l->conn, conn, p, on_io, l);
        l->is_adopted = true;
        l->address_at = number;
        if (kind == PEER_LANE_MAIN) {
            l->peer->url_at = MIN(l->url_at, l->peer->urls.count - 1);
            peer_conn_set_urgent(&l->conn);
        }
        if (greet(l) < 0)
            shutdown(l->conn.transport.fd, SHUT_RDWR);
        peer_conn_watch(&l->conn, LOOP_READ);
        return;
    }
}

/* ---- events ---- */

static const char *needs_upgrade(const struct lane *l)
{
    if (l->peer->version < CLUSTER_VERSION_MIN)
        return "it runs a release before 0.4.0. Upgrade the cluster to 0.4.0 first, or stop all "
               "members and upgrade them together (docs/upgrading.md)";
    return "its release does not support this cluster's version: upgrade that member";
}

void peers_require_version(struct peers *p, unsigned int version)
{
    p->required_version = MAX(p->required_version, version);
    for (size_t i = 0; i < p->count; i++)
        for (size_t k = 0; k < PEER_LANE_COUNT && peers_is_outdated(p, p->list[i]); k++)
            if (p->list[i]->lanes[k].state == LANE_UP)
                lane_end(&p->list[i]->lanes[k], needs_upgrade(&p->list[i]->lanes[k]));
}

static const char *what_failed(const struct lane *l, int r)
{
    const char *why = l->conn.transport.ops->error(&l->conn.transport);

    if (*why != '\0')
        return why;
    if (r == -ENOTSUP)
        return needs_upgrade(l);
    if (r == -ESTALE)
        return "another process responded";
    if (r == -EXDEV)
        return "it is in another incarnation of the cluster";
    if (r == -EPROTO)
        return "it speaks another version of the protocol";
    if (r == -EBADMSG)
        return "it does not speak the peer protocol; perhaps its peer URL begins with https://";
    return r == -EPIPE ? "it closed the connection" : strerror(-r);
}

/* If pings have returned for all the time that large segments went unacknowledged, the link probably
 * drops those without a word (RFC 2923 section 2.1). */
static void note_timeout(const struct lane *l)
{
    struct peer *peer = l->peer;
    uint64_t now = loop_now_ms(l->peers->loop);

    if (l->state != LANE_UP || l->kind == PEER_LANE_MAIN || l->is_adopted ||
        !peer_conn_has_large_segments(&l->conn) || peers_steady_ms(peer) < l->peers->timeout_ms)
        return;
    if (now >= peer->small_segments_until_ms)
        log_warn("member %016" PRIx64 " gets small packets but no large ones, so the next "
                 "connections use small TCP segments. Check the MTU of that link",
                 peer->id);
    peer->small_segments_until_ms = now + SMALL_SEGMENTS_MS;
}

static void on_io(void *user, unsigned int events)
{
    struct lane *l = user;
    int r = 0, w;

    if (l->state == LANE_CONNECTING) {
        on_connected(l);
        return;
    }
    if (l->state == LANE_HANDSHAKE) {
        r = peer_conn_handshake(&l->conn);
        if (r == 0)
            r = greet(l);
        if (r == -EAGAIN) {
            r = peer_conn_flush(&l->conn);
            peer_conn_watch(&l->conn, LOOP_READ);
        }
    }
    if (r == 0 && l->state >= LANE_GREETING) {
        if ((events & (LOOP_READ | LOOP_HANGUP)) != 0)
            r = read_answer(l);
        w = r >= 0 ? write_out(l) : 0;
        r = w < 0 ? w : r;
    }
    if (r == -ETIMEDOUT)
        note_timeout(l);
    if (r < 0)
        lane_end(l, what_failed(l, r));
    else if (r > 0)
        set_up(l);
}

/* ---- life ---- */

void peers_lane_init(struct lane *l, struct peers *p, struct peer *peer, enum peer_lane kind)
{
    *l = (struct lane){.peers = p, .peer = peer, .kind = kind};
    l->timer = loop_timer_new(p->loop, "peer", on_timer, l);
    if (kind == PEER_LANE_ENTRIES)
        return;
    l->state = LANE_WAITING;
    loop_timer_start(l->timer, 0, 0);
}

void peers_lane_fini(struct lane *l)
{
    peers_offer_cancel(l);
    peer_lookup_forget(l->lookup);
    loop_timer_free(l->timer);
    l->room = SIZE_MAX;
    if (l->state == LANE_UP)
        (void)write_out(l); /* what was said last, as far as it goes */
    peer_conn_close(&l->conn);
    url_fini(&l->url);
    buf_fini(&l->answer);
    buf_fini(&l->out);
}

/* ---- the queue ---- */

static bool takes_frames(const struct lane *l)
{
    return l->kind == PEER_LANE_ENTRIES ? l->state != LANE_CLOSED : l->state == LANE_UP;
}

struct buf *peers_begin(struct peers *p, uint64_t id, enum peer_lane kind, enum peer_type type)
{
    struct peer *peer = peers_find(p, id);
    struct lane *l;

    assert(p->current == NULL);
    if (peer == NULL)
        return NULL;
    l = &peer->lanes[kind];
    if (!takes_frames(l) || l->out.len - l->out_at >= PEERS_QUEUE_BYTES_MAX) {
        peer->stats.frames_dropped++;
        if (takes_frames(l) && !l->overflowed) {
            l->overflowed = true;
            log_warn("the queue to member %016" PRIx64 " is full, messages are dropped", id);
        }
        return NULL;
    }
    peers_revoked_before_frame(l, type);
    p->current = l;
    p->current_start = peer_frame_begin(&l->out, type);
    return &l->out;
}

size_t peers_backlog(const struct peers *p, uint64_t id, enum peer_lane kind)
{
    struct peer *peer = peers_find(p, id);
    const struct lane *l = peer != NULL ? &peer->lanes[kind] : NULL;

    return l != NULL ? l->out.len - l->out_at : 0;
}

void peers_end(struct peers *p)
{
    assert(p->current != NULL);
    peer_frame_end(&p->current->out, p->current_start);
    p->current = NULL;
    loop_hook_arm(p->flush);
}
