/* Keeps a list of members, and formats it for people, for results and for the record. */
#include "admin/adopt/member_list.h"

#include <inttypes.h>
#include <stdlib.h>
#include <string.h>
#include "lib/util/buf.h"
#include "lib/util/xmalloc.h"

void adopt_members_fini(struct adopt_members *list)
{
    for (size_t i = 0; i < list->count; i++) {
        free(list->items[i].name);
        free(list->items[i].peer_url);
    }
    free(list->items);
    *list = (struct adopt_members){0};
}

void adopt_members_move(struct adopt_members *list, struct adopt_members *from)
{
    adopt_members_fini(list);
    *list = *from;
    *from = (struct adopt_members){0};
}

struct adopt_member *adopt_members_add(struct adopt_members *list, const char *name,
                                       const char *peer_url, enum member_state state)
{
    list->items = xreallocarray(list->items, list->count + 1, sizeof(*list->items));
    list->items[list->count] =
        (struct adopt_member){.name = xstrdup(name), .peer_url = xstrdup(peer_url), .state = state};
    return &list->items[list->count++];
}

struct adopt_member *adopt_members_put(struct adopt_members *list, const char *name,
                                       const char *peer_url)
{
    struct adopt_member *known = adopt_members_find(list, peer_url);

    if (known == NULL)
        return adopt_members_add(list, name, peer_url, MEMBER_NOT_ASKED);
    free(known->name);
    known->name = xstrdup(name);
    return known;
}

struct adopt_member *adopt_members_find(const struct adopt_members *list, const char *peer_url)
{
    for (size_t i = 0; i < list->count; i++)
        if (strcmp(list->items[i].peer_url, peer_url) == 0)
            return &list->items[i];
    return NULL;
}

bool adopt_member_is_down(const struct adopt_member *member)
{
    return (member->state & MEMBER_DOWN) != 0;
}

static const char *state_name(enum member_state state)
{
    switch (state) {
    case MEMBER_RUNS_ETCD:
        return "runs etcd";
    case MEMBER_RUNS_CONCLAVE:
        return "runs Conclave";
    case MEMBER_RUNS_UNKNOWN:
        return "listens but does not respond";
    case MEMBER_STOPPED:
        return "stopped";
    case MEMBER_FOREIGN:
        return "in another cluster";
    case MEMBER_NOT_ASKED:
    case MEMBER_UNREACHABLE:
        break;
    }
    return "unreachable";
}

char *adopt_members_describe(const struct adopt_members *list)
{
    struct buf text = BUF_INIT;

    for (size_t i = 0; i < list->count; i++) {
        const struct adopt_member *m = &list->items[i];

        buf_appendf(&text, "%s%s (%s, %s)", i > 0 ? ", " : "", m->name, m->peer_url,
                    state_name(m->state));
    }
    buf_append_u8(&text, '\0');
    return (char *)text.data;
}

json_t *adopt_members_encode_states(const struct adopt_members *list)
{
    json_t *array = json_array();

    for (size_t i = 0; i < list->count; i++) {
        const struct adopt_member *m = &list->items[i];
        json_t *entry = json_pack("{s:s, s:s, s:s}", "name", m->name, "peer_url", m->peer_url,
                                  "state", state_name(m->state));

        if (m->id != 0) {
            json_object_set_new(entry, "id", json_sprintf("%" PRIu64, m->id));
            json_object_set_new(entry, "is_down", json_boolean(adopt_member_is_down(m)));
        }
        json_array_append_new(array, entry);
    }
    return array;
}

json_t *adopt_members_encode_names(const struct adopt_members *list)
{
    json_t *object = json_object();

    for (size_t i = 0; i < list->count; i++)
        json_object_set_new(object, list->items[i].peer_url, json_string(list->items[i].name));
    return object;
}
