/* The gRPC calls that the proxy makes itself: in whose name they run, how they start and how they end. */
#ifndef CONCLAVE_PROXYD_GRPC_CALL_H
#define CONCLAVE_PROXYD_GRPC_CALL_H

#include "lib/api/grpc_code.h"
#include "lib/grpc/grpc_frame.h"
#include "lib/http/http_client.h"

#define GRPC_EMPTY_FRAME BYTES_LIT("\0\0\0\0\0")

struct server_request;

/* The metadata of the client that a call is made for. */
struct caller {
    char *token;         /* owned; NULL: not sent */
    char *forwarded_for; /* likewise */
    const char *ticket;  /* borrowed from a ticket_holder, and NULL in a copy */
    uint32_t connection; /* server_request_connection_hash; 0: not sent */
    const char *console; /* forward_console_of */
    bool requires_leader;
    bool is_passive;                /* the call does not keep the token from expiring */
    struct server_request *request; /* borrowed, and NULL in a copy; it is told its user */
};
struct caller caller_copy(const struct caller *from);
void caller_fini(struct caller *caller);

struct grpc_call_args {
    const char *proxy_id, *path;
    const struct caller *caller; /* NULL: nobody */
    struct bytes frames;
    bool stays_open, repeatable, skips_hold;
    bool asks_incarnation;
    const struct http_call_handler *handler;
    bool paced; /* as in struct http_call_args */
    void *user;
};
/* As http_call_start. */
struct http_call *grpc_call_start(struct http_client *client, const struct grpc_call_args *args);

/* From on_closed. An answer without a status counts as GRPC_UNAVAILABLE. */
int grpc_status_of_call(const struct http_call *call, int error);
struct bytes grpc_message_of_call(const struct http_call *call);
/* Makes the user that a member's response names the user of `r`, which may be NULL. */
void call_note_user(struct server_request *r, const struct http_call *upstream);
/* The response is this proxy's own refusal of a request that has come back to it. */
bool call_came_back(const struct http_call *call);

#define REFUSAL_NOT_SENT BYTES_LIT("httpproxy: the member did not take the request")

/* These tell from the text of an error that the request was refused before anything was executed. */
bool refusal_is_of_learner(struct bytes text);
bool refusal_is_of_one_member(struct bytes text); /* Waiting for that member does not help. */
bool refusal_is_harmless(struct bytes text);
/* After this status, a call that is safe to repeat may succeed at another member. */
bool refusal_is_temporary(int code, struct bytes text);

#endif
