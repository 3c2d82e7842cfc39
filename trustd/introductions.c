/*
 * How a CA host hears of another whose join, promotion or move it has missed. The two may be a quorum
 * while everybody who knows both is away.
 *
 * The one that is refused signs its key, name and address with the CA key. If that CA leads to one that
 * no former member is known to have, the exchanges also pull from that address. This grants the caller
 * nothing: its copy is believed only if a confirmed list has a voter with that name at that address. A
 * CA host that has missed a removal can be misled by the removed host in any case (absences.c).
 */
#include <stdlib.h>
#include "lib/log/log.h"
#include "lib/util/clock.h"
#include "lib/util/xmalloc.h"
#include "trustd/trustd.h"

/* A CA host repeats its introduction in each exchange, for as long as it is refused. */
enum { KEEP_MS = 30000, INTRODUCTIONS_MAX = 32 };

static char *statement(const char *id, const char *name, const char *address)
{
    return xasprintf("conclave CA host\n%s\n%s\n%s\n", id, name, address);
}

struct peer_request introductions_make(const struct trustd *t,
                                       struct peer_request (*encode)(const struct introduction *))
{
    const char *signer = registry_signer(t->registry);
    int64_t version = host_of(t, t->self.key_id).version;
    CLEANUP(freep) char *text = statement(t->self.key_id, t->self.name, t->self.address);
    CLEANUP(freep) char *signature = pki_sign(registry_ca_key(t->registry, signer), text);
    CLEANUP(freep) char *chain =
        registry_chain(t->registry, registry_ca(t->registry, signer).certificate, true);

    return encode(&(struct introduction){.version = version,
                                         .name = t->self.name,
                                         .address = t->self.address,
                                         .chain = chain,
                                         .signature = signature});
}

size_t introductions_count(const struct trustd *t)
{
    size_t count = 0;

    FOR_EACH_PEER(peer, &t->peers)
        count += peer->introduction != NULL;
    return count;
}

/* Checked at each use, because a merge may have brought a removal. */
static int64_t proven_generation(const struct trustd *t, const json_t *registry, const char *id,
                                 const struct introduction *introduction)
{
    struct host_record host = registry_host(registry, id);
    CLEANUP(freep) char *text = NULL;
    int64_t generation = 0;

    if (introduction == NULL || (host.exists && !host.is_live) ||
        peers_get(&t->peers, id)->is_revoked_in_raft)
        return 0;
    text = statement(id, introduction->name, introduction->address);
    if (!pki_has_signed(introduction->chain, text, introduction->signature))
        return 0;
    FOR_EACH_CA(authority, registry) {
        if (authority.is_trusted && !registry_is_exposed(registry, authority.id) &&
            pki_leads_to(introduction->chain, authority.certificate))
            generation = MAX(generation, authority.generation);
    }
    return generation;
}

void introductions_prune(struct trustd *t)
{
    FOR_EACH_PEER(peer, &t->peers) {
        struct host_record host;

        if (peer->introduction == NULL)
            continue;
        host = host_of(t, peer->id);
        if (clock_monotonic_ms() >= peer->introduction_until_ms ||
            (host.is_ca_host && host.version >= peer->introduction->version) ||
            proven_generation(t, t->registry, peer->id, peer->introduction) == 0)
            peer_set_introduction(peer, NULL);
    }
}

bool introductions_name_a_voter(const struct trustd *t, const char *id, const char *address)
{
    const struct introduction *introduction = peers_get(&t->peers, id)->introduction;
    const struct raft_member *member =
        introduction != NULL ? cluster_find_name(t, introduction->name) : NULL;

    return member != NULL && member == cluster_find_address(t, address) && !member->is_learner &&
           proven_generation(t, t->registry, id, introduction) > 0;
}

bool introductions_convince(const struct trustd *t, const char *id, const json_t *registry)
{
    return proven_generation(t, registry, id, peers_get(&t->peers, id)->introduction) > 0;
}

int64_t introductions_proven_generation(const struct trustd *t, const struct request *r)
{
    return proven_generation(t, t->registry, r->caller, &r->in.introduction);
}

int op_introduce(struct trustd *t, struct request *r)
{
    const char *name = r->in.introduction.name, *address = r->in.introduction.address;
    bool is_new = peers_get(&t->peers, r->caller)->introduction == NULL;
    struct peer_observation *peer;

    if (!r->in.introduction.is_valid || strcmp(r->caller, t->self.key_id) == 0)
        return trust_fail(&r->error, TRUST_INVALID,
                          "an introduction needs the name and address of another host");
    if (introductions_proven_generation(t, r) == 0)
        return trust_fail(&r->error, TRUST_DENIED,
                          "the introduction is not signed by a CA that only members have");
    if (is_new && introductions_count(t) >= INTRODUCTIONS_MAX)
        return trust_fail(&r->error, TRUST_BUSY, "too many introductions are waiting");
    if (is_new)
        log_info("%s at %s has the CA key, which this member's registry does not show; asking it",
                 name, address);
    peer = peers_edit(&t->peers, r->caller);
    peer_set_introduction(peer, &r->in.introduction);
    peer->introduction_until_ms = clock_monotonic_ms() + KEEP_MS;
    return 0;
}
