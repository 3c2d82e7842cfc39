/* The hosts of a `cluster:` block, and which of them this machine is. Errors are those of settings.h. */
#ifndef CONCLAVE_SETTINGS_PLAN_H
#define CONCLAVE_SETTINGS_PLAN_H

#include "lib/util/cluster/hosts.h"
#include "lib/settings/settings.h"

struct plan {
    struct hosts hosts; /* the members, then the spares */
    size_t member_count;
    const struct host *self; /* NULL: this machine is none of them */
    struct host own;         /* `self`, if a role or the data directory gives it */
    bool is_standby;
    bool is_managed; /* every port requires a certificate */
};

/* Sets `self` from cluster.role and cluster.address, if they are given. */
int plan_read_role(const struct settings *s, struct plan *plan, struct settings_error *e);
/* Sets `self` for a host without a role, from its data directory and its addresses. Sets s->awaited
 * if the host seems to be none of them, but that may still change. */
int plan_find_self(struct settings *s, struct plan *plan, struct settings_error *e);
/* The IP addresses at which `self` listens; none if the settings say where. Sets s->awaited if the
 * machine does not have them yet. */
int plan_list_addresses(struct settings *s, const struct plan *plan, struct url_list *ret_ips,
                        struct settings_error *e);

#endif
