/* `conclave secure`, and its first step: this host gets a certificate and restarts. See secure.h. */
#include "admin/secure/secure.h"

#include <stdlib.h>
#include <string.h>
#include <unistd.h>
#include "admin/cli/admin.h"
#include "admin/cluster/cluster.h"
#include "admin/cli/output.h"
#include "admin/cluster/join_token.h"
#include "admin/host/system.h"
#include "lib/trust/call.h"
#include "lib/trust/host.h"
#include "lib/util/cluster/hosts.h"
#include "lib/util/xmalloc.h"

enum { SEARCH_MS = 2000 };

/* ---- the first member ---- */

static bool has_trustd(const char *address, const char *key)
{
    json_auto_t *response = NULL;
    struct trust_error error;

    (void)trust_call(&(struct trust_peer){.address = address, .port = TRUST_PORT, .own_key = key},
                     "ca", NULL, SEARCH_MS, &response, &error);
    return response != NULL;
}

/* A forgotten token must not give the cluster a second CA. */
static int check_is_first(const struct secure_host *h)
{
    CLEANUP(freep) char *key = pki_key_new();
    CLEANUP(freep) char *why = NULL;
    CLEANUP(arena_fini) struct arena pool = ARENA_INIT;
    struct etcd_members members = secure_list_members(&pool, &why);

    if (members.count == 0)
        return admin_fail("this host's member does not respond at its admin socket: %s", why);
    FOR_EACH(member, members.items, members.count) {
        CLEANUP(freep) char *address = secure_member_address(member);

        if (!host_same_address(address, h->address) && has_trustd(address, key))
            return admin_fail(
                "%s has begun to secure this cluster. Run `conclave secure` there, and "
                "use here a token that it prints",
                member->name);
    }
    return 0;
}

static int create_authority(const struct secure_host *h)
{
    const char *cluster = admin_setting(&h->settings, "cluster-name");
    struct trust_host enrolled;
    struct trust_error error;

    if (h->role != TRUST_MEMBER)
        return admin_fail("this host is a %s, so it needs a token. Begin with `conclave secure` on "
                          "one member",
                          trust_role_name(h->role));
    if (trust_host_read(h->trust_dir, &enrolled, &error) == 0)
        return 0;
    if (check_is_first(h) < 0)
        return -1;
    admin_progress("Creating the certificate authority.");
    if (trust_create(
            h->trust_dir,
            &(struct trust_create_args){.cluster = trust_is_name(cluster) ? cluster : "conclave",
                                        .name = h->name,
                                        .address = h->address,
                                        .client_port = h->client_port,
                                        .peer_port = h->peer_port,
                                        .is_securing = true},
            &error) < 0)
        return admin_fail("%s", error.text);
    return 0;
}

static int print_tokens(const struct secure_host *h, json_t *result)
{
    CLEANUP(arena_fini) struct arena pool = ARENA_INIT;
    CLEANUP(freep) char *why = NULL;
    size_t listed = secure_list_members(&pool, &why).count;
    const char *members, *standby, *proxy;

    if ((members = join_token_invite(h->trust_dir, TRUST_MEMBER, listed > 1 ? listed - 1 : 1,
                                     h->timeout_ms, &pool, result)) == NULL ||
        (standby = join_token_invite(h->trust_dir, TRUST_STANDBY, 1, h->timeout_ms, &pool,
                                     result)) == NULL ||
        (proxy = join_token_invite(h->trust_dir, TRUST_PROXY, 1, h->timeout_ms, &pool, result)) ==
            NULL)
        return -1;
    return admin_result(
        json_incref(result),
        "%s has its certificate. Within 24 hours, run `conclave secure --token-file -` on each other host, "
        "and paste a token.\n\nFor the members, one each:\n\n%s\n"
        "For one standby (conclave token create --role standby makes more):\n\n%s\n"
        "For all hosts that have only the proxy:\n\n%s\n"
        "Then, once, on any member:\n\n    conclave secure --finish",
        h->name, members, standby, proxy);
}

/* ---- the other hosts ---- */

static bool names_address(const struct trust_token *token, const char *address)
{
    for (size_t i = 0; i < token->address_count; i++)
        if (host_same_address(token->addresses[i], address))
            return true;
    return false;
}

static bool names_known_member(const struct secure_host *h, const struct trust_token *token)
{
    CLEANUP(freep) struct hosts *listed = xcalloc(1, sizeof(*listed));
    CLEANUP(freep) char *why = NULL;
    CLEANUP(arena_fini) struct arena pool = ARENA_INIT;
    struct etcd_members members;

    if (hosts_add(listed, admin_setting(&h->settings, "cluster-members"), &why) < 0)
        return false;
    for (size_t i = 0; i < listed->count; i++)
        if (names_address(token, listed->list[i].address))
            return true;
    members = secure_list_members(&pool, &why);
    FOR_EACH(member, members.items, members.count) {
        CLEANUP(freep) char *address = secure_member_address(member);

        if (names_address(token, address))
            return true;
    }
    return false;
}

static int check_token(const struct secure_host *h, const struct trust_token *token)
{
    if (token->role != h->role)
        return admin_fail(
            "this host is a %s, and the token is for a %s: use the token for its role",
            trust_role_name(h->role), trust_role_name(token->role));
    if (!names_known_member(h, token))
        return admin_fail("the token leads to %s, which this host does not know as a member. If it "
                          "is one, add it to cluster.members in %s",
                          token->addresses[0], admin_path(ADMIN_CONFIG));
    return 0;
}

/* Two members that began at the same moment each have a CA. Nothing relies on either one yet. */
static int give_up_own_authority(const struct secure_host *h)
{
    struct trust_host enrolled;
    struct trust_error error;

    if (trust_host_read(h->trust_dir, &enrolled, &error) < 0)
        return admin_fail("%s", error.text);
    if (enrolled.is_secured)
        return admin_fail("%s belongs to the secured cluster %s, and the token to another",
                          h->trust_dir, enrolled.cluster);
    admin_warn("this host gives up its certificate of another CA; so must every host that has one");
    if (admin_systemctl("stop", UNIT_TRUST) < 0)
        return -1;
    return trust_forget(h->trust_dir, &error) < 0 ? admin_fail("%s", error.text) : 0;
}

static int enroll(const struct secure_host *h, const struct trust_token *token)
{
    const struct trust_enroll_args args = {.token = token, .name = h->name, .address = h->address};
    struct cluster_wait w = cluster_wait_begin(h->timeout_ms);
    struct trust_error error;

    if (check_token(h, token) < 0)
        return -1;
    admin_progress("Getting a certificate for the %s %s.", trust_role_name(h->role), h->name);
    while (trust_enroll(h->trust_dir, &args, &error) < 0) {
        if (error.code == TRUST_FOREIGN ? give_up_own_authority(h) < 0
                                        : !cluster_retry(&w, "the members in the token", &error))
            return -1;
    }
    return 0;
}

/* ---- both ---- */

static json_t *describe(const struct secure_host *h, const char *state)
{
    return json_pack("{ss ss ss}", "name", h->name, "role", trust_role_name(h->role), "state",
                     state);
}

static int end(const struct secure_host *h)
{
    return secure_end(h) < 0 ? -1 : admin_result(describe(h, "secured"), "%s is secured.", h->name);
}

static int begin(const struct secure_host *h, const struct trust_token *token)
{
    CLEANUP(freep) char *pending = admin_unit_property(UNIT_SECURE_PATH, "UnitFileState");
    json_auto_t *result = describe(h, "securing");
    struct trust_host enrolled;
    struct trust_error error;

    if (h->state == SECURE_SECURED)
        return strcmp(pending, "enabled") == 0
                   ? end(h)
                   : admin_result(describe(h, "secured"), "%s is already secured.", h->name);
    /* trustd knows a member by the address in its peer URL. */
    if (secure_host_check(h) < 0 || (h->is_moving && secure_update_peer_url(h) < 0))
        return -1;
    if ((token != NULL ? enroll(h, token) : create_authority(h)) < 0 ||
        admin_systemctl("enable", "--quiet", "--now", UNIT_TRUST) < 0)
        return -1;
    if (trust_host_read(h->trust_dir, &enrolled, &error) < 0)
        return admin_fail("%s", error.text);
    /* The path unit comes before the file, so that a later run or boot knows of the unfinished work. */
    if (admin_systemctl("enable", "--quiet", UNIT_SECURE_PATH) < 0)
        return -1;
    if (enrolled.is_secured) /* It comes after --finish, and has been cut off until now. */
        return end(h);
    if (admin_systemctl("start", UNIT_SECURE_PATH) < 0 ||
        secure_host_write(h, SECURE_SECURING) < 0 || secure_host_restart() < 0)
        return -1;
    if (token == NULL)
        return print_tokens(h, result);
    return admin_result(
        json_incref(result),
        "%s has its certificate. When all hosts have one, run once on any member:\n\n"
        "    conclave secure --finish",
        h->name);
}

static int run(const struct ctl_args *args)
{
    bool finishes = ctl_args_bool(args, "finish");
    bool has_token = args->argc > 0 || ctl_args_given(args, "token-file");
    CLEANUP(secure_host_fini) struct secure_host h = {0};
    struct trust_token token;

    if (finishes && has_token)
        return admin_fail_usage("--finish takes no token");
    if (has_token && join_token_read(args, &token) < 0)
        return -1;
    /* --finish waits for conclave-secure.service, which needs this host's lock. */
    if (finishes && geteuid() != 0 && *admin_path("") == '\0')
        return admin_fail("run this command as root");
    if ((!finishes && admin_lock_host() < 0) || secure_host_load(args, &h) < 0)
        return -1;
    admin_changed(false);
    if (finishes)
        return secure_finish(&h, ctl_args_bool(args, "yes"));
    if (ctl_args_bool(args, "end"))
        return end(&h);
    return begin(&h, has_token ? &token : NULL);
}

static const struct ctl_flag flags[] = {
    {.name = "finish",
     .type = CTL_FLAG_BOOL,
     .initial = "false",
     .usage = "require certificates on all hosts; run it once, after every host has its own"},
    {.name = "name",
     .type = CTL_FLAG_STRING,
     .initial = "",
     .usage = "name for a proxy-only host (default: its host name)"},
    {.name = "address",
     .type = CTL_FLAG_STRING,
     .initial = "",
     .usage = "address for an only member whose peer URL is on the loopback interface"},
    JOIN_TOKEN_FLAG_FILE,
    {.name = "end",
     .type = CTL_FLAG_BOOL,
     .initial = "false",
     .hidden = true,
     .usage = "internal, used by conclave-secure.service"},
    ADMIN_FLAG_TIMEOUT("5m"),
    ADMIN_FLAG_YES,
    {0},
};

const struct admin_command admin_secure = {
    .cli = {.use = "secure [TOKEN]",
            .summary = "Move a running cluster to mutual TLS without an outage",
            .description =
                "Run it without a token on one member: it creates the CA and prints the tokens "
                "for the other\n"
                "hosts. The hosts restart one at a time, and again after --finish. Until then, "
                "hosts and\n"
                "clients keep working as before, with their own certificates or with none.",
            .flags = flags},
    .run = run,
    .args_max = 1,
};
