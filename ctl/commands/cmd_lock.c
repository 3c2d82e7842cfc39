/* lock and elect. */
#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include "ctl/cmd.h"
#include "ctl/ctl.h"
#include "ctl/session/ctl_session.h"
#include "lib/client/ctl_watch.h"
#include "ctl/session/lock_job.h"
#include "ctl/session/place_watch.h"
#include "ctl/print/print.h"
#include "lib/loop/loop.h"
#include "lib/util/xmalloc.h"

enum { ELECT_TTL_S = 60 };

/* Prints the key as "get" would. false: it is not there. */
static bool print_key(struct ctl *c, const char *key)
{
    Etcdserverpb__RangeRequest request = ETCDSERVERPB__RANGE_REQUEST__INIT;
    Etcdserverpb__RangeResponse *r;
    bool found;

    request.key = ctl_data(key);
    r = ctl_ask(c, &etcd_method_range, &request);
    found = r->n_kvs > 0;
    if (found)
        print_get(c, r, false);
    ctl_flush();
    ctl_answer_free(r);
    return found;
}

/* Holds the place until a signal comes, and frees the session. Dies if the place is lost before. */
static void hold(struct ctl *c, struct ctl_session *s, struct ctl_place *place, const char *prefix)
{
    struct place_watch watch;
    const char *loss = NULL;

    place_watch_start(&watch, c, place);
    while (!ctl_session_interrupted(s) && !ctl_session_lost(s) && loss == NULL) {
        loop_run_once(c->loop, 1000);
        loss = place_watch_loss(&watch, UINT64_MAX);
    }
    place_watch_stop(&watch);
    if (ctl_session_interrupted(s)) {
        ctl_session_leave(s, place);
        ctl_session_free(s);
    } else if (ctl_session_lost(s) || !ctl_session_free(s)) { /* A lease takes its key along. */
        ctl_die(CTL_EXIT_ERROR, "%ssession expired", prefix);
    } else {
        ctl_die(CTL_EXIT_ERROR, "%sthe lock is lost: %s", prefix, loss);
    }
}

/* ---- lock ---- */

/* Returns the exit status for what ctl_run has returned. Takes `why`. */
static int report_status(int status, char *why)
{
    if (status < 0) {
        fprintf(stderr, "Error: %s\n", why);
        free(why);
        return CTL_EXIT_ERROR;
    }
    if (status > 128) {
        why = ctl_signal_text(status - 128);
        fprintf(stderr, "Error: %s\n", why);
        free(why);
    } else if (status != 0) {
        fprintf(stderr, "Error: exit status %d\n", status);
    }
    return status;
}

static uint64_t grace_ns(const struct ctl_args *a, const struct ctl_session *s)
{
    uint64_t ttl_ns = ctl_session_ttl_ns(s);

    return ctl_args_given(a, "stop-grace") ? (uint64_t)ctl_args_int(a, "stop-grace") : ttl_ns / 4;
}

/* Runs the command and frees the session. A lease that expires during the release has done its job. */
static int run_and_release(struct ctl *c, const struct ctl_args *a, struct ctl_session *s,
                           struct ctl_place *place)
{
    static const char warning[] = "Error: session expired: the lock was lost while the command "
                                  "was running, and another client may hold it";
    static const char deleted[] = "Error: the lock was lost while the command was running, and "
                                  "another client may hold it: " PLACE_DELETED;
    CLEANUP(freep) char *key = xasprintf("ETCD_LOCK_KEY=%s", place->key);
    CLEANUP(freep) char *revision = xasprintf("ETCD_LOCK_REV=%" PRId64, place->header_revision);
    const char *env[] = {key, revision};
    const struct lock_job_args job = {
        .argv = a->argv + 1, .env = env, .env_count = ARRAY_LEN(env), .grace_ns = grace_ns(a, s)};
    bool stops = ctl_args_bool(a, "stop-on-loss"), is_lost = false, had_key, had_lease;
    struct place_watch watch;
    char *why = NULL;
    int status;

    ctl_session_set_warning(s, stops ? NULL : warning);
    place_watch_start(&watch, c, place); /* The release may fail, and then shows no deletion. */
    status = stops ? lock_job_run(c, s, &watch, &job, &is_lost, &why)
                   : ctl_run(c->loop, job.argv, env, job.env_count, &why);
    place_watch_stop(&watch);
    ctl_session_set_warning(s, NULL);
    if (is_lost) {
        free(TAKE(place->key));
        ctl_session_abandon(s);
        return CTL_EXIT_LOCK_LOST;
    }
    status = report_status(status, why);
    is_lost = ctl_session_lost(s);
    had_key = ctl_session_leave(s, place) && !watch.is_deleted;
    had_lease = ctl_session_free(s);
    /* A deletion does not show who has made it, so the command's own counts as a loss too. */
    if (!is_lost && !had_key) {
        fprintf(stderr, "%s\n", had_lease ? deleted : warning);
        is_lost = true;
    }
    if (is_lost && stops)
        return CTL_EXIT_LOCK_LOST;
    return is_lost && status == CTL_EXIT_SUCCESS ? CTL_EXIT_ERROR : status;
}

static void check_lock_args(const struct ctl_args *a)
{
    int64_t grace = ctl_args_int(a, "stop-grace");

    if (a->argc == 0)
        ctl_die(CTL_EXIT_BAD_ARGS,
                "lock takes a lock name argument and an optional command to execute");
    if (ctl_args_int(a, "wait-timeout") < 0 || grace < 0)
        ctl_die(CTL_EXIT_BAD_ARGS, "--wait-timeout and --stop-grace cannot be negative");
    if (ctl_args_given(a, "stop-grace") && (a->argc == 1 || !ctl_args_bool(a, "stop-on-loss")))
        ctl_die(CTL_EXIT_BAD_ARGS,
                "--stop-grace needs a command, and excludes --stop-on-loss=false");
    /* A keep-alive is due after a third of the TTL, and needs time for its response. */
    if (grace > 0 && (double)grace * 2 > (double)ctl_args_int(a, "ttl") * 1e9)
        ctl_die(CTL_EXIT_BAD_ARGS, "--stop-grace is at most half of --ttl");
}

static int run_lock(struct ctl *c, struct ctl_args *a)
{
    struct ctl_session *s;
    struct ctl_place place;

    check_lock_args(a);
    s = ctl_session_new(c, ctl_args_int(a, "ttl"),
                        ctl_args_given(a, "wait-timeout") ? ctl_args_int(a, "wait-timeout")
                                                          : CTL_WAIT_FOREVER);
    ctl_session_enter(s, a->argv[0], "", "", &place);
    if (a->argc > 1)
        return run_and_release(c, a, s, &place);
    if (!print_key(c, place.key))
        ctl_die(CTL_EXIT_ERROR, "lock lost on init");
    hold(c, s, &place, "");
    return CTL_EXIT_SUCCESS;
}

static const struct ctl_flag lock_flags[] = {
    /* An outage of 11 s then passes without a SIGTERM: enough for an election, or for the
     * connection's pings to leave a member that hangs. */
    CTL_INT("ttl", "30", "TTL in seconds of the lease that holds the lock"),
    {.name = "wait-timeout",
     .type = CTL_FLAG_DURATION,
     .initial = "0s",
     .usage = "if given, exit with 75 unless the lock is acquired within this time; 0s tries once"},
    {.name = "stop-on-loss",
     .type = CTL_FLAG_BOOL,
     .initial = "true",
     .usage =
         "stop the command before the lock can expire or when it is deleted, and exit with 76"},
    {.name = "stop-grace",
     .type = CTL_FLAG_DURATION,
     .initial = "0s",
     .usage = "time from SIGTERM to SIGKILL, at most half of --ttl; if not given, a quarter"},
    CTL_FLAGS_END};
const struct ctl_command cmd_lock = {.use = "lock <lockname> [exec-command arg1 arg2 ...]",
                                     .summary =
                                         "Hold a lock until interrupted, or while a command runs",
                                     .flags = lock_flags,
                                     .run = run_lock};

/* ---- elect ---- */

struct observation {
    struct ctl *c;
    ProtobufCBinaryData key; /* of the leader; empty: none */
    bool changed, ended;
};

static void on_response(void *user, const Etcdserverpb__WatchResponse *r)
{
    struct observation *o = user;

    for (size_t i = 0; i < r->n_events; i++) {
        Mvccpb__KeyValue *kv = r->events[i]->kv;
        bool deleted = r->events[i]->type == MVCCPB__EVENT__EVENT_TYPE__DELETE;
        Etcdserverpb__RangeResponse news = ETCDSERVERPB__RANGE_RESPONSE__INIT;

        if (kv->key.len == o->key.len && o->key.len > 0 && !deleted &&
            memcmp(kv->key.data, o->key.data, o->key.len) == 0) {
            news.header = r->header;
            news.kvs = &kv;
            news.n_kvs = 1;
            print_get(o->c, &news, false);
            ctl_flush();
        } else if (deleted || o->key.len == 0) {
            o->changed = true; /* somebody left, or the first one came */
        }
    }
}

static void on_ended(void *user, const char *message)
{
    struct observation *o = user;

    o->ended = true;
}

/* Prints the oldest key below `name` whenever it is another one or has another value. */
static void observe(struct ctl *c, struct ctl_session *s, const char *name)
{
    CLEANUP(freep) char *prefix = xasprintf("%s/", name);
    struct observation o = {.c = c};
    int64_t leader = 0;

    while (!ctl_session_interrupted(s)) {
        Etcdserverpb__RangeRequest request = ETCDSERVERPB__RANGE_REQUEST__INIT;
        Etcdserverpb__RangeResponse *r;
        struct ctl_watch *watch;

        request.key = ctl_data(prefix);
        request.range_end = ctl_prefix_end(request.key);
        request.sort_order = ETCDSERVERPB__RANGE_REQUEST__SORT_ORDER__ASCEND;
        request.sort_target = ETCDSERVERPB__RANGE_REQUEST__SORT_TARGET__CREATE;
        request.limit = 1;
        r = ctl_ask(c, &etcd_method_range, &request);
        o.key = r->n_kvs > 0 ? r->kvs[0]->key : (ProtobufCBinaryData){0};
        o.changed = false;
        if (r->n_kvs > 0 && r->kvs[0]->create_revision != leader) {
            leader = r->kvs[0]->create_revision;
            r->more = false;
            print_get(c, r, false);
            ctl_flush();
        }
        watch = ctl_watch_new(
            c->loop, c->client,
            &(struct ctl_watch_args){.key = request.key,
                                     .range_end = request.range_end,
                                     .revision = (r->header != NULL ? r->header->revision : 0) + 1,
                                     .polls_progress = true,
                                     .on_response = on_response,
                                     .on_ended = on_ended,
                                     .user = &o});
        while (!o.changed && !o.ended && !ctl_session_interrupted(s))
            loop_run_once(c->loop, 1000);
        ctl_watch_free(watch);
        free(request.range_end.data);
        ctl_answer_free(r);
        if (o.ended)
            ctl_die(CTL_EXIT_ERROR, "elect: observer lost");
    }
}

static int run_elect(struct ctl *c, struct ctl_args *a)
{
    bool listen = ctl_args_bool(a, "listen");
    struct ctl_session *s;
    struct ctl_place place;

    if (a->argc != 1 && a->argc != 2)
        ctl_die(CTL_EXIT_BAD_ARGS,
                "elect takes one election name argument and an optional proposal argument");
    if (a->argc == 1 && !listen)
        ctl_die(CTL_EXIT_BAD_ARGS, "no proposal argument but -l not set");
    if (a->argc == 2 && listen)
        ctl_die(CTL_EXIT_BAD_ARGS, "proposal given but -l is set");
    s = ctl_session_new(c, ELECT_TTL_S, CTL_WAIT_FOREVER);
    if (listen) {
        observe(c, s, a->argv[0]);
        ctl_session_free(s);
        return CTL_EXIT_SUCCESS;
    }
    ctl_session_enter(s, a->argv[0], a->argv[1], "elect: ", &place);
    print_key(c, place.key);
    hold(c, s, &place, "elect: ");
    return CTL_EXIT_SUCCESS;
}

static const struct ctl_flag elect_flags[] = {
    {.name = "listen",
     .type = CTL_FLAG_BOOL,
     .initial = "false",
     .shorthand = 'l',
     .usage = "print each new leader instead of campaigning"},
    CTL_FLAGS_END};
const struct ctl_command cmd_elect = {.use = "elect <election-name> [proposal]",
                                      .summary = "Campaign in a leader election, or observe it",
                                      .flags = elect_flags,
                                      .run = run_elect};
