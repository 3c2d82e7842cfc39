/*
 * Errors as JSON: in the forms of all of etcd's gateways at once, so that every client finds what it
 * knows. Up to 3.5 the text is in "error" and "message", and a stream's error is an object with
 * grpc_code, http_code and http_status; from 3.6 on there are "code" and "message" alone.
 *
 *     {"error":TEXT,"code":3,"message":TEXT}
 *     {"error":{"grpc_code":14,"http_code":503,"message":TEXT,"http_status":TEXT,"code":14}}
 *
 * A stream that fails before its first message has "code" and "message" beside that object too.
 */
#ifndef CONCLAVE_JSON_JSON_ERROR_H
#define CONCLAVE_JSON_JSON_ERROR_H

#include "lib/api/grpc_code.h"
#include "lib/util/buf.h"

enum json_error_place { JSON_ERROR_UNARY, JSON_ERROR_BEFORE_STREAM, JSON_ERROR_IN_STREAM };

/* grpc-gateway v2, runtime.HTTPStatusFromCode */
int json_http_status(enum grpc_code code);

/* Appends the object. */
void json_error_put(struct buf *b, enum json_error_place place, enum grpc_code code,
                    const char *text);

#endif
