/* fetch: the snapshot file of a moment. It gets its name only when all else has succeeded. */
#include <errno.h>
#include <inttypes.h>
#include <libgen.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/stat.h>
#include <unistd.h>
#include "archive/reader/heritage.h"
#include "archive/reader/join.h"
#include "archive/rebuild/lease_infer.h"
#include "archive/reader/lineage.h"
#include "archive/reader/lone_file.h"
#include "archive/rebuild/rebuild.h"
#include "archive/format/findings.h"
#include "lib/offsite/authority.h"
#include "lib/offsite/settings.h"
#include "lib/stream/pack.h"
#include "lib/util/clock.h"
#include "lib/util/xmalloc.h"

struct fetch {
    const struct arguments *args;
    struct moment to;
    struct reader reader;
    struct plan plan;         /* zero for a lone file */
    struct manifest manifest; /* of the plan's backup */
    struct scratch backup, rebuilt, authority;
    struct base base;
    struct replay replay;
    struct lease_replay leases;
    struct lease_guesses guesses;
    struct manifest last; /* Its auth fields are the newest of the timeline. */
};

static enum status suggest_naming(const struct fetch *f, const struct timeline *t, const char *name,
                                  struct io_error *e)
{
    CLEANUP(freep) char *to =
        t->head.revision != 0
            ? xasprintf(", with --to %" PRId64 " for the newest state", t->head.revision)
            : xstrdup("");

    return REFUSE(e, STATUS_NOT_RESTORABLE,
                  "%s. To try a backup without its manifest, give it as the location%s: %s/%s",
                  e->text, to, store_location(f->reader.store), name);
}

static void suggest_others(const struct fetch *f, struct io_error *e)
{
    const struct catalog *c = &f->reader.catalog;
    const struct timeline *t = NULL;

    for (size_t i = 0; i < c->count; i++)
        if (f->args->timeline == NULL || timeline_is_named(&c->timelines[i], f->args->timeline))
            t = &c->timelines[i];
    if (c->count == 0)
        lone_file_suggest(f->reader.store, e);
    else if (t != NULL && t->unverified_count > 0 && f->reader.backup_name == NULL)
        suggest_naming(f, t, t->unverified[t->unverified_count - 1].name, e);
}

static enum status read_backup(struct fetch *f, const char *name, struct io_error *e)
{
    bool has_manifest = f->plan.backup != NULL;
    struct store_digest found = {0};
    struct bytes content;
    enum status status;

    if (has_manifest && manifest_get(f->reader.store, name, &f->manifest, e) != 0) {
        if (!layout_is_absent(e))
            return STATUS_FAILED;
        if (f->reader.backup_name == NULL)
            return suggest_naming(f, f->plan.timeline, name, e);
        fprintf(stderr, "Warning: the backup is verified by its own checksum only: %s\n", e->text);
        has_manifest = false;
    }
    status = reader_download(&f->reader, name, &f->backup, &found, e);
    if (status != STATUS_OK)
        return status;
    if (scratch_view(&f->backup, &content, e) != 0)
        return STATUS_FAILED;
    if (has_manifest && memcmp(found.sha256, f->manifest.packed.sha256, SHA256_BYTES) != 0)
        return REFUSE(e, STATUS_NOT_RESTORABLE, "%s is not what was uploaded", name);
    if (base_open(content, &f->base, e) != 0)
        return REFUSE(e, STATUS_NOT_RESTORABLE, "%s: %s", name, e->text);
    if (f->plan.backup != NULL && f->base.revision != f->plan.backup->revision)
        return REFUSE(e, STATUS_NOT_RESTORABLE, "%s is of revision %" PRId64, name,
                      f->base.revision);
    if (f->plan.lease_index != 0 && f->base.revision == f->plan.revision &&
        (uint64_t)f->base.raft_index > f->plan.lease_index)
        return REFUSE(e, STATUS_FAILED, "%s has later leases, which its manifest did not show",
                      name);
    if (!has_manifest)
        f->manifest = (struct manifest){.auth_revision = f->base.auth_revision,
                                        .auth_enabled = f->base.auth_enabled};
    f->replay.revision = f->base.revision;
    return STATUS_OK;
}

/* The --to that reaches the plan's moment from an older backup. */
static char *format_moment(const struct fetch *f, const struct backup *older)
{
    const struct plan *p = &f->plan;
    uint64_t index = p->lease_index == UINT64_MAX ? p->timeline->head.leases.index : p->lease_index;
    struct io_error ignored;
    struct manifest m;

    if (p->time_ms != 0) /* The plan's revision can be later. */
        return xasprintf("\"%s\"", moment_format(p->time_ms).text);
    if (p->lease_index == UINT64_MAX && index != 0 &&
        p->backup->time_ms > p->timeline->head.leases.until_ms &&
        p->backup->revision == p->revision)
        index = MAX(index, f->manifest.provenance.index);
    if (manifest_get(f->reader.store, older->name, &m, &ignored) == 0 && index > m.provenance.index)
        return xasprintf("%" PRId64 "@%" PRIu64, p->revision, index);
    return xasprintf("%" PRId64, p->revision);
}

/* An older backup has older users, so it is offered and not taken. */
static enum status read_planned_backup(struct fetch *f, struct io_error *e)
{
    const struct backup *b = f->plan.backup;
    enum status status = read_backup(f, b->name, e);
    CLEANUP(freep) char *to = NULL;

    if (status != STATUS_NOT_RESTORABLE || b == f->plan.timeline->backups)
        return status;
    to = format_moment(f, &b[-1]);
    return REFUSE(e, status,
                  "%s. To begin with the previous backup, give it as the location, with --to "
                  "%s: %s/%s",
                  e->text, to, store_location(f->reader.store), b[-1].name);
}

/* "REVISION@INDEX" is how one host tells the others which state was the newest. */
static bool parse_pinned(const char *text, struct moment *ret, uint64_t *ret_index)
{
    int end = 0;

    return text[strspn(text, "0123456789@")] == '\0' &&
           sscanf(text, "%18" SCNd64 "@%18" SCNu64 "%n", &ret->revision, ret_index, &end) == 2 &&
           text[end] == '\0' && ret->revision > 0;
}

static enum status check_join(struct fetch *f, struct io_error *e)
{
    const struct timeline *t = f->plan.timeline;
    const struct backup *b = f->plan.backup;
    const struct receipt *unproven = NULL;

    if (f->replay.revision > b->revision &&
        join_find_unproven(f->reader.store, t, b, &f->manifest.provenance, &unproven, e) != 0)
        return STATUS_FAILED;
    if (unproven == NULL)
        return STATUS_OK;
    return REFUSE(
        e, STATUS_NOT_RESTORABLE,
        "the segments are not proven to continue %s, so one may be a clone's. Give --to %" PRId64
        " for that backup alone, or an earlier backup as the location with --to %" PRId64
        ". If no clone has run, "
        "delete %s/receipts/%016" PRIx64 "-*",
        b->name, b->revision, f->replay.revision, t->id.text, unproven->key);
}

static enum status find_leases(struct fetch *f, struct io_error *e)
{
    enum status status = lease_replay_collect(&f->reader, &f->plan, &f->base, &f->manifest,
                                              &f->replay, &f->leases, e);

    if (status != STATUS_OK || f->leases.record == LEASES_EXACT)
        return status;
    if (f->leases.record == LEASES_MISSING && !f->args->guesses_leases)
        return REFUSE(e, f->leases.refusal,
                      "%s, or add --guess-leases to accept leases that may differ",
                      f->leases.why.text);
    if (f->leases.revision == f->replay.revision)
        return STATUS_OK;
    if (replay_read_on(&f->reader, &f->plan, &f->replay, e) != STATUS_OK ||
        lease_infer(&f->base, &f->replay, &f->leases, &f->guesses, e) != 0)
        return STATUS_FAILED;
    if (f->guesses.count > 0 && !f->args->guesses_leases)
        return REFUSE(
            e, STATUS_NOT_RESTORABLE,
            "the archive lacks the TTLs of %zu leases that have keys in revision %" PRId64
            ", such as %016" PRIx64 ". Release 0.3.0 has recorded none, or perhaps that of "
            "another lease with the same ID. Add --guess-leases to restore all keys with the "
            "recorded TTLs, or choose a moment without those leases",
            f->guesses.count, f->replay.revision, (uint64_t)f->guesses.example_id);
    return STATUS_OK;
}

/* Enabling makes no auth revision, and disabling does. */
static bool has_later_users(int64_t auth_revision, bool auth_enabled, const struct manifest *than)
{
    return auth_revision > than->auth_revision ||
           (auth_revision == than->auth_revision && auth_enabled && !than->auth_enabled);
}

/* Whether the head or a later backup shows that the users had changed by the moment. A revision lasts until
 * the next one is made, but the backup's own revision or time means that backup. */
static bool lacks_users_of_moment(const struct fetch *f)
{
    const struct plan *p = &f->plan;
    const struct head *head = &p->timeline->head;
    bool is_newest = f->args->to == NULL && f->reader.backup_name == NULL;
    struct io_error ignored;
    struct manifest m;

    if (!is_newest && f->replay.revision == p->backup->revision && p->time_ms <= p->backup->time_ms)
        return false;
    if (f->replay.revision >= head->revision && (p->time_ms == 0 || p->time_ms >= head->until_ms) &&
        has_later_users(head->auth_revision, head->auth_enabled, &f->manifest))
        return true;
    return p->latest != p->backup &&
           manifest_get(f->reader.store, p->latest->name, &m, &ignored) == 0 &&
           has_later_users(m.auth_revision, m.auth_enabled, &f->manifest);
}

static enum status check_users(const struct fetch *f, struct io_error *e)
{
    if (f->args->allows_older_users || f->args->is_for_keys || !lacks_users_of_moment(f))
        return STATUS_OK;
    return REFUSE(e, STATUS_NOT_RESTORABLE,
                  "users, roles or authentication had changed by that moment, but its backup, from "
                  "%s, lacks the changes, so the restore could give back access that was revoked. "
                  "Add --allow-older-users and repeat those changes before clients connect, or "
                  "restore that backup exactly, without the later writes: use --to %" PRId64 "%s",
                  moment_format(f->plan.backup->time_ms).text, f->plan.backup->revision,
                  f->plan.timeline_flag.text);
}

/* A corrupt object may have been repaired, so it is tried. But a refusal does not recommend it. */
static enum status make_plan(struct fetch *f, const struct moment *to, uint64_t lease_index,
                             struct io_error *e)
{
    struct reader *r = &f->reader;
    enum status status = plan_make(r, to, lease_index, f->args->timeline, &f->plan, e);
    const struct timeline *tried = f->plan.tried;
    struct io_error why;

    if (status != STATUS_NOT_RESTORABLE)
        return status;
    if (findings_apply_stored(r->store, &r->catalog, &why) != 0)
        fprintf(stderr, "Warning: the ranges below may include corrupt objects: %s\n", why.text);
    else if (plan_make(r, to, lease_index, f->args->timeline, &f->plan, &why) == status)
        *e = why;
    f->plan.tried = tried; /* The second plan only improves the advice. */
    return status;
}

static enum status collect(struct fetch *f, struct io_error *e)
{
    const struct arguments *a = f->args;
    CLEANUP(freep) char *why = NULL;
    uint64_t lease_index = 0;
    enum status status;

    if (a->to != NULL && !parse_pinned(a->to, &f->to, &lease_index) &&
        moment_parse(a->to, clock_unix_ns() / 1000000, &f->to, &why) != 0)
        return REFUSE(e, STATUS_USAGE, "--to: %s", why);
    status = reader_open(a, &f->reader, e);
    if (status != STATUS_OK)
        return status;
    if (f->reader.is_lone_file)
        return a->to == NULL && a->timeline == NULL
                   ? read_backup(f, f->reader.backup_name, e)
                   : REFUSE(e, STATUS_USAGE, "%s is one file; --to and --timeline need an archive",
                            a->location);
    status = heritage_identify(&f->reader, a->timeline != NULL, f->authority.dir, e);
    if (status == STATUS_OK)
        status = make_plan(f, &f->to, lease_index, e);
    if (status == STATUS_NOT_RESTORABLE)
        suggest_others(f, e);
    if (status == STATUS_OK && a->authority_output != NULL)
        status = heritage_fetch(&f->reader, f->plan.timeline, &f->authority, e);
    if (status == STATUS_OK)
        status = read_planned_backup(f, e);
    if (status == STATUS_OK)
        status = replay_collect(&f->reader, &f->plan, &f->replay, e);
    if (status == STATUS_OK)
        status = check_join(f, e);
    if (status == STATUS_OK && f->replay.is_rough)
        return REFUSE(e, STATUS_NOT_RESTORABLE,
                      "revision %" PRId64
                      " had been made by %s, and later ones may have been too: the archive "
                      "knows only when it received them. Give --to a revision instead",
                      f->replay.revision, moment_format(f->plan.time_ms).text);
    if (status == STATUS_OK)
        status = check_users(f, e);
    return status == STATUS_OK ? find_leases(f, e) : status;
}

/* A restore undoes later changes of users, so it can give back access that was revoked. */
static void warn_of_later_users(struct fetch *f)
{
    const struct timeline *t = f->plan.timeline;
    const struct backup *newest = timeline_newest_backup(t);
    struct manifest last = f->manifest;
    struct io_error e;

    if (newest != f->plan.backup && manifest_get(f->reader.store, newest->name, &last, &e) != 0) {
        fprintf(stderr, "Warning: cannot tell whether users or roles have changed since: %s\n",
                e.text);
        last = f->manifest;
    }
    if (has_later_users(t->head.auth_revision, t->head.auth_enabled, &last)) {
        last.auth_enabled = t->head.auth_enabled;
        last.auth_revision = t->head.auth_revision;
    }
    f->last = last;
    if (last.auth_enabled && !f->manifest.auth_enabled)
        fputs("Warning: authentication was enabled after that backup. "
              "`conclave restore` keeps it on, but this file has it off.\n",
              stderr);
    else if (last.auth_revision > f->manifest.auth_revision)
        fputs(
            "Warning: users, passwords or roles were changed after that backup. If you restore a cluster from it, "
            "repeat those changes before clients connect.\n",
            stderr);
}

static void warn_of_leases(const struct fetch *f)
{
    if (f->leases.record != LEASES_EXACT)
        fprintf(stderr,
                "Warning: the archive lacks grants and revocations%s. If you restore a cluster "
                "from it, leases without keys may differ: they are those of revision %" PRId64
                ", unless their last key was deleted later.\n",
                f->leases.record == LEASES_UNRECORDED ? ", as it does under release 0.3.0" : "",
                f->leases.revision);
    if (f->guesses.count > 0)
        fprintf(
            stderr,
            "Warning: the TTLs of %zu leases with keys are guessed. Each gets the longest TTL that was "
            "recorded for its ID, or %d s if there is none.\n",
            f->guesses.count, LEASE_INFER_UNKNOWN_TTL_S);
}

/* Members with a CA store it beside every encrypted backup. */
static bool has_lost_ca(const struct fetch *f, const struct timeline *t)
{
    return f->args->authority_output != NULL && scratch_size(&f->authority) == 0 && t->ca != 0 &&
           t->authority_count == 0 && name_is_encrypted(timeline_newest_backup(t)->name);
}

static void explain_metadata(struct fetch *f)
{
    fprintf(stderr,
            "Users, roles and v2 keys are those of the backup of revision %" PRId64 ", from %s.\n",
            f->plan.backup->revision, moment_format(f->plan.backup->time_ms).text);
    warn_of_later_users(f);
    warn_of_leases(f);
}

/* The last revision before a fence can also be in a later backup, with other users. */
static void warn_of_fence(const struct fetch *f)
{
    const struct timeline *t = f->plan.timeline;
    const struct backup *before = NULL;
    const struct fence *fence = NULL;

    for (const struct fence *it = t->fences; it < t->fences + t->fence_count; it++)
        if (f->plan.backup->number > it->number || f->replay.revision > it->revision ||
            (f->replay.revision == it->revision && f->leases.later_index != 0))
            fence = it;
    if (fence == NULL)
        return;
    for (size_t i = 0; i < t->backup_count; i++)
        if (t->backups[i].number <= fence->number && t->backups[i].bytes > 0)
            before = &t->backups[i];
    fputs(
        "Warning: this state follows a fence, so it may be of a disk that was rolled back or cloned.",
        stderr);
    if (before != NULL)
        fprintf(stderr, " For the state before it, use --to %" PRId64 " with the location %s/%s",
                fence->revision, store_location(f->reader.store), before->name);
    fputc('\n', stderr);
}

static void list_others(const struct reader *r, const struct timeline *chosen)
{
    const struct catalog *c = &r->catalog;
    CLEANUP(buf_fini) struct buf choices = BUF_INIT;

    for (const struct timeline *t = c->timelines; t < c->timelines + c->count; t++)
        if (t != chosen && lineage_counts(r, t, NULL))
            lineage_put_choice(&choices, t);
    if (choices.len > 0)
        fprintf(stderr, "The location has %zu timelines; --timeline chooses another.%.*s\n",
                c->count, (int)choices.len, (const char *)choices.data);
}

static void explain(struct fetch *f)
{
    const struct plan *p = &f->plan;

    if (p->timeline == NULL) {
        fprintf(stderr, "The backup is of revision %" PRId64 ".\n", f->base.revision);
        return;
    }
    if (p->time_ms != 0)
        fprintf(stderr, "%s is revision ", moment_format(p->time_ms).text);
    else
        fputs("Revision ", stderr);
    fprintf(stderr, "%" PRId64 " of timeline %s, made by %s.\n", f->replay.revision,
            p->timeline->id.text, moment_format(f->replay.time_ms).text);
    if (!f->args->is_for_keys)
        explain_metadata(f);
    if (f->replay.is_arrival)
        fprintf(stderr,
                "The time of revision %" PRId64
                " is that of its upload. It may have been made much earlier.\n",
                f->replay.revision);
    if (has_lost_ca(f, p->timeline))
        fputs(
            "Warning: the location has lost the copy of the CA. After a restore on a new host, all hosts and clients need new certificates.\n",
            stderr);
    warn_of_fence(f);
    lineage_warn(&f->reader, &f->to, f->args->timeline, p->timeline, f->args->period_ms);
    if (f->plan.time_ms == 0 && f->args->timeline == NULL && f->reader.catalog.count > 1)
        list_others(&f->reader, p->timeline);
    if (f->args->to == NULL && f->reader.backup_name == NULL && p->timeline->head.revision == 0)
        fputs("Warning: the timeline has no archive, so any write after that backup is missing.\n",
              stderr);
}

/* The fields by which a host tells how the timeline relates to its own cluster, and to the present. */
static void print_context(const struct fetch *f, const struct timeline *t)
{
    const struct catalog *c = &f->reader.catalog;
    int64_t top = 0;

    for (size_t i = 0; i < c->count; i++)
        top = MAX(top, MAX(c->timelines[i].head.revision, extent_of(&c->timelines[i]).last));
    printf(",\"top_revision\":%" PRId64, top);
    if (f->last.auth_enabled)
        fputs(",\"auth_enabled\":true", stdout);
    if (f->last.auth_revision > f->manifest.auth_revision && f->manifest.auth_revision > 1)
        fputs(",\"users_changed\":true", stdout);
    if (f->args->to == NULL && lineage_has_accident(&f->reader, f->args->timeline, t))
        fputs(",\"follows_accident\":true", stdout);
    if (t->ca != 0 && (f->args->authority_output != NULL ? scratch_size(&f->authority) > 0
                                                         : current_authority_of(t) != NULL))
        printf(",\"ca\":\"%" PRIx64 "\"", t->ca);
    if (has_lost_ca(f, t))
        fputs(",\"ca_lost\":true", stdout);
    printf(",\"end_ms\":%" PRId64 ",\"timelines\":[", extent_of(t).last_ms);
    for (size_t i = 0; i < c->count; i++)
        printf("%s{\"id\":\"%s\",\"cluster_id\":\"%" PRIx64 "\"}", i > 0 ? "," : "",
               c->timelines[i].id.text, c->timelines[i].id.cluster_id);
    putchar(']');
}

/* Whoever can write to the location can replace the settings that are stored with the CA. So a host gets
 * the location as it was given, and those recipients in the settings that match the identity. */
static void print_trusted_settings(const struct fetch *f)
{
    CLEANUP(offsite_settings_fini) struct offsite_settings s = {0};
    json_auto_t *registry = json_load_file(f->args->authority_output, 0, NULL);
    json_auto_t *location = json_string(store_location(f->reader.store)), *own = json_array();
    json_t *setting =
        json_object_get(json_object_get(registry, "settings"), OFFSITE_REGISTRY_SETTING);
    char error[OFFSITE_ERROR_BYTES];

    if (location == NULL ||
        offsite_settings_from_json(json_object_get(setting, "value"), &s, error) != 0)
        return;
    for (size_t i = 0; i < s.recipient_count; i++)
        if (pack_is_own_recipient(s.recipients[i], buf_bytes(&f->reader.identity)))
            json_array_append_new(own, json_string(s.recipients[i]));
    fputs(",\"location\":", stdout);
    json_dumpf(location, stdout, JSON_ENCODE_ANY);
    fputs(",\"own_recipients\":", stdout);
    json_dumpf(own, stdout, JSON_COMPACT);
}

static void print_json(const struct fetch *f)
{
    const struct timeline *t = f->plan.timeline;

    printf("{\"revision\":%" PRId64 ",\"time_ms\":%" PRId64 ",\"to_ms\":%" PRId64
           ",\"timeline\":\"%s\",\"cluster_id\":\"",
           f->replay.revision, f->replay.time_ms, f->plan.time_ms, t != NULL ? t->id.text : "");
    if (t != NULL)
        printf("%" PRIx64, t->id.cluster_id);
    printf("\",\"backup_revision\":%" PRId64 ",\"lease_index\":%" PRIu64 ",\"authority\":%s",
           f->base.revision, f->leases.later_index,
           scratch_size(&f->authority) > 0 ? "true" : "false");
    if (t != NULL)
        print_context(f, t);
    if (scratch_size(&f->authority) > 0)
        print_trusted_settings(f);
    puts("}");
}

static enum status fetch(struct fetch *f, struct io_error *e)
{
    enum status status = collect(f, e);
    bool is_rebuilt = f->replay.revision > f->base.revision || f->leases.differs;

    if (status == STATUS_NOT_RESTORABLE && f->args->json && f->plan.tried != NULL)
        printf("{\"timeline\":\"%s\"}\n", f->plan.tried->id.text);
    if (status != STATUS_OK)
        return status;
    if (is_rebuilt && rebuild_write(&f->base, &f->replay, &f->leases.set, &f->rebuilt, e) != 0)
        return STATUS_FAILED;
    if ((scratch_size(&f->authority) > 0 &&
         scratch_save(&f->authority, f->args->authority_output, e) != 0) ||
        scratch_save(is_rebuilt ? &f->rebuilt : &f->backup, f->args->output, e) != 0)
        return STATUS_FAILED;
    explain(f);
    if (f->args->json)
        print_json(f);
    return STATUS_OK;
}

/* Before the download, and so that no device or directory is replaced. Returns 0 or -1. */
static int check_output(const char *path, const char *dir, struct io_error *e)
{
    struct stat st;

    if (strcmp(path, "-") == 0)
        return io_fail(e, IO_FAILED, "the output must be a file, not standard output");
    if (lstat(path, &st) == 0 && !S_ISREG(st.st_mode))
        return io_fail(e, IO_FAILED, "%s exists, and is not a regular file", path);
    return access(dir, W_OK) == 0 ? 0 : io_fail_errno(e, errno, dir);
}

enum status command_fetch(const struct arguments *a, struct io_error *e)
{
    CLEANUP(freep) char *output = xstrdup(a->output);
    CLEANUP(freep) char *authority = xstrdup(a->authority_output ? a->authority_output : a->output);
    const struct scratch empty = {.dir = dirname(output)};
    struct fetch f = {.args = a,
                      .backup = empty,
                      .rebuilt = empty,
                      .authority = {.dir = dirname(authority)},
                      .replay.events = empty};
    enum status status;

    if (check_output(a->output, empty.dir, e) != 0 ||
        (a->authority_output != NULL && check_output(a->authority_output, f.authority.dir, e) != 0))
        return STATUS_USAGE;
    status = fetch(&f, e);
    replay_fini(&f.replay);
    lease_set_fini(&f.leases.set);
    scratch_fini(&f.backup);
    scratch_fini(&f.rebuilt);
    buf_wipe(&f.authority.pending);
    scratch_fini(&f.authority);
    reader_fini(&f.reader);
    return status;
}
