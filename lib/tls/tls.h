/*
 * TLS 1.2 and 1.3 by OpenSSL, whose types stay in this folder.
 *
 * A tls_context is what one side of a listener or of outgoing connections is set up with: files,
 * rules for the peer's certificate, versions and suites. Its files are looked at again when a
 * connection begins (tls_stream_new): when one of them has changed, all are loaded anew, and a set
 * that does not load leaves the old one in use. Connections under way keep what they began with,
 * unless the new files revoke their peer's certificate (tls_context_refresh).
 *
 * A tls_stream is one connection over a connected, non-blocking socket that the caller owns. It
 * has no thread and no timer: the caller watches the descriptor and calls. Encrypted bytes that
 * the socket does not take are kept by the stream (tls_stream_pending); the caller asks for
 * LOOP_WRITE while there are any and then calls tls_stream_flush. Decrypted bytes are never kept:
 * a read that returned less than asked for has left nothing behind but in the socket.
 *
 * Threads: a context and its streams belong to one thread.
 */
#ifndef CONCLAVE_TLS_TLS_H
#define CONCLAVE_TLS_TLS_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>
#include <sys/types.h>
#include "lib/util/bytes.h"

/* In a member's run directory: the revoked keys that raftd has from other members. */
#define TLS_RELAYED_FILE "revoked"

struct buf;
struct iovec;
struct tls_context;
struct tls_stream;

enum tls_role { TLS_SERVER, TLS_CLIENT };

/* What a managed certificate names in urn:conclave:ROLE:NAME, in rising order of rights. */
enum tls_peer_role {
    TLS_PEER_NO_ROLE,
    TLS_PEER_CLIENT,
    TLS_PEER_PROXY,
    TLS_PEER_STANDBY,
    TLS_PEER_MEMBER,
};

enum {
    /* tls_stream_read wants a buffer of at least this size: two records */
    TLS_READ_BYTES_MIN = 40 * 1024,
};

/* A client whose PEM is in memory, and that knows servers by key ID. NULL: none. */
struct tls_keyed {
    const char *cert, *key;
    const char *ca;      /* Without it any chain will do. The system's authorities never count. */
    const char *key_id;  /* that the server must have */
    const char *revoked; /* a text with the key IDs that it must not have */
};

struct tls_args {
    enum tls_role role;
    const struct tls_keyed *keyed; /* instead of files; borrowed for the context's life */
    /* PEM. Own certificate (with its chain) and key; a client may have none. */
    const char *cert_file;
    const char *key_file;
    /* Certificates to trust, NULL or "": a server asks for no certificate; a client trusts the
     * system's authorities. A server with a CA file requires a certificate, as etcd does. */
    const char *ca_file;
    /* Server: a certificate is required also without a CA file; the system's authorities count. */
    bool require_cert;
    /* Revocation list, PEM or DER: a certificate whose serial number it has is refused. */
    const char *crl_file;
    /* The directory of managed certificates; NULL or "": none. Keys in its file `revoked` are
     * refused, a server must be a member or standby, a host's certificate names no user, and
     * on_reload hears only of failures and their end. The owner calls tls_context_refresh. */
    const char *trust_dir;
    /* With trust_dir, the keys in this directory's TLS_RELAYED_FILE are refused too. May be NULL. */
    const char *run_dir;
    /* Comma lists: one of them must be the peer's common name, or its certificate valid for. At
     * most one of the two is given. */
    const char *allowed_cn;
    const char *allowed_hostname;
    const char *cipher_suites; /* comma list, Go's names; for TLS 1.2; "": OpenSSL's choice */
    const char *min_version;   /* "TLS1.2", "TLS1.3"; "": TLS1.2 */
    const char *max_version;   /* "": highest */
    bool skip_verify;          /* any certificate will do; the peer still proves its key */
    bool http;                 /* server: choose h2 or http/1.1 by ALPN */
    /* Told when files were loaded again (error NULL) or could not be (once per change). NULL: not
     * wanted. */
    void (*on_reload)(void *user, const char *error);
    void *user;
};

/* Strings are copied. 0, or negative errno with *ret_error (free()): one line in Go's words where
 * it has some. */
int tls_context_new(const struct tls_args *args, struct tls_context **ret, char **ret_error);
/* The same, for a host with its own files, whose cluster is being secured: the context also has the
 * managed files of args->trust_dir, and each connection uses the kind that its peer knows. A server
 * without cert_file has only the managed ones. */
int tls_context_new_dual(const struct tls_args *args, struct tls_context **ret, char **ret_error);
bool tls_is_managed_file(const char *file, const char *trust_dir);
void tls_context_free(struct tls_context *ctx); /* its streams are gone; NULL is fine */
/* Loads the files that have changed, as each new stream does. A daemon calls it about once a
 * second: it shuts down the sockets of the streams that a revocation or a dropped CA forbids. */
void tls_context_refresh(struct tls_context *ctx);
/* Does so for the revoked keys alone, and is cheap enough for every iteration of the loop. */
void tls_context_check_revoked(struct tls_context *ctx);
/* Why every stream fails, if the own key is revoked; else NULL. */
const char *tls_context_fence(const struct tls_context *ctx);
/* Versions and suite names alone, as tls_context_new would refuse them. 0, or -EINVAL. */
int tls_check_suites(const char *cipher_suites, const char *min_version, const char *max_version,
                     char **ret_error);

/*
 * Revoked keys, for a context with trust_dir. A list has key IDs without separators. A tag is the
 * first 64 bits of an ID, which is enough to recognize the key of an accepted connection.
 */
struct bytes tls_context_revoked_keys(const struct tls_context *ctx); /* sorted; until a change */
uint64_t tls_context_revoked_version(const struct tls_context *ctx);  /* 0: there never was one */
bool tls_context_has_revoked(const struct tls_context *ctx, uint64_t key_tag);
/* Adds to TLS_RELAYED_FILE. Returns the number of new keys, or a negative errno with *ret_error. */
int tls_context_add_revoked(struct tls_context *ctx, struct bytes keys, char **ret_error);
/* The same with the keys of another file of that format. */
int tls_context_add_revoked_file(struct tls_context *ctx, const char *path, char **ret_error);
/* Appends the content of TLS_RELAYED_FILE. */
void tls_context_print_relayed(const struct tls_context *ctx, struct buf *ret);
/* Appends those of `keys` that `sorted` lacks. */
void tls_keys_subtract(struct bytes keys, struct bytes sorted, struct buf *ret);

enum tls_verdict {
    TLS_ACCEPTED,
    TLS_UNKNOWN_CA, /* the other side may trust other CAs */
    TLS_DOUBTFUL,   /* refused, but the other side's clock, files or URL may differ */
    TLS_REFUSED,    /* for a defect of the certificates themselves */
};

/* What the other side would say if it had the same CAs, revocation list and allowed names. All
 * but TLS_ACCEPTED set *ret_why (free()). The context has an own certificate. */
enum tls_verdict tls_context_verify_own(const struct tls_context *ctx, char **ret_why);
enum tls_verdict tls_context_verify_own_name(const struct tls_context *ctx, const char *name,
                                             char **ret_why);
/* Whether chains can end at the certificates of ca_file: at all of them, some (TLS_DOUBTFUL) or none. */
enum tls_verdict tls_context_verify_cas(const struct tls_context *ctx, char **ret_why);

/* client: `server_name` is what the certificate must be valid for, a name or a literal address;
 * `alpn` is what to offer, "h2" or "http/1.1", NULL: nothing. Server: both NULL. */
struct tls_stream *tls_stream_new(struct tls_context *ctx, int fd, const char *server_name,
                                  const char *alpn);
void tls_stream_free(struct tls_stream *s); /* fd stays open; NULL is fine */

/* 0: established. -EAGAIN: needs more input (or LOOP_WRITE while pending). Else over:
 * -ECONNRESET, or -EPROTO with tls_stream_error. */
int tls_stream_handshake(struct tls_stream *s);
/* One recv. 0: end of input. -EAGAIN: nothing yet. Handshakes first where that is due. */
ssize_t tls_stream_read(struct tls_stream *s, void *data, size_t size);
/* Encrypts everything and sends it with one call; returns the bytes given. -EAGAIN: nothing was
 * taken, because earlier bytes are still pending. */
ssize_t tls_stream_writev(struct tls_stream *s, const struct iovec *iov, int count);
size_t tls_stream_pending(const struct tls_stream *s);
int tls_stream_flush(struct tls_stream *s); /* 0: also when some is left */
/* Leaves no copy of what was written in our memory. */
void tls_stream_wipe(struct tls_stream *s);
/* Gives memory back that the next read or write takes again: for streams with nothing to do. */
void tls_stream_rest(struct tls_stream *s);
/* Says that no more will be written. What is pending is tried once. */
void tls_stream_shutdown(struct tls_stream *s);

/* The certificate that has made a stream fail, for programs. */
enum tls_defect {
    TLS_DEFECT_NONE,
    TLS_DEFECT_NOT_YET_VALID,
    TLS_DEFECT_EXPIRED,
    TLS_DEFECT_UNKNOWN_CA,
    TLS_DEFECT_REVOKED,
    TLS_DEFECT_OTHER,
};
struct tls_refusal {
    enum tls_defect defect;
    bool is_ours; /* The peer has refused our certificate, not we its. */
};
struct tls_refusal tls_stream_refusal(const struct tls_stream *s);

/* Of an established stream; borrowed from it. */
const char *tls_stream_alpn(const struct tls_stream *s);    /* NULL: none negotiated */
const char *tls_stream_peer_cn(const struct tls_stream *s); /* of a verified certificate; or NULL */
const char *tls_stream_error(const struct tls_stream *s);   /* why it failed; "" */
enum tls_peer_role tls_stream_peer_role(const struct tls_stream *s); /* needs trust_dir */
uint64_t tls_stream_peer_key_tag(const struct tls_stream *s);        /* 0 without trust_dir */
/* Appends the SubjectPublicKeyInfo (DER) of the peer's certificate, if it sent one. */
void tls_stream_peer_public_key(const struct tls_stream *s, struct buf *ret);

/* Names and addresses of the peer's certificate, for rules that need a name lookup. Calls visit
 * once for each; is_address: textual IP. */
void tls_stream_peer_names(const struct tls_stream *s,
                           void (*visit)(void *user, const char *name, bool is_address),
                           void *user);

/* Whether the certificate that this side has presented is valid for a name or address. */
bool tls_stream_own_certificate_is_for(const struct tls_stream *s, const char *name);

/* For people: what the peer's certificate is valid for, and that `name` is not among it. free() */
char *tls_stream_mismatch(const struct tls_stream *s, const char *name);

/* The Unix time at which the own chain or the last trusted authority expires, whichever is first;
 * 0 without a certificate. Files that have changed are loaded first, as for a handshake. */
uint64_t tls_context_expiry(struct tls_context *ctx);
/* "expired on 2026-12-16 06:12:16 UTC", or "expires on ..." when that is at most so many days away;
 * free(). NULL: neither, or there is no certificate in the file. Blocks. */
char *tls_cert_expiry(const char *cert_file, unsigned int days);
/* The common name of the first certificate in the file; free(). NULL: it has none, or there is no certificate.
 * Blocks. */
char *tls_cert_common_name(const char *cert_file);

/*
 * A certificate signed by its own key (ECDSA) for these comma-separated host names and addresses,
 * written as cert.pem and key.pem (0600) into dir, which is made. Files that are there and still
 * valid are kept. Blocks. Negative errno with *ret_error.
 */
int tls_make_self_signed(const char *dir, const char *hosts, unsigned int years, char **ret_error);

#endif
