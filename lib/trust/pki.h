/*
 * Keys and X.509 certificates, by OpenSSL, whose types stay in pki.c. Keys, public keys and
 * certificates are PEM text that the caller frees. A function returns NULL or false if its input
 * does not parse. Any thread.
 */
#ifndef CONCLAVE_TRUST_PKI_H
#define CONCLAVE_TRUST_PKI_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>
#include "lib/trust/names.h"
#include "lib/util/bytes.h"

enum {
    /* A key ID is the SHA-256 of a SubjectPublicKeyInfo, in hexadecimal. */
    PKI_ID_BYTES = 65,
    /* A certificate is valid this long before it was issued, for clocks that differ by a time zone. */
    PKI_BACKDATE_S = 2 * 86400,
};

char *pki_key_new(void); /* ECDSA P-256 */
/* Another P-256 key that is always the same for `key` and `purpose`, and reveals nothing of `key`. */
char *pki_key_derive(const char *key, const char *purpose);
char *pki_public_key(const char *key);
char *pki_public_key_from_der(struct bytes der);
/* The public key of a certificate signing request whose signature is correct. */
char *pki_public_key_from_request(const char *request);
bool pki_key_id(const char *public_key, char ret[PKI_ID_BYTES]);

bool pki_is_strong(const char *public_key); /* enough for TLS */

/* A certificate that only carries its key into a TLS handshake. */
char *pki_self_signed(const char *key);

struct pki_issuer {
    const char *certificate, *key;
};

char *pki_authority(const char *key, const char *cluster, int64_t generation, int64_t expires);
/* The same subject and key as `authority`, so that whoever trusts `issuer` accepts what it signs. */
char *pki_cross_sign(const char *authority, const struct pki_issuer *issuer);

struct pki_subject {
    enum trust_role role;
    const char *name, *address, *public_key;
};

/* Expires no later than its issuer. */
char *pki_issue(const struct pki_subject *subject, int64_t now, int64_t lifetime_s,
                const struct pki_issuer *issuer);

struct pki_facts {
    int64_t issued, expires;
    char key_id[PKI_ID_BYTES];
};

/* Without whatever else the text has. */
char *pki_first_certificate(const char *text);
/* Of the first certificate in the text. */
bool pki_read(const char *certificate, struct pki_facts *ret);
bool pki_is_key_of(const char *key, const char *certificate);
bool pki_is_issued_by(const char *certificate, const char *authority);
bool pki_is_for(const char *certificate, const struct pki_subject *subject);
/* Whether each certificate of the chain is that of a CA and issued by the next, up to one that
 * `authority` has issued. */
bool pki_leads_to(const char *chain, const char *authority);

char *pki_sign(const char *key, const char *text); /* The signature is in hexadecimal. */
/* Whether the key of the first certificate has made the signature. */
bool pki_has_signed(const char *certificate, const char *text, const char *signature);

/* Writes size - 1 hexadecimal digits, at most 64, from the system's random generator. */
void pki_random_hex(char *ret, size_t size);
void pki_hash_hex(struct bytes data, char ret[PKI_ID_BYTES]);
/* Compares in constant time. */
bool pki_hash_matches(const char *secret, const char *hash);

#endif
