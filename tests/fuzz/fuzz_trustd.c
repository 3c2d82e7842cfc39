/* See fuzz_trustd.h. Both sources export only an endless loop, so they are included. This file stands in
 * for their connection, and for trustd/identity.c. */
#include "tests/fuzz/fuzz_trustd.h"

#include <setjmp.h>

#include "lib/http/http_server.h"
#include "lib/tls/tls.h"
#include "tests/fuzz/fuzz_socket.h"

static struct {
    struct bytes method, path, body, key;
} sent;

#define http_req_method(req) sent.method
#define http_req_path(req) sent.path
#define http_req_body(req) sent.body
#define http_req_peer(req) "192.0.2.1:1"
#define http_req_set_secret(req)
#define tls_stream_peer_public_key(tls, der) buf_append_bytes(der, sent.key)

#include "trustd/server.c"
#include "trustd/maintenance.c"

static jmp_buf restart;
static bool may_restart;

void identity_follow(struct trustd *t)
{
}

void identity_restart(struct trustd *t)
{
    if (!may_restart)
        PANIC("a request has restarted trustd");
    longjmp(restart, 1);
}

/* The queue is full, so no worker starts. */
void fuzz_trustd_request(struct trustd *t, struct bytes input)
{
    struct server s = {.trustd = t, .loop = fuzz_loop(), .waiting = WAITING_MAX};

    sent.method = fuzz_take_until(&input, " ");
    sent.path = fuzz_take_until(&input, " ");
    sent.body = fuzz_take_until(&input, FUZZ_NEXT);
    sent.key = input;
    on_headers(&s, NULL, &(size_t){0});
    on_request(&s, NULL);
}

void fuzz_trustd_round(struct trustd *t)
{
    struct maintenance u = {0};

    unsetenv("NOTIFY_SOCKET");
    may_restart = true;
    if (setjmp(restart) == 0) {
        run_round(t, &u);
        pause_ms(t, &u);
    }
    may_restart = false;
}
