/* Wall clocks give only the age of the backup that a start finds, so a wrong one causes at most one
 * extra backup. */
#include "archive/upload/schedule.h"

#include <errno.h>
#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include "archive/upload/continuity.h"
#include "lib/log/log.h"
#include "lib/offsite/authority.h"
#include "lib/util/clock.h"
#include "lib/util/text/json_fields.h"
#include "lib/util/xmalloc.h"

enum {
    QUIET_PERIODS = 4,      /* between two listings while nothing is due */
    CLAIM_PERIODS = 3,      /* for so long a claim holds without a renewal */
    CLAIM_MS_MAX = 3600000, /* a backup that hangs must not hold back the other members for ever */
    ACCESS_PERIODS = 8,     /* at least between two backups for changed users, */
    ACCESS_FACTOR = 10,     /* or so many times the duration of one */
    MEND_SHIFT_MAX = 10,    /* Each backup that mends nothing doubles the wait for the next. */
};

static int read_claim(struct schedule *c, struct site *s, struct io_error *e)
{
    struct name claim;

    if (claim_get(&s->claims, s->store, &s->timeline, &claim, e) != 0)
        return -1;
    if (claim.text[0] == '\0') {
        c->claim_ms = 0;
        return 0;
    }
    if (strtoull(claim.text, NULL, 16) == s->member.seen.member_id ||
        strcmp(claim.text, c->claim.text) == 0)
        return 0;
    c->claim = claim;
    c->claim_ms = clock_monotonic_ms();
    return 0;
}

static int renew_claim(struct schedule *c, struct site *s, struct io_error *e)
{
    c->claimed_ms = clock_monotonic_ms();
    return claim_put(&s->claims, s->store, &s->timeline.id, s->member.seen.member_id, e);
}

static void note_scheduled(struct schedule *c, const struct site *s)
{
    const struct backup *b = NULL;

    for (size_t i = 0; i < s->timeline.backup_count; i++)
        if (s->timeline.backups[i].reason == REASON_SCHEDULE && s->timeline.backups[i].bytes > 0)
            b = &s->timeline.backups[i];
    if (strcmp(b != NULL ? b->name : "", c->scheduled.text) == 0)
        return;
    snprintf(c->scheduled.text, sizeof(c->scheduled.text), "%s", b != NULL ? b->name : "");
    c->scheduled_ms = (int64_t)clock_monotonic_ms();
    c->found_time_ms = b != NULL && c->looked_ms == 0 ? b->time_ms : 0;
}

/* Waits for a quorum, and so for the cluster's clock. By a wrong one of this host, each start would
 * make a backup, and those would displace the history. */
static void date_found_backup(struct schedule *c, const struct site *s)
{
    int64_t age_ms = member_now_ms(&s->member) - c->found_time_ms;

    if (c->found_time_ms == 0 || !s->member.seen.is_current)
        return;
    c->scheduled_ms =
        (int64_t)clock_monotonic_ms() - (age_ms < -60000 ? s->settings.interval_s * 1000 : age_ms);
    c->found_time_ms = 0;
}

static int read_findings(struct schedule *c, struct site *s, struct io_error *e)
{
    struct note newest = timeline_newest_note(&s->timeline, NOTE_REHEARSAL);
    struct findings *f = &s->findings;
    int64_t damage_ms = f->damage_ms, competitor_ms = f->competitor_ms;

    if (newest.number == c->rehearsal.number && newest.time_ms == c->rehearsal.time_ms)
        return 0;
    if (findings_get(s->store, &s->timeline, f, e) != 0)
        return e->code == IO_NOT_FOUND ? 0 : -1;
    c->rehearsal = newest;
    if (f->number != 0)
        c->findings_ms = clock_monotonic_ms();
    if (f->damage_ms > damage_ms && f->damage_ms == f->time_ms)
        log_to_stderr(LOG_LEVEL_WARN, "a rehearsal has found damage in the location: %s",
                      f->damage);
    if (f->competitor_ms != 0 && competitor_ms == 0)
        log_to_stderr(LOG_LEVEL_WARN,
                      "another cluster uploads to the same location, as timeline %s",
                      f->competitor);
    return 0;
}

int schedule_look(struct schedule *c, struct site *s, struct io_error *e)
{
    const struct backup *b;

    if (timeline_load_backups(s->store, &s->timeline, e) != 0 || read_findings(c, s, e) != 0)
        return -1;
    b = timeline_newest_backup(&s->timeline);
    if (b != NULL && strcmp(b->name, c->newest.text) != 0) {
        if (manifest_get(s->store, b->name, &c->manifest, e) != 0) {
            if (e->code != IO_CORRUPT)
                return -1;
            c->manifest = (struct manifest){0}; /* which makes a backup due */
        }
        snprintf(c->newest.text, sizeof(c->newest.text), "%s", b->name);
        c->newest_ms = clock_monotonic_ms();
    }
    note_scheduled(c, s);
    c->looked_ms = clock_monotonic_ms();
    return c->child.pid == 0 ? read_claim(c, s, e) : 0;
}

/* ---- the CA ---- */

static bool lacks_authority(struct schedule *c, const struct site *s, struct authority_object *own)
{
    const struct authority_object *stored = timeline_newest_authority(&s->timeline);

    if (stored != NULL && (stored->digest == own->digest || stored->version > own->version)) {
        c->authority_settled = own->digest;
        c->authority_number = stored->number;
    }
    /* Members of one version can differ in details, and must not overwrite each other in turn. */
    c->has_authority = stored != NULL && c->authority_settled == own->digest &&
                       stored->number >= c->authority_number &&
                       (stored->version > own->version ||
                        strcmp(stored->name, s->findings.bad_authority.text) != 0);
    own->number = stored != NULL ? stored->number + 1 : 1;
    return !c->has_authority;
}

static int store_authority(struct schedule *c, struct site *s, const char *text, struct io_error *e)
{
    json_auto_t *parsed = json_loads(text, 0, NULL);
    struct authority_object own = {.version = field_number(parsed, "version"),
                                   .digest =
                                       sha256_u64(bytes_str(text)) + site_recipients_digest(s)};
    uint64_t now = clock_monotonic_ms();
    struct store_digest digest;
    struct name name;

    if (!lacks_authority(c, s, &own)) {
        c->authority_due_ms = 0;
        return 0;
    }
    if (c->authority_due_ms == 0)
        c->authority_due_ms = now;
    if (now - c->authority_due_ms < s->member.seen.rank * s->args->period_ms / 4)
        return 0;
    if (schedule_look(c, s, e) != 0)
        return -1;
    if (!lacks_authority(c, s, &own))
        return 0;
    name = name_of_authority(&s->timeline.id, &own, pack_suffix(&s->packing));
    if (site_upload(s, name.text, bytes_str(text), &digest, e) != 0 ||
        site_put_receipt(s, name.text, &digest, (struct flaws){0}, NULL, e) != 0)
        return -1;
    c->authority_settled = own.digest;
    c->authority_number = own.number;
    c->has_authority = true;
    c->uploads++;
    return schedule_look(c, s, e);
}

static int step_authority(struct schedule *c, struct site *s, struct io_error *e)
{
    char *text;
    int r = s->settings.recipient_count > 0 ? offsite_authority_read(s->args->settings, &text)
                                            : -ENOENT;

    c->has_authority = false;
    if (r != 0)
        return r == -ENOENT ? 0 : io_fail_errno(e, -r, "read the CA");
    r = store_authority(c, s, text, e);
    explicit_bzero(text, strlen(text));
    free(text);
    return r;
}

/* ---- the child ---- */

static int start_child(struct schedule *c, struct site *s, enum reason reason, struct io_error *e)
{
    CLEANUP(freep) char *timeline =
        xasprintf("%s/%" PRIx64 "/%" PRIx64, s->timeline.id.text, s->wal, s->continuity.generation);

    return child_start(&c->child, s->args,
                       (const char *[]){"backup", "--endpoints", s->args->endpoint, "--timeline",
                                        timeline, "--reason", reason_names[reason], NULL},
                       e);
}

static int finish_child(struct schedule *c, struct site *s, struct io_error *e)
{
    const char *text = c->child.said;
    const struct backup *b;

    c->due_ms = 0;
    if (c->child.failures == 0) {
        log_to_stderr(LOG_LEVEL_INFO, "%s", text);
        c->failure.code = IO_OK;
        c->is_owed = false;
        c->uploads++;
    } else {
        io_fail(&c->failure, IO_FAILED, "the backup failed: %s", text);
    }
    c->claim_ms = 0;
    if (schedule_look(c, s, e) != 0)
        return -1;
    b = timeline_newest_backup(&s->timeline);
    if (b != NULL && strstr(text, b->name) != NULL) {
        continuity_note_backup(s, b);
        c->is_owed = false; /* even if retention has failed */
    }
    /* Otherwise another member is at work too. */
    return c->claim_ms == 0 ? claim_clear(&s->claims, s->store, &s->timeline.id, e) : 0;
}

static int tend_child(struct schedule *c, struct site *s, struct io_error *e)
{
    uint64_t now = clock_monotonic_ms();

    if (child_reap(&c->child, s->args))
        return finish_child(c, s, e);
    if (now - c->claimed_ms < s->args->period_ms || now - c->child.started_ms > CLAIM_MS_MAX)
        return 0;
    return renew_claim(c, s, e);
}

void schedule_fini(struct schedule *c)
{
    child_fini(&c->child);
    *c = (struct schedule){0};
}

/* ---- what is due ---- */

/* A location that loses everything must not keep a member busy with backups. */
static bool needs_mending(const struct schedule *c, const struct site *s, const struct backup *b)
{
    const struct findings *f = &s->findings;
    uint64_t pause_ms = MAX(s->args->period_ms, ACCESS_FACTOR * (uint64_t)c->manifest.took_ms);
    int64_t mends = b->number <= f->newest_backup ? f->mends : 0;

    /* A backup before a fence may have the users of another history. */
    if (s->settings.archive && b->number <= s->timeline.fence.number)
        mends = MAX((int64_t)s->timeline.fence_count, 1);
    return mends > 0 && (b->reason != REASON_GAP || clock_monotonic_ms() - c->newest_ms >=
                                                        pause_ms << MIN(mends - 1, MEND_SHIFT_MAX));
}

static enum reason find_reason(struct schedule *c, const struct site *s, bool is_uploader)
{
    const struct backup *b = timeline_newest_backup(&s->timeline);
    const struct authority_object *authority = timeline_newest_authority(&s->timeline);
    const struct observation *o = &s->member.seen;
    const struct manifest *m = &c->manifest;
    uint64_t period = s->args->period_ms, now = clock_monotonic_ms(), age = now - c->newest_ms;
    uint64_t took_ms = (uint64_t)m->took_ms;

    if (b == NULL || c->is_owed || c->scheduled.text[0] == '\0' || m->packed.bytes != b->bytes ||
        ((int64_t)now - c->scheduled_ms) / 1000 >= s->settings.interval_s)
        return REASON_SCHEDULE;
    /* A member whose settings are stale must not undo the change again and again. */
    if (m->recipients == site_recipients_digest(s))
        c->recipients_settled = true;
    /* Only the uploader's backup shows from where on the segments are encrypted. */
    else if (c->recipients_settled ? is_uploader && age >= ACCESS_PERIODS * period
                                   : is_uploader || !s->settings.archive)
        return REASON_RECIPIENTS;
    if (s->settings.archive && b->revision < s->timeline.head.base &&
        (b->reason != REASON_GAP || age >= MAX(period, took_ms)))
        return REASON_GAP;
    if (needs_mending(c, s, b))
        return REASON_GAP;
    if (b->reason == REASON_ACCESS && age < MAX(ACCESS_PERIODS * period, ACCESS_FACTOR * took_ms))
        return REASON_NONE;
    if (authority != NULL && authority->version > m->authority_version)
        return REASON_ACCESS;
    return o->is_current &&
                   (o->auth_revision > m->auth_revision || o->auth_enabled != m->auth_enabled)
               ? REASON_ACCESS
               : REASON_NONE;
}

static bool is_own_turn(const struct schedule *c, const struct site *s, bool is_uploader)
{
    uint64_t period = s->args->period_ms, now = clock_monotonic_ms();
    uint64_t wait_ms =
        is_uploader ? 0 : (s->member.seen.rank + 2 * s->settings.archive) * period / 2;
    const struct head *head = &s->timeline.head;
    /* Only an uploader compares the histories, and then it advances the head. A backup before that
     * could displace those of another history, or be older than the first segment. */
    bool is_checked =
        is_uploader || (head->revision != 0 && (head->revision != c->first_head.revision ||
                                                head->until_ms != c->first_head.until_ms));

    return s->member.seen.is_current && now >= c->child.retry_ms && now - c->due_ms >= wait_ms &&
           (!s->settings.archive || is_checked || s->continuity.is_archive_stuck) &&
           (c->claim_ms == 0 || now - c->claim_ms >= CLAIM_PERIODS * period + wait_ms);
}

int schedule_step(struct schedule *c, struct site *s, bool is_uploader, atomic_bool *is_requested,
                  struct io_error *e)
{
    uint64_t period = s->args->period_ms, now = clock_monotonic_ms();
    enum reason reason;
    bool is_due;
    int result;

    date_found_backup(c, s);
    is_due = find_reason(c, s, is_uploader) != REASON_NONE;
    if (c->child.pid != 0)
        return tend_child(c, s, e) == 0 ? step_authority(c, s, e) : -1;
    if (c->due_ms == 0 || !is_due)
        c->due_ms = is_due ? now : 0;
    if ((now - c->looked_ms >= (is_due ? period / 2 : QUIET_PERIODS * period) ||
         (is_due && is_own_turn(c, s, is_uploader))) &&
        schedule_look(c, s, e) != 0)
        return -1;
    result = step_authority(c, s, e); /* A CA that cannot be read must not prevent backups. */
    reason = find_reason(c, s, is_uploader);
    if (reason == REASON_NONE && now >= c->child.retry_ms)
        c->failure.code = IO_OK;
    if (s->member.seen.is_current && *is_requested)
        reason = REASON_SCHEDULE;
    else if (!is_due || reason == REASON_NONE || !is_own_turn(c, s, is_uploader))
        return result;
    if (continuity_ensure_backup(s, e) != 0)
        return -1;
    if (reason == REASON_SCHEDULE && atomic_exchange(is_requested, false))
        c->is_owed = true;
    return start_child(c, s, reason, e) == 0 && renew_claim(c, s, e) == 0 ? result : -1;
}
