/* Lease IDs as hexadecimal text. A client can choose a negative one. */
#ifndef CONCLAVE_CTL_LEASE_ID_H
#define CONCLAVE_CTL_LEASE_ID_H

#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include "lib/cli/ctl_flags.h"

struct lease_id_text {
    char text[sizeof("-8000000000000000")];
};

/* As Go's %016x, whose width includes the sign. */
static inline struct lease_id_text lease_id_format(int64_t id)
{
    struct lease_id_text t;

    if (id < 0)
        (void)snprintf(t.text, sizeof(t.text), "-%015" PRIx64, 0 - (uint64_t)id);
    else
        (void)snprintf(t.text, sizeof(t.text), "%016" PRIx64, (uint64_t)id);
    return t;
}

/* As ctl_parse_int. It also takes the unsigned form, which the audit log and `history` show. */
static inline int lease_id_parse(const char *text, int64_t *ret, char **ret_error)
{
    char *why = NULL;
    uint64_t id;

    if (ctl_parse_uint(text, 16, &id, &why) == 0) {
        *ret = (int64_t)id;
        return 0;
    }
    free(why);
    return ctl_parse_int(text, 16, ret, ret_error);
}

#endif
