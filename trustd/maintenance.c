/* The thread that keeps this host's trust directory current. */
#include <stdio.h>
#include <stdlib.h>
#include <systemd/sd-daemon.h>
#include <time.h>
#include <unistd.h>
#include "lib/log/log.h"
#include "lib/trust/files.h"
#include "lib/trust/way_back.h"
#include "lib/util/clock.h"
#include "lib/util/xmalloc.h"
#include "trustd/own_files.h"
#include "trustd/trustd.h"

enum {
    TICK_MS = 250,
    /* Changes are pushed at once, so a CA host's rounds only have to catch what it has missed. */
    CA_HOST_PAUSE_MS = 10000,
    CA_HOST_BUSY_PAUSE_MS = 1500,
    /* A member that is away for longer asks the others itself when it returns. */
    UNREACHED_BUSY_MS = 30000,
    SHORT_LIFETIME_S = 3600,
    /* A joining member waits for the CA key, which a refresh brings. */
    CANDIDATE_PAUSE_MS = 500,
    CANDIDATE_FOR_MS = 120000,
    PAUSE_MS_MIN = 1000,
    PAUSE_MS_MAX = 600000,
    COMPLAINT_MS = 600000,
    FORMER_PAUSE_FACTOR = 20,
};

struct maintenance {
    uint64_t started_ms, complained_ms, unreached_ms, former_due_ms;
    int64_t expires;
    char unreached[TRUSTD_NAMES_BYTES]; /* as last logged */
    bool is_failing, is_ready, shares_key, has_conflict, is_contested;
};

static void say_ready(struct maintenance *u)
{
    if (!u->is_ready)
        sd_notify(0, "READY=1");
    u->is_ready = true;
}

static int settle_proxy_keys(struct trustd *t, struct sync_result *sync, struct trust_error *e)
{
    json_auto_t *unsettled = registry_unsettled_proxy_keys(t->registry);

    if (!sync->has_majority || json_array_size(unsettled) == 0)
        return 0;
    return exchange_with_ca_hosts(t, &(struct sync_args){.push = true}, sync, e);
}

static int ca_host_round(struct trustd *t, struct maintenance *u, struct trust_error *e)
{
    char before[PKI_ID_BYTES], after[PKI_ID_BYTES];
    struct trust_error ignored, why;
    struct sync_result sync;

    peers_prune(&t->peers);
    (void)cluster_read(t, &ignored);
    if (exchange_with_ca_hosts(t, &(struct sync_args){0}, &sync, e) < 0)
        return -1;
    registry_digest(t->registry, before);
    if (sync.is_confirmed) {
        membership_appoint_ca_hosts(t);
        membership_note(t);
    }
    if (settle_proxy_keys(t, &sync, e) < 0 || (t->is_unsaved && sync_save(t, e) < 0))
        return -1;
    /* The member starts after this: with a certificate that the others accept, and not on a copy. */
    if (!u->is_ready)
        identity_follow(t);
    say_ready(u);
    /* A CA host that is leaving holds no office; its command replaces the key. */
    if (!host_of(t, t->self.key_id).is_ca_host)
        return 0;
    renumber_finish(t);
    /* The first CA host may itself be a removed host, and a wrong clock would revoke too early. */
    if (sync.has_majority && (sync.is_first || sync.clocks_agree) &&
        removal_follow_raft(t, "", &why) < 0)
        log_warn("%s", why.text);
    certificates_retire_former_key(t, t->self.key_id);
    removal_finish_handovers(t);
    if (certificates_tend_authorities(t, &sync, e) < 0)
        return -1;
    registry_digest(t->registry, after);
    if (sync_save(t, e) < 0)
        return -1;
    /* This member may be gone before the others ask for a new CA that hosts already use. */
    if ((strcmp(before, after) != 0 ||
         (sync.has_majority && (!trustd_has_spread(t) || absences_are_due(t)))) &&
        exchange_with_ca_hosts(t, &(struct sync_args){.push = true}, &sync, e) < 0)
        return -1;
    return split_watch(t, e);
}

static uint64_t ca_host_pause_ms(struct trustd *t, const struct maintenance *u)
{
    bool is_busy;

    trustd_lock(t);
    is_busy =
        renumber_is_pending(t) || strcmp(t->unreached, u->unreached) != 0 ||
        (*t->unreached != '\0' && clock_monotonic_ms() < u->unreached_ms + UNREACHED_BUSY_MS) ||
        introductions_count(t) > 0 || t->is_watching || !trustd_has_spread(t) ||
        !sync_is_fresh(t) || certificates_has_new_unknown_cas(t) ||
        certificates_rotation_is_active(t) || !registry_settings(t->registry).is_secured ||
        registry_settings(t->registry).lifetime_s < SHORT_LIFETIME_S;
    trustd_unlock(t);
    return is_busy ? CA_HOST_BUSY_PAUSE_MS : CA_HOST_PAUSE_MS;
}

static uint64_t pause_ms(struct trustd *t, const struct maintenance *u)
{
    CLEANUP(host_file_fini) struct host_file host = {0};

    if (t->self.is_removed)
        return CA_HOST_PAUSE_MS;
    if (t->registry != NULL)
        return ca_host_pause_ms(t, u);
    if (t->self.role == TRUST_MEMBER && clock_monotonic_ms() < u->started_ms + CANDIDATE_FOR_MS)
        return CANDIDATE_PAUSE_MS;
    host = host_file_read(t->dir);
    return (uint64_t)MIN(MAX(host.refresh_ms, (int64_t)PAUSE_MS_MIN), (int64_t)PAUSE_MS_MAX);
}

static void report(const struct trustd *t, struct maintenance *u, const struct trust_error *failure)
{
    CLEANUP(freep) char *certificate = trust_file_read(t->dir, TRUST_CERT_FILE, NULL);
    struct pki_facts facts = {0};
    char until[32];
    struct tm tm;

    if (certificate != NULL)
        pki_read(certificate, &facts);
    strftime(until, sizeof(until), "%F %T UTC", gmtime_r(&(time_t){facts.expires}, &tm));
    if (failure == NULL && u->is_failing)
        log_info("this host's certificate is kept current again");
    if (facts.expires != u->expires)
        log_info("this host's certificate is valid until %s", until);
    if (failure != NULL &&
        (!u->is_failing || clock_monotonic_ms() >= u->complained_ms + COMPLAINT_MS)) {
        /* An outage is no danger to a certificate that has most of its time left. */
        log_write(time(NULL) > (facts.issued + facts.expires) / 2 ? LOG_LEVEL_ERROR
                                                                  : LOG_LEVEL_WARN,
                  "cannot keep this host's certificate current, which is valid until %s: %s", until,
                  failure->text);
        u->complained_ms = clock_monotonic_ms();
    }
    u->is_failing = failure != NULL;
    u->expires = facts.expires;
    sd_notifyf(0, "STATUS=certificate valid until %s%s%s", until, failure != NULL ? "; " : "",
               failure != NULL ? failure->text : "");
}

static void report_unreached(const struct trustd *t, struct maintenance *u)
{
    if (strcmp(u->unreached, t->unreached) == 0)
        return;
    if (*t->unreached != '\0')
        log_warn("cannot exchange certificates and revocations with port %u of %s",
                 t->self.trust_port, t->unreached);
    else
        log_info("all members respond on port %u again", t->self.trust_port);
    snprintf(u->unreached, sizeof(u->unreached), "%s", t->unreached);
    u->unreached_ms = clock_monotonic_ms();
}

static void report_shared_key(const struct trustd *t, struct maintenance *u)
{
    CLEANUP(freep) char *text = trust_file_read(t->dir, TRUST_PROXY_FILE, NULL);
    bool is_shared = trust_role_serves(t->self.role) && text != NULL && pki_is_key_of(t->key, text);

    if (is_shared && !u->shares_key)
        log_warn("the local proxy uses this host's key until a majority of the members responds, "
                 "and one that runs this release certifies a key of its own");
    u->shares_key = is_shared;
}

static void report_conflict(const struct trustd *t, struct maintenance *u)
{
    CLEANUP(freep) char *conflict = trust_describe_conflict(t->dir);
    bool is_contested = conflict != NULL && trust_is_contested(t->dir);

    if (is_contested && !u->is_contested)
        log_error("%s. %s", conflict, trust_contested_advice(t->dir));
    else if (conflict != NULL && !u->has_conflict)
        log_warn("%s. " TRUST_CONFLICT_ADVICE, conflict);
    u->has_conflict = conflict != NULL;
    u->is_contested = is_contested;
}

/* A standby may have joined a rescued member before the others could tell it of that one's removal.
 * Usually they are gone, so the waits for them get only a small share of a CA host's time. */
static void ask_former_members(const struct trustd *t, struct maintenance *u)
{
    json_auto_t *request = peer_request_refresh_of_ca_host();
    struct trust_host self = t->self;
    uint64_t started_ms = clock_monotonic_ms();
    struct trust_error ignored;

    if (started_ms < u->former_due_ms)
        return;
    self.has_authority = true;
    (void)trust_take_way_back(t->dir, t->key, request, &self, &ignored);
    u->former_due_ms = started_ms + (clock_monotonic_ms() - started_ms) * FORMER_PAUSE_FACTOR;
}

static void run_round(struct trustd *t, struct maintenance *u)
{
    struct trust_error e;
    bool is_fresh = true;
    int r;

    if (t->registry != NULL) {
        trustd_lock(t);
        r = ca_host_round(t, u, &e);
        is_fresh = sync_is_fresh(t);
        report_unreached(t, u);
        trustd_unlock(t);
        say_ready(u);
        if (r < 0)
            trust_note_outcome(t->dir, t->key, &e, NULL);
        ask_former_members(t, u);
    } else {
        r = trust_refresh(t->dir, false, &e);
        report_shared_key(t, u);
    }
    report_conflict(t, u);
    report(t, u, r < 0 ? &e : NULL);
    copies_check_round(t, r == 0 && is_fresh);
}

void *maintenance_run(void *arg)
{
    struct trustd *t = arg;
    struct maintenance u = {.started_ms = clock_monotonic_ms()};
    struct trust_error e;

    if (t->registry == NULL && trust_prepare_proxy_file(t->dir, t->key, t->self.role, &e) < 0)
        log_error("%s", e.text);
    if (t->registry == NULL || t->self.is_removed)
        say_ready(&u);
    if (t->self.is_removed) {
        log_warn("this host was removed from the cluster; it needs a token to join again");
        sd_notify(0, "STATUS=removed from the cluster");
    }
    for (uint64_t last_ms = 0;; usleep(TICK_MS * 1000)) {
        if (last_ms == 0 || clock_monotonic_ms() >= last_ms + pause_ms(t, &u)) {
            if (t->self.is_removed)
                split_reconsider(t);
            else
                run_round(t, &u);
            last_ms = clock_monotonic_ms();
        }
        identity_follow(t);
    }
}
