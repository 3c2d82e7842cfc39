/* See etcd_password.h. */
#include "restore/etcd_password.h"

#include <string.h>
#include "lib/util/buf.h"
#include "lib/util/text/go_text.h"
#include "lib/util/macros.h"
#include "restore/report.h"
#include "lib/auth/auth_password.h"

/* etcd stores any hash that a client sends, and one of a higher cost could take days to check. */
static bool is_affordable(struct bytes hash)
{
    return hash.len > 7 && memcmp(hash.data, "$2", 2) == 0 && memcmp(hash.data + 3, "$16", 3) <= 0;
}

struct bytes etcd_password_import(struct bytes user, struct bytes hash)
{
    CLEANUP(buf_fini) struct buf text = BUF_INIT;

    if (!is_affordable(hash) || !auth_password_matches(BYTES_EMPTY, hash))
        return hash;
    buf_appendf(&text, "in this member's etcd, the user ");
    go_text_json(&text, user);
    buf_appendf(&text, " has the empty password, so anybody can log in. Set a new password");
    buf_append_u8(&text, '\0');
    report(REPORT_WARNING, (const char *)text.data);
    return AUTH_EMPTY_PASSWORD_HASH;
}
