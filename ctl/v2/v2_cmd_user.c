/* user add, get, list, remove, grant, revoke, passwd. */
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include "lib/cli/ctl_text.h"
#include "ctl/v2/v2.h"
#include "ctl/v2/v2_auth.h"
#include "lib/cli/password.h"
#include "lib/util/text/utf8.h"
#include "lib/util/xmalloc.h"

static const char *name_of(const struct ctl_args *a)
{
    if (a->argc != 1)
        v2_fail("Please provide a username");
    return a->argv[0];
}

static char *path_of(const char *user)
{
    return xasprintf("users/%s", user);
}

/* {"user":"name","password":"...","roles":null,"grant":[...]}; password and change may be NULL. free()
 */
static char *body_of(const char *user, const char *password, const char *change,
                     const struct v2_texts *roles)
{
    char *body = NULL;
    size_t len = 0;
    FILE *out = open_memstream(&body, &len);

    fputs("{\"user\":", out);
    ctl_text_json_string(out, user);
    if (password != NULL && *password != '\0') {
        fputs(",\"password\":", out);
        ctl_text_json_string(out, password);
    }
    fputs(",\"roles\":null", out);
    if (change != NULL) {
        fprintf(out, ",\"%s\":", change);
        v2_json_put_texts(out, roles);
    }
    fputs("}", out);
    fclose(out);
    return body;
}

/* JSON would replace what is not UTF-8, so that the password as typed would not log in. */
static void check_password(const char *password)
{
    const char *why = password_check_new(password);

    if (why != NULL || !utf8_valid(bytes_str(password)))
        v2_fail("%s", why != NULL ? why : "the password is not UTF-8");
}

static char *ask_password(void)
{
    char *password = ctl_read_password("New password: ");

    if (password == NULL)
        v2_fail("Error reading password: EOF");
    return password;
}

/* The time limit is for the servers, not for who types the password. */
static void change_user(struct ctl *c, struct v2_client *client, const char *user, char *body)
{
    CLEANUP(freep) char *path = path_of(user);

    v2_client_set_deadline(client, c->command_ns);
    json_decref(v2_auth_ask_or_fail(client, "PUT", path, body));
}

static int run_add(struct ctl *c, struct ctl_args *a)
{
    const char *given = name_of(a), *colon = strchr(given, ':');
    struct v2_client *client = v2_connect(c);
    CLEANUP(freep)
    char *user = colon != NULL ? xstrndup(given, (size_t)(colon - given)) : xstrdup(given);
    CLEANUP(freep) char *password = colon != NULL ? xstrdup(colon + 1) : ask_password();

    check_password(password);
    change_user(c, client, user, body_of(user, password, NULL, NULL));
    printf("User %s created\n", user);
    return CTL_EXIT_SUCCESS;
}

static int run_passwd(struct ctl *c, struct ctl_args *a)
{
    const char *user = name_of(a);
    CLEANUP(freep) char *path = path_of(user), *password = NULL;
    struct v2_client *client = v2_connect(c);

    /* the server would make a user that does not exist */
    json_decref(v2_auth_ask_or_fail(client, "GET", path, NULL));
    password = ask_password();
    check_password(password);
    change_user(c, client, user, body_of(user, password, NULL, NULL));
    printf("Password updated\n");
    return CTL_EXIT_SUCCESS;
}

static int run_list(struct ctl *c, struct ctl_args *a)
{
    json_t *json;

    v2_no_arguments(a);
    json = v2_auth_ask_or_fail(v2_connect(c), "GET", "users", NULL);
    v2_auth_print_names(json_object_get(json, "users"), "user");
    json_decref(json);
    return CTL_EXIT_SUCCESS;
}

/* Roles come as names or, from `get`, as whole roles. */
static int run_get(struct ctl *c, struct ctl_args *a)
{
    CLEANUP(freep) char *path = path_of(name_of(a));
    json_t *json = v2_auth_ask_or_fail(v2_connect(c), "GET", path, NULL);
    const json_t *roles = json_object_get(json, "roles");

    /* etcdctl has a blank more for each role */
    printf("User: %s\nRoles:%*s", v2_json_text(json, "user"), (int)MAX(json_array_size(roles), 1U),
           "");
    for (size_t i = 0; i < json_array_size(roles); i++) {
        const json_t *role = json_array_get(roles, i);

        printf(" %s", json_is_string(role) ? json_string_value(role) : v2_json_text(role, "role"));
    }
    putchar('\n');
    json_decref(json);
    return CTL_EXIT_SUCCESS;
}

static int run_remove(struct ctl *c, struct ctl_args *a)
{
    CLEANUP(freep) char *path = path_of(name_of(a));

    json_decref(v2_auth_ask_or_fail(v2_connect(c), "DELETE", path, NULL));
    printf("User %s removed\n", a->argv[0]);
    return CTL_EXIT_SUCCESS;
}

static struct v2_texts given_roles(const struct ctl_args *a)
{
    struct v2_texts roles = {0};

    if (!ctl_args_given(a, "roles"))
        v2_fail("No roles specified; please use `--roles`");
    for (const char *text = ctl_args_string(a, "roles");; text++) {
        size_t len = strcspn(text, "\n");

        roles.items = xreallocarray(roles.items, roles.count + 1, sizeof(char *));
        roles.items[roles.count++] = xstrndup(text, len);
        text += len;
        if (*text == '\0')
            return roles;
    }
}

static int change_roles(struct ctl *c, struct ctl_args *a, const char *change)
{
    struct v2_texts roles = given_roles(a);
    const char *user = name_of(a);

    change_user(c, v2_connect(c), user, body_of(user, NULL, change, &roles));
    printf("User %s updated\n", user);
    v2_texts_fini(&roles);
    return CTL_EXIT_SUCCESS;
}

static int run_grant(struct ctl *c, struct ctl_args *a)
{
    return change_roles(c, a, "grant");
}

static int run_revoke(struct ctl *c, struct ctl_args *a)
{
    return change_roles(c, a, "revoke");
}

static const struct ctl_flag roles_flags[] = {
    {.name = "roles", .type = CTL_FLAG_LINES, .initial = "", .usage = "role name; may be repeated"},
    CTL_FLAGS_END};
static const struct ctl_command sub_add = {
    .use = "add <user>", .summary = "create a user; <user> may be name:password", .run = run_add};
static const struct ctl_command sub_get = {
    .use = "get <user>", .summary = "print a user's roles", .run = run_get};
static const struct ctl_command sub_list = {
    .use = "list  ", .summary = "list all users", .run = run_list};
static const struct ctl_command sub_remove = {
    .use = "remove <user>", .summary = "remove a user", .run = run_remove};
static const struct ctl_command sub_grant = {.use = "grant <user>",
                                             .summary = "add roles to a user",
                                             .flags = roles_flags,
                                             .run = run_grant};
static const struct ctl_command sub_revoke = {.use = "revoke <user>",
                                              .summary = "remove roles from a user",
                                              .flags = roles_flags,
                                              .run = run_revoke};
static const struct ctl_command sub_passwd = {
    .use = "passwd <user>", .summary = "change a user's password", .run = run_passwd};
static const struct ctl_command *const children[] = {
    &sub_add, &sub_get, &sub_list, &sub_remove, &sub_grant, &sub_revoke, &sub_passwd, NULL};
const struct ctl_command v2_cmd_user = {
    .use = "user", .summary = "manage users", .children = children};
