/*
 * Certificate policies (RFC 5280 section 6.1). No policy is asked for, so the tree of that section
 * shrinks to one set: the policies that the next certificate may name. X509_policy_check differs from
 * Go in how it treats a leaf's mappings, self-issued certificates, and anyPolicy after a mapping.
 */
#include "lib/tls/tls_internal.h"

#include "lib/util/macros.h"

struct state {
    STACK_OF(ASN1_OBJECT) * expected; /* NULL: a certificate above has no policies */
    /* How many more certificates may lack a valid policy, map one, or use anyPolicy. */
    int64_t may_lack, may_map, may_use_any;
};

static void set_freep(STACK_OF(ASN1_OBJECT) * *set)
{
    sk_ASN1_OBJECT_pop_free(*set, ASN1_OBJECT_free);
}

static bool has(const STACK_OF(ASN1_OBJECT) * set, const ASN1_OBJECT *policy)
{
    for (int i = 0; i < sk_ASN1_OBJECT_num(set); i++)
        if (OBJ_cmp(sk_ASN1_OBJECT_value(set, i), policy) == 0)
            return true;
    return false;
}

static bool has_any(const STACK_OF(ASN1_OBJECT) * set)
{
    return has(set, OBJ_nid2obj(NID_any_policy));
}

static void add(STACK_OF(ASN1_OBJECT) * set, const ASN1_OBJECT *policy)
{
    ASN1_OBJECT *copy;

    if (!has(set, policy) &&
        (set == NULL || (copy = OBJ_dup(policy)) == NULL || sk_ASN1_OBJECT_push(set, copy) <= 0))
        PANIC("OpenSSL is out of memory");
}

static void replace_expected(struct state *s, STACK_OF(ASN1_OBJECT) * set)
{
    set_freep(&s->expected);
    s->expected = set;
}

static void take_policies(struct state *s, X509 *cert, bool may_use_any)
{
    CLEANUP(set_freep) STACK_OF(ASN1_OBJECT) *own = tls_cert_policies(cert);
    bool expects_any = has_any(s->expected), keeps_all = may_use_any && has_any(own);
    STACK_OF(ASN1_OBJECT) * valid;

    if (sk_ASN1_OBJECT_num(own) <= 0 || s->expected == NULL) {
        replace_expected(s, NULL);
        return;
    }
    valid = keeps_all ? TAKE(s->expected) : sk_ASN1_OBJECT_new_null();
    for (int i = 0; i < sk_ASN1_OBJECT_num(own); i++) {
        const ASN1_OBJECT *policy = sk_ASN1_OBJECT_value(own, i);

        if (OBJ_obj2nid(policy) != NID_any_policy && (expects_any || has(s->expected, policy)))
            add(valid, policy);
    }
    replace_expected(s, valid);
}

static bool is_mapped(const POLICY_MAPPINGS *mappings, const ASN1_OBJECT *policy)
{
    for (int i = 0; i < sk_POLICY_MAPPING_num(mappings); i++)
        if (OBJ_cmp(sk_POLICY_MAPPING_value(mappings, i)->issuerDomainPolicy, policy) == 0)
            return true;
    return false;
}

/* A mapped policy is replaced, or dropped where mapping is inhibited. False: anyPolicy is mapped. */
static bool take_mappings(struct state *s, X509 *ca)
{
    POLICY_MAPPINGS *mappings;
    STACK_OF(ASN1_OBJECT) * next;
    bool is_valid = true;

    if (s->expected == NULL || (mappings = tls_decode_extension(ca, NID_policy_mappings)) == NULL)
        return true;
    next = sk_ASN1_OBJECT_new_null();
    for (int i = 0; i < sk_ASN1_OBJECT_num(s->expected); i++)
        if (!is_mapped(mappings, sk_ASN1_OBJECT_value(s->expected, i)))
            add(next, sk_ASN1_OBJECT_value(s->expected, i));
    for (int i = 0; s->may_map > 0 && i < sk_POLICY_MAPPING_num(mappings); i++) {
        const POLICY_MAPPING *m = sk_POLICY_MAPPING_value(mappings, i);

        is_valid = is_valid && OBJ_obj2nid(m->issuerDomainPolicy) != NID_any_policy &&
                   OBJ_obj2nid(m->subjectDomainPolicy) != NID_any_policy;
        if (has_any(s->expected) || has(s->expected, m->issuerDomainPolicy))
            add(next, m->subjectDomainPolicy);
    }
    sk_POLICY_MAPPING_pop_free(mappings, POLICY_MAPPING_free);
    replace_expected(s, next);
    return is_valid;
}

/* A negative limit counts as none. */
static void count_down(int64_t *count, bool counts, const ASN1_INTEGER *limit)
{
    int64_t value;

    *count -= counts && *count > 0;
    if (limit != NULL && ASN1_INTEGER_get_int64(&value, limit) == 1 && value >= 0)
        *count = MIN(*count, value);
}

static void take_limits(struct state *s, X509 *cert, bool counts)
{
    POLICY_CONSTRAINTS *limits = tls_decode_extension(cert, NID_policy_constraints);
    ASN1_INTEGER *any = tls_decode_extension(cert, NID_inhibit_any_policy);

    count_down(&s->may_lack, counts, limits != NULL ? limits->requireExplicitPolicy : NULL);
    count_down(&s->may_map, counts, limits != NULL ? limits->inhibitPolicyMapping : NULL);
    count_down(&s->may_use_any, counts, any);
    POLICY_CONSTRAINTS_free(limits);
    ASN1_INTEGER_free(any);
}

bool tls_policies_are_valid(const STACK_OF(X509) * chain)
{
    int count = sk_X509_num(chain);
    struct state s = {sk_ASN1_OBJECT_new_null(), count, count, count};
    bool is_valid = true;

    add(s.expected, OBJ_nid2obj(NID_any_policy));
    for (int i = count - 2; is_valid && i >= 0; i--) {
        X509 *cert = sk_X509_value(chain, i);
        bool is_renewal =
            i > 0 && tls_is_same_name(X509_get_subject_name(cert), X509_get_issuer_name(cert));

        take_policies(&s, cert, s.may_use_any > 0 || is_renewal);
        is_valid = i == 0 || take_mappings(&s, cert);
        take_limits(&s, cert, !is_renewal);
    }
    is_valid = is_valid && (s.may_lack > 0 || sk_ASN1_OBJECT_num(s.expected) > 0);
    replace_expected(&s, NULL);
    return is_valid;
}
