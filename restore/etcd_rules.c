/*
 * See etcd_rules.h. Apart from inverted ranges, stored is nowhere more lenient than etcd. So only an
 * entry that it has refused can be ambiguous, and the state is then still the one before that entry.
 * The exceptions concern keys whose lease was missing (stored/kv/apply/kv_orphans.h), and
 * a database that is ahead of its index (etcd_first_write.h).
 */
#include "restore/etcd_rules.h"

#include <errno.h>
#include <inttypes.h>
#include <stdio.h>

#include "lib/etcd/fields.h"
#include "lib/etcd/kv_check.h"
#include "lib/etcd/rpc.pb-c.h"
#include "lib/etcd/txn_checks.h"
#include "lib/proto/entry.h"
#include "lib/proto/messages.h"
#include "lib/proto/outcome.h"
#include "lib/util/arena.h"
#include "lib/util/macros.h"
#include "lib/util/xmalloc.h"
#include "lib/wire/pb.h"
#include "stored/auth_store/auth_store.h"
#include "stored/kv/kv.h"
#include "stored/kv/apply/kv_auth.h"
#include "stored/kv/apply/kv_orphans.h"
#include "stored/kv/apply/store_alarms.h"
#include "stored/lease_table/lease_table.h"

enum { FIRST_MINOR = 4, SERIES_COUNT = 4, NEVER = 1000 };

/* For each change, the first patch release of 3.4, 3.5, 3.6 and 3.7 that has it. */
typedef int etcd_change[SERIES_COUNT];
static const etcd_change checks_nested_txns = {42, 28, 9, 0};  /* GHSA-rfx7-8w68-q57q */
static const etcd_change checks_put_options = {44, 30, 11, 0}; /* GHSA-x35m-3gp4-4fh5 */
static const etcd_change root_revokes_any_lease = {27, 10, 0, 0};
static const etcd_change refuses_empty_permissions = {25, 8, 0, 0};
static const etcd_change checks_during_alarms = {NEVER, NEVER, 0, 0};
static const etcd_change counts_nested_puts = {NEVER, NEVER, NEVER, 1};

static bool surely_has(const struct etcd_rules *rules, const etcd_change change)
{
    return rules->minor >= FIRST_MINOR + SERIES_COUNT ||
           (rules->minor >= FIRST_MINOR && rules->patch >= change[rules->minor - FIRST_MINOR]);
}

static bool surely_lacks(const struct etcd_rules *rules, const etcd_change change)
{
    return rules->minor != 0 && !surely_has(rules, change);
}

struct etcd_rules etcd_rules_of(const char *version, bool is_3_5_or_later, uint64_t election_ms)
{
    /* The shortest TTL is one and a half election timeouts. */
    struct etcd_rules rules = {.lease_ttl_min = (int64_t)((election_ms * 3 / 2 + 999) / 1000),
                               .is_3_5_or_later = is_3_5_or_later};

    if (version == NULL || sscanf(version, "3.%3d.%3d", &rules.minor, &rules.patch) != 2 ||
        rules.minor < FIRST_MINOR || rules.patch < 0)
        rules.minor = rules.patch = 0;
    return rules;
}

uint64_t etcd_omitted_txn_checks(const struct etcd_rules *rules)
{
    return (surely_lacks(rules, checks_nested_txns) ? TXN_CHECK_NESTED : 0U) |
           (surely_lacks(rules, checks_put_options) ? TXN_CHECK_PUT_OPTIONS : 0U);
}

bool etcd_keeps_empty_password(const struct etcd_rules *rules)
{
    return rules->is_3_5_or_later || rules->minor > FIRST_MINOR;
}

/* ---- ambiguous entries ---- */

struct applied {
    const struct etcd_rules *rules;
    struct kv *kv;
    struct proto_payload payload;
    int outcome;
};

static bool has_alarm(const struct applied *a, enum store_alarm_type type)
{
    return store_alarms_is_active(kv_alarms(a->kv), type);
}

static bool has_put(const struct kv_op *ops, size_t count)
{
    for (size_t i = 0; i < count; i++)
        if (ops[i].type == KV_OP_PUT)
            return true;
    return false;
}

/* Whether every release refuses the entry during a NOSPACE alarm. */
static bool needs_space(const struct proto_payload *p)
{
    CLEANUP(arena_fini) struct arena arena = ARENA_INIT;
    struct kv_txn_request txn;

    if (p->kind != PROTO_KIND_TXN)
        return p->kind == PROTO_KIND_PUT || p->kind == PROTO_KIND_LEASE_GRANT ||
               p->kind == PROTO_KIND_LEASE_GRANT_RESERVED;
    return kv_decode_txn(p->body, SIZE_MAX, &arena, &txn) == OUT_OK &&
           (has_put(txn.success, txn.success_count) || has_put(txn.failure, txn.failure_count));
}

static bool is_invalid(const struct applied *a)
{
    enum proto_kind kind = a->payload.kind;

    return (kind == PROTO_KIND_PUT || kind == PROTO_KIND_DELETE_RANGE || kind == PROTO_KIND_TXN) &&
           (a->outcome == OUT_MALFORMED || a->outcome == OUT_EMPTY_KEY ||
            a->outcome == OUT_INVALID_SORT_OPTION || a->outcome == OUT_TOO_MANY_OPS ||
            a->outcome == OUT_DUPLICATE_KEY || a->outcome == OUT_VALUE_PROVIDED ||
            a->outcome == OUT_LEASE_PROVIDED);
}

/* In 3.4 and 3.5, an alarm replaces all other checks, until an alarm ends or etcd restarts. */
static bool may_have_passed_an_alarm(const struct applied *a, bool is_denied)
{
    const struct proto_payload *p = &a->payload;
    bool is_full = has_alarm(a, STORE_ALARM_NOSPACE);

    if (surely_has(a->rules, checks_during_alarms))
        return false;
    if (p->kind == PROTO_KIND_ALARM)
        return is_full &&
               pb_find_u64(p->body, PB_ALARM_REQUEST__ACTION) ==
                   ETCDSERVERPB__ALARM_REQUEST__ALARM_ACTION__DEACTIVATE &&
               pb_find_u64(p->body, PB_ALARM_REQUEST__ALARM) == STORE_ALARM_CORRUPT;
    if (has_alarm(a, STORE_ALARM_CORRUPT))
        return is_denied || a->outcome == OUT_CORRUPT;
    return is_full && is_denied && !needs_space(p);
}

static bool passes_fewer_txn_checks(const struct applied *a)
{
    struct proto_payload lenient = a->payload;

    lenient.request_id |= TXN_CHECK_NESTED | TXN_CHECK_PUT_OPTIONS;
    return kv_auth_admit_entry(a->kv, &lenient) == OUT_OK;
}

static const struct auth_user *user_of(const struct applied *a)
{
    struct proto_carried who;

    return proto_carried_read(&a->payload, &who) ? auth_store_user(kv_auth_store(a->kv), who.user)
                                                 : NULL;
}

static bool is_of_root(const struct applied *a)
{
    return user_of(a) != NULL && auth_user_is_root(user_of(a));
}

/* etcd's search for the key's permission may stop at one between the two ends of an inverted range.
 * That depends on how its tree of permissions is balanced. */
static bool spans_permission(const struct applied *a, struct bytes key, struct bytes range_end)
{
    const struct auth_user *user = user_of(a);

    for (size_t i = 0; kv_range_is_empty(key, range_end) && i < user->role_count; i++) {
        const struct auth_role *role =
            auth_store_role(kv_auth_store(a->kv), buf_bytes(&user->roles[i]));

        for (size_t k = 0; role != NULL && k < role->permission_count; k++) {
            struct bytes from = buf_bytes(&role->permissions[k].key);
            struct bytes to = buf_bytes(&role->permissions[k].range_end);

            if (bytes_cmp(range_end, from) <= 0 && bytes_cmp(from, key) < 0 &&
                !bytes_eq(to, BYTES_LIT("\0")) && bytes_cmp(to, key) <= 0)
                return true;
        }
    }
    return false;
}

static bool txn_spans_permission(const struct applied *a, const struct kv_txn_request *m)
{
    struct kv_compare compare;
    bool spans = false;

    for (size_t i = 0; !spans && i < m->compare_count; i++)
        spans = kv_decode_compare(m->compares[i], &compare) == OUT_OK &&
                spans_permission(a, compare.key, compare.range_end);
    for (size_t i = 0; !spans && i < m->success_count + m->failure_count; i++) {
        const struct kv_op *op =
            i < m->success_count ? &m->success[i] : &m->failure[i - m->success_count];

        /* A range and a deletion have their bounds in the same fields. */
        if (op->type == KV_OP_TXN)
            spans = txn_spans_permission(a, op->txn);
        else if (op->type != KV_OP_PUT)
            spans = spans_permission(a, pb_find_bytes(op->request, PB_RANGE_REQUEST__KEY),
                                     pb_find_bytes(op->request, PB_RANGE_REQUEST__RANGE_END));
    }
    return spans;
}

static bool may_have_denied_inverted_range(const struct applied *a)
{
    CLEANUP(arena_fini) struct arena arena = ARENA_INIT;
    struct kv_txn_request txn;

    return kv_auth_store(a->kv)->enabled && user_of(a) != NULL && !is_of_root(a) &&
           kv_decode_txn(a->payload.body, SIZE_MAX, &arena, &txn) == OUT_OK &&
           txn_spans_permission(a, &txn);
}

static const char *ambiguity_of_kind(const struct applied *a, bool is_denied)
{
    const struct proto_payload *p = &a->payload;

    switch (p->kind) {
    case PROTO_KIND_TXN:
        if (a->outcome == OUT_OK && may_have_denied_inverted_range(a))
            return "a txn with an inverted range that spans one of its user's permissions";
        if (is_denied && a->rules->minor == 0 && passes_fewer_txn_checks(a))
            return "a txn that only some releases of etcd permit";
        if (a->outcome == OUT_NO_SPACE && !needs_space(p) &&
            !surely_has(a->rules, counts_nested_puts))
            return "a txn with a nested put during a NOSPACE alarm";
        return NULL;
    case PROTO_KIND_LEASE_GRANT:
    case PROTO_KIND_LEASE_GRANT_RESERVED:
        /* A member whose database has the grant attaches the keys, and this one would not. */
        if (a->outcome == OUT_OK && kv_orphans_granted(a->kv) != 0)
            return "the grant of a lease that was missing, although keys name it";
        return NULL;
    case PROTO_KIND_LEASE_REVOKE:
        if (a->outcome == OUT_AUTH_OLD_REVISION && is_of_root(a) &&
            !surely_lacks(a->rules, root_revokes_any_lease))
            return "a lease that root revoked with an outdated token";
        return NULL;
    case PROTO_KIND_ROLE_GRANT_PERMISSION:
        if (a->outcome == OUT_INVALID_AUTH_MGMT && !surely_has(a->rules, refuses_empty_permissions))
            return "a permission with an empty range";
        return NULL;
    case PROTO_KIND_ROLE_REVOKE_PERMISSION: /* The import drops such permissions. */
        if (a->outcome == OUT_PERMISSION_NOT_GRANTED &&
            pb_find_bytes(p->body, PB_AUTH_ROLE_REVOKE_PERMISSION_REQUEST__KEY).len == 0)
            return "a permission with an empty key";
        return NULL;
    default:
        return NULL;
    }
}

static const char *ambiguity_of(const struct applied *a)
{
    bool is_denied = a->outcome == OUT_USER_EMPTY || a->outcome == OUT_PERMISSION_DENIED ||
                     a->outcome == OUT_AUTH_OLD_REVISION;

    if (is_invalid(a))
        return "a request that etcd accepted and Conclave finds invalid";
    if (may_have_passed_an_alarm(a, is_denied))
        return "a request during an alarm, when etcd 3.4 and 3.5 may skip their checks";
    return ambiguity_of_kind(a, is_denied);
}

int etcd_rules_check(const struct etcd_rules *rules, struct kv *kv, uint64_t index,
                     struct bytes payload, int outcome, char **ret_error)
{
    struct applied a = {.rules = rules, .kv = kv, .outcome = outcome};
    const char *ambiguity;

    if (proto_payload_decode(payload, &a.payload) != 0)
        return 0;
    ambiguity = ambiguity_of(&a);
    if (ambiguity == NULL)
        return 0;
    *ret_error = xasprintf(
        "entry %" PRIu64 " is only in etcd's log, and its effect is not certain (%s): %s%s", index,
        ambiguity,
        rules->minor == 0
            ? "set migrate-from-version to etcd's release, such as 3.5.16, or if that is not enough, "
            : "",
        ETCD_APPLY_IT_THERE);
    return -EBADMSG;
}
