/* See report.h. */
#include "admin/backup/report.h"

#include <inttypes.h>
#include <stdlib.h>
#include "admin/cli/output.h"
#include "admin/json/offsite_draft.h"
#include "admin/offsite/access.h"
#include "lib/cli/moment.h"
#include "lib/util/clock.h"
#include "lib/util/process/pod.h"
#include "lib/util/text/json_fields.h"
#include "lib/util/xmalloc.h"

enum { REHEARSAL_INTERVAL_MS = 256000 }; /* at the period that the unit has */

struct offsite_status report_read_status(const struct managed *m)
{
    struct offsite_status status = {0};

    (void)offsite_status_load(admin_offsite_status_path(&m->settings), &status);
    return status;
}

static void put_settings(struct buf *b, const struct offsite_settings *s)
{
    int64_t unit = s->interval_s % 3600 == 0 ? 3600 : s->interval_s % 60 == 0 ? 60 : 1;

    buf_appendf(b, "Location:     %s%s%s\n", s->location, s->endpoint != NULL ? " at " : "",
                s->endpoint != NULL ? s->endpoint : "");
    buf_appendf(b,
                "Schedule:     a%s backup every %" PRId64 " %s, %" PRId64
                " kept, %s continuous archive\n",
                s->compress ? " compressed" : "", s->interval_s / unit,
                unit == 3600 ? "h"
                : unit == 60 ? "min"
                             : "s",
                s->keep, s->archive ? "with a" : "without a");
    for (size_t i = 0; i < MAX(s->recipient_count, (size_t)1); i++)
        buf_appendf(b, "%-13s %s\n", i == 0 ? "Encrypted to:" : "",
                    s->recipient_count > 0
                        ? s->recipients[i]
                        : "nobody: whoever can read the location can read all keys");
}

static const char *describe_ca(const struct managed *m, const struct offsite_settings *s,
                               const struct offsite_status *status)
{
    if (!m->host.has_authority)
        return "none: this cluster has no managed certificates, so back up your own separately";
    if (s->recipient_count == 0)
        return "NOT included without --encrypt-to: after the loss of all members, every host needs a new certificate";
    return status->has_authority ? "included: a restore on new hosts keeps all certificates valid"
                                 : "NOT stored in its current state yet";
}

static void put_findings(struct buf *b, const struct offsite_status *s)
{
    if (s->restorable_first_revision > 0)
        buf_appendf(b, "\nRehearsed:    %s: revisions %" PRId64 " to %" PRId64 " can be restored%s",
                    moment_format(s->rehearsed_ms / 1000 * 1000).text, s->restorable_first_revision,
                    s->restorable_last_revision, s->is_broken ? ", but NOT the later ones" : "");
    else if (s->backup_ms > 0 || s->is_broken)
        buf_appendf(b, "\nRehearsed:    %s",
                    s->is_broken ? "the newest state can NOT be restored" : "not yet");
    if (s->trial_ms > 0)
        buf_appendf(b, "\nLast trial:   revision %" PRId64 " was restored at %s", s->trial_revision,
                    moment_format(s->trial_ms / 1000 * 1000).text);
    else
        buf_appendf(
            b,
            "\nLast trial:   none recorded as successful; conclave backup --verify tries a complete restore");
    if (s->damage_ms > 0)
        buf_appendf(b, "\nDamage:       found at %s%s: %s",
                    moment_format(s->damage_ms / 1000 * 1000).text,
                    !s->is_broken && s->restorable_first_revision > 0
                        ? ", and does not affect the rehearsed range"
                        : "",
                    s->damage);
    if (*s->competitor != '\0')
        buf_appendf(b,
                    "\nShared:       another cluster uploads to this location too, as timeline %s",
                    s->competitor);
}

static void put_status(struct buf *b, const struct offsite_status *s)
{
    bool is_unread = s->backup_ms == 0 && *s->timeline == '\0';

    if (is_unread && s->failing_since_ms > 0)
        buf_appendf(b, "Last backup:  unknown: %s fails, and has reported none",
                    host_or_pod(UNIT_ARCHIVE, "the container archive"));
    else if (s->backup_ms > 0)
        buf_appendf(b, "Last backup:  revision %" PRId64 ", %s, verified", s->backup_revision,
                    moment_format(s->backup_ms / 1000 * 1000).text);
    else
        buf_appendf(b, "Last backup:  %s",
                    s->updated_ms > 0 ? "none yet"
                                      : host_or_pod("unknown: " UNIT_ARCHIVE " does not run here",
                                                    "unknown: the container archive is starting"));
    if (!is_unread)
        put_findings(b, s);
    if (s->failing_since_ms > 0)
        buf_appendf(b, "\nFailing:      since %s: %s",
                    moment_format(s->failing_since_ms / 1000 * 1000).text, s->error);
}

/* Returns the exit status of the listing, which is a line of JSON and then the same as text. */
static int list_location(const json_t *settings, const struct offsite_status *s, struct buf *out,
                         struct buf *err)
{
    const char *words[7] = {"list", draft_read(settings).location, "--json", "--with-text"};
    size_t count = 4;

    /* This member or another may have found damage that it could not record. */
    if (*s->timeline != '\0' &&
        (s->failing_since_ms != 0 ||
         llabs(clock_unix_ns() / 1000000 - s->rehearsed_ms) > REHEARSAL_INTERVAL_MS)) {
        words[count++] = "--overdue";
        words[count] = s->timeline;
    }
    admin_progress("Listing %s.", words[1]);
    return access_run_archive(settings, words, (struct admin_run){.out = out, .err = err});
}

/* The service learns of a deletion only at its next listing. This keeps the end of its range as far
 * back as the listed spans cover it. */
static void limit_range(struct offsite_status *s, const json_t *listing)
{
    const json_t *spans = NULL, *first = NULL, *t;
    int64_t wanted = s->restorable_last_revision;
    size_t i;

    json_array_foreach(json_object_get(listing, "timelines"), i, t)
        if (field_is(t, "id", s->timeline))
            spans = json_object_get(t, "spans");
    for (i = json_array_size(spans); i-- > 0;) {
        const json_t *span = json_array_get(spans, i);

        if (field_number(span, "first_revision") <= wanted &&
            wanted <= field_number(span, "last_revision")) {
            first = span;
            wanted = field_number(span, "first_revision") - 1;
        }
    }
    if (first == NULL) {
        s->restorable_first_revision = s->restorable_last_revision = 0;
        s->restorable_first_ms = s->restorable_last_ms = 0;
    } else if (s->restorable_first_revision != 0 && s->restorable_first_revision <= wanted) {
        s->restorable_first_revision = wanted + 1;
        s->restorable_first_ms = MAX(s->restorable_first_ms, field_number(first, "first_ms"));
    }
}

int report_offsite(const struct managed *m, json_t *settings, const struct offsite_status *reached)
{
    CLEANUP(offsite_settings_fini) struct offsite_settings s = {0};
    CLEANUP(buf_fini) struct buf text = BUF_INIT, list = BUF_INIT, err = BUF_INIT;
    struct offsite_status status = reached != NULL ? *reached : report_read_status(m);
    bool lists = reached == NULL;
    json_auto_t *shown = NULL, *listing = NULL;
    json_t *result;
    char error[OFFSITE_ERROR_BYTES];
    int failed;

    if (offsite_settings_from_json(settings, &s, error) < 0)
        return admin_fail("the settings are invalid: %s", error);
    failed = lists ? list_location(settings, &status, &list, &err) : 0;
    if (list.len > 0)
        listing = json_loads((const char *)list.data, JSON_DISABLE_EOF_CHECK, NULL);
    if (listing != NULL || failed == ACCESS_EXIT_EMPTY)
        limit_range(&status, listing);
    shown = offsite_settings_to_json(&s);
    offsite_settings_drop_secrets(shown);
    draft_unset(shown, DRAFT_CA_BUNDLE);
    result = json_pack("{sb sO so sb sb}", "enabled", true, "settings", shown, "status",
                       offsite_status_to_json(&status), "ca_included", status.has_authority,
                       "cluster_wide", m->host.has_authority);
    put_settings(&text, &s);
    buf_appendf(&text, "CA:           %s\n", describe_ca(m, &s, &status));
    put_status(&text, &status);
    if (listing != NULL) {
        json_object_set(result, "contents", listing);
        buf_appendf(&text, "\n%s", strchrnul((const char *)list.data, '\n'));
    }
    if (!lists && !m->host.has_authority && !in_pod())
        buf_appendf(
            &text,
            "\n\nOnly this host is configured. Run the same command on each other member, and on a standby once it is promoted.");
    admin_result(result, "%.*s", (int)text.len, (const char *)text.data);
    return failed != 0 ? admin_fail("%s%s", list.len > 0 ? "" : "cannot list the location: ",
                                    (const char *)err.data)
                       : 0;
}
