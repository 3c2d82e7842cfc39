/*
 * Turns the response of a call into JSON text, no faster than the client reads it.
 *
 * The input is framed as in gRPC and cut anywhere. A small message is encoded whole. A large one is
 * encoded in fragments, and what the client is not ready for waits here in its shorter wire form.
 */
#ifndef CONCLAVE_SERVER_JSON_OUTPUT_H
#define CONCLAVE_SERVER_JSON_OUTPUT_H

#include "lib/api/grpc_code.h"
#include "lib/json/json_encoder.h"
#include "lib/util/containers/list.h"

struct server_call;
struct shared_bytes;

struct json_output_ops {
    /* A fragment of one message's text. */
    void (*send)(struct server_call *call, struct bytes text, bool is_first, bool is_last);
    /* Follows the last message. It is not called if the response has been cut off within one. */
    void (*end)(struct server_call *call, enum grpc_code code, const char *text);
};

struct json_output {
    struct server_call *call;
    const struct json_output_ops *ops;
    struct list backlog;
    size_t copied_bytes; /* of the backlog; the rest is shared */
    struct buf framed;   /* the prefix of the current message, and a small message itself */
    size_t left;         /* bytes of the current message that are still to come */
    bool is_large, has_sent, has_failed;
    struct json_encoder encoder;
    struct buf text;
    enum grpc_code end_code;
    char *end_text; /* not NULL: the end waits for the backlog */
};

void json_output_init(struct json_output *o, struct server_call *call,
                      const struct json_output_ops *ops);
void json_output_fini(struct json_output *o);

void json_output_write(struct json_output *o, struct bytes framed);
void json_output_write_shared(struct json_output *o, struct shared_bytes *shared, size_t off,
                              size_t len);
void json_output_reply(struct json_output *o, struct bytes message); /* a whole unary response */
void json_output_end(struct json_output *o, enum grpc_code code, const char *text);
/* Instead of json_output_end: drops what has not been sent. Returns false if the response has
 * already ended, because a message was malformed. */
bool json_output_abandon(struct json_output *o);
/* The client has taken all text: continues with the backlog. */
void json_output_resume(struct json_output *o);

#endif
