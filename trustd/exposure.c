/*
 * Who still trusts a former member. Its removal is incomplete for as long as anybody does.
 *
 * A host gets a certificate of a later CA only together with the news, and its report keeps naming the
 * CA of the last one that it has shown, also after that CA is dropped. So all of this follows from the
 * registry, and every member says the same.
 */
#include <time.h>
#include "lib/trust/numbers.h"
#include "trustd/trustd.h"

struct exposure {
    const json_t *registry;
    int64_t former_ca_hosts; /* counted once, since every host is compared with it */
    json_t *authorities;     /* an object whose keys are the exposed CAs that are still in use */
};

static int64_t count_excluded(const json_t *registry, const char *authority)
{
    return bounded(registry_ca(registry, authority).excludes);
}

static bool note_authority(struct exposure *x, const char *id)
{
    if (!ca_is_exposed(registry_ca(x->registry, id), x->former_ca_hosts))
        return false;
    json_object_set_new(x->authorities, id, json_true());
    return true;
}

static void add_name(json_t *names, struct host_record host)
{
    if (!list_has_text(names, host.name))
        json_array_append_new(names, json_string(host.name));
}

/* A certificate of a dropped CA opens nothing, but its holder has that CA until it is given another. */
static json_t *list_clients(struct exposure *x)
{
    CLEANUP(certificate_list_fini) struct certificate_list certificates =
        chain_client_certificates(x->registry);
    json_auto_t *newest = json_object();
    json_t *names = json_array();

    for (size_t i = 0; i < certificates.count; i++) {
        struct certificate_record one = certificates.items[i];
        struct host_record client = registry_host(x->registry, one.key);
        int64_t excluded = count_excluded(x->registry, one.anchor);

        if (excluded > field_number(newest, client.name))
            json_object_set_new(newest, client.name, json_integer(excluded));
    }
    for (size_t i = 0; i < certificates.count; i++) {
        struct certificate_record one = certificates.items[i];
        struct host_record client = registry_host(x->registry, one.key);
        const char *anchor = one.anchor;

        if (one.expires >= time(NULL) &&
            (registry_trusts(x->registry, anchor) ||
             count_excluded(x->registry, anchor) == field_number(newest, client.name)) &&
            note_authority(x, anchor))
            add_name(names, client);
    }
    return names;
}

static int64_t departed_at(const json_t *registry, const char *id)
{
    struct host_record host = registry_host(registry, id);

    if (host.is_dismissed)
        return host.version;
    return MAX(host.version,
               MAX(registry_removal(registry, id).version, registry_lost(registry, id).version));
}

/* Adds those that have gone since this CA was made. A CA of 0.3.0 records only how many had gone before
 * it, so the times of the departures then decide. A host that has gone twice counts once, which may name
 * one too many there. */
static void add_former_ca_hosts(json_t *names, const json_t *registry, const char *authority)
{
    json_auto_t *left = registry_departures_since(registry, authority);
    int64_t count = registry_count_former_ca_hosts(registry) - count_excluded(registry, authority);

    for (; count > 0 && json_object_size(left) > 0; count--) {
        const char *id, *last = NULL;
        json_t *departures;

        json_object_foreach(left, id, departures) {
            if (last == NULL || departed_at(registry, id) > departed_at(registry, last))
                last = id;
        }
        add_name(names, registry_host(registry, last));
        json_object_del(left, last);
    }
}

json_t *exposure_describe(const struct trustd *t)
{
    json_auto_t *authorities = json_object(), *members = json_array();
    struct exposure x = {t->registry, registry_count_former_ca_hosts(t->registry), authorities};
    json_auto_t *hosts = json_array(), *unrevoked = json_array(), *clients = list_clients(&x);
    bool is_ca_trusted = false;
    const char *id;
    json_t *unused;

    FOR_EACH_CA(ca, t->registry)
        is_ca_trusted |= ca.is_trusted && note_authority(&x, ca.id);
    FOR_EACH_HOST(host, t->registry) {
        if (!host.is_live || host.role == TRUST_CLIENT)
            continue;
        if (registry_membership(t->registry, host.id).revoke_at != 0)
            add_name(unrevoked, host);
        else if (note_authority(&x, registry_last_report(t->registry, host.id).authority))
            add_name(hosts, host);
    }
    if (json_object_size(authorities) == 0 && json_array_size(unrevoked) == 0)
        return json_null();
    json_object_foreach(authorities, id, unused)
        add_former_ca_hosts(members, t->registry, id);
    return describe_incomplete_removal(
        &(struct incomplete_removal){.members = TAKE(members),
                                     .unrevoked = TAKE(unrevoked),
                                     .hosts = TAKE(hosts),
                                     .clients = TAKE(clients),
                                     .is_ca_trusted = is_ca_trusted});
}
