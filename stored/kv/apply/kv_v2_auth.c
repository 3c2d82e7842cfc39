/* See kv_v2.h. */
#include "stored/kv/apply/kv_v2.h"

#include "lib/proto/outcome.h"
#include "lib/util/macros.h"
#include "stored/auth_store/auth_stamp.h"
#include "stored/kv/apply/kv_auth.h"
#include "stored/kv/kv_internal.h"

static int who_is(struct kv *kv, struct bytes stamp, struct auth_identity *ret_who)
{
    return auth_stamp_verify(&kv->auth_stamps, &kv->auth, stamp, ret_who) &&
                   (ret_who->name.len == 0 || ret_who->of_v2)
               ? OUT_OK
               : OUT_PERMISSION_DENIED;
}

static bool is_old(const struct kv *kv, const struct auth_identity *who)
{
    return who->name.len > 0 && who->revision != kv->v2.auth.revision;
}

int kv_v2_may_still(struct kv *kv, struct bytes stamp, const struct v2_access *access)
{
    struct auth_identity who;

    if (LIKELY(!kv->v2.auth.enabled))
        return OUT_OK;
    return who_is(kv, stamp, &who) == OUT_OK && v2_auth_may(&kv->v2.auth, who.name, access)
               ? OUT_OK
               : OUT_PERMISSION_DENIED;
}

int kv_v2_may(struct kv *kv, struct bytes stamp, const struct v2_access *access)
{
    struct auth_identity who;

    if (LIKELY(!kv->v2.auth.enabled))
        return OUT_OK;
    if (who_is(kv, stamp, &who) == OUT_OK && is_old(kv, &who))
        return OUT_AUTH_OLD_REVISION;
    return kv_v2_may_still(kv, stamp, access);
}

int kv_v2_is_root(struct kv *kv, struct bytes stamp)
{
    struct auth_identity who;
    int outcome;

    if (!kv->v2.auth.enabled)
        return OUT_OK;
    outcome = who_is(kv, stamp, &who);
    if (outcome != OUT_OK)
        return outcome;
    if (is_old(kv, &who))
        return OUT_AUTH_OLD_REVISION;
    return v2_auth_is_root(&kv->v2.auth, who.name) ? OUT_OK : OUT_PERMISSION_DENIED;
}

int kv_v2_make_stamp(struct kv *kv, struct bytes user, struct buf *stamp)
{
    return kv_auth_make_stamp(
        kv, &(struct auth_identity){.name = user, .revision = kv->v2.auth.revision, .of_v2 = true},
        stamp);
}
