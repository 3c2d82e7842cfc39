/*
 * How a keeper hears of another whose join, promotion or move it has missed. The two may be a quorum
 * while everybody who knows both is away.
 *
 * The one that is refused signs its key, name and address with the CA key. If that CA leads to one that
 * no former member is known to have, the exchanges also pull from that address. This grants the caller
 * nothing: its copy is believed only if a confirmed list has a voter with that name at that address. A
 * keeper that has missed a removal can be misled by the removed host in any case (absences.c).
 */
#include <stdlib.h>
#include "lib/log/log.h"
#include "lib/util/clock.h"
#include "lib/util/xmalloc.h"
#include "trustd/trustd.h"

/* A keeper repeats its introduction in each exchange, for as long as it is refused. */
enum { KEEP_MS = 30000, INTRODUCTIONS_MAX = 32 };

static char *statement(const char *id, const char *name, const char *address)
{
    return xasprintf("conclave CA host\n%s\n%s\n%s\n", id, name, address);
}

json_t *introductions_make(const struct trustd *t)
{
    const char *signer = registry_signer(t->registry);
    json_int_t version =
        field_number(registry_get(t->registry, "hosts", t->self.key_id), "version");
    CLEANUP(freep) char *text = statement(t->self.key_id, t->self.name, t->self.address);
    CLEANUP(freep) char *signature =
        pki_sign(field_text(registry_get(t->registry, "keys", signer), "key"), text);
    CLEANUP(freep) char *chain = registry_chain(
        t->registry, field_text(registry_get(t->registry, "authorities", signer), "certificate"),
        true);

    return json_pack("{sI ss ss ss ss*}", "version", version, "name", t->self.name, "address",
                     t->self.address, "chain", chain, "signature", signature);
}

/* Checked at each use, because a merge may have brought a removal. */
static int64_t proven_generation(const struct trustd *t, const json_t *registry, const char *id,
                                 const json_t *introduction)
{
    const json_t *host = registry_get(registry, "hosts", id);
    const char *chain = field_text(introduction, "chain"), *anchor;
    CLEANUP(freep) char *text =
        statement(id, field_text(introduction, "name"), field_text(introduction, "address"));
    int64_t generation = 0;
    json_t *authority;

    if (introduction == NULL || (host != NULL && !registry_is_live(host)) ||
        json_object_get(t->relayed, id) != NULL ||
        !pki_has_signed(chain, text, field_text(introduction, "signature")))
        return 0;
    json_object_foreach(registry_table(registry, "authorities"), anchor, authority) {
        if (registry_trusts(registry, anchor) && !registry_is_exposed(registry, anchor) &&
            pki_leads_to(chain, field_text(authority, "certificate")))
            generation = MAX(generation, field_number(authority, "generation"));
    }
    return generation;
}

void introductions_prune(struct trustd *t)
{
    json_t *introduction;
    const char *id;
    void *next;

    json_object_foreach_safe(t->introductions, next, id, introduction) {
        const json_t *host = registry_get(t->registry, "hosts", id);

        if ((json_int_t)clock_monotonic_ms() >= field_number(introduction, "until_ms") ||
            (registry_is_keeper(host) &&
             field_number(host, "version") >= field_number(introduction, "version")) ||
            proven_generation(t, t->registry, id, introduction) == 0)
            json_object_del(t->introductions, id);
    }
}

bool introductions_name_a_voter(const struct trustd *t, const char *id, const char *address)
{
    const json_t *introduction = json_object_get(t->introductions, id);
    const json_t *member = cluster_find(t, "name", field_text(introduction, "name"));

    return member != NULL && member == cluster_find(t, "address", address) &&
           !field_flag(member, "learner") &&
           proven_generation(t, t->registry, id, introduction) > 0;
}

bool introductions_convince(const struct trustd *t, const char *id, const json_t *registry)
{
    return proven_generation(t, registry, id, json_object_get(t->introductions, id)) > 0;
}

int64_t introductions_proven_generation(const struct trustd *t, const struct request *r)
{
    return proven_generation(t, t->registry, r->caller, r->in);
}

int op_introduce(struct trustd *t, struct request *r)
{
    const char *name = field_text(r->in, "name"), *address = field_text(r->in, "address");
    bool is_new = json_object_get(t->introductions, r->caller) == NULL;

    if (!trust_is_name(name) || !trust_is_address(address) ||
        strcmp(r->caller, t->self.key_id) == 0)
        return trust_fail(&r->error, TRUST_INVALID,
                          "an introduction needs the name and address of another host");
    if (introductions_proven_generation(t, r) == 0)
        return trust_fail(&r->error, TRUST_DENIED,
                          "the introduction is not signed by a CA that only members have");
    if (is_new && json_object_size(t->introductions) >= INTRODUCTIONS_MAX)
        return trust_fail(&r->error, TRUST_BUSY, "too many introductions are waiting");
    if (is_new)
        log_info("%s at %s has the CA key, which this member's registry does not show; asking it",
                 name, address);
    json_object_set_new(r->in, "until_ms",
                        json_integer((json_int_t)clock_monotonic_ms() + KEEP_MS));
    json_object_set_new(t->introductions, r->caller, json_deep_copy(r->in));
    return 0;
}
