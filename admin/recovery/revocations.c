/* Copies a member's relayed revocations into the trust directory; see revocations.h. */
#include "admin/recovery/revocations.h"

#include <stdlib.h>
#include "admin/cli/output.h"
#include "admin/membership/managed.h"
#include "lib/datadir/names.h"
#include "lib/trust/host.h"
#include "lib/util/xmalloc.h"

int revocations_save(const struct managed *m)
{
    CLEANUP(freep) char *dir = xasprintf("%s/" DATA_MEMBER, m->data_dir);
    struct trust_error e;

    if (m->is_enrolled && trust_add_revoked(m->trust_dir, dir, DATA_REVOKED, &e) < 0)
        return admin_fail("cannot save the member's revoked keys: %s", e.text);
    return 0;
}
