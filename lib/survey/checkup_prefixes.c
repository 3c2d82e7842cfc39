/*
 * Finds the prefix with the most writes by watching all keys for a moment. Counters in the members
 * would cost every write some time and would show key names in /metrics, which needs no login.
 */
#include "lib/survey/visit.h"

#include <stdlib.h>
#include <string.h>
#include "lib/cli/ctl_text.h"
#include "lib/client/ctl_watch.h"
#include "lib/loop/loop.h"
#include "lib/util/xmalloc.h"

/* The sample ends early at either limit, to bound the load on a busy cluster. */
enum { EVENTS_MAX = 50000, SAMPLE_BYTES_MAX = 64 << 20, PREFIX_DEPTH = 2 };

struct prefix {
    uint8_t len, data[63];
};

struct writes {
    struct prefix *seen; /* one for each event */
    size_t count, bytes;
    char *error;
};

/* "/registry/pods/a/b" gives "/registry/pods/", and "job17" gives "job". */
static struct prefix prefix_of(ProtobufCBinaryData key)
{
    struct prefix p = {0};
    size_t len = MIN(key.len, sizeof(p.data));

    for (size_t i = 1, depth = 0; i < len && depth < PREFIX_DEPTH; i++)
        if (key.data[i] == '/') {
            p.len = (uint8_t)(i + 1);
            depth++;
        }
    if (p.len == 0)
        while (p.len < len && (key.data[p.len] < '0' || key.data[p.len] > '9'))
            p.len++;
    if (p.len > 0)
        memcpy(p.data, key.data, p.len);
    return p;
}

static void on_events(void *user, const Etcdserverpb__WatchResponse *response)
{
    struct writes *s = user;

    for (size_t i = 0; i < response->n_events && s->count < EVENTS_MAX; i++) {
        const Mvccpb__KeyValue *kv = response->events[i]->kv;

        if (kv == NULL)
            continue;
        s->seen[s->count++] = prefix_of(kv->key);
        s->bytes += kv->key.len + kv->value.len;
    }
}

static void on_ended(void *user, const char *message)
{
    struct writes *s = user;

    s->error = xstrdup(message);
}

/* Returns the seconds that the sample took. */
static double take_sample(const struct visit *v, struct writes *s, uint64_t sample_ns)
{
    static uint8_t zero;
    const struct ctl_watch_args args = {.key = {1, &zero},
                                        .range_end = {1, &zero},
                                        .on_response = on_events,
                                        .on_ended = on_ended,
                                        .user = s};
    struct ctl_watch *watch = ctl_watch_new(v->loop, v->channel, &args);
    uint64_t start_ns = loop_clock_ns(), took_ns = 0;

    while (took_ns < sample_ns && s->error == NULL && s->count < EVENTS_MAX &&
           s->bytes < SAMPLE_BYTES_MAX) {
        loop_run_once(v->loop, loop_ms_from_ns(sample_ns - took_ns));
        took_ns = loop_clock_ns() - start_ns;
    }
    ctl_watch_free(watch);
    return (double)took_ns / 1e9;
}

static int compare(const void *a, const void *b)
{
    return memcmp(a, b, sizeof(struct prefix));
}

static void report_hottest(struct checkup *d, struct writes *s, double took_s)
{
    CLEANUP(buf_fini) struct buf name = BUF_INIT;
    size_t best = 0, most = 0;
    double rate;

    qsort(s->seen, s->count, sizeof(*s->seen), compare);
    for (size_t i = 0, first = 0; i < s->count; i++) {
        if (compare(&s->seen[i], &s->seen[first]) != 0)
            first = i;
        if (i - first + 1 > most) {
            most = i - first + 1;
            best = first;
        }
    }
    rate = (double)most / took_s;
    ctl_text_quote(&name, s->seen[best].data, s->seen[best].len);
    checkup_add(d, grade_of(rate >= d->hot_rate, false), rate,
                "%.*s gets %.0f writes/s, %zu%% of all", (int)name.len, (const char *)name.data,
                rate, 100 * most / s->count);
}

static void check_prefixes(struct checkup *d)
{
    struct writes s = {0};
    double took_s;

    if (d->sample_ns == 0 || d->visit->channel == NULL) {
        checkup_add(d, GRADE_SKIPPED, 0, "no sample was taken");
        return;
    }
    s.seen = xcalloc(EVENTS_MAX, sizeof(*s.seen));
    took_s = take_sample(d->visit, &s, d->sample_ns);
    if (s.count > 0)
        report_hottest(d, &s, took_s);
    else if (s.error != NULL)
        checkup_add(d, GRADE_SKIPPED, 0, "cannot watch all keys: %s", s.error);
    else
        checkup_add(d, GRADE_OK, 0, "no write in %.1f s", took_s);
    free(s.seen);
    free(s.error);
}

const struct check checks_of_writes[] = {
    /* Warns if the keys of one prefix get `--hot-rate` ({"hot-rate"}) or more v3 writes per second.
     * The doctor measures this by watching all keys for `--sample` ({"sample" s}), so it needs
     * permission to read all keys. A prefix has up to {PREFIX_DEPTH} path elements, such as
     * `/registry/pods/`. In a key without slashes, the prefix ends before the first digit. */
    {"hot-prefixes", .run = check_prefixes,
     .advice =
         "See what is written with `conclavectl watch --prefix PREFIX` and the flags of this command."},
    {0},
};
