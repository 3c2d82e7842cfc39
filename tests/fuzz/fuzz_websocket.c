/* WebSocket frames of a client, whole or in pieces of a length that the first byte says. */
#include <assert.h>
#include <errno.h>
#include <stdlib.h>
#include <string.h>

#include "lib/http/websocket.h"
#include "lib/util/macros.h"
#include "tests/fuzz/fuzz.h"

enum { MESSAGE_BYTES_MAX = 4096 };

/* False: the connection is over. */
static bool take_piece(struct websocket *ws, struct bytes piece)
{
    struct websocket_event e;
    int r;

    while ((r = websocket_next(ws, &piece, &e)) == 0) {
        fuzz_touch(e.payload);
        assert(e.payload.len <= MESSAGE_BYTES_MAX);
        if (e.opcode == WEBSOCKET_CLOSE)
            return false;
    }
    assert(ws->message.len <= MESSAGE_BYTES_MAX);
    return r <= 0;
}

static void run(struct bytes input)
{
    size_t step = input.len > 0 && input.data[0] != 0 ? input.data[0] : SIZE_MAX;
    struct websocket ws;
    bool goes_on = true;

    websocket_init(&ws, MESSAGE_BYTES_MAX);
    for (size_t at = 1, n; at < input.len && goes_on; at += n) {
        uint8_t *piece; /* of its own, so that reading too far shows */

        n = MIN(step, input.len - at);
        piece = malloc(n);
        assert(piece != NULL);
        memcpy(piece, input.data + at, n);
        goes_on = take_piece(&ws, bytes_of(piece, n));
        free(piece);
    }
    websocket_fini(&ws);
}

static void seed(struct fuzz_corpus *c)
{
    /* a text in two parts with a ping between them, and a close that says why */
    static const struct bytes fragments = BYTES_LIT("\x01\x83\1\2\3\4\x60\x60\x60\x89\x82\0\0\0\0pq"
                                                    "\x80\x81\0\0\0\0x");
    static const struct bytes close = BYTES_LIT("\x88\x84\0\0\0\0\x03\xe8hi");
    uint8_t large[8 + 126] = {0x82, 0xfe, 0, 126};

    fuzz_add_kind(c, 0, fragments);
    fuzz_add_kind(c, 3, fragments);
    fuzz_add_kind(c, 0, close);
    fuzz_add_kind(c, 0, bytes_of(large, sizeof(large)));
}

const struct fuzz_target fuzz_websocket = {
    .name = "websocket", .runs = 40000, .long_runs = 100000, .seed = seed, .run = run};
