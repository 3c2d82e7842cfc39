/* See settings_mask.h. */
#include "lib/conf/settings_mask.h"

#include <ctype.h>
#include <stdlib.h>
#include <string.h>
#include "lib/conf/settings_table.h"
#include "lib/util/buf.h"
#include "lib/util/macros.h"
#include "lib/util/text/mask.h"
#include "lib/util/xmalloc.h"

/* Images of etcd define variables of their own, such as ETCD_ROOT_PASSWORD. */
static bool suggests_secret(const char *name)
{
    static const char *const parts[] = {"pass", "pw",   "secret", "token",
                                        "key",  "cred", "auth",   "user"};

    for (size_t i = 0; i < ARRAY_LEN(parts); i++)
        if (strcasestr(name, parts[i]) != NULL)
            return true;
    return false;
}

/* Keys are files, but an option may hold the key itself by mistake, and the first word a token. */
static char *mask_token_options(const char *value)
{
    size_t len = strcspn(value, ",");
    struct bytes kind = bytes_of(value, len);
    bool is_known =
        len == 0 || bytes_eq(kind, BYTES_LIT("simple")) || bytes_eq(kind, BYTES_LIT("jwt"));
    struct buf b = BUF_INIT;

    buf_append_bytes(&b, is_known ? kind : BYTES_LIT(MASK));
    for (const char *p = value + len; *p++ == ','; p += len) {
        size_t name_len = strcspn(p, "=,");

        len = strcspn(p, ",");
        if (strncmp(p, "sign-method=", name_len + 1) == 0 || strncmp(p, "ttl=", name_len + 1) == 0)
            buf_appendf(&b, ",%.*s", (int)len, p);
        else
            buf_appendf(&b, ",%.*s" MASK, name_len < len ? (int)name_len + 1 : 0, p);
    }
    buf_append_u8(&b, '\0');
    return (char *)b.data;
}

/* The URL's path is the discovery token. */
static char *mask_discovery_url(const char *value)
{
    CLEANUP(freep) char *url = mask_url_passwords(xstrdup(value));
    const char *authority = strstr(url, "://");
    const char *path = strchr(authority != NULL ? authority + 3 : url, '/');

    return path != NULL ? xasprintf("%.*s/" MASK, (int)(path - url), url) : TAKE(url);
}

/* Credentials that need not be part of a whole URL: "name:password" or "name:password@host". */
static bool has_bare_password(const char *name, const char *value)
{
    if (strcmp(name, "discovery-user") == 0)
        return strchr(value, ':') != NULL;
    return (strcmp(name, "discovery-proxy") == 0 || strcmp(name, "discovery-endpoints") == 0) &&
           strchr(value, '@') != NULL;
}

char *settings_mask_value(const char *name, const char *value)
{
    int id = settings_find(name);

    if ((id >= 0 ? setting_defs[id].secret : suggests_secret(name)) ||
        has_bare_password(name, value))
        return xstrdup(MASK);
    if (strcmp(name, "auth-token") == 0)
        return mask_token_options(value);
    if (strcmp(name, "discovery") == 0)
        return mask_discovery_url(value);
    return mask_url_passwords(xstrdup(value));
}

char *settings_mask_word(const char *word)
{
    const char *equals = strchr(word, '='), *start = word;
    CLEANUP(freep) char *name = NULL;
    CLEANUP(freep) char *value = NULL;

    if (equals == NULL)
        return mask_url_passwords(xstrdup(word));
    while (start < equals && !isalnum((unsigned char)*start))
        start++;
    name = xstrndup(start, (size_t)(equals - start));
    value = settings_mask_value(name, equals + 1);
    return mask_url_passwords(xasprintf("%.*s=%s", (int)(equals - word), word, value));
}
