/* `conclave reset-password`: sets a user's password by the admin socket, in each API that has the user. */
#include <errno.h>
#include <fcntl.h>
#include <stdlib.h>
#include <unistd.h>
#include "admin/cli/admin.h"
#include "admin/cli/output.h"
#include "admin/host/config.h"
#include "admin/host/system.h"
#include "admin/json/etcd_messages.h"
#include "lib/cli/password.h"
#include "lib/client/request.h"
#include "lib/util/process/pod.h"
#include "lib/util/text/text_file.h"
#include "lib/util/xmalloc.h"

enum { TIMEOUT_MS = 30000, HTTP_OK = 200, HTTP_NOT_FOUND = 404 };

/* *ret_url: free() */
static int find_socket(char **ret_url)
{
    CLEANUP(admin_settings_fini) struct admin_settings settings = {0};
    CLEANUP(freep) char *why = NULL;
    const char *path;

    /* A file with an error must not keep root out of a member that is running. */
    path = admin_settings_try(NULL, &settings, &why) == 0 ? admin_socket(&settings)
                                                          : admin_path(ADMIN_SOCKET);
    if (access(path, W_OK) < 0)
        return admin_fail("%s: %s; this needs %s whose member is running", path, strerror(errno),
                          host_or_pod("root on a host", "a pod"));
    *ret_url = xasprintf("unix://%s", path);
    return 0;
}

/* Takes `request`, which may be NULL. Returns the HTTP status; unless that is `tolerated`, anything but
 * 200 is reported as a failure. `ret` may be NULL. */
static int call(const char *url, const char *method, const char *path, json_t *request,
                int tolerated, json_t **ret)
{
    CLEANUP(freep) char *body = json_dumps(request, JSON_COMPACT);
    CLEANUP(reply_fini) struct reply r = {0};
    const struct request_args args = {.url = url,
                                      .timeout_ms = TIMEOUT_MS,
                                      .method = method,
                                      .path = path,
                                      .headers = &HTTP_HEADER("content-type", "application/json"),
                                      .header_count = 1,
                                      .body = bytes_str(body != NULL ? body : "")};
    json_auto_t *response = NULL;

    json_decref(request);
    if (!request_send(&args, &r) && r.status == 0)
        return admin_fail("the member does not respond: %s", r.contact.why);
    response = json_loads(r.text != NULL ? r.text : r.error_text, 0, NULL);
    if (r.status != HTTP_OK && r.status != tolerated)
        return admin_fail("%s: HTTP status %d: %s", path, r.status, etcd_error_message(response));
    if (ret != NULL)
        *ret = json_incref(response);
    return r.status;
}

/* ---- the password ---- */

/* With a prompt, `fd` is standard input. */
static int read_line(int fd, const char *prompt, char **ret)
{
    const char *why;

    *ret = prompt != NULL ? password_ask(stderr, prompt, &why) : password_read(fd, &why);
    if (why != NULL)
        return admin_fail("cannot read the password: %s", why);
    return *ret != NULL ? 0 : admin_fail("no password was given");
}

static int read_typed(char **ret)
{
    CLEANUP(freep) char *again = NULL;

    if (read_line(STDIN_FILENO, "New password: ", ret) < 0 ||
        read_line(STDIN_FILENO, "Repeat it: ", &again) < 0)
        return -1;
    return strcmp(again, *ret) == 0 ? 0 : admin_fail("the passwords differ; nothing was changed");
}

/* *ret is to be freed in any case. */
static int read_password(const char *path, char **ret)
{
    CLEANUP(closep) int file = *path != '\0' ? open(path, O_RDONLY | O_CLOEXEC) : -1;
    CLEANUP(buf_fini_secret) struct buf line = BUF_INIT;
    const char *why;
    int r;

    if (*path != '\0' && file < 0)
        return admin_fail_path(path, errno);
    if (file < 0 && isatty(STDIN_FILENO))
        r = read_typed(ret);
    else
        r = read_line(file >= 0 ? file : STDIN_FILENO, NULL, ret);
    if (r < 0)
        return r;
    buf_append_secret(&line, *ret, strlen(*ret));
    if (text_file_decode(&line) != 0 || line.len == 0)
        return admin_fail("the password is empty or is not UTF-8");
    memcpy(*ret, line.data, line.len + 1);
    why = password_check_new(*ret);
    return why != NULL ? admin_fail("%s", why) : 0;
}

/* ---- the two APIs ---- */

/* Returns 1 if the user exists, 0 if not, or -1. */
static int has_v3_user(const char *url, const char *user)
{
    CLEANUP(arena_fini) struct arena pool = ARENA_INIT;
    json_auto_t *response = NULL;
    struct texts users;

    if (call(url, "POST", "/v3/auth/user/list", json_object(), 0, &response) < 0)
        return -1;
    users = etcd_users_decode(&pool, response);
    return texts_have(&users, user);
}

/* A user that was added with --no-password accepts the change, and still cannot log in. */
static int set_v3(const char *url, const char *user, const char *password)
{
    json_auto_t *status = NULL;

    if (call(url, "POST", "/v3/auth/user/changepw", etcd_login_encode(user, password), 0, NULL) <
            0 ||
        call(url, "POST", "/v3/auth/status", json_object(), 0, &status) < 0)
        return -1;
    if (etcd_auth_is_enabled(status) &&
        call(url, "POST", "/v3/auth/authenticate", etcd_login_encode(user, password), 0, NULL) < 0)
        return admin_fail("the change was accepted, but %s cannot log in with the new password",
                          user);
    return 0;
}

static char *v2_path(const char *user)
{
    struct buf path = BUF_INIT;

    buf_appendf(&path, "/v2/auth/users/");
    for (const char *p = user; *p != '\0'; p++)
        buf_appendf(&path, "%%%02X", (unsigned char)*p);
    buf_append_u8(&path, '\0');
    return (char *)path.data;
}

static int run_reset(const struct ctl_args *args)
{
    const char *user = args->argc > 0 ? args->argv[0] : "root", *api = ctl_args_string(args, "api");
    CLEANUP(freep) char *url = NULL, *password = NULL, *path = v2_path(user);
    int v3 = 0, v2 = 0;

    if (*user == '\0' ||
        (strcmp(api, "both") != 0 && strcmp(api, "v2") != 0 && strcmp(api, "v3") != 0))
        return admin_fail_usage(*user == '\0' ? "the user's name is empty"
                                              : "--api must be v2, v3 or both");
    if (find_socket(&url) < 0 || (strcmp(api, "v2") != 0 && (v3 = has_v3_user(url, user)) < 0) ||
        (strcmp(api, "v3") != 0 && (v2 = call(url, "GET", path, NULL, HTTP_NOT_FOUND, NULL)) < 0))
        return -1;
    v2 = v2 == HTTP_OK;
    if (!v3 && !v2)
        return admin_fail("there is no user %s", user);
    if (read_password(ctl_args_string(args, "password-file"), &password) < 0 ||
        (v3 && set_v3(url, user, password) < 0))
        return -1;
    if (v2 && call(url, "PUT", path, etcd_v2_user_encode(user, password), 0, NULL) < 0)
        return v3 ? admin_fail("only the v3 password was changed") : -1;
    admin_changed(true);
    return admin_result(json_pack("{ss sb sb}", "user", user, "v3", v3, "v2", v2),
                        "The password of %s is changed for the %s.", user,
                        !v2  ? "v3 API"
                        : v3 ? "v3 and v2 APIs"
                             : "v2 API");
}

static const struct ctl_flag flags[] = {
    {.name = "api",
     .type = CTL_FLAG_STRING,
     .initial = "both",
     .usage = "change the user of this API only: v2 or v3"},
    {.name = "password-file",
     .type = CTL_FLAG_STRING,
     .initial = "",
     .usage = "read the password from the first line of this file"},
    {0},
};

const struct admin_command admin_reset_password = {
    .cli =
        {.use = "reset-password [USER]",
         .summary = "Set a new password for root, or for another user",
         .description =
             "Run it as root on a member. It asks on the terminal, or reads a line of standard input.",
         .flags = flags},
    .run = run_reset,
    .args_max = 1,
};
