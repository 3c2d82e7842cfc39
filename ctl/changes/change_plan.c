/* See change_plan.h. Deletions come last, so nothing is deleted by a run that cannot write. */
#include "ctl/changes/change_plan.h"

#include <assert.h>
#include <inttypes.h>
#include <stdlib.h>
#include <sys/stat.h>
#include <unistd.h>
#include "ctl/changes/change_spool.h"
#include "ctl/requests/ctl_http.h"
#include "ctl/print/ctl_progress.h"
#include "ctl/print/print.h"
#include "ctl/changes/quota_budget.h"
#include "ctl/requests/range_reader.h"
#include "lib/cli/ctl_text.h"
#include "lib/cli/terminal.h"
#include "lib/conf/size.h"
#include "lib/util/xmalloc.h"

enum {
    SAMPLE_KEYS = 10,     /* of each kind */
    CROWDED_PERCENT = 75, /* of the quota; quota-auto-compaction starts there */
};

enum kind {
    CREATE,
    OVERWRITE,
    DELETE,
    KEEP_CHANGED,
    KEEP_NEWER,
    KEEP_RECENT,
    SKIP_LEASED,
    UNCHANGED,
    KIND_COUNT
};

static const struct {
    const char *name, *summary;
} kinds[KIND_COUNT] = {
    [CREATE] = {"create", "to create"},
    [OVERWRITE] = {"overwrite", "to overwrite"},
    [DELETE] = {"delete", "to delete"},
    [KEEP_CHANGED] = {"keep_changed", "kept with another value (--overwrite writes them)"},
    [KEEP_NEWER] = {"keep_newer", "kept although newer (--delete-newer deletes them)"},
    [KEEP_RECENT] = {"keep_recent", "kept because they were written after --unchanged-since"},
    [SKIP_LEASED] = {"skip_leased", "skipped because of a lease"},
    [UNCHANGED] = {"unchanged", "unchanged"},
};

static const char *const result_names[GUARDED_RESULT_COUNT] = {[GUARDED_WRITTEN] = "written",
                                                               [GUARDED_CONFLICT] = "conflict",
                                                               [GUARDED_TOO_LARGE] = "too_large"};

struct change_plan {
    struct ctl *c;
    bool overwrites, overwrites_leased, deletes, lists_all, is_dry, is_crowded;
    uint64_t key_count, counts[KIND_COUNT];
    uint64_t settled, results[GUARDED_RESULT_COUNT];
    struct change_spool puts, deletions, replaced;
    char *puts_path, *replaced_path; /* of their copies, or NULL */
    struct quota_budget budget;
    int64_t revision; /* the newest that is known */
    /* Later writes of other clients stay. 0: no limit has been given or set yet. */
    int64_t unchanged_since;
    struct ctl_progress progress;
};

static int64_t read_stated_quota(const struct ctl *c)
{
    const char *text = ctl_args_string(c->args, "quota-bytes"), *why;
    char *end;
    int64_t bytes = strtoll(text, &end, 10);

    if ((end == text || *end != '\0') && (why = size_parse(text, &bytes)) != NULL)
        ctl_die(CTL_EXIT_BAD_ARGS, "--quota-bytes: %s", why);
    return bytes;
}

struct change_plan *change_plan_new(struct ctl *c)
{
    struct change_plan *p = xmalloc(sizeof(*p));
    const struct ctl_flag_value *deletes = ctl_args_find(c->args, "delete-newer");

    ctl_globals(c);
    assert(c->client == NULL);
    print_require_simple_or_json(c);
    if (c->request_bytes_max == 0)
        c->request_bytes_max = INT32_MAX;
    *p = (struct change_plan){.c = c,
                              .overwrites = ctl_args_bool(c->args, "overwrite"),
                              .overwrites_leased = ctl_args_find(c->args, "with-leased") != NULL,
                              .deletes = deletes != NULL && deletes->b,
                              .lists_all = ctl_args_bool(c->args, "list"),
                              .is_dry = ctl_args_bool(c->args, "dry-run"),
                              .unchanged_since = ctl_args_int(c->args, "unchanged-since"),
                              .budget.usage.stated_quota = read_stated_quota(c),
                              .progress = {.verb = "Compared"}};
    return p;
}

static void print_key(struct change_plan *p, const char *type, const char *name, struct bytes key)
{
    ctl_progress_erase(&p->progress);
    if (p->c->format == CTL_FORMAT_JSON) {
        printf("{\"type\":\"%s\",\"kind\":\"%s\",\"key\":\"", type, name);
        ctl_text_base64(stdout, key.data, key.len);
        puts("\"}");
        return;
    }
    printf("%-13s", name);
    key_print(p->c, key);
    putchar('\n');
}

static enum kind classify(const struct change_plan *p, const struct key_value *wanted,
                          const struct key_value *present)
{
    if (wanted != NULL && present != NULL && bytes_eq(wanted->value, present->value))
        return UNCHANGED;
    if ((wanted != NULL && wanted->lease != 0) ||
        (present != NULL && present->lease != 0 && !p->overwrites_leased))
        return SKIP_LEASED;
    if (present == NULL)
        return CREATE;
    if (p->unchanged_since != 0 && present->mod_revision > p->unchanged_since)
        return KEEP_RECENT;
    if (wanted == NULL)
        return p->deletes ? DELETE : KEEP_NEWER;
    return p->overwrites ? OVERWRITE : KEEP_CHANGED;
}

void change_plan_add(struct change_plan *p, const struct key_value *wanted,
                     const struct key_value *present)
{
    enum kind kind = classify(p, wanted, present);
    const struct guarded_change change = {.key = (wanted != NULL ? wanted : present)->key,
                                          .value = wanted != NULL ? wanted->value : BYTES_EMPTY,
                                          .mod_revision =
                                              present != NULL ? present->mod_revision : 0,
                                          .deletes = kind == DELETE,
                                          .keeps_lease = present != NULL && present->lease != 0};

    p->counts[kind]++;
    if (kind != UNCHANGED && (p->lists_all || p->counts[kind] <= SAMPLE_KEYS))
        print_key(p, "planned", kinds[kind].name, change.key);
    if (kind <= DELETE)
        quota_budget_add(&p->budget, &change, present);
    if (kind <= DELETE && !p->is_dry)
        change_spool_add(kind == DELETE ? &p->deletions : &p->puts, &change);
    if (kind <= DELETE && !p->is_dry && present != NULL)
        change_spool_add(&p->replaced, &(struct guarded_change){.key = present->key,
                                                                .value = present->value,
                                                                .keeps_lease = change.keeps_lease});
    ctl_progress_show(&p->progress, ++p->key_count);
}

static void print_plan(const struct change_plan *p, const struct change_plan_origin *origin)
{
    bool is_sample = false;

    if (p->c->format == CTL_FORMAT_JSON) {
        printf("{\"type\":\"plan\",\"wanted_revision\":%" PRId64 ",\"present_revision\":%" PRId64,
               origin->wanted_revision, origin->present_revision);
        for (size_t i = 0; i < KIND_COUNT; i++)
            if (i != KEEP_RECENT || p->unchanged_since != 0)
                printf(",\"%s\":%" PRIu64, kinds[i].name, p->counts[i]);
        printf(",\"missing_bytes\":%" PRId64 "}\n", quota_budget_missing_bytes(&p->budget));
        return;
    }
    for (size_t i = 0; i < UNCHANGED; i++)
        is_sample = is_sample || (p->counts[i] > SAMPLE_KEYS && !p->lists_all);
    if (is_sample)
        puts("... and more; --list shows all.");
    if (p->key_count == 0) {
        if (origin->range == NULL)
            puts("The file has no keys.");
        else
            printf(
                "No such key existed then, or exists now.%s To undo a deletion, give a moment before it.\n",
                key_range_hint(*origin->range));
        return;
    }
    if (origin->wanted_revision != 0)
        printf("Keys at revision %" PRId64 ", compared with", origin->wanted_revision);
    else
        fputs("Keys compared with", stdout);
    printf(" the current revision %" PRId64 ":\n", origin->present_revision);
    for (size_t i = 0; i < KIND_COUNT; i++)
        if (p->counts[i] != 0 || i == CREATE)
            printf("%9" PRIu64 " %s\n", p->counts[i], kinds[i].summary);
}

static void warn_of_quota(const struct change_plan *p)
{
    if (p->is_crowded)
        fprintf(stderr,
                "Warning: about %.0f%% of the quota will be in use, so a compaction may discard "
                "the history.\n",
                MIN(quota_budget_percent(&p->budget), 100.0));
}

/* Returns NULL, or why the rest must not be written (free()). */
static char *check_room(struct change_plan *p)
{
    char *why = quota_budget_measure(&p->budget, p->c, p->revision);

    p->is_crowded = p->is_crowded || quota_budget_percent(&p->budget) >= CROWDED_PERCENT;
    return why != NULL ? why : quota_budget_refusal(&p->budget);
}

static void confirm(uint64_t count)
{
    CLEANUP(freep) char *question =
        xasprintf("Change %" PRIu64 " key%s?", count, count == 1 ? "" : "s");

    if (!isatty(STDIN_FILENO))
        ctl_die(CTL_EXIT_ERROR,
                "there is no terminal to ask for confirmation; add --yes to proceed");
    if (!terminal_agrees(question))
        ctl_die(CTL_EXIT_ERROR, "not confirmed; nothing was changed");
}

static void on_result(void *user, struct bytes key, enum guarded_result result)
{
    struct change_plan *p = user;

    p->results[result]++;
    if (result != GUARDED_WRITTEN)
        print_key(p, "unwritten", result_names[result], key);
    ctl_progress_show(&p->progress, ++p->settled);
}

/* Returns NULL or an error text (free()). */
static char *write_spool(struct change_plan *p, struct change_spool *spool,
                         const struct key_range *watched, int64_t revision)
{
    const char *gap_advice =
        p->puts_path != NULL
            ? "import the saved values"
            : "run the revert again without --unchanged-since, --overwrite and --delete-newer";
    struct guarded_writer *w =
        guarded_writer_new(p->c, &(struct guarded_writer_args){.range = watched,
                                                               .revision = revision,
                                                               .gap_advice = gap_advice,
                                                               .on_result = on_result,
                                                               .user = p});
    CLEANUP(freep) char *refusal = NULL;
    struct guarded_change change;
    char *error;

    while (change_spool_next(spool, &change)) {
        if (!quota_budget_step_has(&p->budget, &change) &&
            (!guarded_writer_drain(w, &p->revision) || (refusal = check_room(p)) != NULL))
            break;
        quota_budget_spend(&p->budget, &change);
        if (!guarded_writer_add(w, &change))
            break;
    }
    error = guarded_writer_finish(w);
    return error != NULL ? error : TAKE(refusal);
}

static void print_result(const struct change_plan *p, uint64_t total, int64_t revision)
{
    const uint64_t *results = p->results;

    if (p->c->format == CTL_FORMAT_JSON) {
        fputs("{\"type\":\"result\"", stdout);
        for (size_t i = 0; i < GUARDED_RESULT_COUNT; i++)
            printf(",\"%s\":%" PRIu64, result_names[i], results[i]);
        printf(",\"unfinished\":%" PRIu64 "}\n", total - p->settled);
        return;
    }
    printf("Changed %" PRIu64 " of %" PRIu64 " key%s.\n", results[GUARDED_WRITTEN], total,
           total == 1 ? "" : "s");
    for (size_t i = KEEP_CHANGED; i < UNCHANGED; i++)
        if (p->counts[i] != 0)
            printf("%9" PRIu64 " more %s\n", p->counts[i], kinds[i].summary);
    if (results[GUARDED_CONFLICT] != 0)
        printf("%9" PRIu64 " left alone, because somebody else wrote them meanwhile, or may have\n",
               results[GUARDED_CONFLICT]);
    if (results[GUARDED_TOO_LARGE] != 0)
        printf("%9" PRIu64 " too large for a transaction; raise max-request-bytes\n",
               results[GUARDED_TOO_LARGE]);
    if (p->settled == total)
        return;
    printf("%9" PRIu64 " unfinished; it is safe to run the command again", total - p->settled);
    if (revision != 0 || p->unchanged_since != 0)
        fputs(", with", stdout);
    if (revision != 0) /* "10m ago" would be another one by then. */
        printf(" --to %" PRId64, revision);
    if (p->unchanged_since != 0)
        printf(" --unchanged-since %" PRId64, p->unchanged_since);
    putchar('\n');
}

/* A pipe cannot be read again, and retention removes backups from a directory or a bucket. */
static bool is_lasting(const char *input)
{
    struct stat st;

    return input != NULL && strcmp(input, "-") != 0 && stat(input, &st) == 0 &&
           S_ISREG(st.st_mode) && st.st_nlink > 0;
}

static void save_copies(struct change_plan *p, const struct change_plan_origin *origin)
{
    if (p->replaced.count > 0) {
        p->replaced_path =
            change_spool_export(&p->replaced, "replaced", origin->present_revision, origin->range);
        fprintf(stderr, "The values that this run replaces are kept in %s until it is done.\n",
                p->replaced_path);
    }
    if (p->puts.count > 0 && !is_lasting(origin->input)) {
        CLEANUP(freep) char *guard =
            p->overwrites ? xasprintf("--unchanged-since=%" PRId64, p->unchanged_since)
                          : xstrdup("--overwrite=false");

        p->puts_path =
            change_spool_export(&p->puts, "revert", origin->wanted_revision, origin->range);
        fprintf(stderr,
                "The values are kept in a file until all are written. If this run does not finish "
                "and the history is gone, add its connection flags%s to:\n"
                "  conclavectl import %s %s\n",
                ctl_args_given(p->c->args, "quota-bytes") ? " and --quota-bytes" : "", guard,
                p->puts_path);
    }
}

static bool history_keeps_replaced(struct change_plan *p, int64_t revision)
{
    struct guarded_change first;

    return !p->is_crowded && change_spool_next(&p->replaced, &first) &&
           range_reader_can_read(p->c, first.key, revision);
}

static void release_copies(struct change_plan *p, bool is_complete, int64_t revision)
{
    if (p->puts_path != NULL && is_complete)
        (void)unlink(p->puts_path);
    else if (p->puts_path != NULL)
        fprintf(stderr, "The values remain in %s; delete it when you are done.\n", p->puts_path);
    if (p->replaced_path != NULL && is_complete && history_keeps_replaced(p, revision))
        (void)unlink(p->replaced_path);
    else if (p->replaced_path != NULL)
        fprintf(stderr,
                "The replaced values remain in %s for \"import\", because a compaction may take "
                "them from the history; delete it when you are done.\n",
                p->replaced_path);
    free(TAKE(p->puts_path));
    free(TAKE(p->replaced_path));
}

static void refuse(const struct change_plan *p, const struct change_plan_origin *origin,
                   uint64_t total, const char *why)
{
    bool is_full = p->budget.usage.has_alarm || quota_budget_missing_bytes(&p->budget) > 0;
    CLEANUP(freep) char *advice =
        origin->input != NULL || !is_full
            ? xstrdup("")
            : xasprintf(
                  ". A compaction discards the values to revert to, so first save them with "
                  "\"export --to %" PRId64
                  "\" for the same keys, and \"import%s\" them afterwards%s",
                  origin->wanted_revision, p->overwrites ? "" : " --overwrite=false",
                  p->deletes
                      ? ". An import deletes nothing, so note the newer keys beforehand with --dry-run --list"
                      : "");

    if (p->is_dry) {
        fprintf(stderr, "Warning: a real run would be refused: %s%s.\n", why, advice);
        return;
    }
    print_result(p, total, origin->wanted_revision);
    ctl_die(CTL_EXIT_ERROR, "%s%s", why, advice);
}

static int write_plan(struct change_plan *p, const struct change_plan_origin *origin,
                      uint64_t total)
{
    CLEANUP(freep) char *error = NULL;

    if (p->unchanged_since == 0)
        p->unchanged_since = origin->present_revision;
    save_copies(p, origin);
    p->progress = (struct ctl_progress){.verb = "Written", .total = total};
    if (total > 0) /* The question and the copies have taken time. */
        error = check_room(p);
    if (error == NULL)
        error = write_spool(p, &p->puts, p->counts[CREATE] > 0 ? origin->range : NULL,
                            p->unchanged_since);
    if (error == NULL)
        error = write_spool(p, &p->deletions, NULL, 0);
    ctl_progress_erase(&p->progress);
    release_copies(p, p->results[GUARDED_WRITTEN] == total, origin->present_revision);
    print_result(p, total, origin->wanted_revision);
    if (error != NULL)
        ctl_die(CTL_EXIT_ERROR, "%s", error);
    assert(p->settled == total);
    ctl_flush();
    return p->results[GUARDED_WRITTEN] == total ? CTL_EXIT_SUCCESS : CTL_EXIT_KEYS_LEFT;
}

int change_plan_run(struct change_plan *p, const struct change_plan_origin *origin)
{
    uint64_t total = p->counts[CREATE] + p->counts[OVERWRITE] + p->counts[DELETE];
    CLEANUP(freep) char *refusal = NULL;
    int status = CTL_EXIT_SUCCESS;

    ctl_progress_erase(&p->progress);
    p->revision = origin->present_revision;
    if (p->revision != 0 && p->unchanged_since > p->revision) /* An empty import reads nothing. */
        ctl_die(CTL_EXIT_ERROR,
                "--unchanged-since %" PRId64
                " is a future revision: the cluster is at revision %" PRId64
                "; nothing was changed",
                p->unchanged_since, p->revision);
    if (total > 0)
        refusal = check_room(p);
    print_plan(p, origin);
    ctl_flush();
    if (p->key_count == 0 && origin->range != NULL)
        ctl_http_warn_of_v2(p->c, *origin->range);
    if (refusal != NULL)
        refuse(p, origin, total, refusal);
    else
        warn_of_quota(p);
    if (total > 0 && !p->is_dry && !ctl_args_bool(p->c->args, "yes"))
        confirm(total);
    if (!p->is_dry && (total > 0 || p->c->format == CTL_FORMAT_JSON))
        status = write_plan(p, origin, total);
    else if (p->c->format == CTL_FORMAT_SIMPLE)
        puts(total > 0 ? "This was a dry run; nothing was changed."
                       : "There is nothing to change.");
    change_spool_fini(&p->puts);
    change_spool_fini(&p->deletions);
    change_spool_fini(&p->replaced);
    free(p);
    return status;
}
