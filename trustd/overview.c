/* What the registry tells `conclave status` and `doctor`, and the end of `conclave secure`. */
#include <time.h>
#include "trustd/trustd.h"

/* A standby and the member that it replaces keep their certificates, but exchange their parts. */
static const char *present_role(const json_t *host)
{
    if (registry_is_keeper(host))
        return "member";
    return field_flag(host, "dismissed") ? "standby" : field_text(host, "role");
}

static json_t *describe(const struct trustd *t, const char *id, const json_t *host)
{
    const json_t *report = registry_get(t->registry, "reports", id);
    const json_t *authority =
        registry_get(t->registry, "authorities", field_text(report, "authority"));

    return json_pack("{ss ss ss sb sI sI sI sI}", "name", field_text(host, "name"), "role",
                     present_role(host), "address", field_text(host, "address"), "keeper",
                     registry_is_keeper(host), "issued", (json_int_t)field_number(report, "issued"),
                     "expires", (json_int_t)field_number(report, "expires"), "seen",
                     (json_int_t)field_number(report, "seen"), "generation",
                     (json_int_t)field_number(authority, "generation"));
}

/* Client certificates are never renewed, so one that is no longer valid is of no interest. */
static bool is_valid(const struct trustd *t, const char *id)
{
    const json_t *report = registry_get(t->registry, "reports", id);

    return field_number(report, "expires") >= time(NULL) &&
           !field_flag(registry_get(t->registry, "authorities", field_text(report, "authority")),
                       "retired");
}

int op_overview(struct trustd *t, struct request *r)
{
    const json_t *signer = registry_get(t->registry, "authorities", registry_signer(t->registry));
    json_t *hosts = json_array(), *clients = json_array(), *host;
    json_t *lapsed = json_array();
    const char *id;

    json_object_set_new(r->out, "lapsed_clients", lapsed);
    json_object_foreach(registry_table(t->registry, "hosts"), id, host) {
        bool is_client = field_is(host, "role", "client");

        if (registry_is_live(host) && (!is_client || is_valid(t, id)))
            json_array_append_new(is_client ? clients : hosts, describe(t, id, host));
        else if (registry_is_live(host)) /* Its connections may still be open. */
            json_array_append_new(lapsed, json_pack("{ss}", "name", field_text(host, "name")));
    }
    json_object_update_new(
        r->out, json_pack("{so so s{sI sI sb so} sb sI}", "hosts", hosts, "clients", clients,
                          "authority", "generation", (json_int_t)field_number(signer, "generation"),
                          "expires", (json_int_t)field_number(signer, "expires"), "rotating",
                          registry_is_rotating(t->registry), "behind",
                          registry_behind(t->registry, time(NULL)), "secured",
                          json_is_true(registry_setting(t->registry, "secured")), "lifetime_s",
                          json_integer_value(registry_setting(t->registry, "lifetime"))));
    return 0;
}

int op_finish_securing(struct trustd *t, struct request *r)
{
    if (sync_before(t, &r->error) < 0)
        return -1;
    registry_set(t->registry, "secured", json_true(), time(NULL));
    return sync_after(t, r);
}
