/* `conclave token create|list|revoke` */
#include "lib/trust/token.h"
#include <inttypes.h>
#include "admin/cli/admin.h"
#include "admin/certificates/authority.h"
#include "admin/cli/output.h"
#include "admin/cluster/join_token.h"
#include "lib/util/buf.h"
#include "lib/util/xmalloc.h"

static int create(const struct ctl_args *args)
{
    static const char *const join_flags[] = {
        [TRUST_MEMBER] = "", [TRUST_STANDBY] = " --standby", [TRUST_PROXY] = " --proxy"};
    int64_t uses = ctl_args_int(args, "uses");
    CLEANUP(freep) char *hosts = NULL;
    CLEANUP(arena_fini) struct arena pool = ARENA_INIT;
    json_auto_t *response = NULL;
    struct token_info made;
    enum trust_role role;
    int64_t ttl_s;

    if (!trust_role_parse(ctl_args_string(args, "role"), &role) || role == TRUST_CLIENT)
        return admin_fail_usage("--role must be member, standby or proxy");
    if (uses < 0 || (uses == 0 && ctl_args_given(args, "uses")))
        return admin_fail_usage("--uses must be at least 1");
    if (uses == 0)
        uses = join_token_default_uses(role);
    if (authority_read_duration("--ttl", ctl_args_string(args, "ttl"), &ttl_s) < 0 ||
        authority_ask(args, true, "token-create", token_create_encode(role, ttl_s, uses),
                      &response) < 0)
        return -1;
    made = token_info_decode(&pool, response);
    admin_changed(true);
    hosts = uses == 0 ? xstrdup("any number of hosts")
                      : xasprintf("%" PRId64 " host%s", uses, uses == 1 ? "" : "s");
    if (ctl_args_bool(args, "quiet"))
        return admin_result(json_incref(response), "%s", made.text);
    return admin_result(
        json_incref(response),
        "To add a %s, run `conclave join%s` on its host, and paste this token:\n\n    %s\n\n"
        "The token %s is secret, and admits %s until %s.",
        trust_role_name(role), join_flags[role], made.text, made.id, hosts,
        authority_date(made.expires).text);
}

static char *describe_hosts(const struct token_info *token)
{
    CLEANUP(freep) char *names = texts_describe(&token->hosts);
    const char *hosts = *names != '\0' ? names : "-";

    if (token->uses == 0)
        return xstrdup(hosts);
    return xasprintf("%s (%" PRId64 " of %" PRId64 " uses)", hosts, token->used, token->uses);
}

static int list(const struct ctl_args *args)
{
    CLEANUP(buf_fini) struct buf text = BUF_INIT;
    json_auto_t *listed = NULL;
    CLEANUP(arena_fini) struct arena pool = ARENA_INIT;
    struct token_list tokens;

    if (authority_ask(args, true, "token-list", NULL, &listed) < 0)
        return -1;
    buf_appendf(&text, "%-8s  %-7s  %-23s  %-24s  %s", "ID", "ROLE", "EXPIRES", "HOSTS",
                "CREATED BY");
    tokens = token_list_decode(&pool, listed);
    FOR_EACH(token, tokens.items, tokens.count) {
        CLEANUP(freep) char *hosts = describe_hosts(token);
        const char *maker = token->created_by;

        buf_appendf(&text, "\n%-8s  %-7s  %-23s  %-24s  %s", token->id, token->role,
                    authority_date(token->expires).text, hosts, *maker != '\0' ? maker : "-");
    }
    return admin_result(json_incref(listed), "%.*s", (int)text.len, (const char *)text.data);
}

static int revoke_token(const struct ctl_args *args)
{
    CLEANUP(freep) char *hosts = NULL;
    CLEANUP(arena_fini) struct arena pool = ARENA_INIT;
    json_auto_t *listed = NULL, *revoked = NULL;
    struct token_list before;
    struct token_info info;
    const char *id = args->argv[0];
    struct trust_token token;
    struct trust_error e;

    if (trust_token_parse(id, &token, &e) == 0)
        id = token.id;
    if (strlen(id) != TRUST_TOKEN_ID_DIGITS || id[strspn(id, "0123456789abcdef")] != '\0')
        return admin_fail_usage("expected a whole token, or its ID of 8 hexadecimal digits");
    if (authority_ask(args, true, "token-list", NULL, &listed) < 0 ||
        authority_ask(args, true, "token-revoke", token_revoke_encode(id), &revoked) < 0)
        return -1;
    before = token_list_decode(&pool, listed);
    admin_changed(false);
    FOR_EACH(valid, before.items, before.count)
        admin_changed(strcmp(valid->id, id) == 0);
    info = token_info_decode(&pool, revoked);
    hosts = texts_describe(&info.hosts);
    json_object_set_new(revoked, "id", json_string(id));
    return admin_result(
        json_incref(revoked), "Revoked the token %s.%s%s", id,
        *hosts != '\0' ? " The hosts that have joined with it keep their access: " : "", hosts);
}

static const struct ctl_flag create_flags[] = {
    {.name = "role",
     .type = CTL_FLAG_STRING,
     .initial = "member",
     .usage = "role of the joining host: member, standby or proxy"},
    {.name = "ttl", .type = CTL_FLAG_STRING, .initial = "24h", .usage = "lifetime of the token"},
    {.name = "uses",
     .type = CTL_FLAG_INT,
     .initial = "0",
     .usage = "number of hosts that the token admits (default: 1, but any number of proxies)"},
    {.name = "quiet",
     .type = CTL_FLAG_BOOL,
     .initial = "false",
     .shorthand = 'q',
     .usage = "print only the token"},
    AUTHORITY_FLAG_TIMEOUT,
    {0},
};
static const struct ctl_flag flags[] = {AUTHORITY_FLAG_TIMEOUT, {0}};

static const struct admin_command create_command = {
    .cli = {.use = "create",
            .summary = "Create a join token",
            .description = "A member or standby token gives access to all data and to the CA key.",
            .flags = create_flags},
    .run = create,
};
static const struct admin_command list_command = {
    .cli = {.use = "list",
            .summary =
                "List the tokens that are neither expired nor revoked, without their secrets",
            .flags = flags},
    .run = list,
};
static const struct admin_command revoke_command = {
    .cli = {.use = "revoke ID|TOKEN", .summary = "Revoke a join token", .flags = flags},
    .run = revoke_token,
    .args_min = 1,
    .args_max = 1,
};
static const struct ctl_command *const children[] = {&create_command.cli, &list_command.cli,
                                                     &revoke_command.cli, NULL};

const struct admin_command admin_token = {
    .cli = {.use = "token", .summary = "Create, list and revoke join tokens", .children = children},
};
