/* See placement.h. */
#include "admin/cluster/placement.h"

#include <stdlib.h>
#include "admin/cli/output.h"
#include "admin/cluster/probe.h"
#include "admin/host/address.h"
#include "admin/host/system.h"
#include "lib/trust/presence.h"
#include "lib/util/xmalloc.h"

/* A standby has no trust port, and a member's may be closed. Another host of the cluster may have
 * moved to the address. A certificate for a name is not valid for its IP address. */
static bool clone_runs_at(const struct admin_settings *settings, const struct trust_host *host,
                          const char *address)
{
    CLEANUP(freep) char *url = trust_url(address, host->client_port);
    CLEANUP(reply_fini) struct reply reply = {0};

    if (*address == '\0' || address_is_own(address))
        return false;
    if (host->has_authority && trust_clone_responds(admin_trust_dir(settings), address))
        return true;
    if (!settings->is_managed)
        return false;
    (void)probe(settings, PORT_CLIENT, url, "/version", &reply);
    return (reply.contact.reach == REACH_RESPONDS ||
            (reply.contact.reach == REACH_REFUSES && reply.contact.refusal == REFUSAL_CERTIFICATE &&
             strcmp(address, host->address) != 0)) &&
           !trust_other_key_serves(admin_trust_dir(settings), address);
}

/* Where the original responds, or NULL; free(). A clone may resolve the host's name to itself. */
static char *find_original(const struct admin_settings *settings, const struct trust_host *host)
{
    CLEANUP(freep) char *source = trust_machine_source(admin_trust_dir(settings), host);

    if (clone_runs_at(settings, host, host->address))
        return xstrdup(host->address);
    return *host->address != '\0' && !trust_is_ip(host->address) &&
                   clone_runs_at(settings, host, source)
               ? TAKE(source)
               : NULL;
}

/* Only a machine that sees its original is given a command that clears it. */
static void explain(struct placement *s, const char *trust_dir, const struct trust_host *host,
                    const char *original)
{
    const char *role = trust_role_name(host->role);
    CLEANUP(freep) char *guess = NULL;

    if (original != NULL) {
        s->text = xasprintf("this machine is a copy of the %s %s, which is running at %s", role,
                            host->name, original);
        s->advice = xstrdup("Run `conclave reset`, which changes only this machine.");
    } else if (s->kind == TRUST_DISPLACED) {
        CLEANUP(arena_fini) struct arena pool = ARENA_INIT;
        struct pairs members = known_members_read(&pool, trust_dir);

        /* The only address that is left may be a local bridge's. */
        guess = address_toward(&members);
        s->text = xasprintf("this host does not have %s, the address of the %s %s", host->address,
                            role, host->name);
        s->advice = xasprintf(
            "If its address has changed for good, run `conclave renumber %s`; if the other members' have too, add NAME=ADDRESS for each. If this is a copy, start %s, and run `conclave status` again.",
            guess != NULL ? guess : "ADDRESS", host->name);
    } else {
        s->text = s->kind == TRUST_COPIED
                      ? xasprintf("this machine may be a copy of the %s %s: its keys were made on "
                                  "other hardware",
                                  role, host->name)
                      : xasprintf("this machine may be a copy of the %s %s: it does not have the "
                                  "address %s",
                                  role, host->name, host->address);
        s->advice = xasprintf(
            "If %s itself has moved here, see --original-is-gone in conclave renumber --help. If %s is another machine, see --this-is-a-copy in conclave reset --help.",
            host->name, host->name);
    }
}

struct placement placement_find(const struct admin_settings *settings)
{
    struct placement s = {.kind = TRUST_AT_HOME};
    CLEANUP(freep) char *original = NULL;
    struct trust_host host;
    struct trust_error e;

    if (trust_host_read(admin_trust_dir(settings), &host, &e) == 0)
        s.kind = trust_placement(admin_trust_dir(settings), &host);
    if (s.kind == TRUST_AT_HOME)
        return s;
    original = find_original(settings, &host);
    s.original_responds = original != NULL;
    if (s.original_responds)
        s.kind = TRUST_COPIED;
    explain(&s, admin_trust_dir(settings), &host, original);
    return s;
}

void placement_fini(struct placement *s)
{
    free(s->text);
    free(s->advice);
}

int placement_fail(const struct placement *s)
{
    return admin_fail("%s. %s", s->text, s->advice);
}

int placement_require_home(void)
{
    CLEANUP(admin_settings_fini) struct admin_settings settings = {0};
    CLEANUP(placement_fini) struct placement s = {0};
    CLEANUP(freep) char *why = NULL;

    /* A file that cannot be used is the command's to report. */
    if (admin_config_exists())
        (void)admin_settings_try(NULL, &settings, &why);
    s = placement_find(&settings);
    return s.kind == TRUST_AT_HOME ? 0 : placement_fail(&s);
}

static char *describe_problem(const struct holder *host)
{
    const char *name = host->name, *address = host->address;

    if (*host->copy_at != '\0')
        return xasprintf(
            "%s has moved to other hardware at %s, or a copy of it runs there; conclave status there says what to do",
            name, host->copy_at);
    if (*host->shared_at != '\0')
        return xasprintf(
            "the machines at %s both use the key of %s; for the copy, see --this-is-a-copy in conclave reset --help",
            host->shared_at, name);
    if (*host->displaced_at != '\0')
        return xasprintf(
            "the machine at %s has the key of %s, but not its address %s; conclave status there says what to do",
            host->displaced_at, name, address);
    if (host->is_moving)
        return xasprintf("%s is moving to %s, which needs a quorum and its conclave-trust.service",
                         name, address);
    if (*host->listed_at != '\0')
        return xasprintf(
            "the member list has %s at %s, but its certificate is for %s; on %s, run `conclave renumber ADDRESS` with the right one",
            name, host->listed_at, address, name);
    return NULL;
}

struct texts placement_list_problems(struct arena *pool, const struct admin_settings *settings,
                                     const struct overview *overview)
{
    const char *configured = admin_setting(settings, "cluster-address");
    struct texts problems = {0};
    struct trust_host own;
    struct trust_error e;

    if (settings->is_managed && trust_host_read(admin_trust_dir(settings), &own, &e) == 0 &&
        *configured != '\0' && *own.address != '\0' && !host_same_address(configured, own.address))
        texts_add(
            pool, &problems,
            pool_printf(
                pool,
                "this host's file has the address %s, but its certificate is for %s; run `conclave renumber ADDRESS` with the right one",
                configured, own.address));
    FOR_EACH(host, overview->hosts.items, overview->hosts.count) {
        CLEANUP(freep) char *problem = describe_problem(host);

        if (problem != NULL)
            texts_add(pool, &problems, problem);
    }
    return problems;
}
