/* The fronts that every server has. pipeline.c puts them in order. */
#ifndef CONCLAVE_SERVER_FRONTS_H
#define CONCLAVE_SERVER_FRONTS_H

#include "lib/api/grpc_code.h"
#include "lib/server/request.h"

extern const struct server_front grpc_front;       /* grpc.c */
extern const struct server_front json_front;       /* json.c */
extern const struct server_front websocket_front;  /* websocket.c */
extern const struct server_front redirect_front;   /* redirect.c */
extern const struct server_front wrong_port_front; /* wrong_port.c */

/* Whether the request is HTTP/2 with gRPC's content type. */
bool grpc_front_recognizes(const struct http_req *req);
/* Ends a request that never became a call with a gRPC status, in the Trailers-Only form. */
void grpc_front_refuse(struct server_request *r, int http_status, enum grpc_code code,
                       const char *text);

#endif
