/* The table of limits, the limits of HTTP/1.1 connections, and the budget for unread responses. */
#include <criterion/criterion.h>
#include <fcntl.h>
#include <netinet/in.h>
#include <stdio.h>
#include <sys/resource.h>
#include "lib/server/budget.h"
#include "lib/server/limits.h"
#include "tests/unit/http_fixture.h"

static size_t count_in(struct buf *text, const char *what)
{
    *buf_reserve(text, 1) = '\0';
    return fx_count((const char *)text->data, what);
}

Test(limits, each_has_a_row_and_one_counter)
{
    CLEANUP(buf_fini) struct buf metrics = BUF_INIT;
    char text[100];

    for (int i = 0; i < LIMIT_COUNT; i++) {
        cr_assert(limit_name(i) != NULL, "limit %d has no row", i);
        limit_hit(i, 1, "192.0.2.1:1");
    }
    limits_put_metrics(&metrics, LIMIT_SCOPE_SERVER);
    limits_put_metrics(&metrics, LIMIT_SCOPE_STORED);
    limits_put_metrics(&metrics, LIMIT_SCOPE_RAFTD);
    for (int i = 0; i < LIMIT_COUNT; i++) {
        snprintf(text, sizeof(text), "_limit_hits_total{limit=\"%s\"} 1\n", limit_name(i));
        cr_expect_eq(count_in(&metrics, text), 1, "%s", limit_name(i));
    }
}

Test(limits, clients_leave_the_reserved_descriptors_alone, .timeout = 60)
{
    struct sockaddr_in addr = {.sin_family = AF_INET, .sin_addr.s_addr = htonl(INADDR_LOOPBACK)};
    struct http_limits limits = http_limits_default;
    int listener = socket(AF_INET, SOCK_STREAM, 0), clients[40];
    struct fixture f;
    struct rlimit limit;

    limits.descriptors_reserved = 30;
    fx_init_with(&f, &limits);
    cr_assert_eq(bind(listener, (struct sockaddr *)&addr, sizeof(addr)), 0);
    cr_assert_eq(listen(listener, 64), 0);
    cr_assert_eq(getsockname(listener, (struct sockaddr *)&addr, &(socklen_t){sizeof(addr)}), 0);
    cr_assert_eq(http_server_listen(f.server, listener), 0);
    for (size_t i = 0; i < ARRAY_LEN(clients); i++) {
        int fd = socket(AF_INET, SOCK_STREAM, 0);

        cr_assert_eq(connect(fd, (struct sockaddr *)&addr, sizeof(addr)), 0);
        clients[i] = fcntl(fd, F_DUPFD, 100); /* above the limit that follows */
        close(fd);
    }
    cr_assert_eq(getrlimit(RLIMIT_NOFILE, &limit), 0);
    cr_assert_eq(setrlimit(RLIMIT_NOFILE, &(struct rlimit){64, limit.rlim_max}), 0);
    while (f.limit_hits[HTTP_LIMIT_DESCRIPTORS] == 0)
        loop_run_once(f.loop, 100);
    cr_expect_eq(http_server_counters(f.server)->connections, 64 - 30);
    for (size_t i = 0; i < ARRAY_LEN(clients); i++)
        close(clients[i]);
    while (http_server_counters(f.server)->connections_total < 1 + ARRAY_LEN(clients))
        loop_run_once(f.loop, 100);
    cr_assert_eq(setrlimit(RLIMIT_NOFILE, &limit), 0);
    fx_fini(&f);
}

static const char get_big[] = "GET /big HTTP/1.1\r\nHost: a\r\n\r\n";

Test(limits, the_idle_timeout_spares_a_client_that_still_reads, .timeout = 60)
{
    struct http_limits limits = http_limits_default;
    struct fixture f;

    limits.idle_ms_max = 20;
    fx_init_with(&f, &limits);
    f.big_bytes = 4 << 20;
    fx_send(&f, get_big, strlen(get_big));
    while (f.got.len < f.big_bytes && !f.closed) {
        for (uint64_t end_ms = loop_now_ms(f.loop) + 30; loop_now_ms(f.loop) < end_ms;)
            loop_run_once(f.loop, 5);
        fx_read(&f);
    }
    cr_expect(f.got.len >= f.big_bytes);
    fx_fini(&f);
}

static struct budget_claim claims[4];
static char grants[5];

static void on_granted(struct budget_claim *claim)
{
    grants[strlen(grants)] = (char)('0' + (claim - claims));
}

static void ignore_grant(struct budget_claim *claim)
{
}

Test(limits, a_backlog_of_claims_does_not_hold_up_another_connection, .timeout = 60)
{
    struct budget_claim held = {0}, backlog[50] = {0};
    struct fixture f;

    fx_init(&f);
    budget_start(f.loop, f.server, 1000);
    cr_assert(budget_claim(&held, 900, 1, NULL, on_granted));
    for (size_t i = 0; i < 2; i++)
        cr_assert(!budget_claim(&claims[i], 900, 1, NULL, on_granted));
    cr_assert(budget_claim(&claims[2], 200, 2, NULL, on_granted), "the reserve");
    cr_assert(!budget_claim(&claims[3], 200, 3, NULL, on_granted));
    for (size_t i = 0; i < ARRAY_LEN(backlog); i++)
        cr_assert(!budget_claim(&backlog[i], 900, 1, NULL, ignore_grant));
    budget_release(&claims[2]);
    budget_release(&held);
    for (size_t i = 0; i < 3; i++) {
        while (grants[i] == '\0')
            loop_run_once(f.loop, 10);
        budget_release(&claims[grants[i] - '0']);
    }
    cr_expect(strchr(grants, '3') != NULL, "the other connection has had no turn: %s", grants);
    for (size_t i = 0; i < ARRAY_LEN(backlog); i++)
        budget_release(&backlog[i]);
    for (size_t i = 0; i < ARRAY_LEN(claims); i++)
        budget_release(&claims[i]);
    cr_expect_eq(budget_used_bytes(), 0);
    budget_stop();
    fx_fini(&f);
}

static struct budget_claim *last_granted;
static size_t grant_count;

static void count_grant(struct budget_claim *claim)
{
    last_granted = claim;
    grant_count++;
}

Test(limits, a_newcomer_does_not_wait_for_a_round_of_backlogs, .timeout = 60)
{
    struct budget_claim backlog[200] = {0}, newcomer = {0};
    struct fixture f;

    fx_init(&f);
    budget_start(f.loop, f.server, 1000);
    last_granted = &backlog[0];
    for (uint32_t i = 0; i < ARRAY_LEN(backlog); i++)
        cr_assert_eq(budget_claim(&backlog[i], 1000, 1 + i / 10, NULL, count_grant), i == 0);
    for (size_t i = 0; i < 4; i++) {
        if (i == 2)
            cr_assert_not(budget_claim(&newcomer, 1000, 99, NULL, count_grant));
        budget_release(last_granted);
        while (grant_count == i)
            loop_run_once(f.loop, 10);
    }
    cr_expect_eq(last_granted, &newcomer);
    for (size_t i = 0; i < ARRAY_LEN(backlog); i++)
        budget_release(&backlog[i]);
    budget_release(&newcomer);
    budget_stop();
    fx_fini(&f);
}

Test(limits, claims_wait_for_room_and_the_newest_is_not_last, .timeout = 60)
{
    struct budget_claim huge = {0};
    struct fixture f;

    fx_init(&f);
    budget_start(f.loop, f.server, 1000);
    cr_assert(budget_claim(&huge, 1000000, 0, NULL, on_granted), "one may exceed the budget");
    for (size_t i = 0; i < ARRAY_LEN(claims); i++)
        cr_assert(!budget_claim(&claims[i], 600, 0, NULL, on_granted));
    cr_expect(budget_admits_write_response(1 << 20, NULL));
    cr_expect(!budget_admits_write_response(2 << 20, NULL));
    budget_release(&claims[1]);
    budget_release(&huge);
    while (grants[0] == '\0')
        loop_run_once(f.loop, 10);
    cr_expect_str_eq(grants, "03");
    cr_expect(budget_admits_write_response(2 << 20, NULL));
    budget_release(&claims[0]);
    while (grants[2] == '\0')
        loop_run_once(f.loop, 10);
    cr_expect_str_eq(grants, "032");
    budget_release(&claims[2]);
    budget_release(&claims[3]);
    cr_expect_eq(budget_used_bytes(), 0);
    budget_stop();
    fx_fini(&f);
}
