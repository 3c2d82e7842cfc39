/*
 * history: replays a watch from an earlier revision up to the current one. Changes are printed in
 * groups, because one request finds the times of many revisions. That request is made from within
 * the watch's callback, on a loop and a connection of its own, so the watch waits meanwhile.
 * With --from, the changes come from backups, together with their times.
 */
#include <inttypes.h>
#include <stdlib.h>
#include <xxhash.h>
#include "ctl/backup/backup_changes.h"
#include "ctl/requests/ctl_http.h"
#include "ctl/requests/ctl_moment.h"
#include "ctl/requests/event_reader.h"
#include "ctl/backup/key_source.h"
#include "ctl/print/print.h"
#include "ctl/requests/range_reader.h"
#include "lib/cli/ctl_text.h"
#include "lib/cli/moment.h"
#include "lib/loop/loop.h"
#include "lib/util/arena.h"
#include "lib/util/containers/hmap.h"
#include "lib/util/xmalloc.h"

enum {
    GROUP_LINES = 2000,
    GROUP_BYTES = 1 << 20,
    SHORT_VALUE_BYTES = 60,
    SHORT_REVISION_LINES = 5,
};

struct line {
    enum { PUT, DELETE, SUMMARY } type;
    struct key_value kv; /* in the arena; a summary has only mod_revision */
    size_t value_len;    /* before it was shortened */
    int64_t time_ms;     /* from a backup; 0: unknown */
    uint64_t put_count, deletion_count;
};

struct history {
    struct ctl *c;
    struct ctl times; /* its loop is NULL if the server has no times */
    bool is_short, is_cut, only_deletions;
    bool has_times, has_shortened, has_leased_deletion, has_unknown_lease;
    struct hmap leases; /* by the hash of a key whose last put had one */
    int64_t end, oldest;
    uint64_t limit, shown;
    struct line summary; /* of the revision at hand */
    uint64_t shown_of_revision;

    struct line lines[GROUP_LINES];
    int64_t revisions[GROUP_LINES];
    size_t count, bytes;
    struct arena arena;
};

static void print_json(const struct line *l, int64_t time_ms)
{
    printf("{\"revision\":%" PRId64, l->kv.mod_revision);
    if (time_ms != 0)
        printf(",\"time\":\"%s\",\"time_ms\":%" PRId64, moment_format(time_ms).text, time_ms);
    printf(",\"type\":\"%s\",\"key\":\"", l->type == PUT ? "put" : "delete");
    ctl_text_base64(stdout, l->kv.key.data, l->kv.key.len);
    if (l->type == PUT) {
        fputs("\",\"value\":\"", stdout);
        ctl_text_base64(stdout, l->kv.value.data, l->kv.value.len);
        printf("\",\"version\":%" PRId64 ",\"lease\":\"%" PRIx64, l->kv.version, l->kv.lease);
    } else if (l->kv.lease != 0) {
        printf("\",\"had_lease\":\"%" PRIx64, l->kv.lease);
    }
    puts("\"}");
}

static void print_simple(const struct history *h, const struct line *l, int64_t time_ms)
{
    if (h->has_times)
        printf("%s  ", time_ms != 0 ? moment_format(time_ms / 1000 * 1000).text : "(unknown time)");
    printf("%" PRId64 "  ", l->kv.mod_revision);
    if (l->type == SUMMARY) {
        printf("...     in all %" PRIu64 " deleted", l->deletion_count);
        if (l->put_count != 0) /* --deletions does not see them */
            printf(" and %" PRIu64 " put", l->put_count);
        if (l->kv.mod_revision > h->oldest)
            printf("; the state before is --to %" PRId64, l->kv.mod_revision - 1);
    } else {
        fputs(l->type == PUT ? "put     " : "delete  ", stdout);
        key_print(h->c, l->kv.key);
    }
    if (l->type == PUT) {
        fputs("  ", stdout);
        key_print(h->c, l->kv.value);
        if (l->kv.value.len < l->value_len)
            printf("... (%zu bytes)", l->value_len);
        if (l->kv.lease != 0)
            printf("  lease %" PRIx64, l->kv.lease);
    } else if (l->kv.lease != 0) {
        printf("  had lease %" PRIx64, l->kv.lease);
    }
    putchar('\n');
}

static void print_group(struct history *h)
{
    Conclavepb__TimesRequest request = CONCLAVEPB__TIMES_REQUEST__INIT;
    Conclavepb__TimesResponse *times = NULL;

    request.revisions = h->revisions;
    request.n_revisions = h->count;
    if (h->times.loop != NULL && h->count > 0)
        times = ctl_moment_times(&h->times, &request, true);
    for (size_t i = 0; i < h->count; i++) {
        int64_t made_ms = times != NULL ? times->times_ms[i] : h->lines[i].time_ms;
        /* Just before the recorded time, so that "revert --to" with it excludes the change. */
        int64_t time_ms = MAX(made_ms - 1, 0);

        if (h->c->format == CTL_FORMAT_JSON)
            print_json(&h->lines[i], time_ms);
        else
            print_simple(h, &h->lines[i], time_ms);
    }
    ctl_flush();
    ctl_answer_free(times);
    arena_reset(&h->arena);
    h->count = h->bytes = 0;
}

static struct bytes keep(struct history *h, struct bytes bytes)
{
    h->bytes += bytes.len;
    return bytes_of(arena_copy(&h->arena, bytes.data, bytes.len), bytes.len);
}

static void add_line(struct history *h, struct line line)
{
    line.value_len = line.kv.value.len;
    if (h->is_short)
        line.kv.value.len = MIN(line.value_len, (size_t)SHORT_VALUE_BYTES);
    h->has_shortened |= line.type == SUMMARY || line.kv.value.len < line.value_len;
    h->has_leased_deletion |= line.type == DELETE && line.kv.lease != 0;
    h->has_unknown_lease |= line.type == DELETE && line.kv.lease == 0 && line.kv.version == 0;
    line.kv.key = keep(h, line.kv.key);
    line.kv.value = keep(h, line.kv.value);
    h->revisions[h->count] = line.kv.mod_revision;
    h->lines[h->count++] = line;
    if (h->count == GROUP_LINES || h->bytes >= GROUP_BYTES)
        print_group(h);
}

static void end_revision(struct history *h)
{
    if (h->summary.put_count + h->summary.deletion_count > h->shown_of_revision)
        add_line(h, h->summary);
    h->summary = (struct line){.type = SUMMARY};
    h->shown_of_revision = 0;
}

/* The lease that the key has after a put, or had before a deletion, if that is known. */
static int64_t track_lease(struct history *h, bool is_deletion, const struct key_value *kv)
{
    uint64_t hash = XXH3_64bits(kv->key.data, kv->key.len);
    void *before = !is_deletion && kv->lease != 0
                       ? hmap_put(&h->leases, hash, (void *)(intptr_t)kv->lease)
                       : hmap_remove(&h->leases, hash);

    return is_deletion && kv->lease == 0 ? (intptr_t)before : kv->lease;
}

static bool take_change(struct history *h, bool is_deletion, const struct key_value *kv,
                        int64_t time_ms)
{
    struct line line = {.type = is_deletion ? DELETE : PUT, .kv = *kv, .time_ms = time_ms};
    bool is_full = h->limit != 0 && h->shown == h->limit;

    line.kv.lease = track_lease(h, is_deletion, kv);
    if (kv->mod_revision != h->summary.kv.mod_revision)
        end_revision(h);
    /* The short form counts a revision to its end. */
    h->is_cut = is_full && (!h->is_short || h->shown_of_revision == 0);
    h->summary.kv.mod_revision = kv->mod_revision;
    h->summary.time_ms = time_ms;
    if (h->is_cut)
        return false;
    (*(is_deletion ? &h->summary.deletion_count : &h->summary.put_count))++;
    if (!is_full && (!h->is_short || h->shown_of_revision < SHORT_REVISION_LINES)) {
        h->shown++;
        h->shown_of_revision++;
        add_line(h, line);
    }
    return true;
}

static bool on_event(void *user, bool is_deletion, const struct key_value *kv)
{
    struct history *h = user;

    return kv->mod_revision <= h->end && take_change(h, is_deletion, kv, 0);
}

static bool on_frame(void *user, const struct change_frame *frame, const struct key_value *kv)
{
    bool is_deletion = (frame->flags & CHANGE_DELETES) != 0;
    struct history *h = user;

    h->has_times |= frame->time_ms != 0;
    if (kv == NULL)
        h->oldest = frame->revision;
    else if ((frame->flags & CHANGE_IS_EARLIER) != 0 || (h->only_deletions && !is_deletion))
        (void)track_lease(h, is_deletion, kv);
    else
        return take_change(h, is_deletion, kv, frame->time_ms);
    return true;
}

static void on_compacted(void *user, int64_t compact_revision)
{
    struct history *h = user;

    h->oldest = compact_revision;
    if (h->shown == 0)
        return;
    print_group(h);
    ctl_die(CTL_EXIT_ERROR,
            "the history was compacted while it was being read; it continues at --since %" PRId64,
            compact_revision);
}

static void connect_for_times(struct history *h)
{
    const Conclavepb__TimesRequest request = CONCLAVEPB__TIMES_REQUEST__INIT;
    Conclavepb__TimesResponse *response = ctl_moment_times(h->c, &request, false);

    if (response == NULL) {
        fputs("This server records no times, so only revisions are shown.\n", stderr);
        return;
    }
    ctl_answer_free(response);
    h->has_times = true;
    h->times = *h->c;
    h->times.client = NULL;
    h->times.loop = loop_new();
    if (h->times.loop == NULL)
        ctl_die(CTL_EXIT_ERROR, "no descriptors left");
}

static void print_rest(struct history *h)
{
    end_revision(h);
    print_group(h);
    if (h->has_leased_deletion && h->c->format == CTL_FORMAT_SIMPLE)
        fputs(
            "A key that had a lease may have expired with it; \"conclavectl audit\" shows the cause.\n",
            stderr);
    if (h->has_unknown_lease)
        fputs("Not all leases of the deleted keys are known, so a deletion may be an expiry.\n",
              stderr);
}

static void finish(struct history *h, struct key_range range)
{
    int64_t last = h->summary.kv.mod_revision;

    print_rest(h);
    if (h->shown == 0)
        fprintf(stderr, "No change was found.%s\n", key_range_hint(range));
    if (h->has_shortened)
        fputs("--full shows whole values, and all keys of a revision.\n", stderr);
    if (h->oldest != 0)
        fprintf(stderr, "Changes before revision %" PRId64 " have been compacted.\n", h->oldest);
    if (h->is_cut)
        fprintf(stderr, "More changes follow, from --since %" PRId64 " on.\n", last);
}

/* Sets the last revision, and returns the first. */
static int64_t find_revisions(struct history *h, const struct ctl_args *a, struct key_range range)
{
    struct grpc_error error = {0};
    int64_t first = 1, last = 0;

    if (ctl_args_given(a, "since"))
        first = ctl_moment_resolve_start(h->c, ctl_args_string(a, "since"));
    if (ctl_args_given(a, "to"))
        last = ctl_moment_resolve(h->c, ctl_args_string(a, "to"), KEY_SOURCE_REMEDY);
    if (range_reader_current_revision(h->c, range, &h->end, &error) != 0)
        ctl_die(CTL_EXIT_ERROR, "%s", error.message);
    if (MAX(first - 1, last) > h->end)
        ctl_die(CTL_EXIT_ERROR, "the cluster has not reached revision %" PRId64, MAX(first, last));
    if (last != 0)
        h->end = last;
    if (first - 1 > h->end)
        ctl_die(CTL_EXIT_BAD_ARGS, "--since is after --to");
    return first;
}

static int print_from_cluster(struct history *h, struct key_range range)
{
    struct event_reader_args args = {.range = range,
                                     .revision = find_revisions(h, h->c->args, range),
                                     .only_deletions = h->only_deletions,
                                     .on_event = on_event,
                                     .on_compacted = on_compacted,
                                     .user = h};
    struct event_reader *reader;
    const char *why;

    connect_for_times(h);
    /* Without fragments, the values of a large deletion might not fit in a message. */
    args.in_fragments = args.with_leases = h->has_times;
    reader = event_reader_new(h->c, &args);
    why = event_reader_reach(reader, h->end);
    if (why != NULL) {
        print_group(h);
        ctl_die(CTL_EXIT_ERROR, "%s", why);
    }
    event_reader_free(reader);
    finish(h, range);
    if (h->shown == 0)
        ctl_http_warn_of_v2(h->c, range);
    return CTL_EXIT_SUCCESS;
}

static int print_from_backups(struct history *h, struct key_range range)
{
    if (!backup_changes_read(h->c->args, range, on_frame, h)) {
        print_rest(h);
        return CTL_EXIT_ERROR;
    }
    finish(h, range);
    return CTL_EXIT_SUCCESS;
}

static int run_history(struct ctl *c, struct ctl_args *a)
{
    static struct history h;
    const struct key_range range = key_range_of_args(a);
    bool has_backup = backup_source_check_flags(a);

    (has_backup ? ctl_output_globals : ctl_globals)(c);
    print_require_simple_or_json(c);
    h.c = c;
    h.is_short = c->format == CTL_FORMAT_SIMPLE && !ctl_args_bool(a, "full");
    h.only_deletions = ctl_args_bool(a, "deletions");
    h.limit = (uint64_t)ctl_args_int(a, "limit");
    return has_backup ? print_from_backups(&h, range) : print_from_cluster(&h, range);
}

static const struct ctl_flag flags[] = {
    BACKUP_SOURCE_FLAGS,
    CTL_BOOL("deletions", "show only deletions"),
    CTL_BOOL("from-key", "show all keys from <key> on, in byte order"),
    CTL_BOOL("full", "show whole values, and all keys of a large revision"),
    {.name = "limit",
     .type = CTL_FLAG_UINT,
     .initial = "0",
     .usage = "stop after this many changes; 0 means no limit"},
    CTL_BOOL("prefix", "show all keys that begin with <key>"),
    CTL_STRING("since", "", "start here instead of at the oldest revision: " MOMENT_FORMS),
    CTL_STRING("to", "", "end at this revision or time instead of at the newest revision"),
    CTL_FLAGS_END};
const struct ctl_command cmd_history = {
    .use = "history [options] <key> [range_end]",
    .summary = "Show what changed and when, deletions included",
    .description =
        "Prints the time, revision, kind, key, value and lease of each change, oldest first.\n"
        "The state before revision N is \"revert --to\" N-1. With --from, no cluster is needed.",
    .flags = flags,
    .run = run_history,
    .needs_whole_name = true};
