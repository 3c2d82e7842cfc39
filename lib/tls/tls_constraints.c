/*
 * Name constraints (RFC 5280 section 4.2.1.10) as Go applies them: to the DNS names, addresses,
 * e-mail addresses and URIs among the subject alternative names, and never to the subject. OpenSSL's
 * own check also constrains the subject and its common name, and reads a domain differently.
 */
#include "lib/tls/tls_internal.h"

#include <ctype.h>
#include <openssl/x509v3.h>
#include <stdlib.h>
#include <string.h>
#include <strings.h>
#include "lib/util/macros.h"
#include "lib/util/xmalloc.h"

enum { MAPPED_PREFIX_BYTES = 12 };

/* ---- syntax ---- */

bool tls_is_ascii(const ASN1_STRING *text)
{
    for (int i = 0; i < ASN1_STRING_length(text); i++)
        if (ASN1_STRING_get0_data(text)[i] >= 0x80)
            return false;
    return true;
}

static bool is_textual(const GENERAL_NAME *name)
{
    return name->type == GEN_DNS || name->type == GEN_EMAIL || name->type == GEN_URI;
}

static bool is_known(const GENERAL_NAME *name)
{
    return is_textual(name) || name->type == GEN_IPADD;
}

/* NULL if it has a zero byte. */
static const char *text_of(const GENERAL_NAME *name)
{
    const char *text = (const char *)ASN1_STRING_get0_data(name->d.ia5);

    return strlen(text) == (size_t)ASN1_STRING_length(name->d.ia5) ? text : NULL;
}

/* The empty domain is valid. */
static bool is_domain(const char *text)
{
    for (const char *c = text; *c != '\0'; c++)
        if (*c <= ' ' || *c > '~' || (*c == '.' && (c == text || c[1] == '.' || c[1] == '\0')))
            return false;
    return true;
}

/* NULL if it is no mailbox. Quoted local parts are not supported. */
static const char *domain_of_mailbox(const char *text)
{
    size_t len = strspn(text, TLS_ALPHANUMERIC "!#$%&'*+-/=?^_`{|}~.");
    CLEANUP(freep) char *local = xstrndup(text, len);

    return len > 0 && text[len] == '@' && is_domain(local) && is_domain(text + len + 1)
               ? text + len + 1
               : NULL;
}

static bool has_valid_escapes(const char *text, size_t len)
{
    for (size_t i = 0; i < len; i++)
        if (text[i] == '%' && !(isxdigit((uint8_t)text[i + 1]) && isxdigit((uint8_t)text[i + 2])))
            return false;
    return true;
}

/* Cuts off the port. Only outside of HTTP may a host have colons of its own, as in a list of hosts. */
static bool is_valid_host(char *host, bool is_http)
{
    char *close = *host == '[' ? strrchr(host, ']') : NULL;
    char *port = close != NULL ? close + 1 : is_http ? strchr(host, ':') : strrchr(host, ':');

    if (!is_domain(host) || strpbrk(host, "%\\^`{|}") != NULL ||
        strchr(host + (close != NULL), '[') != NULL)
        return false;
    if (port != NULL && *port != '\0') {
        if (*port != ':' || port[1 + strspn(port + 1, "0123456789")] != '\0')
            return false;
        *port = '\0';
    }
    return close == NULL || (strchr(host, ':') != NULL && tls_is_address(host));
}

/* "" if the URI has no host, and NULL if it is malformed. free() */
static char *host_of_uri(const char *uri)
{
    size_t scheme = isalpha((uint8_t)*uri) ? strspn(uri, TLS_ALPHANUMERIC "+-.") : 0;
    const char *rest = scheme > 0 && uri[scheme] == ':' ? uri + scheme + 1 : uri;
    const char *fragment = uri + strcspn(uri, "#");
    bool is_http = strncasecmp(uri, "http:", 5) == 0 || strncasecmp(uri, "https:", 6) == 0;
    CLEANUP(freep) char *authority = NULL;
    char *host;

    for (const char *c = uri; *c != '\0'; c++)
        if (iscntrl((uint8_t)*c))
            return NULL;
    if (!has_valid_escapes(fragment, strlen(fragment)))
        return NULL;
    if (rest != uri && *rest != '/')
        return xstrdup("");
    if (rest[strcspn(rest, ":/?#")] == ':' || !has_valid_escapes(rest, strcspn(rest, "?#")))
        return NULL;
    if (strncmp(rest, "//", 2) != 0)
        return xstrdup("");
    authority = xstrndup(rest + 2, strcspn(rest + 2, "/?#"));
    host = strrchr(authority, '@') != NULL ? strrchr(authority, '@') + 1 : authority;
    if (strspn(authority, TLS_ALPHANUMERIC "-._:~!$&'()*+,;=%@") < (size_t)(host - authority))
        return NULL;
    return is_valid_host(host, is_http) ? xstrdup(host) : NULL;
}

static bool is_valid_alt_name(const GENERAL_NAME *name)
{
    CLEANUP(freep) char *host = NULL;

    if (name->type == GEN_IPADD)
        return ASN1_STRING_length(name->d.ip) == 4 || ASN1_STRING_length(name->d.ip) == 16;
    if (is_textual(name) && !tls_is_ascii(name->d.ia5))
        return false;
    if (name->type == GEN_URI && text_of(name) != NULL)
        host = host_of_uri(text_of(name));
    return name->type != GEN_URI || host != NULL;
}

bool tls_alt_names_are_valid(const GENERAL_NAMES *names)
{
    for (int i = 0; i < sk_GENERAL_NAME_num(names); i++)
        if (!is_valid_alt_name(sk_GENERAL_NAME_value(names, i)))
            return false;
    return true;
}

/* An address, followed by a mask of leading ones. */
static bool is_network(const ASN1_OCTET_STRING *range)
{
    int len = ASN1_STRING_length(range);
    const uint8_t *bytes = ASN1_STRING_get0_data(range);
    bool previous = true;

    for (int i = len / 2 * 8; i < len * 8; i++) {
        bool bit = (bytes[i / 8] & (0x80 >> i % 8)) != 0;

        if (bit && !previous)
            return false;
        previous = bit;
    }
    return len == 8 || len == 32;
}

static bool is_valid_constraint(const GENERAL_NAME *base)
{
    const char *text;

    if (!is_textual(base))
        return base->type != GEN_IPADD || is_network(base->d.ip);
    text = text_of(base);
    if (text == NULL || (base->type == GEN_URI && tls_is_address(text)))
        return false;
    if (base->type == GEN_EMAIL && strchr(text, '@') != NULL)
        return domain_of_mailbox(text) != NULL;
    return is_domain(text[0] == '.' && text[1] != '\0' ? text + 1 : text);
}

static bool all_bases(const NAME_CONSTRAINTS *c, bool (*holds)(const GENERAL_NAME *base))
{
    const STACK_OF(GENERAL_SUBTREE) * lists[] = {c->permittedSubtrees, c->excludedSubtrees};

    for (size_t k = 0; k < ARRAY_LEN(lists); k++)
        for (int i = 0; i < sk_GENERAL_SUBTREE_num(lists[k]); i++)
            if (!holds(sk_GENERAL_SUBTREE_value(lists[k], i)->base))
                return false;
    return true;
}

bool tls_constraints_are_valid(const NAME_CONSTRAINTS *c)
{
    return (sk_GENERAL_SUBTREE_num(c->permittedSubtrees) > 0 ||
            sk_GENERAL_SUBTREE_num(c->excludedSubtrees) > 0) &&
           all_bases(c, is_valid_constraint);
}

bool tls_has_only_known_constraints(X509 *cert)
{
    NAME_CONSTRAINTS *c = tls_decode_extension(cert, NID_name_constraints);
    bool are_known = c != NULL && all_bases(c, is_known);

    NAME_CONSTRAINTS_free(c);
    return are_known;
}

bool tls_has_known_alt_name(X509 *cert)
{
    GENERAL_NAMES *names = tls_decode_extension(cert, NID_subject_alt_name);
    bool found = false;

    for (int i = 0; i < sk_GENERAL_NAME_num(names); i++)
        found = found || is_known(sk_GENERAL_NAME_value(names, i));
    GENERAL_NAMES_free(names);
    return found;
}

/* ---- matching ---- */

/* What a constraint on a textual name is compared with. NULL: nothing can be. free() */
static char *domain_of(const GENERAL_NAME *name)
{
    const char *text = text_of(name);
    CLEANUP(freep) char *host = NULL;

    if (text != NULL && name->type == GEN_EMAIL)
        text = domain_of_mailbox(text);
    if (text != NULL && name->type == GEN_URI) {
        host = host_of_uri(text);
        text = host != NULL && *host != '\0' && strchr(host, ':') == NULL && !tls_is_address(host)
                   ? host
                   : NULL;
    }
    return text != NULL && is_domain(text) ? xstrdup(text) : NULL;
}

/* A base with a leading dot covers only the names below it. A wildcard is excluded if any name that
 * it stands for is. */
static bool is_in_domain(const char *name, const char *base, bool is_excluded)
{
    size_t len = strlen(name), base_len = strlen(base);
    const char *parent = strchr(name, '.'), *base_parent = strchr(base, '.');

    if (is_excluded && *name == '*' && parent != NULL && base_parent != NULL &&
        strcasecmp(parent, base_parent) == 0)
        return true;
    return base_len <= len && strcasecmp(name + len - base_len, base) == 0 &&
           (base_len == 0 || base_len == len || *base == '.' || name[len - base_len - 1] == '.');
}

static bool is_mapped(const uint8_t *address, int len)
{
    static const uint8_t prefix[MAPPED_PREFIX_BYTES] = {[10] = 0xff, [11] = 0xff};

    return len == 16 && memcmp(address, prefix, sizeof(prefix)) == 0;
}

/* An IPv4 address in IPv6 form names the same host as the address itself, so an exclusion of either
 * form applies to it. Only a network of such addresses permits it. */
static bool is_in_network(const ASN1_OCTET_STRING *address, const ASN1_OCTET_STRING *range,
                          bool is_excluded)
{
    const uint8_t *a = ASN1_STRING_get0_data(address), *r = ASN1_STRING_get0_data(range);
    int len = ASN1_STRING_length(address), range_len = ASN1_STRING_length(range) / 2;

    if (is_excluded && is_mapped(a, len) && range_len == 4) {
        a += MAPPED_PREFIX_BYTES;
        len = 4;
    }
    if (range_len != len || (!is_excluded && is_mapped(a, len) != is_mapped(r, len)))
        return false;
    for (int i = 0; i < len; i++)
        if (((a[i] ^ r[i]) & r[len + i]) != 0)
            return false;
    return true;
}

/* A network may be written with host bits. Go looks only at the last one that begins at or below the
 * address, or else at the first, so it finds one that begins above the address only in that place. */
static bool go_overlooks(const ASN1_OCTET_STRING *address, const ASN1_OCTET_STRING *range,
                         const STACK_OF(GENERAL_SUBTREE) * list)
{
    const uint8_t *r = ASN1_STRING_get0_data(range);
    size_t len = (size_t)ASN1_STRING_length(address);

    if (memcmp(r, ASN1_STRING_get0_data(address), len) <= 0)
        return false;
    for (int i = 0; i < sk_GENERAL_SUBTREE_num(list); i++) {
        const GENERAL_NAME *other = sk_GENERAL_SUBTREE_value(list, i)->base;

        if (other->type == GEN_IPADD &&
            ASN1_STRING_length(other->d.ip) == ASN1_STRING_length(range) &&
            memcmp(ASN1_STRING_get0_data(other->d.ip), r, len) < 0)
            return true;
    }
    return false;
}

static bool is_within(const GENERAL_NAME *name, const char *domain, const GENERAL_NAME *base,
                      bool is_excluded)
{
    const char *text, *at;

    if (name->type == GEN_IPADD)
        return is_in_network(name->d.ip, base->d.ip, is_excluded);
    text = text_of(base);
    at = name->type == GEN_EMAIL ? strchr(text, '@') : NULL;
    /* RFC 5280 permits only that host here. Go 1.26 also permits the hosts below it, which its makers
     * count as vulnerabilities (CVE-2026-78664 and CVE-2026-78665). */
    if (at == NULL && !is_excluded && name->type != GEN_DNS && *text != '\0' && *text != '.')
        return strcasecmp(domain, text) == 0;
    if (at == NULL)
        return is_in_domain(domain, text, is_excluded);
    return strncmp(text_of(name), text, (size_t)(at - text) + 1) == 0 &&
           strcasecmp(domain, at + 1) == 0;
}

/* A list without an entry of the name's type does not restrict it. */
static bool passes(const GENERAL_NAME *name, const char *domain,
                   const STACK_OF(GENERAL_SUBTREE) * list, bool is_excluded)
{
    bool has_type = false;

    for (int i = 0; i < sk_GENERAL_SUBTREE_num(list); i++) {
        const GENERAL_NAME *base = sk_GENERAL_SUBTREE_value(list, i)->base;

        if (base->type != name->type)
            continue;
        if (is_within(name, domain, base, is_excluded) &&
            (is_excluded || name->type != GEN_IPADD || !go_overlooks(name->d.ip, base->d.ip, list)))
            return !is_excluded;
        has_type = true;
    }
    return is_excluded || !has_type;
}

static char *violation(const GENERAL_NAME *name, const NAME_CONSTRAINTS *c)
{
    CLEANUP(freep) char *domain = is_textual(name) ? domain_of(name) : NULL;
    char address[INET6_ADDRSTRLEN];

    if (!is_known(name) || ((name->type == GEN_IPADD || domain != NULL) &&
                            passes(name, domain, c->permittedSubtrees, false) &&
                            passes(name, domain, c->excludedSubtrees, true)))
        return NULL;
    if (is_textual(name))
        return xstrdup((const char *)ASN1_STRING_get0_data(name->d.ia5));
    tls_format_address(ASN1_STRING_get0_data(name->d.ip), ASN1_STRING_length(name->d.ip) == 16,
                       address);
    return xstrdup(address);
}

char *tls_forbidden_name(X509 *cert, X509 *ca)
{
    NAME_CONSTRAINTS *c = tls_decode_extension(ca, NID_name_constraints);
    GENERAL_NAMES *names = c != NULL ? tls_decode_extension(cert, NID_subject_alt_name) : NULL;
    char *name = NULL;

    for (int i = 0; name == NULL && i < sk_GENERAL_NAME_num(names); i++)
        name = violation(sk_GENERAL_NAME_value(names, i), c);
    GENERAL_NAMES_free(names);
    NAME_CONSTRAINTS_free(c);
    return name;
}
