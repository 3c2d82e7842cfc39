/* Copies a member's relayed revocations into the trust directory; see revocations.h. */
#include "admin/recovery/revocations.h"

#include <glob.h>
#include <stdlib.h>
#include "admin/cli/output.h"
#include "admin/host/system.h"
#include "admin/membership/managed.h"
#include "lib/datadir/names.h"
#include "lib/tls/tls.h"
#include "lib/trust/host.h"
#include "lib/util/xmalloc.h"

int revocations_save(const struct managed *m)
{
    const char *base = admin_setting(&m->settings, "runtime-dir");
    CLEANUP(freep) char *pattern =
        xasprintf("%s/" DATA_RUN_PREFIX "*", *base != '\0' ? base : admin_path(ADMIN_RUNTIME_DIR));
    CLEANUP(globfree) glob_t found = {0};
    struct trust_error e;

    if (!m->is_enrolled || glob(pattern, 0, NULL, &found) != 0)
        return 0;
    for (size_t i = 0; i < found.gl_pathc; i++)
        if (trust_add_revoked(m->trust_dir, found.gl_pathv[i], TLS_RELAYED_FILE, &e) < 0)
            return admin_fail("cannot save the member's revoked keys: %s", e.text);
    return 0;
}
