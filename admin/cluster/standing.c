/* See standing.h. */
#include "admin/cluster/standing.h"

#include <stdlib.h>
#include "admin/cli/output.h"
#include "admin/cluster/probe.h"
#include "admin/host/address.h"
#include "admin/host/system.h"
#include "lib/util/text/json_fields.h"
#include "lib/trust/presence.h"
#include "lib/util/xmalloc.h"

/* A standby has no trust port, and a member's may be closed. Another host of the cluster may have
 * moved to the address. A certificate for a name is not valid for its IP address. */
static bool twin_runs_at(const struct admin_settings *settings, const struct trust_host *host,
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

    if (twin_runs_at(settings, host, host->address))
        return xstrdup(host->address);
    return *host->address != '\0' && !trust_is_ip(host->address) &&
                   twin_runs_at(settings, host, source)
               ? TAKE(source)
               : NULL;
}

/* Only a machine that sees its original is given a command that clears it. */
static void explain(struct standing *s, const char *trust_dir, const struct trust_host *host,
                    const char *original)
{
    const char *role = trust_role_name(host->role);
    CLEANUP(freep) char *guess = NULL;

    if (original != NULL) {
        s->text = xasprintf("this machine is a copy of the %s %s, which is running at %s", role,
                            host->name, original);
        s->advice = xstrdup("Run `conclave reset`, which changes only this machine.");
    } else if (s->kind == TRUST_DISPLACED) {
        json_auto_t *members = trust_host_members(trust_dir);

        /* The only address that is left may be a local bridge's. */
        guess = address_toward(members);
        s->text = xasprintf("this host does not have %s, the address of the %s %s", host->address,
                            role, host->name);
        s->advice = xasprintf(
            "If its address has changed for good, run `conclave renumber %s`; if the other members' have too, add NAME=ADDRESS for each. If this is a copy, start %s, and look again.",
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

struct standing standing_find(const struct admin_settings *settings)
{
    struct standing s = {.kind = TRUST_AT_HOME};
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

void standing_fini(struct standing *s)
{
    free(s->text);
    free(s->advice);
}

int standing_fail(const struct standing *s)
{
    return admin_fail("%s. %s", s->text, s->advice);
}

int standing_require_home(void)
{
    CLEANUP(admin_settings_fini) struct admin_settings settings = {0};
    CLEANUP(standing_fini) struct standing s = {0};
    CLEANUP(freep) char *why = NULL;

    /* A file that cannot be used is the command's to report. */
    if (admin_config_exists())
        (void)admin_settings_try(NULL, &settings, &why);
    s = standing_find(&settings);
    return s.kind == TRUST_AT_HOME ? 0 : standing_fail(&s);
}

static json_t *describe_problem(const json_t *host)
{
    const char *name = field_text(host, "name"), *address = field_text(host, "address");

    if (!field_is(host, "copy_at", ""))
        return json_sprintf(
            "%s has moved to other hardware at %s, or a copy of it runs there; conclave status there says what to do",
            name, field_text(host, "copy_at"));
    if (!field_is(host, "shared_at", ""))
        return json_sprintf(
            "the machines at %s both use the key of %s; for the copy, see --this-is-a-copy in conclave reset --help",
            field_text(host, "shared_at"), name);
    if (!field_is(host, "displaced_at", ""))
        return json_sprintf(
            "the machine at %s has the key of %s, but not its address %s; conclave status there says what to do",
            field_text(host, "displaced_at"), name, address);
    if (field_flag(host, "moving"))
        return json_sprintf(
            "%s is moving to %s, which needs a quorum and its conclave-trust.service", name,
            address);
    if (!field_is(host, "listed_at", ""))
        return json_sprintf(
            "the member list has %s at %s, but its certificate is for %s; on %s, run `conclave renumber ADDRESS` with the right one",
            name, field_text(host, "listed_at"), address, name);
    return NULL;
}

json_t *standing_list_problems(const struct admin_settings *settings, const json_t *overview)
{
    const json_t *hosts = json_object_get(overview, "hosts");
    const char *configured = admin_setting(settings, "cluster-address");
    json_t *problems = json_array();
    struct trust_host own;
    struct trust_error e;

    if (settings->is_managed && trust_host_read(admin_trust_dir(settings), &own, &e) == 0 &&
        *configured != '\0' && *own.address != '\0' && !host_same_address(configured, own.address))
        json_array_append_new(
            problems,
            json_sprintf(
                "this host's file has the address %s, but its certificate is for %s; run `conclave renumber ADDRESS` with the right one",
                configured, own.address));
    for (size_t i = 0; i < json_array_size(hosts); i++) {
        json_t *problem = describe_problem(json_array_get(hosts, i));

        if (problem != NULL)
            json_array_append_new(problems, problem);
    }
    return problems;
}
