/*
 * See doctor_config.h. The list in a file that can no longer bootstrap a cluster only says where to
 * ask, so one current member in it is enough.
 */
#include "admin/status/doctor_config.h"

#include "lib/trust/fields.h"
#include "lib/trust/host.h"
#include "lib/util/hosts.h"
#include "lib/util/url.h"
#include "lib/util/xmalloc.h"

/* `secure` changes the scheme in the file and in the cluster at different times. */
static bool same_place(const char *a, const char *b)
{
    const char *rest_a = strstr(a, "://"), *rest_b = b != NULL ? strstr(b, "://") : NULL;

    return rest_a != NULL && rest_b != NULL && strcasecmp(rest_a, rest_b) == 0;
}

/* `texts` are URLs, each perhaps behind "NAME=". */
static bool shares_url(const struct url_list *texts, const json_t *urls)
{
    for (size_t i = 0; i < texts->count; i++)
        for (size_t k = 0; k < json_array_size(urls); k++)
            if (same_place(texts->items[i], json_string_value(json_array_get(urls, k))))
                return true;
    return false;
}

static const json_t *member_at(const json_t *members, const struct url_list *texts)
{
    for (size_t i = 0; i < json_array_size(members); i++)
        if (shares_url(texts, json_object_get(json_array_get(members, i), "peer_urls")))
            return json_array_get(members, i);
    return NULL;
}

static void check_self(const struct host_survey *s, const json_t *members, json_t *found)
{
    const struct admin_settings *settings = &s->settings;
    const char *urls = admin_setting(settings, "initial-advertise-peer-urls"),
               *name = admin_setting(settings, "name");
    bool is_proxy = strcmp(admin_setting(settings, "proxy"), "off") != 0;
    CLEANUP(url_list_fini) struct url_list own = {0};
    const json_t *self;

    if (!settings->is_member || (is_proxy && s->socket == NULL))
        return;
    url_list_split(bytes_str(urls), &own);
    self = member_at(members, &own);
    /* A member that was replaced stands by, although its file still calls it a member. */
    if (self == NULL && (s->socket != NULL || field_number(s->result, "standby_count") == 0))
        json_array_append_new(
            found,
            json_sprintf("the file has a member at %s, but the cluster has none there", urls));
    else if (self != NULL && !field_is(self, "state", "not started") &&
             !field_is(self, "name", name))
        json_array_append_new(
            found, json_sprintf("the file calls this member %s, but the cluster calls it %s", name,
                                field_text(self, "name")));
}

static void add_hosts(struct url_list *urls, const struct admin_settings *s, const char *setting)
{
    CLEANUP(freep) struct hosts *hosts = xcalloc(1, sizeof(*hosts));
    CLEANUP(freep) char *why = NULL;

    (void)hosts_add(hosts, admin_setting(s, setting), &why);
    for (size_t i = 0; i < hosts->count; i++) {
        CLEANUP(freep) char *url =
            host_url("https", hosts->list[i].address,
                     strtoull(admin_setting(s, "cluster-peer-port"), NULL, 10));

        url_list_add(urls, bytes_str(url));
    }
}

static void check_equal(const struct admin_settings *settings, const struct url_list *listed,
                        const json_t *members, json_t *found)
{
    CLEANUP(url_list_fini) struct url_list spares = {0};

    add_hosts(&spares, settings, "cluster-spares");
    for (size_t i = 0; i < listed->count; i++)
        if (member_at(members, &(struct url_list){.items = &listed->items[i], .count = 1}) == NULL)
            json_array_append_new(
                found, json_sprintf("the file lists %s, which is not a member", listed->items[i]));
    for (size_t i = 0; i < json_array_size(members); i++) {
        const json_t *m = json_array_get(members, i), *urls = json_object_get(m, "peer_urls");

        if (!shares_url(listed, urls) && !shares_url(&spares, urls))
            json_array_append_new(
                found, json_sprintf("the file does not list the member %s", field_text(m, "name")));
    }
}

static void check_list(const struct host_survey *s, const json_t *members, json_t *found)
{
    const struct admin_settings *settings = &s->settings;
    bool has_block = *admin_setting(settings, "cluster-members") != '\0';
    bool has_role = *admin_setting(settings, "cluster-role") != '\0';
    bool may_bootstrap = settings->is_member &&
                         strcmp(admin_setting(settings, "proxy"), "off") == 0 &&
                         strcmp(admin_setting(settings, "initial-cluster-state"), "new") == 0;
    CLEANUP(url_list_fini) struct url_list listed = {0};

    if (!has_block && !admin_setting_is_given(settings, "initial-cluster"))
        return;
    url_list_split(bytes_str(admin_setting(settings, "initial-cluster")), &listed);
    for (size_t i = 0; i < json_array_size(s->peer_urls) && settings->is_managed; i++)
        url_list_add(&listed, bytes_str(json_string_value(json_array_get(s->peer_urls, i))));
    if (member_at(members, &listed) == NULL)
        json_array_append_new(
            found,
            json_string(
                "the file lists no current member, so this host may not find the cluster again"));
    else if (has_role && may_bootstrap && json_array_size(members) > 1)
        json_array_append_new(
            found, json_string("the file lacks initial-cluster-state: existing, so this host would "
                               "start a second cluster if it lost its data"));
    else if (!has_role && !settings->is_managed && (has_block || may_bootstrap))
        check_equal(settings, &listed, members, found);
}

json_t *doctor_compare_config(const struct host_survey *s)
{
    const json_t *members = json_object_get(s->result, "members");
    const json_t *others = json_object_get(s->result, "other_clusters");
    json_t *found = json_array();

    for (size_t i = 0; i < json_array_size(others); i++)
        json_array_append_new(found,
                              json_sprintf("the file leads to %s, which is in another cluster",
                                           json_string_value(json_array_get(others, i))));
    check_self(s, members, found);
    check_list(s, members, found);
    return found;
}
