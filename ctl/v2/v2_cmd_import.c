/*
 * import: copies the keys of an etcd 0.4 snapshot into a cluster, as etcdctl 2.x does. Unlike
 * etcdctl, it also copies empty directories and the TTLs of directories.
 *
 * The snapshot is the store as JSON: "Root" is a node, and a node has "Value", "ExpireTime" and, if
 * it is a directory, "Children" by name. The whole file is checked before the first key is written.
 * A client of API 2 waits for each answer, so every concurrent client is a process of its own.
 */
#include <errno.h>
#include <inttypes.h>
#include <signal.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/prctl.h>
#include <sys/wait.h>
#include <time.h>
#include <unistd.h>

#include "ctl/v2/v2.h"
#include "ctl/v2/v2_keys.h"
#include "lib/client/v2_url.h"
#include "lib/loop/loop.h"
#include "lib/util/text/go_text.h"
#include "lib/util/xmalloc.h"

enum {
    CLIENTS_MAX = 256,
    TTL_S_MIN = 300, /* as in etcdctl: a key's owner needs time to find the new cluster */
    NS_PER_S = 1000000000,
};

/* One pass over the snapshot. Each client makes the same pass and copies its share of the keys. */
struct walk {
    const struct ctl *ctl;
    struct v2_client *client;  /* NULL: the pass only checks and counts */
    size_t share, share_count; /* No shares: the pass copies the directories instead. */
    size_t key_count;
    struct buf path; /* of the current node; empty for the root */
};

static json_t *read_snapshot(const char *name)
{
    json_error_t error;
    json_t *snapshot;
    FILE *file = fopen(name, "re");

    if (file == NULL) { /* etcdctl prints these two on standard output */
        if (*name == '\0')
            puts("no snapshot file provided (use --snap)");
        else
            printf("cannot read snapshot file %s\n", name);
        ctl_exit(V2_EXIT_BAD_ARGS);
    }
    snapshot = json_loadf(file, JSON_ALLOW_NUL, &error);
    fclose(file);
    if (!json_is_object(json_object_get(json_object_get(snapshot, "Root"), "Children")))
        v2_fail("%s is not a JSON snapshot of etcd 0.4 (%s); a database of etcd 3 is read by "
                "`snapshot restore` of the v3 API",
                name, snapshot == NULL ? error.text : "it has no root directory");
    return snapshot;
}

static void add_ttl(struct buf *form, const char *key, const json_t *node)
{
    int64_t expires_ns = go_text_read_time(v2_json_text(node, "ExpireTime"));
    int64_t ttl_s = expires_ns / NS_PER_S + 1 - time(NULL); /* rounded up: never early */

    if (expires_ns == 0)
        return;
    if (ttl_s < TTL_S_MIN) {
        fprintf(stderr, "extending key %s's ttl to %d seconds\n", key, TTL_S_MIN);
        ttl_s = TTL_S_MIN;
    }
    v2_url_add_number(form, "ttl", (uint64_t)ttl_s);
}

static void copy_node(const struct walk *w, const json_t *node)
{
    CLEANUP(freep) char *key = xstrndup((const char *)w->path.data, w->path.len);
    CLEANUP(freep) char *path = v2_keys_path(key);
    CLEANUP(buf_fini) struct buf form = BUF_INIT;
    struct v2_request request = {.method = "PUT",
                                 .path = path,
                                 .content_type = "application/x-www-form-urlencoded",
                                 .has_body = true};
    struct v2_keys_answer answer = {0};
    struct v2_error error = {0};
    int r;

    fprintf(stderr, "copying key: %s\n", key);
    add_ttl(&form, key, node);
    if (json_is_object(json_object_get(node, "Children"))) {
        v2_url_add(&form, "dir", BYTES_LIT("true"));
        v2_url_add(&form, "prevExist", BYTES_LIT("false"));
    } else {
        v2_url_add(&form, "value", v2_json_bytes(node, "Value"));
    }
    request.body = buf_bytes(&form);
    v2_client_set_deadline(w->client, w->ctl->command_ns);
    r = v2_keys_ask(w->client, &request, &answer, &error);
    if (r != 0)
        v2_fail("failed to copy key %s: %s", key, r < 0 ? error.text : "the answer is empty");
    v2_keys_answer_fini(&answer);
}

/* A directory that exists is not given a TTL, because its other keys would expire with it. */
static bool has_directory(const struct walk *w, bool expires)
{
    CLEANUP(freep) char *key = xstrndup((const char *)w->path.data, w->path.len);
    CLEANUP(freep) char *path = v2_keys_path(key);
    CLEANUP(v2_keys_answer_fini) struct v2_keys_answer answer = {0};
    CLEANUP(v2_error_fini) struct v2_error error = {0};
    struct v2_request request = {.method = "GET", .path = path, .query = BYTES_LIT("quorum=true")};

    v2_client_set_deadline(w->client, w->ctl->command_ns);
    if (v2_keys_ask(w->client, &request, &answer, &error) != 0 || !v2_keys_is_dir(&answer))
        return false; /* The creation reports what is wrong. */
    if (expires && json_object_get(answer.node, "ttl") == NULL)
        v2_fail("the directory %s has a TTL in the snapshot, but exists without one; give it a "
                "TTL or remove it, and import again",
                key);
    return true;
}

/* The keys below it create a directory, but never with a TTL. */
static void copy_directory(const struct walk *w, const json_t *node)
{
    json_t *children = json_object_get(node, "Children"), *child;
    bool expires = go_text_read_time(v2_json_text(node, "ExpireTime")) != 0, is_empty = true;
    const char *name;

    if (w->client == NULL || w->share_count != 0 || w->path.len == 0)
        return;
    json_object_foreach(children, name, child)
        is_empty = is_empty && *name == '_';
    if ((expires || is_empty) && !has_directory(w, expires))
        copy_node(w, node);
}

/* A name such as ".." would lead the request out of /v2/keys. */
static void append_name(struct walk *w, const char *name)
{
    if (*name == '\0' || strchr(name, '/') != NULL || strcmp(name, ".") == 0 ||
        strcmp(name, "..") == 0)
        v2_fail("the snapshot is damaged: a node is named \"%s\"", name);
    buf_appendf(&w->path, "/%s", name);
}

/* jansson limits the depth of a document, and so that of this recursion. */
static void walk_node(struct walk *w, const json_t *node)
{
    json_t *children = json_object_get(node, "Children"), *child;
    size_t len = w->path.len;
    const char *name;

    if (!json_is_object(children)) {
        if (!json_is_string(json_object_get(node, "Value")))
            v2_fail("the snapshot is damaged: %.*s has no value", (int)len,
                    (const char *)w->path.data);
        if (w->share_count != 0 && w->key_count % w->share_count == w->share)
            copy_node(w, node);
        w->key_count++;
        return;
    }
    copy_directory(w, node);
    json_object_foreach(children, name, child) {
        if (*name == '_')
            continue;
        append_name(w, name);
        walk_node(w, child);
        w->path.len = len;
    }
}

static void walk_from(struct walk *w, const json_t *snapshot, const char *key)
{
    CLEANUP(freep) char *names = xstrdup(key);
    const json_t *node = json_object_get(snapshot, "Root");
    char *rest;

    for (char *name = strtok_r(names, "/", &rest); name != NULL;
         name = strtok_r(NULL, "/", &rest)) {
        copy_directory(w, node);
        node = json_object_get(json_object_get(node, "Children"), name);
        if (node == NULL)
            v2_die_text(V2_EXIT_SERVER_ERROR, xasprintf("Key not found (%s)", key));
        append_name(w, name);
    }
    walk_node(w, node);
    buf_fini(&w->path);
}

/* The visible keys, then those below each --hidden. */
static void walk_snapshot(struct walk *w, const json_t *snapshot)
{
    CLEANUP(freep) char *hidden = xstrdup(ctl_args_string(w->ctl->args, "hidden"));
    char *rest;

    walk_from(w, snapshot, "/");
    for (const char *key = strtok_r(hidden, "\n", &rest); key != NULL;
         key = strtok_r(NULL, "\n", &rest))
        walk_from(w, snapshot, key);
}

static void copy_directories(struct ctl *c, const json_t *snapshot)
{
    struct walk w = {.ctl = c, .client = v2_connect(c)};

    walk_snapshot(&w, snapshot);
    v2_client_free(w.client);
}

static void start_client(struct ctl *c, const json_t *snapshot, size_t share, size_t share_count)
{
    struct walk w = {.ctl = c, .share = share, .share_count = share_count};
    pid_t parent = getpid(), pid = fork();

    if (pid < 0)
        v2_fail("cannot start a client: %s; try a smaller -c", strerror(errno));
    if (pid > 0)
        return;
    /* An import that was interrupted or has failed must stop writing. */
    if (prctl(PR_SET_PDEATHSIG, SIGKILL) != 0 || getppid() != parent)
        _exit(V2_EXIT_BAD_ARGS);
    c->loop = loop_new(); /* the inherited loop shares its epoll set with the other clients */
    if (c->loop == NULL)
        v2_fail("no descriptors left");
    w.client = v2_connect(c);
    walk_snapshot(&w, snapshot);
    _exit(CTL_EXIT_SUCCESS);
}

static void wait_for_clients(void)
{
    int status;

    while (TEMP_FAILURE_RETRY(wait(&status)) > 0) {
        if (WIFSIGNALED(status))
            v2_fail("a client ended by signal %d; the import is incomplete", WTERMSIG(status));
        if (WEXITSTATUS(status) != 0)
            ctl_exit(WEXITSTATUS(status)); /* the client has printed the reason */
    }
}

static int run_import(struct ctl *c, struct ctl_args *a)
{
    const char *name = ctl_args_string(a, "snap");
    int64_t client_count = ctl_args_int(a, "c");
    struct walk check = {.ctl = c};
    json_t *snapshot;

    if (client_count < 1 || client_count > CLIENTS_MAX)
        v2_fail("-c must be between 1 and %d", CLIENTS_MAX);
    snapshot = read_snapshot(name);
    walk_snapshot(&check, snapshot);
    printf("starting to import snapshot %s with %" PRId64 " clients\n", name, client_count);
    /* This comes before the clients, so a password prompt or a connection error appears only once. */
    copy_directories(c, snapshot);
    ctl_flush();
    signal(SIGCHLD, SIG_DFL); /* an inherited SIG_IGN would hide the clients' failures */
    for (size_t i = 0; i < MIN((size_t)client_count, check.key_count); i++)
        start_client(c, snapshot, i, (size_t)client_count);
    wait_for_clients();
    /* If a directory has expired meanwhile, later keys have created it without a TTL. */
    copy_directories(c, snapshot);
    printf("finished importing %zu keys\n", check.key_count);
    json_decref(snapshot);
    return CTL_EXIT_SUCCESS;
}

static const struct ctl_flag flags[] = {
    CTL_STRING("snap", "", "etcd 0.4 snapshot file (JSON)"),
    {.name = "hidden",
     .type = CTL_FLAG_LINES,
     .initial = "",
     .usage = "a hidden key or directory to import too; may be repeated"},
    {.name = "c", .type = CTL_FLAG_INT, .initial = "10", .usage = "number of concurrent clients"},
    CTL_FLAGS_END};
const struct ctl_command v2_cmd_import = {.use = "import  ",
                                          .summary = "copy the keys of an etcd 0.4 snapshot",
                                          .flags = flags,
                                          .run = run_import};
