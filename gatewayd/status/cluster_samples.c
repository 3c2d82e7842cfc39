/*
 * See cluster_samples.h. Slots become Unix times only here, by the clocks as they are now. So after a
 * step of a wall clock the whole hour moves with it, and stays in order and complete.
 */
#include "gatewayd/status/cluster_samples.h"

#include <inttypes.h>
#include <math.h>
#include <stdlib.h>
#include "gatewayd/backend/probe.h"
#include "gatewayd/status/sample_ring.h"
#include "gatewayd/status/sampler.h"
#include "lib/http/http_path.h"
#include "lib/server/request.h"
#include "lib/util/clock.h"
#include "lib/util/text/go_text.h"
#include "lib/util/xmalloc.h"

enum {
    SINCE_BYTES_MAX = 24,
    SPARE_ROWS = 3, /* for the rounding of times, and a sample that is taken meanwhile */
};

/* ---- the response ---- */

struct timeline {
    struct samples_part parts[PROTO_REPORT_PARTS_MAX];
    size_t part_count;
    int64_t first, last; /* the slots that are shown */
    int64_t shift;       /* slot + shift is the Unix time in intervals */
};

/* A member's own clock gives the same times at every request, which the duration of a gathering would
 * not. Only a skew of whole intervals is corrected. */
static int64_t shift_of(const struct samples_part *part, int64_t asked_ns)
{
    const double interval_ns = SAMPLE_INTERVAL_S * 1e9;

    return (int64_t)(floor((double)(part->unix_ns - part->monotonic_ns) / interval_ns) +
                     round((double)(asked_ns - part->unix_ns) / interval_ns));
}

/* The newest slot is left out until every gatewayd has sampled it. */
static void lay_out(struct timeline *t, const struct gather_member *m, int64_t asked_ns,
                    double since_s)
{
    int64_t oldest = INT64_MAX, newest = INT64_MAX;

    *t = (struct timeline){.first = 1};
    for (size_t i = 0; i < m->part_count; i++) {
        struct samples_part *part = &t->parts[t->part_count];

        if (samples_part_decode(m->parts[i], part) != 0 || part->row_count == 0)
            continue;
        oldest = MIN(oldest, (int64_t)(part->last_slot - part->row_count + 1));
        newest = MIN(newest, (int64_t)part->last_slot);
        t->part_count++;
    }
    if (t->part_count == 0)
        return;
    t->shift = shift_of(&t->parts[0], asked_ns);
    t->first = MAX(oldest, (int64_t)floor(since_s / SAMPLE_INTERVAL_S) + 1 - t->shift);
    t->last = newest;
}

static double sum_of(const struct timeline *t, int64_t slot, size_t series)
{
    double sum = NAN;

    for (size_t i = 0; i < t->part_count; i++) {
        double value = samples_part_value(&t->parts[i], (uint64_t)slot, series);

        if (isfinite(value))
            sum = isnan(sum) ? value : sum + value;
    }
    return sum;
}

/* Formatting a fraction is slow, and large values need none. */
static void put_number(struct buf *b, double value)
{
    if (!(value >= 0 && value < 0x1p63))
        buf_append_bytes(b, BYTES_LIT("null"));
    else if (value >= 1000 || value == floor(value))
        buf_appendf(b, "%" PRIu64, (uint64_t)round(value));
    else
        buf_appendf(b, "%.4g", value);
}

static void put_member(struct buf *b, const struct gather_member *m, const struct timeline *t)
{
    buf_appendf(b, "{\"id\":\"%" PRIx64 "\",\"name\":", m->id);
    go_text_json(b, bytes_str(m->name));
    buf_appendf(b, ",\"times\":[");
    for (int64_t slot = t->first; slot <= t->last; slot++)
        buf_appendf(b, "%s%" PRId64, slot > t->first ? "," : "",
                    (slot + t->shift) * SAMPLE_INTERVAL_S);
    buf_appendf(b, "],\"series\":{");
    for (size_t i = 0; i < SAMPLE_SERIES_COUNT; i++) {
        buf_appendf(b, "%s\"%s\":[", i > 0 ? "," : "", sample_series_name((enum sample_series)i));
        for (int64_t slot = t->first; slot <= t->last; slot++) {
            if (slot > t->first)
                buf_append_u8(b, ',');
            put_number(b, sum_of(t, slot, i));
        }
        buf_append_u8(b, ']');
    }
    buf_appendf(b, "}}");
}

void cluster_samples_render(const struct gather_result *result, int64_t asked_ns, double since_s,
                            struct buf *out)
{
    size_t shown = 0;
    struct timeline t;

    buf_appendf(out, "{\"interval\":%d,\"members\":[", SAMPLE_INTERVAL_S);
    for (size_t i = 0; i < result->member_count; i++) {
        if (result->members[i].absence != NULL)
            continue;
        if (shown++ > 0)
            buf_append_u8(out, ',');
        lay_out(&t, &result->members[i], asked_ns, since_s);
        put_member(out, &result->members[i], &t);
    }
    buf_appendf(out, "]}\n");
}

/* ---- the request ---- */

struct query {
    struct probe base;
    struct gather *gather;
    int64_t asked_ns;
    double since_s;
};

static void query_free(struct probe *base)
{
    struct query *q = CONTAINER_OF(base, struct query, base);

    gather_cancel(q->gather);
    free(q);
}

static void on_gathered(void *user, const struct gather_result *result)
{
    struct query *q = user;
    CLEANUP(buf_fini) struct buf body = BUF_INIT;

    q->gather = NULL;
    if (result->error != NULL) {
        server_respond_text(q->base.req, 503, bytes_str(result->error));
        return;
    }
    cluster_samples_render(result, q->asked_ns, q->since_s, &body);
    server_respond(q->base.req, 200, "application/json", buf_bytes(&body));
}

/* Returns NULL, or what is wrong with the query. */
static const char *read_since(struct bytes path, double *ret_s)
{
    static const char key[] = "?since=";
    size_t start = http_path_only(path).len;
    CLEANUP(freep) char *query = xstrndup((const char *)path.data + start, path.len - start);
    const char *value;
    char *end;

    *ret_s = 0;
    if (strlen(query) <= 1)
        return NULL;
    if (strncmp(query, key, strlen(key)) != 0 || strchr(query, '&') != NULL)
        return "The only parameter of this route is since.\n";
    value = query + strlen(key);
    *ret_s = strtod(value, &end);
    /* A time in milliseconds would silently select nothing. */
    if (end == value || *end != '\0' || value[strspn(value, "0123456789.")] != '\0' ||
        strlen(value) > SINCE_BYTES_MAX || *ret_s >= 1e11)
        return "since must be a Unix time in seconds, such as 1798275600.\n";
    return NULL;
}

void cluster_samples_serve(struct gatewayd *gw, struct http_req *req)
{
    CLEANUP(buf_fini) struct buf argument = BUF_INIT;
    struct query *q = xcalloc(1, sizeof(*q));
    const char *error = read_since(http_req_path(req), &q->since_s);
    double rows;

    probe_begin(&q->base, gw, req, query_free);
    if (error != NULL) {
        server_respond_text(req, 400, bytes_str(error));
        return;
    }
    q->asked_ns = clock_unix_ns();
    rows = fmax((double)q->asked_ns / 1e9 - q->since_s, 0) / SAMPLE_INTERVAL_S + SPARE_ROWS;
    wire_put_u32(&argument, (uint32_t)fmin(rows, SAMPLE_SLOTS));
    q->gather = gather_start(gw, &(struct gather_args){.kind = GATHER_SAMPLES,
                                                       .argument = buf_bytes(&argument),
                                                       .done = on_gathered,
                                                       .user = q});
}
