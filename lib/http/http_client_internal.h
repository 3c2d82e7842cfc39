/*
 * For the client's files: http_client.c (connection), http_client_call.c and one file per protocol
 * behind struct http_client_proto. As on the server's side, a connection ends only at the top of
 * its own stack; before that it is marked.
 */
#ifndef CONCLAVE_HTTP_HTTP_CLIENT_INTERNAL_H
#define CONCLAVE_HTTP_HTTP_CLIENT_INTERNAL_H

#include "lib/http/http_client.h"
#include "lib/http/http_internal.h"

enum {
    HTTP_CALL_ARENA_BYTES = 512,
    HTTP_CALL_FIELDS = 8,
    HTTP_CALL_POOL_MAX = 1024,
    HTTP_CALL_WINDOW_BYTES = 1024 * 1024, /* unless the options name another */
};

/* A proxy has thousands in flight, so what every call touches comes first and lies together. */
struct http_call {
    struct list link; /* client->calls, client->over, or the pool */
    struct http_client *client;
    const struct http_call_handler *handler;
    void *user;
    uint64_t deadline_ms;
    int status;
    int error; /* what on_closed will say; 0 until known */
    uint32_t reset_code;
    bool open;        /* more body may follow */
    bool started;     /* HTTP/1.1: its head has been written */
    bool answer_over; /* the answer is complete */
    bool head;
    bool headers_told;
    bool paced, secret, repeatable;

    /* HTTP/2 */
    bool has_stream, request_over, skips_hold;
    uint32_t stream_id;              /* 0: it never had a stream */
    uint32_t recv_used, recv_credit; /* of its window; the part of that which is consumed */
    int64_t send_window;
    uint64_t length_left;       /* of the response's content-length; UINT64_MAX: it has none */
    struct h2_block *blocks[2]; /* of the headers and the trailers; one reference each */
    struct bytes state[HTTP_CALL_STATES];
    struct http_call *bucket_next;
    struct list queue_link; /* while it waits for a stream, or has data to send */

    struct http_chunk_queue chunks;
    size_t queued;
    size_t unconsumed;          /* of a paced call's response */
    struct http_header *fields; /* headers, then trailers */
    size_t field_count;
    size_t field_cap;
    size_t trailer_start; /* index of the first trailer */
    size_t header_bytes;
    struct buf text; /* HTTP/1.1: the request's head, then where fields point */
    void *overflow;
    size_t arena_used;
    struct http_header *request_fields; /* HTTP/2, while it waits for a stream */
    size_t request_field_count;
    struct http_header inline_fields[HTTP_CALL_FIELDS];
    _Alignas(16) uint8_t arena[HTTP_CALL_ARENA_BYTES];
};

struct http_client_proto {
    void (*start)(struct http_client *client);
    void (*call)(struct http_call *call,
                 const struct http_call_args *args); /* call->error on failure */
    void (*data)(struct http_call *call);            /* pieces were queued, or !open now */
    void (*cancel)(struct http_call *call);
    int (*input)(struct http_client *client, const uint8_t *data, size_t len);
    void (*eof)(struct http_client *client);
    int (*produce)(struct http_client *client);
    void (*ping)(struct http_client *client);             /* NULL: it cannot */
    void (*consumed)(struct http_call *call, size_t len); /* NULL: likewise */
    void (*show_progress)(struct http_call *call);        /* NULL: likewise */
    uint32_t (*streams_max)(const struct http_client *client);
    void (*release)(struct http_call *call);
    void (*fini)(struct http_client *client);
};
extern const struct http_client_proto h1_client_proto;
extern const struct http_client_proto h2_client_proto;

struct http_client {
    struct loop *loop;
    const struct http_client_handler *handler;
    void (*on_goaway)(void *user, struct http_client *client);
    void (*on_settings)(void *user, struct http_client *client);
    void *user;
    const struct http_client_proto *proto;
    void *proto_state;
    struct transport transport;
    struct loop_io *io;
    unsigned int io_events;
    struct loop_hook *flush;
    struct loop_timer *timer;
    uint64_t timer_ms; /* when it fires; 0: not armed */
    uint64_t connect_deadline_ms;
    uint64_t keepalive_ms, keepalive_timeout_ms; /* 0: no pings */
    uint64_t heard_ms, pinged_ms;                /* pinged_ms 0: not since it was heard */
    struct http_scratch scratch;
    bool wrote_secret; /* what was written last is wiped */
    struct http_blocks blocks;
    struct http_out out;
    struct http_chunk_queue spent;
    struct list calls;
    size_t call_count;
    struct list over; /* calls whose on_closed is due from the flush hook */
    struct list pool;
    size_t pool_count;
    size_t header_bytes_max;
    uint32_t window_bytes;
    uint64_t bytes_out;
    struct http_client_load load;
    bool held;
    uint32_t first_unsent_id; /* HTTP/2: streams from here on have not left */
    char *authority;
    char *tls_error; /* NULL: none */
    struct tls_refusal tls_refusal;
    int error;
    bool socket_up;
    bool connected;     /* and, with TLS, its handshake is over */
    bool ending;        /* takes no more calls */
    bool down;          /* to be ended at the next safe place */
    bool told;          /* on_disconnected was called */
    unsigned int depth; /* callbacks on the stack */
};

/* Marks the connection as over. */
void http_client_down(struct http_client *client, int error);
void http_client_on_goaway(struct http_client *client);
void http_client_dirty(struct http_client *client);
/* on_closed, and the call is gone. */
void http_call_over(struct http_call *call, int error);
/* The same, later, from the flush hook. */
void http_call_over_later(struct http_call *call, int error);
void *http_call_alloc(struct http_call *call, size_t len);
void http_call_push(struct http_call *call, const struct bytes *pieces,
                    size_t count); /* to the body */
struct http_header *http_call_add_field(struct http_call *call);
void http_call_on_headers(struct http_call *call, int status);
void http_call_on_data(struct http_call *call, const uint8_t *data, size_t len);
void http_call_on_trailers(struct http_call *call);

/* http_client_call.c */
void http_call_free(struct http_call *call);
void http_client_timer_want(struct http_client *client, uint64_t at_ms);
void http_client_watch_silence(struct http_client *client);
void http_client_heard(struct http_client *client);
uint64_t http_client_check_silence(struct http_client *client, uint64_t now_ms);
void http_call_cancel_with(struct http_call *call, int error);

#endif
