/*
 * HTTP/2 frames, for the reader alone, a server and a client. The second byte is the size of the pieces.
 * Any split must give the same frames, header blocks must decode as with nghttp2, and whatever our
 * side sends must be valid frames.
 */
#include <assert.h>
#include <nghttp2/nghttp2.h>
#include <sys/socket.h>
#include <unistd.h>

#include "lib/http/h2_block.h"
#include "lib/http/h2_encoder.h"
#include "lib/http/h2_frame.h"
#include "lib/http/http_client.h"
#include "lib/http/http_server.h"
#include "lib/client/incarnation.h"
#include "tests/fuzz/fuzz_socket.h"

enum part { FRAMES, REQUESTS, RESPONSES };
enum { HEADER_BYTES_MAX = 1024, BODY_BYTES_MAX = 2048, CALLS = 3 };

/* ---- frames ---- */

struct reading {
    struct h2_reader reader;
    struct h2_decoder decoder;
    nghttp2_hd_inflater *inflater;
    struct buf seen;
    uint32_t error;
};

static void compare_with_nghttp2(nghttp2_hd_inflater *inflater, struct bytes encoded,
                                 const struct h2_block *block)
{
    bool has_fields = !block->is_malformed && block->bytes <= HEADER_BYTES_MAX;
    size_t count = 0;

    for (int flags = 0; (flags & NGHTTP2_HD_INFLATE_FINAL) == 0;) {
        nghttp2_nv nv;
        ssize_t used = nghttp2_hd_inflate_hd2(inflater, &nv, &flags, encoded.data, encoded.len, 1);

        assert(used >= 0);
        encoded = bytes_after(encoded, (size_t)used);
        if (!has_fields || (flags & NGHTTP2_HD_INFLATE_EMIT) == 0 || nv.name[0] == ':')
            continue;
        assert(count < block->count);
        assert(nghttp2_check_header_name(nv.name, nv.namelen));
        assert(bytes_eq(block->fields[count].name, bytes_of(nv.name, nv.namelen)));
        assert(bytes_eq(block->fields[count].value, bytes_of(nv.value, nv.valuelen)));
        count++;
    }
    nghttp2_hd_inflate_end_headers(inflater);
    assert(!has_fields || count == block->count);
}

static uint32_t on_frame(void *user, const struct h2_frame *f)
{
    struct reading *r = user;
    struct h2_block *block;

    buf_append_bytes(&r->seen, f->payload);
    if (f->type != NGHTTP2_DATA || (f->flags & NGHTTP2_FLAG_END_STREAM) != 0)
        h2_put_frame(&r->seen, f->type, f->flags, f->id, BYTES_EMPTY);
    if (f->type != NGHTTP2_HEADERS)
        return 0;
    block = h2_decode(&r->decoder, f->payload);
    if (block == NULL)
        return NGHTTP2_COMPRESSION_ERROR;
    compare_with_nghttp2(r->inflater, f->payload, block);
    h2_block_unref(block);
    return 0;
}

static bool take_piece(void *user, struct bytes piece)
{
    struct reading *r = user;

    r->error = h2_read(&r->reader, piece, on_frame, r);
    return r->error == 0;
}

static uint32_t transcribe(struct bytes input, size_t step, bool has_requests, struct buf *ret)
{
    struct reading r = {.reader.block_bytes_max = 4 * HEADER_BYTES_MAX};

    h2_decoder_init(&r.decoder, has_requests, HEADER_BYTES_MAX);
    nghttp2_hd_inflate_new(&r.inflater);
    fuzz_feed(input, step, take_piece, &r);
    nghttp2_hd_inflate_del(r.inflater);
    h2_decoder_fini(&r.decoder);
    h2_reader_fini(&r.reader);
    *ret = r.seen;
    return r.error;
}

static void read_frames(struct bytes input)
{
    CLEANUP(buf_fini) struct buf whole = BUF_INIT, split = BUF_INIT;
    size_t step = fuzz_take_byte(&input) + 1U;
    uint32_t whole_error = transcribe(input, SIZE_MAX, step % 2 == 0, &whole);
    uint32_t split_error = transcribe(input, step, step % 2 == 0, &split);

    assert(whole_error == split_error);
    assert(bytes_eq(buf_bytes(&whole), buf_bytes(&split)));
}

static void check_output(struct bytes output, bool has_requests)
{
    CLEANUP(buf_fini) struct buf seen = BUF_INIT;
    uint32_t error = transcribe(output, SIZE_MAX, has_requests, &seen);

    assert(error == 0);
}

static void make_pair(int fds[2])
{
    if (socketpair(AF_UNIX, SOCK_STREAM | SOCK_NONBLOCK, 0, fds) != 0)
        PANIC("cannot create sockets");
}

/* ---- a server that echoes bodies; `user` counts the open requests ---- */

static enum http_body_mode on_headers(void *user, struct http_req *req, size_t *body_bytes_max)
{
    ++*(int *)user;
    fuzz_touch(http_req_authority(req));
    if (!bytes_eq(http_req_path(req), BYTES_LIT("/stream")))
        return HTTP_BODY_BUFFER;
    http_respond_begin(req, 200, NULL, 0);
    return HTTP_BODY_STREAM;
}

static void on_request(void *user, struct http_req *req)
{
    assert(http_req_body(req).len <= BODY_BYTES_MAX);
    http_respond_text(req, 200, NULL, http_req_body(req));
}

static void on_data(void *user, struct http_req *req, struct bytes data)
{
    http_respond_data(req, &data, 1);
}

static void on_end(void *user, struct http_req *req)
{
    http_respond_end(req, NULL, 0);
}

static void on_closed(void *user, struct http_req *req)
{
    --*(int *)user;
}

static void read_requests(struct bytes input)
{
    static const struct http_handler handler = {.on_headers = on_headers,
                                                .on_request = on_request,
                                                .on_data = on_data,
                                                .on_end = on_end,
                                                .on_closed = on_closed};
    CLEANUP(buf_fini) struct buf sent = BUF_INIT, output = BUF_INIT;
    struct http_limits limits = http_limits_default;
    size_t step = fuzz_take_byte(&input);
    struct http_server *server;
    int fds[2], open_count = 0;

    limits.header_bytes_max = HEADER_BYTES_MAX;
    limits.body_bytes_max = BODY_BYTES_MAX;
    limits.streams_max = CALLS;
    server = http_server_new(fuzz_loop(), &handler, &open_count, &limits);
    make_pair(fds);
    if (http_server_adopt(server, fds[0]) != 0)
        PANIC("the server refuses the socket");
    buf_append_bytes(&sent, BYTES_LIT(NGHTTP2_CLIENT_MAGIC));
    buf_append_bytes(&sent, input);
    fuzz_converse(fds[1], buf_bytes(&sent), step, &output);
    http_server_free(server);
    close(fds[1]);
    assert(open_count == 0);
    check_output(buf_bytes(&output), false);
}

/* ---- a client; `user` counts the open calls ---- */

static void on_call_data(void *user, struct http_call *call, struct bytes data)
{
    assert(http_call_status(call) != 0);
    fuzz_touch(data);
}

static void on_call_closed(void *user, struct http_call *call, int error)
{
    assert(error != 0 || http_call_status(call) != 0);
    fuzz_touch(http_call_trailer(call, "grpc-status"));
    incarnation_of_response(call);
    --*(int *)user;
}

static void on_disconnected(void *user, struct http_client *client, int error)
{
    assert(*(int *)user == 0);
}

static void read_responses(struct bytes input)
{
    static const struct http_client_handler handler = {.on_disconnected = on_disconnected};
    static const struct http_call_handler calls = {.on_data = on_call_data,
                                                   .on_closed = on_call_closed};
    CLEANUP(buf_fini) struct buf output = BUF_INIT;
    size_t step = fuzz_take_byte(&input);
    int fds[2], open_count = CALLS;
    const struct http_client_options options = {
        .version = HTTP_VERSION_2, .header_bytes_max = HEADER_BYTES_MAX, .fd = &fds[0]};
    struct http_client *client;

    make_pair(fds);
    client = http_client_connect(fuzz_loop(), "127.0.0.1", 0, &options, &handler, &open_count);
    for (int i = 0; i < CALLS; i++)
        http_call_start(client, &(struct http_call_args){.method = BYTES_LIT("POST"),
                                                         .path = BYTES_LIT("/"),
                                                         .body = &BYTES_LIT("body"),
                                                         .body_count = 1,
                                                         .body_open = i == 1,
                                                         .paced = i == 1,
                                                         .handler = &calls,
                                                         .user = &open_count});
    fuzz_converse(fds[1], input, step, &output);
    http_client_free(client);
    close(fds[1]);
    assert(open_count == 0);
    if (output.len > 0)
        check_output(bytes_after(buf_bytes(&output), NGHTTP2_CLIENT_MAGIC_LEN), true);
}

static void run(struct bytes input)
{
    static fuzz_part *const parts[] = {
        [FRAMES] = read_frames, [REQUESTS] = read_requests, [RESPONSES] = read_responses};

    fuzz_run_part(parts, ARRAY_LEN(parts), input);
}

/* ---- seeds ---- */

static void put_settings(struct buf *b)
{
    static const uint32_t values[] = {4096, 0, 100, 3, 16384, 8192};
    uint8_t settings[ARRAY_LEN(values)][H2_SETTING_BYTES];

    for (size_t i = 0; i < ARRAY_LEN(values); i++)
        h2_store_setting(settings[i], (uint8_t)(i + 1), values[i]);
    h2_put_frame(b, NGHTTP2_SETTINGS, 0, 0, bytes_of(settings, sizeof(settings)));
}

static void add_connection(struct fuzz_corpus *c, enum part part, const char *first,
                           const char *later)
{
    CLEANUP(buf_fini) struct buf b = BUF_INIT;
    struct h2_encoder e = {0};

    buf_append_u8(&b, part == REQUESTS ? 41 : 40);
    put_settings(&b);
    h2_put_frame(&b, NGHTTP2_SETTINGS, NGHTTP2_FLAG_ACK, 0, BYTES_EMPTY);
    fuzz_put_headers(&b, &e, 1, 0, bytes_str(first));
    h2_put_frame(&b, NGHTTP2_DATA, NGHTTP2_FLAG_PADDED | NGHTTP2_FLAG_END_STREAM, 1,
                 BYTES_LIT("\2hello\0\0"));
    fuzz_add_kind(c, part, buf_bytes(&b));
    fuzz_put_headers(&b, &e, 3, 0, bytes_str(later));
    fuzz_put_headers(&b, &e, 5, 0, bytes_str(later));
    h2_put_frame(&b, NGHTTP2_DATA, 0, 3, BYTES_LIT("more"));
    h2_put_number(&b, NGHTTP2_WINDOW_UPDATE, 3, 100);
    h2_put_number(&b, NGHTTP2_WINDOW_UPDATE, 0, 100);
    put_settings(&b);
    h2_put_frame(&b, NGHTTP2_PRIORITY, 0, 3, BYTES_LIT("\0\0\0\1\7"));
    h2_put_frame(&b, NGHTTP2_PING, 0, 0, BYTES_LIT("12345678"));
    h2_put_frame(&b, NGHTTP2_HEADERS, NGHTTP2_FLAG_END_STREAM | NGHTTP2_FLAG_PRIORITY, 3,
                 BYTES_LIT("\0\0\0\0\7\0\13grpc-"));
    h2_put_frame(&b, NGHTTP2_CONTINUATION, NGHTTP2_FLAG_END_HEADERS, 3, BYTES_LIT("status\0010"));
    h2_put_number(&b, NGHTTP2_RST_STREAM, 5, NGHTTP2_CANCEL);
    fuzz_put_headers(&b, &e, 7, NGHTTP2_FLAG_END_STREAM, bytes_str(later));
    h2_put_frame(&b, NGHTTP2_GOAWAY, 0, 0, BYTES_LIT("\0\0\0\3\0\0\0\0bye"));
    fuzz_add_kind(c, part, buf_bytes(&b));
    fuzz_add_kind(c, FRAMES, buf_bytes(&b));
}

static void seed(struct fuzz_corpus *c)
{
    add_connection(c, REQUESTS,
                   ":method: POST\n:scheme: http\n:path: /\n:authority: a\ncontent-length: 5",
                   ":method: POST\n:scheme: http\n:path: /stream\nhost: a\nte: trailers");
    add_connection(c, RESPONSES, ":status: 200\ncontent-length: 5",
                   ":status: 200\nx-conclave-incarnation: 1f a,b");
    add_connection(c, RESPONSES, ":status: 100", ":status: 204");
}

const struct fuzz_target fuzz_h2 = {
    .name = "h2", .runs = 2000, .long_runs = 20000, .seed = seed, .run = run};
