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
    const char *address = field_text(r->in, "address");
    json_auto_t *places = registry_places(t->registry);
    const json_t *host = registry_get(t->registry, "hosts", r->caller);

    if (copies_refuse_shared(t, r) < 0)
        return -1;
    if (!trust_is_address(address))
        return trust_fail(&r->error, TRUST_INVALID, "a host needs an IP address or a DNS name");
    if (!registry_is_live(host) || field_is(host, "address", ""))
        return trust_fail(&r->error, TRUST_DENIED, "%s has no address", field_text(host, "name"));
    if (registry_is_keeper(host) || cluster_member_of(t, host) != NULL)
        return trust_fail(&r->error, TRUST_CONFLICT,
                          "%s is becoming a member; let it finish at its old address, or remove it",
                          field_text(host, "name"));
    if (cluster_find(t, "address", address) != NULL)
        return trust_fail(&r->error, TRUST_BUSY, "the cluster lists a member at %s", address);
    if (trust_check_place(places, field_text(host, "name"), address, json_object_get(r->in, "plan"),
                          &r->error) < 0)
        return -1;
    log_info("%s moves from %s to %s", field_text(host, "name"), field_text(host, "address"),
             address);
    registry_renumber(t->registry, r->caller, address);
    return sync_after(t, r) < 0 ? -1 : certificates_respond(t, r, r->caller);
}

/* It needs no majority, since a member is called by its key wherever it is. */
int op_announce(struct trustd *t, struct request *r)
{
    const json_t *host = registry_get(t->registry, "hosts", r->caller);
    const char *address = field_text(r->in, "address");

    copies_note_standing(t, r);
    json_object_set_new(r->out, "keeper", json_boolean(registry_is_keeper(host)));
    if (!registry_is_keeper(host))
        return 0;
    json_object_set_new(r->out, "places", registry_places(t->registry));
    return trust_is_address(address) ? trust_note_place(t->dir, r->caller, host, address, &r->error)
                                     : 0;
}

/* A copy that does not reach its original may still reach a member that does. */
int op_locate(struct trustd *t, struct request *r)
{
    json_auto_t *host = json_deep_copy(registry_get(t->registry, "hosts", r->caller));
    bool responds, is_connected = false;

    if (field_is(host, "address", ""))
        return trust_fail(&r->error, TRUST_DENIED, "%s has no address", field_text(host, "name"));
    trustd_pause(t);
    responds = trust_host_responds(t->dir, r->caller, host, t->self.client_port);
    if (trustd_resume(t, &r->error) < 0 ||
        (!responds && cluster_hears(t, field_text(host, "name"), &is_connected, &r->error) < 0))
        return -1;
    json_object_update_new(r->out, json_pack("{ss ss sb sb}", "responder", t->self.name, "address",
                                             field_text(host, "address"), "responds", responds,
                                             "connected", is_connected));
    return 0;
}

static json_t *own_record(const struct trustd *t)
{
    return registry_get(t->registry, "hosts", t->self.key_id);
}

bool renumber_is_pending(const struct trustd *t)
{
    return field_flag(own_record(t), "moving") &&
           field_is(own_record(t), "address", t->self.address);
}

/* Raft refuses a URL that another member has. Members that exchange their addresses would wait for
 * each other, so one that has to wait gives up its old URL. The others reach it by `members`. */
static char *next_address(const struct trustd *t, const json_t *own)
{
    const json_t *holder = cluster_find(t, "address", t->self.address);

    return holder == NULL || holder == own ? xstrdup(t->self.address)
                                           : xasprintf("%s.invalid", field_text(own, "id"));
}

/* The member may not have a leader yet, so a failure only means another try in the next round. */
void renumber_finish(struct trustd *t)
{
    CLEANUP(freep) char *address = NULL;
    struct trust_error ignored;
    struct sync_result sync;
    bool is_confirmed = false;
    const json_t *member;
    json_t *record;

    if (!renumber_is_pending(t))
        return;
    if (exchange_with_keepers(t, &(struct sync_args){.push = true}, &sync, &ignored) < 0 ||
        !sync.has_majority || cluster_confirm(t, &is_confirmed, &ignored) < 0 || !is_confirmed ||
        (member = cluster_member_of(t, own_record(t))) == NULL)
        return;
    address = next_address(t, member);
    if (!host_same_address(field_text(member, "address"), address) &&
        cluster_move(t, member, address, &ignored) < 0)
        return;
    if (strcmp(address, t->self.address) != 0 || !renumber_is_pending(t))
        return;
    log_info("the cluster lists this member at %s", address);
    record = json_deep_copy(own_record(t));
    json_object_del(record, "moving");
    registry_put(t->registry, "hosts", t->self.key_id, record, time(NULL));
}
