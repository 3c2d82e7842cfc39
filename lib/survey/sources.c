/* See sources.h. The JSON of other programs ends here. */
#include "lib/survey/sources.h"

#include <stdlib.h>
#include "lib/util/text/json_fields.h"

static uint64_t id_of(const char *hex)
{
    return strtoull(hex, NULL, 16);
}

struct history history_of(const char *cluster_id, const char *incarnation)
{
    return (struct history){.cluster_id = id_of(cluster_id),
                            .incarnation = id_of(incarnation),
                            .has_incarnation = *incarnation != '\0' && id_of(cluster_id) != 0};
}

void source_read_metrics(struct arena *pool, struct source *s, const struct facts *page)
{
    struct facts *f = arena_alloc(pool, sizeof(*f));

    *f = *page;
    f->page = pool_printf(pool, "%s", page->page);
    s->page = f;
    s->id = id_of(fact_label(f, M_ID, "server_id").text);
    if (s->history.cluster_id == 0)
        s->history = history_of(fact_label(f, M_CLUSTER_INFO, "cluster_id").text,
                                fact_label(f, M_CLUSTER_INFO, "incarnation").text);
}

static struct texts read_texts(struct arena *pool, const json_t *object, const char *key)
{
    const json_t *array = json_object_get(object, key);
    struct texts texts = {0};

    for (size_t i = 0; i < json_array_size(array); i++)
        if (json_is_string(json_array_get(array, i)))
            texts_add(pool, &texts, json_string_value(json_array_get(array, i)));
    return texts;
}

static void read_members(struct arena *pool, struct view *v, const json_t *list, bool is_etcds)
{
    for (size_t i = 0; i < json_array_size(list); i++) {
        const json_t *m = json_array_get(list, i);

        *POOL_PUSH(pool, v->members, v->count) = (struct listed){
            .id = id_of(field_text(m, "id")),
            .name = pool_printf(pool, "%s", field_text(m, "name")),
            .peer_urls = read_texts(pool, m, is_etcds ? "peerURLs" : "peer_urls"),
            .client_urls = read_texts(pool, m, is_etcds ? "clientURLs" : "client_urls"),
            .is_learner = field_flag(m, is_etcds ? "isLearner" : "learner"),
            .is_connected = field_flag(m, "connected"),
            .has_lag = json_object_get(m, "lag") != NULL,
            .lag = field_number(m, "lag"),
            .rtt_s = json_number_value(json_object_get(m, "rtt_seconds")),
            .wal = id_of(field_text(m, "wal")),
        };
    }
}

void source_read_view(struct arena *pool, struct source *s, struct bytes json)
{
    json_auto_t *view =
        json.len > 0 ? json_loadb((const char *)json.data, json.len, 0, NULL) : NULL;

    s->view = (struct view){.id = id_of(field_text(view, "id")),
                            .leader = id_of(field_text(view, "leader")),
                            .process = id_of(field_text(view, "process")),
                            .standbys = read_texts(pool, view, "standbys")};
    read_members(pool, &s->view, json_object_get(view, "members"), false);
    if (s->history.cluster_id == 0)
        s->history = history_of(field_text(view, "cluster_id"), field_text(view, "incarnation"));
}

/* A peer port's IDs are decimal numbers of 64 bits, which jansson cannot hold, so they stay unknown. */
void view_read_etcd_list(struct arena *pool, struct view *v, const char *json)
{
    json_auto_t *root = json_loads(json, JSON_DECODE_INT_AS_REAL, NULL);

    read_members(pool, v, json_is_array(root) ? root : json_object_get(root, "members"), true);
}

bool listed_has_url(const struct listed *m, const char *url)
{
    return texts_have(&m->client_urls, url) || texts_have(&m->peer_urls, url);
}

const struct listed *view_find_url(const struct view *v, const char *url)
{
    FOR_EACH(m, v->members, v->count)
        if (listed_has_url(m, url))
            return m;
    return NULL;
}

const struct listed *view_find_id(const struct view *v, uint64_t id)
{
    FOR_EACH(m, v->members, v->count)
        if (id != 0 && m->id == id)
            return m;
    return NULL;
}
