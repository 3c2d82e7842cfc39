/*
 * Finds files that admit somebody here and did not in etcd, because Go reads them more strictly.
 * Each function returns the cause and the remedy (free()), or NULL. A file that cannot be opened is
 * left to whoever loads it.
 */
#ifndef CONCLAVE_TLS_TLS_ETCD_H
#define CONCLAVE_TLS_TLS_ETCD_H

#include <stdbool.h>

/* In a bundle all blocks count, and in another file only the first. */
char *tls_etcd_skips_block(const char *pem_file, bool is_bundle);
/* For SSL_CERT_FILE, where Go also skips DER and the blocks that are not named CERTIFICATE. NULL is
 * the system's file. */
char *tls_etcd_skips_system_ca(const char *pem_file);
/* The same for the files that OpenSSL would find in SSL_CERT_DIR. NULL is the system's directory. */
char *tls_etcd_skips_hashed_ca(const char *dirs);
char *tls_etcd_cannot_read_crl(const char *crl_file, bool is_3_6_or_later);

#endif
