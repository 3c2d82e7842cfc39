/* What the registry tells `conclave status` and `doctor`, and the settings that it only carries. */
#include <time.h>
#include "lib/offsite/authority.h"
#include "lib/offsite/settings.h"
#include "lib/util/cluster/hosts.h"
#include "trustd/trustd.h"

static bool is_silent(const struct trustd *t, struct host_record host, size_t voters)
{
    return host.is_ca_host ? unreached_includes(t, host.name)
                           : roll_call_is_silent(t, host.id, voters);
}

static json_t *describe(const struct trustd *t, struct host_record host,
                        struct certificate_record certificate)
{
    const struct raft_member *member = cluster_member_of(t, host);
    struct host_summary summary = {.host = host,
                                   .certificate = certificate,
                                   .generation =
                                       registry_ca(t->registry, certificate.authority).generation};

    copies_describe(t, &summary);
    if (member != NULL && t->has_member && !host_same_address(member->address, host.address))
        summary.listed_at = member->address;
    return describe_host(&summary);
}

/* Of each client's valid certificates the one that expires last: a new {KEY ID: index in `list`}. */
static json_t *longest_lived(const struct trustd *t, struct certificate_list list)
{
    json_t *longest = json_object();

    for (size_t i = 0; i < list.count; i++) {
        struct certificate_record one = list.items[i];
        const json_t *other = json_object_get(longest, one.key);

        if (registry_trusts(t->registry, one.authority) && one.expires >= time(NULL) &&
            (other == NULL || one.expires >= list.items[json_integer_value(other)].expires))
            json_object_set_new(longest, one.key, json_integer((json_int_t)i));
    }
    return longest;
}

static void add_hosts(const struct trustd *t, struct overview_response *overview)
{
    CLEANUP(certificate_list_fini) struct certificate_list certificates =
        chain_client_certificates(t->registry);
    json_auto_t *valid = longest_lived(t, certificates);
    size_t voters = cluster_count_voters(t);

    FOR_EACH_HOST(host, t->registry) {
        const json_t *index = json_object_get(valid, host.id);
        json_t *list = overview->hosts;

        if (!host.is_live)
            continue;
        /* A client without a valid certificate may still have an open connection. */
        if (host.role == TRUST_CLIENT)
            list = index != NULL ? overview->clients : overview->lapsed_clients;
        else if (is_silent(t, host, voters))
            json_array_append_new(overview->silent, json_string(host.name));
        json_array_append_new(list,
                              describe(t, host,
                                       index != NULL ? certificates.items[json_integer_value(index)]
                                                     : registry_last_report(t->registry, host.id)));
    }
}

int op_overview(struct trustd *t, struct request *r)
{
    CLEANUP(host_list_fini) struct host_list behind = registry_behind(t->registry, time(NULL));
    struct overview_response overview = {
        .hosts = json_array(),
        .clients = json_array(),
        .lapsed_clients = json_array(),
        .silent = json_array(),
        .split = split_describe(t),
        .unreached = unreached_list(t->unreached),
        .incomplete_removal = exposure_describe(t),
        .signer = registry_ca(t->registry, registry_signer(t->registry)),
        .behind = behind,
        .settings = registry_settings(t->registry),
        .responder = t->self.name,
        .majority_at = t->majority_at,
        .is_rotating = registry_is_rotating(t->registry),
        .has_majority = sync_is_fresh(t),
    };

    add_hosts(t, &overview);
    successors_describe(t, overview.split);
    respond_overview(r->out, &overview);
    return 0;
}

int op_finish_securing(struct trustd *t, struct request *r)
{
    registry_set(t->registry, SETTING_SECURED, json_true(), time(NULL));
    return sync_after(t, r);
}

/* A majority was just heard, so the record's version exceeds every acknowledged one, whatever the clock.
 * A caller that has missed a change must not undo it: that could end the encryption. */
int op_offsite(struct trustd *t, struct request *r)
{
    CLEANUP(offsite_settings_fini) struct offsite_settings checked = {0};
    json_t *settings = r->in.offsite.settings;
    const json_t *previous = r->in.offsite.previous;
    const json_t *present = registry_setting(t->registry, OFFSITE_REGISTRY_SETTING);
    char error[OFFSITE_ERROR_BYTES];

    if (previous != NULL && present != NULL && !json_equal(present, previous) &&
        !json_equal(present, settings))
        return trust_fail(&r->error, TRUST_CONFLICT,
                          "the settings were changed on another member, so nothing was done. Make "
                          "sure that conclave-trust runs on this host, and try again");
    if (!json_is_null(settings) && offsite_settings_from_json(settings, &checked, error) < 0)
        return trust_fail(&r->error, TRUST_INVALID, "%s", error);
    if (r->options.checks_absent && *t->unreached != '\0' && json_is_object(present) &&
        !requests_same_offsite_destination(present, settings))
        return trust_fail(&r->error, TRUST_CONFLICT,
                          "port %u of %s does not respond, so uploads from there could go on with "
                          "the earlier location and encryption. Nothing was changed. Bring the "
                          "member back or remove it first. To go ahead anyway, add --ignore-absent",
                          t->self.trust_port, t->unreached);
    registry_set(t->registry, OFFSITE_REGISTRY_SETTING, json_deep_copy(settings), time(NULL));
    return sync_after(t, r);
}
