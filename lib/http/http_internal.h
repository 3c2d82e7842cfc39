/*
 * For the files of this folder. Layers, from the socket up:
 *
 *   transport        bytes of one connected socket, plain or TLS (lib/tls/transport.h)
 *   http_conn        one connection of the server: input, detection, output, deadlines
 *   h1_conn, h2_conn one protocol each, behind struct http_proto
 *   http_req         the exchange, with what both protocols share
 *   http_intake      which request bodies may arrive
 *   http_turns       how much of a turn each connection gets
 *   http_steer       sends clients to other servers while this one is unavailable
 *   http_server      listeners, the list of connections, drain
 *
 * A connection is destroyed only at the top of its own stack: at the end of its input callback, of
 * its turn in a hook, or of its check in the tick. Everything else marks it doomed. So a
 * handler that answers any request from anywhere never pulls the ground from under a parser.
 */
#ifndef CONCLAVE_HTTP_HTTP_INTERNAL_H
#define CONCLAVE_HTTP_HTTP_INTERNAL_H

#include <sys/socket.h>
#include <sys/uio.h>
#include "lib/flow/round_robin.h"
#include "lib/flow/time_slice.h"
#include "lib/http/http_server.h"
#include "lib/loop/loop.h"
#include "lib/tls/transport.h"
#include "lib/util/buf.h"
#include "lib/util/containers/hmap.h"
#include "lib/util/containers/list.h"

struct h2_block;
struct http_conn;
struct shared_bytes;

/* Frames and names */
#define HTTP_PREFACE "PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n"
#define HTTP_PREFACE_LEN (sizeof(HTTP_PREFACE) - 1)

enum {
    HTTP_READ_BYTES = 64 * 1024, /* one read(2) */
    HTTP_FREE_BODY_BYTES = 1024, /* such a body never waits */
    HTTP_CONN_WINDOW_BYTES = 16 * 1024 * 1024,
    HTTP_WIDE_CONNS = 4,
    HTTP_ACCEPTS_PER_TURN = 64,
    HTTP_REST_MS = 1000,                 /* nothing came for so long: buffers are given back */
    HTTP_WRITE_ROUND_BYTES = 128 * 1024, /* made before a writev */
    HTTP_WRITE_TURN_BYTES = 512 * 1024,  /* per connection and turn */
    HTTP_COPY_BYTES_MAX = 4096, /* a smaller piece is copied rather than given its own iovec */
    HTTP_SEGMENTS_MAX = 64,
    HTTP_PEER_BYTES = 64,
    HTTP_REQ_ARENA_BYTES = 1024,
    HTTP_REQ_FIELDS = 16,
    HTTP_REQ_POOL_MAX = 4096,
    HTTP_REQ_BODY_KEEP_BYTES = 4096,
    HTTP_HEADER_OVERHEAD = 32, /* RFC 9113 section 6.5.2, SETTINGS_MAX_HEADER_LIST_SIZE */
    HTTP_LINGER_MS = 2000,     /* a client may still be writing when we close */
    HTTP_READING_MS = 5000,    /* a client that took output this recently is not idle */
};

/*
 * http_out.c: bytes on their way to one transport. During a round, segments point into `scratch`
 * (shared by all connections, offsets because it may move) or at memory that stays until the round
 * ends; what the kernel does not take is moved to the connection's own buffer.
 */
struct http_seg {
    const uint8_t *data; /* NULL: at `off` in scratch */
    size_t off;
    size_t len;
};
struct http_scratch {
    struct buf buf;
    struct http_seg segs[HTTP_SEGMENTS_MAX];
    size_t seg_count;
    size_t len; /* of all segments */
};
struct http_out {
    struct buf buf; /* not taken by the kernel yet, from off */
    size_t off;
};
void http_scratch_clear(struct http_scratch *s);
uint8_t *http_scratch_reserve(struct http_scratch *s, size_t len);
void http_scratch_commit(struct http_scratch *s, size_t len);
void http_scratch_copy(struct http_scratch *s, const void *data, size_t len);
/* Borrowed until http_out_write. */
void http_scratch_ref(struct http_scratch *s, const void *data, size_t len);
bool http_scratch_full(const struct http_scratch *s);
static inline size_t http_out_pending(const struct http_out *o)
{
    return o->buf.len - o->off;
}
void http_out_fini(struct http_out *o);
/* Writes the own buffer, then the scratch if not NULL; keeps what is left over. Adds to *written.
 * 0, or negative errno (never -EAGAIN: then http_out_pending is not 0). */
int http_out_write(struct http_out *o, struct transport *t, struct http_scratch *s,
                   uint64_t *written);

/* http_blocks.c: small blocks of memory of a server or client, recycled. */
enum { HTTP_BLOCK_SIZES = 33 }; /* up to 512 bytes are kept */
struct http_blocks {
    struct http_block *free[HTTP_BLOCK_SIZES]; /* by size in steps of 16 bytes */
    size_t kept_bytes;
};
void *http_blocks_take(struct http_blocks *b, size_t size);
void http_blocks_give(struct http_blocks *b, void *ptr); /* NULL is fine */
void http_blocks_fini(struct http_blocks *b);

/* A piece of answer body. */
struct http_chunk {
    struct http_chunk *next;
    uint8_t *data;
    size_t len;
    size_t off;
    bool heap;                   /* a block of its own; else in a request's arena */
    struct shared_bytes *shared; /* where data is, when it is not behind this; one reference */
};

struct http_chunk_queue {
    struct http_chunk *head;
    struct http_chunk *tail;
};
void http_chunk_push(struct http_chunk_queue *q, struct http_chunk *c);
struct http_chunk *http_chunk_pop(struct http_chunk_queue *q);
/* The first len bytes of the queue, copied or borrowed; chunks from the heap that are through go to
 * `spent`, as their bytes may be borrowed. Returns how many of the bytes were shared. */
size_t http_scratch_take(struct http_scratch *s, struct http_chunk_queue *q, size_t len,
                         struct http_chunk_queue *spent);
void http_chunk_queue_free(struct http_chunk_queue *q, struct http_blocks *b);
struct http_chunk *http_chunk_new(struct http_blocks *b, const struct bytes *pieces, size_t count,
                                  size_t len);
/* Of a part of the shared bytes; takes a reference of its own. */
struct http_chunk *http_chunk_new_shared(struct http_blocks *b, struct shared_bytes *shared,
                                         size_t off, size_t len);
size_t http_pieces_len(const struct bytes *pieces, size_t count);
void http_pieces_copy(uint8_t *to, const struct bytes *pieces, size_t count);

/* With thousands of requests in flight, the state of the next one is rarely in the CPU cache. */
static inline void http_prefetch(const void *data, size_t len)
{
    for (size_t at = 0; at < len + 63; at += 64) {
        __builtin_prefetch((const void *)((uintptr_t)data + at), 1); /* data may be NULL */
        __asm__ volatile(""); /* or gcc drops the loop as one without effect */
    }
}

/* Of a buffered body (http_intake.c). */
enum http_intake {
    HTTP_INTAKE_NONE, /* it has not asked, or no longer counts */
    HTTP_INTAKE_WAITING,
    HTTP_INTAKE_ADMITTED,
    HTTP_INTAKE_COMPLETE,
};

/* What a request needs until its answer has begun; one that then waits for long lets it go
 * (http_req_park). */
struct http_room {
    struct http_header fields[HTTP_REQ_FIELDS];
    _Alignas(16) uint8_t arena[HTTP_REQ_ARENA_BYTES];
};

struct http_req {
    struct list link; /* in conn->reqs, or in the pool */
    struct http_conn *conn;
    void *user;
    struct bytes method;
    struct bytes path;
    struct bytes authority;
    struct http_room *room;     /* NULL: parked */
    struct http_header *fields; /* the block's, or the room's until they do not fit */
    size_t field_count;
    struct buf body;
    size_t body_bytes_max;
    uint64_t start_ms;
    uint64_t response_length; /* UINT64_MAX: not known */
    int status;               /* of the answer */
    uint32_t stream_id;
    struct {
        enum http_body_mode mode : 8;
        enum http_version version : 8;
        enum http_intake intake : 8;
        bool seen : 1; /* on_headers was called: on_closed is owed */
        bool body_complete : 1;
        bool discard : 1;     /* the rest of the body is of no interest */
        bool secret : 1;      /* http_req_set_secret */
        bool is_prefixed : 1; /* http_req_set_prefixed */
        bool has_length : 1;  /* `charged` is not a guess */
        bool makes_room : 1;  /* it is complete, and paused connections wait for its end */
        bool answered : 1;
        bool answered_here : 1; /* by this library: what the handler answers later is ignored */
        bool ended : 1;         /* the answer is complete as far as the handler is concerned */
        bool head : 1;
        bool drain_due : 1; /* data was queued since the last on_drained */
        bool chunked : 1;   /* HTTP/1.1 answer */
        bool rst_sent : 1;
        bool repeatable : 1;
        bool ends_on_eof : 1;
        bool is_held : 1; /* http_hold.h */
        /* HTTP/2 */
        bool continue_due : 1, head_due : 1, has_no_body : 1, has_sent_all : 1;
        bool has_credit : 1; /* it has had a WINDOW_UPDATE */
    };
    struct http_chunk_queue chunks;
    size_t queued;
    size_t held;    /* by the handler */
    void *overflow; /* arena beyond the room's: singly linked blocks */
    size_t arena_used;

    /* HTTP/2 */
    struct h2_block *block; /* where its fields are; one reference */
    struct list send_link;
    uint64_t body_left;               /* what content-length still promises; UINT64_MAX: nothing */
    int64_t send_credit, recv_credit; /* its windows, less those of a new stream */
    uint64_t progress_ms;             /* when its queue last began to fill, or sent data */
    const struct http_header *headers, *trailers; /* of the answer: in the arena, or static */
    size_t header_count, trailer_count;

    /* HTTP/1.1 */
    struct buf text; /* where fields point */
    size_t field_cap;

    /* Unless `intake` is HTTP_INTAKE_NONE */
    size_t charged; /* the expected size of the body */
    uint64_t intake_ms;
    struct list wait_link;
};

/* One protocol of a server connection. */
struct http_proto {
    int (*start)(struct http_conn *conn);
    /* All bytes are consumed. Negative: the connection cannot go on (what is queued for output is
     * still tried). */
    int (*input)(struct http_conn *conn, const uint8_t *data, size_t len);
    /* Makes output until the scratch is full or nothing is left. *more: there is still some. */
    int (*produce)(struct http_conn *conn, struct http_scratch *s, bool *more);
    /* After output was taken: on_drained, next pipelined request. Negative as for input. */
    int (*flushed)(struct http_conn *conn);
    void (*eof)(struct http_conn *conn); /* the peer ended its side */
    void (*tick)(struct http_conn *conn, uint64_t now_ms);
    void (*drain)(struct http_conn *conn); /* NULL: the protocol cannot announce an end */
    /* Announces an end that excludes the request if it is the last one, or `with_later` ones. Returns
     * false if an end had been announced before. */
    bool (*go_away)(struct http_req *req, bool with_later);
    void (*fini)(struct http_conn *conn);
    void (*respond)(struct http_req *req, const struct http_response *response);
    void (*begin)(struct http_req *req, int status, const struct http_header *headers,
                  size_t header_count);
    void (*upgrade)(struct http_req *req, struct bytes protocol, const struct http_header *headers,
                    size_t header_count); /* NULL: not here */
    void (*data)(struct http_req *req, const struct bytes *pieces, size_t count, size_t len);
    /* The same without a copy; NULL: there is only the copy. */
    void (*data_shared)(struct http_req *req, struct shared_bytes *shared, size_t off, size_t len);
    void (*end)(struct http_req *req, const struct http_header *trailers, size_t count);
    void (*reset)(struct http_req *req, enum http_reset code);
    /* A held response may be sent. NULL: responses are in the connection's buffer, which waits as a
     * whole. */
    void (*resume)(struct http_req *req);
    /* Since when the client has accepted nothing of a response that has queued bytes. NULL:
     * responses have no queues, but are written to the connection's buffer. */
    uint64_t (*stalled_since_ms)(const struct http_req *req);
    /* Whether input has to wait while the socket is full. */
    bool (*is_backlogged)(const struct http_conn *conn);
    void (*proceed)(struct http_req *req);  /* 100 Continue */
    void (*admitted)(struct http_req *req); /* the rest of its body may arrive */
    /* intake.window_bytes has changed. NULL: there are no windows, so input stops while a body waits. */
    void (*announce_window)(struct http_conn *conn);
    void (*release)(struct http_req *req);
};
extern const struct http_proto h1_proto;
extern const struct http_proto h2_proto;

/* What a listener gives its connections. */
struct http_scheme {
    struct tls_context *tls; /* NULL: plain */
    unsigned int tag;
};

/* The sums are in bytes of request bodies. */
struct http_conn_intake {
    struct rr_queue waiting; /* requests */
    size_t buffered;
    size_t admitted, small, arriving; /* the last two are parts of the first */
    size_t received;                  /* since progress_ms */
    uint64_t progress_ms;             /* when enough of `arriving` had last come */
    uint32_t window_bytes;            /* of a new HTTP/2 stream */
    uint64_t window_ms;               /* when that was last needed */
    uint64_t lowered;                 /* all decreases of window_bytes */
    uint64_t paused_ms;               /* when the connection was last seen paused */
    bool is_paused;
};

struct http_conn {
    struct list link;        /* server->conns */
    struct list dirty_link;  /* server->dirty */
    struct list unread_link; /* server->unread or paused, or a queue of server->handshakes */
    struct http_server *server;
    struct transport transport;
    struct loop_io *io;
    int listener_fd; /* from which it came, unless the server drains; -1: none */
    unsigned int io_events;
    unsigned int tag;
    struct http_scheme optional;    /* of a shared port, until the first byte has chosen */
    bool established;               /* the transport's handshake is over */
    const struct http_proto *proto; /* NULL until detected */
    void *proto_state;
    struct list reqs;
    size_t req_count;
    struct buf in; /* detection; HTTP/1.1: input that waits for the answer before it */
    struct http_out out;
    size_t queued;                 /* bytes in the chunk queues of all its requests */
    size_t queued_shared;          /* those of them that are shared */
    size_t held;                   /* by the handlers of its requests */
    size_t unread;                 /* its part of counters.unread_bytes */
    uint64_t write_ms;             /* when its socket last took bytes, or became full */
    uint64_t reading_until_ms;     /* no deadline cuts off a large response before that */
    struct http_chunk_queue spent; /* chunks that segments of this round point at */
    uint64_t deadline_ms;          /* 0: none; what for depends on the state */
    uint64_t opened_ms;
    uint64_t queued_ms;        /* when its handshake began to wait for the server */
    uint64_t read_ms;          /* when input last came */
    uint64_t held_until_ms;    /* HTTP/2: nothing is sent before; 0: not held */
    uint64_t partly_hold_ms;   /* what remains of an endless hold once the server serves partly */
    uint64_t refusal_ms;       /* of its listener, after the client has seen the GOAWAY */
    uint64_t unheard_until_ms; /* for how long that is awaited; 0: it is not */
    bool awaits_refusal;       /* nothing is sent until its listener may refuse again */
    uint64_t usable_ms;        /* HTTP/2: when awaited_settings was set */
    uint32_t library;          /* HTTP/2: a hash of which settings the client began with */
    uint64_t kept_until_ms;    /* http_req_keep_connection */
    uint64_t linger_ms;        /* when lingering began */
    bool doomed : 1;           /* to be destroyed at the next safe place */
    bool finish : 1;           /* close when the output has left */
    bool lingering : 1;        /* output shut down; reading until the peer closes too */
    bool has_begun_handshake : 1;
    bool read_closed : 1;
    bool read_paused : 1; /* by the protocol */
    bool draining : 1;
    bool in_callback : 1;
    bool awaits_headers : 1; /* the deadline is header_ms_max, and some input has come */
    bool is_local : 1;       /* the client is on this host */
    bool socket_full : 1;
    bool awaited_settings : 1; /* HTTP/2: the client acknowledged ours before its first request */
    bool is_on_trial : 1;      /* http_steer.h */
    bool is_unwelcome : 1;     /* it is closed instead of released from its hold */
    bool is_busy : 1;          /* its last read brought more than a few requests */
    bool is_muted : 1;         /* it waits for its turn to be read, so its socket is not watched */
    struct http_conn_intake intake;
    char peer[HTTP_PEER_BYTES];
};

struct http_listener {
    struct list link;
    struct http_server *server;
    struct loop_io *io;
    int fd;
    struct http_scheme scheme;
    struct http_scheme optional; /* TLS next to a plain scheme; .tls NULL: none */
    bool paused;                 /* out of descriptors, or refusing: until the next tick */
    uint64_t refuses_until_ms;   /* 0: this process has not stopped the socket */
    uint64_t rests_until_ms;     /* http_req_refuse_connections_in_turn */
    uint64_t needed_until_ms;    /* http_req_need_port */
};

struct http_server {
    struct loop *loop;
    const struct http_handler *handler;
    void *user;
    struct http_limits limits;
    struct http_counters counters;
    struct list listeners;
    struct list conns;
    struct list dirty;
    struct list unread; /* connections with input that waits for its turn */
    struct list paused; /* likewise, for room */
    struct loop_hook *flush, *read_on;
    struct time_slice reads; /* of busy connections, in ns */
    struct {
        size_t admitted, leaving, large; /* bytes; the last two are parts of the first */
        struct round_robin waiting;      /* connections */
        bool has_changed;
        struct http_conn *wide[HTTP_WIDE_CONNS];
    } intake;
    struct loop_timer *tick;
    struct http_scratch scratch;
    struct http_blocks blocks;
    uint8_t *read_buf;
    struct list req_pool;
    size_t req_pool_count;
    char date[40]; /* HTTP/1.1 Date, of date_s */
    int64_t date_s;
    enum http_availability availability;
    struct loop_timer *hold_timer;
    struct hmap returning; /* http_steer.c */
    bool draining;
    uint64_t drain_idle_ms; /* from then on, connections without a request are closed */
    uint64_t drain_deadline_ms;
    bool read_secret; /* what was just read has some of a secret body */
    struct {
        struct list begun, fresh; /* connections with input for their handshake */
        struct loop_hook *hook;
    } handshakes;
    void (*drain_done)(void *user);
    void *drain_user;
};

/* http_server.c */
const char *http_server_date(struct http_server *server);
void http_server_conn_gone(struct http_server *server);
void http_server_tick_start(struct http_server *server);
void http_server_report(const struct http_server *server, enum http_limit limit, uint64_t value,
                        const char *peer);

/* http_steer.c */
void http_steer_init(struct http_server *server);
void http_steer_fini(struct http_server *server);
void http_steer_hold(struct http_conn *conn); /* a new HTTP/2 connection, if need be */
void http_steer_recognize(struct http_conn *conn, uint32_t library); /* at its first SETTINGS */
void http_steer_release(struct http_conn *conn);
void http_steer_reopen(struct http_listener *l); /* if this process has made it refuse */

/* http_intake.c */
void http_intake_conn_init(struct http_conn *conn);
void http_intake_conn_fini(struct http_conn *conn);
bool http_intake_refuses_request(const struct http_conn *conn);
bool http_intake_refuses_data(const struct http_req *req, size_t len);
bool http_intake_is_full(const struct http_server *server); /* and will have room again */
bool http_intake_is_heavy(const struct http_conn *conn);
/* After each piece of a body but the last. `left` is UINT64_MAX if it is not known. */
void http_intake_ask(struct http_req *req, uint64_t left);
void http_intake_complete(struct http_req *req);
void http_intake_release(struct http_req *req); /* before its body is dropped */
void http_intake_refuse_waiting(struct http_conn *conn);
void http_intake_admit_waiting(struct http_server *server);
void http_intake_tick(struct http_conn *conn, uint64_t now_ms);

/* http_turns.c */
void http_turns_read(struct http_conn *conn); /* now, or when its turn has come */
void http_turns_read_on(void *server);        /* the three hooks */
void http_turns_handshake(void *server);
void http_turns_flush(void *server);

/* http_conn.c */
void http_format_peer(char *to, size_t size, const struct sockaddr *addr);
int http_conn_new(struct http_server *server, int listener_fd, int fd, const struct sockaddr *addr,
                  struct http_scheme scheme, struct http_scheme optional);
void http_conn_dirty(struct http_conn *conn);
void http_conn_doom(struct http_conn *conn);
/* Close once the output has left. */
void http_conn_finish(struct http_conn *conn);
void http_conn_flush(struct http_conn *conn);                 /* from the flush hook; may destroy */
void http_conn_tick(struct http_conn *conn, uint64_t now_ms); /* may destroy */
/* Ahead of the flush hook. The caller sees to it that no request ends, which would call back. */
bool http_conn_can_send_now(const struct http_conn *conn);
void http_conn_send_now(struct http_conn *conn);
void http_conn_drain(struct http_conn *conn);
void http_conn_destroy(struct http_conn *conn);
void http_conn_settle(struct http_conn *conn); /* destroys it, or watches its socket as needed */
bool http_conn_wants_input(const struct http_conn *conn);
/* On a port with both schemes the first byte decides. False: it has not arrived yet. */
bool http_conn_choose_scheme(struct http_conn *conn);
bool http_conn_handshake(struct http_conn *conn); /* One step. True: the handshake is complete. */
size_t http_conn_read(struct http_conn *conn);    /* once; returns how many bytes */
void http_conn_report(const struct http_conn *conn, enum http_limit limit, uint64_t value);
/* Brings counters.unread_bytes up to date with this connection. */
static inline void http_conn_count_unread(struct http_conn *conn)
{
    size_t unread = http_out_pending(&conn->out) + conn->queued - conn->queued_shared + conn->held;

    conn->server->counters.unread_bytes += (uint64_t)unread - conn->unread;
    conn->unread = unread;
}

/* http_req.c: what the protocols call */
struct http_req *http_req_new(struct http_conn *conn, enum http_version version);
void *http_req_alloc(struct http_req *req, size_t len);
struct http_header *http_req_add_field(struct http_req *req); /* zeroed */
/* Headers are complete. has_body: more may come. */
void http_req_on_headers(struct http_req *req, bool has_body, uint64_t content_length_or_max);
void http_req_on_data(struct http_req *req, const uint8_t *data, size_t len);
void http_req_on_end(struct http_req *req);
void http_req_on_drained(struct http_req *req);
/* on_closed if owed; then the request is gone. */
void http_req_close(struct http_req *req);
/* Drops what is queued of the response. */
void http_req_drop_queue(struct http_req *req);
void http_req_drop_body(struct http_req *req); /* and its admission */
void http_req_pool_free(struct http_server *server);
/* An answer of this library's own, instead of the handler's. why: for the client; may be NULL. */
void http_req_refuse(struct http_req *req, int status, const char *why);
/* Drops an incomplete body, and tells the client that nothing was processed. */
void http_req_refuse_body(struct http_req *req);
/* "content-length" and the like: fields the library writes. */
bool http_header_is_ours(struct bytes name);
struct http_header *http_req_copy_headers(struct http_req *req, const struct http_header *headers,
                                          size_t count);

#endif
