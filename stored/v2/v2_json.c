#include "stored/v2/v2_json.h"

#include <inttypes.h>
#include <stddef.h>
#include <time.h>

#include "lib/util/text/digits.h"
#include "lib/util/text/go_text.h"
#include "lib/util/macros.h"

enum { NS_PER_S = 1000000000 };

/* ---- nodes ---- */

static void put_number(struct buf *b, const char *name, uint64_t v)
{
    buf_append(b, name, strlen(name));
    digits_append(b, v, 10);
}

static int64_t expiry_time(const struct v2_expiry *e, struct v2_now now)
{
    int64_t at;

    if (e->expires_ns >= 0)
        return e->expires_ns;
    return __builtin_add_overflow(now.unix_ns, -e->expires_ns - now.lease_clock_ns, &at) ? INT64_MAX
                                                                                         : at;
}

/* RFC 3339 with nanoseconds as far as they say something; ttl: whole seconds left, rounded up. */
static void put_expiry(struct buf *b, const struct v2_expiry *e, struct v2_now now)
{
    int64_t expires_ns = expiry_time(e, now), left_ns = expires_ns - now.unix_ns;
    int64_t ttl = left_ns > 0 ? (left_ns + NS_PER_S - 1) / NS_PER_S : left_ns / NS_PER_S;
    int64_t s = expires_ns / NS_PER_S;
    int ns = (int)(expires_ns % NS_PER_S), digits = 9;
    char text[32];
    struct tm tm;
    size_t len;

    gmtime_r(&(time_t){s}, &tm);
    len = strftime(text, sizeof(text), "%Y-%m-%dT%H:%M:%S", &tm);
    buf_append(b, ",\"expiration\":\"", 15);
    buf_append(b, text, len);
    if (ns > 0) {
        for (; ns % 10 == 0; ns /= 10)
            digits--;
        buf_appendf(b, ".%0*d", digits, ns);
    }
    buf_append(b, "Z\"", 2);
    if (ttl != 0)
        buf_appendf(b, ",\"ttl\":%" PRId64, ttl);
}

void v2_json_node_begin(struct buf *b, struct bytes path, const struct v2_node *n, bool has_value,
                        struct v2_now now)
{
    /* every node but the root, which is a directory, has its key in front */
    buf_append_u8(b, '{');
    if (path.len > 1) {
        buf_append(b, "\"key\":", 6);
        go_text_json(b, path);
    }
    if (has_value && !n->is_dir) {
        buf_append(b, ",\"value\":", 9);
        go_text_json(b, v2_node_value(n));
    }
    if (n->is_dir)
        buf_appendf(b, "%s\"dir\":true", path.len > 1 ? "," : "");
    if (n->expiry != NULL)
        put_expiry(b, n->expiry, now);
}

void v2_json_node_end(struct buf *b, uint64_t modified, uint64_t created)
{
    if (modified != 0)
        put_number(b, ",\"modifiedIndex\":", modified);
    if (created != 0)
        put_number(b, ",\"createdIndex\":", created);
    buf_append_u8(b, '}');
}

void v2_json_event(struct buf *b, const struct v2_event *e, struct v2_now now)
{
    buf_append_bytes(b, BYTES_LIT("{\"action\":\""));
    buf_append_bytes(b, bytes_str(v2_action_name(e->action)));
    buf_append_bytes(b, BYTES_LIT("\",\"node\":"));
    v2_json_node_begin(b, v2_event_path(e), e->node, !v2_action_removes(e->action), now);
    v2_json_node_end(b, e->index, e->created);
    if (e->prev != NULL) {
        buf_append(b, ",\"prevNode\":", 12);
        v2_json_node_begin(b, v2_event_path(e), e->prev, true, now);
        v2_json_node_end(b, e->prev->modified, e->prev->created);
    }
    buf_append(b, "}\n", 2);
}

/* ---- errors ---- */

static const struct {
    enum v2_error code;
    int status;
    const char *message;
} errors[] = {
    {V2_KEY_NOT_FOUND, 404, "Key not found"},
    {V2_COMPARE_FAILED, 412, "Compare failed"},
    {V2_NOT_A_FILE, 403, "Not a file"},
    {V2_NOT_A_DIRECTORY, 400, "Not a directory"},
    {V2_KEY_EXISTS, 412, "Key already exists"},
    {V2_ROOT_READ_ONLY, 400, "Root is read only"},
    {V2_DIRECTORY_NOT_EMPTY, 403, "Directory not empty"},
    {V2_UNAUTHORIZED, 401, "The request requires user authentication"},
    {V2_HISTORY_CLEARED, 400, "The event in requested index is outdated and cleared"},
};

int v2_error_status(enum v2_error code)
{
    for (size_t i = 0; i < ARRAY_LEN(errors); i++)
        if (errors[i].code == code)
            return errors[i].status;
    return 500;
}

void v2_json_error(struct buf *b, enum v2_error code, struct bytes cause, uint64_t index)
{
    const char *message = "";

    for (size_t i = 0; i < ARRAY_LEN(errors); i++)
        if (errors[i].code == code)
            message = errors[i].message;
    buf_appendf(b, "{\"errorCode\":%d,\"message\":\"%s\"", (int)code, message);
    if (cause.len > 0) {
        buf_append(b, ",\"cause\":", 9);
        go_text_json(b, cause);
    }
    buf_appendf(b, ",\"index\":%" PRIu64 "}\n", index);
}
