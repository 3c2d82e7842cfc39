/* What a host can say about its revocation lists before any peer has connected. */
#ifndef CONCLAVE_TLS_TLS_CRL_H
#define CONCLAVE_TLS_TLS_CRL_H

struct tls_context;

/* A warning about a list whose CA is unknown (free()), or NULL. */
char *tls_context_unverified_crl(const struct tls_context *ctx);

#endif
