#include "proxyd/upstream/cluster_list.h"

#include <errno.h>
#include <inttypes.h>
#include <jansson.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>

#include "lib/datadir/names.h"
#include "lib/etcd/fields.h"
#include "lib/util/fs/atomic_file.h"
#include "lib/util/macros.h"
#include "lib/util/xmalloc.h"
#include "proxyd/upstream/peek.h"

void cluster_list_fini(struct cluster_list *c)
{
    url_list_fini(&c->peers);
    url_list_fini(&c->clients);
}

static void add_url(struct url_list *list, struct bytes text)
{
    CLEANUP(freep) char *why = NULL;
    struct url parsed;

    if (url_parse(text, &parsed, &why) != 0)
        return;
    url_list_add(list, bytes_str(parsed.text));
    url_fini(&parsed);
}

static void add_urls(struct url_list *list, const json_t *urls)
{
    const json_t *url;
    size_t i;

    json_array_foreach(urls, i, url) {
        if (json_is_string(url))
            add_url(list, bytes_str(json_string_value(url)));
    }
}

int cluster_list_parse(struct bytes json, struct cluster_list *ret)
{
    /* ids are numbers above 2^63, which jansson refuses as integers */
    json_t *members =
        json.len != 0 ? json_loadb((const char *)json.data, json.len, JSON_DECODE_INT_AS_REAL, NULL)
                      : NULL;
    const json_t *member;
    size_t i;

    *ret = (struct cluster_list){.is_whole = true, .member_count = json_array_size(members)};
    json_array_foreach(members, i, member) {
        add_urls(&ret->peers, json_object_get(member, "peerURLs"));
        add_urls(&ret->clients, json_object_get(member, "clientURLs"));
        if (json_array_size(json_object_get(member, "clientURLs")) == 0)
            ret->is_whole = false;
    }
    json_decref(members);
    return ret->clients.count != 0 ? 0 : -EBADMSG;
}

int cluster_list_decode(struct bytes member_list_response, struct cluster_list *ret)
{
    struct pb_reader members = pb_reader(member_list_response);
    struct bytes header = peek_field(member_list_response, PB_MEMBER_LIST_RESPONSE__HEADER);
    struct pb_field member, field;

    *ret = (struct cluster_list){.cluster_id = pb_find_u64(header, PB_RESPONSE_HEADER__CLUSTER_ID)};
    while (pb_next(&members, &member)) {
        struct pb_reader fields;

        if (member.number != PB_MEMBER_LIST_RESPONSE__MEMBERS || member.type != PB_LENGTH)
            continue;
        ret->member_count++;
        fields = pb_reader(member.bytes);
        while (pb_next(&fields, &field))
            if (field.number == PB_MEMBER__CLIENT_URLS && field.type == PB_LENGTH)
                add_url(&ret->clients, field.bytes);
    }
    return ret->clients.count != 0 && !members.bad ? 0 : -EBADMSG;
}

uint64_t cluster_list_id(struct bytes hex)
{
    CLEANUP(freep) char *text = hex.len != 0 ? xstrndup((const char *)hex.data, hex.len) : NULL;

    return text != NULL ? strtoull(text, NULL, 16) : 0;
}

void cluster_list_from_setting(const char *initial_cluster, struct url_list *ret_peers)
{
    CLEANUP(freep) char *copy = xstrdup(initial_cluster);
    char *rest = copy, *pair;

    *ret_peers = (struct url_list){0};
    while ((pair = strsep(&rest, ",")) != NULL) {
        const char *eq = strchr(pair, '=');

        if (eq != NULL)
            url_list_add(ret_peers, bytes_str(eq + 1));
    }
}

void cluster_list_add_all(struct url_list *to, const struct url_list *from)
{
    for (size_t i = 0; i < from->count; i++)
        url_list_add(to, bytes_str(from->items[i]));
}

bool cluster_list_has(const struct url_list *urls, const char *url)
{
    for (size_t i = 0; i < urls->count; i++)
        if (strcmp(urls->items[i], url) == 0)
            return true;
    return false;
}

size_t cluster_list_overlap(const struct url_list *a, const struct url_list *b)
{
    size_t count = 0;

    for (size_t i = 0; i < a->count; i++)
        count += cluster_list_has(b, a->items[i]);
    return count;
}

/* ---- the file ---- */

void cluster_origin_fini(struct cluster_origin *o)
{
    free(o->urls);
    free(o->token);
}

static char *copy_string(const json_t *object, const char *key)
{
    const char *text = json_string_value(json_object_get(object, key));

    return text != NULL ? xstrdup(text) : NULL;
}

static struct marks marks_of(const json_t *object, const char *key)
{
    const char *text = json_string_value(json_object_get(object, key));

    return marks_parse(text != NULL ? bytes_str(text) : BYTES_EMPTY);
}

int cluster_list_load(const char *data_dir, struct cluster_list *ret,
                      struct cluster_origin *ret_origin)
{
    CLEANUP(freep) char *path = xasprintf("%s/" DATA_PROXY_CLUSTER, data_dir);
    CLEANUP(freep) char *id = NULL;
    CLEANUP(freep) char *incarnation = NULL;
    CLEANUP(freep) char *left = NULL;
    struct marks marks;
    json_error_t error;
    json_t *file;

    *ret = (struct cluster_list){0};
    *ret_origin = (struct cluster_origin){0};
    if (access(path, F_OK) != 0)
        return -errno;
    file = json_load_file(path, 0, &error);
    add_urls(&ret->peers, json_object_get(file, "PeerURLs"));
    add_urls(&ret->clients, json_object_get(file, "ClientURLs"));
    id = copy_string(file, "ClusterID");
    incarnation = copy_string(file, "Incarnation");
    left = copy_string(file, "LeftIncarnation");
    for (size_t i = 0; i < ARRAY_LEN(ret->left_clusters.ids); i++) {
        const char *text =
            json_string_value(json_array_get(json_object_get(file, "LeftClusterIDs"), i));

        ret->left_clusters.ids[i] = text != NULL ? cluster_list_id(bytes_str(text)) : 0;
    }
    marks = marks_of(file, "Marks");
    ret->left_marks = marks_of(file, "LeftMarks");
    ret_origin->urls = copy_string(file, "ConfiguredURLs");
    ret_origin->token = copy_string(file, "ConfiguredToken");
    json_decref(file);
    if (ret->peers.count == 0 && ret->clients.count == 0)
        return -EBADMSG;
    ret->cluster_id = id != NULL ? cluster_list_id(bytes_str(id)) : 0;
    ret->left_incarnation = left != NULL ? cluster_list_id(bytes_str(left)) : 0;
    if (incarnation != NULL)
        ret->incarnation = (struct incarnation){
            .is_known = true, .number = cluster_list_id(bytes_str(incarnation)), .marks = marks};
    return 0;
}

static json_t *array_of_ids(const struct left_clusters *left)
{
    json_t *array = json_array();

    for (size_t i = 0; i < ARRAY_LEN(left->ids) && left->ids[i] != 0; i++)
        json_array_append_new(array, json_sprintf("%" PRIx64, left->ids[i]));
    return array;
}

static void set_marks(json_t *object, const char *key, const struct marks *marks)
{
    CLEANUP(buf_fini) struct buf text = BUF_INIT;

    marks_put(&text, marks);
    if (marks_are_known(marks))
        json_object_set_new(object, key, json_stringn((const char *)text.data, text.len));
}

static json_t *array_of(const struct url_list *urls)
{
    json_t *array = json_array();

    for (size_t i = 0; i < urls->count; i++)
        json_array_append_new(array, json_string(urls->items[i]));
    return array;
}

char *cluster_list_format(const struct cluster_list *list, const struct cluster_origin *origin)
{
    CLEANUP(freep) char *id = xasprintf("%" PRIx64, list->cluster_id);
    json_auto_t *file = json_object();

    json_object_set_new(file, "PeerURLs", array_of(&list->peers));
    json_object_set_new(file, "ClientURLs", array_of(&list->clients));
    json_object_set_new(file, "ClusterID", json_string(id));
    if (list->incarnation.is_known)
        json_object_set_new(file, "Incarnation",
                            json_sprintf("%" PRIx64, list->incarnation.number));
    if (list->incarnation.is_known && list->left_incarnation != 0)
        json_object_set_new(file, "LeftIncarnation",
                            json_sprintf("%" PRIx64, list->left_incarnation));
    if (list->left_clusters.ids[0] != 0)
        json_object_set_new(file, "LeftClusterIDs", array_of_ids(&list->left_clusters));
    set_marks(file, "Marks", &list->incarnation.marks);
    set_marks(file, "LeftMarks", &list->left_marks);
    json_object_set_new(file, "ConfiguredURLs", json_string(origin->urls));
    json_object_set_new(file, "ConfiguredToken", json_string(origin->token));
    return json_dumps(file, JSON_COMPACT);
}

int cluster_list_save(const char *data_dir, const char *text)
{
    CLEANUP(freep) char *path = xasprintf("%s/" DATA_PROXY_CLUSTER, data_dir);

    return atomic_file_write(path, bytes_str(text), 0600, true);
}
