/* See slow_line.h. */
#include "lib/server/slow_line.h"

#include <assert.h>
#include <inttypes.h>
#include <stdlib.h>
#include <string.h>

#include "lib/api/request_keys.h"
#include "lib/audit/describe.h"
#include "lib/log/log.h"
#include "lib/loop/loop.h"
#include "lib/server/server_private.h"
#include "lib/util/hash/crc32c.h"
#include "lib/util/xmalloc.h"

enum { CLIENT_LINES_MAX = 3, TEXT_BYTES_MAX = 256, STAGES_MAX = 8, NS_PER_MS = 1000000 };

struct slow_line {
    struct buf text;
    uint64_t at_ns, ended_ns; /* the stages so far reach up to at_ns */
    struct {
        const char *name;
        uint64_t ns;
    } stages[STAGES_MAX];
    const char *stuck;
    bool has_failed;
};

/* ---- who gets a line ---- */

static bool is_bounded(const struct server_request *r)
{
    if (r->method == NULL)
        return r->protocol == SERVER_V2;
    return r->state != NULL && r->method->type == GRPC_UNARY &&
           (r->method->flags & METHOD_BLOCKS) == 0;
}

static uint32_t hash_text(uint32_t hash, const char *text)
{
    return text != NULL ? crc32c(hash, text, strlen(text) + 1) : hash;
}

/* A connection gets one line a second, and a client a few, for the programs of one host. Half of
 * the lines are kept for clients that have none, so that some busy ones cannot hide the others. */
static bool take_slot(struct slow_pace *pace, const struct server_request *r, uint64_t now_ms)
{
    uint32_t client = hash_text(crc32c(0, r->client.data, r->client.len), r->user);
    uint32_t connection = hash_text(client, http_req_peer(r->http));
    size_t used = 0, own = 0;
    struct slow_slot *vacant = NULL;

    for (struct slow_slot *slot = pace->slots; slot < pace->slots + SLOW_LINES_MAX; slot++) {
        if (slot->until_ms <= now_ms) {
            vacant = slot;
            continue;
        }
        if (slot->connection == connection)
            return false;
        used++;
        own += slot->client == client;
    }
    if (vacant == NULL || own >= CLIENT_LINES_MAX || (own != 0 && used >= SLOW_LINES_MAX / 2))
        return false;
    *vacant = (struct slow_slot){now_ms + 1000, client, connection};
    return true;
}

/* ---- the request ---- */

/* The text comes from a client, so it must not be able to pass for another field or line. */
static void put_quoted(struct buf *out, const char *name, struct bytes text)
{
    buf_appendf(out, " %s=\"", name);
    for (size_t i = 0; i < MIN(text.len, (size_t)TEXT_BYTES_MAX); i++) {
        uint8_t c = text.data[i];

        if (c > ' ' && c <= '~' && c != '"' && c != '\\')
            buf_append_u8(out, c);
        else
            buf_appendf(out, "\\x%02x", c);
    }
    buf_appendf(out, text.len > TEXT_BYTES_MAX ? "\"..." : "\"");
}

static void put_key(struct buf *out, const struct server_request *r, const struct server_call *call)
{
    CLEANUP(buf_fini) struct buf path = BUF_INIT;
    struct audit_key key = {0};

    if (call == NULL) {
        struct audit_record record = {.keys = &key};

        audit_describe_v2_path(&record, r, &path);
    } else if (!call->is_compressed) {
        key.named = request_keys_main(r->method, call->message);
    }
    if (key.named.key.len != 0)
        put_quoted(out, "key", key.named.key);
    if (key.named.range_end.len != 0)
        put_quoted(out, "range_end", key.named.range_end);
}

static void describe(struct slow_line *line, const struct server_request *r, uint64_t others)
{
    const struct server_call *call = r->method != NULL ? r->state : NULL;
    int status = http_req_status(r->http);
    struct buf *out = &line->text;

    if (call != NULL)
        buf_appendf(out, "%s/%s", r->method->service->name, r->method->name);
    else
        buf_appendf(out, "%s %s", r->verb, r->route);
    buf_appendf(out,
                " of %s took %" PRIu64 " ms, expected at most %" PRIu64 " ms (%zu bytes; %" PRIu64
                " others since the last such line): client=%.*s",
                http_req_peer(r->http), (line->ended_ns - r->started_ns) / NS_PER_MS,
                r->server->conf->slow_request_ns / NS_PER_MS,
                call != NULL ? call->message.len : http_req_body(r->http).len, others,
                (int)r->client.len, (const char *)r->client.data);
    if (r->user != NULL)
        put_quoted(out, "user", bytes_str(r->user));
    put_key(out, r, call);
    if (call == NULL && status != 0)
        buf_appendf(out, " result=%d", status);
    else
        buf_appendf(out, " result=%s", grpc_code_name(call != NULL ? r->code : GRPC_CANCELED));
    line->has_failed = call != NULL ? r->code == GRPC_CANCELED || r->code == GRPC_UNAVAILABLE ||
                                          r->code == GRPC_DEADLINE_EXCEEDED
                                    : status == 0 || status >= 500;
}

struct slow_line *slow_line_new(const struct server_request *r)
{
    struct server *s = r->server;
    struct slow_line *line;

    if (loop_now_ns(s->loop) - r->started_ns <= s->conf->slow_request_ns ||
        s->conf->slow_request_ns == 0 || !is_bounded(r) || !log_enabled(LOG_LEVEL_WARN))
        return NULL;
    if (!take_slot(&s->slow_pace, r, loop_now_ms(s->loop))) {
        s->slow_pace.untold++;
        return NULL;
    }
    line = xcalloc(1, sizeof(*line));
    line->at_ns = r->started_ns;
    line->ended_ns = loop_clock_ns(); /* The response may be younger than this turn of the loop. */
    describe(line, r, s->slow_pace.untold);
    s->slow_pace.untold = 0;
    slow_line_pass(line, "prepare", r->started_ns);
    slow_line_pass(line, "queued", MIN(r->started_ns + r->queued_ns, line->ended_ns));
    line->stuck = r->is_queued ? "queued" : NULL;
    return line;
}

/* ---- its stages ---- */

void slow_line_pass(struct slow_line *line, const char *name, uint64_t until_ns)
{
    size_t i = 0;

    while (line->stages[i].name != NULL && strcmp(line->stages[i].name, name) != 0)
        i++;
    assert(i + 1 < STAGES_MAX);
    if (until_ns == SLOW_LINE_END)
        until_ns = line->ended_ns;
    if (until_ns == 0 || until_ns > line->ended_ns) {
        until_ns = line->ended_ns;
        line->stuck = line->stuck != NULL ? line->stuck : name;
    }
    until_ns = MAX(until_ns, line->at_ns);
    line->stages[i].name = name;
    line->stages[i].ns += until_ns - line->at_ns;
    line->at_ns = until_ns;
}

void slow_line_rest(struct slow_line *line, const char *name)
{
    slow_line_pass(line, name, line->has_failed ? 0 : SLOW_LINE_END);
}

void slow_line_add_field(struct slow_line *line, const char *name, const char *value)
{
    buf_appendf(&line->text, " %s=%s", name, value);
}

/* Rounding the running sum makes the printed parts add up to the printed total. */
void slow_line_write(struct slow_line *line)
{
    uint64_t sum_ns = 0;

    assert(line->at_ns == line->ended_ns);
    for (size_t i = 0; line->stages[i].name != NULL; sum_ns += line->stages[i++].ns)
        buf_appendf(&line->text, " %s=%" PRIu64 "ms", line->stages[i].name,
                    (sum_ns + line->stages[i].ns) / NS_PER_MS - sum_ns / NS_PER_MS);
    if (line->stuck != NULL)
        slow_line_add_field(line, "stuck", line->stuck);
    log_warn("request took too long: %.*s", (int)line->text.len, (const char *)line->text.data);
    buf_fini(&line->text);
    free(line);
}
