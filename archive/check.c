/* check: tries all that the service will do with the settings, and marks the location. */
#include <inttypes.h>
#include <stdlib.h>
#include "archive/site/site.h"
#include "lib/util/clock.h"
#include "lib/util/xmalloc.h"

/* Each has a new name, since a bucket may limit the versions of a key. */
static int probe(struct site *s, struct io_error *e)
{
    CLEANUP(freep) char *name =
        xasprintf("conclave-probe-%" PRIx64 "-%" PRId64, s->member.seen.member_id, clock_unix_ns());
    struct store_digest digest;
    bool is_listed = false;

    if (site_upload(s, name, BYTES_LIT("probe\n"), &digest, e) != 0 ||
        store_lists_any(s->store, name, &is_listed, e) != 0 || store_delete(s->store, name, e) != 0)
        return -1;
    return is_listed ? 0
                     : io_fail(e, IO_FAILED, "%s does not list an object that it has just stored",
                               store_location(s->store));
}

enum status command_check(const struct arguments *a, struct io_error *e)
{
    CLEANUP(site_fini) struct site s = {.args = a};
    struct timeline_id id;
    enum status status;
    bool is_new;

    if (site_open(&s, &(struct store_options){0}, e) != 0)
        return STATUS_FAILED;
    for (size_t i = 0; i < s.settings.recipient_count; i++)
        if (pack_check_recipient(s.settings.recipients[i], e) != 0)
            return STATUS_FAILED;
    if (member_init(&s.member, a->endpoint, e) != 0 || member_observe(&s.member, e) != 0 ||
        (s.settings.continues == NULL && store_create(s.store, e) != 0))
        return STATUS_FAILED;
    status = site_find_timeline(&s, 0, &id, &is_new, e);
    if (status != STATUS_OK)
        return status;
    return probe(&s, e) == 0 &&
                   layout_ensure_json(s.store, OFFSITE_MARKER,
                                      json_pack("{si}", "format", LAYOUT_FORMAT), e) == 0
               ? STATUS_OK
               : STATUS_FAILED;
}
