/* See change_plan.h. Deletions come last, so nothing is deleted by a run that cannot write. */
#include "ctl/change_plan.h"

#include <assert.h>
#include <inttypes.h>
#include <stdlib.h>
#include <strings.h>
#include <unistd.h>
#include "ctl/change_spool.h"
#include "ctl/ctl_progress.h"
#include "ctl/print.h"
#include "lib/cli/ctl_text.h"
#include "lib/etcd/rpc.pb-c.h"
#include "lib/util/xmalloc.h"

enum {
    SAMPLE_KEYS = 10,     /* of each kind */
    CROWDED_PERCENT = 75, /* of the quota; quota-auto-compaction starts there */
    LARGE_BYTES = 1 << 20,
    RECORD_BYTES = 64, /* about what the quota counts besides a key and its value */
};

enum kind {
    CREATE,
    OVERWRITE,
    DELETE,
    KEEP_CHANGED,
    KEEP_NEWER,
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
    [SKIP_LEASED] = {"skip_leased", "skipped because of a lease"},
    [UNCHANGED] = {"unchanged", "unchanged"},
};

static const char *const result_names[GUARDED_RESULT_COUNT] = {[GUARDED_WRITTEN] = "written",
                                                               [GUARDED_CONFLICT] = "conflict",
                                                               [GUARDED_TOO_LARGE] = "too_large"};

struct change_plan {
    struct ctl *c;
    bool overwrites, overwrites_leased, deletes, lists_all, is_dry, needs_copy;
    uint64_t key_count, counts[KIND_COUNT], added_bytes;
    uint64_t settled, results[GUARDED_RESULT_COUNT];
    struct change_spool puts, deletions;
    struct ctl_progress progress;
};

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
        p->added_bytes += change.key.len + change.value.len + RECORD_BYTES;
    if (kind <= DELETE && !p->is_dry)
        change_spool_add(kind == DELETE ? &p->deletions : &p->puts, &change);
    ctl_progress_show(&p->progress, ++p->key_count);
}

static void print_plan(const struct change_plan *p, const struct change_plan_origin *origin)
{
    bool is_sample = false;

    if (p->c->format == CTL_FORMAT_JSON) {
        printf("{\"type\":\"plan\",\"wanted_revision\":%" PRId64 ",\"present_revision\":%" PRId64,
               origin->wanted_revision, origin->present_revision);
        for (size_t i = 0; i < KIND_COUNT; i++)
            printf(",\"%s\":%" PRIu64, kinds[i].name, p->counts[i]);
        puts("}");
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
            printf("No such key existed then, or exists now.%s\n", key_range_hint(*origin->range));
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

/* The use of the quota after the writes, or 0 if it is unknown. */
static double percent_of_quota(const struct change_plan *p)
{
    const Etcdserverpb__StatusRequest request = ETCDSERVERPB__STATUS_REQUEST__INIT;
    CLEANUP(grpc_error_fini) struct grpc_error error = {0};
    const Etcdserverpb__StatusResponse *r;
    ProtobufCMessage *response;
    double percent;

    if (ctl_try(p->c, &etcd_method_status, &request, &response, &error) != 0)
        return 0;
    r = (const Etcdserverpb__StatusResponse *)(void *)response;
    percent = r->dbsizequota <= 0 ? 0
                                  : 100 * ((double)r->dbsizeinuse + (double)p->added_bytes) /
                                        (double)r->dbsizequota;
    ctl_answer_free(response);
    return percent;
}

/* Whether the writes may cause the compaction that discards their source. */
static bool check_quota(const struct change_plan *p)
{
    double percent = percent_of_quota(p);

    if (percent >= CROWDED_PERCENT)
        fprintf(stderr,
                "Warning: about %.0f%% of the quota will be in use, so a compaction may discard "
                "the history.\n",
                percent);
    return percent >= CROWDED_PERCENT || (percent == 0 && p->added_bytes >= LARGE_BYTES);
}

static void confirm(uint64_t count)
{
    char reply[16] = "";

    if (!isatty(STDIN_FILENO))
        ctl_die(CTL_EXIT_ERROR,
                "there is no terminal to ask for confirmation; add --yes to proceed");
    fprintf(stderr, "Change %" PRIu64 " key%s? [y/N] ", count, count == 1 ? "" : "s");
    if (fgets(reply, sizeof(reply), stdin) != NULL)
        reply[strcspn(reply, "\r\n")] = '\0';
    if (strcasecmp(reply, "y") != 0 && strcasecmp(reply, "yes") != 0)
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
    struct guarded_writer *w = guarded_writer_new(
        p->c, &(struct guarded_writer_args){
                  .range = watched, .revision = revision, .on_result = on_result, .user = p});
    struct guarded_change change;

    while (change_spool_next(spool, &change) && guarded_writer_add(w, &change))
        ;
    return guarded_writer_finish(w);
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
    if (results[GUARDED_CONFLICT] != 0)
        printf("%9" PRIu64 " left alone, because somebody else wrote them meanwhile\n",
               results[GUARDED_CONFLICT]);
    if (results[GUARDED_TOO_LARGE] != 0)
        printf("%9" PRIu64 " too large for a transaction; raise max-request-bytes\n",
               results[GUARDED_TOO_LARGE]);
    if (p->settled == total)
        return;
    printf("%9" PRIu64 " unfinished; it is safe to run the command again", total - p->settled);
    if (revision != 0) /* "10m ago" would be another one by then. */
        printf(", with --to %" PRId64, revision);
    putchar('\n');
}

static int write_plan(struct change_plan *p, const struct change_plan_origin *origin,
                      uint64_t total)
{
    CLEANUP(freep) char *error = NULL;
    CLEANUP(freep) char *copy = NULL;

    if (p->needs_copy && p->puts.count > 0) {
        copy = change_spool_export(&p->puts, origin->wanted_revision, *origin->range);
        fprintf(stderr,
                "The values are kept in a file until all are written. If this run does not finish "
                "and the history is gone, add its connection flags to:\n"
                "  conclavectl import %s%s\n",
                p->overwrites ? "" : "--overwrite=false ", copy);
    }
    p->progress = (struct ctl_progress){.verb = "Written", .total = total};
    error = write_spool(p, &p->puts, p->counts[CREATE] > 0 ? origin->range : NULL,
                        origin->present_revision);
    if (error == NULL)
        error = write_spool(p, &p->deletions, NULL, 0);
    ctl_progress_erase(&p->progress);
    if (copy != NULL && p->results[GUARDED_WRITTEN] == total)
        (void)unlink(copy);
    else if (copy != NULL)
        fprintf(stderr, "The values remain in %s; delete it when you are done.\n", copy);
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
    int status = CTL_EXIT_SUCCESS;

    ctl_progress_erase(&p->progress);
    print_plan(p, origin);
    ctl_flush();
    p->needs_copy = total > 1 && origin->is_from_history && check_quota(p);
    if (origin->is_foreign)
        fputs("Warning: none of this cluster's members is in the backup. It is of another cluster, "
              "or older than a restore or the replacement of all members.\n",
              stderr);
    if (total > 0 && !p->is_dry && !ctl_args_bool(p->c->args, "yes"))
        confirm(total);
    if (!p->is_dry && (total > 0 || p->c->format == CTL_FORMAT_JSON))
        status = write_plan(p, origin, total);
    else if (p->c->format == CTL_FORMAT_SIMPLE)
        puts(total > 0 ? "This was a dry run; nothing was changed."
                       : "There is nothing to change.");
    change_spool_fini(&p->puts);
    change_spool_fini(&p->deletions);
    free(p);
    return status;
}
