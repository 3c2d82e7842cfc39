/*
 * How a keeper hears that it was declared lost by a host whose key it does not know: one that has
 * restored the CA from a backup, or has joined after a restore or rescue.
 *
 * Such a successor proves that it has the CA key, as in an introduction. That makes this keeper report a
 * split for as long as the calls continue, and nothing else: it never gives way to an unknown host.
 *
 * Removing or replacing a lost member here ends the trust in the common CA, but not the split. So the
 * table `splits` remembers the proof, until an operator rotates the CA as after the theft of its key.
 */
#include <time.h>
#include "lib/log/log.h"
#include "lib/util/clock.h"
#include "trustd/trustd.h"

enum { SUCCESSORS_MAX = 32 };

#define PROOF_SETTING "proof_generation_min"

static bool is_recent(const json_t *successor)
{
    return (json_int_t)clock_monotonic_ms() < field_number(successor, "until_ms");
}

static void prune(struct trustd *t)
{
    json_t *successor;
    const char *id;
    void *next;

    json_object_foreach_safe(t->successors, next, id, successor) {
        if (!is_recent(successor))
            json_object_del(t->successors, id);
    }
}

static int note(struct trustd *t, struct request *r, const char *name, const char *address)
{
    prune(t);
    if (!field_is(json_object_get(t->successors, r->caller), "address", address)) {
        if (json_object_size(t->successors) >= SUCCESSORS_MAX)
            return trust_fail(&r->error, TRUST_BUSY, "too many hosts have declared this one lost");
        log_error(SPLIT_RIVAL_FORMAT, name, address);
        json_object_set_new(t->successors, r->caller,
                            json_pack("{ss ss ss*}", "name", name, "address", address, "occupant",
                                      split_host_at(t, address)));
    }
    json_object_set_new(json_object_get(t->successors, r->caller), "until_ms",
                        json_integer((json_int_t)clock_monotonic_ms() + SPLIT_NOTICE_MS));
    return 0;
}

void successors_expire_proofs(struct trustd *t)
{
    const json_t *signer = registry_get(t->registry, "authorities", registry_signer(t->registry));

    registry_set(t->registry, PROOF_SETTING, json_integer(field_number(signer, "generation")),
                 time(NULL));
}

static bool is_remembered(const struct trustd *t, const json_t *split)
{
    return split != NULL && field_number(split, "generation") >=
                                json_integer_value(registry_setting(t->registry, PROOF_SETTING));
}

int op_declare_lost(struct trustd *t, struct request *r)
{
    const char *name = field_text(r->in, "name"), *address = field_text(r->in, "address");
    const json_t *split = registry_get(t->registry, "splits", r->caller);
    int64_t generation = introductions_proven_generation(t, r);

    if (!trust_is_name(name) || !trust_is_address(address) ||
        registry_get(t->registry, "hosts", r->caller) != NULL)
        return trust_fail(&r->error, TRUST_INVALID,
                          "this needs the name and address of a host that is not enrolled here");
    /* A refusal says so too: the caller knows this host's key, and `ca` reports a majority to anyone. */
    json_object_set_new(r->out, "split", json_boolean(split != NULL || sync_is_fresh(t)));
    if (generation == 0 && !is_remembered(t, split)) {
        json_object_del(t->successors, r->caller);
        return trust_fail(&r->error, TRUST_DENIED,
                          "the declaration is not signed by a CA that only members have");
    }
    if (note(t, r, name, address) < 0)
        return -1;
    if (split == NULL && sync_is_fresh(t)) {
        registry_put(t->registry, "splits", r->caller,
                     json_pack("{sI}", "generation", (json_int_t)generation), time(NULL));
        t->is_unsaved = true;
    }
    return 0;
}

/* It gets a new key when it joins. Before that, its address may be that of a member that is gone. */
static bool has_joined(const struct trustd *t, const json_t *successor)
{
    const char *occupant = split_host_at(t, field_text(successor, "address"));

    return occupant != NULL && !field_is(successor, "occupant", occupant);
}

void successors_describe(const struct trustd *t, json_t *list)
{
    json_t *successor;
    const char *id;

    json_object_foreach(t->successors, id, successor) {
        if (is_recent(successor) && !has_joined(t, successor))
            json_array_append_new(list, split_describe_host(successor, true));
    }
}
