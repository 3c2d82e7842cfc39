/* A chain of certificates with every extension that lib/tls has rules for. Unlike those of the unit
 * tests, they have the same bytes in each process, so that a run can be replayed. */
#ifndef CONCLAVE_TESTS_FUZZ_CHAIN_H
#define CONCLAVE_TESTS_FUZZ_CHAIN_H

#include <openssl/x509v3.h>

#include "tests/fuzz/fuzz_input.h"

enum fuzz_link { FUZZ_LEAF, FUZZ_INTERMEDIATE, FUZZ_ROOT, FUZZ_LINKS };

EVP_PKEY *fuzz_chain_key(void);            /* Ed25519, of all three; borrowed */
X509 *fuzz_chain_new(enum fuzz_link link); /* X509_free() */

#endif
