/* The cluster's side of an address change; lib/trust/renumber.h has the whole of it. */
#include "lib/trust/renumber.h"

#include <stdlib.h>
#include <time.h>
#include "lib/log/log.h"
#include "lib/trust/presence.h"
#include "lib/util/cluster/hosts.h"
#include "lib/util/xmalloc.h"
#include "trustd/trustd.h"

int op_renumber(struct trustd *t, struct request *r)
{
    const char *address = r->in.renumber.address;
    json_auto_t *places = registry_places(t->registry);
    struct host_record host = host_of(t, r->caller);

    if (copies_refuse_shared(t, r) < 0)
        return -1;
    if (!r->in.renumber.is_valid)
        return trust_fail(&r->error, TRUST_INVALID, "a host needs an IP address or a DNS name");
    if (!host.is_live || *host.address == '\0')
        return trust_fail(&r->error, TRUST_DENIED, "%s has no address", host.name);
    if (host.is_ca_host || cluster_member_of(t, host) != NULL)
        return trust_fail(&r->error, TRUST_CONFLICT,
                          "%s is becoming a member; let it finish at its old address, or remove it",
                          host.name);
    if (cluster_find_address(t, address) != NULL)
        return trust_fail(&r->error, TRUST_BUSY, "the cluster lists a member at %s", address);
    if (trust_check_place(places, host.name, address, r->in.renumber.plan, &r->error) < 0)
        return -1;
    log_info("%s moves from %s to %s", host.name, host.address, address);
    registry_renumber(t->registry, r->caller, address);
    return sync_after(t, r) < 0 ? -1 : certificates_respond(t, r, r->caller);
}

/* It needs no majority, since a member is called by its key wherever it is. */
int op_announce(struct trustd *t, struct request *r)
{
    struct host_record host = host_of(t, r->caller);
    const char *address = r->in.announce.address;

    copies_note_placement(t, r);
    respond_announce(r->out, host.is_ca_host ? registry_places(t->registry) : NULL);
    return host.is_ca_host && address != NULL
               ? trust_note_place(t->dir, r->caller, host, address, &r->error)
               : 0;
}

/* A copy that does not reach its original may still reach a member that does. */
int op_locate(struct trustd *t, struct request *r)
{
    CLEANUP(host_record_fini) struct host_record host = host_record_copy(host_of(t, r->caller));
    bool responds, is_connected = false;
    struct trust_error ignored;

    if (*host.address == '\0')
        return trust_fail(&r->error, TRUST_DENIED, "%s has no address", host.name);
    trustd_pause(t);
    responds = trust_host_responds(t->dir, r->caller, host, t->self.client_port);
    if (trustd_resume(t, &r->error) < 0)
        return -1;
    /* While hosts move, the local member may be down, and is then connected to nobody. */
    if (!responds && cluster_hears(t, host.name, &is_connected, &ignored) < 0 &&
        access_recheck(t, &r->error) < 0)
        return -1;
    respond_locate(r->out, &(struct locate_response){.responder = t->self.name,
                                                     .address = host.address,
                                                     .responds = responds,
                                                     .is_connected = is_connected});
    return 0;
}

static struct host_record own_record(const struct trustd *t)
{
    return host_of(t, t->self.key_id);
}

bool renumber_is_pending(const struct trustd *t)
{
    return own_record(t).is_moving && strcmp(own_record(t).address, t->self.address) == 0;
}

/* Raft refuses a URL that another member has. Members that exchange their addresses would wait for
 * each other, so one that has to wait gives up its old URL. The others reach it by `members`. */
static char *next_address(const struct trustd *t, const struct raft_member *own)
{
    const struct raft_member *holder = cluster_find_address(t, t->self.address);

    return holder == NULL || holder == own ? xstrdup(t->self.address)
                                           : xasprintf("%s.invalid", own->id);
}

/* The member may not have a leader yet, so a failure only means another try in the next round. */
void renumber_finish(struct trustd *t)
{
    CLEANUP(freep) char *address = NULL;
    struct trust_error ignored;
    struct sync_result sync;
    bool is_confirmed = false;
    const struct raft_member *member;

    if (!renumber_is_pending(t))
        return;
    if (exchange_with_ca_hosts(t, &(struct sync_args){.push = true}, &sync, &ignored) < 0 ||
        !sync.has_majority || cluster_confirm(t, &is_confirmed, &ignored) < 0 || !is_confirmed ||
        (member = cluster_member_of(t, own_record(t))) == NULL)
        return;
    address = next_address(t, member);
    if (!host_same_address(member->address, address) &&
        cluster_move(t, member, address, &ignored) < 0)
        return;
    if (strcmp(address, t->self.address) != 0 || !renumber_is_pending(t))
        return;
    log_info("the cluster lists this member at %s", address);
    host_end_move(own_record(t), time(NULL));
}
