/*
 * See secure.h: this host's file in each state. A securing host only gains keys, so all that worked
 * keeps working. A secured one loses its own certificates and URLs, and is then as after `conclave
 * join`. Only plain client URLs on the loopback interface stay, so that their clients notice nothing.
 */
#include "admin/secure/secure.h"

#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>
#include "admin/cli/output.h"
#include "admin/host/system.h"
#include "admin/host/address.h"
#include "admin/host/yaml_edit.h"
#include "lib/conf/settings_table.h"
#include "lib/trust/call.h"
#include "lib/trust/host.h"
#include "lib/util/cluster/hosts.h"
#include "lib/util/text/text.h"
#include "lib/util/net/url.h"
#include "lib/util/xmalloc.h"

/* A local proxy would let in programs that have no certificate. The remark tells this value from
 * the administrator's. */
#define NO_PROXY_YET "\"off\" # until conclave secure is finished"
#define NO_PROXY "\"off\" # without this line, local programs need no certificate"

/* What a secured host derives, or has no use for. */
static const char *const replaced[] = {
    "listen-peer-urls", "advertise-client-urls", "initial-advertise-peer-urls",
    "initial-cluster",  "cluster-securing",      "cluster-encrypt",
    "cluster-spares",   "client-crl-file",       "peer-crl-file",
};

static bool is_replaced(const struct setting_def *d)
{
    for (size_t i = 0; i < ARRAY_LEN(replaced); i++)
        if (strcmp(d->name, replaced[i]) == 0)
            return true;
    return d->yaml != NULL && strstr(d->yaml, "-transport-security.") != NULL;
}

/* An empty list removes the key. */
static int set_urls(char **text, const char *key, const struct url_list *urls)
{
    CLEANUP(freep) char *list = url_list_join(urls);

    return yaml_set(text, key, list);
}

static int set_port(char **text, const char *key, unsigned int port, const char *was)
{
    CLEANUP(freep) char *number = xasprintf("%u", port);

    return strcmp(number, was) != 0 ? yaml_edit(text, key, number) : 0;
}

static void read_urls(const struct secure_host *h, const char *setting, struct url_list *ret)
{
    url_list_split(bytes_str(admin_setting(&h->settings, setting)), ret);
}

/* ---- the address of the certificate ---- */

static bool is_wildcard(const char *host)
{
    return strcmp(host, "0.0.0.0") == 0 || strcmp(host, "::") == 0;
}

static bool has_url_at(const struct url_list *urls, const char *address, unsigned int port)
{
    for (size_t i = 0; i < urls->count; i++) {
        CLEANUP(freep) char *host = secure_host_in_url(urls->items[i]);

        if (secure_port_in_url(urls->items[i]) == port &&
            (host_same_address(host, address) || is_wildcard(host)))
            return true;
    }
    return false;
}

static void add_url_at(struct url_list *urls, const char *address, unsigned int port)
{
    CLEANUP(freep) char *url = trust_url(address, port);

    if (!has_url_at(urls, address, port))
        url_list_add(urls, bytes_str(url));
}

/* Debian maps a host's own name to 127.0.1.1, so that is where its commands and its proxy connect. */
static bool find_loopback_alias(const struct secure_host *h, char ret_ip[INET6_ADDRSTRLEN])
{
    struct host host = {0};

    if (h->address == NULL)
        return false;
    snprintf(host.address, sizeof(host.address), "%s", h->address);
    return host_locate(&host, ret_ip) == HOST_IS_LOOPBACK && strcmp(ret_ip, "127.0.0.1") != 0 &&
           strcmp(ret_ip, "::1") != 0;
}

static void add_outer_listeners(const struct secure_host *h, struct url_list *urls)
{
    CLEANUP(url_list_fini) struct url_list ips = {0};

    address_list_listeners(h->address, &ips);
    for (size_t i = 0; i < ips.count; i++)
        add_url_at(urls, ips.items[i], h->client_port);
}

/* Where the cluster block would let the member listen. */
static void add_client_listeners(const struct secure_host *h, struct url_list *urls)
{
    char alias[INET6_ADDRSTRLEN];

    add_outer_listeners(h, urls);
    if (find_loopback_alias(h, alias))
        add_url_at(urls, alias, h->client_port);
}

/* ---- securing ---- */

static bool has_own_listeners(const struct secure_host *h)
{
    return !h->has_block || admin_setting_is_given(&h->settings, "listen-client-urls");
}

bool secure_host_gains_listener(const struct secure_host *h)
{
    CLEANUP(url_list_fini) struct url_list urls = {0};
    size_t count;

    if (!has_own_listeners(h))
        return h->is_moving;
    read_urls(h, "listen-client-urls", &urls);
    count = urls.count;
    add_outer_listeners(h, &urls);
    return urls.count > count;
}

/* The certificate is valid only for the address in the peer URL, so clients are served there too. */
static int add_client_urls(const struct secure_host *h, char **text)
{
    CLEANUP(url_list_fini) struct url_list listened = {0}, advertised = {0};
    size_t listened_count, advertised_count;

    read_urls(h, "listen-client-urls", &listened);
    read_urls(h, "advertise-client-urls", &advertised);
    listened_count = listened.count;
    advertised_count = advertised.count;
    if (has_own_listeners(h))
        add_client_listeners(h, &listened);
    add_url_at(&advertised, h->address, h->client_port);
    if ((!h->has_block || listened.count > listened_count) &&
        set_urls(text, "listen-client-urls", &listened) < 0)
        return -1;
    if (h->has_block && advertised.count == advertised_count)
        return 0;
    return set_urls(text, "advertise-client-urls", &advertised);
}

static char *members_text(const struct secure_host *h, const struct etcd_members *members)
{
    struct buf b = BUF_INIT;

    for (size_t i = 0; i < members->count; i++) {
        const struct etcd_member *member = &members->items[i];
        CLEANUP(freep) char *address = secure_member_address(member);
        CLEANUP(freep) char *key = yaml_quote(member->name);
        CLEANUP(freep) char *value = yaml_quote(h->is_moving ? h->address : address);

        buf_appendf(&b, "%s%s: %s", i > 0 ? ", " : "{", key, value);
    }
    buf_append(&b, "}", 2);
    return (char *)b.data;
}

/* The URLs are written out, because a block would change the ones that were left to their defaults. */
static int add_block(const struct secure_host *h, char **text)
{
    const struct admin_settings *s = &h->settings;
    CLEANUP(freep) char *why = NULL, *list = NULL;
    CLEANUP(freep) char *moved = trust_url(h->address, h->peer_port);
    const char *peer_urls = h->is_moving ? moved : admin_setting(s, "initial-advertise-peer-urls");
    CLEANUP(arena_fini) struct arena pool = ARENA_INIT;
    struct etcd_members members = secure_list_members(&pool, &why);

    if (members.count == 0)
        return admin_fail("cannot read the member list: %s", why);
    list = members_text(h, &members);
    if (yaml_set(text, "listen-peer-urls", admin_setting(s, "listen-peer-urls")) < 0 ||
        yaml_set(text, "initial-advertise-peer-urls", peer_urls) < 0 ||
        yaml_edit(text, "initial-cluster", NULL) < 0 ||
        yaml_edit(text, "cluster.members", list) < 0 ||
        (!starts_with(peer_urls, "https://") && yaml_edit(text, "cluster.encrypt", "false") < 0))
        return -1;
    return yaml_edit(text, "cluster.proxy", NO_PROXY_YET);
}

/* `conclave setup` begins its file with this, and it stops being true. */
static void drop_first_remark(char *text)
{
    static const char remark[] = "# The same on every host.";

    if (starts_with(text, remark))
        memmove(text + 1, text + strlen(remark), strlen(text) - strlen(remark) + 1);
}

static int edit_for_securing(const struct secure_host *h, char **text)
{
    const struct admin_settings *s = &h->settings;

    drop_first_remark(*text);
    if ((!h->has_block && add_block(h, text) < 0) || yaml_set(text, "name", h->name) < 0 ||
        yaml_set(text, "cluster.role", trust_role_name(h->role)) < 0)
        return -1;
    if (trust_role_serves(h->role) &&
        (yaml_set(text, "cluster.address", h->address) < 0 || add_client_urls(h, text) < 0 ||
         set_port(text, "cluster.client-port", h->client_port,
                  admin_setting(s, "cluster-client-port")) < 0 ||
         set_port(text, "cluster.peer-port", h->peer_port, admin_setting(s, "cluster-peer-port")) <
             0 ||
         yaml_edit(text, "initial-cluster-state", "existing") < 0))
        return -1;
    if (yaml_set(text, "cluster.trust-dir", h->trust_dir) < 0)
        return -1;
    return yaml_edit(text, "cluster.securing", "true");
}

/* ---- secured ---- */

/* The local proxy takes over only its own port. */
static void narrow_wildcard(const struct secure_host *h, unsigned int port, struct url_list *kept)
{
    enum { PROXY_PORT = 2379 };
    static const char loopback[] = "127.0.0.1";
    CLEANUP(freep) char *url = host_url("http", loopback, port);

    if (port != PROXY_PORT && !host_same_address(loopback, h->address) &&
        !has_url_at(kept, loopback, port))
        url_list_add(kept, bytes_str(url));
}

static int keep_loopback_listeners(const struct secure_host *h, char **text)
{
    CLEANUP(url_list_fini) struct url_list urls = {0}, kept = {0};
    char alias[INET6_ADDRSTRLEN];
    bool has_alias = find_loopback_alias(h, alias);

    read_urls(h, "listen-client-urls", &urls);
    for (size_t i = 0; i < urls.count && trust_role_serves(h->role); i++) {
        CLEANUP(freep) char *host = secure_host_in_url(urls.items[i]);

        if (has_alias && strcmp(host, alias) == 0 &&
            secure_port_in_url(urls.items[i]) == h->client_port)
            continue;
        if (starts_with(urls.items[i], "unix://") ||
            (starts_with(urls.items[i], "http://") && secure_is_loopback(host) &&
             !host_same_address(host, h->address)))
            url_list_add(&kept, bytes_str(urls.items[i]));
        else if (starts_with(urls.items[i], "http://") && is_wildcard(host))
            narrow_wildcard(h, secure_port_in_url(urls.items[i]), &kept);
    }
    if (kept.count > 0)
        add_client_listeners(h, &kept);
    return set_urls(text, "listen-client-urls", &kept);
}

bool secure_host_requires_certificates(const struct secure_host *h)
{
    const struct admin_settings *s = &h->settings;

    /* While the host is being secured, the managed files fill in the settings that are not given. */
    return ((admin_setting_is_given(s, "client-cert-auth") &&
             admin_setting_is_on(s, "client-cert-auth")) ||
            (admin_setting_is_given(s, "trusted-ca-file") &&
             *admin_setting(s, "trusted-ca-file") != '\0')) &&
           strstr(admin_setting(s, "listen-client-urls"), "http://") == NULL;
}

/* The local proxy of a managed host has no certificate to serve with. */
static int make_proxy_plain(const struct secure_host *h, char **text)
{
    CLEANUP(url_list_fini) struct url_list urls = {0}, plain = {0};

    if (strstr(*text, NO_PROXY_YET) != NULL) {
        if (yaml_edit(text, "cluster.proxy", NULL) < 0)
            return -1;
        return secure_host_requires_certificates(h) ? yaml_edit(text, "cluster.proxy", NO_PROXY)
                                                    : 0;
    }
    if (!admin_setting_is_given(&h->settings, "cluster-proxy"))
        return 0;
    read_urls(h, "cluster-proxy", &urls);
    for (size_t i = 0; i < urls.count; i++)
        if (!starts_with(urls.items[i], "https://"))
            url_list_add(&plain, bytes_str(urls.items[i]));
    return plain.count < urls.count ? set_urls(text, "cluster.proxy", &plain) : 0;
}

static int remove_replaced(char **text)
{
    if (yaml_edit(text, "client-transport-security", NULL) < 0 ||
        yaml_edit(text, "peer-transport-security", NULL) < 0)
        return -1;
    for (size_t i = 0; i < setting_count; i++) {
        const struct setting_def *d = &setting_defs[i];

        if (is_replaced(d) && (yaml_edit(text, d->name, NULL) < 0 ||
                               (d->yaml != NULL && yaml_edit(text, d->yaml, NULL) < 0)))
            return -1;
    }
    return 0;
}

static int edit_for_secured(const struct secure_host *h, char **text)
{
    const struct admin_settings *s = &h->settings;
    bool had_no_proxy = strstr(*text, NO_PROXY_YET) != NULL;
    struct trust_host enrolled;
    struct trust_error error;

    if (remove_replaced(text) < 0 || keep_loopback_listeners(h, text) < 0 ||
        make_proxy_plain(h, text) < 0)
        return -1;
    /* Hosts that join get the certificate authority's name, and a standby needs the members' one. */
    if (trust_host_read(h->trust_dir, &enrolled, &error) == 0 &&
        (had_no_proxy || strcmp(enrolled.cluster, admin_setting(s, "cluster-name")) != 0) &&
        (yaml_set(text, "cluster.name", enrolled.cluster) < 0 ||
         yaml_edit(text, "initial-cluster-token", NULL) < 0))
        return -1;
    if (trust_role_serves(h->role) && !admin_setting_is_given(s, "replace-after"))
        return yaml_edit(text, "replace-after", "30m");
    return 0;
}

/* ---- both ---- */

static int read_edited(const struct secure_host *h, enum secure_state state, char **ret_text)
{
    if (admin_config_read(ret_text) < 0 ||
        (h->state == SECURE_OPEN && edit_for_securing(h, ret_text) < 0))
        return -1;
    return state == SECURE_SECURED ? edit_for_secured(h, ret_text) : 0;
}

int secure_host_write(const struct secure_host *h, enum secure_state state)
{
    CLEANUP(freep) char *text = NULL;

    return read_edited(h, state, &text) < 0 ? -1 : admin_config_write(text);
}

/* The second step runs unattended, so its file is tried now. */
int secure_host_try_final_file(const struct secure_host *h)
{
    const char *draft = admin_path(ADMIN_CONFIG ".secured");
    CLEANUP(admin_settings_fini) struct admin_settings settings = {0};
    CLEANUP(freep) char *text = NULL;
    int r;

    if (read_edited(h, SECURE_SECURED, &text) < 0 ||
        admin_write_file(draft, bytes_str(text), 0640) < 0)
        return -1;
    r = admin_settings_load(draft, &settings);
    unlink(draft);
    for (size_t i = 0; r == 0 && i < setting_count; i++)
        if (is_replaced(&setting_defs[i]) &&
            admin_setting_is_given(&settings, setting_defs[i].name))
            r = admin_fail("%s is set in %s, but a secured host derives it. Move it to %s, and "
                           "try again",
                           setting_defs[i].name, admin_path(ADMIN_ENVIRONMENT),
                           admin_path(ADMIN_CONFIG));
    if (r == 0 && strstr(admin_setting(&settings, "listen-client-urls"), "https://") == NULL &&
        trust_role_serves(h->role))
        r = admin_fail("listen-client-urls is set in %s. Move it to %s, and try again",
                       admin_path(ADMIN_ENVIRONMENT), admin_path(ADMIN_CONFIG));
    return r;
}
