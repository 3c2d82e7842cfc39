/*
 * One full backup, in a child of the service: conclavectl makes and verifies the file, which is then
 * uploaded and read back. Only then is its manifest written, and only after that is anything removed.
 */
#include <inttypes.h>
#include <signal.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/prctl.h>
#include "archive/format/base.h"
#include "archive/site/capture.h"
#include "archive/upload/retention.h"
#include "archive/site/site.h"
#include "lib/util/clock.h"
#include "lib/util/xmalloc.h"

enum { ABANDONED_S = 86400 };

static int observe(struct site *s, struct io_error *e)
{
    if (member_observe(&s->member, e) != 0)
        return -1;
    if (s->member.seen.generation != s->continuity.generation)
        return io_fail(e, IO_FAILED, "the member has restarted");
    return site_is_on_timeline(s) ? 0
                                  : io_fail(e, IO_FAILED, "the member is of another cluster now");
}

/* Readers take a backup's revision for the state up to its time, and making the file can take
 * minutes. So that time is no later than the next revision's. */
static void limit_time(struct member *m, struct backup *b)
{
    int64_t next_ms = member_time_of(m, b->revision + 1);

    if (next_ms > 0)
        b->time_ms = MIN(b->time_ms, next_ms);
}

/* A trial restore says nothing about other keys. */
static int forget_trial(struct site *s, struct io_error *e)
{
    const struct backup *b = timeline_newest_backup(&s->timeline);
    struct note trial = timeline_newest_note(&s->timeline, NOTE_TRIAL);
    struct manifest m = {0};

    if (trial.number == 0)
        return 0;
    if (b != NULL && manifest_get(s->store, b->name, &m, e) != 0 && !layout_is_absent(e) &&
        e->code != IO_DENIED)
        return -1;
    return m.recipients == site_recipients_digest(s)
               ? 0
               : store_delete(s->store, name_of_note(&s->timeline.id, &trial).text, e);
}

/* An election during the capture must not hide the leader under which the next revisions were uploaded. */
static struct provenance provenance_of(const struct observation *o, uint64_t earlier_leader,
                                       const struct base *base)
{
    struct provenance p = {o->processes, (uint64_t)base->raft_index};

    if (provenance_vouches(&(struct provenance){{{earlier_leader}, 1}, p.index}, &o->predecessors))
        processes_add(&p.processes, earlier_leader);
    return p;
}

static int upload(struct site *s, uint64_t earlier_leader, struct bytes content, struct backup *b,
                  uint64_t began_ms, struct io_error *e)
{
    const struct authority_object *authority;
    struct manifest m;
    struct base base;
    struct name name;

    if (base_open(content, &base, e) != 0 ||
        timeline_load_backups(s->store, &s->timeline, e) != 0 || forget_trial(s, e) != 0)
        return -1;
    authority = timeline_newest_authority(&s->timeline);
    m = (struct manifest){
        .auth_revision = base.auth_revision,
        .auth_enabled = base.auth_enabled,
        .authority_version = authority != NULL ? authority->version : 0,
        .recipients = site_recipients_digest(s),
        .provenance = provenance_of(&s->member.seen, earlier_leader, &base),
        .raft_term = base.raft_term,
        .lease_index = MAX(s->member.seen.lease_index, s->member.seen.journal_start),
        .unversioned = base_unversioned_digest(&base, s->settings.recipient_count > 0),
        .keep = s->settings.keep,
        .tail = base.tail,
        .made_ms = member_time_of(&s->member, base.revision)};
    b->revision = base.revision;
    limit_time(&s->member, b);
    b->number = s->timeline.fence.number + 1;
    for (size_t i = 0; i < s->timeline.backup_count; i++)
        b->number = MAX(b->number, s->timeline.backups[i].number + 1);
    name = name_of_backup(&s->timeline.id, b, pack_suffix(&s->packing));
    if (site_upload(s, name.text, content, &m.packed, e) != 0)
        return -1;
    m.took_ms = (int64_t)(clock_monotonic_ms() - began_ms);
    if (manifest_put(s->store, name.text, &m, e) != 0)
        return -1;
    fprintf(stderr, "uploaded and verified a backup of revision %" PRId64 ": %s\n", b->revision,
            name.text);
    return 0;
}

enum status command_backup(const struct arguments *a, struct io_error *e)
{
    CLEANUP(site_fini) struct site s = {.args = a};
    CLEANUP(snapshot_file_close) struct snapshot_file file = {0};
    CLEANUP(freep) char *dir = xasprintf("%s/" SITE_WORK_DIR, a->state);
    uint64_t began_ms = clock_monotonic_ms();
    struct backup b = {0};
    struct io_error ignored;
    uint64_t leader;
    int r;

    for (size_t i = 0; i < ARRAY_LEN(reason_names); i++)
        if (strcmp(a->reason, reason_names[i]) == 0)
            b.reason = (enum reason)i;
    if (b.reason == REASON_NONE || !timeline_id_parse(a->timeline, &s.timeline.id) ||
        sscanf(a->timeline, "%*[^/]/%16" SCNx64 "/%16" SCNx64, &s.wal, &s.continuity.generation) !=
            2)
        return REFUSE(e, STATUS_USAGE, "invalid --reason or --timeline");
    prctl(PR_SET_PDEATHSIG, SIGKILL);
    if (site_open(&s, &(struct store_options){.marker = OFFSITE_MARKER}, e) != 0 ||
        member_init(&s.member, a->endpoint, e) != 0 || observe(&s, e) != 0)
        return STATUS_FAILED;
    if (!s.member.seen.is_current) /* Neither the data nor the time would be the cluster's. */
        return REFUSE(e, STATUS_FAILED, "the member has no quorum");
    leader = s.member.seen.leader_generation;
    r = capture_snapshot(a->endpoint, dir, &file, e);
    b.time_ms = member_now_ms(&s.member);
    /* The WALs are written again, because the location may have been emptied. */
    if (r != 0 || observe(&s, e) != 0 || site_enroll(&s, &s.timeline.id, e) != 0 ||
        upload(&s, leader, file.map, &b, began_ms, e) != 0)
        return STATUS_FAILED;
    if (retention_apply(s.store, &s.timeline.id, s.settings.keep, e) != 0)
        return REFUSE(e, STATUS_FAILED, "cannot remove old objects: %s", e->text);
    /* Many policies do not permit it. */
    store_clean(s.store, s.timeline.id.text, ABANDONED_S, &ignored);
    return STATUS_OK;
}
