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

struct texts decode_texts(struct arena *pool, const json_t *object, const char *key)
{
    struct texts list;

    DECODE_ARRAY(pool, json_object_get(object, key), list.items, list.count, decode_element);
    return list;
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

json_t *texts_encode(const struct texts *list)
{
    json_t *array = json_array();

    for (size_t i = 0; i < list->count; i++)
        json_array_append_new(array, json_string(list->items[i]));
    return array;
}
