/*
 * The connections to the other members (README.md).
 *
 * Per other member we dial one connection for each lane, so that neither entries nor a snapshot
 * delay a heartbeat; the member dials as many to us for what it says, or is offered them. Each
 * begins with a header from both sides, then frames go one way. Frames queued in a loop turn leave
 * with one write per connection in LOOP_PHASE_FLUSH; what the socket does not take waits in a
 * bounded queue. What would exceed it, or has no connection, is dropped: peers_begin says so, and
 * raft sends it again. What is queued gets there in order, or the connection ends. A frame for
 * another cluster or receiver, and another protocol version, end the connection, are counted, and
 * are logged once per sender.
 *
 * Loop thread only.
 */
#ifndef CONCLAVE_RAFTD_PEERS_H
#define CONCLAVE_RAFTD_PEERS_H

#include <stdbool.h>
#include <stdint.h>
#include "lib/metrics/metrics.h"
#include "lib/util/buf.h"
#include "lib/util/net/url.h"
#include "raftd/peer/peer_msg.h"
#include "raftd/peer/peer_tls.h"

struct loop;
struct peers;

/* Frames keep their order within a lane only. */
enum peer_lane {
    PEER_LANE_MAIN = 0, /* control: small frames that must not wait */
    PEER_LANE_BULK = 1, /* snapshots and reports */
    /* Entries, proposals, and what has to follow them. It takes frames whenever the main lane does,
     * and the two end together. */
    PEER_LANE_ENTRIES = 2,
    PEER_LANE_COUNT
};

enum {
    PEERS_MAX = 80,                   /* members, and guests that ask who the members are */
    PEERS_QUEUE_BYTES_MAX = 64 << 20, /* per connection */
};

struct peers_ops {
    /* One frame, its header checked: this cluster (or a members query or answer), this receiver. */
    void (*on_frame)(void *user, const struct peer_header *h, const struct peer_frame *f);
    void (*on_up)(void *user, uint64_t id); /* the main connection stands, the member answered */
    /* Frames of the main lane and of the entries lane may have been lost. */
    void (*on_down)(void *user, uint64_t id);
    /* The process that last answered seems to have ended: its URL refuses a connection (told at
     * each attempt), or another process answers. May be NULL; must not remove the peer. */
    void (*on_gone)(void *user, uint64_t id);
    /* The bulk connection ended, perhaps alone: of what was said there something may be lost. */
    void (*on_bulk_down)(void *user, uint64_t id);
    /* Passes the keys that it believes to peers_revoked_take. An error ends the connection. NULL:
     * none is taken. */
    int (*on_revoked)(void *user, uint64_t from, struct bytes keys);
    /* Fills in what a caller is told of this member. false, or a NULL function: nothing yet. */
    bool (*introduce)(void *user, uint64_t caller, struct peer_introduction *ret);
    /* Judges that of a dialled member, which is sent nothing unless it is accepted. Set with
     * introduce. */
    bool (*accepts)(void *user, uint64_t id, const struct peer_introduction *theirs);
    /* Whether it is normal that members of this cluster call here for that other ID, which is 0 if the
     * caller hangs up before it names one. Such a call ends without a warning. May be NULL. */
    bool (*expects_call_for)(void *user, uint64_t id);
    /* Appends what a proxy is told that asks for the members by HTTP, as etcd's do: lines of
     * headers, and JSON. May be NULL */
    void (*tell_members)(void *user, struct buf *head, struct buf *body);
    /* That proxy is a spare, and offers to become a member of that cluster at these URLs. Returns
     * NULL, or one line that says why it is refused (free()). Set with tell_members */
    char *(*on_spare)(void *user, struct bytes peer_urls, struct bytes cluster_name,
                      unsigned int version);
};

/* A listening, non-blocking socket, and what it listens on (http:// or https://). */
struct peers_listener {
    int fd;
    const char *url;
};

struct peers_args {
    struct loop *loop;
    const struct peers_listener *listeners; /* copied; the sockets stay open until peers_stop */
    size_t listener_count;
    const char *self_urls;          /* advertised, told in HELLO; copied */
    uint64_t cluster_id, member_id; /* 0: not known yet; peers_set_identity */
    uint64_t generation;
    uint64_t round_trip_ms; /* the longest that is expected; a long one extends the timeouts */
    const struct peer_tls_conf *tls;  /* for https:// URLs; borrowed. NULL: those are refused */
    const char *run_dir, *member_dir; /* borrowed; needed with managed certificates */
    const struct peers_ops *ops;      /* borrowed */
    void *user;
};

/* 0, or negative errno with *ret_error (free()): TLS files or settings that cannot be used. */
int peers_start(const struct peers_args *args, struct peers **ret, char **ret_error);
void peers_stop(struct peers *p); /* NULL is fine. Not from a callback */
void peers_set_identity(struct peers *p, uint64_t cluster_id, uint64_t member_id);

/* Dial member id at these URLs, one after the other until one answers; the same URLs again change
 * nothing, and other ones leave open connections to that member alone. -EINVAL: there is none. -ENOSPC. */
int peers_set(struct peers *p, uint64_t id, const struct url_list *urls);
void peers_remove(struct peers *p, uint64_t id);
bool peers_has(const struct peers *p, uint64_t id);
bool peers_is_up(const struct peers *p, uint64_t id);
/* It is up, but has responded only at a URL that it no longer has. */
bool peers_is_at_former_url(const struct peers *p, uint64_t id);
uint64_t peers_cluster_of(const struct peers *p, uint64_t id); /* 0: it is down, or is joining */
/* The ID of the member that responds at the URLs of `id`, or 0 likewise. */
uint64_t peers_responder(const struct peers *p, uint64_t id);
/* Likewise, if that process has an ID but no cluster (raftd/birth/applicant.h). */
uint64_t peers_applicant_at(const struct peers *p, uint64_t id);
/* Whether that member of this cluster responds itself, and at one of these URLs. */
bool peers_responds_at(const struct peers *p, uint64_t id, const struct url_list *urls);
bool peers_knows_revoked(const struct peers *p,
                         uint64_t id); /* up, and takes PEER_PROPOSE_FOR_KEY */
/* Whether this member knows the key with this tag (lib/tls/tls.h) to be revoked. 0 is no key. */
bool peers_key_is_revoked(struct peers *p, uint64_t key_tag);
/* Takes a PEER_REVOKED. After a negative errno, nothing more of its connection may be heard.
 * With `ret_withheld`, the new keys are added to that sorted list, and take effect here, but are sent
 * to nobody until they are passed to peers_revoked_pass. */
int peers_revoked_take(struct peers *p, uint64_t from, struct bytes keys, struct buf *ret_withheld);
void peers_revoked_pass(struct peers *p, struct bytes sorted);
/* While it leads, this member also sends the keys that it has taken. */
void peers_revoked_lead(struct peers *p, bool leads);
/* Drops the taken keys that `sorted` lacks. 0 or a negative errno. */
int peers_revoked_keep(struct peers *p, struct bytes sorted);
/* The highest cluster version that the member supports. 0: it is down. */
unsigned int peers_version(const struct peers *p, uint64_t id);
/* From here on, members that support less are refused: their state would differ from ours. */
void peers_require_version(struct peers *p, unsigned int version);

/* A random number of this process, for who dials us; and that of who answered at the member's URLs.
 * 0: it is down, or says none. */
void peers_set_process(struct peers *p, uint64_t process);
uint64_t peers_process(const struct peers *p, uint64_t id);
/* Of what is said on this connection only PEER_LOGS is heard, and it takes no other one's place. */
void peers_mute(struct peers *p, uint64_t connection, bool muted);

/* Queue a frame: append its body to the returned buf, then peers_end; nothing else in between.
 * NULL: not connected, or the queue is full. */
struct buf *peers_begin(struct peers *p, uint64_t id, enum peer_lane lane, enum peer_type type);
void peers_end(struct peers *p);
size_t peers_backlog(const struct peers *p, uint64_t id, enum peer_lane lane); /* queued bytes */

struct peer_stats {
    bool up;
    bool is_port_closed; /* Its host refused the last attempt to dial it. */
    uint64_t bytes_sent, bytes_received, frames_dropped, disconnects;
    uint64_t refusals;                    /* of its connections, for what it sent */
    struct metrics_histogram round_trips; /* of pings, every other second */
    uint64_t last_round_trip_ns;          /* 0: none was measured */
    uint64_t last_seen_ms;                /* loop clock; 0: never */
    uint64_t up_since_ms;                 /* 0: down */
};
bool peers_get_stats(const struct peers *p, uint64_t id, struct peer_stats *ret);
enum peer_failure {
    PEER_UNREACHABLE, /* no TCP connection, or no attempt yet */
    PEER_UNRESOLVED,  /* its name has no address */
    PEER_REJECTED,    /* the connection ended after it was established */
};
/* Why the last attempt to dial a member failed. *ret_why is "URL: reason" and stays valid during this
 * turn; ret_why may be NULL. */
enum peer_failure peers_get_failure(const struct peers *p, uint64_t id, const char **ret_why);
struct peers_totals {
    /* connections to us that were ended, by reason */
    uint64_t refused_version, refused_cluster, refused_receiver, malformed, timeouts;
    uint64_t tls_handshakes; /* of members that called */
    uint64_t tls_failures;   /* in both directions */
};
void peers_get_totals(const struct peers *p, struct peers_totals *ret);
/* As tls_context_expiry; 0 where no certificate is verified. */
uint64_t peers_certificate_expiry(struct peers *p);

#endif
