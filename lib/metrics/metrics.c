#include "lib/metrics/metrics.h"

#include <assert.h>
#include <inttypes.h>
#include <stdarg.h>
#include <stdio.h>
#include <string.h>
#include "lib/metrics/setting_info.h"

void metrics_family(struct buf *b, const char *name, const char *type, const char *help)
{
    buf_appendf(b, "# HELP %s %s\n# TYPE %s %s\n", name, help, name, type);
}

void setting_info(struct buf *b, const char *family, const char *name, const char *fmt, ...)
{
    char value[128];
    va_list args;

    va_start(args, fmt);
    vsnprintf(value, sizeof(value), fmt, args);
    va_end(args);
    buf_appendf(b, "%s{name=\"%s\",value=\"%.*s\"} 1\n", family, name,
                (int)strcspn(value, "\"\\\n"), value);
}

void metrics_sample(struct buf *b, const char *name, const char *labels, uint64_t v)
{
    if (labels[0] == '\0')
        buf_appendf(b, "%s %" PRIu64 "\n", name, v);
    else
        buf_appendf(b, "%s{%s} %" PRIu64 "\n", name, labels, v);
}

void metrics_u64(struct buf *b, const char *name, const char *type, const char *help, uint64_t v)
{
    metrics_family(b, name, type, help);
    metrics_sample(b, name, "", v);
}

void metrics_seconds(struct buf *b, const char *name, const char *type, const char *help,
                     double seconds)
{
    metrics_family(b, name, type, help);
    buf_appendf(b, "%s %.3f\n", name, seconds);
}

static uint64_t upper_bound(const struct metrics_histogram *h, size_t bucket)
{
    return h->bounds_ns != NULL ? h->bounds_ns[bucket] : h->first_ns << bucket;
}

void metrics_histogram_add(struct metrics_histogram *h, uint64_t ns)
{
    size_t i = 0;

    assert(h->buckets <= METRICS_BUCKETS_MAX);
    while (i < h->buckets && ns > upper_bound(h, i))
        i++;
    h->bucket[i]++;
    h->count++;
    h->sum_ns += ns;
}

void metrics_histogram_samples(struct buf *b, const char *name, const char *labels,
                               const struct metrics_histogram *h)
{
    const char *comma = labels[0] != '\0' ? "," : "";
    double unit = h->per_unit != 0 ? (double)h->per_unit : 1e9;
    uint64_t cumulative = 0;

    for (size_t i = 0; i < h->buckets; i++) {
        cumulative += h->bucket[i];
        buf_appendf(b, "%s_bucket{%s%sle=\"%.10g\"} %" PRIu64 "\n", name, labels, comma,
                    (double)upper_bound(h, i) / unit, cumulative);
    }
    buf_appendf(b, "%s_bucket{%s%sle=\"+Inf\"} %" PRIu64 "\n", name, labels, comma, h->count);
    if (labels[0] == '\0')
        buf_appendf(b, "%s_sum %.9f\n%s_count %" PRIu64 "\n", name, (double)h->sum_ns / unit, name,
                    h->count);
    else
        buf_appendf(b, "%s_sum{%s} %.9f\n%s_count{%s} %" PRIu64 "\n", name, labels,
                    (double)h->sum_ns / unit, name, labels, h->count);
}

void metrics_whole_histogram(struct buf *b, const char *name, const char *help,
                             const struct metrics_histogram *h)
{
    metrics_family(b, name, "histogram", help);
    metrics_histogram_samples(b, name, "", h);
}
