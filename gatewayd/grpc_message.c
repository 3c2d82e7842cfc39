#include "gatewayd/grpc_message.h"

#include "gatewayd/gatewayd.h"
#include "lib/grpc/grpc_compression.h"
#include "lib/http/http_server.h"
#include "lib/util/xmalloc.h"

enum { RECEIVE_OVERHEAD_BYTES = 512 << 10 }; /* etcd: grpcOverheadBytes */

size_t grpc_message_limit(const struct gatewayd *gw)
{
    return gw->conf->max_request_bytes + RECEIVE_OVERHEAD_BYTES;
}

bool grpc_takes_encoding(struct grpc_call *call)
{
    CLEANUP(freep) char *error = grpc_encoding_check(http_req_header(call->req, "grpc-encoding"));

    if (error != NULL)
        grpc_fail(call, GRPC_UNIMPLEMENTED, error);
    return error == NULL;
}

/* Of a message that came with `flag` in its prefix: replaces it by what it was before the client
 * compressed it, valid until the next one. False: the call has failed. */
static bool uncompress(struct grpc_call *call, uint8_t flag, struct bytes *message)
{
    CLEANUP(freep) char *error = NULL;
    enum grpc_code code;

    if (flag == 0)
        return true;
    if (flag != 1) {
        error = xasprintf("grpc: received unexpected payload format %u", flag);
        grpc_fail(call, GRPC_INTERNAL, error);
        return false;
    }
    error = grpc_uncompress(http_req_header(call->req, "grpc-encoding"), *message,
                            grpc_message_limit(call->gw), &call->uncompressed, &code);
    if (error != NULL) {
        grpc_fail(call, code, error);
        return false;
    }
    *message = buf_bytes(&call->uncompressed);
    return true;
}

/* Refuses a length that no message may have. */
static bool fits(struct grpc_call *call, size_t len)
{
    size_t max = grpc_message_limit(call->gw);
    CLEANUP(freep) char *text = NULL;

    if (len <= max)
        return true;
    text = xasprintf("grpc: received message larger than max (%zu vs. %zu)", len, max);
    grpc_fail(call, GRPC_RESOURCE_EXHAUSTED, text);
    return false;
}

bool grpc_unwrap(struct grpc_call *call)
{
    struct bytes body = http_req_body(call->req);
    const char *error = NULL;

    if (body.len >= GRPC_PREFIX_BYTES && !fits(call, grpc_frame_len(body.data)))
        return false;
    if (body.len == 0)
        error = "cardinality violation: received no request message from "
                "non-client-streaming RPC";
    else if (body.len < GRPC_PREFIX_BYTES ||
             grpc_frame_len(body.data) > body.len - GRPC_PREFIX_BYTES)
        error = "unexpected EOF";
    else if (grpc_frame_len(body.data) < body.len - GRPC_PREFIX_BYTES)
        error = "cardinality violation: received multiple request messages for "
                "non-client-streaming RPC";
    if (error != NULL) {
        grpc_fail(call, GRPC_INTERNAL, error);
        return false;
    }
    call->message = bytes_of(body.data + GRPC_PREFIX_BYTES, body.len - GRPC_PREFIX_BYTES);
    return uncompress(call, body.data[0], &call->message);
}

bool grpc_next_message(struct grpc_call *call, struct bytes *data, struct bytes *ret)
{
    uint8_t flag;

    if (call->ended || data->len < GRPC_PREFIX_BYTES)
        return false;
    flag = data->data[0];
    return fits(call, grpc_frame_len(data->data)) && grpc_frame_next(data, ret) &&
           uncompress(call, flag, ret);
}
