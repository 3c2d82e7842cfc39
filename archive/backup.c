/*
 * One full backup, in a child of the service: conclavectl makes and verifies the file, which is then
 * uploaded and read back. Only then is its manifest written, and only after that is anything removed.
 */
#include <inttypes.h>
#include <pthread.h>
#include <signal.h>
#include <stdatomic.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/prctl.h>
#include <unistd.h>
#include "archive/format/base.h"
#include "archive/site/capture.h"
#include "archive/upload/retention.h"
#include "archive/site/site.h"
#include "lib/util/clock.h"
#include "lib/util/xmalloc.h"

enum { ABANDONED_S = 86400, SAMPLE_MS = 250, POLL_US = 5000 };

/* The cluster had this revision at some point between the two times. */
struct sample {
    int64_t revision, from_ms, to_ms;
};

struct capture {
    const char *endpoint, *dir;
    struct snapshot_file file;
    struct io_error *error;
    int result;
    atomic_bool is_done;
    struct sample *samples;
    size_t sample_count;
};

static void capture_fini(struct capture *c)
{
    snapshot_file_close(&c->file);
    free(c->samples);
}

static int observe(struct site *s, struct io_error *e)
{
    if (member_observe(&s->member, e) != 0)
        return -1;
    if (s->member.seen.generation != s->continuity.generation)
        return io_fail(e, IO_FAILED, "the member has restarted");
    return site_is_on_timeline(s) ? 0
                                  : io_fail(e, IO_FAILED, "the member is of another cluster now");
}

static void take_sample(struct capture *c, struct member *m)
{
    int64_t from_ms = member_now_ms(m), revision = member_current_revision(m);

    if (revision != 0)
        APPEND(c->samples, c->sample_count) = (struct sample){revision, from_ms, member_now_ms(m)};
}

static void *run_capture(void *arg)
{
    struct capture *c = arg;

    c->result = capture_snapshot(c->endpoint, c->dir, &c->file, c->error);
    c->is_done = true;
    return NULL;
}

/* By the end of the capture, the cluster may have compacted the times of the revisions, or lost its quorum.
 * So the revision is sampled meanwhile. */
static int capture_and_sample(struct capture *c, struct member *m)
{
    uint64_t due_ms;
    pthread_t thread;
    int r;

    take_sample(c, m);
    due_ms = clock_monotonic_ms() + SAMPLE_MS;
    if ((r = pthread_create(&thread, NULL, run_capture, c)) != 0)
        return io_fail_errno(c->error, r, "cannot start a thread");
    for (; !c->is_done; usleep(POLL_US))
        if (clock_monotonic_ms() >= due_ms) {
            take_sample(c, m);
            due_ms = clock_monotonic_ms() + SAMPLE_MS;
        }
    pthread_join(thread, NULL);
    return c->result;
}

/* Readers take a backup's revision for the state up to its time, and making the file can take
 * minutes. So that time is no later than the next revision's, within the error of recorded times. */
static int limit_time(struct member *m, const struct capture *c, struct backup *b,
                      struct io_error *e)
{
    int64_t next_ms = member_time_of(m, b->revision + 1);
    struct sample last = {0}; /* before the next revision */
    size_t i = 0;

    if (next_ms > 0)
        b->time_ms = MIN(b->time_ms, next_ms);
    if (next_ms > 0 || (m->seen.is_current && m->seen.revision == b->revision))
        return 0;
    while (i < c->sample_count && c->samples[i].revision <= b->revision)
        last = c->samples[i++];
    if (i < c->sample_count)
        b->time_ms = MIN(b->time_ms, c->samples[i].to_ms);
    if (b->time_ms - last.from_ms <= LAYOUT_TIME_ERROR_MS)
        return 0;
    if (last.revision != b->revision || last.to_ms - last.from_ms > LAYOUT_TIME_ERROR_MS)
        return io_fail(e, IO_FAILED, "the member was too slow to report the time of the snapshot");
    b->time_ms = last.to_ms;
    return 0;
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

static int upload(struct site *s, uint64_t earlier_leader, const struct capture *c,
                  struct backup *b, uint64_t began_ms, struct io_error *e)
{
    const struct authority_object *authority;
    struct manifest m;
    struct base base;
    struct name name;

    if (base_open(c->file.map, &base, e) != 0 ||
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
    if (limit_time(&s->member, c, b, e) != 0)
        return -1;
    b->number = s->timeline.fence.number + 1;
    for (size_t i = 0; i < s->timeline.backup_count; i++)
        b->number = MAX(b->number, s->timeline.backups[i].number + 1);
    name = name_of_backup(&s->timeline.id, b, pack_suffix(&s->packing));
    if (site_upload(s, name.text, c->file.map, &m.packed, e) != 0)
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
    CLEANUP(freep) char *dir = xasprintf("%s/" SITE_WORK_DIR, a->state);
    CLEANUP(capture_fini) struct capture c = {.endpoint = a->endpoint, .dir = dir, .error = e};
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
    r = capture_and_sample(&c, &s.member);
    b.time_ms = member_now_ms(&s.member);
    /* The WALs are written again, because the location may have been emptied. */
    if (r != 0 || observe(&s, e) != 0 || site_enroll(&s, &s.timeline.id, e) != 0 ||
        upload(&s, leader, &c, &b, began_ms, e) != 0)
        return STATUS_FAILED;
    if (retention_apply(s.store, &s.timeline.id, s.settings.keep, e) != 0)
        return REFUSE(e, STATUS_FAILED, "cannot remove old objects: %s", e->text);
    /* Many policies do not permit it. */
    store_clean(s.store, s.timeline.id.text, ABANDONED_S, &ignored);
    return STATUS_OK;
}
