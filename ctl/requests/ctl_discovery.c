/* See ctl_discovery.h. */
#include "ctl/requests/ctl_discovery.h"

#include <errno.h>
#include <stdio.h>
#include <string.h>
#include "lib/util/buf.h"
#include "lib/util/net/dns_srv.h"
#include "lib/util/xmalloc.h"

/* Appends "scheme://host:port" of each record. NULL, or why there is none: free(). */
static char *lookup(struct buf *out, const char *scheme, const char *label, const char *domain)
{
    CLEANUP(freep) char *name = xasprintf("%s._tcp.%s", label, domain);
    CLEANUP(dns_srv_list_fini) struct dns_srv_list records = {0};
    char *error = NULL;

    if (dns_srv_lookup(name, &records, &error) != 0)
        return error;
    for (size_t i = 0; i < records.count; i++)
        buf_appendf(out, "%s%s://%s:%u", out->len > 0 ? "," : "", scheme, records.items[i].host,
                    records.items[i].port);
    return NULL;
}

int ctl_discover_endpoints(const char *domain, const char *service, bool insecure, char **ret,
                           char **ret_error)
{
    CLEANUP(buf_fini) struct buf found = BUF_INIT, plain = BUF_INIT;
    CLEANUP(freep) char *suffix = *service != '\0' ? xasprintf("-%s", service) : xstrdup("");
    CLEANUP(freep) char *secure_label = xasprintf("_etcd-client-ssl%s", suffix);
    CLEANUP(freep) char *plain_label = xasprintf("_etcd-client%s", suffix);

    CLEANUP(freep) char *secure_error = lookup(&found, "https", secure_label, domain);
    CLEANUP(freep) char *plain_error = lookup(&plain, "http", plain_label, domain);

    if (secure_error != NULL && plain_error != NULL) {
        *ret_error = xasprintf("dns lookup errors: %s and %s", secure_error, plain_error);
        return -ENOENT;
    }
    if (plain.len > 0 && !insecure) {
        buf_append_u8(&plain, 0);
        for (char *next, *p = (char *)plain.data; *p != '\0'; p = next) {
            size_t len = strcspn(p, ",");

            fprintf(stderr, "ignoring discovered insecure endpoint \"%.*s\"\n", (int)len, p);
            next = p + len + (p[len] == ',');
        }
    } else if (plain.len > 0) {
        buf_appendf(&found, "%s%.*s", found.len > 0 ? "," : "", (int)plain.len, plain.data);
    }
    if (found.len > 0)
        *ret = xstrndup((const char *)found.data, found.len);
    return 0;
}
