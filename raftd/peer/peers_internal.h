/*
 * For the files of this folder; from the socket up:
 *
 *   peer_conn.c      a socket on the loop, plain or TLS
 *   peer_window.c    how much bulk data may be in the network
 *   peer_tls.c       how https:// URLs are set up
 *   peers_lane.c     a connection we dial: its queue, its end, the next one
 *   peers_caller.c   a connection that somebody made to us
 *   peers_offer.c    a connection that we dial for a member that cannot dial us
 *   peers_port.c     where they call; how many strangers there may be, and what they may cost
 *   peers_revoked.c  passing on revoked keys
 *   peers.c          life, who the peers are, pings
 */
#ifndef CONCLAVE_RAFTD_PEERS_INTERNAL_H
#define CONCLAVE_RAFTD_PEERS_INTERNAL_H

#include <netinet/in.h>
#include <stdatomic.h>
#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>
#include <sys/socket.h>
#include "lib/log/log_pace.h"
#include "lib/loop/loop.h"
#include "lib/loop/peer_names.h"
#include "lib/tls/transport.h"
#include "lib/util/buf.h"
#include "lib/util/containers/list.h"
#include "lib/util/net/url.h"
#include "raftd/peer/peer_window.h"
#include "raftd/peer/peers.h"

struct tls_context;

enum {
    PEER_READ_BYTES = 64 * 1024, /* one recv */
};

/* ---- peer_conn.c ---- */

struct peer_conn {
    struct transport transport;
    struct loop_io *io; /* NULL: closed */
    unsigned int events;
};
/* Takes fd over. Watches nothing yet. */
void peer_conn_open(struct peer_conn *c, const struct peers *p, int fd, loop_io_cb cb, void *user);
/* Hands the connection to another owner, and leaves `from` closed. Watches nothing yet. */
void peer_conn_move(struct peer_conn *to, struct peer_conn *from, const struct peers *p,
                    loop_io_cb cb, void *user);
int peer_conn_error(const struct peer_conn *c); /* the errno of its connect, or 0 */
/* Whether ICMP has ended its connect. A closed TCP port responds with a reset instead. */
bool peer_conn_was_rejected(const struct peer_conn *c);
/* After a failed read: whether a reset or a timeout has ended it before either side closed it. */
bool peer_conn_was_severed(const struct peer_conn *c);
/* For a connection of small frames that shares its link with large ones. */
void peer_conn_set_urgent(struct peer_conn *c);
bool peer_conn_has_large_segments(const struct peer_conn *c); /* that are unacknowledged */
/* Before its connect: limits its segments in both directions to a size that every link carries. */
void peer_conn_use_small_segments(struct peer_conn *c);
/* The connection stands: from here on TLS, unless tls is NULL. name: of the server; NULL: we are
 * it. */
void peer_conn_begin(struct peer_conn *c, struct tls_context *tls, const char *name);
int peer_conn_handshake(struct peer_conn *c); /* 0, -EAGAIN, or why it failed */
/* Writes the first bytes of a connection, for which the socket has room. 0 or -EPIPE. */
int peer_conn_greet(struct peer_conn *c, struct bytes greeting);
/* Sets what to wait for; output that the socket did not take is always waited for. */
void peer_conn_watch(struct peer_conn *c, unsigned int events);
/* Sets what the kernel knows. False: the connection crosses no link, or the kernel does not say. */
bool peer_conn_measure(const struct peer_conn *c, struct peer_window_input *ret);
int peer_conn_flush(struct peer_conn *c);  /* such output; negative errno: over */
void peer_conn_close(struct peer_conn *c); /* more than once is fine */

/* ---- peer_tls.c ---- */

struct peer_tls {
    struct tls_context *server; /* NULL: no certificate, so nothing listens */
    struct tls_context *client;
    const char *server_name; /* that a dialled member must prove; NULL: the host of its URL */
    bool skip_san;
};
/* 0, or negative errno with *ret_error (free()). */
int peer_tls_open(const struct peer_tls_conf *conf, const char *run_dir, struct peer_tls *ret,
                  char **ret_error);
void peer_tls_close(struct peer_tls *t); /* its connections are gone */
/* With managed certificates, every connection uses TLS, and roles count. While securing, plain ports
 * take TLS too, and others are verified only if they were before. */
bool peers_are_managed(const struct peers *p);
bool peers_are_securing(const struct peers *p);
void peers_check_revocations(struct peers *p); /* now and then */

/* ---- peers_lane.c ---- */

/*
 *   WAITING -> RESOLVING -> CONNECTING -> HANDSHAKE -> GREETING -> UP
 *      ^          |             |             |           |        |
 *      +----------+-------------+-------------+-----------+--------+
 *
 * The entries lane is CLOSED in place of WAITING, and goes to CONNECTING when the main lane is UP.
 * An offer takes a lane from any state before HANDSHAKE to GREETING.
 */
enum lane_state {
    LANE_CLOSED,
    LANE_WAITING, /* to dial again */
    LANE_RESOLVING,
    LANE_CONNECTING,
    LANE_HANDSHAKE,
    LANE_GREETING, /* ours is on its way, the member's has not come */
    LANE_UP,
};

struct lane {
    struct peers *peers;
    struct peer *peer;
    enum peer_lane kind;
    enum lane_state state;
    struct loop_timer *timer; /* WAITING: dials; then gives up; UP: asks the window again */
    uint32_t backoff_ms;
    uint64_t up_since_ms;
    struct url url; /* that is dialled */
    size_t url_at;  /* its place among the member's */
    bool tries_tls; /* although the URL is http://; only while securing */
    struct peer_lookup *lookup;
    struct sockaddr_storage addresses[PEER_ADDRESSES_MAX];
    size_t address_count, address_at;
    struct peer_conn conn;
    struct buf answer; /* the beginning of the member's greeting */
    struct buf out;    /* from out_at; only of this connection */
    size_t out_at;
    size_t out_peak; /* since the last peers_lane_rest */
    struct peer_window window;
    size_t room; /* what the window has granted */
    bool overflowed;
    bool has_revoked_keys; /* This connection was sent all of them, and is sent each new one. */
    bool is_adopted;       /* The member has offered this connection. */

    /* For the member's lane of this kind: */
    struct offer *offer;   /* that is being made */
    uint64_t offer_due_ms; /* 0: none is needed */
    size_t offer_count;
};
bool peers_is_outdated(const struct peers *p, const struct peer *peer); /* by its last answer */
void peers_lane_init(struct lane *l, struct peers *p, struct peer *peer, enum peer_lane kind);
void peers_lane_fini(struct lane *l);
void peers_lane_redial(struct lane *l); /* what stands ends, as we are somebody else now */
void peers_lane_flush(struct lane *l);
void peers_lane_rest(struct lane *l); /* now and then: gives memory back */
/* Takes an offered connection, if it comes from where a lane without one has been dialing. */
void peers_lane_adopt(struct peers *p, const struct peer_header *offer,
                      const struct sockaddr_storage *from, struct peer_conn *conn);

/* ---- peers_offer.c ---- */

void peers_offers_check(struct peer *peer); /* now and then: offers the connections that it lacks */
void peers_offer_cancel(struct lane *l);

/* ---- peers_caller.c ---- */

struct caller;
void peers_caller_accept(struct peers *p, int fd, const struct sockaddr_storage *from, bool secure);
/* Takes a connection on which this member has sent an offer. */
void peers_caller_adopt(struct peers *p, struct peer_conn *conn,
                        const struct sockaddr_storage *from);
/* Whether that member has no such lane to this one, although it should. */
bool peers_caller_is_missing(const struct peers *p, uint64_t id, enum peer_lane kind);
void peers_callers_check(struct peers *p); /* now and then: deadlines, memory */
void peers_callers_resume(struct peers *p);
void peers_callers_end(struct peers *p); /* Each one is freed by its own callback. */
void peers_callers_free(struct peers *p);

/* ---- peers_port.c ---- */

struct port {
    struct peers *peers;
    int fd; /* borrowed */
    bool secure;
    struct loop_io *io;
};
int peers_ports_open(struct peers *p, const struct peers_args *args, char **ret_error);
void peers_ports_close(struct peers *p);
/* Whatever is done for strangers is between these two. false: not now; it is resumed soon. */
bool peers_strangers_begin(struct peers *p);
void peers_strangers_end(struct peers *p);

/* ---- peers_revoked.c ---- */

/* Loads the keys that earlier processes had from other members. */
void peers_revoked_start(struct peers *p);
void peers_revoked_check(struct peers *p); /* repeats a failed write */
void peers_revoked_stop(struct peers *p);
/* Queues the revoked keys that have to precede a frame of this type. */
void peers_revoked_before_frame(struct lane *l, enum peer_type type);

/* ---- peers.c ---- */

struct peer {
    uint64_t id;
    struct url_list urls;
    size_t url_at;
    char *unlisted_url; /* of the main lane that is up, until one of `urls` has responded */
    struct lane lanes[PEER_LANE_COUNT];
    struct peer_stats stats;
    uint64_t down_since_ms, small_segments_until_ms;
    uint64_t measured_ns; /* when the last round trip that counts ended */
    uint64_t steady_ns;   /* since when no pong has been missed */
    char why[320];        /* it could not be reached the last time */
    enum peer_failure failure;
    bool silence_logged, refusal_logged, update_logged;
    bool entries_failure_logged; /* since the entries lane was last up */
    bool is_foreign;             /* its last introduction was not accepted */
    bool adoption_logged;        /* since it was last dialed successfully */
    bool may_be_running;         /* It was heard, and has closed no connection since. */
    bool knows_revoked;          /* as it answered last, like the next ones */
    unsigned int version;        /* 0: it has not answered */
    uint64_t process;
    uint64_t answered_in; /* its cluster ID; 0 while it is joining */
    uint64_t answered_as; /* its member ID, which a joining member does not know before */
    size_t answered_url_at;
};

struct peers {
    struct loop *loop;
    struct loop_hook *flush;
    struct loop_timer *check;
    const struct peers_ops *ops;
    void *user;
    const struct peer_tls_conf *tls_conf;
    struct peer_tls tls;     /* empty: no https:// URL so far */
    struct peer_header self; /* from, cluster, generation */
    uint64_t process;
    uint64_t connect_ms; /* for a TCP connection; then the next address or URL is tried */
    uint64_t timeout_ms; /* for a TLS handshake, a greeting, and an acknowledgement of sent bytes */
    char *self_urls;
    struct peer *list[PEERS_MAX];
    size_t count;
    unsigned int required_version;
    struct lane *current; /* between begin and end */
    size_t current_start;
    uint64_t last_ping_ms, probe_began_us;
    struct buf scratch; /* what one read brought; empty between callbacks */
    struct peers_totals totals;

    const char *run_dir, *member_dir;
    struct file_saver *revoked_copy; /* NULL until the first write */
    struct buf revoked_keys;         /* as the lanes have them */
    struct buf withheld_keys;        /* sorted */
    uint64_t revoked_version;
    bool passes_relayed_keys;
    bool revoked_keys_checked; /* in this turn */
    bool revoked_keys_failed;

    struct port *ports;
    size_t port_count;
    struct list strangers; /* struct caller, oldest first */
    size_t stranger_count;
    size_t stranger_bytes_max; /* of frames that have not come whole, of all together */
    struct list callers;       /* members: of each one connection of a kind */
    uint64_t last_caller;
    struct loop_timer *resume;
    int64_t stranger_ns; /* they may still cost */
    uint64_t stranger_since_ns, stranger_start_ns;
    struct log_pace refused_pace; /* refused strangers */
    struct log_pace crowded_pace; /* a caller could not be accepted */
};
struct peer *peers_find(const struct peers *p, uint64_t id);
/* Whether this member has no WAL yet, and so is only asking the others about their cluster. */
bool peers_is_asking(const struct peers *p);
int peers_need_tls(struct peers *p, char **ret_error);
void peers_on_ping(struct peers *p, uint64_t from, const struct peer_frame *f); /* or a pong */
uint64_t peers_steady_ms(const struct peer *peer); /* for how long no pong has been missed */

#endif
