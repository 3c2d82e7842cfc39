/* What the files of this folder share. README.md lists them. */
#ifndef CONCLAVE_TLS_TLS_INTERNAL_H
#define CONCLAVE_TLS_TLS_INTERNAL_H

#include <netinet/in.h>
#include <openssl/ssl.h>
#include <openssl/x509v3.h>
#include <sys/stat.h>
#include "lib/tls/tls.h"
#include "lib/util/buf.h"
#include "lib/util/containers/list.h"

enum {
    TLS_RECORD_BYTES = 16 * 1024,
    TLS_RECV_BYTES = 48 * 1024, /* one recv */
    TLS_FILES = 4,              /* certificate, key, authorities, revocation list */
    TLS_KEY_ID_CHARS = 64,      /* SHA-256 of the SubjectPublicKeyInfo, in hex */
};

#define TLS_MALFORMED_CA "one of its certificates is malformed"
#define TLS_CA_DROPPED "the CA of its certificate is no longer trusted"

enum tls_file { TLS_FILE_CERT, TLS_FILE_KEY, TLS_FILE_CA, TLS_FILE_CRL };

/* Which version of a file was loaded. */
struct tls_stamp {
    bool there;
    dev_t dev;
    ino_t ino;
    off_t size;
    struct timespec mtime, ctime;
};

struct tls_key_file {
    char *path; /* "": none */
    struct tls_stamp stamp;
    bool unsettled, failed; /* as in the context */
    struct buf ids;         /* key IDs, sorted, without separators */
};

struct tls_trust {
    struct tls_key_file own, relayed;
    char *host_keys_path;
    struct tls_stamp host_keys_stamp;
    struct buf revoked; /* the union of their IDs, sorted */
    uint64_t version;   /* changes with it */
    bool is_fenced;     /* the own key is among them */
    struct list streams;
    struct tls_admitted *admitted;
};

struct tls_context {
    enum tls_role role;
    const struct tls_keyed *keyed; /* usually NULL */
    char *files[TLS_FILES];        /* "" where there is none */
    char *allowed_cn, *allowed_hostname, *cipher_suites, *min_version, *max_version;
    bool require_cert, skip_verify, http;
    void (*on_reload)(void *user, const char *error);
    void *user;

    struct tls_trust *trust; /* NULL: no trust_dir */
    /* The host's own files and rules beside the managed ones; usually NULL. */
    struct tls_context *former;
    SSL_CTX *ssl;
    struct tls_crls *crls; /* NULL: none */
    size_t skipped_ca_blocks;
    struct tls_stamp stamps[TLS_FILES];
    bool unsettled;     /* a file was younger than its time stamp can tell apart */
    bool failed;        /* the last load; the one before is in use */
    uint64_t loaded_ms; /* monotonic; when it was last tried */
    /* tls_recheck.c; only without `trust` */
    struct list verified;      /* streams */
    struct tls_stamp ca_stamp; /* of the CA file in use */
    uint64_t ca_loaded_ms;     /* monotonic; when that version was first loaded */
    bool has_unchecked_cas;

    BIO_METHOD *bio_method;
    /* Between one call into OpenSSL and its end, for whichever stream it is. */
    struct buf out;
    size_t in_len, in_at;
    uint8_t in[TLS_RECV_BYTES];
    uint8_t gather[TLS_RECORD_BYTES];
};

struct tls_stream {
    struct tls_context *ctx;
    SSL *ssl;
    int fd;
    bool established, eof, broken;
    bool ended;         /* the peer's close_notify has come */
    bool shut;          /* ours is made */
    bool heard;         /* the peer has said something */
    bool rested;        /* OpenSSL's buffers are freed */
    struct buf pending; /* encrypted, not taken by the socket, from pending_at */
    size_t pending_at;
    struct buf early;  /* encrypted, came along with the end of the handshake */
    char *server_name; /* that the server's certificate must be valid for; NULL: any will do */
    char *peer_cn;
    char *alpn;
    char *error;
    struct tls_refusal refusal;
    bool is_former, is_unverified; /* ctx->former has judged the peer; it takes any certificate */
    /* tls_recheck.c; NULL unless the operator's CAs have verified the peer */
    STACK_OF(X509) * chain, *sent;
    struct list verified_link;
    /* only with ctx->trust */
    struct list link;
    enum tls_peer_role peer_role;
    char peer_key_id[TLS_KEY_ID_CHARS + 1];
};

/* tls_trust.c */
void tls_key_id(X509 *cert, char id[TLS_KEY_ID_CHARS + 1]);
struct tls_trust *tls_trust_new(const char *dir, const char *run_dir);
void tls_trust_free(struct tls_trust *t);
void tls_trust_enforce(struct tls_trust *t, X509 *own); /* after either has changed */
/* After a reload: shuts down the streams that only a CA of `former` had admitted. */
void tls_trust_enforce_cas(struct tls_context *ctx, SSL_CTX *former);
/* After `host-keys` has changed: verifies the members again that have missed a removal. */
void tls_trust_enforce_absences(struct tls_context *ctx);
void tls_trust_add_stream(struct tls_trust *t, struct tls_stream *s);
/* For a certificate whose chain is verified: X509_V_OK, or the code of the refusal. */
int tls_trust_verify(struct tls_stream *s, X509 *cert, const char **ret_why);

/* tls_recheck.c */
/* `ctx` has verified the stream's peer with `store`. It is the stream's context, or that one's `former`. */
void tls_recheck_add(struct tls_context *ctx, struct tls_stream *s, X509_STORE_CTX *store);
void tls_recheck_remove(struct tls_stream *s);
void tls_recheck_crls(struct tls_context *ctx);
void tls_recheck_cas(struct tls_context *ctx);

/* tls_revoked.c */
/* A failure keeps the former keys. */
int tls_trust_load(struct tls_trust *t, struct tls_key_file *f, char **ret_error);
bool tls_trust_is_revoked(const struct tls_trust *t, const char *id);

/* tls_admitted.c */
struct tls_admitted *tls_admitted_new(const char *dir);
void tls_admitted_free(struct tls_admitted *a);
/* After tls_trust_verify: NULL, or why the peer's certificate may be a forgery. */
const char *tls_admitted_refusal(const struct tls_stream *s, X509 *leaf, STACK_OF(X509) * sent);

/* tls_former.c */
/* For each CA that a client trusts. False: out of memory. */
bool tls_name_managed_authority(SSL_CTX *ssl, X509 *ca);
void tls_former_add_stream(struct tls_stream *s);
/* Whether the peer's certificate is not a managed one, and tls_former_verify has to judge it. */
bool tls_former_claims(struct tls_stream *s, X509_STORE_CTX *given);
int tls_former_verify(struct tls_stream *s, X509_STORE_CTX *given); /* as tls_verify_peer */

/* tls_files.c. All: 0, or negative errno with *ret_error. */
int tls_read_file(const char *path, struct buf *ret, char **ret_error);
int tls_load_key_pair(SSL_CTX *ssl, const char *cert_file, const char *key_file, char **ret_error);
/* *ret_skipped: the number of corrupt PEM blocks, which Go skips too. */
int tls_load_authorities(SSL_CTX *ssl, const char *ca_file, bool server, size_t *ret_skipped,
                         char **ret_error);
void tls_complete_chain(SSL_CTX *ssl); /* after those two */
int tls_load_keyed(SSL_CTX *ssl, const struct tls_keyed *keyed, char **ret_error);
int tls_read_crls(const char *crl_file, STACK_OF(X509_CRL) * *ret, char **ret_error);

/* tls_crl.c */
/* `ssl` has its CAs and its own chain. `in_use` are the lists to be replaced, or NULL. */
int tls_crls_load(const char *path, SSL_CTX *ssl, const struct tls_crls *in_use,
                  struct tls_crls **ret, char **ret_error);
/* After a failed reload, makes the file's lists revoke next to those in use, unless they are forged. */
void tls_crls_load_pending(const char *path, SSL_CTX *ssl, struct tls_crls *in_use);
void tls_crls_free(struct tls_crls *crls);
bool tls_crls_revoke(const struct tls_crls *crls, const STACK_OF(X509) * chain,
                     const STACK_OF(X509) * sent);
/* After tls_chain_verify; `crls` may be NULL. X509_V_OK, or the code of the refusal with *ret_why. */
int tls_crls_verify(struct tls_crls *crls, X509_STORE_CTX *store, char **ret_why);

/* tls_verify.c: SSL_CTX_set_cert_verify_callback; arg is the context. */
int tls_verify_peer(X509_STORE_CTX *store, void *arg);

/* tls_chain.c. Verifies the store's certificate, with the untrusted ones, as presented by a server or
 * a client. X509_V_OK with the chain in the store, or the code of the refusal with *ret_why (free()). */
int tls_chain_verify(X509_STORE_CTX *store, enum tls_role presenter, char **ret_why);
/* The same for the certificates of a stream's peer, against `cas` and with OpenSSL's X509_V_FLAG_*.
 * The caller owns *ret_chain; `ret_chain` may be NULL. */
bool tls_chain_verify_again(const struct tls_stream *s, X509_STORE *cas, X509 *leaf,
                            STACK_OF(X509) * sent, unsigned long flags,
                            STACK_OF(X509) * *ret_chain);

/* tls_cert.c. NULL, or the defect as the rest of a sentence about the certificate (free()). */
char *tls_cert_weak_key(X509 *cert, int security_level);
char *tls_cert_unusable(X509 *cert, int security_level); /* in any chain; includes a weak key */
char *tls_cert_explain_signature(X509 *cert); /* one that OpenSSL has found too weak; never NULL */
/* For a leaf that has just been decoded: keeps OpenSSL's handshake from enforcing its keyUsage. */
void tls_cert_ignore_key_usage(X509 *cert);

/* tls_names.c */
char *tls_common_name(X509 *cert);   /* NULL: none, or none that is a text. free() */
char *tls_subject(X509 *cert);       /* for people. free() */
void tls_make_printable(char *text); /* what a stranger calls itself, as part of a log line */
bool tls_is_address(const char *text);
bool tls_cert_has_names(X509 *cert);                   /* any host name or address */
bool tls_cert_is_for(X509 *cert, const char *name);    /* a host name or an address */
char *tls_cert_mismatch(X509 *cert, const char *name); /* why it is not, for people. free() */
/* Names and addresses of the certificate's extension; cert NULL: none. */
void tls_cert_each_name(X509 *cert, void (*visit)(void *user, const char *name, bool is_address),
                        void *user);

/* tls_errors.c */
/* Why the connection failed, in the words of who runs the server; free(). */
char *tls_explain(struct tls_stream *s);
/* What is wrong with a peer whose first bytes are another protocol; answers one that speaks
 * HTTP/1.1. free(). NULL: it may be TLS. */
char *tls_explain_plain(struct tls_stream *s, const uint8_t *data, size_t len);

/* tls_suites.c */
int tls_set_suites(SSL_CTX *ssl, const char *go_names, char **ret_error);
int tls_set_versions(SSL_CTX *ssl, const char *min, const char *max, char **ret_error);

/* tls_stream.c */
BIO_METHOD *tls_bio_method_new(void);
/* Shuts the socket down. The stream's owner sees that as any other failure. */
void tls_stream_cut(struct tls_stream *s, const char *why);

/* The server name by which a client says that it checks only the server's key, and needs no chain. */
#define TLS_PINNED_NAME "pinned.conclave.invalid"

#endif
