/*
 * Finds files that admit somebody here and did not in etcd, because Go reads them more strictly.
 * Both functions return the cause and the remedy (free()), or NULL. A file that cannot be opened is
 * left to whoever loads it.
 */
#ifndef CONCLAVE_TLS_TLS_ETCD_H
#define CONCLAVE_TLS_TLS_ETCD_H

#include <stdbool.h>

/* In a bundle all blocks count, and in another file only the first. */
char *tls_etcd_skips_block(const char *pem_file, bool is_bundle);
/* For SSL_CERT_FILE, where Go also skips the blocks that are not named CERTIFICATE. */
char *tls_etcd_skips_system_ca(const char *pem_file);
char *tls_etcd_cannot_read_crl(const char *crl_file);

#endif
