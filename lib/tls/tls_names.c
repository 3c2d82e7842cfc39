/* The names of a certificate: which it is valid for, and how they are shown to people. */
#include "lib/tls/tls_internal.h"

#include <arpa/inet.h>
#include <netinet/in.h>
#include <openssl/x509v3.h>
#include <stdlib.h>
#include <string.h>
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

/* Returns the length of the address, or 0 if the text is none. "[::1]" is one too, and an IPv4
 * address in IPv6 form is that address. */
static size_t read_address(const char *text, struct in6_addr *ret)
{
    size_t len = strlen(text);
    bool brackets = len > 2 && text[0] == '[' && text[len - 1] == ']';
    CLEANUP(freep) char *inner = brackets ? xstrndup(text + 1, len - 2) : xstrdup(text);

    if (inet_pton(AF_INET, inner, ret) == 1)
        return sizeof(struct in_addr);
    if (inet_pton(AF_INET6, inner, ret) != 1)
        return 0;
    if (!IN6_IS_ADDR_V4MAPPED(ret))
        return sizeof(*ret);
    memcpy(ret->s6_addr, ret->s6_addr + sizeof(*ret) - sizeof(struct in_addr),
           sizeof(struct in_addr));
    return sizeof(struct in_addr);
}

bool tls_is_address(const char *text)
{
    struct in6_addr address;

    return read_address(text, &address) != 0;
}

void tls_cert_each_name(X509 *cert, void (*visit)(void *user, const char *name, bool is_address),
                        void *user)
{
    GENERAL_NAMES *names =
        cert != NULL ? X509_get_ext_d2i(cert, NID_subject_alt_name, NULL, NULL) : NULL;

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
            inet_ntop(len == 4 ? AF_INET : AF_INET6, ASN1_STRING_get0_data(name->d.iPAddress),
                      address, sizeof(address));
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

/* OpenSSL takes a name with a leading dot for any name below it. */
static bool has_host_name(X509 *cert, const char *name)
{
    const unsigned int flags = X509_CHECK_FLAG_NEVER_CHECK_SUBJECT | X509_CHECK_FLAG_NO_WILDCARDS;

    return *name != '\0' && *name != '.' && X509_check_host(cert, name, 0, flags, NULL) == 1;
}

/* OpenSSL's own wildcards need two further labels and no underscore, which the names of services
 * and containers often lack. So the one wildcard that covers the name is looked up literally. */
bool tls_cert_is_for(X509 *cert, const char *name)
{
    struct in6_addr address;
    size_t address_len = read_address(name, &address), len = strlen(name);
    CLEANUP(freep) char *bare = xstrndup(name, len > 0 && name[len - 1] == '.' ? len - 1 : len);
    const char *dot = strchr(bare, '.');
    CLEANUP(freep) char *wildcard = dot != NULL && dot != bare ? xasprintf("*%s", dot) : NULL;

    if (cert == NULL)
        return false;
    if (address_len != 0)
        return X509_check_ip(cert, address.s6_addr, address_len, 0) == 1;
    return has_host_name(cert, name) || has_host_name(cert, bare) ||
           (wildcard != NULL && has_host_name(cert, wildcard));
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
    bool is_host_name = cert != NULL && tls_is_address(name) && has_host_name(cert, name);
    char *text;

    tls_cert_each_name(cert, add_name, &l);
    if (l.text.len == 0)
        text = xasprintf("certificate has no host or address (subjectAltName), not even %s", name);
    else
        text = xasprintf(
            "certificate is valid for %.*s, not for %s%s", (int)l.text.len, l.text.data, name,
            is_host_name
                ? ": it has that address as a DNS name, and needs it as an IP address (subjectAltName=IP:...)"
                : "");
    tls_make_printable(text);
    buf_fini(&l.text);
    return text;
}
