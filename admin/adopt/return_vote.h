/* This host's part in the agreement on the last state (lib/proto/freeze.h), by the admin socket. */
#ifndef CONCLAVE_ADMIN_ADOPT_RETURN_VOTE_H
#define CONCLAVE_ADMIN_ADOPT_RETURN_VOTE_H

#include <jansson.h>
#include <stdbool.h>
#include <stdint.h>
#include "lib/proto/freeze.h"
#include "lib/trust/error.h"

enum vote_action { VOTE_GET, VOTE_ACTIVATE, VOTE_DEACTIVATE };

/* What the local member has applied. No function here reports a failure. */
struct vote {
    const char *socket;
    uint64_t member_id;
    json_t *rows;
    struct trust_error error; /* of the last request that failed */
};

void vote_fini(struct vote *v);
/* Replaces the rows. After a failure they stay, and the request may or may not take effect. */
bool vote_send(struct vote *v, enum vote_action action, enum freeze_row row, uint64_t number);
bool vote_read(struct vote *v);

bool vote_has_any(const struct vote *v, enum freeze_row row);
bool vote_has(const struct vote *v, enum freeze_row row, uint64_t number);
size_t vote_count(const struct vote *v, enum freeze_row row);
/* Of a type with at most one row; 0 without it. */
uint64_t vote_number(const struct vote *v, enum freeze_row row);

/* The response to a request without fields, or NULL. */
json_t *vote_call(struct vote *v, const char *path);
/* A 64-bit field of a response, which JSON has as a text. */
uint64_t vote_field(const json_t *object, const char *name);

#endif
