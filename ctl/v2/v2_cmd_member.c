/* The commands `member list|add|remove|update`. */
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include "ctl/v2/v2.h"
#include "ctl/v2/v2_members.h"
#include "lib/cli/ctl_text.h"
#include "lib/util/net/url.h"
#include "lib/util/xmalloc.h"

static void members_or_fail(struct v2_client *client, const char *what, struct v2_member_list *ret)
{
    struct v2_error error = {0};

    if (v2_members_get(client, ret, &error) != 0)
        v2_fail("%s%s", what, error.text);
}

static char *leader_or_fail(struct v2_client *client)
{
    CLEANUP(freep) char *path = xasprintf("%s/leader", V2_MEMBERS_PATH);
    struct v2_answer answer = {0};
    struct v2_error error = {0};
    json_t *json = NULL;
    char *id;

    if (v2_client_ask(client, &(struct v2_request){.method = "GET", .path = path}, &answer,
                      &error) == 0)
        json = v2_answer_json(&answer, 200, &error);
    if (json == NULL)
        v2_fail("Failed to get leader:  %s", error.text);
    id = xstrdup(v2_json_text(json, "id"));
    json_decref(json);
    return id;
}

static int run_list(struct ctl *c, struct ctl_args *a)
{
    struct v2_member_list members = {0};
    struct v2_client *client;
    CLEANUP(freep) char *leader = NULL;

    v2_no_arguments(a);
    client = v2_connect(c);
    members_or_fail(client, "", &members);
    leader = leader_or_fail(client);
    for (size_t i = 0; i < members.count; i++) {
        const struct v2_member *m = &members.items[i];
        CLEANUP(freep) char *peers = v2_texts_join(&m->peer_urls, ",");
        CLEANUP(freep) char *clients = v2_texts_join(&m->client_urls, ",");

        if (*m->name == '\0')
            printf("%s[unstarted]: peerURLs=%s\n", m->id, peers);
        else
            printf("%s: name=%s peerURLs=%s clientURLs=%s isLeader=%s\n", m->id, m->name, peers,
                   clients, strcmp(m->id, leader) == 0 ? "true" : "false");
    }
    v2_member_list_fini(&members);
    return CTL_EXIT_SUCCESS;
}

/* {"peerURLs":[...]} of a comma list; dies when it is none. free() */
static char *peer_urls_body(const char *text)
{
    struct url_list urls;
    char *why = NULL, *body = NULL;
    size_t len = 0;
    FILE *out;

    if (url_list_parse(bytes_str(text), &urls, &why) != 0)
        v2_fail("%s", why);
    out = open_memstream(&body, &len);
    fputs("{\"peerURLs\":", out);
    v2_json_put_texts(out, &(struct v2_texts){.items = urls.items, .count = urls.count});
    fputs("}", out);
    fclose(out);
    url_list_fini(&urls);
    return body;
}

/* Sends a change; dies unless the answer has one of these statuses (ended by 0). */
static void change_or_fail(struct v2_client *client, const char *method, const char *path,
                           const char *body, const int *wanted, const char *what,
                           struct v2_answer *ret)
{
    struct v2_error error = {0};
    struct v2_request request = v2_json_request(method, path, body);

    if (v2_client_ask(client, &request, ret, &error) != 0 ||
        v2_expect_status(ret, wanted, &error) != 0)
        v2_fail("%s%s", what, error.text);
}

NORETURN static void fail_as_told(const struct v2_answer *answer)
{
    json_t *json = v2_json_parse(buf_bytes(&answer->body));

    v2_fail("%s", json != NULL ? v2_json_text(json, "message") : v2_json_invalid);
}

/* What the new member is to be started with. */
static void print_settings(const struct v2_member_list *members, const char *id, const char *name)
{
    struct buf cluster = BUF_INIT, text = BUF_INIT;

    for (size_t i = 0; i < members->count; i++) {
        const struct v2_member *m = &members->items[i];

        for (size_t j = 0; j < m->peer_urls.count; j++)
            buf_appendf(&cluster, "%s%s=%s", cluster.len > 0 ? "," : "",
                        strcmp(m->id, id) == 0 ? name : m->name, m->peer_urls.items[j]);
    }
    buf_appendf(&text, "\nETCD_NAME=");
    ctl_text_quote(&text, name, strlen(name));
    buf_appendf(&text, "\nETCD_INITIAL_CLUSTER=");
    ctl_text_quote(&text, cluster.data, cluster.len);
    buf_appendf(&text, "\nETCD_INITIAL_CLUSTER_STATE=\"existing\"\n");
    fwrite(text.data, 1, text.len, stdout);
    buf_fini(&cluster);
    buf_fini(&text);
}

static int run_add(struct ctl *c, struct ctl_args *a)
{
    CLEANUP(freep) char *body = NULL;
    struct v2_member_list members = {0};
    struct v2_answer answer = {0};
    struct v2_client *client;
    const char *id;
    json_t *json;

    if (a->argc != 2)
        v2_fail("Provide a name and a single member peerURL");
    client = v2_connect(c);
    body = peer_urls_body(a->argv[1]);
    change_or_fail(client, "POST", V2_MEMBERS_PATH, body, (const int[]){201, 409, 0}, "", &answer);
    if (answer.status != 201)
        fail_as_told(&answer);
    json = v2_json_parse(buf_bytes(&answer.body));
    if (json == NULL)
        v2_fail("%s", v2_json_invalid);
    id = v2_json_text(json, "id");
    printf("Added member named %s with ID %s to cluster\n", a->argv[0], id);
    ctl_flush(); /* it has been added, whatever becomes of the list */
    members_or_fail(client, "", &members);
    print_settings(&members, id, a->argv[0]);
    v2_member_list_fini(&members);
    json_decref(json);
    v2_answer_fini(&answer);
    return CTL_EXIT_SUCCESS;
}

static int run_remove(struct ctl *c, struct ctl_args *a)
{
    CLEANUP(freep) char *path = NULL, *what = NULL;
    struct v2_member_list members = {0};
    struct v2_answer answer = {0};
    struct v2_client *client;
    bool found = false;

    if (a->argc != 1)
        v2_fail("Provide a single member ID");
    client = v2_connect(c);
    members_or_fail(client, "Error while verifying ID against known members: ", &members);
    for (size_t i = 0; i < members.count; i++) {
        const struct v2_member *m = &members.items[i];

        found = found || strcmp(m->id, a->argv[0]) == 0;
        if (strcmp(m->name, a->argv[0]) == 0)
            fprintf(stderr,
                    "Found a member named %s; if this is correct, please use its ID, eg:\n"
                    "\t%s member remove %s\n",
                    m->name, c->help->program, m->id);
    }
    if (!found)
        v2_fail("Couldn't find a member in the cluster with an ID of %s.", a->argv[0]);
    path = xasprintf("%s/%s", V2_MEMBERS_PATH, a->argv[0]);
    what = xasprintf("Received an error trying to remove member %s: ", a->argv[0]);
    change_or_fail(client, "DELETE", path, NULL, (const int[]){204, 410, 0}, what, &answer);
    printf("Removed member %s from cluster\n", a->argv[0]);
    v2_member_list_fini(&members);
    v2_answer_fini(&answer);
    return CTL_EXIT_SUCCESS;
}

static int run_update(struct ctl *c, struct ctl_args *a)
{
    CLEANUP(freep) char *path = NULL, *body = NULL;
    struct v2_answer answer = {0};
    struct v2_client *client;

    if (a->argc != 2)
        v2_fail("Provide an ID and a list of comma separated peerURL (0xabcd "
                "http://example.com,http://example1.com)");
    client = v2_connect(c);
    body = peer_urls_body(a->argv[1]);
    path = xasprintf("%s/%s", V2_MEMBERS_PATH, a->argv[0]);
    change_or_fail(client, "PUT", path, body, (const int[]){204, 404, 409, 0}, "", &answer);
    if (answer.status != 204)
        fail_as_told(&answer);
    printf("Updated member with ID %s in cluster\n", a->argv[0]);
    v2_answer_fini(&answer);
    return CTL_EXIT_SUCCESS;
}

static const struct ctl_command sub_list = {
    .use = "list  ", .summary = "list the members of the cluster", .run = run_list};
static const struct ctl_command sub_add = {
    .use = "add <name> <peerURL>", .summary = "add a member", .run = run_add};
static const struct ctl_command sub_remove = {
    .use = "remove <memberID>", .summary = "remove a member", .run = run_remove};
static const struct ctl_command sub_update = {.use = "update <memberID> <peerURLs>",
                                              .summary = "change a member's peer URLs",
                                              .run = run_update};
static const struct ctl_command *const children[] = {&sub_list, &sub_add, &sub_remove, &sub_update,
                                                     NULL};
const struct ctl_command v2_cmd_member = {
    .use = "member", .summary = "list, add, remove and update members", .children = children};
