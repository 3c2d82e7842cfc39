/*
 * How a CA host hears that it was declared lost by a host whose key it does not know: one that has
 * restored the CA from a backup, or has joined after a restore or rescue.
 *
 * Such a successor proves that it has the CA key, as in an introduction. That makes this CA host report a
 * split for as long as the calls continue, and nothing else: it never gives way to an unknown host.
 *
 * Removing or replacing a lost member here ends the trust in the common CA, but not the split. So the
 * table `splits` remembers the proof, until an operator rotates the CA as after the theft of its key.
 */
#include <stdio.h>
#include <stdlib.h>
#include <time.h>
#include "lib/log/log.h"
#include "lib/util/clock.h"
#include "lib/util/xmalloc.h"
#include "trustd/trustd.h"

enum { SUCCESSORS_MAX = 32 };

static bool is_recent(const struct successor *successor)
{
    return clock_monotonic_ms() < successor->until_ms;
}

/* Returns how many remain. */
static size_t prune(struct trustd *t)
{
    size_t count = 0;

    FOR_EACH_PEER(peer, &t->peers) {
        if (peer->successor != NULL && !is_recent(peer->successor))
            free(TAKE(peer->successor));
        count += peer->successor != NULL;
    }
    return count;
}

static int note(struct trustd *t, struct request *r, const char *name, const char *address)
{
    size_t count = prune(t);
    struct successor *s = peers_get(&t->peers, r->caller)->successor;

    if (s == NULL || strcmp(s->address, address) != 0) {
        const char *occupant = split_host_at(t, address);

        if (count >= SUCCESSORS_MAX)
            return trust_fail(&r->error, TRUST_BUSY, "too many hosts have declared this one lost");
        log_error(SPLIT_BRAIN_FORMAT, name, address);
        if (s == NULL)
            s = peers_edit(&t->peers, r->caller)->successor = xmalloc(sizeof(*s));
        snprintf(s->name, sizeof(s->name), "%s", name);
        snprintf(s->address, sizeof(s->address), "%s", address);
        snprintf(s->occupant, sizeof(s->occupant), "%s", occupant != NULL ? occupant : "");
    }
    s->until_ms = clock_monotonic_ms() + SPLIT_NOTICE_MS;
    return 0;
}

void successors_expire_proofs(struct trustd *t)
{
    struct ca_record signer = registry_ca(t->registry, registry_signer(t->registry));

    registry_set(t->registry, SETTING_PROOF_GENERATION_MIN, json_integer(signer.generation),
                 time(NULL));
}

static bool is_remembered(const struct trustd *t, struct event_record split)
{
    return split.exists && split.generation >= registry_settings(t->registry).proof_generation_min;
}

int op_declare_lost(struct trustd *t, struct request *r)
{
    const char *name = r->in.introduction.name, *address = r->in.introduction.address;
    struct event_record split = registry_split(t->registry, r->caller);
    int64_t generation = introductions_proven_generation(t, r);

    if (!r->in.introduction.is_valid || host_of(t, r->caller).exists)
        return trust_fail(&r->error, TRUST_INVALID,
                          "this needs the name and address of a host that is not enrolled here");
    /* A refusal says so too: the caller knows this host's key, and `ca` reports a majority to anyone. */
    respond_split(r->out, split.exists || sync_is_fresh(t));
    if (generation == 0 && !is_remembered(t, split)) {
        /* Anybody can get here, so this must not add a peer. */
        if (peers_get(&t->peers, r->caller)->successor != NULL)
            free(TAKE(peers_edit(&t->peers, r->caller)->successor));
        return trust_fail(&r->error, TRUST_DENIED,
                          "the declaration is not signed by a CA that only members have");
    }
    if (note(t, r, name, address) < 0)
        return -1;
    if (!split.exists && sync_is_fresh(t)) {
        registry_add_proven_split(t->registry, r->caller, generation, time(NULL));
        t->is_unsaved = true;
    }
    return 0;
}

/* It gets a new key when it joins. Before that, its address may be that of a member that is gone. */
static bool has_joined(const struct trustd *t, const struct successor *successor)
{
    const char *occupant = split_host_at(t, successor->address);

    return occupant != NULL && strcmp(successor->occupant, occupant) != 0;
}

void successors_describe(const struct trustd *t, json_t *list)
{
    FOR_EACH_PEER(peer, &t->peers) {
        const struct successor *s = peer->successor;

        if (s != NULL && is_recent(s) && !has_joined(t, s))
            json_array_append_new(list, describe_split_host(s->name, s->address, true));
    }
}
