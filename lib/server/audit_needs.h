/* What the audit log has to know of the backend's authentication. */
#ifndef CONCLAVE_SERVER_AUDIT_NEEDS_H
#define CONCLAVE_SERVER_AUDIT_NEEDS_H

#include <stdbool.h>

struct server;

void server_audit_needs_user(struct server *s, bool of_v3, bool of_v2); /* audit_set_needs_user */

#endif
