/* What the registry tells `conclave status` and `doctor`, and the settings that it only carries. */
#include <time.h>
#include "lib/offsite/authority.h"
#include "lib/offsite/settings.h"
#include "lib/util/cluster/hosts.h"
#include "trustd/trustd.h"

static bool is_silent(const struct trustd *t, const char *id, const json_t *host)
{
    return registry_is_keeper(host) ? unreached_includes(t, field_text(host, "name"))
                                    : roll_call_is_silent(t, id);
}

static json_t *describe(const struct trustd *t, const char *id, const json_t *host,
                        const json_t *report)
{
    const json_t *authority =
        registry_get(t->registry, "authorities", field_text(report, "authority"));
    const json_t *member = cluster_member_of(t, host);
    json_t *entry =
        json_pack("{ss ss ss sb sI sI sI sI}", "name", field_text(host, "name"), "role",
                  registry_present_role(host), "address", field_text(host, "address"), "keeper",
                  registry_is_keeper(host), "issued", (json_int_t)field_number(report, "issued"),
                  "expires", (json_int_t)field_number(report, "expires"), "seen",
                  (json_int_t)MAX(field_number(report, "seen"), field_number(report, "issued")),
                  "generation", (json_int_t)field_number(authority, "generation"));

    copies_describe(t, id, entry);
    if (field_flag(host, "moving"))
        json_object_set(entry, "moving", json_true());
    if (member != NULL && t->has_member &&
        !host_same_address(field_text(member, "address"), field_text(host, "address")))
        json_object_set_new(entry, "listed_at", json_string(field_text(member, "address")));
    return entry;
}

/* Of each client's valid certificates the one that expires last: a new {KEY ID: certificate}. */
static json_t *longest_lived(const struct trustd *t)
{
    json_auto_t *certificates = chain_client_certificates(t->registry);
    json_t *longest = json_object(), *one;
    size_t i;

    json_array_foreach(certificates, i, one) {
        const json_t *other = json_object_get(longest, field_text(one, "key"));

        if (registry_trusts(t->registry, field_text(one, "authority")) &&
            field_number(one, "expires") >= MAX(time(NULL), field_number(other, "expires")))
            json_object_set(longest, field_text(one, "key"), one);
    }
    return longest;
}

int op_overview(struct trustd *t, struct request *r)
{
    const json_t *signer = registry_get(t->registry, "authorities", registry_signer(t->registry));
    json_t *hosts = json_array(), *clients = json_array(), *expired = json_array(), *host;
    json_t *silent = json_array();
    json_auto_t *valid = longest_lived(t);
    const char *id;

    json_object_foreach(registry_table(t->registry, "hosts"), id, host) {
        bool is_client = field_is(host, "role", "client");
        const json_t *certificate = json_object_get(valid, id);

        if (registry_is_live(host) && !is_client && is_silent(t, id, host))
            json_array_append_new(silent, json_string(field_text(host, "name")));
        /* A client without a valid certificate may still have an open connection. */
        if (registry_is_live(host))
            json_array_append_new(!is_client            ? hosts
                                  : certificate != NULL ? clients
                                                        : expired,
                                  describe(t, id, host,
                                           certificate != NULL
                                               ? certificate
                                               : registry_get(t->registry, "reports", id)));
    }
    json_object_update_new(
        r->out, json_pack("{so so s{sI sI sb so} sb sI}", "hosts", hosts, "clients", clients,
                          "authority", "generation", (json_int_t)field_number(signer, "generation"),
                          "expires", (json_int_t)field_number(signer, "expires"), "rotating",
                          registry_is_rotating(t->registry), "behind",
                          registry_behind(t->registry, time(NULL)), "secured",
                          json_is_true(registry_setting(t->registry, "secured")), "lifetime_s",
                          json_integer_value(registry_setting(t->registry, "lifetime"))));
    json_object_update_new(r->out,
                           json_pack("{so ss so sb sI so}", "lapsed_clients", expired, "responder",
                                     t->self.name, "unreached", unreached_list(t->unreached),
                                     "has_majority", sync_is_fresh(t), "majority_at",
                                     (json_int_t)t->majority_at, "split", split_describe(t)));
    successors_describe(t, json_object_get(r->out, "split"));
    json_object_set_new(r->out, "silent", silent);
    json_object_set_new(r->out, "incomplete_removal", exposure_describe(t));
    return 0;
}

int op_finish_securing(struct trustd *t, struct request *r)
{
    registry_set(t->registry, "secured", json_true(), time(NULL));
    return sync_after(t, r);
}

static bool has_same_destination(const json_t *a, const json_t *b)
{
    static const char *const fields[] = {"location", "endpoint", "recipients"};

    for (size_t i = 0; i < ARRAY_LEN(fields); i++) {
        const json_t *first = json_object_get(a, fields[i]),
                     *second = json_object_get(b, fields[i]);

        if (first != second && !json_equal(first, second))
            return false;
    }
    return true;
}

/* A majority was just heard, so the record's version exceeds every acknowledged one, whatever the clock.
 * A caller that has missed a change must not undo it: that could end the encryption. */
int op_offsite(struct trustd *t, struct request *r)
{
    CLEANUP(offsite_settings_fini) struct offsite_settings checked = {0};
    json_t *settings = json_object_get(r->in, "settings");
    const json_t *previous = json_object_get(r->in, "previous");
    const json_t *present = registry_setting(t->registry, OFFSITE_REGISTRY_SETTING);
    char error[OFFSITE_ERROR_BYTES];

    if (previous != NULL && present != NULL && !json_equal(present, previous) &&
        !json_equal(present, settings))
        return trust_fail(&r->error, TRUST_CONFLICT,
                          "the settings were changed on another member, so nothing was done. Make "
                          "sure that conclave-trust runs on this host, and try again");
    if (!json_is_null(settings) && offsite_settings_from_json(settings, &checked, error) < 0)
        return trust_fail(&r->error, TRUST_INVALID, "%s", error);
    if (field_flag(r->in, "check_absent") && *t->unreached != '\0' && json_is_object(present) &&
        !has_same_destination(present, settings))
        return trust_fail(&r->error, TRUST_CONFLICT,
                          "port %u of %s does not respond, so uploads from there could go on with "
                          "the earlier location and encryption. Nothing was changed. Bring the "
                          "member back or remove it first. To go ahead anyway, add --ignore-absent",
                          t->self.trust_port, t->unreached);
    registry_set(t->registry, OFFSITE_REGISTRY_SETTING, json_deep_copy(settings), time(NULL));
    return sync_after(t, r);
}
