/* The ways into trustd that are private to its port and to its thread of maintenance. */
#ifndef CONCLAVE_TESTS_FUZZ_TRUSTD_H
#define CONCLAVE_TESTS_FUZZ_TRUSTD_H

#include "lib/util/bytes.h"

struct trustd;

/* The input is "METHOD PATH BODY", and after FUZZ_NEXT the caller's public key in DER. */
void fuzz_trustd_request(struct trustd *t, struct bytes input);
void fuzz_trustd_round(struct trustd *t);

#endif
