/* Copies JSON values into an arena, and turns lists and pairs back into JSON. */
#include "admin/json/decode.h"

#include <stdlib.h>
#include <string.h>
#include "lib/util/buf.h"

static const char *copy_text(struct arena *pool, const char *text)
{
    return arena_copy(pool, text, strlen(text) + 1);
}

const char *decode_text(struct arena *pool, const json_t *object, const char *key)
{
    return copy_text(pool, field_text(object, key));
}

const char *decode_optional_text(struct arena *pool, const json_t *object, const char *key)
{
    return json_is_string(json_object_get(object, key)) ? decode_text(pool, object, key) : NULL;
}

static const char *decode_element(struct arena *pool, const json_t *json)
{
    return json_is_string(json) ? copy_text(pool, json_string_value(json)) : "";
}

struct texts decode_text_array(struct arena *pool, const json_t *array)
{
    struct texts list;

    DECODE_ARRAY(pool, array, list.items, list.count, decode_element);
    return list;
}

struct texts decode_texts(struct arena *pool, const json_t *object, const char *key)
{
    return decode_text_array(pool, json_object_get(object, key));
}

struct pairs decode_pairs(struct arena *pool, json_t *object)
{
    struct pairs pairs = {0};
    const char *key;
    json_t *value;

    json_object_foreach(object, key, value) {
        *POOL_PUSH(pool, pairs.items, pairs.count) =
            (struct pair){copy_text(pool, key), decode_element(pool, value)};
    }
    return pairs;
}

const char *decode_verbatim(struct arena *pool, const json_t *json)
{
    return json != NULL ? pool_take(pool, json_dumps(json, JSON_COMPACT | JSON_ENCODE_ANY)) : NULL;
}

uint64_t decode_decimal(const json_t *object, const char *key)
{
    return strtoull(field_text(object, key), NULL, 10);
}

uint64_t decode_hex(const json_t *object, const char *key)
{
    return strtoull(field_text(object, key), NULL, 16);
}

char *texts_describe(const struct texts *list)
{
    struct buf text = BUF_INIT;

    for (size_t i = 0; i < list->count; i++)
        buf_appendf(&text, "%s%s", i > 0 ? ", " : "", list->items[i]);
    buf_append_u8(&text, '\0');
    return (char *)text.data;
}

static struct pair *find_pair(const struct pairs *pairs, const char *key)
{
    FOR_EACH(pair, pairs->items, pairs->count)
        if (strcmp(pair->key, key) == 0)
            return pair;
    return NULL;
}

const char *pairs_find(const struct pairs *pairs, const char *key)
{
    const struct pair *pair = find_pair(pairs, key);

    return pair != NULL ? pair->value : NULL;
}

void pairs_put(struct arena *pool, struct pairs *pairs, const char *key, const char *value)
{
    struct pair *pair = find_pair(pairs, key);

    if (pair == NULL)
        pair = POOL_PUSH(pool, pairs->items, pairs->count);
    *pair = (struct pair){copy_text(pool, key), copy_text(pool, value)};
}

json_t *texts_encode(const struct texts *list)
{
    json_t *array = json_array();

    for (size_t i = 0; i < list->count; i++)
        json_array_append_new(array, json_string(list->items[i]));
    return array;
}

json_t *pairs_encode(const struct pairs *pairs)
{
    json_t *object = json_object();

    FOR_EACH(pair, pairs->items, pairs->count)
        json_object_set_new(object, pair->key, json_string(pair->value));
    return object;
}

json_t *verbatim_encode(const char *verbatim)
{
    return verbatim != NULL ? json_loads(verbatim, JSON_DECODE_ANY, NULL) : NULL;
}
