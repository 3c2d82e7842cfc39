/* The certificates that no member's metrics show: this host's files, and those of the registry. */
#ifndef CONCLAVE_ADMIN_STATUS_CERTIFICATES_H
#define CONCLAVE_ADMIN_STATUS_CERTIFICATES_H

#include <jansson.h>

struct admin_settings;

/* Extends `certificates` of a survey's result, and on a managed host adds `hosts`, `authority` or `trust_error`.
 * `overview` is trustd's response, {"error": TEXT}, or NULL if there was none in time. */
void status_add_certificates(json_t *result, const struct admin_settings *settings,
                             const json_t *overview);

#endif
