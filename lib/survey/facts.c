/* See facts.h. It reads Prometheus's text format only as far as a survey needs it. */
#include "lib/survey/facts.h"

#include <math.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include "lib/util/macros.h"

static const char *const names[] = {
#define METRIC(id, name) [id] = (name),
#include "lib/survey/metrics.def"
#undef METRIC
};

bool facts_next(const struct facts *f, enum metric m, struct sample *s)
{
    size_t len = strlen(names[m]);

    for (const char *p = s->labels != NULL ? s->labels
                         : f != NULL       ? f->page
                                           : NULL;
         p != NULL; p = strchr(p, '\n')) {
        const char *blank;

        p += *p == '\n';
        if (strncmp(p, names[m], len) != 0 || (p[len] != ' ' && p[len] != '{'))
            continue;
        blank = memrchr(p, ' ', strcspn(p, "\n"));
        if (blank != NULL && (uint8_t)blank[1] < ' ')
            blank = NULL; /* strtod would skip to the next line. */
        *s = (struct sample){.labels = p + len, .value = blank != NULL ? strtod(blank, NULL) : NAN};
        return true;
    }
    return false;
}

static bool next_at(const struct facts *f, enum metric m, const char *labels, struct sample *s)
{
    while (facts_next(f, m, s))
        if (strncmp(s->labels + 1, labels, strlen(labels)) == 0)
            return true;
    return false;
}

double fact_at(const struct facts *f, enum metric m, const char *labels)
{
    struct sample s = {0};

    return next_at(f, m, labels, &s) ? s.value : NAN;
}

double fact(const struct facts *f, enum metric m)
{
    return fact_at(f, m, "");
}

bool fact_is(const struct facts *f, enum metric m)
{
    return fact(f, m) > 0;
}

static int64_t count_of(double value)
{
    return value >= 0 && value < 0x1p63 ? (int64_t)value : -1;
}

int64_t fact_count(const struct facts *f, enum metric m)
{
    return count_of(fact(f, m));
}

struct label sample_label(const struct sample *s, const char *name)
{
    struct label label = {""};
    size_t len = strlen(name);

    for (const char *p = s->labels; *p == '{' || *p == ','; p += 1 + strcspn(p + 1, ",\n"))
        if (strncmp(p + 1, name, len) == 0 && strncmp(p + 1 + len, "=\"", 2) == 0)
            snprintf(label.text, sizeof(label.text), "%.*s", (int)strcspn(p + len + 3, "\"\n"),
                     p + len + 3);
    return label;
}

struct label fact_label(const struct facts *f, enum metric m, const char *name)
{
    struct sample s = {0};

    return facts_next(f, m, &s) ? sample_label(&s, name) : (struct label){""};
}

bool facts_have_state(const struct facts *f, const char *state)
{
    for (struct sample s = {0}; facts_next(f, M_STATE, &s);)
        if (s.value > 0 && strcmp(sample_label(&s, "state").text, state) == 0)
            return true;
    return false;
}

struct label facts_setting(const struct facts *f, const char *flag)
{
    static const enum metric families[] = {M_STORED_SETTING, M_RAFTD_SETTING, M_GATEWAY_SETTING};

    for (size_t i = 0; i < ARRAY_LEN(families); i++)
        for (struct sample s = {0}; facts_next(f, families[i], &s);)
            if (strcmp(sample_label(&s, "name").text, flag) == 0)
                return sample_label(&s, "value");
    return (struct label){""};
}

bool fact_quantile(const struct facts *f, enum metric m, const char *labels, double quantile,
                   struct bucket *ret)
{
    double rank = 0;

    *ret = (struct bucket){0};
    for (struct sample s = {0}; next_at(f, m, labels, &s);)
        rank = floor(s.value * quantile); /* The last bucket counts all samples. */
    for (struct sample s = {0}; rank > 0 && next_at(f, m, labels, &s);) {
        *ret = (struct bucket){.low = ret->high, .high = strtod(sample_label(&s, "le").text, NULL)};
        if (s.value >= rank)
            return true;
    }
    return false;
}

int64_t facts_disk_free(const struct facts *f, const char *dir)
{
    char labels[32];

    snprintf(labels, sizeof(labels), "dir=\"%s\"", dir);
    return count_of(fact_at(f, M_DISK_FREE, labels));
}

static uint64_t transfer_gauge(const struct facts *f, enum metric m, const char *kind)
{
    char labels[32];
    double value;

    snprintf(labels, sizeof(labels), "kind=\"%s\"", kind);
    value = fact_at(f, m, labels);
    return value > 0 && value < (double)INT64_MAX ? (uint64_t)value : 0;
}

bool facts_next_transfer(const struct facts *f, size_t *position, struct transfer_fact *ret)
{
    static const struct transfer_fact kinds[] = {
        {.kind = "receive", .doing = "receives the keyspace"},
        {.kind = "send", .doing = "sends its keyspace to a member"},
        {.kind = "snapshot", .doing = "sends a snapshot to a client"},
    };

    while (*position < ARRAY_LEN(kinds)) {
        *ret = kinds[(*position)++];
        ret->bytes = transfer_gauge(f, M_TRANSFER_DONE, ret->kind);
        ret->total = transfer_gauge(f, M_TRANSFER_SIZE, ret->kind);
        ret->remaining_s = transfer_gauge(f, M_TRANSFER_REMAINING, ret->kind);
        if (ret->bytes > 0)
            return true;
    }
    return false;
}

int64_t facts_certificate_expiry(const struct facts *f)
{
    int64_t first = count_of(fmin(fmin(fact(f, M_CLIENT_EXPIRY), fact(f, M_PEER_EXPIRY)),
                                  fmin(fact(f, M_PROXY_EXPIRY), fact(f, M_PROXY_MEMBER_EXPIRY))));

    return MAX(first, 0);
}

double facts_clock_offset_s(const struct facts *f)
{
    double told_s = fact(f, M_TIME);

    return isnan(told_s) ? NAN : told_s - fmin(fmax(told_s, f->asked_s), f->answered_s);
}

void facts_select(struct bytes page, struct buf *out)
{
    while (page.len > 0) {
        const uint8_t *end = memchr(page.data, '\n', page.len);
        size_t line_len = end != NULL ? (size_t)(end - page.data) + 1 : page.len, len = 0;

        while (len < line_len && page.data[len] != ' ' && page.data[len] != '{')
            len++;
        for (size_t i = 0; i < ARRAY_LEN(names) && page.data[0] != '#'; i++)
            if (bytes_eq(bytes_of(page.data, len), bytes_str(names[i])))
                buf_append(out, page.data, line_len);
        page = bytes_of(page.data + line_len, page.len - line_len);
    }
}
