/*
 * Connections for a member that cannot dial this one, as behind a firewall that admits nothing.
 *
 * This member dials in its place, from the address of one of its own ports, and names that port in a
 * header. Then the two change roles: the other takes the connection for the one that it has failed
 * to make to that address (peers_lane_adopt), and here it continues as any caller. Since only the
 * process that holds the member's address and port can make such an offer, a copy of the data
 * directory elsewhere gains nothing by it.
 *
 *   CONNECTING -> TLS handshake -> the offer is sent -> peers_caller_adopt
 */
#include <errno.h>
#include <stdlib.h>
#include <unistd.h>
#include "lib/util/macros.h"
#include "lib/util/xmalloc.h"
#include "raftd/peer/peers_internal.h"

struct offer {
    struct lane *lane; /* this member's of the same kind */
    struct peer_conn conn;
    struct sockaddr_storage to;
    uint16_t own_port;
    bool is_connected, is_secure;
    uint64_t deadline_ms;
};

void peers_offer_cancel(struct lane *l)
{
    if (l->offer == NULL)
        return;
    peer_conn_close(&l->offer->conn);
    free(TAKE(l->offer));
}

static int send_offer(struct offer *o)
{
    CLEANUP(buf_fini) struct buf b = BUF_INIT;
    struct peer_header h = o->lane->peers->self;

    h.to = o->lane->peer->answered_as;
    h.lane = o->lane->kind | PEER_HEADER_OFFER;
    h.generation = o->own_port;
    peer_header_encode(&b, &h);
    return peer_conn_greet(&o->conn, buf_bytes(&b));
}

static int proceed(struct offer *o)
{
    struct peers *p = o->lane->peers;
    const char *host = o->lane->peer->lanes[PEER_LANE_MAIN].url.host;
    int r;

    if (!o->is_connected) {
        if (peer_conn_error(&o->conn) != 0 || host == NULL)
            return -ECONNREFUSED;
        o->is_connected = true;
        peer_conn_begin(&o->conn, o->is_secure ? p->tls.client : NULL,
                        p->tls.server_name != NULL ? p->tls.server_name : host);
    }
    r = peer_conn_flush(&o->conn);
    if (r == 0)
        r = peer_conn_handshake(&o->conn);
    return r == 0 ? send_offer(o) : r;
}

static void on_io(void *user, unsigned int events)
{
    struct offer *o = user;
    int r = proceed(o);

    if (r == -EAGAIN) {
        peer_conn_watch(&o->conn, LOOP_READ);
        return;
    }
    if (r == 0)
        peers_caller_adopt(o->lane->peers, &o->conn, &o->to);
    peers_offer_cancel(o->lane);
}

/* A socket at the address of `port`, or -1. The connection has to be protected as that port's are. */
static int open_beside(const struct port *port, const struct offer *o, uint16_t *ret_port)
{
    struct sockaddr_storage own = {0};
    socklen_t len = sizeof(own);
    int fd;

    if (port->secure != o->is_secure || getsockname(port->fd, (struct sockaddr *)&own, &len) != 0 ||
        (!peer_address_is_any(&own) && own.ss_family != o->to.ss_family))
        return -1;
    *ret_port = peer_address_port(&own);
    peer_address_clear_port(&own);
    fd = socket(o->to.ss_family, SOCK_STREAM | SOCK_CLOEXEC | SOCK_NONBLOCK, 0);
    if (fd >= 0 && !peer_address_is_any(&own) && bind(fd, (struct sockaddr *)&own, len) != 0) {
        close(fd);
        return -1;
    }
    return fd;
}

/* Only the other member knows which port it dials, so they take turns. */
static void begin(struct lane *l, const struct lane *main_lane)
{
    struct peers *p = l->peers;
    struct offer *o = l->offer = xmalloc(sizeof(*o));
    int fd = -1;

    *o = (struct offer){.lane = l,
                        .to = main_lane->addresses[main_lane->address_at - 1],
                        .is_secure = main_lane->conn.transport.tls != NULL,
                        .deadline_ms = loop_now_ms(p->loop) + p->timeout_ms};
    for (size_t i = 0; i < p->port_count && fd < 0; i++)
        fd = open_beside(&p->ports[l->offer_count++ % p->port_count], o, &o->own_port);
    if (fd >= 0)
        peer_conn_open(&o->conn, p, fd, on_io, o);
    if (fd < 0 || (connect(fd, (struct sockaddr *)&o->to, peer_address_len(&o->to)) != 0 &&
                   errno != EINPROGRESS))
        peers_offer_cancel(l);
    else
        peer_conn_watch(&o->conn, LOOP_WRITE);
}

static void check_lane(struct lane *l, const struct lane *main_lane)
{
    struct peers *p = l->peers;
    uint64_t now = loop_now_ms(p->loop);

    if (l->offer != NULL && now >= l->offer->deadline_ms)
        peers_offer_cancel(l);
    if (main_lane->state != LANE_UP || main_lane->is_adopted || l->peer->answered_as == 0 ||
        peers_are_securing(p) || !peers_caller_is_missing(p, l->peer->answered_as, l->kind)) {
        l->offer_due_ms = 0;
        return;
    }
    /* The other member gets the time for an attempt of its own, except where it makes none. */
    if (l->offer_due_ms == 0)
        l->offer_due_ms = now + (l->kind == PEER_LANE_ENTRIES ? 0 : p->connect_ms);
    if (l->offer == NULL && now >= l->offer_due_ms) {
        l->offer_due_ms = now + p->connect_ms;
        begin(l, main_lane);
    }
}

void peers_offers_check(struct peer *peer)
{
    for (int k = 0; k < PEER_LANE_COUNT; k++)
        check_lane(&peer->lanes[k], &peer->lanes[PEER_LANE_MAIN]);
}
