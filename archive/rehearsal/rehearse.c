/*
 * rehearse: the service's child that does what a restore does, as far as that works without the
 * private key. It lists and plans with the code of fetch, and stores its findings.
 */
#include "archive/rehearsal/rehearse.h"

#include <inttypes.h>
#include <signal.h>
#include <stdio.h>
#include <sys/prctl.h>
#include "archive/rehearsal/rehearse_internal.h"
#include "archive/rehearsal/scrub.h"
#include "lib/stream/plain_file.h"
#include "lib/util/clock.h"
#include "lib/util/text/text.h"

/* Retention removes a backup before its segments, so this tells its work from a loss. */
static int check_retention(struct rehearsal *x, struct io_error *e)
{
    CLEANUP(timeline_fini) struct timeline now = {.id = x->own->id};

    if (timeline_load_backups(x->reader.store, &now, e) != 0)
        return -1;
    for (size_t i = 0; i < x->own->backup_count; i++)
        if (i == now.backup_count || strcmp(now.backups[i].name, x->own->backups[i].name) != 0)
            return io_fail(e, IO_NOT_FOUND, "the backups have changed meanwhile");
    return 0;
}

/* Whether damage has made the stored findings claim too much. It may also lie outside their range. */
static bool is_refuted(const struct rehearsal *x)
{
    const struct findings *f = &x->found, *old = &x->previous;

    if (f->damage_ms == old->damage_ms && !f->is_broken)
        return false;
    for (size_t i = 0; i < x->own->backup_count && old->first_backup != 0; i++)
        if (x->own->backups[i].number >= old->first_backup &&
            x->own->backups[i].number < f->first_backup)
            return true;
    return f->is_broken > old->is_broken || f->last_revision < old->last_revision ||
           f->last_ms < old->last_ms || f->undated_ms > old->undated_ms;
}

/* IO_NOT_FOUND: another process has changed the location, and a repetition will tell.
 * IO_CORRUPT: the stored findings are no longer true, and could not be replaced. */
static int rehearse(struct rehearsal *x, const struct timeline_id *id, struct io_error *e)
{
    struct findings *f = &x->found;
    struct timeline *t;

    if (reader_open(x->args, &x->reader, e) != STATUS_OK) {
        /* A restore waits for a bucket, but a directory that is missing may be gone. */
        if (e->code != IO_TRANSIENT || !starts_with(x->args->location, "s3://"))
            e->code = IO_CORRUPT;
        return -1;
    }
    t = x->own = catalog_find(&x->reader.catalog, id->text);
    if (t == NULL || t->backup_count == 0)
        return io_fail(e, IO_CORRUPT, "a restore finds no backup of timeline %s", id->text);
    if (!x->is_private && findings_get(x->reader.store, t, &x->previous, e) != 0)
        return -1;
    if (x->loss_ms > x->previous.damage_ms && x->args->reason != NULL) {
        x->previous.damage_ms = x->loss_ms;
        snprintf(x->previous.damage, sizeof(x->previous.damage), "%s", x->args->reason);
    }
    f->activity = json_object();
    f->damage_ms = x->previous.damage_ms;
    memcpy(f->damage, x->previous.damage, sizeof(f->damage));
    /* A listing is complete only up to the head, which was read before it. */
    DROP_OBJECTS(t->segments, t->segment_count, s,
                 t->head.revision != 0 && s->last > t->head.revision);
    if (scrub(&x->reader, t, x->is_private ? plain_file_default_dir() : x->args->state,
              &x->previous, f, &x->unjoined, e) != 0)
        return -1;
    findings_apply(f, t);
    if (f->read_index > 1 && timeline_load_indexes(x->reader.store, t, e) != 0)
        return -1;
    rehearsal_judge_chains(x);
    rehearsal_find_competitor(x);
    if (f->damage_ms != x->previous.damage_ms && check_retention(x, e) != 0)
        return -1;
    if (x->is_private ||
        (rehearsal_update_markers(x, e) == 0 && findings_put(x->reader.store, t, f, e) == 0))
        return 0;
    if (is_refuted(x))
        return io_fail(e, IO_CORRUPT, "%s. Recording that has failed: %s", f->damage, e->text);
    return -1;
}

static void rehearsal_fini(struct rehearsal *x)
{
    findings_fini(&x->previous);
    findings_fini(&x->found);
    reader_fini(&x->reader);
}

int rehearse_newest(const struct arguments *a, const struct timeline_id *id, struct io_error *e)
{
    CLEANUP(rehearsal_fini) struct rehearsal x = {.args = a,
                                                  .began_ms = clock_monotonic_ms(),
                                                  .is_private = true,
                                                  .found.time_ms = clock_unix_ns() / 1000000};

    if (rehearse(&x, id, e) != 0)
        return -1;
    if (!x.found.is_broken && x.found.mends > 0)
        return io_fail(e, IO_FAILED, "a rehearsal cannot prove its newest state");
    return x.found.is_broken
               ? io_fail(e, IO_CORRUPT, "a rehearsal has found damage: %s", x.found.damage)
               : 0;
}

enum status command_rehearse(const struct arguments *a, struct io_error *e)
{
    uint64_t began_ms = clock_monotonic_ms();
    struct timeline_id id;
    int has_archive, r, attempts = 3;
    int64_t time_ms, loss_ms = 0;

    if (!timeline_id_parse(a->timeline, &id) ||
        sscanf(a->timeline, "%*[^/]/%18" SCNd64 "/%1d/%18" SCNd64, &time_ms, &has_archive,
               &loss_ms) < 2)
        return REFUSE(e, STATUS_USAGE, "invalid --timeline");
    prctl(PR_SET_PDEATHSIG, SIGKILL);
    do {
        CLEANUP(rehearsal_fini) struct rehearsal x = {.args = a,
                                                      .began_ms = began_ms,
                                                      .loss_ms = loss_ms,
                                                      .has_archive = has_archive,
                                                      .found.time_ms = time_ms};

        r = rehearse(&x, &id, e);
    } while (r != 0 && e->code == IO_NOT_FOUND && --attempts > 0);
    return r == 0 ? STATUS_OK : e->code == IO_CORRUPT ? STATUS_NOT_RESTORABLE : STATUS_FAILED;
}
