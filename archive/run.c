/*
 * run: the service. Four times a period it observes its member, makes sure of the timeline, lets the
 * uploader and the schedule act, and reports. In between it serves the watch.
 */
#include <errno.h>
#include <fcntl.h>
#include <inttypes.h>
#include <signal.h>
#include <stdio.h>
#include <sys/file.h>
#include <sys/stat.h>
#include <unistd.h>
#include "archive/upload/continuity.h"
#include "archive/rehearsal/rehearsal_schedule.h"
#include "archive/upload/schedule.h"
#include "archive/upload/uploader.h"
#include "lib/log/log.h"
#include "lib/loop/loop.h"
#include "lib/offsite/status.h"
#include "lib/util/clock.h"
#include "lib/util/fs/tree.h"
#include "lib/util/xmalloc.h"

#define SEEN_FILE "offsite-seen.json"

enum {
    /* The status is written between requests, and the next step tries again anyway. */
    STORE_ATTEMPTS = 2,
    STORE_STALL_S = 10,
    SETTINGS_POLL_MS = 500,
    FINAL_UPLOAD_S = 5,
    GATHER_BYTES = 32 << 10,
    GATHER_US = 10000,
};

struct service {
    struct site site;
    struct uploader uploader;
    struct schedule schedule;
    struct rehearsal_schedule rehearsals;
    unsigned int spent;         /* the timelines up to this number have another history */
    uint64_t generation;        /* of the member, when its newest timeline was last looked up */
    struct stat settings_stat;  /* zero if there is no file */
    struct io_error unusable;   /* why the settings are, if the site has no store */
    struct offsite_status told; /* the file's content */
    char *status_path;
};

static atomic_bool is_stopping, is_cancelled, is_requested;

static void on_signal(int number)
{
    if (number == SIGUSR1) {
        is_requested = true;
        return;
    }
    is_stopping = true;
    is_cancelled = true;
}

static struct feed_state feed_of(const struct service *v)
{
    return v->uploader.feed != NULL ? feed_state(v->uploader.feed) : (struct feed_state){0};
}

/* ---- the timeline ---- */

static void detach(struct service *v)
{
    uploader_fini(&v->uploader);
    schedule_fini(&v->schedule);
    child_fini(&v->rehearsals.child);
    timeline_fini(&v->site.timeline);
    findings_fini(&v->site.findings);
    v->site.continuity.is_broken = false;
    v->site.member.setback = (struct setback){0};
}

static int attach(struct service *v, struct io_error *e)
{
    struct site *s = &v->site;
    struct timeline_id id;
    bool is_new;

    s->enrolled.count = 0;
    if (site_find_timeline(s, v->spent, &id, &is_new, e) != STATUS_OK ||
        (is_new && site_enroll(s, &id, e) != 0))
        return -1;
    s->timeline.id = id;
    s->wal = s->member.seen.wal;
    if (schedule_look(&v->schedule, s, e) == 0 &&
        (head_get(s->store, &id, &s->timeline.head, e) == 0 || e->code == IO_NOT_FOUND ||
         e->code == IO_CORRUPT)) {
        v->schedule.first_head = s->timeline.head;
        return 0;
    }
    detach(v);
    return -1;
}

/* Hands the timeline on to new members, unless those show that the cluster has a later one. */
static int follow_members(struct service *v, struct io_error *e)
{
    const struct wals *wals = &v->site.member.seen.wals;
    size_t known = 0;

    while (known < wals->count && wals_have(&v->site.enrolled, wals->list[known]))
        known++;
    if (known == wals->count)
        return 0;
    if (uploader_check_timeline(&v->uploader, &v->site, e) != 0)
        return -1;
    return uploader_is_displaced(&v->uploader) ? 0 : site_enroll(&v->site, &v->site.timeline.id, e);
}

/* The others may have begun a timeline while the member was down, and without an archive no head
 * shows that. A rehearsal would then make the former one look live. */
static int follow_restart(struct service *v, struct io_error *e)
{
    const struct observation *o = &v->site.member.seen;

    if (v->site.settings.archive || !o->is_current || o->generation == v->generation ||
        uploader_is_displaced(&v->uploader))
        return 0;
    if (uploader_check_timeline(&v->uploader, &v->site, e) != 0)
        return -1;
    v->generation = o->generation;
    return 0;
}

/* Users and v2 keys are in a backup too, but make no revision. */
static bool precedes_backup(const struct observation *o, const struct manifest *m)
{
    return (uint64_t)o->raft_index < m->provenance.index || o->raft_term < m->raft_term ||
           o->auth_revision < m->auth_revision;
}

/* A copy of a disk has the same WAL. The timeline was read before the observation. */
static bool has_other_history(const struct service *v)
{
    const struct timeline *t = &v->site.timeline;
    const struct backup *b = timeline_newest_backup(t);
    const struct observation *o = &v->site.member.seen;

    return (o->is_current && o->revision < MAX(t->head.revision, b != NULL ? b->revision : 0)) ||
           (o->is_current && (uint64_t)o->raft_index < t->head.leases.index) ||
           (o->is_current && precedes_backup(o, &v->schedule.manifest)) || feed_of(v).is_diverged ||
           v->site.continuity.is_broken;
}

/* Returns 0 once an observation has confirmed the timeline, or -1. */
static int observe(struct service *v, struct io_error *e)
{
    struct site *s = &v->site;

    for (;;) {
        if (member_observe(&s->member, e) != 0)
            return -1;
        if (site_is_on_timeline(s) && has_other_history(v)) {
            log_to_stderr(LOG_LEVEL_WARN,
                          "the cluster does not have the history of timeline %s, which is kept; "
                          "beginning another",
                          s->timeline.id.text);
            v->spent = s->timeline.id.number;
        } else if (site_is_on_timeline(s) && !uploader_is_displaced(&v->uploader)) {
            return 0;
        }
        detach(v);
        if (attach(v, e) != 0)
            return -1;
    }
}

/* A failure of one part does not keep the others from their work. */
static int step(struct service *v, struct io_error *e)
{
    struct site *s = &v->site;
    struct uploader *u = &v->uploader;
    struct io_error later;
    int r = observe(v, e);

    if (r == 0 && u->feed != NULL)
        r = uploader_follow(u, s, e);
    if (r != 0) {
        if (u->feed != NULL) /* The member may be gone for good. */
            uploader_step(u, s, true, &later);
        return -1;
    }
    if (u->feed != NULL)
        r = feed_resume(u->feed, e);
    if (follow_members(v, e) != 0 || follow_restart(v, e) != 0)
        return -1;
    if (s->settings.archive && !uploader_is_displaced(u) && uploader_step(u, s, false, e) != 0)
        r = -1;
    if (uploader_is_displaced(u) || feed_of(v).is_diverged || s->continuity.is_broken)
        return r;
    if (schedule_step(&v->schedule, s, feed_of(v).is_checked, &is_requested, r == 0 ? e : &later) !=
        0)
        r = -1;
    if (r == 0 && !s->member.seen.is_current)
        r = io_fail(e, IO_TRANSIENT, "the member has no quorum");
    if (rehearsal_schedule_step(&v->rehearsals, &v->schedule, s, u->feed != NULL,
                                r == 0 ? e : &later) != 0)
        r = -1;
    if (!s->settings.archive && continuity_step(s, r == 0 ? e : &later) != 0)
        return -1;
    if (r == 0 && v->schedule.failure.code != IO_OK)
        return io_fail(e, IO_FAILED, "%s", v->schedule.failure.text);
    return r;
}

/* ---- the settings ---- */

static bool settings_differ(const struct service *v, struct stat *ret)
{
    const struct stat *old = &v->settings_stat;

    if (stat(v->site.args->settings, ret) != 0)
        *ret = (struct stat){.st_size = errno == ENOENT ? 0 : -1};
    return ret->st_ino != old->st_ino || ret->st_size != old->st_size ||
           ret->st_ctim.tv_sec != old->st_ctim.tv_sec ||
           ret->st_ctim.tv_nsec != old->st_ctim.tv_nsec;
}

static void reload(struct service *v)
{
    const struct store_options how = {.marker = OFFSITE_MARKER,
                                      .cancel = &is_cancelled,
                                      .attempts = STORE_ATTEMPTS,
                                      .stall_s = STORE_STALL_S};
    struct site *s = &v->site;
    json_auto_t *old = s->store != NULL ? offsite_settings_to_json(&s->settings) : NULL;
    json_auto_t *new = NULL;

    site_close(s);
    if (site_open(s, &how, &v->unusable) == 0)
        new = offsite_settings_to_json(&s->settings);
    if (json_equal(old, new))
        return;
    if (!json_equal(json_object_get(old, "location"), json_object_get(new, "location"))) {
        v->spent = 0;
        s->continuity = (struct continuity){0};
    }
    v->told = (struct offsite_status){0};
    detach(v);
}

/* ---- the status ---- */

static void describe(const struct service *v, struct offsite_status *ret)
{
    const struct site *s = &v->site;
    const struct head *head = &s->timeline.head;
    const struct backup *b = NULL;

    for (size_t i = 0; i < s->timeline.backup_count; i++)
        if (s->timeline.backups[i].bytes > 0 &&
            !findings_condemn(&s->findings, s->timeline.backups[i].name))
            b = &s->timeline.backups[i];
    snprintf(ret->location, sizeof(ret->location), "%s",
             s->settings.location != NULL ? s->settings.location : "");
    ret->cluster_id = s->member.seen.cluster_id;
    ret->interval_s = s->settings.interval_s;
    ret->archive = s->settings.archive;
    ret->is_uploader = v->uploader.feed != NULL || v->schedule.child.pid != 0;
    ret->has_authority = v->schedule.has_authority;
    if (b == NULL)
        return;
    ret->backup_ms = ret->archive_ms = b->time_ms;
    ret->backup_revision = ret->archive_revision = b->revision;
    if (b->revision >= head->base && b->revision <= head->revision) {
        ret->archive_ms = MAX(head->until_ms, b->time_ms);
        ret->archive_revision = head->revision;
    }
    if (s->timeline.backups[0].revision < head->gap_last) {
        ret->gap_ms = head->gap_ms;
        ret->gap_first = head->gap_first;
        ret->gap_last = head->gap_last;
    }
}

static void report(struct service *v, const struct io_error *failure)
{
    int64_t now_ms = clock_unix_ns() / 1000000;
    struct offsite_status status;
    int r;

    memset(&status, 0, sizeof(status)); /* It is compared as bytes. */
    describe(v, &status);
    rehearsal_schedule_describe(&v->rehearsals, &v->site, &status);
    if (failure != NULL) {
        snprintf(status.error, sizeof(status.error), "%.*s", (int)sizeof(status.error) - 1,
                 failure->text);
        status.failing_since_ms = v->told.failing_since_ms != 0 ? v->told.failing_since_ms : now_ms;
    }
    if (strcmp(status.error, v->told.error) != 0)
        log_to_stderr(failure != NULL ? LOG_LEVEL_WARN : LOG_LEVEL_INFO, "%s",
                      failure != NULL ? status.error : "working again");
    status.updated_ms = v->told.updated_ms;
    if (memcmp(&status, &v->told, sizeof(status)) == 0 &&
        llabs(now_ms - status.updated_ms) < OFFSITE_STATUS_PERIOD_S * 1000 / 3)
        return;
    status.updated_ms = now_ms;
    memcpy(&v->told, &status, sizeof(status));
    r = offsite_status_save(v->status_path, &status);
    if (r != 0 && failure == NULL)
        log_to_stderr(LOG_LEVEL_WARN, "cannot write %s: %s", v->status_path, strerror(-r));
}

/* ---- the loop ---- */

/* Waking up for each small response would cost the member more than sending it. */
static void read_watch(struct service *v, uint64_t timeout_ms)
{
    uint64_t before = feed_of(v).bytes;

    loop_run_once(v->site.member.loop, timeout_ms);
    if (feed_of(v).bytes > before && feed_of(v).bytes < before + GATHER_BYTES)
        usleep(GATHER_US);
}

static void rest(struct service *v, uint64_t until_ms, bool has_failed)
{
    uint64_t polled_ms = clock_monotonic_ms();
    struct stat st;

    for (uint64_t now = polled_ms; now < until_ms && !is_stopping; now = clock_monotonic_ms()) {
        if (!has_failed && (feed_of(v).is_full || feed_of(v).lost != 0))
            return;
        if (now - polled_ms >= SETTINGS_POLL_MS) {
            if (settings_differ(v, &st))
                return;
            polled_ms = now;
        }
        read_watch(v, MIN(until_ms - now, (uint64_t)SETTINGS_POLL_MS));
    }
}

/* Changes without keys are otherwise read only once in a step. */
static void read_last_leases(struct service *v)
{
    struct lease_feed *leases = v->uploader.feed != NULL ? feed_leases(v->uploader.feed) : NULL;
    struct io_error e;

    if (leases != NULL && v->site.member.seen.is_current && lease_feed_state(leases).is_running &&
        lease_feed_sync(leases, &e) != 0)
        log_to_stderr(LOG_LEVEL_WARN, "%s", e.text);
}

static void serve(struct service *v)
{
    struct io_error e;

    v->unusable.code = IO_NOT_FOUND;
    while (!is_stopping) {
        uint64_t began_ms = clock_monotonic_ms();
        bool has_failed = false;
        struct stat st;

        if (settings_differ(v, &st) || (v->site.store == NULL && st.st_size != 0)) {
            v->settings_stat = st;
            reload(v);
        }
        if (v->site.store != NULL) {
            has_failed = step(v, &e) != 0;
            loss_check(&v->rehearsals.loss, &v->site);
            if (!is_stopping)
                report(v, has_failed ? &e : NULL);
        } else if (v->unusable.code == IO_NOT_FOUND) {
            loss_forget(&v->rehearsals.loss);
            unlink(v->status_path);
        } else {
            report(v, &v->unusable);
        }
        rest(v, began_ms + v->site.args->period_ms / 4, has_failed);
    }
    read_last_leases(v);
    is_cancelled = false;
    alarm(FINAL_UPLOAD_S);
    if (v->uploader.feed != NULL && uploader_step(&v->uploader, &v->site, true, &e) != 0)
        log_to_stderr(LOG_LEVEL_WARN, "%s", e.text);
}

enum status command_run(const struct arguments *a, struct io_error *e)
{
    static const int signals[] = {SIGTERM, SIGINT, SIGALRM, SIGUSR1};
    CLEANUP(freep) char *status_path = xasprintf("%s/" OFFSITE_STATUS_FILE, a->state);
    CLEANUP(freep) char *seen =
        xasprintf("%s/" SEEN_FILE, a->durable != NULL ? a->durable : a->state);
    CLEANUP(freep) char *work = xasprintf("%s/" SITE_WORK_DIR, a->state);
    CLEANUP(freep) char *check = xasprintf("%s/" SITE_CHECK_DIR, a->state);
    CLEANUP(closep) int lock = -1;
    struct service v = {.site = {.args = a}, .status_path = status_path};
    int r;

    for (size_t i = 0; i < ARRAY_LEN(signals); i++)
        signal(signals[i], on_signal);
    mkdir(a->state, 0755);
    lock = open(a->state, O_RDONLY | O_DIRECTORY | O_CLOEXEC);
    if (lock < 0)
        return REFUSE(e, STATUS_FAILED, "%s: %s", a->state, strerror(errno));
    if (flock(lock, LOCK_EX | LOCK_NB) != 0)
        return REFUSE(e, STATUS_FAILED, "another conclave-archive uses %s", a->state);
    tree_remove(work);
    tree_remove(check);
    loss_init(&v.rehearsals.loss, seen);
    r = member_init(&v.site.member, a->endpoint, e);
    if (r == 0)
        serve(&v);
    detach(&v);
    tree_remove(work);
    loss_fini(&v.rehearsals.loss);
    site_fini(&v.site);
    return r == 0 ? STATUS_OK : STATUS_FAILED;
}
