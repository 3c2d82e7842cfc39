/* See join_token.h. */
#include "admin/cluster/join_token.h"

#include <stdlib.h>
#include <string.h>
#include <unistd.h>
#include "admin/cli/output.h"
#include "admin/cluster/cluster.h"
#include "lib/cli/password.h"
#include "lib/util/buf.h"
#include "lib/util/fs/small_file.h"
#include "lib/util/text/text_file.h"
#include "lib/util/xmalloc.h"

enum { TOKEN_TTL_S = 24 * 3600 };

const char *join_token_invite(const char *trust_dir, enum trust_role role, size_t count,
                              uint64_t timeout_ms, struct arena *pool, json_t *result)
{
    json_auto_t *tokens = json_array();
    const char *lines = "";

    admin_changed(true);
    for (size_t i = 0; i < count; i++) {
        json_t *request = token_create_encode(role, TOKEN_TTL_S, join_token_default_uses(role));
        json_auto_t *response = NULL;
        const char *text;

        if (cluster_request(trust_dir, "token-create", request, timeout_ms, &response) < 0)
            return NULL;
        text = token_info_decode(pool, response).text;
        json_array_append_new(tokens, json_string(text));
        lines = pool_printf(pool, "%s    %s\n", lines, text);
    }
    json_object_set(result, pool_printf(pool, "%s_token", trust_role_name(role)),
                    json_array_get(tokens, 0));
    if (role == TRUST_MEMBER)
        json_object_set(result, "member_tokens", tokens);
    return lines;
}

static int parse(const char *text, struct trust_token *ret)
{
    struct trust_error e;

    return trust_token_parse(text, ret, &e) < 0 ? admin_fail_usage("%s", e.text) : 0;
}

static int parse_file(struct buf *file, struct trust_token *ret)
{
    return text_file_decode(file) != 0
               ? admin_fail_usage("cannot read the token: " TEXT_FILE_REFUSAL)
               : parse((const char *)file->data, ret);
}

static int read_input(struct trust_token *ret)
{
    CLEANUP(buf_fini_secret) struct buf content = BUF_INIT;
    CLEANUP(freep) char *line = NULL;
    const char *why;

    if (isatty(STDIN_FILENO)) {
        line = password_ask(stderr, "Paste the token (it is not shown): ", &why);
    } else {
        admin_progress("Reading the token from standard input.");
        line = password_read(STDIN_FILENO, &why);
    }
    if (why != NULL)
        return admin_fail_usage("cannot read the token: %s", why);
    if (line == NULL)
        return admin_fail_usage("a token is required: on standard input, by --token-file, or in "
                                "CONCLAVE_JOIN_TOKEN");
    buf_append_bytes(&content, bytes_str(line));
    return parse_file(&content, ret);
}

static int read_file(const char *path, struct trust_token *ret)
{
    CLEANUP(buf_fini) struct buf content = BUF_INIT;
    int r = small_file_read(path, &content);

    return r < 0 ? admin_fail_path(path, r) : parse_file(&content, ret);
}

int join_token_read(const struct ctl_args *args, struct trust_token *ret)
{
    const char *file = ctl_args_string(args, "token-file");
    const char *text = args->argc > 0 ? args->argv[0] : getenv("CONCLAVE_JOIN_TOKEN");

    if (args->argc > 1)
        return admin_fail_usage(
            "too many arguments; a token is one word, so copy it again without spaces or line breaks");
    if (*file != '\0' && args->argc > 0)
        return admin_fail_usage("give either a token or --token-file");
    if (*file != '\0')
        return strcmp(file, "-") == 0 ? read_input(ret) : read_file(file, ret);
    return text != NULL ? parse(text, ret) : read_input(ret);
}
