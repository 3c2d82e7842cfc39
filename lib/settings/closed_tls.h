/* Finds certificates and tokens that etcd refused, and that would be admitted after a migration. */
#ifndef CONCLAVE_SETTINGS_CLOSED_TLS_H
#define CONCLAVE_SETTINGS_CLOSED_TLS_H

#include <stdbool.h>

#define METRICS_SAN_SETTING "metrics-client-san-verification"
#define METRICS_SAN_QUESTION                                                                       \
    "at listen-metrics-urls, etcd refuses a certificate that does not name the address that it "   \
    "connects from. Set " METRICS_SAN_SETTING " to true to keep that, or to false"

struct etcd_settings {
    const char *(*text)(const void *user, const char *name);
    const void *user;
    const char *dir;                          /* of relative paths */
    const char *data_dir, *version;           /* etcd's; the version may be "" */
    const char *ssl_cert_file, *ssl_cert_dir; /* etcd's variables; NULL: not set */
    bool loses_variables;                     /* Conclave will run without them. */
};

/* Why the files that these settings name forbid a migration, and the remedy (free()); or NULL. */
char *closed_tls_obstacle(const struct etcd_settings *s);
/* Whether etcd compares the certificates of scrapers with their addresses. */
bool closed_tls_checks_scrapers(const struct etcd_settings *s);

#endif
