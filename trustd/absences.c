/*
 * What becomes of the copy of a CA host that was absent while another CA host was removed.
 *
 * Raft assumes that no member returns with an older log. Removed hosts that do can form a majority of
 * an earlier membership with an absent member, which cannot tell them from the cluster and merges what
 * they send. So a removal records an *absence* for each CA host that has not acknowledged it. Nothing is
 * merged from a copy that lacks its own host's absence, and a CA host that finds such a record replaces
 * its copy instead of merging. The record's ID is random, so a removed host cannot plant it.
 *
 * No acknowledged change is lost that way: the CA hosts that keep their copies are a majority.
 */
#include <time.h>
#include "lib/log/log.h"
#include "lib/trust/numbers.h"
#include "lib/trust/renumber.h"
#include "lib/util/xmalloc.h"
#include "trustd/trustd.h"

bool absences_outdate(const json_t *registry, const char *id, const json_t *copy)
{
    FOR_EACH_ABSENCE(absence, registry) {
        if (strcmp(absence.host, id) == 0 && !registry_absence(copy, absence.id).exists)
            return true;
    }
    return false;
}

bool absences_are_due(const struct trustd *t)
{
    return registry_settings(t->registry).absences_recorded <
           registry_count_former_ca_hosts(t->registry);
}

static bool is_recorded(const json_t *registry, const char *id, int64_t former_ca_hosts)
{
    FOR_EACH_ABSENCE(absence, registry) {
        if (strcmp(absence.host, id) == 0 && !absence.is_settled &&
            absence.former_ca_hosts >= former_ca_hosts)
            return true;
    }
    return false;
}

bool absences_record(struct trustd *t, const json_t *present, const json_t *pushed,
                     int64_t former_ca_hosts)
{
    bool needs_push = false;

    if (registry_settings(t->registry).absences_recorded >= former_ca_hosts)
        return false;
    FOR_EACH_HOST(host, t->registry) {
        char name[TRUST_TOKEN_SECRET_DIGITS + 1];

        if (!host.is_ca_host || json_object_get(present, host.id) != NULL ||
            strcmp(host.id, t->self.key_id) == 0)
            continue;
        if (is_recorded(t->registry, host.id, former_ca_hosts)) {
            /* Another thread or CA host may have recorded it while the push was in flight. */
            needs_push |= !is_recorded(pushed, host.id, former_ca_hosts);
            continue;
        }
        pki_random_hex(name, sizeof(name));
        registry_add_absence(t->registry,
                             &(struct absence_record){
                                 .id = name, .host = host.id, .former_ca_hosts = former_ca_hosts},
                             time(NULL));
        log_warn("%s has missed the removal of a member, and has to replace its registry",
                 host.name);
        needs_push = true;
    }
    if (!needs_push)
        registry_set(t->registry, SETTING_ABSENCES_RECORDED, json_integer(former_ca_hosts),
                     time(NULL));
    t->is_unsaved = true;
    return needs_push;
}

/* The member may have been gone since its last report, so it may not know those that have joined since. */
static int64_t count_voters_known_to(const struct trustd *t, const char *absent)
{
    int64_t seen = registry_last_report(t->registry, absent).seen, count = 0;

    FOR_EACH_HOST(host, t->registry)
        count +=
            cluster_counts(t, host.id) && (strcmp(host.id, absent) == 0 || host.created <= seen);
    return count;
}

int absences_check_removal(const struct trustd *t, const char *id, struct trust_error *e)
{
    int64_t former_ca_hosts = registry_count_former_ca_hosts(t->registry), absent = 0;

    /* An absent member counts towards such a quorum already. */
    if (!cluster_votes(t, id) || registry_is_absent(t->registry, id))
        return 0;
    FOR_EACH_HOST(record, t->registry)
        absent += cluster_counts(t, record.id) && registry_is_absent(t->registry, record.id);
    FOR_EACH_ABSENCE(record, t->registry) {
        const char *host = record.host;
        const char *name = host_of(t, host).name;
        int64_t missed = former_ca_hosts - bounded(record.former_ca_hosts) + 1;

        if (record.is_settled || !cluster_counts(t, host) ||
            2 * (missed + 1 + absent) <= count_voters_known_to(t, host) + missed)
            continue;
        /* One that responds is about to catch up, so the caller tries again. */
        return trust_fail(e, unreached_includes(t, name) ? TRUST_CONFLICT : TRUST_BUSY,
                          "%s has missed a removal. After another, removed members with old data "
                          "could form a second cluster with it. Bring it back, or run `conclave "
                          "remove %s` first. To go ahead anyway, add --ignore-absent",
                          name, name);
    }
    return 0;
}

static void settle(struct trustd *t, const char *id, const json_t *copy)
{
    FOR_EACH_ABSENCE(absence, t->registry) {
        if (strcmp(absence.host, id) == 0 && registry_absence(copy, absence.id).exists)
            absence_mark_settled(absence);
    }
}

/* One of these may have been acknowledged with a CA host that had not heard of the absence yet. Those of
 * members and standbys are dropped, because removed hosts may have made them. */
static void keep_revocations(json_t *registry, const json_t *old)
{
    FOR_EACH_TOKEN(record, registry) {
        if (registry_token(old, record.id).is_revoked)
            token_mark_revoked(record);
    }
    FOR_EACH_HOST(record, registry) {
        if (registry_host(old, record.id).is_removed && *record.address == '\0' &&
            !record.is_proxy_key)
            host_mark_removed(record);
    }
}

static void start_over(struct trustd *t, json_t *copy)
{
    json_auto_t *old = json_copy(t->registry);
    const char *own = t->self.key_id;

    log_warn("this member has missed the removal of another; replacing its registry");
    json_object_clear(t->registry);
    registry_merge(t->registry, copy);
    keep_revocations(t->registry, old);
    settle(t, own, copy);
    /* It has been renumbered in its absence. */
    if (registry_host(old, own).is_moving &&
        strcmp(registry_host(copy, own).address, t->self.address) != 0)
        registry_renumber(t->registry, own, t->self.address);
    t->replacements++;
    t->replaces_revoked = true;
    t->revoked_spread = 0;
}

void absences_merge(struct trustd *t, const char *id, json_t *copy)
{
    trustd_assert_locked();
    if (copy == NULL)
        return;
    if (!absences_outdate(copy, t->self.key_id, t->registry))
        registry_merge(t->registry, copy);
    else if (registry_is_usable(copy, t->self.key_id))
        start_over(t, copy);
    settle(t, id, copy);
    registry_prune(t->registry, time(NULL));
    t->is_unsaved = true;
}
