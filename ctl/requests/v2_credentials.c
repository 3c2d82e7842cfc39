/* See v2_credentials.h. */
#include "ctl/requests/v2_credentials.h"

#include <ctype.h>
#include <fcntl.h>
#include <glob.h>
#include <inttypes.h>
#include <netinet/tcp.h>
#include <stdio.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>
#include "ctl/ctl.h"
#include "lib/client/v2_http.h"
#include "lib/datadir/names.h"
#include "lib/http/http_endpoint.h"
#include "lib/util/cluster/hosts.h"
#include "lib/util/cluster/snapshot_token.h"
#include "lib/util/xmalloc.h"

enum { TOKEN_BYTES_MAX = 256 };

void v2_credentials_offer_user(const struct ctl *c, struct grpc_channel *channel)
{
    CLEANUP(freep) char *basic = NULL;

    if (c->user == NULL || grpc_channel_has_token(channel))
        return;
    basic = v2_http_basic(c->user, c->password);
    grpc_channel_set_token(channel, basic);
}

/* ---- who runs a server ---- */

/* Whether this host has a listener on the port, and none of another user than `owner` or root. */
static bool is_port_of(uint16_t port, uid_t owner)
{
    static const char *const tables[] = {"/proc/self/net/tcp", "/proc/self/net/tcp6"};
    size_t count = 0, foreign_count = 0;

    for (size_t i = 0; i < ARRAY_LEN(tables); i++) {
        FILE *table = fopen(tables[i], "re");
        unsigned int local_port, state, uid;
        char line[256];

        while (table != NULL && fgets(line, sizeof(line), table) != NULL)
            if (sscanf(line, "%*s %*[^:]:%x %*s %x %*s %*s %*s %u", &local_port, &state, &uid) ==
                    3 &&
                local_port == port && state == TCP_LISTEN) {
                count++;
                foreign_count += uid != owner && uid != 0;
            }
        if (table != NULL)
            fclose(table);
    }
    return count > 0 && foreign_count == 0;
}

/* Any server can claim the cluster's ID. So it needs a verified certificate, or must run on this host
 * as a user who can read the token anyway. */
static bool is_trusted(const struct ctl *c, const char *endpoint, uid_t token_owner)
{
    CLEANUP(http_endpoint_fini) struct http_endpoint e = {0};
    CLEANUP(freep) char *why = NULL;
    struct stat st;

    if (http_endpoint_parse(&e, endpoint, &why) != 0)
        return false;
    if (c->tls != NULL && !e.plain && !ctl_args_bool(c->args, "insecure-skip-tls-verify"))
        return true;
    if (e.local)
        return stat(e.host, &st) == 0 && (st.st_uid == token_owner || st.st_uid == 0);
    why = http_endpoint_resolve(&e);
    for (size_t i = 0; i < e.address_count; i++)
        if (host_try_bind(e.addresses[i]) != 0)
            return false;
    return why == NULL && is_port_of(e.port, token_owner);
}

/* ---- the token ---- */

/* Under /tmp anybody can plant a directory with a FIFO or a wrong token in it, and swap either for a
 * link at any moment. The owner decides where the token may go, so it is that of the open file. */
static bool read_token(const char *path, char token[TOKEN_BYTES_MAX], uid_t *ret_owner)
{
    CLEANUP(freep) char *dir = xstrndup(path, (size_t)(strrchr(path, '/') - path));
    CLEANUP(closep) int dir_fd = open(dir, O_RDONLY | O_DIRECTORY | O_NOFOLLOW | O_CLOEXEC);
    CLEANUP(closep) int fd = -1;
    struct stat st;
    ssize_t len;

    if (dir_fd < 0 || fstat(dir_fd, &st) != 0 || (st.st_mode & 077) != 0 ||
        (st.st_uid != geteuid() && geteuid() != 0))
        return false;
    *ret_owner = st.st_uid;
    fd = openat(dir_fd, SNAPSHOT_TOKEN_FILE, O_RDONLY | O_NOFOLLOW | O_NONBLOCK | O_CLOEXEC);
    if (fd < 0 || fstat(fd, &st) != 0 || !S_ISREG(st.st_mode) || st.st_uid != *ret_owner)
        return false;
    len = read(fd, token, TOKEN_BYTES_MAX);
    if (len <= 0 || len == TOKEN_BYTES_MAX)
        return false;
    token[len] = '\0';
    for (ssize_t i = 0; i < len; i++)
        if (!isgraph((unsigned char)token[i])) /* It may become a header field. */
            return false;
    return true;
}

bool v2_credentials_find_tokens(const struct ctl *c, const char *endpoint, uint64_t cluster_id,
                                struct buf *tokens)
{
    CLEANUP(freep) char *pattern = xasprintf("%s/" DATA_RUN_PREFIX "*/" SNAPSHOT_TOKEN_FILE,
                                             ctl_args_string(c->args, "runtime-dir"));
    CLEANUP(freep) char *prefix = xasprintf(SNAPSHOT_TOKEN_PREFIX "%" PRIx64 ".", cluster_id);
    bool is_withheld = false;
    glob_t found = {0};

    if (glob(pattern, GLOB_BRACE, NULL, &found) != 0)
        return false;
    for (size_t i = 0; i < found.gl_pathc; i++) {
        char token[TOKEN_BYTES_MAX];
        uid_t owner;

        if (!read_token(found.gl_pathv[i], token, &owner) ||
            strncmp(token, prefix, strlen(prefix)) != 0)
            continue;
        if (!is_trusted(c, endpoint, owner))
            is_withheld = true;
        else if (tokens->len == 0 ||
                 memmem(tokens->data, tokens->len, token, strlen(token) + 1) == NULL)
            buf_append(tokens, token, strlen(token) + 1);
    }
    globfree(&found);
    return is_withheld;
}
