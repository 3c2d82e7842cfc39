/* See secure.h: what this host is, its restart, and its requests to the members. */
#include "admin/secure/secure.h"

#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <time.h>
#include <unistd.h>
#include "admin/cluster/cluster.h"
#include "admin/cli/output.h"
#include "admin/host/system.h"
#include "lib/client/request.h"
#include "lib/trust/call.h"
#include "lib/trust/files.h"
#include "lib/trust/host.h"
#include "lib/util/cluster/hosts.h"
#include "lib/util/net/url.h"
#include "lib/util/xmalloc.h"

enum { REQUEST_MS = 3000 };

/* ---- the host ---- */

char *secure_host_in_url(const char *text)
{
    CLEANUP(freep) char *why = NULL;
    CLEANUP(url_fini) struct url url = {0};

    return xstrdup(url_parse(bytes_of(text, strcspn(text, ",")), &url, &why) == 0 ? url.host : "");
}

unsigned int secure_port_in_url(const char *text)
{
    CLEANUP(freep) char *why = NULL;
    CLEANUP(url_fini) struct url url = {0};

    if (url_parse(bytes_of(text, strcspn(text, ",")), &url, &why) < 0)
        return 0;
    return (unsigned int)strtoul(url.port, NULL, 10);
}

bool secure_is_loopback(const char *address)
{
    return strncmp(address, "127.", strlen("127.")) == 0 || strcmp(address, "::1") == 0 ||
           strcasecmp(address, "localhost") == 0;
}

unsigned int secure_client_port(const char *list)
{
    CLEANUP(url_list_fini) struct url_list urls = {0};

    url_list_split(bytes_str(list), &urls);
    for (size_t i = 0; i < urls.count; i++) {
        CLEANUP(freep) char *host = secure_host_in_url(urls.items[i]);

        if (!secure_is_loopback(host))
            return secure_port_in_url(urls.items[i]);
    }
    return secure_port_in_url(list);
}

static char *proxy_name(const struct secure_host *h, const char *given)
{
    struct trust_host enrolled;
    struct trust_error error;
    char name[TRUST_ADDRESS_BYTES] = "";

    if (*given != '\0')
        return xstrdup(given);
    if (trust_host_read(h->trust_dir, &enrolled, &error) == 0)
        return xstrdup(enrolled.name);
    if (admin_setting_is_given(&h->settings, "name"))
        return xstrdup(admin_setting(&h->settings, "name"));
    (void)gethostname(name, sizeof(name) - 1);
    return xstrndup(name, strcspn(name, "."));
}

int secure_host_load(const struct ctl_args *args, struct secure_host *h)
{
    const struct admin_settings *s = &h->settings;
    const char *name = ctl_args_string(args, "name");
    const char *address = ctl_args_string(args, "address");

    h->timeout_ms = cluster_timeout_ms(args);
    if (admin_settings_load(NULL, &h->settings) < 0)
        return -1;
    h->has_block = *admin_setting(s, "cluster-members") != '\0';
    h->trust_dir = admin_trust_dir(s);
    h->state = !s->is_managed                               ? SECURE_OPEN
               : admin_setting_is_on(s, "cluster-securing") ? SECURE_SECURING
                                                            : SECURE_SECURED;
    h->role = !s->is_member                       ? TRUST_PROXY
              : admin_setting_is_on(s, "standby") ? TRUST_STANDBY
                                                  : TRUST_MEMBER;
    h->client_port = (unsigned int)strtoul(admin_setting(s, "cluster-client-port"), NULL, 10);
    h->peer_port = (unsigned int)strtoul(admin_setting(s, "cluster-peer-port"), NULL, 10);
    if (*address != '\0' && h->role != TRUST_MEMBER)
        return admin_fail_usage("--address is for a cluster's only member");
    if (h->role == TRUST_PROXY) {
        h->name = proxy_name(h, name);
        return 0;
    }
    h->name = xstrdup(admin_setting(s, "name"));
    h->address = secure_host_in_url(admin_setting(s, "initial-advertise-peer-urls"));
    if (h->state == SECURE_OPEN) {
        h->client_port = secure_client_port(admin_setting(s, "advertise-client-urls"));
        h->peer_port = secure_port_in_url(admin_setting(s, "initial-advertise-peer-urls"));
    }
    h->is_moving = *address != '\0' && !host_same_address(address, h->address);
    if (h->is_moving && !secure_is_loopback(h->address))
        return admin_fail_usage("--address is for a member whose peer URL is on the loopback "
                                "interface, and this one is at %s",
                                h->address);
    if (h->is_moving) {
        free(h->address);
        h->address = xstrdup(address);
    }
    if (*name != '\0' && strcmp(name, h->name) != 0)
        return admin_fail_usage("--name is for proxy hosts; this host is the %s %s",
                                trust_role_name(h->role), h->name);
    return 0;
}

void secure_host_fini(struct secure_host *h)
{
    admin_settings_fini(&h->settings);
    free(h->name);
    free(h->address);
}

/* ---- its units ---- */

static int64_t microseconds(struct timespec t)
{
    return (int64_t)t.tv_sec * 1000000 + t.tv_nsec / 1000;
}

static bool predates_file(const char *unit)
{
    CLEANUP(freep) char *started = admin_unit_property(unit, "ExecMainStartTimestampMonotonic");
    struct timespec monotonic, real;
    struct stat file;

    clock_gettime(CLOCK_MONOTONIC, &monotonic);
    clock_gettime(CLOCK_REALTIME, &real);
    /* The change time, because the file gets its name after it is written. */
    return stat(admin_path(ADMIN_CONFIG), &file) < 0 ||
           microseconds(monotonic) - strtoll(started, NULL, 10) >=
               microseconds(real) - microseconds(file.st_ctim);
}

int secure_host_restart(void)
{
    static const char *const units[] = {UNIT_PROXY, UNIT_MEMBER};

    for (size_t i = 0; i < ARRAY_LEN(units); i++) {
        const char *argv[] = {admin_helper("restart-in-turn"), "--only", units[i], NULL};

        if (predates_file(units[i]) && admin_run(&(struct admin_run){.argv = argv}) != 0)
            return admin_fail("%s has not been restarted with the new configuration. Correct the "
                              "cause above, and repeat this command",
                              units[i]);
    }
    return 0;
}

/* ---- the members ---- */

bool secure_host_get(const struct secure_host *h, const char *address, const char *path,
                     char **ret_text)
{
    CLEANUP(freep) char *url = trust_url(address, h->client_port);
    CLEANUP(reply_fini) struct reply r = {0};
    bool is_ok = trust_get(h->trust_dir, url, path, REQUEST_MS, &r);

    *ret_text = is_ok
                    ? xstrdup(r.text)
                    : xasprintf("%s: %s", url, r.error_text != NULL ? r.error_text : r.contact.why);
    return is_ok;
}

struct etcd_members secure_list_members(struct arena *pool, char **ret_why)
{
    struct trust_error error = {.text = "it lists no members"};
    struct etcd_members members;

    (void)cluster_try_member_list(admin_path(ADMIN_SOCKET), false, pool, &members, &error);
    if (members.count == 0)
        *ret_why = xstrdup(error.text);
    return members;
}

char *secure_member_address(const struct etcd_member *member)
{
    return secure_host_in_url(member->peer_urls.count > 0 ? member->peer_urls.items[0] : "");
}
