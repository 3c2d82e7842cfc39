/* See admin_socket.h. None of these requests needs a login or writes to the log. */
#include "ctl/requests/admin_socket.h"

#include <stdlib.h>
#include <string.h>
#include <unistd.h>
#include "lib/api/errors.h"
#include "lib/client/incarnation.h"
#include "lib/client/request.h"
#include "lib/etcd/rpc.pb-c.h"
#include "lib/loop/loop.h"
#include "lib/proto/outcome.h"
#include "lib/server/request.h"
#include "lib/survey/facts.h"
#include "lib/util/clock.h"
#include "lib/util/xmalloc.h"

static const char *root_dir(void)
{
    const char *root = getenv("CONCLAVE_ROOT");

    return root != NULL ? root : "";
}

char *admin_socket_url(void)
{
    CLEANUP(freep) char *url = xasprintf("unix://%s/run/conclave/admin.sock", root_dir());

    return access(url + strlen("unix://"), W_OK) == 0 ? TAKE(url) : NULL;
}

const char *admin_socket_hint(const char *error)
{
    CLEANUP(freep) char *config = xasprintf("%s/etc/conclave/conclave.yml", root_dir());
    CLEANUP(freep) char *url = NULL;

    if (strstr(error, grpc_status_of_outcome(OUT_USER_EMPTY).text) == NULL || geteuid() != 0 ||
        access(config, F_OK) < 0 || (url = admin_socket_url()) != NULL)
        return "";
    return "Root needs no login only on a host whose member runs. Repeat the command on such a "
           "host, or log in with --user.\n";
}

enum verdict { NO, YES, NOT_YET };

enum { PAUSE_US = 100 * 1000 };

/* The short timeout, because a member that hangs delays a command that does not need it. */
static enum verdict requires_logins(const struct ctl *c, const char *socket)
{
    const struct request_args args = {
        .url = socket, .path = FACTS_PATH, .timeout_ms = loop_ms_from_ns(c->dial_ns)};
    CLEANUP(reply_fini) struct reply r = {0};

    if (!request_send(&args, &r) || !fact_is(&(struct facts){.page = r.text}, M_HAS_LEADER))
        return NOT_YET;
    return fact_is(&(struct facts){.page = r.text}, M_AUTH_ENABLED) ? YES : NO;
}

/* A member responds to this with 405. A read-only or namespaced proxy on the way responds with 501. */
static enum verdict is_unrestricted(const struct ctl *c, const char *endpoint)
{
    const struct request_args args = {.url = endpoint,
                                      .method = "POST",
                                      .path = "/conclave/view",
                                      .timeout_ms = loop_ms_from_ns(c->command_ns)};
    CLEANUP(reply_fini) struct reply r = {0};

    (void)request_send(&args, &r);
    return r.status == 405 ? YES : r.status == 0 || r.status > 501 ? NOT_YET : NO;
}

struct greeting {
    struct marks marks;
    bool is_done;
};

static void on_message(void *user, struct bytes message)
{
}

static void on_field(void *user, struct bytes value)
{
    ((struct greeting *)user)->marks = incarnation_parse(value).marks;
}

static void on_done(void *user, int code, const char *message)
{
    ((struct greeting *)user)->is_done = true;
}

/* Unlike the cluster ID, the marks tell apart two clusters that were bootstrapped alike. */
static struct marks ask_marks(const struct ctl *c, char *endpoint)
{
    static const struct grpc_rpc_handler handler = {
        .on_message = on_message, .on_field = on_field, .on_done = on_done};
    const struct grpc_channel_conf conf = {.endpoints = &endpoint,
                                           .endpoint_count = 1,
                                           .dial_ms = loop_ms_from_ns(c->dial_ns),
                                           .user_agent = "conclavectl"};
    Etcdserverpb__StatusRequest empty = ETCDSERVERPB__STATUS_REQUEST__INIT;
    CLEANUP(freep) char *why = NULL;
    struct grpc_channel *channel = grpc_channel_new(c->loop, &conf, &why);
    struct greeting g = {0};

    if (channel == NULL)
        return g.marks;
    grpc_rpc_start(channel, &(struct grpc_rpc_args){.method = &etcd_method_health_check,
                                                    .request = &empty.base,
                                                    .asked_field = SERVER_INCARNATION_FIELD,
                                                    .timeout_ns = c->command_ns,
                                                    .handler = &handler,
                                                    .user = &g});
    while (!g.is_done)
        loop_run_once(c->loop, 1000);
    grpc_channel_free(channel);
    return g.marks;
}

static enum verdict judge(const struct ctl *c, char *socket, char *endpoint)
{
    enum verdict verdict = requires_logins(c, socket);
    struct marks own, other;

    if (verdict != YES || (verdict = is_unrestricted(c, endpoint)) != YES)
        return verdict;
    own = ask_marks(c, socket);
    other = ask_marks(c, endpoint);
    if (!marks_are_known(&own) || !marks_are_known(&other))
        return NOT_YET;
    return marks_overlap(&own, &other) ? YES : NO;
}

/* A script may just have restarted the member or the proxy. */
bool admin_socket_replaces(struct ctl *c, char *socket, char *endpoint)
{
    int64_t began_ns = clock_ns(CLOCK_MONOTONIC);
    enum verdict verdict;

    while ((verdict = judge(c, socket, endpoint)) == NOT_YET &&
           (uint64_t)(clock_ns(CLOCK_MONOTONIC) - began_ns) < c->dial_ns)
        usleep(PAUSE_US);
    return verdict == YES;
}
