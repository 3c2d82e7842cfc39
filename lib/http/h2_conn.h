/* The state of a server's HTTP/2 connection, for h2_conn.c (output) and h2_conn_input.c. */
#ifndef CONCLAVE_HTTP_H2_CONN_H
#define CONCLAVE_HTTP_H2_CONN_H

#include "lib/http/h2_block.h"
#include "lib/http/h2_encoder.h"
#include "lib/http/h2_frame.h"
#include "lib/http/http_internal.h"

struct h2 {
    struct http_conn *conn;
    struct hmap streams;     /* open ones by ID */
    struct http_req *newest; /* of them, whose DATA usually comes next; may be NULL */
    uint32_t last_id;        /* the highest that the client has used */
    uint32_t goaway_id;      /* streams above it are not processed */
    bool is_ending;          /* the connection closes after its last stream */
    bool has_preface, has_settings;

    /* A request is in at most one of these, by its send_link. */
    struct list fresh;    /* has something to send, and has not had a turn for it */
    struct list bulk;     /* has more data than one frame, or waits for the connection's window */
    struct list shut;     /* waits for its own window */
    struct list drained;  /* its on_drained is due */
    struct list reset;    /* its on_closed is due */
    struct buf control;   /* frames other than HEADERS and DATA; they go first */
    size_t acks;          /* among those */
    size_t heads_due;     /* responses whose HEADERS wait */
    size_t through_bytes; /* written ahead of the flush in this turn */
    int64_t send_window, stream_send_window; /* of the connection; of a new stream */
    uint32_t frame_bytes;                    /* of the DATA that we send */
    uint32_t stream_recv_window;             /* as last announced */

    struct {
        uint32_t size;
        uint32_t received;        /* and not yet returned */
        uint32_t burst;           /* received since burst_ms */
        uint64_t burst_ms, total; /* the latter at this size */
        uint64_t settings_ms;     /* when our first SETTINGS were made; 0: acknowledged */
    } window;                     /* the connection's, for receiving */

    uint64_t data_ms;   /* when DATA was last sent, or began to wait */
    uint64_t resets_ms; /* when the period of `resets` began */
    uint64_t resets;
    uint64_t ping_ms; /* when the client last pinged; 0: never */
    unsigned int ping_strikes;
    bool pings_forgiven;    /* something was sent since the last one */
    uint64_t keepalive_ms;  /* when we pinged; 0: no answer is awaited */
    uint64_t drain_ms;      /* when the shutdown notice was sent; 0: not, or the final one is out */
    const char *error_text; /* for the GOAWAY of a connection error */

    struct h2_reader reader;
    struct h2_decoder decoder;
    struct h2_encoder encoder;
};

static inline int64_t h2_send_window(const struct h2 *h2, const struct http_req *req)
{
    return h2->stream_send_window + req->send_credit;
}

/* h2_conn.c */
struct buf *h2_control(struct h2 *h2); /* to append a frame to */
void h2_put_goaway(struct h2 *h2, uint32_t last_id, uint32_t code, const char *text);
void h2_drain_finally(struct h2 *h2);
void h2_schedule(struct h2 *h2, struct http_req *req); /* it has something to send */

/* h2_conn_input.c */
int h2_input(struct http_conn *conn, const uint8_t *data, size_t len);
void h2_start_conn_window(struct h2 *h2);
void h2_open_window(struct http_req *req); /* as far as its body may arrive */
void h2_announce_window(struct http_conn *conn);

#endif
