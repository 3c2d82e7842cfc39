/*
 * Back-pressure and turns in the HTTP server. The HTTP/2 clients are sessions of nghttp2, which
 * check the server's framing and obey its windows. INTAKE_SEEDS lengthens the search.
 */
#include "tests/unit/http_fixture.h"

#include <nghttp2/nghttp2.h>
#include "lib/http/h2_conn.h"
#include "lib/util/prng.h"
#include "lib/wire/wire.h"

enum { KB = 1024, MB = 1024 * 1024, CLIENTS_MAX = 16, PREFIX_BYTES = 5 };

struct upload {
    struct client *client;
    size_t size, sent, stop_at, echoed;
    bool is_over;
    uint32_t error;
};

struct client {
    int fd;
    nghttp2_session *session;
    struct prng *prng; /* not NULL: it pads frames and writes in odd pieces */
    size_t open;
};

struct world {
    struct fixture f;
    struct client clients[CLIENTS_MAX];
    size_t count;
    uint64_t buffered_max;
};

/* A body is one gRPC message whose bytes follow from its size. */
static uint8_t byte_at(size_t size, size_t at)
{
    uint8_t prefix[PREFIX_BYTES] = {0};

    if (at >= PREFIX_BYTES)
        return (uint8_t)size;
    wire_store_be32(prefix + 1, (uint32_t)(size - PREFIX_BYTES));
    return prefix[at];
}

static ssize_t read_body(nghttp2_session *session, int32_t id, uint8_t *to, size_t len,
                         uint32_t *flags, nghttp2_data_source *source, void *user)
{
    struct upload *u = source->ptr;

    len = MIN(len, (u->stop_at != 0 ? u->stop_at : u->size) - u->sent);
    if (len == 0)
        return NGHTTP2_ERR_DEFERRED;
    memset(to, (uint8_t)u->size, len);
    for (size_t i = 0; i < len && u->sent + i < PREFIX_BYTES; i++)
        to[i] = byte_at(u->size, u->sent + i);
    u->sent += len;
    if (u->sent == u->size)
        *flags |= NGHTTP2_DATA_FLAG_EOF;
    return (ssize_t)len;
}

static ssize_t send_bytes(nghttp2_session *session, const uint8_t *data, size_t len, int flags,
                          void *user)
{
    struct client *c = user;
    ssize_t n;

    if (c->prng != NULL && prng_next(c->prng) % 8 == 0)
        len = 1 + prng_next(c->prng) % MIN(len, (size_t)12);
    n = send(c->fd, data, len, MSG_NOSIGNAL);
    return n >= 0 ? n : NGHTTP2_ERR_WOULDBLOCK;
}

static ssize_t select_padding(nghttp2_session *session, const nghttp2_frame *frame, size_t max,
                              void *user)
{
    struct client *c = user;
    size_t padded = frame->hd.length + (c->prng != NULL ? prng_next(c->prng) % 257 : 0);

    return (ssize_t)MIN(padded, max);
}

static int on_echo(nghttp2_session *session, uint8_t flags, int32_t id, const uint8_t *data,
                   size_t len, void *user)
{
    struct upload *u = nghttp2_session_get_stream_user_data(session, id);

    u->echoed += len;
    return 0;
}

static int on_close(nghttp2_session *session, int32_t id, uint32_t error, void *user)
{
    struct upload *u = nghttp2_session_get_stream_user_data(session, id);

    u->is_over = true;
    u->error = error;
    u->client->open--;
    return 0;
}

static struct http_req *newest;

static enum http_body_mode on_headers(void *user, struct http_req *req, size_t *max)
{
    newest = req;
    if (http_req_header(req, "x-prefixed").data != NULL)
        http_req_set_prefixed(req);
    return fx_on_headers(user, req, max);
}

static void world_init(struct world *w, const struct http_limits *limits)
{
    static struct http_handler handler;

    handler = fx_handler;
    handler.on_headers = on_headers;
    memset(w, 0, sizeof(*w));
    w->f.loop = loop_new();
    w->f.server = http_server_new(w->f.loop, &handler, &w->f, limits);
    w->f.fd = -1;
}

static void world_fini(struct world *w)
{
    for (size_t i = 0; i < w->count; i++) {
        nghttp2_session_del(w->clients[i].session);
        close(w->clients[i].fd);
    }
    fx_fini(&w->f);
}

static void turn(struct world *w, uint64_t wait_ms)
{
    for (struct client *c = w->clients; c < w->clients + w->count; c++) {
        uint8_t data[65536];
        ssize_t n;

        while ((n = recv(c->fd, data, sizeof(data), 0)) > 0)
            cr_assert_eq(nghttp2_session_mem_recv(c->session, data, (size_t)n), n);
        if ((n == 0 && c->open != 0) || nghttp2_session_send(c->session) != 0)
            cr_assert_fail("a connection has ended");
    }
    loop_run_once(w->f.loop, wait_ms);
    w->buffered_max = MAX(w->buffered_max, http_server_counters(w->f.server)->buffered_bytes);
}

/* Until no byte moves. */
static void settle(struct world *w)
{
    const struct http_counters *c = http_server_counters(w->f.server);

    for (int quiet = 0; quiet < 4; quiet++) {
        uint64_t before = c->bytes_in + c->bytes_out;

        turn(w, 0);
        if (c->bytes_in + c->bytes_out != before)
            quiet = 0;
    }
}

static struct client *add_client(struct world *w)
{
    struct client *c = &w->clients[w->count++];
    nghttp2_session_callbacks *callbacks;

    c->fd = fx_connect(&w->f);
    nghttp2_session_callbacks_new(&callbacks);
    nghttp2_session_callbacks_set_send_callback(callbacks, send_bytes);
    nghttp2_session_callbacks_set_select_padding_callback(callbacks, select_padding);
    nghttp2_session_callbacks_set_on_data_chunk_recv_callback(callbacks, on_echo);
    nghttp2_session_callbacks_set_on_stream_close_callback(callbacks, on_close);
    nghttp2_session_client_new(&c->session, callbacks, c);
    nghttp2_session_callbacks_del(callbacks);
    nghttp2_submit_settings(c->session, 0, NULL, 0);
    return c;
}

static struct client *connect_client(struct world *w)
{
    struct client *c = add_client(w);

    settle(w);
    return c;
}

enum length { BY_PREFIX, BY_FIELD, UNKNOWN };

static nghttp2_nv field(const char *name, const char *value)
{
    return (nghttp2_nv){(uint8_t *)name, (uint8_t *)value, strlen(name), strlen(value), 0};
}

static void start(struct client *c, struct upload *u, const char *path, size_t size, enum length by)
{
    CLEANUP(freep) char *digits = xasprintf("%zu", size);
    const nghttp2_nv fields[] = {
        field(":method", "POST"),
        field(":scheme", "http"),
        field(":authority", "a"),
        field(":path", path),
        by == BY_PREFIX ? field("x-prefixed", "1") : field("content-length", digits),
    };

    *u = (struct upload){.client = c, .size = size};
    c->open++;
    nghttp2_submit_request(c->session, NULL, fields, ARRAY_LEN(fields) - (by == UNKNOWN),
                           &(nghttp2_data_provider){{.ptr = u}, read_body}, u);
}

static void check_and_answer(struct http_req *req)
{
    struct bytes body = http_req_body(req);

    cr_assert_eq(wire_load_be32(body.data + 1), body.len - PREFIX_BYTES);
    cr_assert_eq(body.data[PREFIX_BYTES], (uint8_t)body.len);
    cr_assert(memcmp(body.data + PREFIX_BYTES, body.data + PREFIX_BYTES + 1,
                     body.len - PREFIX_BYTES - 1) == 0);
    grpc_answer(req, BYTES_LIT("done"));
}

/* Returns how many there were. */
static size_t answer_held(struct fixture *f, size_t max)
{
    size_t count = MIN(max, f->held_count);

    for (size_t i = 0; i < count; i++)
        if (f->held[i] != NULL)
            check_and_answer(f->held[i]);
    f->held_count -= count;
    memmove(f->held, f->held + count, f->held_count * sizeof(struct http_req *));
    return count;
}

static struct http_limits with_room(size_t bytes)
{
    struct http_limits limits = http_limits_default;

    limits.buffered_bytes_max = bytes;
    return limits;
}

static void flood(uint64_t seed)
{
    enum { COUNT = 240, ROOM = 32 * MB };
    static const size_t sizes[] = {40, 1024, 6 * KB, 64 * KB, 300 * KB, MB, MB, MB + MB / 2};
    static struct upload uploads[COUNT];
    struct http_limits limits = with_room(ROOM);
    struct prng prng;
    struct world w;
    size_t answered = 0, count;

    prng_init(&prng, seed);
    world_init(&w, &limits);
    count = 1 + seed % 3 * 5;
    for (size_t i = 0; i < count; i++)
        connect_client(&w)->prng = prng_next(&prng) % 2 == 0 ? &prng : NULL;
    for (size_t i = 0; i < COUNT; i++)
        start(&w.clients[prng_next(&prng) % count], &uploads[i], "/hold",
              sizes[prng_next(&prng) % ARRAY_LEN(sizes)] + prng_next(&prng) % 3 - 1,
              (enum length)(prng_next(&prng) % 3));
    while (answered < COUNT) {
        settle(&w);
        cr_assert(w.f.held_count != 0, "seed %zu: stuck after %zu", (size_t)seed, answered);
        answered += answer_held(&w.f, 1 + prng_next(&prng) % 20);
    }
    settle(&w);
    for (size_t i = 0; i < COUNT; i++)
        cr_assert(uploads[i].is_over && uploads[i].error == 0, "seed %zu", (size_t)seed);
    cr_expect_leq(w.buffered_max, ROOM);
    cr_expect_eq(http_server_counters(w.f.server)->buffered_bytes, 0);
    cr_expect_gt(w.f.limit_hits[HTTP_LIMIT_BODY_WAIT], 0);
    world_fini(&w);
}

Test(http_intake, floods_wait_and_complete)
{
    const char *seeds = getenv("INTAKE_SEEDS");

    for (uint64_t seed = 0; seed < (seeds != NULL ? strtoull(seeds, NULL, 10) : 3); seed++)
        flood(seed);
}

/* nghttp2 ends the connection if a frame breaks its limits, its windows or its HPACK table. */
Test(http_intake, responses_follow_changing_settings)
{
    static const uint32_t tables[] = {0, 60, 4096, 65536}, frames[] = {16384, 20000, 1 << 20},
                          windows[] = {0, 1000, 65535, MB};
    static struct upload uploads[300];
    struct prng prng;
    struct client *c;
    struct world w;

    prng_init(&prng, 1);
    world_init(&w, NULL);
    c = connect_client(&w);
    for (size_t i = 0; i < ARRAY_LEN(uploads); i++) {
        const nghttp2_settings_entry settings[] = {
            {NGHTTP2_SETTINGS_HEADER_TABLE_SIZE, tables[prng_below(&prng, ARRAY_LEN(tables))]},
            {NGHTTP2_SETTINGS_MAX_FRAME_SIZE, frames[prng_below(&prng, ARRAY_LEN(frames))]},
            {NGHTTP2_SETTINGS_INITIAL_WINDOW_SIZE,
             i + 1 < ARRAY_LEN(uploads) ? windows[prng_below(&prng, ARRAY_LEN(windows))] : MB},
        };

        nghttp2_submit_settings(c->session, 0, settings, ARRAY_LEN(settings));
        start(c, &uploads[i], i % 2 == 0 ? "/echo" : "/stream", 6 + prng_below(&prng, 200 * KB),
              BY_FIELD);
        for (uint64_t turns = prng_below(&prng, 8); turns != 0; turns--)
            turn(&w, 0);
    }
    settle(&w);
    for (size_t i = 0; i < ARRAY_LEN(uploads); i++) {
        cr_assert(uploads[i].is_over && uploads[i].error == 0, "%zu: %u", i, uploads[i].error);
        cr_assert_eq(uploads[i].echoed, uploads[i].size);
    }
    world_fini(&w);
}

Test(http_intake, others_get_in_while_a_flood_waits)
{
    struct http_limits limits = with_room(16 * MB);
    struct upload uploads[40], stream, small, large;
    struct client *flooder, *light;
    struct world w;
    size_t held;

    world_init(&w, &limits);
    flooder = connect_client(&w);
    light = connect_client(&w);
    for (size_t i = 0; i < ARRAY_LEN(uploads); i++)
        start(flooder, &uploads[i], "/hold", MB, BY_PREFIX);
    settle(&w);
    held = w.f.held_count;
    cr_expect_eq(held, 4);
    start(flooder, &stream, "/stream", 3 * MB, UNKNOWN);
    start(flooder, &small, "/echo", 50 * KB, BY_PREFIX);
    start(light, &large, "/echo", MB, BY_PREFIX);
    settle(&w);
    cr_expect_eq(stream.echoed, stream.size);
    cr_expect_eq(small.echoed, small.size);
    cr_expect_eq(large.echoed, large.size);
    cr_expect_eq(w.f.held_count, held);
    http_server_drain(w.f.server, 60000, NULL, NULL);
    settle(&w);
    cr_expect_eq(flooder->open, held);
    cr_expect_eq(uploads[ARRAY_LEN(uploads) - 1].error, HTTP_RESET_REFUSED_STREAM);
    world_fini(&w);
}

/* Its small bodies alone exceed the room, and each one that ends is replaced. */
Test(http_intake, no_body_starves_next_to_small_ones_on_many_connections)
{
    enum { FLOODERS = 8, DEPTH = 12, ROUNDS = 8, FIRST = FLOODERS * DEPTH };
    static struct upload uploads[FIRST * (ROUNDS + 1)];
    struct http_limits limits = with_room(8 * MB);
    struct upload large, *next = uploads;
    struct world w;

    world_init(&w, &limits);
    for (size_t i = 0; i < FLOODERS; i++)
        connect_client(&w);
    for (size_t round = 0; round <= ROUNDS * FLOODERS; round++) {
        for (struct client *c = w.clients; c < w.clients + FLOODERS; c++)
            while (c->open < DEPTH)
                start(c, next++, "/hold", 60 * KB, BY_PREFIX);
        settle(&w);
        if (round == 0)
            start(connect_client(&w), &large, "/ok", 100 * KB, BY_PREFIX);
        answer_held(&w.f, FLOODERS);
        settle(&w);
    }
    cr_expect(large.is_over && large.error == 0);
    for (size_t i = 0; i < FIRST; i++)
        cr_assert(uploads[i].is_over && uploads[i].error == 0, "%zu", i);
    world_fini(&w);
}

Test(http_intake, a_smaller_body_passes_a_flood_on_many_connections)
{
    struct http_limits limits = with_room(32 * MB);
    struct upload uploads[CLIENTS_MAX - 1], smaller;
    struct world w;

    world_init(&w, &limits);
    for (size_t i = 0; i < ARRAY_LEN(uploads); i++)
        start(connect_client(&w), &uploads[i], "/hold", MB, BY_PREFIX);
    settle(&w);
    cr_assert_lt(w.f.held_count, ARRAY_LEN(uploads));
    start(connect_client(&w), &smaller, "/echo", 200 * KB, BY_PREFIX);
    settle(&w);
    cr_expect_eq(smaller.echoed, smaller.size);
    world_fini(&w);
}

Test(http_intake, a_lone_client_gets_a_wide_window_after_its_first_large_body)
{
    struct upload u;
    struct client *c;
    struct world w;

    world_init(&w, NULL);
    c = connect_client(&w);
    start(c, &u, "/ok", MB, BY_PREFIX);
    settle(&w);
    cr_expect_geq(
        nghttp2_session_get_remote_settings(c->session, NGHTTP2_SETTINGS_INITIAL_WINDOW_SIZE),
        2 * MB);
    world_fini(&w);
}

/* Returns the sum of the decreases of the first client's window. Each upload comes after a rest. */
static uint64_t upload_in_turn(size_t clients, size_t rounds)
{
    uint64_t lowered = 0;
    uint32_t window = 0;
    struct world w;

    world_init(&w, NULL);
    while (w.count < clients)
        connect_client(&w);
    for (size_t i = 0; i < clients * rounds; i++) {
        uint32_t before = window;
        struct upload u;

        LIST_FOREACH(it, &w.f.server->conns)
            LIST_ENTRY(it, struct http_conn, link)->intake.window_ms = 0;
        start(&w.clients[clients - 1 - i % clients], &u, "/ok", 70 * KB, BY_PREFIX);
        settle(&w);
        cr_assert(u.is_over && u.error == 0);
        window = nghttp2_session_get_remote_settings(w.clients[0].session,
                                                     NGHTTP2_SETTINGS_INITIAL_WINDOW_SIZE);
        lowered += before - MIN(before, window);
    }
    world_fini(&w);
    return lowered;
}

Test(http_intake, a_wide_window_is_not_taken_away_while_another_is_free)
{
    cr_expect_eq(upload_in_turn(HTTP_WIDE_CONNS, 3), 0);
}

Test(http_intake, the_decreases_of_a_window_cannot_add_up_to_an_underflow)
{
    uint64_t lowered = upload_in_turn(HTTP_WIDE_CONNS + 1, 1100);

    cr_expect_gt(lowered, 0);
    cr_expect_lt(lowered, INT32_MAX);
}

static int32_t conn_window_after(struct world *w, struct client *c, uint64_t ms)
{
    for (uint64_t end_ns = loop_clock_ns() + ms * 1000000; loop_clock_ns() < end_ns;)
        loop_run_once(w->f.loop, 1);
    settle(w);
    return nghttp2_session_get_remote_window_size(c->session);
}

/* Returns the server's side, whose SETTINGS the client has not read yet. */
static struct h2 *connect_from_another_host(struct world *w)
{
    struct http_conn *conn;

    add_client(w);
    conn = LIST_ENTRY(w->f.server->conns.next, struct http_conn, link);
    conn->is_local = false;
    while (conn->proto_state == NULL)
        turn(w, 0);
    return conn->proto_state;
}

Test(http_intake, a_distant_client_gets_the_whole_connection_window)
{
    struct world w;

    world_init(&w, NULL);
    connect_from_another_host(&w);
    cr_expect_eq(conn_window_after(&w, w.clients, 15), HTTP_CONN_WINDOW_BYTES);
    world_fini(&w);
}

Test(http_intake, the_connection_window_of_a_nearby_client_grows_with_its_bursts)
{
    struct client *c;
    struct upload u;
    struct world w;

    world_init(&w, NULL);
    connect_from_another_host(&w)->window.settings_ms += 60000;
    c = w.clients;
    for (int i = 0; i < 6; i++) {
        start(c, &u, "/ok", 30 * KB, BY_PREFIX);
        settle(&w);
        cr_assert(u.is_over && u.error == 0);
        cr_assert_lt(conn_window_after(&w, c, 25), 64 * KB);
    }
    for (int i = 0; i < 5; i++) {
        start(c, &u, "/ok", MB, BY_PREFIX);
        settle(&w);
        cr_assert(u.is_over && u.error == 0);
    }
    cr_expect_gt(conn_window_after(&w, c, 0), 64 * KB);
    world_fini(&w);
}

Test(http_intake, the_body_timeout_starts_after_the_wait)
{
    struct http_limits limits = with_room(4 * MB);
    struct upload first, waiter, stalled;
    struct client *c;
    struct world w;

    limits.body_ms_max = 400;
    world_init(&w, &limits);
    c = connect_client(&w);
    start(c, &first, "/hold", MB, BY_PREFIX);
    start(c, &waiter, "/ok", MB, BY_PREFIX);
    start(c, &stalled, "/ok", MB, BY_PREFIX);
    stalled.stop_at = MB / 2;
    settle(&w);
    for (uint64_t end_ms = loop_now_ms(w.f.loop) + 600; loop_now_ms(w.f.loop) < end_ms;)
        turn(&w, 10);
    cr_expect_eq(c->open, 3);
    answer_held(&w.f, 1);
    while (c->open != 0)
        turn(&w, 1);
    cr_expect_eq(waiter.error, 0);
    cr_expect_eq(stalled.error, HTTP_RESET_CANCEL);
    world_fini(&w);
}

Test(http_intake, neither_a_trickling_client_nor_a_long_request_holds_the_room)
{
    struct http_limits limits = with_room(8 * MB);
    struct upload slow[2], behind[2], waiting, late;
    struct world w;

    world_init(&w, &limits);
    start(connect_client(&w), &waiting, "/hold", MB, BY_PREFIX);
    for (size_t i = 0; i < ARRAY_LEN(slow); i++) {
        start(connect_client(&w), &slow[i], "/ok", MB + MB / 2, BY_PREFIX);
        start(slow[i].client, &behind[i], "/ok", MB, BY_PREFIX);
        slow[i].stop_at = behind[i].stop_at = 10;
    }
    start(connect_client(&w), &late, "/ok", MB, BY_PREFIX);
    settle(&w);
    cr_expect_not(late.is_over);
    for (uint64_t began_ms = loop_now_ms(w.f.loop); !late.is_over; turn(&w, 5)) {
        for (size_t i = 0; i < ARRAY_LEN(slow); i++) {
            slow[i].stop_at = 10 + (loop_now_ms(w.f.loop) - began_ms) / 100;
            nghttp2_session_resume_data(slow[i].client->session, 1);
        }
    }
    cr_expect_eq(late.error, 0);
    cr_expect_not(waiting.is_over);
    cr_expect_eq(slow[0].error, HTTP_RESET_REFUSED_STREAM);
    cr_expect_eq(behind[0].error, HTTP_RESET_REFUSED_STREAM);
    world_fini(&w);
}

Test(http_intake, a_request_that_is_answered_in_its_body_makes_room)
{
    struct http_limits limits = with_room(2 * MB);
    struct upload answered, next;
    struct http_req *req;
    struct world w;

    world_init(&w, &limits);
    start(connect_client(&w), &answered, "/ok", MB, BY_FIELD);
    answered.stop_at = 10;
    settle(&w);
    req = newest;
    start(answered.client, &next, "/ok", MB, BY_FIELD);
    settle(&w);
    cr_expect_not(next.is_over);
    http_respond_text(req, 504, NULL, BYTES_LIT("late"));
    settle(&w);
    cr_expect(next.is_over && next.error == 0);
    cr_expect_eq(http_server_counters(w.f.server)->buffered_bytes, 0);
    answered.stop_at = 0;
    nghttp2_session_resume_data(answered.client->session, 1);
    settle(&w);
    cr_expect(answered.is_over && answered.error == 0);
    world_fini(&w);
}

Test(http_intake, small_bodies_make_room_when_they_close)
{
    enum { COUNT = 620 };
    static struct upload uploads[COUNT];
    struct http_limits limits = with_room(800 * KB);
    struct upload admitted, large;
    struct client *c;
    struct world w;

    world_init(&w, &limits);
    c = connect_client(&w);
    for (size_t i = 0; i < COUNT; i++)
        start(c, &uploads[i], "/hold", 1000, BY_PREFIX);
    settle(&w);
    start(c, &admitted, "/hold", 65 * KB, BY_PREFIX);
    settle(&w);
    start(c, &large, "/ok", 100 * KB, BY_PREFIX);
    large.stop_at = 10;
    settle(&w);
    cr_expect_eq(w.f.limit_hits[HTTP_LIMIT_BODY_WAIT], 1);
    large.stop_at = 0;
    nghttp2_session_resume_data(c->session, 2 * COUNT + 3);
    answer_held(&w.f, COUNT);
    settle(&w);
    cr_expect(large.is_over && large.error == 0);
    world_fini(&w);
}

Test(http_intake, only_a_heavy_connection_is_refused)
{
    enum { COUNT = 2100 };
    static struct upload uploads[COUNT];

    for (int by_bytes = 0; by_bytes < 2; by_bytes++) {
        struct http_limits limits = with_room(by_bytes ? 2048 * 1000 : 256 * MB);
        struct client *flooder, *light;
        struct upload u;
        struct world w;

        limits.requests_max = by_bytes ? 200000 : 2048;
        world_init(&w, &limits);
        flooder = connect_client(&w);
        light = connect_client(&w);
        for (size_t i = 0; i < COUNT; i++)
            start(flooder, &uploads[i], "/hold", 1000, BY_PREFIX);
        settle(&w);
        start(light, &u, "/echo", 1000, BY_PREFIX);
        settle(&w);
        cr_expect_eq(w.f.held_count, 2048);
        cr_expect_eq(uploads[COUNT - 1].error, HTTP_RESET_REFUSED_STREAM);
        cr_expect_eq(u.echoed, u.size);
        world_fini(&w);
    }
}

Test(http_intake, bodies_that_fit_their_windows_wait_unread)
{
    enum { COUNT = 400, ROOM = 2 * MB };
    static struct upload uploads[COUNT];
    struct http_limits limits = with_room(ROOM);
    struct world w;

    world_init(&w, &limits);
    for (size_t i = 0; i < CLIENTS_MAX; i++)
        connect_client(&w);
    for (size_t i = 0; i < COUNT; i++)
        start(&w.clients[i % CLIENTS_MAX], &uploads[i], "/hold", 15000, BY_PREFIX);
    for (size_t answered = 0; answered < COUNT; answered += answer_held(&w.f, 30)) {
        settle(&w);
        cr_assert(w.f.held_count != 0, "stuck after %zu", answered);
    }
    cr_expect_gt(w.buffered_max, ROOM / 8 * 7);
    cr_expect_eq(w.f.limit_hits[HTTP_LIMIT_BUFFERED_BYTES], 0);
    world_fini(&w);
}

/* The first windows of the large bodies alone fill the room, and a small request is always open. */
Test(http_intake, small_requests_do_not_keep_heavy_connections_unread)
{
    enum { HEAVY = CLIENTS_MAX - 2, COUNT = 3 * HEAVY, ROUNDS = 200 };
    static struct upload large[COUNT], small[ROUNDS];
    struct http_limits limits = with_room(2 * MB);
    size_t completed = 0;
    struct world w;

    world_init(&w, &limits);
    for (size_t i = 0; i < CLIENTS_MAX; i++)
        connect_client(&w);
    for (size_t round = 0; round < ROUNDS; round++) {
        start(&w.clients[HEAVY + round % 2], &small[round], "/hold", 1500, BY_PREFIX);
        settle(&w);
        for (size_t i = 0; i < COUNT && round == 0; i++)
            start(&w.clients[i % HEAVY], &large[i], "/ok", 200 * KB, BY_PREFIX);
        cr_assert_eq(w.f.held_count, round == 0 ? 1 : 2);
        answer_held(&w.f, w.f.held_count - 1);
        settle(&w);
    }
    cr_expect_gt(w.buffered_max, 2 * MB / 8 * 7);
    for (size_t i = 0; i < COUNT; i++) {
        cr_assert(large[i].is_over, "%zu", i);
        cr_assert(large[i].error == 0 || large[i].error == HTTP_RESET_REFUSED_STREAM);
        completed += large[i].error == 0;
    }
    cr_expect_gt(completed, COUNT / 2);
    world_fini(&w);
}

Test(http_intake, http1_bodies_wait_unread)
{
    enum { COUNT = 24, ROOM = 8 * MB };
    struct http_limits limits = with_room(ROOM);
    CLEANUP(buf_fini) struct buf text = BUF_INIT;
    size_t sent[COUNT] = {0}, answered = 0;
    int fds[COUNT];
    struct world w;

    world_init(&w, &limits);
    buf_appendf(&text, "POST /hold HTTP/1.1\r\nHost: a\r\nContent-Length: %d\r\n\r\n", MB);
    for (size_t i = 0; i < MB; i++)
        buf_append_u8(&text, byte_at(MB, i));
    for (size_t i = 0; i < COUNT; i++)
        fds[i] = fx_connect(&w.f);
    while (answered < COUNT) {
        for (int round = 0; round < 20; round++) {
            for (size_t i = 0; i < COUNT; i++) {
                ssize_t n = send(fds[i], text.data + sent[i], text.len - sent[i], MSG_NOSIGNAL);

                sent[i] += (size_t)MAX(n, (ssize_t)0);
            }
            settle(&w);
        }
        cr_assert_eq(w.f.held_count, 3, "after %zu", answered);
        answered += answer_held(&w.f, COUNT);
    }
    cr_expect_leq(w.buffered_max, ROOM);
    for (size_t i = 0; i < COUNT; i++)
        close(fds[i]);
    world_fini(&w);
}

static void take_long(void *user, struct http_req *req, struct bytes data)
{
    usleep(1000);
}

/* Each read of a flooder takes at least a millisecond, so a turn has time for two. */
Test(http_intake, busy_connections_share_a_short_turn)
{
    enum { COUNT = 12 };
    struct http_handler handler = fx_handler;
    static const char light[] = "GET /ok HTTP/1.1\r\nHost: a\r\n\r\n";
    static const char head[] =
        "POST /stream HTTP/1.1\r\nHost: a\r\nContent-Length: 99999999\r\n\r\n";
    static uint8_t junk[128 * KB];
    struct fixture f = {.loop = loop_new()};
    const struct http_counters *c;
    int fds[COUNT];

    handler.on_data = take_long;
    f.server = http_server_new(f.loop, &handler, &f, NULL);
    c = http_server_counters(f.server);
    for (size_t i = 0; i < COUNT; i++) {
        fds[i] = fx_connect(&f);
        cr_assert_gt(send(fds[i], head, strlen(head), 0), 0);
        cr_assert_eq(send(fds[i], junk, sizeof(junk), 0), (ssize_t)sizeof(junk));
    }
    f.fd = fx_connect(&f);
    loop_run_once(f.loop, 0);
    for (size_t i = 0; i < 3; i++) {
        uint64_t before = c->bytes_in;

        fx_send(&f, light, strlen(light));
        loop_run_once(f.loop, 0);
        fx_read(&f);
        cr_expect_eq(fx_count(fx_text(&f), "200 OK"), i + 1);
        cr_expect_leq(c->bytes_in - before, 2 * 64 * KB + strlen(light));
    }
    fx_settle(&f);
    cr_expect_eq(c->bytes_in, COUNT * (strlen(head) + sizeof(junk)) + 3 * strlen(light));
    for (size_t i = 0; i < COUNT; i++)
        close(fds[i]);
    fx_fini(&f);
}
