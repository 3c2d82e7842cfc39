/* This host's part in the agreement on the last state (lib/proto/freeze.h), by the admin socket. */
#ifndef CONCLAVE_ADMIN_ADOPT_RETURN_VOTE_H
#define CONCLAVE_ADMIN_ADOPT_RETURN_VOTE_H

#include <stdbool.h>
#include <stdint.h>
#include "admin/json/etcd_messages.h"
#include "lib/proto/freeze.h"
#include "lib/trust/error.h"

/* What the local member has applied. No function here reports a failure. */
struct vote {
    const char *socket;
    struct arena pool;
    struct etcd_alarms rows;
    struct trust_error error; /* of the last request that failed */
};

void vote_fini(struct vote *v);
/* Replaces the rows. After a failure they stay, and the request may or may not take effect. */
bool vote_send(struct vote *v, enum etcd_alarm_action action, enum freeze_row row, uint64_t number);
bool vote_read(struct vote *v);

bool vote_has_any(const struct vote *v, enum freeze_row row);
bool vote_has(const struct vote *v, enum freeze_row row, uint64_t number);
/* Whether the row exists for this host's member. */
bool vote_has_own(const struct vote *v, enum freeze_row row);
size_t vote_count(const struct vote *v, enum freeze_row row);
/* Of a type with at most one row; 0 without it. */
uint64_t vote_number(const struct vote *v, enum freeze_row row);

/* The list is empty if the member does not respond. */
struct etcd_members vote_list_members(struct vote *v, struct arena *pool);
bool vote_get_status(struct vote *v, struct etcd_status *ret);

#endif
