/*
 * For which names and addresses a certificate is valid, by the rules of Go's crypto/x509, because
 * certificates are made for etcd. OpenSSL's own check differs: "n*.example.com" matches there, and
 * ".example.com" asks for anything below it; "*.local" and "*.my_zone.example" match nothing.
 */
#include "lib/tls/tls_internal.h"

#include <arpa/inet.h>
#include <netinet/in.h>
#include <openssl/x509v3.h>
#include <stdlib.h>
#include <string.h>
#include <strings.h>
#include "lib/util/macros.h"
#include "lib/util/xmalloc.h"

void tls_make_printable(char *text)
{
    for (char *c = text; *c != '\0'; c++)
        if ((uint8_t)*c < ' ' || *c == 0x7f)
            *c = '?';
}

/* The last one counts, as in Go. */
char *tls_common_name(X509 *cert)
{
    X509_NAME *subject = X509_get_subject_name(cert);
    char *name = NULL;
    unsigned char *text;
    int at = -1, next, len;

    while ((next = X509_NAME_get_index_by_NID(subject, NID_commonName, at)) >= 0)
        at = next;
    if (at < 0)
        return NULL;
    len = ASN1_STRING_to_UTF8(&text, X509_NAME_ENTRY_get_data(X509_NAME_get_entry(subject, at)));
    if (len < 0)
        return NULL;
    /* a name with a zero byte in it would be one name here and another there */
    if (len > 0 && strlen((const char *)text) == (size_t)len)
        name = xstrdup((const char *)text);
    OPENSSL_free(text);
    return name;
}

char *tls_subject(X509 *cert)
{
    char text[128] = "";

    X509_NAME_oneline(X509_get_subject_name(cert), text, sizeof(text));
    return xstrdup(text);
}

/* Byte for byte. X509_NAME_cmp ignores case, blanks and the string type. */
bool tls_is_same_name(const X509_NAME *a, const X509_NAME *b)
{
    const unsigned char *a_der, *b_der;
    size_t a_len, b_len;

    return X509_NAME_get0_der(a, &a_der, &a_len) == 1 &&
           X509_NAME_get0_der(b, &b_der, &b_len) == 1 && a_len == b_len &&
           memcmp(a_der, b_der, a_len) == 0;
}

/* One text for one address: an IPv4 address inside an IPv6 one is that address. */
void tls_format_address(const uint8_t *bytes, bool v6, char to[INET6_ADDRSTRLEN])
{
    static const uint8_t mapped[12] = {[10] = 0xff, [11] = 0xff};

    if (v6 && memcmp(bytes, mapped, sizeof(mapped)) == 0)
        inet_ntop(AF_INET, bytes + sizeof(mapped), to, INET6_ADDRSTRLEN);
    else
        inet_ntop(v6 ? AF_INET6 : AF_INET, bytes, to, INET6_ADDRSTRLEN);
}

/* False: the text is no address. "[::1]" is one too. */
static bool read_address(const char *text, char to[INET6_ADDRSTRLEN])
{
    size_t len = strlen(text);
    bool brackets = len > 2 && text[0] == '[' && text[len - 1] == ']';
    CLEANUP(freep) char *inner = brackets ? xstrndup(text + 1, len - 2) : xstrdup(text);
    uint8_t bytes[sizeof(struct in6_addr)];

    if (inet_pton(AF_INET, inner, bytes) == 1)
        tls_format_address(bytes, false, to);
    else if (inet_pton(AF_INET6, inner, bytes) == 1)
        tls_format_address(bytes, true, to);
    else
        return false;
    return true;
}

bool tls_is_address(const char *text)
{
    char address[INET6_ADDRSTRLEN];

    return read_address(text, address);
}

void tls_cert_each_name(X509 *cert, void (*visit)(void *user, const char *name, bool is_address),
                        void *user)
{
    GENERAL_NAMES *names = cert != NULL ? tls_decode_extension(cert, NID_subject_alt_name) : NULL;

    for (int i = 0; i < sk_GENERAL_NAME_num(names); i++) {
        const GENERAL_NAME *name = sk_GENERAL_NAME_value(names, i);
        char address[INET6_ADDRSTRLEN];
        size_t len;

        if (name->type == GEN_DNS) {
            len = (size_t)ASN1_STRING_length(name->d.dNSName);
            CLEANUP(freep)
            char *dns = xstrndup((const char *)ASN1_STRING_get0_data(name->d.dNSName), len);

            if (strlen(dns) == len) /* a zero byte would make it another name here than there */
                visit(user, dns, false);
        } else if (name->type == GEN_IPADD) {
            len = (size_t)ASN1_STRING_length(name->d.iPAddress);
            if (len != 4 && len != 16)
                continue;
            tls_format_address(ASN1_STRING_get0_data(name->d.iPAddress), len == 16, address);
            visit(user, address, true);
        }
    }
    GENERAL_NAMES_free(names);
}

static void note_name(void *user, const char *name, bool is_address)
{
    *(bool *)user = true;
}

bool tls_cert_has_names(X509 *cert)
{
    bool found = false;

    tls_cert_each_name(cert, note_name, &found);
    return found;
}

/* Only in valid names a star and a final dot mean anything. */
static bool is_valid(const char *name, size_t len, bool is_pattern)
{
    size_t label_len = 0;

    for (size_t i = 0; i < len; i++) {
        uint8_t c = (uint8_t)name[i], lower = c | 0x20;
        bool star = is_pattern && i == 0 && c == '*' && len > 1 && name[1] == '.';

        if (c == '.' && label_len == 0)
            return false;
        if (c != '.' && c != '_' && !star && !(c >= '0' && c <= '9') &&
            !(lower >= 'a' && lower <= 'z') && !(c == '-' && label_len != 0))
            return false;
        label_len = c == '.' ? 0 : label_len + 1;
    }
    return label_len != 0;
}

static bool matches(const char *pattern, const char *host)
{
    size_t len = strlen(host), bare_len = len > 0 && host[len - 1] == '.' ? len - 1 : len;
    const char *dot;

    if (!is_valid(host, bare_len, false) || !is_valid(pattern, strlen(pattern), true))
        return bare_len != 0 && strcasecmp(pattern, host) == 0;
    if (pattern[0] == '*') {
        dot = memchr(host, '.', bare_len);
        if (dot == NULL)
            return false;
        bare_len -= (size_t)(dot - host);
        host = dot;
        pattern++;
    }
    return strlen(pattern) == bare_len && strncasecmp(pattern, host, bare_len) == 0;
}

struct search {
    const char *name; /* or address, in its one form */
    bool is_address, found;
};

static void compare(void *user, const char *name, bool is_address)
{
    struct search *s = user;

    if (is_address == s->is_address)
        s->found = s->found || (is_address ? strcmp(name, s->name) == 0 : matches(name, s->name));
}

bool tls_cert_is_for(X509 *cert, const char *name)
{
    char address[INET6_ADDRSTRLEN];
    bool is_address = read_address(name, address);
    struct search s = {.name = is_address ? address : name, .is_address = is_address};

    tls_cert_each_name(cert, compare, &s);
    return s.found;
}

struct name_list {
    struct buf text;
    size_t left; /* that are still shown */
};

static void add_name(void *user, const char *name, bool is_address)
{
    struct name_list *l = user;

    if (l->left == 0)
        return;
    l->left--;
    buf_appendf(&l->text, "%s%s", l->text.len != 0 ? ", " : "", l->left != 0 ? name : "...");
}

char *tls_cert_mismatch(X509 *cert, const char *name)
{
    struct name_list l = {.text = BUF_INIT, .left = 10};
    struct search as_host = {.name = name};
    char *text;

    tls_cert_each_name(cert, add_name, &l);
    if (tls_is_address(name))
        tls_cert_each_name(cert, compare, &as_host);
    if (l.text.len == 0)
        text = xasprintf("certificate has no host or address (subjectAltName), not even %s", name);
    else
        text = xasprintf(
            "certificate is valid for %.*s, not for %s%s", (int)l.text.len, l.text.data, name,
            as_host.found
                ? ": it has that address as a DNS name, and needs it as an IP address (subjectAltName=IP:...)"
                : "");
    tls_make_printable(text);
    buf_fini(&l.text);
    return text;
}
