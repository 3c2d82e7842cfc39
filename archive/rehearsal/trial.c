/* note-trial: records a successful trial restore in the location, where the members see it. */
#include <stdlib.h>
#include "archive/reader.h"
#include "lib/util/clock.h"

enum status command_note_trial(const struct arguments *a, struct io_error *e)
{
    CLEANUP(reader_fini) struct reader r = {0};
    struct note note = {NOTE_TRIAL, strtoll(a->to, NULL, 10), clock_unix_ns() / 1000000};
    enum status status = reader_open(a, &r, e);
    const struct timeline *t = catalog_find(&r.catalog, a->timeline);

    if (status != STATUS_OK)
        return status;
    if (r.backup_name != NULL)
        return REFUSE(e, STATUS_FAILED, "a single backup says nothing about the newest state");
    if (t == NULL || note.number < 1)
        return REFUSE(e, STATUS_USAGE, "invalid --timeline or --to");
    return note_replace(r.store, t, &note, json_object(), e) == 0 ? STATUS_OK : STATUS_FAILED;
}
