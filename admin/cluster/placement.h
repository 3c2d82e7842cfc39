/*
 * Whether this host is the one that its keys name, or a copy or a host that has lost its address
 * (lib/trust/machine.h), and what its user is told then.
 */
#ifndef CONCLAVE_ADMIN_PLACEMENT_H
#define CONCLAVE_ADMIN_PLACEMENT_H

#include "admin/host/config.h"
#include "admin/json/trustd_messages.h"
#include "lib/trust/machine.h"

struct placement {
    enum trust_placement kind;
    bool original_responds; /* on another machine; the kind is then TRUST_COPIED */
    char *text, *advice;    /* NULL at home */
};

/* `settings` may be empty. A host without keys is at home. Reports nothing. */
struct placement placement_find(const struct admin_settings *settings);
void placement_fini(struct placement *s);
/* Reports the text and the advice, and returns -1. */
int placement_fail(const struct placement *s);
/* Fails unless this host is at home. Whatever else it did would be done in another host's name. */
int placement_require_home(void);

/* What is wrong with the addresses and machines of the hosts in trustd's overview, and with this
 * host's file: one sentence each. */
struct texts placement_list_problems(struct arena *pool, const struct admin_settings *settings,
                                     const struct overview *overview);

#endif
