/* Connections between members, and what strangers at the peer port can do to them. */
#include <criterion/criterion.h>
#include <errno.h>
#include <malloc.h>
#include <netinet/in.h>
#include <sched.h>
#include <stdlib.h>
#include <string.h>
#include <sys/mount.h>
#include <sys/socket.h>
#include <sys/stat.h>
#include <unistd.h>
#include "lib/util/macros.h"
#include "lib/util/xmalloc.h"
#include "raftd/peer/peers_internal.h"
#include "tests/unit/peers_pair.h"

TestSuite(peers, .timeout = 60);

enum { FIRST_LANES = 2 }; /* main and bulk; the entries lane is dialled after a response */

static const struct peer_header from_b = {
    .cluster_id = CLUSTER, .from = B, .to = A, .generation = 5};

static const struct peer_header answer_of_b = {
    .lane = PEER_HEADER_VERSION_4, .cluster_id = CLUSTER, .from = B, .to = A, .generation = 5};

static void stop_all(struct end *a, struct end *b)
{
    end_stop(a);
    if (b != NULL)
        end_stop(b);
    loop_free(a->loop);
}

/* ---- what we say by hand ---- */

static void send_all(int fd, struct bytes v)
{
    cr_assert_eq(send(fd, v.data, v.len, MSG_NOSIGNAL), (ssize_t)v.len);
}

static void greet(int fd, const struct peer_header *h)
{
    CLEANUP(buf_fini) struct buf b = BUF_INIT;

    peer_header_encode(&b, h);
    send_all(fd, buf_bytes(&b));
}

/* A frame that announces `len` bytes and brings only `number`. */
static void begin_frame(int fd, enum peer_type type, uint32_t len, uint64_t number)
{
    CLEANUP(buf_fini) struct buf b = BUF_INIT;

    wire_put_u8(&b, (uint8_t)type);
    wire_put_u32(&b, len);
    wire_put_u64(&b, number);
    send_all(fd, buf_bytes(&b));
}

/* What was said to us is appended to `heard`. */
static bool has_ended(int fd, struct buf *heard)
{
    ssize_t n = recv(fd, buf_reserve(heard, 4096), 4096, MSG_DONTWAIT);

    if (n > 0)
        heard->len += (size_t)n;
    return n == 0 || (n < 0 && errno == ECONNRESET);
}

static void say_next(struct end *to, int fd)
{
    uint64_t number = to->last + 1;

    begin_frame(fd, PEER_RAFT, sizeof(number), number);
    WAIT_FOR(to->loop, to->last == number);
}

/* ---- members ---- */

Test(peers, two_members_converse_and_one_comes_back)
{
    struct loop *loop = loop_new();
    struct peer_stats stats;
    struct end a, b;

    end_start(&a, loop, A, "http", NULL);
    end_start(&b, loop, B, "http", NULL);
    end_meet(&a, &b);
    end_meet(&b, &a);
    end_converse(&a, &b);
    cr_expect(peers_is_up(a.peers, B));
    end_stop(&b);
    WAIT_FOR(loop, a.downs == 1);
    cr_expect_not(end_say(&a, B, PEER_LANE_MAIN, 0, 0));
    end_restart(&b);
    end_meet(&b, &a);
    end_converse(&a, &b);
    cr_expect_eq(a.ups, 2);
    cr_assert(peers_get_stats(a.peers, B, &stats));
    cr_expect(stats.up && stats.disconnects == 1 && stats.frames_dropped > 0);
    cr_expect(stats.bytes_sent > 0 && stats.bytes_received > 0 && stats.last_seen_ms > 0);
    peers_remove(a.peers, B);
    cr_expect_eq(a.downs, 2);
    cr_expect_not(peers_has(a.peers, B));
    stop_all(&a, &b);
}

Test(peers, who_is_muted_is_not_heard)
{
    enum { CONNECTIONS = 4, BYTES = 1000 };
    struct loop *loop = loop_new();
    struct peer_stats before, now;
    struct end a, b;

    end_start(&a, loop, A, "http", NULL);
    end_start(&b, loop, B, "http", NULL);
    peers_set_process(b.peers, 5);
    end_meet(&a, &b);
    end_meet(&b, &a);
    end_converse(&a, &b);
    cr_expect(peers_is_up(a.peers, B));
    cr_expect_eq(peers_process(a.peers, B), 5);
    cr_expect_eq(peers_process(b.peers, A), 0, "it has not said any");
    for (int muted = 1; muted >= 0; muted--) {
        unsigned int frames = b.frames;

        for (uint64_t i = 1; i <= CONNECTIONS; i++)
            peers_mute(b.peers, i, muted == 1);
        cr_assert(peers_get_stats(b.peers, A, &before));
        cr_assert(end_say(&a, B, PEER_LANE_MAIN, 1, BYTES));
        WAIT_FOR(loop, peers_get_stats(b.peers, A, &now) &&
                           now.bytes_received >= before.bytes_received + BYTES);
        cr_expect_eq(b.frames, frames + (muted == 0));
    }
    stop_all(&a, &b);
}

Test(peers, pings_are_measured)
{
    struct loop *loop = loop_new();
    struct peer_stats stats = {0};
    struct end a, b;

    end_start(&a, loop, A, "http", NULL);
    end_start(&b, loop, B, "http", NULL);
    end_meet(&a, &b);
    end_meet(&b, &a);
    WAIT_FOR(loop, peers_get_stats(a.peers, B, &stats) && stats.round_trips.count > 0);
    stop_all(&a, &b);
}

/* Frames of every length cross the borders of reads; some are larger than any buffer. */
Test(peers, frames_arrive_whole_and_in_order)
{
    enum { FRAMES = 400, LARGE_BYTES = 30 << 20 };
    struct loop *loop = loop_new();
    struct end a, b;
    uint64_t bytes = 0;

    end_start(&a, loop, A, "http", NULL);
    end_start(&b, loop, B, "http", NULL);
    end_meet(&a, &b);
    end_meet(&b, &a); /* members know each other, and are no strangers then */
    for (uint64_t i = 1; i <= FRAMES; i++) {
        size_t len = i % 150 == 0 ? LARGE_BYTES : sizeof(i) + i * 7919 % 70000;

        WAIT_FOR(loop, end_say(&a, B, PEER_LANE_BULK, i, len));
        bytes += len;
    }
    WAIT_FOR(loop, b.last == FRAMES);
    cr_expect_eq(b.frames, FRAMES);
    cr_expect_eq(b.out_of_order, 0);
    cr_expect_eq(b.bytes, bytes);
    stop_all(&a, &b);
}

Test(peers, a_name_is_resolved_and_every_url_is_tried)
{
    struct loop *loop = loop_new();
    CLEANUP(freep) char *urls = NULL;
    struct end a, b;
    int dead = 0;

    end_start(&a, loop, A, "http", NULL);
    end_start(&b, loop, B, "http", NULL);
    close(listen_at(&dead));
    /* capitals: the one spelling that needs no resolver is the usual one */
    urls = xasprintf("http://127.0.0.1:%d,http://name.invalid:1,http://LOCALHOST:%d", dead, b.port);
    end_meet_at(&a, B, urls);
    WAIT_FOR(loop, a.ups == 1);
    stop_all(&a, &b);
}

Test(peers, who_joins_learns_its_identity_later)
{
    struct loop *loop = loop_new();
    struct end a, b;
    unsigned int heard;

    end_start(&a, loop, A, "http", NULL);
    end_start(&b, loop, B, "http", NULL);
    peers_set_identity(b.peers, 0, 0);
    end_meet(&a, &b);
    end_meet(&b, &a);
    WAIT_FOR(loop, a.ups == 1 && b.ups == 1);
    cr_assert(end_say(&a, B, PEER_LANE_MAIN, 1, 8));
    heard = b.frames;
    peers_set_identity(b.peers, CLUSTER, B);
    WAIT_FOR(loop, b.ups == 2);
    end_converse(&a, &b);
    cr_expect_eq(heard, 0);
    stop_all(&a, &b);
}

Test(peers, a_hello_that_came_too_early_accompanies_later_frames)
{
    struct loop *loop = loop_new();
    CLEANUP(freep) char *url = NULL;
    struct peer_stats stats;
    struct end a, b;

    end_start(&a, loop, A, "http", NULL);
    end_start(&b, loop, B, "http", NULL);
    peers_set_identity(b.peers, 0, 0);
    end_meet(&a, &b);
    WAIT_FOR(loop, a.ups == 1);
    wire_put_u64(peers_begin(a.peers, B, PEER_LANE_MAIN, PEER_MEMBERS_QUERY), 1);
    peers_end(a.peers);
    WAIT_FOR(loop, b.last == 1);
    cr_assert_eq(b.hellos, 0);
    b.caller_urls[0] = '\0';
    peers_set_identity(b.peers, CLUSTER, B);
    cr_assert(end_say(&a, B, PEER_LANE_MAIN, 2, 8));
    WAIT_FOR(loop, b.last == 2);
    url = xasprintf("http://127.0.0.1:%d", a.port);
    cr_expect_str_eq(b.caller_urls, url);
    cr_expect(peers_get_stats(a.peers, B, &stats) && stats.disconnects == 0);
    stop_all(&a, &b);
}

/* In a network of its own: a socket that gets every question to a name server, and answers none. */
static int silent_name_server(const char *options)
{
    const struct sockaddr_in address = {
        .sin_family = AF_INET, .sin_addr.s_addr = htonl(INADDR_LOOPBACK), .sin_port = htons(53)};
    char path[] = "/tmp/test_peers.XXXXXX";
    int file, server;

    if (unshare(CLONE_NEWNET | CLONE_NEWNS) != 0)
        cr_skip_test("only root may have a network of its own");
    file = mkstemp(path);
    set_network(true);
    cr_assert_eq(mount(NULL, "/", NULL, MS_REC | MS_PRIVATE, NULL), 0);
    cr_assert_gt(dprintf(file, "nameserver 127.0.0.1\n%s", options), 0);
    cr_assert_eq(mount(path, "/etc/resolv.conf", NULL, MS_BIND, NULL), 0);
    server = socket(AF_INET, SOCK_DGRAM | SOCK_CLOEXEC | SOCK_NONBLOCK, 0);
    cr_assert_eq(bind(server, (const struct sockaddr *)&address, sizeof(address)), 0);
    close(file);
    unlink(path);
    return server;
}

/* Whoever stops does not wait for name servers: their library asks again after five seconds. */
Test(peers, name_servers_that_do_not_answer)
{
    int server = silent_name_server(""), count = 0;
    struct loop *loop = loop_new();
    char query[512];
    struct end a;

    end_start(&a, loop, A, "http", NULL);
    end_meet_at(&a, B, "http://silent.example:1");
    WAIT_FOR(loop, recv(server, query, sizeof(query), MSG_PEEK) > 0);
    stop_all(&a, NULL);
    while (recv(server, query, sizeof(query), 0) > 0)
        count++;
    cr_expect_leq(count, 2 * FIRST_LANES, "one for each family of addresses");
    close(server);
}

static size_t count_threads(void)
{
    struct stat st;

    cr_assert_eq(stat("/proc/self/task", &st), 0);
    return st.st_nlink - 2;
}

static void on_names(void *user, const struct peer_lookup *answer)
{
    cr_expect(false, "it was forgotten");
}

/* Its thread ends with the question that it is at, however many names are left. */
Test(peers, a_forgotten_lookup_asks_no_more)
{
    char *names[] = {(char *)"first.example", (char *)"second.example"};
    int server = silent_name_server("options timeout:1 attempts:1\n");
    struct loop *loop = loop_new();
    size_t threads = count_threads();
    struct peer_lookup *lookup;
    struct sockaddr_storage from;
    char query[512];
    ssize_t n;

    cr_assert(peer_address_parse("192.0.2.1", &from));
    lookup = peer_lookup_names(loop, names, ARRAY_LEN(names), &from, on_names, NULL);
    WAIT_FOR(loop, recv(server, query, sizeof(query), MSG_PEEK) > 0);
    peer_lookup_forget(lookup);
    WAIT_FOR(loop, count_threads() == threads);
    while ((n = recv(server, query, sizeof(query), 0)) > 0)
        cr_expect_not_null(memmem(query, (size_t)n, "first", 5));
    close(server);
    loop_free(loop);
}

/* ---- members that do not answer ---- */

Test(peers, a_member_is_up_when_it_has_answered)
{
    CLEANUP(buf_fini) struct buf heard = BUF_INIT;
    struct loop *loop = loop_new();
    struct end a, b = {.id = B, .scheme = "http"};
    int listener = listen_at(&b.port), fds[FIRST_LANES], count = 0;

    end_start(&a, loop, A, "http", NULL);
    end_meet(&a, &b);
    while (count < FIRST_LANES) {
        fds[count] = accept(listener, NULL, NULL);
        count += fds[count] >= 0;
        loop_run_once(loop, 20);
    }
    while (heard.len == 0) {
        cr_assert_not(has_ended(fds[0], &heard));
        loop_run_once(loop, 20);
    }
    cr_expect_eq(a.ups, 0);
    for (int i = 0; i < count; i++)
        greet(fds[i], &answer_of_b);
    WAIT_FOR(loop, a.ups == 1);
    send_all(fds[0], BYTES_LIT("x")); /* nothing more is said there */
    send_all(fds[1], BYTES_LIT("x"));
    WAIT_FOR(loop, a.downs == 1);
    for (int i = 0; i < count; i++)
        close(fds[i]);
    close(listener);
    stop_all(&a, NULL);
}

/* Accepts the next connection and reads its header. */
static int accept_lane(struct end *a, int listener, struct peer_header *ret)
{
    CLEANUP(buf_fini) struct buf heard = BUF_INIT;
    struct bytes in = BYTES_EMPTY;
    int fd;

    WAIT_FOR(a->loop, (fd = accept(listener, NULL, NULL)) >= 0);
    while (peer_header_read(&in, ret) == 0) {
        cr_assert_not(has_ended(fd, &heard));
        in = buf_bytes(&heard);
        loop_run_once(a->loop, 20);
    }
    cr_assert_eq(in.len, 0, "nothing follows the header before the response");
    return fd;
}

/* Responds on the main and bulk lanes. The entries lane gets no response. */
static void accept_lanes(struct end *a, int listener, int fds[PEER_LANE_COUNT])
{
    struct peer_header h;

    for (int i = 0; i < PEER_LANE_COUNT; i++) {
        int fd = accept_lane(a, listener, &h);

        fds[h.lane] = fd;
        if (h.lane == PEER_LANE_ENTRIES)
            cr_expect_eq(h.generation, a->peers->process);
        else
            greet(fd, &answer_of_b);
    }
}

/* Who sends a snapshot there would wait for what it never gets. */
Test(peers, a_bulk_connection_that_ends_alone)
{
    struct loop *loop = loop_new();
    struct end a, b = {.id = B, .scheme = "http"};
    int listener = listen_at(&b.port), fds[PEER_LANE_COUNT];

    end_start(&a, loop, A, "http", NULL);
    end_meet(&a, &b);
    accept_lanes(&a, listener, fds);
    greet(fds[PEER_LANE_ENTRIES], &answer_of_b);
    WAIT_FOR(loop, a.ups == 1 && end_say(&a, B, PEER_LANE_BULK, 0, 0));
    close(fds[PEER_LANE_BULK]);
    WAIT_FOR(loop, a.bulk_downs == 1);
    cr_expect_eq(a.downs, 0);
    close(fds[PEER_LANE_MAIN]);
    close(fds[PEER_LANE_ENTRIES]);
    close(listener);
    stop_all(&a, NULL);
}

/* ---- the entries lane ---- */

/* Reads a connection until the frame of end_say with this number. */
static void await_number(struct end *a, int fd, uint64_t number)
{
    CLEANUP(buf_fini) struct buf heard = BUF_INIT;

    while (heard.len == 0 || memmem(heard.data, heard.len, &number, sizeof(number)) == NULL) {
        cr_assert_not(has_ended(fd, &heard));
        loop_run_once(a->loop, 1);
    }
}

static void close_all(const int *fds, size_t count)
{
    for (size_t i = 0; i < count; i++)
        close(fds[i]);
}

Test(peers, control_frames_overtake_entries)
{
    enum { FRAME_BYTES = 4 << 20, ENTRY = 0x1111, HEARTBEAT = 0x2222 };
    struct loop *loop = loop_new();
    struct end a, b = {.id = B, .scheme = "http"};
    int listener = listen_at(&b.port), fds[PEER_LANE_COUNT];

    end_start(&a, loop, A, "http", NULL);
    a.peers->timeout_ms = 60000;
    peers_set_process(a.peers, 99);
    end_meet(&a, &b);
    accept_lanes(&a, listener, fds);
    cr_assert(end_say(&a, B, PEER_LANE_ENTRIES, ENTRY, 8), "it queues while it connects");
    greet(fds[PEER_LANE_ENTRIES], &answer_of_b);
    await_number(&a, fds[PEER_LANE_ENTRIES], ENTRY);
    while (end_say(&a, B, PEER_LANE_ENTRIES, 0, FRAME_BYTES))
        loop_run_once(loop, 0);
    cr_assert(end_say(&a, B, PEER_LANE_MAIN, HEARTBEAT, 8));
    await_number(&a, fds[PEER_LANE_MAIN], HEARTBEAT);
    cr_expect_eq(a.downs, 0);
    close_all(fds, PEER_LANE_COUNT);
    close(listener);
    stop_all(&a, NULL);
}

/* The flags are those that the releases 0.1.0-early, 0.3.0 and 0.4.0 send. */
Test(peers, members_below_the_cluster_version_are_refused)
{
    static const struct {
        uint32_t flags;
        unsigned int required;
        const char *why;
    } rows[] = {
        {0, 0, "Upgrade the cluster to 0.4.0 first"},
        {0xf7400000, 0, "Upgrade the cluster to 0.4.0 first"},
        {0xf7568000, 5, "upgrade that member"},
    };

    for (size_t i = 0; i < ARRAY_LEN(rows); i++) {
        struct loop *loop = loop_new();
        struct end a, b = {.id = B, .scheme = "http"};
        int listener = listen_at(&b.port), fds[FIRST_LANES];
        struct peer_header h, response = from_b;
        const char *why;

        end_start(&a, loop, A, "http", NULL);
        peers_require_version(a.peers, rows[i].required);
        end_meet(&a, &b);
        response.lane = rows[i].flags;
        for (int k = 0; k < FIRST_LANES; k++)
            fds[k] = accept_lane(&a, listener, &h);
        for (int k = 0; k < FIRST_LANES; k++)
            greet(fds[k], &response);
        WAIT_FOR(loop, peers_get_failure(a.peers, B, &why) == PEER_REJECTED);
        cr_expect_not_null(strstr(why, rows[i].why), "%s", why);
        cr_expect_eq(a.ups, 0);
        close_all(fds, FIRST_LANES);
        close(listener);
        stop_all(&a, NULL);
    }
}

Test(peers, a_higher_cluster_version_ends_the_connections_of_a_member_without_it)
{
    struct loop *loop = loop_new();
    struct end a, b = {.id = B, .scheme = "http"};
    int listener = listen_at(&b.port), fds[PEER_LANE_COUNT];

    end_start(&a, loop, A, "http", NULL);
    end_meet(&a, &b);
    cr_expect_eq(peers_version(a.peers, B), 0);
    accept_lanes(&a, listener, fds);
    cr_expect_eq(peers_version(a.peers, B), 4);
    peers_require_version(a.peers, 4);
    cr_expect_eq(a.downs, 0);
    peers_require_version(a.peers, 5);
    cr_expect_eq(a.downs, 1);
    close_all(fds, PEER_LANE_COUNT);
    close(listener);
    stop_all(&a, NULL);
}

/* Otherwise the core would not hear that appends may have been lost. */
Test(peers, the_main_and_entries_lanes_end_together)
{
    enum { MAIN_ENDS, ENTRIES_ENDS, ENTRIES_IS_REFUSED, ANOTHER_PROCESS_RESPONDS, CASES };

    for (int i = 0; i < CASES; i++) {
        CLEANUP(buf_fini) struct buf heard = BUF_INIT;
        struct loop *loop = loop_new();
        struct end a, b = {.id = B, .scheme = "http"};
        int listener = listen_at(&b.port), fds[PEER_LANE_COUNT];
        struct peer_header response = answer_of_b;

        end_start(&a, loop, A, "http", NULL);
        a.peers->timeout_ms = 120000; /* No timeout may end them within this test. */
        end_meet(&a, &b);
        accept_lanes(&a, listener, fds);
        response.generation += i == ANOTHER_PROCESS_RESPONDS;
        if (i != ENTRIES_IS_REFUSED)
            greet(fds[PEER_LANE_ENTRIES], &response);
        if (i != ANOTHER_PROCESS_RESPONDS)
            shutdown(fds[i == MAIN_ENDS ? PEER_LANE_MAIN : PEER_LANE_ENTRIES], SHUT_WR);
        WAIT_FOR(loop, a.downs == 1);
        WAIT_FOR(loop, has_ended(fds[PEER_LANE_MAIN], &heard));
        WAIT_FOR(loop, has_ended(fds[PEER_LANE_ENTRIES], &heard));
        cr_expect_not(end_say(&a, B, PEER_LANE_ENTRIES, 0, 0));
        cr_expect_eq(a.bulk_downs, 0);
        close_all(fds, PEER_LANE_COUNT);
        close(listener);
        stop_all(&a, NULL);
    }
}

/* A process on a copy of the data directory must not displace the member's connection. */
Test(peers, an_entries_lane_replaces_only_that_of_its_process)
{
    CLEANUP(buf_fini) struct buf heard = BUF_INIT;
    struct loop *loop = loop_new();
    struct peer_header h = from_b;
    struct end a;
    int fds[3];

    end_start(&a, loop, A, "http", NULL);
    end_meet_at(&a, B, "http://127.0.0.1:1");
    h.lane = PEER_LANE_ENTRIES;
    for (size_t i = 0; i < ARRAY_LEN(fds); i++) {
        h.generation = i == 2 ? 9 : 5;
        fds[i] = end_call(&a, "127.0.0.1");
        greet(fds[i], &h);
        say_next(&a, fds[i]);
    }
    WAIT_FOR(loop, has_ended(fds[0], &heard));
    say_next(&a, fds[1]);
    close_all(fds, ARRAY_LEN(fds));
    stop_all(&a, NULL);
}

/* ---- members that fail ---- */

/* Its process hangs: the sockets fill, then the queue, then frames are dropped. Others notice
 * nothing, and after a while the connection is given up. */
Test(peers, a_member_that_takes_nothing)
{
    enum { FRAME_BYTES = 4 << 20 };
    struct loop *loop = loop_new();
    struct end a, b, deaf = {.id = 3, .scheme = "http"};
    int listener = listen_at(&deaf.port), fds[FIRST_LANES];

    end_start(&a, loop, A, "http", NULL);
    end_start(&b, loop, B, "http", NULL);
    end_meet(&a, &b);
    end_meet(&b, &a);
    end_meet(&a, &deaf);
    for (int i = 0; i < FIRST_LANES; i++) {
        WAIT_FOR(loop, (fds[i] = accept(listener, NULL, NULL)) >= 0);
        greet(fds[i], &answer_of_b);
    }
    WAIT_FOR(loop, peers_is_up(a.peers, deaf.id));
    while (end_say(&a, deaf.id, PEER_LANE_MAIN, 0, FRAME_BYTES))
        loop_run_once(loop, 0);
    end_converse(&a, &b);
    cr_expect(peers_is_up(a.peers, deaf.id));
    WAIT_FOR(loop, a.downs == 1);
    cr_expect(peers_is_up(a.peers, B));
    for (int i = 0; i < FIRST_LANES; i++)
        close(fds[i]);
    close(listener);
    stop_all(&a, &b);
}

/* Ends a connection with FIN and, at once, RST. */
static void hang_up(int fd)
{
    struct linger now = {.l_onoff = 1};

    shutdown(fd, SHUT_WR);
    setsockopt(fd, SOL_SOCKET, SO_LINGER, &now, sizeof(now));
    close(fd);
}

Test(peers, who_hangs_up_again_and_again_is_called_again)
{
    struct loop *loop = loop_new();
    struct end a, b = {.loop = loop, .id = B, .scheme = "http"};
    int listener = listen_at(&b.port), fd;

    end_start(&a, loop, A, "http", NULL);
    end_meet(&a, &b);
    for (int i = 0; i < 60; i++) {
        WAIT_FOR(loop, (fd = accept(listener, NULL, NULL)) >= 0);
        if (i % 3 == 0)
            greet(fd, &answer_of_b);
        if (i % 3 == 1)
            send_all(fd,
                     BYTES_LIT("HTTP/1.1 400 Bad Request\r\nConnection: close\r\n\r\n........"));
        hang_up(fd);
    }
    close(listener);
    end_restart(&b);
    end_meet(&b, &a);
    end_converse(&a, &b);
    stop_all(&a, &b);
}

/* What was sent goes nowhere and nobody says so, as when a host loses its power or its cable. */
Test(peers, a_network_that_is_gone_for_a_while)
{
    struct loop *loop;
    struct end a, b;

    if (unshare(CLONE_NEWNET) != 0)
        cr_skip_test("only root may have a network of its own");
    set_network(true);
    loop = loop_new();
    end_start(&a, loop, A, "http", NULL);
    end_start(&b, loop, B, "http", NULL);
    end_meet(&a, &b);
    end_meet(&b, &a);
    end_converse(&a, &b);
    set_network(false);
    end_say(&a, B, PEER_LANE_MAIN, 0, 0);
    WAIT_FOR(loop, a.downs == 1 && b.downs == 1);
    set_network(true);
    end_converse(&a, &b);
    stop_all(&a, &b);
}

/* ---- callers ---- */

Test(peers, a_frame_in_pieces)
{
    CLEANUP(buf_fini) struct buf said = BUF_INIT;
    struct loop *loop = loop_new();
    struct end a;
    size_t start;
    int fd;

    end_start(&a, loop, A, "http", NULL);
    peer_header_encode(&said, &from_b);
    for (uint64_t i = 1; i <= 3; i++) {
        start = peer_frame_begin(&said, PEER_RAFT);
        wire_put_u64(&said, i);
        peer_frame_end(&said, start);
    }
    fd = end_call(&a, "127.0.0.1");
    for (size_t i = 0; i < said.len; i++) {
        send_all(fd, bytes_of(said.data + i, 1));
        loop_run_once(loop, 1);
    }
    WAIT_FOR(loop, a.last == 3);
    cr_expect_eq(a.out_of_order, 0);
    close(fd);
    stop_all(&a, NULL);
}

/* A new connection takes the place of the member's one before; one of a dead process does not, nor
 * one that was made earlier and greets late. */
Test(peers, a_member_has_one_connection_of_a_kind)
{
    CLEANUP(buf_fini) struct buf heard = BUF_INIT;
    struct loop *loop = loop_new();
    struct peer_header later = from_b, bulk = from_b;
    struct end a;
    int fds[4], late;

    end_start(&a, loop, A, "http", NULL);
    end_meet_at(&a, B, "http://127.0.0.1:1");
    late = end_call(&a, "127.0.0.1");
    later.generation++;
    bulk.lane = PEER_LANE_BULK;
    for (size_t i = 0; i < ARRAY_LEN(fds); i++) {
        fds[i] = end_call(&a, "127.0.0.1");
        greet(fds[i], i == 1 ? &later : i == 3 ? &bulk : &from_b);
        say_next(&a, fds[i]);
    }
    WAIT_FOR(loop, has_ended(fds[0], &heard));
    greet(late, &from_b);
    say_next(&a, late);
    for (size_t i = 1; i < ARRAY_LEN(fds); i++)
        say_next(&a, fds[i]);
    close(late);
    for (size_t i = 0; i < ARRAY_LEN(fds); i++)
        close(fds[i]);
    stop_all(&a, NULL);
}

/* The caller may run on a copy of the data directory, which only its first frames show. */
Test(peers, a_header_alone_displaces_no_main_lane)
{
    CLEANUP(buf_fini) struct buf heard = BUF_INIT;
    struct loop *loop = loop_new();
    struct peer_header later = from_b;
    struct end a;
    int fds[2];

    end_start(&a, loop, A, "http", NULL);
    end_meet_at(&a, B, "http://127.0.0.1:1");
    fds[0] = end_call(&a, "127.0.0.1");
    greet(fds[0], &from_b);
    say_next(&a, fds[0]);
    later.generation++;
    fds[1] = end_call(&a, "127.0.0.1");
    greet(fds[1], &later);
    WAIT_FOR(loop, has_ended(fds[1], &heard) || heard.len != 0);
    cr_expect_eq(a.peers->stranger_count, 1);
    say_next(&a, fds[0]);
    close_all(fds, ARRAY_LEN(fds));
    stop_all(&a, NULL);
}

Test(peers, who_is_refused)
{
    enum { OTHER = 78, MIB = 1 << 20 };
    static const struct {
        const char *what;
        struct peer_header header;
        enum peer_type type;
        uint32_t len;
        size_t counter; /* in peers_totals */
    } rows[] = {
#define COUNTER(name) offsetof(struct peers_totals, name)
        {"another cluster", {0, OTHER, B, A, 1}, PEER_RAFT, 8, COUNTER(refused_cluster)},
        {"another receiver", {0, CLUSTER, B, 9, 1}, PEER_RAFT, 8, COUNTER(refused_receiver)},
        {"nobody", {0, CLUSTER, 0, A, 1}, PEER_RAFT, 8, COUNTER(refused_receiver)},
        {"ourselves", {0, CLUSTER, A, A, 1}, PEER_RAFT, 8, COUNTER(refused_receiver)},
        {"no type", {0, CLUSTER, B, A, 1}, (enum peer_type)0, 8, COUNTER(malformed)},
        {"a length beyond all",
         {0, CLUSTER, B, A, 1},
         PEER_RAFT,
         PEER_FRAME_BYTES_MAX + 1,
         COUNTER(malformed)},
        {"a stranger's length", {0, OTHER, B, A, 1}, PEER_MEMBERS, MIB + 1, COUNTER(malformed)},
    };
    struct loop *loop = loop_new();
    struct end a;

    end_start(&a, loop, A, "http", NULL);
    for (size_t i = 0; i < ARRAY_LEN(rows); i++) {
        CLEANUP(buf_fini) struct buf heard = BUF_INIT;
        struct peers_totals totals;
        int fd = end_call(&a, "127.0.0.1");

        greet(fd, &rows[i].header);
        begin_frame(fd, rows[i].type, rows[i].len, 0);
        WAIT_FOR(loop, has_ended(fd, &heard));
        peers_get_totals(a.peers, &totals);
        cr_expect_neq(*(uint64_t *)(void *)((char *)&totals + rows[i].counter), 0, "%s",
                      rows[i].what);
        close(fd);
    }
    cr_expect_eq(a.frames, 0);
    stop_all(&a, NULL);
}

Test(peers, a_refusal_is_counted_for_its_member)
{
    CLEANUP(buf_fini) struct buf heard = BUF_INIT;
    struct loop *loop = loop_new();
    struct peer_stats stats;
    struct end a, b;
    int fd;

    end_start(&a, loop, A, "http", NULL);
    end_start(&b, loop, B, "http", NULL);
    end_meet(&a, &b);
    fd = end_call(&a, "127.0.0.1");
    greet(fd, &(struct peer_header){0, CLUSTER, B, A, 1});
    begin_frame(fd, (enum peer_type)0, 8, 0);
    WAIT_FOR(loop, has_ended(fd, &heard));
    cr_assert(peers_get_stats(a.peers, B, &stats));
    cr_expect_eq(stats.refusals, 1);
    close(fd);
    stop_all(&a, &b);
}

Test(peers, another_version_is_told_ours)
{
    CLEANUP(buf_fini) struct buf said = BUF_INIT;
    CLEANUP(buf_fini) struct buf heard = BUF_INIT;
    struct loop *loop = loop_new();
    struct peers_totals totals;
    struct peer_header h;
    struct bytes in;
    struct end a;
    int fd;

    end_start(&a, loop, A, "http", NULL);
    peer_header_encode(&said, &from_b);
    said.data[4]++;
    fd = end_call(&a, "127.0.0.1");
    send_all(fd, bytes_of(said.data, 8));
    WAIT_FOR(loop, has_ended(fd, &heard));
    in = buf_bytes(&heard);
    cr_expect_eq(peer_header_read(&in, &h), 1);
    cr_expect_eq(h.from, A);
    peers_get_totals(a.peers, &totals);
    cr_expect_eq(totals.refused_version, 1);
    close(fd);
    stop_all(&a, NULL);
}

/* Who announces much and sends little gets little memory. */
Test(peers, memory_follows_what_came)
{
    struct loop *loop = loop_new();
    struct mallinfo2 before, after;
    struct peers_totals totals;
    struct end a;
    int fds[20];

    end_start(&a, loop, A, "http", NULL);
    before = mallinfo2();
    for (size_t i = 0; i < ARRAY_LEN(fds); i++) {
        CLEANUP(buf_fini) struct buf said = BUF_INIT;
        struct peer_header h = from_b;

        h.from = 100 + i;
        peer_header_encode(&said, &h);
        peer_frame_end(&said, peer_frame_begin(&said, PEER_HELLO));
        wire_put_u8(&said, PEER_RAFT);
        wire_put_u32(&said, PEER_FRAME_BYTES_MAX);
        fds[i] = end_call(&a, "127.0.0.1");
        send_all(fds[i], buf_bytes(&said));
    }
    WAIT_FOR(loop, a.hellos == ARRAY_LEN(fds));
    after = mallinfo2();
    peers_get_totals(a.peers, &totals);
    cr_expect_eq(totals.malformed, 0);
    for (size_t i = 0; i < ARRAY_LEN(fds); i++)
        close(fds[i]);
    cr_expect_lt(after.hblkhd + after.uordblks, before.hblkhd + before.uordblks + (16 << 20));
    stop_all(&a, NULL);
}

/* ---- strangers ---- */

/* What is done for a stranger may take a minute, if the process is stopped meanwhile. */
Test(peers, a_pause_is_not_at_the_strangers_cost)
{
    struct loop *loop = loop_new();
    struct end a, b;

    end_start(&a, loop, A, "http", NULL);
    end_start(&b, loop, B, "http", NULL);
    cr_assert(peers_strangers_begin(a.peers));
    a.peers->stranger_start_ns -= UINT64_C(60000000000);
    peers_strangers_end(a.peers);
    end_meet(&a, &b);
    end_meet(&b, &a);
    end_converse(&a, &b);
    stop_all(&a, &b);
}

/* Each names another member that there is not, in our cluster. */
Test(peers, who_says_to_be_a_member_is_none_yet)
{
    enum { COUNT = 200 };
    CLEANUP(buf_fini) struct buf heard = BUF_INIT;
    struct loop *loop = loop_new();
    struct peer_header h = from_b;
    struct end a;
    int fds[COUNT];

    end_start(&a, loop, A, "http", NULL);
    for (size_t i = 0; i < COUNT; i++) {
        h.from = 100 + i;
        fds[i] = end_call(&a, "127.0.0.1");
        greet(fds[i], &h);
        begin_frame(fds[i], PEER_HELLO, 8, 0);
        WAIT_FOR(loop, a.hellos == i + 1);
    }
    WAIT_FOR(loop, has_ended(fds[0], &heard));
    cr_expect_not(has_ended(fds[COUNT - 1], &heard));
    for (size_t i = 0; i < COUNT; i++)
        close(fds[i]);
    stop_all(&a, NULL);
}

static size_t count_ended(const int *fds, size_t count, struct buf *heard)
{
    size_t n = 0;

    for (size_t i = 0; i < count; i++)
        n += has_ended(fds[i], heard);
    return n;
}

/* Each would have a frame that a member may send, if the others had none. Who is read last has to
 * go. */
Test(peers, strangers_do_not_fill_the_memory)
{
    enum { MANY = 2 << 20, FRAME = 8 << 20 };
    static const uint8_t zeros[64 * 1024];
    CLEANUP(buf_fini) struct buf heard = BUF_INIT;
    struct loop *loop = loop_new();
    struct peer_header h = from_b;
    struct end a;
    int fds[3];
    size_t sent = 0;

    end_start(&a, loop, A, "http", NULL);
    a.peers->stranger_bytes_max = 2 * MANY + MANY / 2;
    for (size_t i = 0; i < ARRAY_LEN(fds); i++) {
        h.from = 100 + i;
        fds[i] = end_call(&a, "127.0.0.1");
        greet(fds[i], &h);
        begin_frame(fds[i], PEER_RAFT, FRAME, 0);
        for (sent = 0; sent < MANY && !has_ended(fds[i], &heard);) {
            ssize_t n = send(fds[i], zeros, sizeof(zeros), MSG_NOSIGNAL | MSG_DONTWAIT);

            sent += n > 0 ? (size_t)n : 0; /* else strangers had their share of the loop */
            loop_run_once(loop, 0);
        }
    }
    WAIT_FOR(loop, count_ended(fds, ARRAY_LEN(fds), &heard) > 0);
    cr_expect_eq(count_ended(fds, ARRAY_LEN(fds), &heard), 1);
    for (size_t i = 0; i < ARRAY_LEN(fds); i++)
        close(fds[i]);
    stop_all(&a, NULL);
}

Test(peers, strangers_do_not_keep_members_out)
{
    enum { HALF = 20, IDLE = 300 };
    CLEANUP(buf_fini) struct buf said = BUF_INIT;
    CLEANUP(buf_fini) struct buf heard = BUF_INIT;
    struct loop *loop = loop_new();
    struct peers_totals totals;
    struct end a, b;
    int slow, last, idle[IDLE];

    end_start(&a, loop, A, "http", NULL);
    for (int i = 0; i < 200; i++)
        hang_up(end_call(&a, "127.0.0.1"));
    peer_header_encode(&said, &from_b);
    slow = end_call(&a, "127.0.0.1");
    send_all(slow, bytes_of(said.data, HALF));
    for (int i = 0; i < IDLE; i++) { /* of one host: they displace each other */
        idle[i] = end_call(&a, "127.0.0.2");
        if (i % 2 == 0)
            send_all(idle[i], BYTES_LIT("GET /"));
        loop_run_once(loop, 0);
    }
    last = end_call(&a, "127.0.0.2");
    send_all(last, BYTES_LIT("GET / HTTP/1.1\r\n\r\n"));
    WAIT_FOR(loop, has_ended(last, &heard));
    cr_expect_not_null(memmem(heard.data, heard.len, "listen-client-urls", 18));
    buf_clear(&heard);
    WAIT_FOR(loop, has_ended(idle[0], &heard));
    cr_assert_eq(heard.len, 0);
    send_all(slow, bytes_of(said.data + HALF, said.len - HALF));
    while (heard.len < said.len) {
        cr_assert_not(has_ended(slow, &heard));
        loop_run_once(loop, 20);
    }
    end_start(&b, loop, B, "http", NULL);
    end_meet(&a, &b);
    end_meet(&b, &a);
    end_converse(&a, &b);
    WAIT_FOR(loop, has_ended(idle[IDLE - 1], &heard)); /* who says nothing for long has to go */
    peers_get_totals(a.peers, &totals);
    cr_expect_gt(totals.timeouts, 0);
    close(slow);
    close(last);
    for (int i = 0; i < IDLE; i++)
        close(idle[i]);
    stop_all(&a, &b);
}

/* B sends its list before and after the joining member has dialled it. The frames are in order. */
Test(peers, a_joiner_takes_members_only_from_whom_it_dialled)
{
    struct loop *loop = loop_new();
    struct end a, b;

    end_start(&a, loop, A, "http", NULL);
    end_start(&b, loop, B, "http", NULL);
    peers_set_identity(a.peers, 0, 0);
    end_meet(&b, &a);
    WAIT_FOR(loop, b.ups == 1);
    for (unsigned int dialled = 0; dialled < 2; dialled++) {
        wire_put_u64(peers_begin(b.peers, A, PEER_LANE_MAIN, PEER_MEMBERS), 1);
        peers_end(b.peers);
        wire_put_u64(peers_begin(b.peers, A, PEER_LANE_MAIN, PEER_MEMBERS_QUERY), 10 + dialled);
        peers_end(b.peers);
        WAIT_FOR(loop, a.last == 10 + dialled);
        cr_expect_eq(a.frames, dialled ? 3U : 1U);
        end_meet(&a, &b);
        WAIT_FOR(loop, a.ups == 1);
    }
    stop_all(&a, &b);
}
