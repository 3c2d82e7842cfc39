/* Settings with which etcd keeps something closed that Conclave cannot. Migrations refuse them. */
#ifndef CONCLAVE_ETCD_CLOSED_SETTINGS_H
#define CONCLAVE_ETCD_CLOSED_SETTINGS_H

#include <stdbool.h>
#include <stddef.h>

struct closed_settings {
    const char *auth_token;
    const char *v2v3_prefix; /* experimental-enable-v2v3 */
    bool serves_v2;
    bool has_empty_whitelist_flag;
};

/* What a migration would open, and the remedy; NULL if there is nothing. */
static inline const char *closed_settings_obstacle(struct closed_settings s)
{
    if (*s.auth_token == '\0' || *s.auth_token == ',')
        return "with an empty auth-token, etcd refuses all logins by password, and Conclave does "
               "not. Make sure that no user has a known password, and set auth-token to simple";
    if (s.serves_v2 && *s.v2v3_prefix != '\0')
        return "with experimental-enable-v2v3, etcd keeps the v2 keys and users among the v3 keys, "
               "and Conclave's v2 API would have neither. Remove that setting or enable-v2";
    if (s.has_empty_whitelist_flag)
        return "with an empty --host-whitelist, etcd refuses all HTTP requests without TLS, and "
               "Conclave does not. Name the hosts in that flag, or remove it";
    return NULL;
}

#endif
