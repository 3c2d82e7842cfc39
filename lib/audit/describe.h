/* Fill in what a request is about: the kind, the keys and the target of a record. */
#ifndef CONCLAVE_AUDIT_DESCRIBE_H
#define CONCLAVE_AUDIT_DESCRIBE_H

#include "lib/audit/record.h"

struct audit_effects;
struct proto_lease_end;
struct server_request;

/* v3.c. Whether a transaction writes is known only from its keys. */
enum audit_kind audit_kind_of_method(const struct etcd_method *method, struct bytes message);
/* Sets the result and the error from a call's status. `text` may be NULL. */
void audit_describe_status(struct audit_record *record, int code, const char *text);
/* After the result. `effects` has read the response as far as there is one; `reply` may be empty.
 * record->keys has room for AUDIT_KEYS_MAX. Returns false for a transaction without a write. */
bool audit_describe_message(struct audit_record *record, const struct etcd_method *method,
                            struct bytes message, struct audit_effects *effects,
                            struct bytes reply);
/* Adds the keys that ended with a lease, with the same room in record->keys. */
void audit_describe_lease_end(struct audit_record *record, const struct proto_lease_end *end);

/* http.c: the v2 API and other routes. */
void audit_describe_http(struct audit_record *record, const struct server_request *r);
/* After that, the key or the target. The record borrows from `text`, which is empty at first. */
void audit_describe_v2_path(struct audit_record *record, const struct server_request *r,
                            struct buf *text);

#endif
