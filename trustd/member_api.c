/* Decodes the local member's responses, and encodes the requests to it. */
#include "trustd/member_api.h"

#include <stdio.h>
#include <stdlib.h>
#include "lib/util/net/url.h"
#include "lib/util/text/json_fields.h"
#include "lib/util/xmalloc.h"

/* The API writes 64-bit IDs as decimal strings, and people know them in hexadecimal. */
static void decode_id(const char *decimal, char ret[RAFT_ID_BYTES])
{
    snprintf(ret, RAFT_ID_BYTES, "%llx", strtoull(decimal, NULL, 10));
}

static void decode_member(const json_t *json, struct raft_member *ret)
{
    const char *url = json_string_value(json_array_get(json_object_get(json, "peerURLs"), 0));
    CLEANUP(url_fini) struct url parsed = {0};
    CLEANUP(freep) char *why = NULL;
    bool has_url = url != NULL && url_parse(bytes_str(url), &parsed, &why) == 0;

    decode_id(field_text(json, "ID"), ret->id);
    ret->name = xstrdup(field_text(json, "name"));
    ret->address = xstrdup(has_url && parsed.host != NULL ? parsed.host : "");
    ret->peer_url = xstrdup(url != NULL ? url : "");
    ret->is_learner = field_flag(json, "isLearner");
    ret->has_started = *ret->name != '\0';
}

void member_list_decode(const json_t *response, struct member_list *ret)
{
    const json_t *members = json_object_get(response, "members");

    decode_id(field_text(json_object_get(response, "header"), "cluster_id"), ret->cluster_id);
    ret->count = json_array_size(members);
    ret->members = xcalloc(ret->count + 1, sizeof(*ret->members));
    for (size_t i = 0; i < ret->count; i++)
        decode_member(json_array_get(members, i), &ret->members[i]);
}

void member_list_fini(struct member_list *list)
{
    for (size_t i = 0; i < list->count; i++) {
        free(list->members[i].name);
        free(list->members[i].address);
        free(list->members[i].peer_url);
    }
    free(list->members);
    *list = (struct member_list){0};
}

void member_view_decode(json_t *response, struct member_view *ret)
{
    const json_t *members = json_object_get(response, "members");

    ret->json = response;
    ret->count = json_array_size(members);
    ret->members = xcalloc(ret->count + 1, sizeof(*ret->members));
    for (size_t i = 0; i < ret->count; i++) {
        const json_t *member = json_array_get(members, i);

        ret->members[i] = (struct view_member){.id = field_text(member, "id"),
                                               .name = field_text(member, "name"),
                                               .is_connected = field_flag(member, "connected")};
    }
}

void member_view_fini(struct member_view *view)
{
    json_decref(view->json);
    free(view->members);
    *view = (struct member_view){0};
}

enum view_removal member_view_removal(const struct member_view *view, const char *member_id)
{
    const json_t *removed = json_object_get(view->json, "removed");

    if (json_object_get(removed, member_id) == NULL)
        return VIEW_NOT_REMOVED;
    if (field_is(removed, member_id, "requested"))
        return VIEW_REMOVED_ON_REQUEST;
    return field_is(removed, member_id, "replaced") ? VIEW_REPLACED : VIEW_REMOVED_OTHERWISE;
}

json_t *member_api_list(bool linearizable)
{
    return json_pack("{sb}", "linearizable", linearizable);
}

json_t *member_api_add_learner(const char *peer_url)
{
    return json_pack("{s[s] sb}", "peerURLs", peer_url, "isLearner", true);
}

json_t *member_api_select(const struct raft_member *member)
{
    return json_pack("{so}", "ID", json_sprintf("%llu", strtoull(member->id, NULL, 16)));
}

json_t *member_api_update(const struct raft_member *member, const char *peer_url)
{
    json_t *request = member_api_select(member);

    json_object_set_new(request, "peerURLs", json_pack("[s]", peer_url));
    return request;
}
