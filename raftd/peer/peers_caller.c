/*
 * A connection that somebody made to us, to say something. A caller is a stranger until it has
 * named our cluster and us, is a member we know of, and on the main lane takes part: ids alone any
 * client can find out. peers_port.c says what strangers may cost.
 *
 *   [first byte: TLS or not] -> TLS handshake -> [names: the certificate's against the address] -> greeting -> frames
 *
 * What one read brings is parsed where it lies; only the beginning of a frame is kept, and then the
 * rest of it is read behind it. So memory follows the bytes that came, not the lengths they
 * announce.
 */
#include <errno.h>
#include <inttypes.h>
#include <stdlib.h>
#include <string.h>
#include "lib/log/log.h"
#include "lib/proto/cluster_version.h"
#include "lib/tls/tls.h"
#include "lib/tls/tls_address.h"
#include "lib/util/macros.h"
#include "lib/util/xmalloc.h"
#include "raftd/peer/peers_internal.h"

enum {
    STRANGERS_MAX = 128,     /* then one has to go */
    STRANGERS_PER_HOST = 16, /* then, if one has to go, it is one of that host */
    STRANGER_FRAME_BYTES_MAX = 1 << 20,
    HTTP_HEAD_BYTES_MAX = 8192,
    HELLO_BYTES_MAX = 64 << 10, /* a larger one is not kept */
    READS_PER_TURN = 16,
    KEEP_BYTES = 1 << 20,
    TLS_HANDSHAKE_RECORD = 0x16,
};

enum caller_state { FIRST_BYTE, HANDSHAKE, NAMES, GREETING, TALKING };

struct caller {
    struct list link; /* in strangers or callers */
    struct peers *peers;
    struct peer_conn conn;
    enum caller_state state;
    bool stranger;
    bool muted;
    bool was_offered;     /* This member has dialed it (peers_offer.c). */
    bool takes_part;      /* A log claim or a Raft message has come. */
    uint64_t number;      /* in the order of accepting */
    uint64_t deadline_ms; /* until the greeting is there */
    struct sockaddr_storage from;
    struct peer_lookup *lookup;
    struct peer_header header; /* its greeting */
    struct buf hello;          /* sent once, perhaps before this member can act on it */
    struct buf in;             /* the beginning of a greeting or frame */
};

static void caller_free(struct caller *c)
{
    peer_lookup_forget(c->lookup);
    peer_conn_close(&c->conn);
    if (c->stranger)
        c->peers->stranger_count--;
    list_remove(&c->link);
    buf_fini(&c->hello);
    buf_fini(&c->in);
    free(c);
}

/* ---- refusals ---- */

/* Of a known member: once. Of others: at most one line a second. -EACCES: the connection ends. */
static int refuse(struct caller *c, const char *why, uint64_t *counter)
{
    struct peers *p = c->peers;
    struct peer *peer = c->state == TALKING ? peers_find(p, c->header.from) : NULL;
    uint64_t unlogged = 0;
    char from[INET6_ADDRSTRLEN];

    (*counter)++;
    if (peer != NULL)
        peer->stats.refusals++;
    if (peer != NULL ? peer->refusal_logged
                     : !log_pace_allows(&p->refused_pace, loop_now_ms(p->loop), &unlogged))
        return -EACCES;
    peer_address_format(&c->from, from, sizeof(from));
    if (peer != NULL) {
        peer->refusal_logged = true;
        log_warn("refused a connection from member %016" PRIx64 " of cluster %016" PRIx64 " to "
                 "member %016" PRIx64 ", from address %s: %s",
                 c->header.from, c->header.cluster_id, c->header.to, from, why);
        return -EACCES;
    }
    if (unlogged > 0)
        log_warn("rejected a member's connection from %s: %s (and %" PRIu64
                 " others since the last such line)",
                 from, why, unlogged);
    else
        log_warn("rejected a member's connection from %s: %s", from, why);
    return -EACCES;
}

static bool has_role(const struct caller *c, enum tls_peer_role least)
{
    const struct tls_stream *tls = c->conn.transport.tls;
    enum tls_peer_role role = tls != NULL ? tls_stream_peer_role(tls) : TLS_PEER_NO_ROLE;

    return role == TLS_PEER_NO_ROLE ? !peers_are_managed(c->peers) : role >= least;
}

/* ---- greeting ---- */

static int answer(struct caller *c)
{
    CLEANUP(buf_fini) struct buf b = BUF_INIT;
    struct peer_header h = c->peers->self;
    const struct peers_ops *ops = c->peers->ops;
    struct peer_introduction introduction;
    bool introduces =
        ops->introduce != NULL && ops->introduce(c->peers->user, c->header.from, &introduction);

    h.to = c->header.from;
    h.lane = c->header.lane | PEER_HEADER_VERSION_4 |
             CLUSTER_VERSION_MAX << PEER_HEADER_VERSION_SHIFT |
             (peers_are_managed(c->peers) ? PEER_HEADER_IS_MANAGED : 0) |
             (introduces ? PEER_HEADER_INTRODUCES : 0) |
             (introduces && introduction.has_replaced_caller ? PEER_HEADER_HAS_REPLACED : 0);
    h.generation = c->peers->process;
    peer_header_encode(&b, &h);
    if (introduces)
        peer_introduction_encode(&b, &introduction);
    return peer_conn_greet(&c->conn, buf_bytes(&b));
}

static bool begins_with(struct bytes in, const char *text)
{
    return in.len >= strlen(text) && memcmp(in.data, text, strlen(text)) == 0;
}

/* The last words to who speaks HTTP. What it said is read to its end: else the kernel would drop the answer
 * when the connection is closed. */
static void answer_http(struct caller *c, struct bytes text)
{
    struct transport *t = &c->conn.transport;
    uint8_t rest[PEER_READ_BYTES]; /* TLS wants room for a record */

    (void)peer_conn_greet(&c->conn, text);
    for (int i = 0; i < 16 && t->ops->read(t, rest, sizeof(rest)) > 0; i++) {
    }
}

/* Most often a client that was given the wrong port, or a member with the wrong scheme. One that
 * speaks HTTP/1.1 is told where to go. */
static const char *who_is_it(struct caller *c, struct bytes in)
{
    static char text[] = "HTTP/1.0 400 Bad Request\r\nContent-Type: text/plain\r\n\r\n"
                         "This address is for members of a cluster. Clients are served at "
                         "listen-client-urls.\n";
    static const char *const words[] = {"GET ", "HEAD ", "POST ", "PUT ", "DELETE "};

    if (begins_with(in, "\x16\x03"))
        return "it speaks TLS, and this peer URL begins with http://";
    if (begins_with(in, "PRI * HT"))
        return "it speaks gRPC, as clients do: they are served at listen-client-urls";
    if (begins_with(in, "GET /raft/") || begins_with(in, "POST /raft"))
        return "it runs etcd, whose members cannot talk to Conclave's (docs/migration.md)";
    for (size_t i = 0; i < ARRAY_LEN(words); i++) {
        if (!begins_with(in, words[i]))
            continue;
        answer_http(c, bytes_of(text, sizeof(text) - 1));
        return "it speaks HTTP, as clients do: they are served at listen-client-urls";
    }
    return "not a member's greeting";
}

/* A proxy knows peer URLs and looks for those of clients. */
static int tell_members(struct caller *c, const char *spare_refusal)
{
    CLEANUP(buf_fini) struct buf body = BUF_INIT;
    CLEANUP(buf_fini) struct buf text = BUF_INIT;

    buf_appendf(&text,
                "HTTP/1.1 200 OK\r\nContent-Type: application/json\r\nConnection: close\r\n");
    c->peers->ops->tell_members(c->peers->user, &text, &body);
    buf_appendf(&text, "X-Etcd-Cluster-Id: %" PRIx64 "\r\nContent-Length: %zu\r\n",
                c->peers->self.cluster_id, body.len);
    if (spare_refusal != NULL)
        buf_appendf(&text, "X-Conclave-Spare-Refused: %s\r\n", spare_refusal);
    buf_appendf(&text, "\r\n");
    buf_append_bytes(&text, buf_bytes(&body));
    answer_http(c, buf_bytes(&text));
    return -EACCES;
}

static struct bytes header_value(const char *head, const char *line_start)
{
    const char *value = strcasestr(head, line_start);

    if (value == NULL)
        return BYTES_EMPTY;
    value += strlen(line_start);
    value += strspn(value, " \t");
    return bytes_of(value, strcspn(value, "\r\n"));
}

/* Release 0.4.0 sends none. */
static unsigned int spare_version(const char *head)
{
    struct bytes value = header_value(head, "\nx-conclave-spare-version:");

    return value.len != 0 ? (unsigned int)strtoul((const char *)value.data, NULL, 10)
                          : CLUSTER_VERSION_MIN;
}

/* A spare names its peer URLs in a header, so the whole head of the request is awaited. */
static int take_members_request(struct caller *c, struct bytes in)
{
    CLEANUP(freep) char *head =
        xstrndup((const char *)in.data, MIN(in.len, (size_t)HTTP_HEAD_BYTES_MAX));
    struct bytes offer = header_value(head, "\nx-conclave-spare:");
    CLEANUP(freep) char *refusal = NULL;

    if (strstr(head, "\n\r\n") == NULL && strstr(head, "\n\n") == NULL)
        return in.len < HTTP_HEAD_BYTES_MAX
                   ? 0
                   : refuse(c, "HTTP headers too large", &c->peers->totals.malformed);
    /* Under a rebound DNS name, a web page could read the response. lib/http/http_access.c says
     * why these fields give a browser away. */
    if (header_value(head, "\norigin:").len != 0 ||
        header_value(head, "\naccept-language:").len != 0 || strstr(head, "Gecko") != NULL)
        return refuse(c, "it is a web browser", &c->peers->totals.malformed);
    if (offer.len != 0 && !has_role(c, TLS_PEER_STANDBY))
        refusal = xstrdup("its certificate is a proxy's, not a standby's");
    else if (offer.len != 0)
        refusal = c->peers->ops->on_spare(c->peers->user, offer,
                                          header_value(head, "\nx-conclave-spare-cluster:"),
                                          spare_version(head));
    return tell_members(c, refusal);
}

static int take_greeting(struct caller *c, struct bytes *in)
{
    struct peers_totals *totals = &c->peers->totals;
    int r = peer_header_read(in, &c->header);

    if ((r > 0 || r == -EPROTO) && !has_role(c, TLS_PEER_STANDBY))
        return refuse(c, "its certificate is a proxy's, not a member's", &totals->tls_failures);
    if (r == -EPROTO) {
        (void)answer(c); /* so that the other side can say why */
        return refuse(c, "another version of the protocol", &totals->refused_version);
    }
    if (r < 0 && c->peers->ops->tell_members != NULL && begins_with(*in, "GET /members "))
        return take_members_request(c, *in);
    if (r < 0)
        return refuse(c, who_is_it(c, *in), &totals->malformed);
    if (r == 0)
        return 0;
    if ((c->header.lane & PEER_HEADER_OFFER) != 0) {
        if (!c->was_offered && in->len == 0)
            peers_lane_adopt(c->peers, &c->header, &c->from, &c->conn);
        return -ECANCELED; /* Adopted or not, it is no caller. */
    }
    c->state = TALKING;
    c->deadline_ms = 0;
    return answer(c);
}

static bool names_our_cluster(const struct caller *c)
{
    const struct peer_header *self = &c->peers->self;

    return self->cluster_id != 0 && c->header.cluster_id == self->cluster_id;
}

static bool names_us(const struct caller *c)
{
    return c->header.to == c->peers->self.from && c->header.from != 0 &&
           c->header.from != c->header.to;
}

static bool is_expected(const struct peers *p, uint64_t to)
{
    return p->ops->expects_call_for != NULL && p->ops->expects_call_for(p->user, to);
}

static bool is_member(const struct caller *c)
{
    return names_our_cluster(c) && names_us(c) && c->header.lane < PEER_LANE_COUNT &&
           peers_find(c->peers, c->header.from) != NULL;
}

/* Process numbers have no order. The entries lane of a dead process ends by itself. */
static bool is_before(const struct caller *a, const struct caller *b)
{
    if (a->header.generation == b->header.generation)
        return a->number < b->number;
    return a->header.lane != PEER_LANE_ENTRIES && a->header.generation < b->header.generation;
}

/* A member has one connection of a kind: those before are over, and anything left in them is old.
 * Should this one be of before, then its end is on its way. */
static void stranger_no_more(struct caller *c)
{
    struct peers *p = c->peers;

    c->stranger = false;
    p->stranger_count--;
    list_remove(&c->link);
    LIST_FOREACH_SAFE(it, next, &p->callers) {
        struct caller *other = LIST_ENTRY(it, struct caller, link);

        if (other->header.from == c->header.from && other->header.lane == c->header.lane &&
            is_before(other, c))
            caller_free(other);
    }
    list_push_back(&p->callers, &c->link);
}

/* ---- frames ---- */

/* Such a member calls to say that it knows another WAL of this one, or it called before this one
 * had an incarnation. */
static bool is_foreign(const struct caller *c)
{
    const struct peer *peer = peers_find(c->peers, c->header.from);

    return peer != NULL && peer->is_foreign;
}

static bool is_outdated(const struct caller *c)
{
    const struct peer *peer = peers_find(c->peers, c->header.from);

    return peer != NULL && peers_is_outdated(c->peers, peer);
}

static bool has_answered_us(const struct caller *c)
{
    for (size_t i = 0; i < c->peers->count; i++)
        if (c->peers->list[i]->stats.up && c->peers->list[i]->answered_as == c->header.from)
            return true;
    return false;
}

static int take_frame(struct caller *c, const struct peer_frame *f)
{
    struct peers *p = c->peers;
    bool ours = names_our_cluster(c); /* the frame before may have told us who we are */

    /* These are sent once, and later frames may count although this one would not. */
    if (f->type == PEER_REVOKED && (ours || p->self.cluster_id == 0))
        return p->ops->on_revoked != NULL ? p->ops->on_revoked(p->user, c->header.from, f->body)
                                          : 0;
    if (f->type == PEER_HELLO && !ours)
        return 0; /* what follows decides */
    if (f->type != PEER_MEMBERS_QUERY && f->type != PEER_MEMBERS && f->type != PEER_HELLO) {
        if (p->self.cluster_id == 0)
            return 0; /* we are asking who we are: they are told soon, and send it again */
        if ((!ours || !names_us(c)) && peers_is_asking(p))
            return 0; /* The member list may follow on this connection. */
        if (c->header.cluster_id == 0)
            return -EACCES; /* A joining member dials again once it knows its cluster. */
        if (!ours)
            return refuse(
                c,
                "cluster id mismatch: one of the two was bootstrapped with a different "
                "--initial-cluster or --initial-cluster-token, or has the data directory of "
                "another cluster",
                &p->totals.refused_cluster);
        if (c->header.to != p->self.from && is_expected(p, c->header.to))
            return -EACCES;
        if (!names_us(c))
            return refuse(c, "not for this member", &p->totals.refused_receiver);
        if (is_foreign(c) && f->type != PEER_LOGS)
            return 0;
        if (f->type == PEER_RAFT && is_outdated(c))
            return 0; /* If it has been upgraded since, Raft repeats the message. */
    }
    /* Former peers of this address send their lists too. A joining member takes one only from a
     * member that it has dialled, and whose incarnation it therefore knows. */
    if (f->type == PEER_MEMBERS && p->self.cluster_id == 0 && !has_answered_us(c))
        return 0;
    if (c->muted && f->type != PEER_LOGS)
        return 0;
    /* The ping of a member that is not dialled may be its only sign of life. */
    if ((f->type == PEER_PING || f->type == PEER_PONG) && peers_has(p, c->header.from))
        peers_on_ping(p, c->header.from, f);
    else
        p->ops->on_frame(p->user, &c->header, f);
    return 0;
}

static void note_input(const struct caller *c, size_t len)
{
    struct peer *peer = names_our_cluster(c) ? peers_find(c->peers, c->header.from) : NULL;

    if (peer == NULL)
        return;
    peer->stats.last_seen_ms = loop_now_ms(c->peers->loop);
    peer->stats.bytes_received += len;
    peer->may_be_running = true;
}

/* A member leaves nothing unread on the connections that it has dialed, so its kernel closes them in
 * order however the process ends. */
static void note_end(const struct caller *c)
{
    struct peer *peer = names_our_cluster(c) ? peers_find(c->peers, c->header.from) : NULL;

    if (peer != NULL && !peer_conn_was_severed(&c->conn))
        peer->may_be_running = false;
}

static size_t frame_bytes_max(const struct caller *c)
{
    return c->peers->self.cluster_id == 0 || names_our_cluster(c) ? PEER_FRAME_BYTES_MAX
                                                                  : STRANGER_FRAME_BYTES_MAX;
}

/* Everything complete in `in`; the rest stays there. */
static int take_input(struct caller *c, struct bytes *in)
{
    struct peers *p = c->peers;
    struct peer_frame f;
    int r = c->state == GREETING ? take_greeting(c, in) : 0;

    if (r < 0 || c->state == GREETING)
        return r;
    while ((r = peer_frame_read(in, frame_bytes_max(c), &f)) > 0) {
        if (f.type == PEER_HELLO && c->hello.len == 0 && f.body.len <= HELLO_BYTES_MAX)
            buf_append_bytes(&c->hello, f.body);
        c->takes_part |= f.type == PEER_LOGS || f.type == PEER_RAFT;
        f.connection = c->number;
        f.hello = buf_bytes(&c->hello);
        r = take_frame(c, &f);
        if (r < 0)
            return r;
    }
    if (r < 0)
        return refuse(c, r == -EMSGSIZE ? "a frame too large" : "malformed", &p->totals.malformed);
    /* A main lane displaces the member's earlier one only after its log claim, which may get it muted.
     * A second process that still asks for the member list makes none. */
    if (c->stranger && !c->muted && is_member(c) &&
        (c->takes_part || c->header.lane != PEER_LANE_MAIN))
        stranger_no_more(c);
    return 0;
}

/* What is left of a frame goes where the rest of it will be read; the memory of a large one is
 * given back. */
static void keep_rest(struct caller *c, struct buf *from, struct bytes rest)
{
    struct buf was = c->in;

    if (from == &c->in && (was.cap <= KEEP_BYTES || rest.len > KEEP_BYTES / 2)) {
        buf_consume(from, from->len - rest.len);
        return;
    }
    if (from == &c->in)
        c->in = BUF_INIT;
    buf_append_bytes(&c->in, rest);
    if (from == &c->in)
        buf_fini(&was);
    else
        buf_clear(from);
}

/* A member that we do not know yet may have much to say, but not everybody at once. */
static bool strangers_hold_too_much(const struct peers *p)
{
    size_t held = 0;

    LIST_FOREACH(it, &p->strangers) {
        held += LIST_ENTRY(it, struct caller, link)->in.len;
    }
    return held > p->stranger_bytes_max;
}

static int receive(struct caller *c)
{
    struct transport *t = &c->conn.transport;

    for (int i = 0; i < READS_PER_TURN; i++) {
        struct buf *in = c->in.len > 0 ? &c->in : &c->peers->scratch;
        ssize_t n = t->ops->read(t, buf_reserve(in, PEER_READ_BYTES), PEER_READ_BYTES);
        struct bytes rest;
        int r;

        if (n == -EAGAIN)
            return 0;
        if (n <= 0)
            return n == 0 ? -EPIPE : (int)n;
        in->len += (size_t)n;
        note_input(c, (size_t)n);
        rest = buf_bytes(in);
        r = take_input(c, &rest);
        keep_rest(c, in, rest);
        if (r == 0 && c->stranger && c->in.len > STRANGER_FRAME_BYTES_MAX &&
            strangers_hold_too_much(c->peers))
            r = refuse(c, "too much from members not known yet", &c->peers->totals.malformed);
        if (r < 0 || n < PEER_READ_BYTES / 2)
            return r; /* that was all; more makes the socket readable again */
    }
    return 0;
}

/* ---- TLS ---- */

static int refuse_names(struct caller *c)
{
    char from[INET6_ADDRSTRLEN];
    CLEANUP(freep) char *mismatch = NULL;
    CLEANUP(freep) char *why = NULL;

    peer_address_format(&c->from, from, sizeof(from));
    mismatch = tls_stream_mismatch(c->conn.transport.tls, from);
    why = xasprintf("%s or a name of it (peer-skip-client-san-verification)", mismatch);
    return refuse(c, why, &c->peers->totals.tls_failures);
}

static void on_names(void *user, const struct peer_lookup *k)
{
    struct caller *c = user;

    c->lookup = NULL;
    c->state = GREETING;
    if (!k->matches)
        refuse_names(c);
    if (!k->matches || receive(c) < 0)
        caller_free(c);
    else
        peer_conn_watch(&c->conn, LOOP_READ);
}

static int shake_hands(struct caller *c)
{
    struct peers *p = c->peers;
    int r = peer_conn_handshake(&c->conn);
    const char *why;

    if (r == -EAGAIN)
        return peer_conn_flush(&c->conn);
    if (r < 0) {
        why = c->conn.transport.ops->error(&c->conn.transport);
        /* A member that ends such a call also hangs up the connections that it is still opening. */
        if (*why == '\0' && (r == -ECONNRESET || r == -EPIPE) && is_expected(p, 0))
            return r;
        return refuse(c, *why != '\0' ? why : strerror(-r), &p->totals.tls_failures);
    }
    if (!has_role(c, TLS_PEER_PROXY))
        return refuse(c,
                      "its certificate is not a host's: clients are served at listen-client-urls",
                      &p->totals.tls_failures);
    p->totals.tls_handshakes++;
    c->state = GREETING;
    if (p->tls.skip_san || tls_stream_peer_role(c->conn.transport.tls) != TLS_PEER_NO_ROLE)
        return 0;
    r = tls_check_address(p->loop, c->conn.transport.tls, &c->from, on_names, c, &c->lookup);
    if (r < 0)
        return refuse_names(c);
    if (r > 0)
        c->state = NAMES;
    return 0;
}

static void choose_by_first_byte(struct caller *c)
{
    uint8_t first = 0;

    if (recv(c->conn.transport.fd, &first, 1, MSG_PEEK) < 0 && (errno == EAGAIN || errno == EINTR))
        return;
    c->state = first == TLS_HANDSHAKE_RECORD ? HANDSHAKE : GREETING;
    peer_conn_begin(&c->conn, c->state == HANDSHAKE ? c->peers->tls.server : NULL, NULL);
}

/* ---- events ---- */

static int proceed(struct caller *c)
{
    int r = peer_conn_flush(&c->conn);

    if (r == 0 && c->state == FIRST_BYTE)
        choose_by_first_byte(c);
    if (r == 0 && c->state == HANDSHAKE)
        r = shake_hands(c);
    if (r == 0 && c->state >= GREETING)
        r = receive(c); /* also what came along with the end of the handshake */
    return r;
}

static void on_io(void *user, unsigned int events)
{
    struct caller *c = user;
    struct peers *p = c->peers;
    bool stranger = c->stranger;
    int r;

    if (stranger && !peers_strangers_begin(p)) {
        peer_conn_watch(&c->conn, 0); /* until peers_callers_resume */
        return;
    }
    r = proceed(c);
    if (r < 0) {
        note_end(c);
        caller_free(c);
    } else {
        peer_conn_watch(&c->conn, c->state != NAMES ? LOOP_READ : 0);
    }
    if (stranger)
        peers_strangers_end(p);
}

static struct caller *find_caller(struct peers *p, uint64_t connection)
{
    struct list *lists[] = {&p->strangers, &p->callers};

    for (size_t i = 0; i < ARRAY_LEN(lists); i++) {
        LIST_FOREACH(it, lists[i]) {
            struct caller *c = LIST_ENTRY(it, struct caller, link);

            if (c->number == connection)
                return c;
        }
    }
    return NULL;
}

static const struct caller *find_newest(const struct peers *p, uint64_t id, enum peer_lane kind)
{
    const struct list *lists[] = {&p->strangers, &p->callers};
    const struct caller *newest = NULL;

    for (size_t i = 0; i < ARRAY_LEN(lists); i++) {
        LIST_FOREACH(it, lists[i]) {
            const struct caller *c = LIST_ENTRY(it, struct caller, link);

            if (c->state == TALKING && c->header.from == id && c->header.lane == kind &&
                (newest == NULL || c->number > newest->number))
                newest = c;
        }
    }
    return newest;
}

/* An entries lane ends with its main lane, even if a firewall hides that. */
bool peers_caller_is_missing(const struct peers *p, uint64_t id, enum peer_lane kind)
{
    const struct caller *c = find_newest(p, id, kind);
    const struct caller *main_lane = find_newest(p, id, PEER_LANE_MAIN);

    if (kind != PEER_LANE_ENTRIES)
        return c == NULL;
    return main_lane != NULL && main_lane->was_offered &&
           (c == NULL || c->number < main_lane->number);
}

void peers_mute(struct peers *p, uint64_t connection, bool muted)
{
    struct caller *c = find_caller(p, connection);

    if (c != NULL)
        c->muted = muted;
}

void peers_callers_resume(struct peers *p)
{
    LIST_FOREACH(it, &p->strangers) {
        struct caller *c = LIST_ENTRY(it, struct caller, link);

        if (c->state != NAMES)
            peer_conn_watch(&c->conn, LOOP_READ);
    }
}

/* ---- life ---- */

/* The oldest, of the same host if that has many: so neither those who say nothing nor a host that
 * calls without end keep a member out. */
static void make_room(struct peers *p, const struct sockaddr_storage *from)
{
    struct caller *same = NULL;
    size_t count = 0;

    LIST_FOREACH(it, &p->strangers) {
        struct caller *c = LIST_ENTRY(it, struct caller, link);

        if (!peer_address_same_host(&c->from, from))
            continue;
        if (count++ == 0)
            same = c;
    }
    caller_free(count >= STRANGERS_PER_HOST ? same
                                            : LIST_ENTRY(p->strangers.next, struct caller, link));
}

static struct caller *caller_new(struct peers *p, const struct sockaddr_storage *from)
{
    struct caller *c;

    if (p->stranger_count >= STRANGERS_MAX)
        make_room(p, from);
    c = xcalloc(1, sizeof(*c));
    c->peers = p;
    c->from = *from;
    c->number = ++p->last_caller;
    c->deadline_ms = loop_now_ms(p->loop) + p->timeout_ms;
    c->stranger = true;
    p->stranger_count++;
    list_push_back(&p->strangers, &c->link);
    return c;
}

void peers_caller_adopt(struct peers *p, struct peer_conn *conn,
                        const struct sockaddr_storage *from)
{
    struct caller *c = caller_new(p, from);

    c->state = GREETING;
    c->was_offered = true;
    peer_conn_move(&c->conn, conn, p, on_io, c);
    peer_conn_watch(&c->conn, LOOP_READ);
}

void peers_caller_accept(struct peers *p, int fd, const struct sockaddr_storage *from, bool secure)
{
    struct caller *c = caller_new(p, from);

    c->state = secure ? HANDSHAKE : peers_are_securing(p) ? FIRST_BYTE : GREETING;
    peer_conn_open(&c->conn, p, fd, on_io, c);
    peer_conn_begin(&c->conn, c->state == HANDSHAKE ? p->tls.server : NULL, NULL);
    peer_conn_watch(&c->conn, LOOP_READ);
}

static void rest(struct caller *c)
{
    if (c->in.len == 0)
        buf_fini(&c->in);
    if (c->conn.transport.ops->rest != NULL)
        c->conn.transport.ops->rest(&c->conn.transport);
}

void peers_callers_check(struct peers *p)
{
    uint64_t now = loop_now_ms(p->loop);

    LIST_FOREACH_SAFE(it, next, &p->strangers) {
        struct caller *c = LIST_ENTRY(it, struct caller, link);

        rest(c);
        if (c->deadline_ms != 0 && now >= c->deadline_ms) {
            if (!c->was_offered)
                refuse(c, "no greeting in time", &p->totals.timeouts);
            caller_free(c);
        }
    }
    LIST_FOREACH(it, &p->callers) {
        rest(LIST_ENTRY(it, struct caller, link));
    }
}

void peers_callers_end(struct peers *p)
{
    struct list *lists[] = {&p->strangers, &p->callers};

    for (size_t i = 0; i < ARRAY_LEN(lists); i++) {
        LIST_FOREACH(it, lists[i]) {
            shutdown(LIST_ENTRY(it, struct caller, link)->conn.transport.fd, SHUT_RDWR);
        }
    }
}

void peers_callers_free(struct peers *p)
{
    while (!list_empty(&p->strangers))
        caller_free(LIST_ENTRY(p->strangers.next, struct caller, link));
    while (!list_empty(&p->callers))
        caller_free(LIST_ENTRY(p->callers.next, struct caller, link));
}
