/* note-trial: records a trial restore in the location, where the members see it. --to is its revision, or
 * 0 if it has failed. */
#include <stdlib.h>
#include "archive/reader/reader.h"
#include "lib/util/clock.h"

/* NULL too if several have the name, and for a single backup, which says nothing about its timeline. */
static const struct timeline *find_tried(const struct reader *r, const char *name)
{
    const struct timeline *t;
    struct io_error why;

    return r->backup_name == NULL && reader_find_named(r, name, &t, &why) == 0 ? t : NULL;
}

enum status command_note_trial(const struct arguments *a, struct io_error *e)
{
    CLEANUP(reader_fini) struct reader r = {0};
    struct note note = {NOTE_TRIAL, strtoll(a->to, NULL, 10), clock_unix_ns() / 1000000};
    enum status status = reader_open(a, &r, e);
    const struct timeline *t = status == STATUS_OK ? find_tried(&r, a->timeline) : NULL;

    if (note.number == 0 && t == NULL && (status == STATUS_OK || status == STATUS_NOT_RESTORABLE))
        return STATUS_OK;
    if (status != STATUS_OK)
        return status;
    if (r.backup_name != NULL)
        return REFUSE(e, STATUS_FAILED, "a single backup says nothing about the newest state");
    if (t == NULL || note.number < 0)
        return REFUSE(e, STATUS_USAGE, "invalid --timeline or --to");
    return note_replace(r.store, t, &note, json_object(), e) == 0 ? STATUS_OK : STATUS_FAILED;
}
