/*
 * One request of an HTTP client, and its response: the header fields, the body, the deadline, and
 * the callbacks to its owner. http_client.c has the connection that carries the calls.
 */
#include "lib/http/http_client.h"
#include "lib/http/http_client_internal.h"

#include <arpa/inet.h>
#include <assert.h>
#include <errno.h>
#include <netinet/in.h>
#include <netinet/tcp.h>
#include <stddef.h>
#include <stdlib.h>
#include <string.h>
#include <sys/un.h>
#include "lib/util/xmalloc.h"

static struct http_call *call_new(struct http_client *client, const struct http_call_args *args)
{
    struct list *node = list_pop_front(&client->pool);
    struct http_call *call;

    if (node != NULL) {
        client->pool_count--;
        call = LIST_ENTRY(node, struct http_call, link);
        http_prefetch(client->pool.next, offsetof(struct http_call, inline_fields));
    } else {
        call = xmalloc(sizeof(*call));
        call->text = BUF_INIT;
        list_init(&call->link);
        list_init(&call->queue_link);
    }
    call->client = client;
    call->handler = args->handler;
    call->user = args->user;
    memcpy(call->state, args->state, sizeof(call->state));
    call->deadline_ms = 0;
    call->stream_id = 0;
    call->status = 0;
    call->error = 0;
    call->reset_code = 0;
    call->open = args->body_open;
    call->started = call->answer_over = call->headers_told = false;
    call->has_stream = false;
    call->blocks[0] = call->blocks[1] = NULL;
    call->paced = args->paced;
    call->repeatable = args->repeatable;
    call->secret = args->secret;
    call->head = bytes_eq(args->method, BYTES_LIT("HEAD"));
    call->chunks = (struct http_chunk_queue){NULL, NULL};
    call->queued = call->unconsumed = 0;
    call->fields = call->inline_fields;
    call->field_count = 0;
    call->field_cap = HTTP_CALL_FIELDS;
    call->trailer_start = SIZE_MAX;
    call->header_bytes = 0;
    call->overflow = NULL;
    call->arena_used = 0;
    list_push_back(&client->calls, &call->link);
    client->call_count++;
    client->load.calls_total++;
    return call;
}

static void set_unconsumed(struct http_call *call, size_t len)
{
    struct http_client *client = call->client;
    size_t half = (client->window_bytes != 0 ? client->window_bytes : HTTP_CALL_WINDOW_BYTES) / 2;

    client->load.blocked_calls -= call->unconsumed > half;
    call->unconsumed = len;
    client->load.blocked_calls += call->unconsumed > half;
}

void *http_call_alloc(struct http_call *call, size_t len)
{
    size_t at = (call->arena_used + 7) & ~(size_t)7;
    void **block;

    if (at <= sizeof(call->arena) && len <= sizeof(call->arena) - at) {
        call->arena_used = at + len;
        return call->arena + at;
    }
    block = xmalloc(16 + len);
    *block = call->overflow;
    call->overflow = block;
    return (uint8_t *)block + 16;
}

struct http_header *http_call_add_field(struct http_call *call)
{
    struct http_header *f;

    if (call->field_count == call->field_cap) {
        size_t cap = call->field_cap * 2;
        struct http_header *grown = xreallocarray(NULL, cap, sizeof(*grown));

        memcpy(grown, call->fields, call->field_count * sizeof(*grown));
        if (call->fields != call->inline_fields)
            free(call->fields);
        call->fields = grown;
        call->field_cap = cap;
    }
    f = &call->fields[call->field_count++];
    *f = (struct http_header){0};
    return f;
}

void http_call_free(struct http_call *call)
{
    buf_fini(&call->text);
    free(call);
}

static void call_release(struct http_call *call)
{
    struct http_client *client = call->client;
    void *block = call->overflow;
    struct http_chunk *c;

    client->proto->release(call);
    set_unconsumed(call, 0);
    if (call->secret && call->chunks.head != NULL) { /* some of the password was never sent */
        client->wrote_secret = true;
        http_client_dirty(client);
    }
    buf_clear(&call->text);
    buf_trim(&call->text, HTTP_REQ_BODY_KEEP_BYTES);
    while ((c = http_chunk_pop(&call->chunks)) != NULL)
        if (c->heap)
            http_chunk_push(&client->spent, c);
    while (block != NULL) {
        void *next = *(void **)block;

        free(block);
        block = next;
    }
    if (call->fields != call->inline_fields)
        free(call->fields);
    list_remove(&call->link);
    client->call_count--;
    if (client->pool_count >= HTTP_CALL_POOL_MAX) {
        http_call_free(call);
        return;
    }
    list_push_front(&client->pool, &call->link);
    client->pool_count++;
}

void http_call_over(struct http_call *call, int error)
{
    struct http_client *client = call->client;

    client->depth++;
    call->handler->on_closed(call->user, call, error);
    client->depth--;
    call_release(call);
}

void http_call_over_later(struct http_call *call, int error)
{
    call->error = error;
    list_remove(&call->link);
    list_push_back(&call->client->over, &call->link);
    http_client_dirty(call->client);
}

void http_call_on_headers(struct http_call *call, int status)
{
    call->status = status;
    call->headers_told = true;
    call->client->depth++;
    if (call->handler->on_headers != NULL && call->error == 0) /* it may be cancelled */
        call->handler->on_headers(call->user, call, status);
    call->client->depth--;
}

void http_call_on_data(struct http_call *call, const uint8_t *data, size_t len)
{
    if (call->paced)
        set_unconsumed(call, call->unconsumed + len);
    call->client->depth++;
    if (call->handler->on_data != NULL && len != 0 && call->error == 0)
        call->handler->on_data(call->user, call, bytes_of(data, len));
    call->client->depth--;
}

void http_call_on_trailers(struct http_call *call)
{
    call->client->depth++;
    if (call->handler->on_trailers != NULL && call->error == 0)
        call->handler->on_trailers(call->user, call);
    call->client->depth--;
}

static struct bytes find_field(const struct http_call *call, const char *name, size_t from,
                               size_t to)
{
    struct bytes want = bytes_str(name);

    for (size_t i = from; i < to; i++)
        if (bytes_eq(call->fields[i].name, want))
            return call->fields[i].value.data != NULL ? call->fields[i].value : BYTES_LIT("");
    return BYTES_EMPTY;
}

size_t http_call_header_count(const struct http_call *call)
{
    return MIN(call->trailer_start, call->field_count);
}

struct http_header http_call_header_at(const struct http_call *call, size_t i)
{
    assert(i < call->field_count);
    return call->fields[i];
}

void http_call_consumed(struct http_call *call, size_t len)
{
    if (call->error != 0 || call->client->down || call->client->proto->consumed == NULL)
        return;
    set_unconsumed(call, call->unconsumed - MIN(len, call->unconsumed));
    call->client->proto->consumed(call, len);
}

void http_call_show_progress(struct http_call *call)
{
    if (call->error == 0 && !call->client->down && call->client->proto->show_progress != NULL)
        call->client->proto->show_progress(call);
}

int http_call_status(const struct http_call *call)
{
    return call->status;
}

struct bytes http_call_header(const struct http_call *call, const char *name)
{
    return find_field(call, name, 0, MIN(call->trailer_start, call->field_count));
}

struct bytes http_call_trailer(const struct http_call *call, const char *name)
{
    return find_field(call, name, MIN(call->trailer_start, call->field_count), call->field_count);
}

uint32_t http_call_reset_code(const struct http_call *call)
{
    return call->reset_code;
}

void http_call_push(struct http_call *call, const struct bytes *pieces, size_t count)
{
    size_t len = http_pieces_len(pieces, count);
    struct http_chunk *c;

    if (len == 0)
        return;
    if (len <= HTTP_CALL_ARENA_BYTES / 2 && !call->open && !call->secret) {
        c = http_call_alloc(call, sizeof(*c) + len);
        *c = (struct http_chunk){.data = (uint8_t *)(c + 1), .len = len, .heap = false};
        http_pieces_copy(c->data, pieces, count);
    } else {
        c = http_chunk_new(&call->client->blocks, pieces, count, len);
    }
    http_chunk_push(&call->chunks, c);
    call->queued += len;
}

static uint64_t now_ms_of(void)
{
    return loop_clock_ns() / 1000000;
}

void http_client_timer_want(struct http_client *client, uint64_t at_ms)
{
    uint64_t now_ms = loop_clock_ns() / 1000000;

    if (client->timer_ms != 0 && client->timer_ms <= at_ms)
        return;
    client->timer_ms = at_ms;
    loop_timer_start(client->timer, at_ms > now_ms ? at_ms - now_ms : 0, 0);
}

/* From now on something is expected. */
void http_client_watch_silence(struct http_client *client)
{
    if (client->keepalive_ms == 0)
        return;
    client->heard_ms = now_ms_of();
    client->pinged_ms = 0;
    http_client_timer_want(client, client->heard_ms + client->keepalive_ms);
}

void http_client_heard(struct http_client *client)
{
    if (client->keepalive_ms == 0)
        return;
    client->heard_ms = now_ms_of();
    if (client->pinged_ms == 0)
        return; /* the timer looks at heard_ms */
    client->pinged_ms = 0;
    http_client_timer_want(client, client->heard_ms + client->keepalive_ms);
}

/* Asks, or gives up, when the time for it has come. When to look again; 0: nothing is expected. */
uint64_t http_client_check_silence(struct http_client *client, uint64_t now_ms)
{
    if (client->keepalive_ms == 0 || !client->connected || client->call_count == 0)
        return 0;
    if (client->pinged_ms == 0 && now_ms >= client->heard_ms + client->keepalive_ms) {
        client->proto->ping(client);
        client->pinged_ms = now_ms;
        http_client_dirty(client);
    }
    if (client->pinged_ms == 0)
        return client->heard_ms + client->keepalive_ms;
    if (now_ms >= client->pinged_ms + client->keepalive_timeout_ms)
        http_client_down(client, -ETIMEDOUT);
    return client->pinged_ms + client->keepalive_timeout_ms;
}

struct http_call *http_call_start(struct http_client *client, const struct http_call_args *args)
{
    struct http_call *call;

    assert(args->handler != NULL);
    assert(args->handler->on_closed != NULL);
    if (client->ending || client->down) {
        errno = ENOTCONN;
        return NULL;
    }
    call = call_new(client, args);
    client->proto->call(call, args);
    if (call->error != 0) {
        errno = -call->error;
        call_release(call);
        return NULL;
    }
    if (args->deadline_ms != 0) {
        call->deadline_ms = loop_clock_ns() / 1000000 + args->deadline_ms;
        http_client_timer_want(client, call->deadline_ms);
    }
    if (client->connected)
        http_client_dirty(client);
    if (client->connected && client->call_count == 1)
        http_client_watch_silence(client);
    return call;
}

void http_call_data(struct http_call *call, struct bytes data)
{
    assert(call->open);
    if (call->error != 0)
        return;
    http_call_push(call, &data, 1);
    call->client->proto->data(call);
    http_client_dirty(call->client);
}

void http_call_end(struct http_call *call)
{
    if (!call->open)
        return;
    call->open = false;
    if (call->error != 0)
        return;
    call->client->proto->data(call);
    http_client_dirty(call->client);
}

void http_call_cancel_with(struct http_call *call, int error)
{
    if (call->error != 0)
        return;
    call->error = error;
    call->client->proto->cancel(call);
    http_client_dirty(call->client);
}

void http_call_cancel(struct http_call *call)
{
    http_call_cancel_with(call, -ECANCELED);
    call->error = -ECANCELED; /* also of one that has failed: its user may be gone by on_closed */
}

void http_call_set_repeatable(struct http_call *call, bool repeatable)
{
    call->repeatable = repeatable;
}

void http_client_abort_repeatable(struct http_client *client)
{
    LIST_FOREACH_SAFE(it, tmp, &client->calls) {
        struct http_call *call = LIST_ENTRY(it, struct http_call, link);

        if (call->repeatable)
            http_call_cancel_with(call, -ECONNABORTED);
    }
}
