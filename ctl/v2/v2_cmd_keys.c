/* get, ls, set, mk, update, rm and the same for directories. */
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include "ctl/v2/v2.h"
#include "ctl/v2/v2_keys.h"
#include "lib/client/v2_url.h"
#include "lib/util/xmalloc.h"

static const char form_type[] = "application/x-www-form-urlencoded";

/* The first argument; dies without one. */
static const char *key_of(const struct ctl_args *a)
{
    if (a->argc == 0)
        v2_die_text(V2_EXIT_BAD_ARGS, "key required");
    return a->argv[0];
}

/* The second argument, else standard input as it is. */
static struct bytes value_of(const struct ctl_args *a)
{
    size_t len = 0;
    char *text;

    if (a->argc > 1)
        return bytes_str(a->argv[1]);
    text = ctl_read_stdin(&len);
    if (len == 0)
        v2_die_text(V2_EXIT_BAD_ARGS, "value required");
    return bytes_of(text, len);
}

static struct v2_keys_answer ask(struct v2_client *client, const struct v2_request *request)
{
    struct v2_keys_answer answer = {0};
    struct v2_error error = {0};
    int r = v2_keys_ask(client, request, &answer, &error);

    if (r == V2_NO_ANSWER)
        v2_die_text(V2_EXIT_SERVER_ERROR, "client: response body is empty");
    if (r != 0)
        v2_die(V2_EXIT_SERVER_ERROR, &error);
    return answer;
}

static bool output_is_simple(const struct ctl *c)
{
    return strcmp(ctl_args_string(c->args, "output"), "simple") == 0;
}

/* ---- reading ---- */

static struct v2_keys_answer get(const struct ctl_args *a, struct v2_client *client,
                                 const char *key)
{
    const struct ctl_flag_value *recursive = ctl_args_find(a, "recursive");
    CLEANUP(freep) char *path = v2_keys_path(key);
    CLEANUP(buf_fini) struct buf query = BUF_INIT;

    v2_url_add_bool(&query, "quorum", ctl_args_bool(a, "quorum"));
    v2_url_add_bool(&query, "recursive", recursive != NULL && recursive->b);
    v2_url_add_bool(&query, "sorted", ctl_args_bool(a, "sort"));
    return ask(client,
               &(struct v2_request){
                   .method = "GET", .path = path, .keeps_slash = true, .query = buf_bytes(&query)});
}

static int run_get(struct ctl *c, struct ctl_args *a)
{
    struct v2_client *client = v2_connect(c);
    struct v2_keys_answer answer = get(a, client, key_of(a));

    if (v2_keys_is_dir(&answer))
        v2_fail("%s: is a directory", v2_json_text(answer.node, "key"));
    v2_keys_print(c, &answer);
    v2_keys_answer_fini(&answer);
    return CTL_EXIT_SUCCESS;
}

static void print_names(const json_t *node, bool mark_dirs)
{
    const json_t *nodes = json_object_get(node, "nodes");

    for (size_t i = 0; i < json_array_size(nodes); i++) {
        const json_t *child = json_array_get(nodes, i);
        bool dir = json_is_true(json_object_get(child, "dir"));

        printf("%s%s\n", v2_json_text(child, "key"), dir && mark_dirs ? "/" : "");
        print_names(child, mark_dirs);
    }
}

static int run_ls(struct ctl *c, struct ctl_args *a)
{
    struct v2_client *client = v2_connect(c);
    struct v2_keys_answer answer = get(a, client, a->argc > 0 ? a->argv[0] : "/");

    if (!output_is_simple(c)) {
        v2_keys_print(c, &answer);
    } else {
        if (!v2_keys_is_dir(&answer))
            printf("%s\n", v2_json_text(answer.node, "key"));
        print_names(answer.node, ctl_args_bool(a, "p"));
    }
    v2_keys_answer_fini(&answer);
    return CTL_EXIT_SUCCESS;
}

/* ---- writing ---- */

struct change {
    const char *method;
    const char *exists; /* what prevExist has to be; NULL: does not matter */
    struct bytes value;
    bool dir;
};

static struct v2_keys_answer change(const struct ctl_args *a, struct v2_client *client,
                                    const struct change *what)
{
    const struct ctl_flag_value *index = ctl_args_find(a, "swap-with-index");
    const struct ctl_flag_value *value = ctl_args_find(a, "swap-with-value");
    int64_t ttl = ctl_args_int(a, "ttl");
    CLEANUP(freep) char *path = v2_keys_path(key_of(a));
    CLEANUP(buf_fini) struct buf query = BUF_INIT, form = BUF_INIT;

    if (what->dir)
        v2_url_add_bool(&query, "dir", true);
    if (what->exists != NULL)
        v2_url_add_text(&query, "prevExist", what->exists);
    if (index != NULL && index->i != 0)
        v2_url_add_number(&query, "prevIndex", (uint64_t)index->i);
    if (value != NULL && *value->text != '\0')
        v2_url_add_text(&query, "prevValue", value->text);
    if (ttl > 0)
        v2_url_add_number(&form, "ttl", (uint64_t)ttl);
    if (!what->dir)
        v2_url_add(&form, "value", what->value);
    return ask(client, &(struct v2_request){
                           .method = what->method,
                           .path = path,
                           .keeps_slash = true,
                           .query = buf_bytes(&query),
                           .content_type = form_type,
                           .body = buf_bytes(&form),
                           .has_body = true,
                           /* sent twice it would meet its own key */
                           .once = what->exists != NULL && strcmp(what->exists, "false") == 0,
                       });
}

static int change_key(struct ctl *c, struct ctl_args *a, const char *method, const char *exists)
{
    struct v2_client *client = v2_connect(c);
    struct v2_keys_answer answer;

    key_of(a); /* before standard input is waited for */
    answer = change(a, client,
                    &(struct change){.method = method, .exists = exists, .value = value_of(a)});
    v2_keys_print(c, &answer);
    v2_keys_answer_fini(&answer);
    return CTL_EXIT_SUCCESS;
}

static int run_set(struct ctl *c, struct ctl_args *a)
{
    return change_key(c, a, "PUT", NULL);
}

static int run_update(struct ctl *c, struct ctl_args *a)
{
    return change_key(c, a, "PUT", "true");
}

static int run_mk(struct ctl *c, struct ctl_args *a)
{
    return ctl_args_bool(a, "in-order") ? change_key(c, a, "POST", NULL)
                                        : change_key(c, a, "PUT", "false");
}

static int change_dir(struct ctl *c, struct ctl_args *a, const char *exists)
{
    struct v2_client *client = v2_connect(c);
    struct v2_keys_answer answer =
        change(a, client, &(struct change){.method = "PUT", .exists = exists, .dir = true});

    if (!output_is_simple(c))
        v2_keys_print(c, &answer);
    v2_keys_answer_fini(&answer);
    return CTL_EXIT_SUCCESS;
}

static int run_mkdir(struct ctl *c, struct ctl_args *a)
{
    return change_dir(c, a, "false");
}

static int run_setdir(struct ctl *c, struct ctl_args *a)
{
    return change_dir(c, a, NULL);
}

static int run_updatedir(struct ctl *c, struct ctl_args *a)
{
    return change_dir(c, a, "true");
}

/* ---- removing ---- */

static int remove_key(struct ctl *c, struct ctl_args *a, struct v2_client *client,
                      const struct buf *query)
{
    CLEANUP(freep) char *path = v2_keys_path(key_of(a));
    struct v2_keys_answer answer = ask(client, &(struct v2_request){.method = "DELETE",
                                                                    .path = path,
                                                                    .keeps_slash = true,
                                                                    .query = buf_bytes(query),
                                                                    .content_type = form_type,
                                                                    .once = true});

    if (!v2_keys_is_dir(&answer) || !output_is_simple(c))
        v2_keys_print(c, &answer);
    v2_keys_answer_fini(&answer);
    return CTL_EXIT_SUCCESS;
}

static int run_rm(struct ctl *c, struct ctl_args *a)
{
    struct v2_client *client = v2_connect(c);
    CLEANUP(buf_fini) struct buf query = BUF_INIT;
    int64_t index = ctl_args_int(a, "with-index");
    const char *value = ctl_args_string(a, "with-value");

    if (ctl_args_bool(a, "dir"))
        v2_url_add_bool(&query, "dir", true);
    if (index != 0)
        v2_url_add_number(&query, "prevIndex", (uint64_t)index);
    if (*value != '\0')
        v2_url_add_text(&query, "prevValue", value);
    if (ctl_args_bool(a, "recursive"))
        v2_url_add_bool(&query, "recursive", true);
    return remove_key(c, a, client, &query);
}

static int run_rmdir(struct ctl *c, struct ctl_args *a)
{
    struct v2_client *client = v2_connect(c);
    CLEANUP(buf_fini) struct buf query = BUF_INIT;

    v2_url_add_bool(&query, "dir", true);
    return remove_key(c, a, client, &query);
}

/* ---- the table ---- */

#define FLAG_TTL CTL_INT("ttl", "0", "time to live in seconds; 0 means no expiry")
#define FLAG_QUORUM                                                                                \
    {                                                                                              \
        .name = "quorum", .type = CTL_FLAG_BOOL, .initial = "false", .shorthand = 'q',             \
        .usage = "read linearizably, confirmed by a quorum"                                        \
    }
#define FLAG_SORT CTL_BOOL("sort", "sort by name")

static const struct ctl_flag ttl_flags[] = {FLAG_TTL, CTL_FLAGS_END};
static const struct ctl_flag get_flags[] = {FLAG_SORT, FLAG_QUORUM, CTL_FLAGS_END};
static const struct ctl_flag ls_flags[] = {FLAG_SORT,
                                           {.name = "recursive",
                                            .type = CTL_FLAG_BOOL,
                                            .initial = "false",
                                            .shorthand = 'r',
                                            .usage = "also list the contents of subdirectories"},
                                           CTL_BOOL("p", "append a slash to directory names"),
                                           FLAG_QUORUM,
                                           CTL_FLAGS_END};
static const struct ctl_flag set_flags[] = {
    FLAG_TTL, CTL_STRING("swap-with-value", "", "set only if the current value equals this one"),
    CTL_INT("swap-with-index", "0", "set only if the key was last modified at this index"),
    CTL_FLAGS_END};
static const struct ctl_flag mk_flags[] = {
    CTL_BOOL("in-order", "create a key with an increasing name in the directory <key>"), FLAG_TTL,
    CTL_FLAGS_END};
static const struct ctl_flag rm_flags[] = {
    CTL_BOOL("dir", "also remove an empty directory"),
    {.name = "recursive",
     .type = CTL_FLAG_BOOL,
     .initial = "false",
     .shorthand = 'r',
     .usage = "also remove a directory and its contents"},
    CTL_STRING("with-value", "", "remove only if the current value equals this one"),
    CTL_INT("with-index", "0", "remove only if the key was last modified at this index"),
    CTL_FLAGS_END};

const struct ctl_command v2_cmd_get = {
    .use = "get <key>", .summary = "print a key's value", .flags = get_flags, .run = run_get};
const struct ctl_command v2_cmd_ls = {
    .use = "ls [key]", .summary = "list a directory", .flags = ls_flags, .run = run_ls};
const struct ctl_command v2_cmd_set = {
    .use = "set <key> <value>",
    .summary = "set the value of a key",
    .description =
        "If <value> is omitted, it is read from standard input. A value that begins with - must "
        "follow \"--\":\n\n"
        "   $ conclavectl set -- <key> <value>",
    .flags = set_flags,
    .run = run_set};
const struct ctl_command v2_cmd_mk = {.use = "mk <key> <value>",
                                      .summary = "create a key; fails if it exists",
                                      .flags = mk_flags,
                                      .run = run_mk};
const struct ctl_command v2_cmd_update = {.use = "update <key> <value>",
                                          .summary = "change the value of an existing key",
                                          .flags = ttl_flags,
                                          .run = run_update};
const struct ctl_command v2_cmd_mkdir = {
    .use = "mkdir <key>", .summary = "create a directory", .flags = ttl_flags, .run = run_mkdir};
const struct ctl_command v2_cmd_setdir = {.use = "setdir <key>",
                                          .summary =
                                              "create a directory, replacing a key of that name",
                                          .flags = ttl_flags,
                                          .run = run_setdir};
const struct ctl_command v2_cmd_updatedir = {.use = "updatedir <key> <value>",
                                             .summary = "change the TTL of a directory",
                                             .flags = ttl_flags,
                                             .run = run_updatedir};
const struct ctl_command v2_cmd_rm = {
    .use = "rm <key>", .summary = "remove a key or a directory", .flags = rm_flags, .run = run_rm};
const struct ctl_command v2_cmd_rmdir = {
    .use = "rmdir <key>", .summary = "remove a key or an empty directory", .run = run_rmdir};
