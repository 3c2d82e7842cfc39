/*
 * Refuses the certificates that a former member can forge. It has the key of an earlier CA, which has to
 * stay trusted until all clients have new certificates. Meanwhile the trust directory has the file
 * `admitted`: lines of "KEY-ID ROLE NAME", followed by the CAs that were made after its removal. A
 * certificate must lead to one of those CAs, or claim no more than the line of its key allows.
 */
#include "lib/tls/tls_internal.h"

#include <errno.h>
#include <openssl/err.h>
#include <openssl/pem.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include "lib/util/macros.h"
#include "lib/util/xmalloc.h"

struct tls_admitted {
    char *path;
    struct stat loaded;
    struct buf text;
    X509_STORE *authorities; /* NULL: nothing is loaded */
};

struct tls_admitted *tls_admitted_new(const char *dir)
{
    struct tls_admitted *a = xcalloc(1, sizeof(*a));

    a->path = xasprintf("%s/admitted", dir);
    return a;
}

void tls_admitted_free(struct tls_admitted *a)
{
    X509_STORE_free(a->authorities);
    buf_fini(&a->text);
    free(a->path);
    free(a);
}

/* trustd replaces the file by a rename. */
static bool is_loaded(const struct tls_admitted *a, const struct stat *now)
{
    return a->authorities != NULL && a->loaded.st_ino == now->st_ino &&
           a->loaded.st_size == now->st_size && a->loaded.st_ctim.tv_sec == now->st_ctim.tv_sec &&
           a->loaded.st_ctim.tv_nsec == now->st_ctim.tv_nsec;
}

static int load(struct tls_admitted *a)
{
    CLEANUP(freep) char *ignored = NULL;
    struct stat now;
    X509 *authority;
    BIO *pem;
    int r;

    if (stat(a->path, &now) < 0)
        return -errno;
    if (is_loaded(a, &now))
        return 0;
    X509_STORE_free(TAKE(a->authorities));
    buf_clear(&a->text);
    r = tls_read_file(a->path, &a->text, &ignored);
    if (r < 0)
        return r;
    buf_append_u8(&a->text, '\0');
    a->loaded = now;
    a->authorities = X509_STORE_new();
    pem = BIO_new_mem_buf(a->text.data, -1);
    if (a->authorities == NULL || pem == NULL)
        PANIC("OpenSSL is out of memory");
    ERR_set_mark();
    while ((authority = PEM_read_bio_X509(pem, NULL, NULL, NULL)) != NULL) {
        X509_STORE_add_cert(a->authorities, authority);
        X509_free(authority);
    }
    ERR_pop_to_mark();
    BIO_free(pem);
    return 0;
}

static bool has_line(const struct tls_admitted *a, const struct tls_stream *s, const char *rest)
{
    CLEANUP(freep) char *line = xasprintf("%s %s", s->peer_key_id, rest);

    return strstr((const char *)a->text.data, line) != NULL;
}

/* A client's common name is its user. A member may still show the certificate of an earlier role. */
static bool is_listed(const struct tls_admitted *a, const struct tls_stream *s, X509 *leaf)
{
    if (s->peer_role == TLS_PEER_CLIENT) {
        CLEANUP(freep) char *name = tls_common_name(leaf);
        CLEANUP(freep) char *rest = xasprintf("client %s\n", name != NULL ? name : "");

        return name != NULL && strchr(name, '\n') == NULL && has_line(a, s, rest);
    }
    return s->peer_role >= TLS_PEER_PROXY &&
           (has_line(a, s, "member ") || has_line(a, s, "standby ") ||
            (s->peer_role == TLS_PEER_PROXY && has_line(a, s, "proxy ")));
}

const char *tls_admitted_refusal(const struct tls_stream *s, X509 *leaf, STACK_OF(X509) * sent)
{
    struct tls_admitted *a = s->ctx->trust->admitted;
    int r = load(a);

    if (r == -ENOENT)
        return NULL;
    if (r < 0)
        return "the file `admitted` of this host's trust directory cannot be read";
    if (is_listed(a, s, leaf) || tls_chain_verify_again(s, a->authorities, leaf, sent, 0, NULL))
        return NULL;
    return "a former member has the key of its CA, and the cluster does not vouch for it: it is "
           "forged, or its member has missed that removal";
}
