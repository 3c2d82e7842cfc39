/*
 * What must hold when a member is born, that is when it has no log yet: the initial cluster names
 * it, with the URLs it advertises, and no two members share a URL. Later starts take the membership
 * from the data directory and do not look at these settings, except with auto-membership.
 */
#include "lib/settings/settings.h"

#include <errno.h>
#include <stdlib.h>
#include <string.h>
#include "lib/util/text/go_text.h"
#include "lib/util/cluster/hosts.h"
#include "lib/util/net/url_match.h"
#include "lib/util/xmalloc.h"

struct cluster_url {
    char *name;
    struct url url;
};

struct cluster {
    struct cluster_url *items;
    size_t count;
};

static void cluster_fini(struct cluster *c)
{
    for (size_t i = 0; i < c->count; i++) {
        free(c->items[i].name);
        url_fini(&c->items[i].url);
    }
    free(c->items);
    *c = (struct cluster){0};
}

static int compare_items(const void *a, const void *b)
{
    const struct cluster_url *x = a, *y = b;
    int r = strcmp(x->name, y->name);

    return r != 0 ? r : strcmp(x->url.text, y->url.text);
}

static int cluster_parse(const char *text, struct cluster *c, char **ret_why)
{
    CLEANUP(freep) char *copy = xstrdup(text);
    char *rest = copy, *item;

    while ((item = strsep(&rest, ",")) != NULL) {
        CLEANUP(freep) char *why = NULL;
        char *eq;

        item += strspn(item, " \t"); /* "a=http://..., b=http://..." */
        if (*item == '\0')
            continue;
        eq = strchr(item, '=');
        if (eq == NULL) {
            *ret_why = xasprintf("\"%s\" has no \"=\": each member is NAME=URL, with a comma "
                                 "between two",
                                 item);
            return -EINVAL;
        }
        *eq = '\0';
        c->items = xreallocarray(c->items, c->count + 1, sizeof(*c->items));
        c->items[c->count] = (struct cluster_url){.name = xstrdup(item)};
        if (url_parse(bytes_str(eq + 1), &c->items[c->count++].url, &why) < 0) {
            *ret_why = xasprintf("\"%s=%s\": %s", item, eq + 1, why);
            return -EINVAL;
        }
    }
    if (c->count > 1)
        qsort(c->items, c->count, sizeof(*c->items), compare_items);
    return 0;
}

/* "a=http://x:1,b=http://y:1", only those of `name` unless that is NULL. */
static char *cluster_join(const struct cluster *c, const char *name)
{
    struct buf b = BUF_INIT;

    for (size_t i = 0; i < c->count; i++) {
        if (name == NULL || strcmp(c->items[i].name, name) == 0)
            buf_appendf(&b, "%s%s=%s", b.len > 0 ? "," : "", c->items[i].name,
                        c->items[i].url.text);
    }
    buf_append_u8(&b, '\0');
    return (char *)b.data;
}

static char *cluster_names(const struct cluster *c)
{
    struct buf b = BUF_INIT;

    for (size_t i = 0; i < c->count; i++) {
        if (i == 0 || strcmp(c->items[i].name, c->items[i - 1].name) != 0)
            buf_appendf(&b, "%s\"%s\"", i > 0 ? ", " : "", c->items[i].name);
    }
    buf_append_u8(&b, '\0');
    return (char *)b.data;
}

static bool has_duplicate_url(const struct cluster *c)
{
    for (size_t i = 0; i < c->count; i++) {
        for (size_t k = 0; k < i; k++) {
            if (strcmp(c->items[i].url.text, c->items[k].url.text) == 0)
                return true;
        }
    }
    return false;
}

/* raftd reports the mismatches of a joining member, but it does not wait for these names. */
static int check_advertised(const struct settings *s, const struct cluster *c, bool joins,
                            struct settings_error *e)
{
    const char *name = settings_text(s, "name");
    const char *advertised = settings_text(s, "initial-advertise-peer-urls");
    CLEANUP(url_resolver_fini) struct url_resolver resolver = {0};
    CLEANUP(url_list_fini) struct url_list own = {0};
    CLEANUP(url_list_fini) struct url_list listed = {0};
    CLEANUP(freep) char *initial = cluster_join(c, name);
    const char *not_advertised, *not_listed;

    url_list_split(bytes_str(advertised), &own);
    for (size_t i = 0; i < c->count; i++)
        if (strcmp(c->items[i].name, name) == 0)
            url_list_add(&listed, bytes_str(c->items[i].url.text));
    not_advertised = url_list_unmatched(&resolver, &listed, &own);
    not_listed = url_list_unmatched(&resolver, &own, &listed);
    if (not_advertised == NULL && not_listed == NULL)
        return 0;
    /* The default is localhost, so there the likely cause is a forgotten flag. */
    if (resolver.unresolved.count != 0 && settings_is_given(s, "initial-advertise-peer-urls")) {
        CLEANUP(freep) char *names = url_list_join(&resolver.unresolved);

        settings_error_set(e, 1,
                           "cannot resolve %s, which is needed to compare --initial-cluster=%s "
                           "with --initial-advertise-peer-urls=%s",
                           names, initial, advertised);
        e->unresolved = true;
        return -EINVAL;
    }
    if (joins)
        return 0;
    if (not_advertised != NULL)
        return settings_error_set(
            e, 1,
            "--initial-cluster has %s=%s but missing from --initial-advertise-peer-urls=%s "
            "(that URL is not advertised)\n"
            "forgot to set --initial-cluster flag?\n"
            "forgot to set --initial-advertise-peer-urls flag?",
            name, not_advertised, advertised);
    return settings_error_set(
        e, 1, "--initial-advertise-peer-urls has %s but missing from --initial-cluster=%s",
        not_listed, initial);
}

/* Later, such an entry is only a place to ask that never responds. */
static int check_block(const struct settings *s, struct settings_error *e)
{
    CLEANUP(freep) struct hosts *hosts = xcalloc(1, sizeof(*hosts));
    CLEANUP(freep) char *why = NULL;

    if (hosts_add(hosts, settings_text(s, "cluster-members"), &why) == 0)
        why = hosts_find_mistake(hosts);
    return why != NULL ? settings_error_at(s, "cluster-members", e, "%s", why) : 0;
}

int settings_check_birth(const struct settings *s, struct settings_error *e)
{
    const char *name = settings_text(s, "name");
    bool joins = strcmp(settings_text(s, "initial-cluster-state"), "existing") == 0;
    CLEANUP(cluster_fini) struct cluster c = {0};
    CLEANUP(freep) char *why = NULL;
    CLEANUP(freep) char *names = NULL;
    bool found = false;

    if (settings_bool(s, "auto-membership"))
        return 0; /* Its list has been checked, and a member that is not in it waits. */
    if (!joins && check_block(s, e) < 0)
        return -EINVAL;
    if (cluster_parse(settings_text(s, "initial-cluster"), &c, &why) < 0)
        return settings_error_at(s, "initial-cluster", e, "error setting up initial cluster: %s",
                                 why);
    if (c.count == 0)
        return settings_error_at(s, "initial-cluster", e,
                                 "initial cluster unset and no discovery endpoints found");
    for (size_t i = 0; i < c.count; i++)
        found = found || strcmp(c.items[i].name, name) == 0;
    if (!found)
        return settings_error_at(s, "initial-cluster", e,
                                 "couldn't find local name \"%s\" in the initial cluster "
                                 "configuration: --initial-cluster has %s, --name must be one of "
                                 "them",
                                 name, names = cluster_names(&c));
    if (check_advertised(s, &c, joins, e) < 0)
        return -EINVAL;
    if (has_duplicate_url(&c)) {
        CLEANUP(freep) char *all = cluster_join(&c, NULL);

        return settings_error_at(s, "initial-cluster", e, "initial cluster %s has duplicate url",
                                 all);
    }
    return 0;
}

/* ---- auto-membership ---- */

static bool is_set(const struct settings *s, const char *name)
{
    const char *text = settings_text(s, name);

    return settings_is_given(s, name) && *text != '\0' && strcmp(text, "false") != 0 &&
           strcmp(text, "off") != 0;
}

/* An application removes a member and receives all data, so it has to come from a verified peer. */
static int check_peers_are_verified(const struct settings *s, struct settings_error *e)
{
    CLEANUP(setting_urls_fini) struct setting_urls listens = settings_urls(s, "listen-peer-urls");

    if (!settings_bool(s, "peer-client-cert-auth") || !is_set(s, "peer-trusted-ca-file"))
        return settings_error_at(s, "auto-membership", e,
                                 "auto-membership needs peer-client-cert-auth and "
                                 "peer-trusted-ca-file: otherwise any host could become a member");
    for (size_t i = 0; i < listens.count; i++)
        if (strcmp(listens.items[i].scheme, "https") != 0)
            return settings_error_at(s, "listen-peer-urls", e,
                                     "auto-membership needs https:// in listen-peer-urls, not %s",
                                     listens.items[i].text);
    return 0;
}

/* The members compare URLs as texts, because names come and go with the hosts. */
static int check_wanted(const struct settings *s, struct settings_error *e)
{
    const char *advertised = settings_text(s, "initial-advertise-peer-urls");
    CLEANUP(url_list_fini) struct url_list own = {0}, listed = {0};
    CLEANUP(cluster_fini) struct cluster c = {0};
    CLEANUP(freep) char *why = NULL;

    if (cluster_parse(settings_text(s, "initial-cluster"), &c, &why) < 0)
        return settings_error_at(s, "initial-cluster", e, "initial-cluster: %s", why);
    if (c.count == 0 || !settings_is_given(s, "initial-cluster"))
        return settings_error_at(s, "auto-membership", e,
                                 "auto-membership needs the list of members in initial-cluster");
    if (c.count > URL_LIST_MAX)
        return settings_error_at(s, "initial-cluster", e, "initial-cluster has more than %d URLs",
                                 URL_LIST_MAX);
    if (has_duplicate_url(&c))
        return settings_error_at(s, "initial-cluster", e, "initial-cluster has a URL twice");
    for (size_t i = 0; i < c.count; i++) {
        if (strcmp(c.items[i].url.scheme, "https") != 0)
            return settings_error_at(s, "initial-cluster", e,
                                     "auto-membership needs https:// in initial-cluster, not %s",
                                     c.items[i].url.text);
        if (strcmp(c.items[i].name, settings_text(s, "name")) == 0)
            url_list_add(&listed, bytes_str(c.items[i].url.text));
    }
    url_list_split(bytes_str(advertised), &own);
    if (listed.count != 0 && !url_list_eq(&listed, &own))
        return settings_error_at(s, "initial-cluster", e,
                                 "with auto-membership, initial-cluster must spell the URLs of %s "
                                 "as initial-advertise-peer-urls does: %s",
                                 settings_text(s, "name"), advertised);
    return 0;
}

static bool names_configmap(const char *text)
{
    size_t length;

    for (int part = 0; part < 2; part++, text += length + 1) {
        length = strspn(text, "abcdefghijklmnopqrstuvwxyz0123456789-.");
        if (length == 0 || text[length] != (part == 0 ? '/' : '\0'))
            return false;
    }
    return true;
}

int settings_check_auto_membership(const struct settings *s, struct settings_error *e)
{
    static const char *const dependent[] = {"bootstrap-until", "bootstrap-configmap",
                                            "bootstrap-snapshot", "root-password-file"};
    static const char *const excluded[] = {"cluster-members", "cluster-trust-dir",   "discovery",
                                           "discovery-srv",   "discovery-endpoints", "proxy",
                                           "standby",         "peer-auto-tls",       "wal-dir"};
    bool is_auto = settings_bool(s, "auto-membership");

    for (size_t i = 0; i < ARRAY_LEN(dependent) && !is_auto; i++)
        if (is_set(s, dependent[i]))
            return settings_error_at(s, dependent[i], e, "%s needs auto-membership", dependent[i]);
    if (!is_auto)
        return 0;
    for (size_t i = 0; i < ARRAY_LEN(excluded); i++)
        if (is_set(s, excluded[i]))
            return settings_error_at(s, "auto-membership", e,
                                     "auto-membership cannot be combined with %s", excluded[i]);
    if (settings_duration_ms(s, "replace-after") != 0)
        return settings_error_at(s, "auto-membership", e,
                                 "auto-membership cannot be combined with replace-after");
    if (is_set(s, "bootstrap-until") && go_text_read_time(settings_text(s, "bootstrap-until")) == 0)
        return settings_error_at(s, "bootstrap-until", e,
                                 "bootstrap-until must be a time such as 2027-01-31T12:00:00Z");
    if (*settings_text(s, "bootstrap-configmap") != '\0' &&
        !names_configmap(settings_text(s, "bootstrap-configmap")))
        return settings_error_at(s, "bootstrap-configmap", e,
                                 "bootstrap-configmap must be NAMESPACE/NAME, in lower case");
    return check_peers_are_verified(s, e) < 0 ? -EINVAL : check_wanted(s, e);
}
