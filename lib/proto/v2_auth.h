/*
 * Users and roles of API 2 between gatewayd and stored, and in entries. They are not those of API 3.
 *
 * As in v2.h, stored makes the answers that clients get, and what is in an entry keeps its layout.
 */
#ifndef CONCLAVE_PROTO_V2_AUTH_H
#define CONCLAVE_PROTO_V2_AUTH_H

#include <stdbool.h>
#include <stdint.h>
#include "lib/util/buf.h"
#include "lib/util/bytes.h"
#include "lib/wire/wire.h"

/* ---- lists of names ----
 *
 * Empty bytes are no list at all (JSON's null), which clients can tell from a list without names. */
void proto_v2_names_begin(struct buf *b);
void proto_v2_names_add(struct buf *b, struct bytes name);
struct wire_reader proto_v2_names_read(struct bytes names);
bool proto_v2_names_next(struct wire_reader *r, struct bytes *ret_name); /* false: no more */
bool proto_v2_names_have(struct bytes names, struct bytes name);
bool proto_v2_names_are_any(struct bytes names); /* there is at least one */

/* ---- changes: the body of a V2_AUTH ---- */

/* The role that marks a closed v2 API (v2_auth_allows_guests). It is stored, so the name is fixed. */
#define PROTO_V2_ROLE_CLOSED "conclave-closed"

enum proto_v2_auth_op {
    PROTO_V2_AUTH_PUT_USER = 1, /* make one, or change one: etcd's rules say which */
    PROTO_V2_AUTH_DELETE_USER = 2,
    PROTO_V2_AUTH_PUT_ROLE = 3,
    PROTO_V2_AUTH_DELETE_ROLE = 4,
    PROTO_V2_AUTH_ENABLE = 5,
    PROTO_V2_AUTH_DISABLE = 6,
};
/* Lists of names: of a user [0] are roles; of a role [0] are patterns of keys to read, [1] to write. */
enum { PROTO_V2_AUTH_LISTS = 2 };
struct proto_v2_auth_change {
    enum proto_v2_auth_op op;
    struct bytes name;
    struct bytes password; /* its hash; empty: not given */
    struct bytes set[PROTO_V2_AUTH_LISTS], grant[PROTO_V2_AUTH_LISTS], revoke[PROTO_V2_AUTH_LISTS];
};
void proto_v2_auth_change_encode(struct buf *b, const struct proto_v2_auth_change *m);
int proto_v2_auth_change_decode(struct bytes body, struct proto_v2_auth_change *ret);

/* ---- questions: the body of a PROTO_READ_V2_AUTH ---- */

enum proto_v2_auth_question {
    PROTO_V2_AUTH_ENABLED = 1, /* anybody may ask this one */
    PROTO_V2_AUTH_IS_ROOT = 2, /* OUT_OK: whoever asks may do everything */
    PROTO_V2_AUTH_USERS = 3,
    PROTO_V2_AUTH_USER = 4,
    PROTO_V2_AUTH_ROLES = 5,
    PROTO_V2_AUTH_ROLE = 6,
};
struct proto_v2_auth_get {
    enum proto_v2_auth_question question;
    struct bytes name; /* the rest */
};
void proto_v2_auth_get_encode(struct buf *b, const struct proto_v2_auth_get *m);
int proto_v2_auth_get_decode(struct bytes body, struct proto_v2_auth_get *ret);

#endif
