/*
 * Copies of a host (lib/trust/machine.h): keeps one out of the cluster, and remembers those of which
 * this member hears. A copy announces itself to every member, so sightings need no registry.
 */
#include <signal.h>
#include <stdio.h>
#include <stdlib.h>
#include <systemd/sd-daemon.h>
#include <unistd.h>
#include "lib/log/log.h"
#include "lib/trust/files.h"
#include "lib/trust/machine.h"
#include "lib/util/clock.h"
#include "lib/util/xmalloc.h"
#include "trustd/trustd.h"

enum {
    POLL_MS = 250,
    ANNOUNCE_EVERY_MS = 5000,
    /* Two hosts that share a key each ask a random member every few seconds. */
    REMEMBER_MS = 90000,
};

/* ---- this host ---- */

static void announce(const struct trustd *t, enum trust_placement placement)
{
    trust_announce(t->dir, placement == TRUST_COPIED ? "copy" : "displaced");
}

/* An address that comes late must not wait for members that do not respond. */
static NORETURN void *keep_announcing(void *arg)
{
    const struct trustd *t = arg;

    for (;;) {
        usleep(ANNOUNCE_EVERY_MS * 1000);
        announce(t, trust_placement(t->dir, &t->self));
    }
}

/* The supervisor does not start a member while the file exists. */
static void fence(const struct trustd *t, const char *why)
{
    struct trust_error e;
    CLEANUP(closep) int lock = trust_dir_lock(t->dir, &e);

    if (lock < 0 || (why != NULL ? trust_file_write(t->dir, TRUST_COPY_FILE, why, &e)
                                 : trust_file_remove(t->dir, TRUST_COPY_FILE, &e)) < 0)
        log_error("%s", e.text);
}

static NORETURN void stay_out(struct trustd *t, enum trust_placement placement)
{
    CLEANUP(freep) char *why =
        placement == TRUST_COPIED
            ? xasprintf("this machine seems to be a copy of %s; see conclave status", t->self.name)
            : xasprintf("this host does not have %s, the address of %s; see conclave status",
                        t->self.address, t->self.name);
    pthread_t announcer;
    sigset_t none;

    sigemptyset(&none);
    sigprocmask(SIG_SETMASK, &none, NULL); /* The process may have executed itself. */
    fence(t, placement != TRUST_DISPLACED ? why : NULL);
    log_warn("%s", why);
    sd_notifyf(0, "STATUS=%s", why);
    sd_notify(0, "READY=1");
    if (pthread_create(&announcer, NULL, keep_announcing, t) != 0)
        log_error("cannot start a thread to tell the members");
    while (trust_placement(t->dir, &t->self) == placement) {
        usleep(POLL_MS * 1000);
        identity_follow(t);
    }
    identity_restart(t);
}

void copies_check_start(struct trustd *t)
{
    enum trust_placement placement = trust_placement(t->dir, &t->self);

    if (placement != TRUST_AT_HOME && trust_role_serves(t->self.role))
        stay_out(t, placement);
    if (trust_file_exists(t->dir, TRUST_COPY_FILE))
        fence(t, NULL);
    if (placement == TRUST_COPIED)
        log_warn("this machine seems to be a copy of %s; see conclave status", t->self.name);
    if (placement == TRUST_AT_HOME)
        copies_check_round(t, false);
}

/* A clone may first boot with the original's address on a network of its own. So the record follows
 * new hardware only while the cluster responds. */
void copies_check_round(struct trustd *t, bool has_reached_cluster)
{
    enum trust_placement placement = trust_placement(t->dir, &t->self);
    struct trust_error ignored;

    if (placement != TRUST_AT_HOME && trust_role_serves(t->self.role))
        identity_restart(t);
    if (placement != TRUST_AT_HOME)
        announce(t, placement);
    else if (has_reached_cluster || !trust_machine_is_recorded(t->dir, &t->self))
        (void)trust_machine_record(t->dir, &t->self, NULL, &ignored);
}

/* ---- other hosts ---- */

static struct sightings *edit_sightings(struct trustd *t, const char *id)
{
    struct peer_observation *peer = peers_edit(&t->peers, id);

    if (peer->sightings == NULL)
        peer->sightings = xcalloc(1, sizeof(*peer->sightings));
    return peer->sightings;
}

static const struct sightings *sightings_of(const struct trustd *t, const char *id)
{
    static const struct sightings none;
    const struct sightings *seen = peers_get(&t->peers, id)->sightings;

    return seen != NULL ? seen : &none;
}

/* "[::1]:40000" and "10.0.0.1:40000" without brackets and port. */
static void address_of(const struct request *r, char ret[PEER_IP_BYTES])
{
    const char *start = r->peer + (*r->peer == '['), *end = strrchr(start, ':');
    size_t len = end != NULL ? (size_t)(end - start) : strlen(start);

    snprintf(ret, PEER_IP_BYTES, "%.*s", (int)MIN(len, strcspn(start, "]")), start);
}

static bool is_recent(uint64_t at_ms)
{
    return at_ms != 0 && clock_monotonic_ms() < at_ms + REMEMBER_MS;
}

/* NULL unless the sighting is recent. */
static const char *recently_at(const struct sighting *sighting)
{
    return is_recent(sighting->at_ms) ? sighting->where : NULL;
}

static void note(const struct trustd *t, const struct request *r, struct sighting *sighting,
                 const char *kind, const char *where)
{
    if (!is_recent(sighting->at_ms))
        log_warn("the key of %s is used by a %s host at %s", host_of(t, r->caller).name, kind,
                 where);
    snprintf(sighting->where, sizeof(sighting->where), "%s", where);
    sighting->at_ms = clock_monotonic_ms();
}

void copies_note_placement(struct trustd *t, const struct request *r)
{
    struct peer_observation *peer = peers_edit(&t->peers, r->caller);
    char address[PEER_IP_BYTES];

    address_of(r, address);
    switch (r->in.announce.placement) {
    case ANNOUNCES_NOTHING:
        break;
    case ANNOUNCES_SETTLED:
        free(TAKE(peer->sightings));
        break;
    case ANNOUNCES_COPY:
        note(t, r, &edit_sightings(t, r->caller)->copy, "second", address);
        break;
    case ANNOUNCES_DISPLACED:
        note(t, r, &edit_sightings(t, r->caller)->displaced, "displaced", address);
    }
}

static bool was_recently_used(const struct machine_use *use, const char *mark)
{
    return is_recent(use->at_ms) && strcmp(use->mark, mark) == 0;
}

/* Neither of two machines may know that it is a copy: it was made before there was a record, or has
 * the same MAC address. One machine changes its mark too, and returns to it when an interface or an
 * address does. So only two returns in a row count, each to a mark that was in use recently. */
void copies_note_refresh(struct trustd *t, const struct request *r)
{
    const char *mark = r->in.refresh.machine;
    struct machine_use use = {.at_ms = clock_monotonic_ms()};
    struct sightings *seen;
    bool last_returned;

    if (mark == NULL)
        return;
    seen = edit_sightings(t, r->caller);
    last_returned = is_recent(seen->last.at_ms) && seen->last.has_returned;
    snprintf(use.mark, sizeof(use.mark), "%s", mark);
    address_of(r, use.address);
    use.has_returned = last_returned;
    if (!was_recently_used(&seen->last, mark)) {
        use.has_returned = was_recently_used(&seen->before, mark);
        if (use.has_returned && last_returned) {
            CLEANUP(freep) char *both = xasprintf("%s and %s", seen->last.address, use.address);

            note(t, r, &seen->shared, "second", both);
        }
        seen->before = seen->last;
    }
    seen->last = use;
}

const char *copies_last_address(const struct trustd *t, const char *id)
{
    const struct machine_use *last = &sightings_of(t, id)->last;

    return is_recent(last->at_ms) ? last->address : NULL;
}

int copies_refuse_shared_key(const struct trustd *t, const char *id, struct trust_error *e)
{
    const char *shared = recently_at(&sightings_of(t, id)->shared);

    if (shared == NULL)
        return 0;
    return trust_fail(
        e, TRUST_CONFLICT,
        "the machines at %s both use the key of %s; reset the copy first: see --this-is-a-copy in conclave reset --help",
        shared, host_of(t, id).name);
}

int copies_refuse_shared(const struct trustd *t, struct request *r)
{
    struct host_record host = host_of(t, r->caller);

    /* The machine that a host has moved away from may not have heard of that. A proxy's key has no
     * address, though its host names the former one until it has installed the key's other files. */
    if (r->options.at != NULL && *host.address != '\0' && strcmp(r->options.at, host.address) != 0)
        return trust_fail(&r->error, TRUST_CONFLICT,
                          "the cluster has %s at %s, not at %s; start conclave-trust.service here, "
                          "and see conclave status",
                          host.name, host.address, r->options.at);
    return copies_refuse_shared_key(t, r->caller, &r->error);
}

void copies_describe(const struct trustd *t, struct host_summary *summary)
{
    const struct sightings *seen = sightings_of(t, summary->host.id);

    summary->copy_at = recently_at(&seen->copy);
    summary->displaced_at = recently_at(&seen->displaced);
    summary->shared_at = recently_at(&seen->shared);
}
