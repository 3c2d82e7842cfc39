/* Finds the responses that their clients do not read, and ends them to release their memory. */
#include "lib/http/http_internal.h"

#include <stdlib.h>

struct candidate {
    struct http_conn *conn;
    struct http_req *req; /* NULL: the whole connection */
    size_t bytes;
};

uint64_t http_req_stalled_ms(const struct http_req *req)
{
    const struct http_conn *conn = req->conn;
    uint64_t now_ms = loop_now_ms(conn->server->loop);

    if (conn->proto->stalled_since_ms == NULL)
        return conn->socket_full ? now_ms - conn->write_ms : 0;
    return req->queued != 0 ? now_ms - conn->proto->stalled_since_ms(req) : 0;
}

static int larger_first(const void *a, const void *b)
{
    size_t x = ((const struct candidate *)a)->bytes, y = ((const struct candidate *)b)->bytes;

    return x > y ? -1 : x < y;
}

static void add_candidates(struct http_conn *conn, uint64_t stalled_by_ms, struct buf *candidates)
{
    if (conn->proto->stalled_since_ms == NULL) {
        struct candidate c = {conn, NULL, conn->unread};

        if (conn->socket_full && conn->write_ms <= stalled_by_ms)
            buf_append(candidates, &c, sizeof(c));
        return;
    }
    LIST_FOREACH(it, &conn->reqs) {
        struct http_req *req = LIST_ENTRY(it, struct http_req, link);
        struct candidate c = {conn, req, req->queued + req->held};

        if (req->queued != 0 && !req->rst_sent &&
            conn->proto->stalled_since_ms(req) <= stalled_by_ms)
            buf_append(candidates, &c, sizeof(c));
    }
}

static void evict(struct http_conn *conn, struct http_req *req)
{
    struct http_server *server = conn->server;

    if (req == NULL) {
        http_conn_destroy(conn);
        return;
    }
    /* gRPC clients repeat a refused stream unasked, so a write must not end that way. Nor
     * with ENHANCE_YOUR_CALM, which they report as ResourceExhausted, the code of a refusal. */
    http_req_reset(req, req->repeatable ? HTTP_RESET_REFUSED_STREAM : HTTP_RESET_INTERNAL_ERROR);
    /* The stream stays open until the next flush; its handler need not wait. */
    if (req->seen)
        server->handler->on_closed(server->user, req);
    req->seen = false;
    http_req_set_held(req, 0);
    http_chunk_queue_free(&conn->spent, &server->blocks);
}

void http_server_evict(struct http_server *server, uint64_t stall_ms,
                       bool (*wanted)(void *user, const char *peer), void *user)
{
    CLEANUP(buf_fini) struct buf list = BUF_INIT;
    uint64_t now_ms = loop_now_ms(server->loop);
    struct candidate *candidates;
    size_t count;

    if (now_ms < stall_ms)
        return;
    LIST_FOREACH(it, &server->conns) {
        struct http_conn *conn = LIST_ENTRY(it, struct http_conn, link);

        if (!conn->doomed && conn->proto != NULL)
            add_candidates(conn, now_ms - stall_ms, &list);
    }
    if (list.len == 0)
        return;
    candidates = (struct candidate *)(void *)list.data;
    count = list.len / sizeof(*candidates);
    qsort(candidates, count, sizeof(*candidates), larger_first);
    for (size_t i = 0; i < count && wanted(user, candidates[i].conn->peer); i++)
        evict(candidates[i].conn, candidates[i].req);
}
