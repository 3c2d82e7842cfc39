/* See ctl_secure.h. */
#include "lib/client/ctl_secure.h"

#include <errno.h>
#include <string.h>
#include <unistd.h>
#include "lib/tls/tls.h"
#include "lib/util/text/go_text.h"
#include "lib/util/xmalloc.h"

/* In the words of the one who opens them; what is wrong inside is the TLS library's to say. */
static char *why_unreadable(const char *path)
{
    if (*path != '\0' && access(path, R_OK) != 0) {
        CLEANUP(freep) char *why = go_text_errno(errno);

        return xasprintf("open %s: %s", path, why);
    }
    return NULL;
}

int ctl_secure_make(const struct ctl_secure *secure, struct tls_context **ret, char **ret_error)
{
    const char *const files[] = {secure->cacert, secure->cert, secure->key};
    bool wanted =
        secure->wanted || *secure->cert != '\0' || *secure->key != '\0' || *secure->cacert != '\0';

    *ret = NULL;
    for (size_t i = 0; i < secure->endpoint_count; i++)
        wanted = wanted || strncmp(secure->endpoints[i], "https://", 8) == 0 ||
                 strncmp(secure->endpoints[i], "unixs:", 6) == 0;
    if (!wanted)
        return 0;
    if ((*secure->cert == '\0') != (*secure->key == '\0')) {
        *ret_error = xasprintf("KeyFile and CertFile must both be present[key: %s, cert: %s]",
                               secure->key, secure->cert);
        return -EINVAL;
    }
    for (size_t i = 0; i < ARRAY_LEN(files); i++)
        if ((*ret_error = why_unreadable(files[i])) != NULL)
            return -EINVAL;
    return tls_context_new(&(struct tls_args){.role = TLS_CLIENT,
                                              .cert_file = secure->cert,
                                              .key_file = secure->key,
                                              .ca_file = secure->cacert,
                                              .skip_verify = secure->skip_verify},
                           ret, ret_error);
}
