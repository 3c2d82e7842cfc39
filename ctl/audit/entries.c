/*
 * See entries.h. Keys are compared as bytes, after their escapes are undone. A comparison with a key
 * that the log has cut may have no answer, so matches have three values.
 */
#include "ctl/audit/entries.h"

#include <jansson.h>
#include <stdlib.h>
#include <time.h>
#include <xxhash.h>
#include "lib/http/http_path.h"
#include "lib/util/text/text.h"
#include "lib/util/xmalloc.h"

/* A line is written when its response is, which is not exactly in the order of the revisions. */
enum { DISORDER_US_MAX = 60000000 };

#define NO_END BYTES_LIT("\0")

/* ---- keys ---- */

/* Whether the order of `a` and `b`, as -1, 0 or 1, is from `min` to `max`. */
static enum truth is_ordered(struct logged_key a, struct bytes b, int min, int max)
{
    int order = bytes_cmp(a.start, b);

    if (a.len > a.start.len && bytes_has_prefix(b, a.start)) {
        if (b.len > a.start.len)
            return MAYBE; /* What was cut off decides. */
        order = 1;
    }
    order = (order > 0) - (order < 0);
    return order >= min && order <= max ? YES : NO;
}

static void match(const struct key_range *range, struct change *c)
{
    struct bytes from = bytes_of(range->key.data, range->key.len);
    struct bytes to = bytes_of(range->end.data, range->end.len);
    bool is_one = to.len == 0, is_open = bytes_eq(to, NO_END);
    bool has_end = !bytes_eq(c->end.start, NO_END);
    enum truth starts_in_time = is_open  ? YES
                                : is_one ? is_ordered(c->key, from, -1, 0)
                                         : is_ordered(c->key, to, -1, -1);
    enum truth starts_inside = is_ordered(c->key, from, 0, 1);

    if (c->end.len == 0) {
        c->is_hit = is_one && c->key.len != from.len ? NO : MIN(starts_in_time, starts_inside);
        c->is_inside = c->is_hit == YES;
        c->is_whole = is_one && c->is_hit == YES;
        return;
    }
    c->is_hit = MIN(starts_in_time,
                    has_end ? is_ordered(c->end, from, c->op == CHANGE_OMITTED ? 0 : 1, 1) : YES);
    c->is_inside = !is_one && starts_inside == YES &&
                   (is_open || (has_end && is_ordered(c->end, to, -1, 0) == YES));
    c->is_whole = c->is_hit == YES && is_ordered(c->key, from, -1, 0) == YES &&
                  (is_one || !has_end || (!is_open && is_ordered(c->end, to, 0, 1) == YES));
}

void v2_path_clean(struct buf *out, struct bytes path)
{
    http_clean_path(out, path);
    if (out->len > 1 && out->data[out->len - 1] == '/')
        out->len--;
}

/* ---- fields ---- */

static const char *text_of(const json_t *object, const char *name)
{
    const char *text = json_string_value(json_object_get(object, name));

    return text != NULL ? text : "";
}

static bool has_text(const json_t *object, const char *name, const char *text)
{
    return strcmp(text_of(object, name), text) == 0;
}

static int64_t number_of(const json_t *object, const char *name)
{
    return MAX(json_integer_value(json_object_get(object, name)), 0);
}

/* Appends to `out`, which must not grow while the result is in use. */
static struct logged_key key_of(struct buf *out, const json_t *object, const char *name,
                                const char *length_name)
{
    size_t start = out->len;

    for (const char *p = text_of(object, name); *p != '\0'; p++) {
        int high, low;

        if (p[0] == '\\' && p[1] == 'x' && (high = text_hex_digit((uint8_t)p[2])) >= 0 &&
            (low = text_hex_digit((uint8_t)p[3])) >= 0) {
            buf_append_u8(out, (uint8_t)(high << 4 | low));
            p += 3;
        } else {
            buf_append_u8(out, (uint8_t)*p);
            p += p[0] == '\\' && p[1] == '\\';
        }
    }
    return (struct logged_key){bytes_of(out->data + start, out->len - start),
                               MAX(out->len - start, (size_t)number_of(object, length_name))};
}

static int64_t time_us_of(const char *text)
{
    struct tm tm = {0};
    const char *rest = strptime(text, "%Y-%m-%dT%H:%M:%S.", &tm);

    if (rest == NULL || strspn(rest, "0123456789") != 6)
        return 0;
    return (int64_t)timegm(&tm) * 1000000 + strtol(rest, NULL, 10);
}

/* Servers escape control characters, but the file may be from elsewhere. */
static const char *keep_text(struct entries *all, const char *text)
{
    char *copy = arena_copy(&all->arena, text, strlen(text) + 1);

    for (char *p = copy; *p != '\0'; p++)
        if ((uint8_t)*p < ' ' || *p == 0x7f)
            *p = '?';
    return copy;
}

/* ---- lines ---- */

static void add_change(struct entries *all, struct change c)
{
    match(&all->range, &c);
    if (c.is_hit == NO)
        return;
    c.key.start.data = arena_copy(&all->arena, c.key.start.data, c.key.start.len);
    c.end.start.data = arena_copy(&all->arena, c.end.start.data, c.end.start.len);
    buf_append(&all->changes, &c, sizeof(c));
}

/* A recursive deletion removes the node DIR and the range from "DIR/" to "DIR0". */
static void add_v2_change(struct entries *all, struct change c, bool is_recursive)
{
    CLEANUP(buf_fini) struct buf path = BUF_INIT, end = BUF_INIT;
    size_t cut = c.key.len - c.key.start.len, count = all->changes.len;

    v2_path_clean(&path, c.key.start);
    c.key = (struct logged_key){buf_bytes(&path), path.len + cut};
    add_change(all, c);
    if (!is_recursive || all->changes.len != count)
        return;
    if (path.len > 1)
        buf_append_u8(&path, '/');
    buf_append_bytes(&end, buf_bytes(&path));
    end.data[end.len - 1]++;
    c.key = (struct logged_key){buf_bytes(&path), path.len + cut};
    c.end = (struct logged_key){buf_bytes(&end), end.len + cut};
    add_change(all, c);
}

static void find_changes(struct entries *all, const json_t *line, const struct entry *e, bool is_v2)
{
    const json_t *keys = json_object_get(line, "keys");

    buf_clear(&all->changes);
    for (size_t i = 0; i < json_array_size(keys); i++) {
        const json_t *k = json_array_get(keys, i), *deleted = json_object_get(k, "deleted");
        struct change c = {.op = has_text(k, "op", "put") ? CHANGE_PUT : CHANGE_DELETE,
                           .lease = strtoull(text_of(k, "lease"), NULL, 16),
                           .keeps_lease = json_is_true(json_object_get(k, "ignore_lease"))};

        if (c.op != CHANGE_PUT &&
            (!has_text(k, "op", "delete") || (deleted != NULL && json_integer_value(deleted) == 0)))
            continue;
        c.key = key_of(&all->text, k, "key", "key_bytes");
        c.end = key_of(&all->text, k, "range_end", "range_end_bytes");
        if (is_v2)
            add_v2_change(all, c, json_is_true(json_object_get(k, "recursive")));
        else
            add_change(all, c);
    }
    if (number_of(line, "keys_omitted") != 0 || (e->ended_lease != 0 && !e->names_ended_keys)) {
        struct change c = {.op = CHANGE_OMITTED,
                           .key = key_of(&all->text, line, "omitted_from", "omitted_from_bytes"),
                           .end = key_of(&all->text, line, "omitted_to", "omitted_to_bytes")};

        if (c.key.len == 0 || c.end.len == 0)
            c.key = c.end = (struct logged_key){NO_END, 1};
        add_change(all, c);
    }
}

int entries_place(const struct entries *all, const struct entry *e)
{
    int64_t time_ms = e->time_us / 1000;

    if (time_ms < all->since.time_ms || (e->revision != 0 && e->revision < all->since.revision))
        return -1;
    return (all->until.time_ms != 0 && time_ms > all->until.time_ms) ||
           (all->until.revision != 0 && e->revision > all->until.revision);
}

static void note_revision(struct entries *all, const struct entry *e, uint64_t identity)
{
    int place = entries_place(all, e);

    coverage_add(&all->coverage, e->revision, identity);
    if (place < 0)
        all->before_revision = MAX(all->before_revision, e->revision);
    else if (place > 0 && (all->after_revision == 0 || e->revision < all->after_revision))
        all->after_revision = e->revision;
}

/* Of the copies of an expiry, the earliest has the best time. */
static void add_entry(struct entries *all, json_t *line, struct entry e, uint64_t identity)
{
    size_t end = (uintptr_t)hmap_get(&all->places, identity);
    struct entry *kept;

    if (end == 0) {
        e.changes = arena_copy(&all->arena, all->changes.data, all->changes.len);
        e.change_count = all->changes.len / sizeof(struct change);
        e.user = keep_text(all, text_of(line, "user"));
        e.client = keep_text(all, text_of(line, "client"));
        e.method = keep_text(all, text_of(line, "method"));
        buf_append(&all->list, &e, sizeof(e));
        hmap_put(&all->places, identity, (void *)(uintptr_t)all->list.len);
    }
    kept = (struct entry *)(void *)(all->list.data + (end != 0 ? end : all->list.len)) - 1;
    if (end != 0 && kept->time_us <= e.time_us)
        return;
    kept->time_us = e.time_us;
    kept->server = keep_text(all, text_of(line, "server"));
    if (all->keeps_json) {
        CLEANUP(freep) char *json = NULL;

        json_object_del(line, "keys");
        json = json_dumps(line, JSON_COMPACT);
        kept->json = keep_text(all, json != NULL ? json : "null");
    }
}

static void take_write(struct entries *all, json_t *line, struct bytes text, struct entry e)
{
    bool is_v2 = has_text(line, "protocol", "v2");
    uint64_t identity = XXH3_64bits(text.data, text.len);

    e.revision = number_of(line, "revision");
    e.is_unknown = has_text(line, "result", "unknown");
    if (!e.is_unknown && (!has_text(line, "result", "ok") || e.revision == 0))
        return;
    if (e.is_expiry || has_text(line, "method", "LeaseRevoke")) {
        e.ended_lease = strtoull(text_of(line, "lease"), NULL, 16);
        e.names_ended_keys = json_object_get(line, "deleted") != NULL;
    }
    if (e.is_expiry || has_text(line, "method", "LeaseDetach")) /* Each member has a copy. */
        identity = XXH3_64bits_withSeed(&e.ended_lease, sizeof(uint64_t), (uint64_t)e.revision);
    /* The revocation of a lease without keys has the revision of somebody else's write. */
    if (!is_v2 && !all->is_v2 && e.revision != 0 &&
        (e.ended_lease == 0 || number_of(line, "deleted") != 0))
        note_revision(all, &e, identity);
    if (all->is_v2 && !is_v2)
        return;
    buf_clear(&all->text);
    buf_reserve(&all->text, text.len);
    find_changes(all, line, &e, is_v2);
    if (all->changes.len != 0 && is_v2 == all->is_v2)
        add_entry(all, line, e, identity);
    else if (all->changes.len != 0)
        all->other_api_count++;
}

bool entries_have_server(const struct entries *all, const char *name)
{
    for (size_t at = 0; at < all->servers.len; at += strlen((char *)all->servers.data + at) + 1)
        if (strcmp((char *)all->servers.data + at, name) == 0)
            return true;
    return false;
}

bool entries_take_line(void *entries, struct bytes text)
{
    json_auto_t *line = json_loadb((const char *)text.data, text.len, 0, NULL);
    struct entry e = {.time_us = time_us_of(text_of(line, "time")),
                      .is_expiry = has_text(line, "kind", "expiry")};
    const char *server = text_of(line, "server");
    struct entries *all = entries;

    if (e.time_us <= 0 || *server == '\0' || has_text(line, "kind", ""))
        return false;
    if (has_text(line, "kind", "start") || has_text(line, "kind", "stop"))
        return true;
    all->first_us = all->first_us == 0 ? e.time_us : MIN(all->first_us, e.time_us);
    all->last_us = MAX(all->last_us, e.time_us);
    if (!entries_have_server(all, server))
        buf_append(&all->servers, server, strlen(server) + 1);
    if (has_text(line, "kind", "dropped") && entries_place(all, &e) >= 0)
        all->dropped_count += (uint64_t)number_of(line, "lines");
    else if (e.is_expiry || has_text(line, "kind", "write"))
        take_write(all, line, text, e);
    return true;
}

/* ---- order ---- */

static int by_time(const void *left, const void *right)
{
    const struct entry *a = left, *b = right;

    if (a->time_us != b->time_us)
        return a->time_us < b->time_us ? -1 : 1;
    return a->revision < b->revision ? -1 : a->revision > b->revision;
}

static int by_revision(const void *left, const void *right)
{
    const struct entry *a = left, *b = right;

    if (a->revision != b->revision)
        return a->revision < b->revision ? -1 : 1;
    return by_time(a, b);
}

/* The members' clocks may differ, so time only places the lines that have no revision. */
void entries_sort(struct entries *all)
{
    struct entry *list = (struct entry *)(void *)all->list.data;
    size_t count = all->list.len / sizeof(*list), unknown_count = 0;
    CLEANUP(freep) struct entry *unknown = NULL;

    hmap_fini(&all->places);
    all->is_by_time = all->coverage.conflict != 0;
    if (count == 0)
        return;
    qsort(list, count, sizeof(*list), by_revision);
    while (unknown_count < count && list[unknown_count].revision == 0)
        unknown_count++;
    for (size_t i = unknown_count + 1; i < count; i++)
        if (list[i].time_us < list[i - 1].time_us - DISORDER_US_MAX &&
            strcmp(list[i].server, list[i - 1].server) == 0)
            all->is_by_time = true;
    if (all->is_by_time) {
        qsort(list, count, sizeof(*list), by_time);
        return;
    }
    unknown = xmemdup(list, unknown_count * sizeof(*list));
    for (size_t to = 0, u = 0, known = unknown_count; u < unknown_count; to++)
        list[to] = known < count && list[known].time_us < unknown[u].time_us ? list[known++]
                                                                             : unknown[u++];
}

void entries_fini(struct entries *all)
{
    buf_fini(&all->list);
    buf_fini(&all->servers);
    coverage_fini(&all->coverage);
    arena_fini(&all->arena);
    hmap_fini(&all->places);
    buf_fini(&all->changes);
    buf_fini(&all->text);
}
