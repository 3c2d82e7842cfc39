/* See status_listed.h. */
#include "admin/status/status_listed.h"

#include <stdlib.h>
#include <string.h>
#include <strings.h>
#include "lib/util/text/text.h"
#include "lib/util/xmalloc.h"

/* `secure` changes the scheme in the file and in the cluster at different times. */
static bool same_place(const char *a, const char *b)
{
    const char *rest_a = strstr(a, "://"), *rest_b = strstr(b, "://");

    return rest_a != NULL && rest_b != NULL && strcasecmp(rest_a, rest_b) == 0;
}

bool status_shares_url(const struct url_list *texts, const struct texts *urls)
{
    for (size_t i = 0; i < texts->count; i++)
        for (size_t k = 0; k < urls->count; k++)
            if (same_place(texts->items[i], urls->items[k]))
                return true;
    return false;
}

const struct survey_member *status_member_at(const struct survey *s, const struct url_list *texts)
{
    FOR_EACH(m, s->members, s->member_count)
        if (status_shares_url(texts, &m->listed->peer_urls))
            return m;
    return NULL;
}

/* The leader's rule: a member holds a place by its name, or by any of its URLs. */
static bool is_held(const struct survey *s, const struct url_list *listed, const char *name)
{
    CLEANUP(freep) char *prefix = xasprintf("%s=", name);

    FOR_EACH(m, s->members, s->member_count)
        if (strcmp(m->name, name) == 0)
            return true;
    FOR_EACH(item, listed->items, listed->count)
        if (starts_with(*item, prefix) &&
            status_member_at(s, &(struct url_list){.items = item, .count = 1}) != NULL)
            return true;
    return false;
}

struct texts status_find_unjoined(struct arena *pool, const struct host_survey *s)
{
    CLEANUP(url_list_fini) struct url_list listed = {0};
    struct texts names = {0};

    if (!s->cluster.has_auto_membership || !s->cluster.has_quorum)
        return names;
    url_list_split(bytes_str(admin_setting(&s->settings, "initial-cluster")), &listed);
    FOR_EACH(item, listed.items, listed.count) {
        CLEANUP(freep) char *name = xasprintf("%.*s", (int)strcspn(*item, "="), *item);

        if (!is_held(&s->cluster, &listed, name) && !texts_have(&names, name))
            texts_add(pool, &names, name);
    }
    return names;
}
