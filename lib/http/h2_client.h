/* The state of a client's HTTP/2 connection, for h2_client.c (output) and h2_client_input.c. */
#ifndef CONCLAVE_HTTP_H2_CLIENT_H
#define CONCLAVE_HTTP_H2_CLIENT_H

#include "lib/http/h2_block.h"
#include "lib/http/h2_encoder.h"
#include "lib/http/h2_frame.h"
#include "lib/http/http_client_internal.h"

struct h2c {
    struct http_client *client;
    struct bytes scheme, authority;
    struct buf out;             /* frames that are made, in order */
    struct list waiting;        /* calls without a stream: held, or beyond streams_max */
    struct list sending;        /* streams with data and a window for it */
    struct http_call **buckets; /* open streams by ID */
    size_t bucket_count, stream_count;
    uint32_t next_id, streams_max;
    int64_t send_window, stream_send_window; /* of the connection; of a new stream */
    uint32_t recv_window, stream_recv_window;
    uint32_t recv_credit; /* consumed, and not yet returned to the server */
    unsigned int acks;    /* in `out` */
    bool has_settings;

    struct h2_reader reader;
    struct h2_decoder decoder;
    struct h2_encoder encoder;
};

/* h2_client_stream.c: frames, and the table of streams. */
void h2c_put_frame(struct h2c *h2, uint8_t type, uint8_t flags, uint32_t id, struct bytes payload);
void h2c_put_number(struct h2c *h2, uint8_t type, uint32_t id, uint32_t number);

static inline struct http_call **h2c_bucket(const struct h2c *h2, uint32_t id)
{
    return &h2->buckets[id >> 1 & (h2->bucket_count - 1)];
}

static inline struct http_call **h2c_slot(const struct h2c *h2, uint32_t id)
{
    struct http_call **slot = h2c_bucket(h2, id);

    while (*slot != NULL && (*slot)->stream_id != id)
        slot = &(*slot)->bucket_next;
    return slot;
}
void h2c_add_stream(struct h2c *h2, struct http_call *call); /* gives it the next ID */
void h2c_forget(struct h2c *h2, struct http_call *call);     /* waiting or open; twice is fine */
/* The call ends from the flush hook: with RST_STREAM, or as one that the server has not seen. */
void h2c_reset(struct h2c *h2, struct http_call *call, int error, uint32_t code);
void h2c_refuse(struct h2c *h2, struct http_call *call);
void h2c_schedule(struct h2c *h2, struct http_call *call); /* if it has something to send now */
void h2c_consumed(struct http_call *call, size_t len);
void h2c_show_progress(struct http_call *call);

/* h2_client_input.c. 0 or -EPROTO. */
int h2c_input(struct http_client *client, const uint8_t *data, size_t len);

#endif
