/* gRPC's Unavailable does not tell a proxy without members from a busy member, so this text does. */
#ifndef CONCLAVE_GRPC_PROXY_ERROR_H
#define CONCLAVE_GRPC_PROXY_ERROR_H

/* The causes follow it. */
#define PROXY_NO_MEMBER_TEXT "httpproxy: zero endpoints currently available"

#endif
