/* See member_hosts.h. */
#include "proxyd/upstream/member_hosts.h"

#include <inttypes.h>
#include <jansson.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#include "lib/util/cluster/hosts.h"
#include "lib/util/text/json_fields.h"
#include "lib/util/macros.h"
#include "lib/util/net/url.h"
#include "lib/util/xmalloc.h"
#include "proxyd/proxyd.h"

static void add_host(const char *address, uint64_t port, struct url_list *urls)
{
    bool needs_brackets = strchr(address, ':') != NULL && *address != '[';
    CLEANUP(freep)
    char *text =
        xasprintf(needs_brackets ? "https://[%s]:%" PRIu64 : "https://%s:%" PRIu64, address, port);
    CLEANUP(freep) char *why = NULL;
    CLEANUP(url_fini) struct url url = {0};

    if (url_parse(bytes_str(text), &url, &why) == 0)
        url_list_add(urls, bytes_str(url.text));
}

void member_hosts_add(const struct proxyd_conf *conf, struct url_list *urls)
{
    CLEANUP(freep) char *path = xasprintf("%s/members", conf->server.trust_dir);
    CLEANUP(freep) char *line = NULL;
    FILE *f = fopen(path, "re");
    size_t size = 0;

    if (f == NULL)
        return;
    while (getline(&line, &size, f) > 0) {
        char *address = strchr(line, '=');

        line[strcspn(line, "\n")] = '\0';
        if (address != NULL && address[1] != '\0')
            add_host(address + 1, conf->peer_port, urls);
    }
    fclose(f);
}

bool member_hosts_lack(const struct proxyd_conf *conf, const char *address)
{
    CLEANUP(url_list_fini) struct url_list urls = {0};

    member_hosts_add(conf, &urls);
    for (size_t i = 0; i < urls.count; i++) {
        CLEANUP(freep) char *why = NULL;
        CLEANUP(url_fini) struct url url = {0};

        if (url_parse(bytes_str(urls.items[i]), &url, &why) == 0 &&
            host_same_address(url.host, address))
            return false;
    }
    return urls.count > 0;
}

char *member_hosts_own_address(const struct proxyd_conf *conf)
{
    CLEANUP(freep) char *path = xasprintf("%s/host.json", conf->server.trust_dir);
    json_auto_t *host = json_load_file(path, 0, NULL);

    if (field_is(host, "address", "") || field_is(host, "role", "proxy"))
        return NULL;
    return xstrdup(field_text(host, "address"));
}

void member_hosts_add_own(const struct proxyd_conf *conf, struct url_list *urls)
{
    CLEANUP(freep) char *address = member_hosts_own_address(conf);

    if (address != NULL)
        add_host(address, conf->peer_port, urls);
}

static bool has_file(const struct proxyd_conf *conf, const char *name)
{
    CLEANUP(freep) char *path = xasprintf("%s/%s", conf->server.trust_dir, name);

    return access(path, F_OK) == 0;
}

bool member_hosts_are_split(const struct proxyd_conf *conf)
{
    return has_file(conf, "split");
}

bool member_hosts_are_contested(const struct proxyd_conf *conf)
{
    return server_conf_is_managed(&conf->server) && has_file(conf, "contested");
}
