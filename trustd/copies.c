/*
 * Copies of a host (lib/trust/machine.h): keeps one out of the cluster, and remembers those of which
 * this member hears. A copy announces itself to every member, so sightings need no registry.
 */
#include <signal.h>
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

static void announce(const struct trustd *t, enum trust_standing standing)
{
    trust_announce(t->dir, standing == TRUST_COPIED ? "copy" : "displaced");
}

/* An address that comes late must not wait for members that do not respond. */
static NORETURN void *keep_announcing(void *arg)
{
    const struct trustd *t = arg;

    for (;;) {
        usleep(ANNOUNCE_EVERY_MS * 1000);
        announce(t, trust_standing(t->dir, &t->self));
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

static NORETURN void stay_out(struct trustd *t, enum trust_standing standing)
{
    CLEANUP(freep) char *why =
        standing == TRUST_COPIED
            ? xasprintf("this machine seems to be a copy of %s; see conclave status", t->self.name)
            : xasprintf("this host does not have %s, the address of %s; see conclave status",
                        t->self.address, t->self.name);
    pthread_t announcer;
    sigset_t none;

    sigemptyset(&none);
    sigprocmask(SIG_SETMASK, &none, NULL); /* The process may have executed itself. */
    fence(t, standing != TRUST_DISPLACED ? why : NULL);
    log_warn("%s", why);
    sd_notifyf(0, "STATUS=%s", why);
    sd_notify(0, "READY=1");
    if (pthread_create(&announcer, NULL, keep_announcing, t) != 0)
        log_error("cannot start a thread to tell the members");
    while (trust_standing(t->dir, &t->self) == standing) {
        usleep(POLL_MS * 1000);
        identity_follow(t);
    }
    identity_restart(t);
}

void copies_check_start(struct trustd *t)
{
    enum trust_standing standing = trust_standing(t->dir, &t->self);

    if (standing != TRUST_AT_HOME && trust_role_serves(t->self.role))
        stay_out(t, standing);
    if (trust_file_exists(t->dir, TRUST_COPY_FILE))
        fence(t, NULL);
    if (standing == TRUST_COPIED)
        log_warn("this machine seems to be a copy of %s; see conclave status", t->self.name);
    if (standing == TRUST_AT_HOME)
        copies_check_round(t, false);
}

/* A clone may first boot with the original's address on a network of its own. So the record follows
 * new hardware only while the cluster responds. */
void copies_check_round(struct trustd *t, bool has_reached_cluster)
{
    enum trust_standing standing = trust_standing(t->dir, &t->self);
    struct trust_error ignored;

    if (standing != TRUST_AT_HOME && trust_role_serves(t->self.role))
        identity_restart(t);
    if (standing != TRUST_AT_HOME)
        announce(t, standing);
    else if (has_reached_cluster || !trust_machine_is_recorded(t->dir, &t->self))
        (void)trust_machine_record(t->dir, &t->self, NULL, &ignored);
}

/* ---- other hosts ---- */

static json_t *sightings_of(struct trustd *t, const char *id)
{
    if (t->sightings == NULL)
        t->sightings = json_object();
    if (json_object_get(t->sightings, id) == NULL)
        json_object_set_new(t->sightings, id, json_object());
    return json_object_get(t->sightings, id);
}

/* "[::1]:40000" and "10.0.0.1:40000" without brackets and port. */
static json_t *address_of(const struct request *r)
{
    const char *start = r->peer + (*r->peer == '['), *end = strrchr(start, ':');
    size_t len = end != NULL ? (size_t)(end - start) : strlen(start);

    return json_stringn(start, MIN(len, strcspn(start, "]")));
}

static const json_t *recent(const struct trustd *t, const char *id, const char *kind)
{
    const json_t *sighting = json_object_get(json_object_get(t->sightings, id), kind);

    return sighting != NULL &&
                   (json_int_t)clock_monotonic_ms() < field_number(sighting, "at_ms") + REMEMBER_MS
               ? sighting
               : NULL;
}

/* Takes `where`. */
static void note(struct trustd *t, const struct request *r, const char *kind, json_t *where)
{
    if (recent(t, r->caller, kind) == NULL)
        log_warn("the key of %s is used by a %s host at %s",
                 field_text(registry_get(t->registry, "hosts", r->caller), "name"),
                 strcmp(kind, "displaced") == 0 ? kind : "second", json_string_value(where));
    json_object_set_new(
        sightings_of(t, r->caller), kind,
        json_pack("{so sI}", "where", where, "at_ms", (json_int_t)clock_monotonic_ms()));
}

void copies_note_standing(struct trustd *t, const struct request *r)
{
    const char *standing = field_text(r->in, "standing");

    if (strcmp(standing, "settled") == 0)
        json_object_del(t->sightings, r->caller);
    else if (strcmp(standing, "copy") == 0 || strcmp(standing, "displaced") == 0)
        note(t, r, standing, address_of(r));
}

/* Neither of two machines may know that it is a copy: it was made before there was a record, or has
 * the same MAC address. One machine changes its mark too, and returns to it when an interface or an
 * address does. So only two returns in a row count, each to a mark that was in use recently. */
void copies_note_refresh(struct trustd *t, const struct request *r)
{
    const char *mark = field_text(r->in, "machine");
    json_auto_t *address = address_of(r);
    const json_t *last;
    bool has_returned;
    json_t *seen;

    if (strlen(mark) != PKI_ID_BYTES - 1)
        return;
    seen = sightings_of(t, r->caller);
    last = recent(t, r->caller, "last");
    has_returned = field_flag(last, "has_returned");
    if (!field_is(last, "mark", mark)) {
        has_returned = field_is(recent(t, r->caller, "before"), "mark", mark);
        if (has_returned && field_flag(last, "has_returned"))
            note(
                t, r, "shared",
                json_sprintf("%s and %s", field_text(last, "address"), json_string_value(address)));
        json_object_set(seen, "before", json_object_get(seen, "last"));
    }
    json_object_set_new(seen, "last",
                        json_pack("{ss sO sb sI}", "mark", mark, "address", address, "has_returned",
                                  has_returned, "at_ms", (json_int_t)clock_monotonic_ms()));
}

const char *copies_last_address(const struct trustd *t, const char *id)
{
    const json_t *last = recent(t, id, "last");

    return last != NULL ? field_text(last, "address") : NULL;
}

int copies_refuse_shared_key(const struct trustd *t, const char *id, struct trust_error *e)
{
    const json_t *shared = recent(t, id, "shared");

    if (shared == NULL)
        return 0;
    return trust_fail(
        e, TRUST_CONFLICT,
        "the machines at %s both use the key of %s; reset the copy first: see --this-is-a-copy in conclave reset --help",
        field_text(shared, "where"), field_text(registry_get(t->registry, "hosts", id), "name"));
}

int copies_refuse_shared(const struct trustd *t, struct request *r)
{
    const json_t *host = registry_get(t->registry, "hosts", r->caller);

    /* The machine that a host has moved away from may not have heard of that. A proxy's key has no
     * address, though its host names the former one until it has installed the key's other files. */
    if (json_object_get(r->in, "at") != NULL && !field_is(host, "address", "") &&
        !field_is(r->in, "at", field_text(host, "address")))
        return trust_fail(&r->error, TRUST_CONFLICT,
                          "the cluster has %s at %s, not at %s; start conclave-trust.service here, "
                          "and see conclave status",
                          field_text(host, "name"), field_text(host, "address"),
                          field_text(r->in, "at"));
    return copies_refuse_shared_key(t, r->caller, &r->error);
}

void copies_describe(const struct trustd *t, const char *id, json_t *host)
{
    static const char *const fields[][2] = {
        {"copy", "copy_at"}, {"displaced", "displaced_at"}, {"shared", "shared_at"}};

    for (size_t i = 0; i < ARRAY_LEN(fields); i++)
        if (recent(t, id, fields[i][0]) != NULL)
            json_object_set_new(host, fields[i][1],
                                json_string(field_text(recent(t, id, fields[i][0]), "where")));
}
