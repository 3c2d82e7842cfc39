/* discovery new: where the members of a new cluster can meet. */
#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/random.h>
#include "ctl/cmd.h"
#include "ctl/ctl.h"
#include "lib/util/buf.h"
#include "lib/util/xmalloc.h"

enum { SIZE_LIMIT = 100, TOKEN_BYTES = 16 };

static char *draw_token(void)
{
    uint8_t drawn[TOKEN_BYTES];
    char *token = xmalloc(2 * TOKEN_BYTES + 1);

    if (getrandom(drawn, sizeof(drawn), 0) != (ssize_t)sizeof(drawn))
        ctl_die(CTL_EXIT_ERROR, "no random numbers");
    for (size_t i = 0; i < TOKEN_BYTES; i++)
        snprintf(token + 2 * i, 3, "%02x", drawn[i]);
    return token;
}

static void put_size(struct ctl *c, const char *token, int64_t size)
{
    Etcdserverpb__PutRequest request = ETCDSERVERPB__PUT_REQUEST__INIT;
    CLEANUP(freep) char *key = xasprintf("/_etcd/registry/%s/_config/size", token);
    CLEANUP(freep) char *value = xasprintf("%" PRId64, size);

    request.key = ctl_data(key);
    request.value = ctl_data(value);
    ctl_answer_free(ctl_ask(c, &etcd_method_put, &request));
}

static int run_new(struct ctl *c, struct ctl_args *a)
{
    int64_t size = ctl_args_int(a, "size");
    CLEANUP(freep) char *token = draw_token();
    CLEANUP(buf_fini) struct buf endpoints = BUF_INIT;
    char **urls;
    size_t count;

    if (a->argc != 0)
        ctl_die(CTL_EXIT_BAD_ARGS, "discovery new command does not accept any arguments");
    if (size < 1 || size > SIZE_LIMIT)
        ctl_die(CTL_EXIT_BAD_ARGS, "a cluster has 1 to %d members, not %" PRId64, SIZE_LIMIT, size);
    count = cmd_endpoint_list(c, true, &urls);
    put_size(c, token, size);
    for (size_t i = 0; i < count; i++)
        buf_appendf(&endpoints, "%s%s", i != 0 ? "," : "", urls[i]);
    printf("Token %s is for one new cluster of %" PRId64
           " members. Type on the host of each, with its own "
           "NAME and ADDRESS:\n\n"
           "conclave --name NAME --initial-advertise-peer-urls http://ADDRESS:2380 "
           "--listen-peer-urls http://ADDRESS:2380 \\\n"
           "    --advertise-client-urls http://ADDRESS:2379 "
           "--listen-client-urls http://ADDRESS:2379,http://127.0.0.1:2379 \\\n"
           "    --discovery-token %s --discovery-endpoints %.*s%s\n",
           token, size, token, (int)endpoints.len, (const char *)endpoints.data,
           c->user != NULL && *c->user != '\0'
               ? " --discovery-user USER --discovery-password PASSWORD"
               : "");
    return CTL_EXIT_SUCCESS;
}

static const struct ctl_flag new_flags[] = {
    CTL_INT("size", "3", "number of members of the new cluster"), CTL_FLAGS_END};
static const struct ctl_command cmd_new = {
    .use = "new [options]",
    .summary = "Create a discovery token for bootstrapping a cluster",
    .flags = new_flags,
    .run = run_new,
};
static const struct ctl_command *const children[] = {&cmd_new, NULL};
const struct ctl_command cmd_discovery = {.use = "discovery <subcommand>",
                                          .summary = "Use this cluster as a discovery service",
                                          .children = children};
