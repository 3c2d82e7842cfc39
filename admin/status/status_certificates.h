/* The certificates that no member's metrics show: this host's files, and those of the registry. */
#ifndef CONCLAVE_ADMIN_STATUS_CERTIFICATES_H
#define CONCLAVE_ADMIN_STATUS_CERTIFICATES_H

#include "admin/status/status_survey.h"

/* Extends the survey's certificates, and fills the fields for managed ones. It reads `overview`,
 * unless `trust_error` is set. */
void status_add_certificates(struct host_survey *s);

#endif
