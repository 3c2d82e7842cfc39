/*
 * Helpers for the decoders that turn a JSON message or file into a struct.
 *
 * Each format has one decoder, and only that decoder names the format's keys. The rest of a command
 * reads the struct, so a misspelled field does not compile. Decoded texts and arrays are copies in
 * an arena, and outlive the JSON. A value that is missing or has another type becomes "", 0, false
 * or an empty list, because other releases may leave a field out.
 */
#ifndef CONCLAVE_ADMIN_JSON_DECODE_H
#define CONCLAVE_ADMIN_JSON_DECODE_H

#include <jansson.h>
#include <stdbool.h>
#include <stdint.h>
#include "lib/survey/pool.h"
#include "lib/util/text/json_fields.h"

/* A JSON object whose keys are data, such as {NAME: ADDRESS}. It belongs to an arena. */
struct pair {
    const char *key, *value;
};

struct pairs {
    struct pair *items;
    size_t count;
};

const char *decode_text(struct arena *pool, const json_t *object, const char *key);
/* The same, but NULL if the object has no such text. */
const char *decode_optional_text(struct arena *pool, const json_t *object, const char *key);
struct texts decode_texts(struct arena *pool, const json_t *object, const char *key);
struct texts decode_text_array(struct arena *pool, const json_t *array);
struct pairs decode_pairs(struct arena *pool, json_t *object);
/* Keeps a value as text, for a command that passes it on in its output together with the fields that
 * this release does not know. NULL stays NULL, here and in verbatim_encode. */
const char *decode_verbatim(struct arena *pool, const json_t *json);
/* 64-bit numbers are written as texts, because many JSON readers would round them. */
uint64_t decode_decimal(const json_t *object, const char *key);
uint64_t decode_hex(const json_t *object, const char *key);

/* Sets `items` and `count` from a JSON array. `decode_item(pool, json)` returns one element. */
#define DECODE_ARRAY(pool, array, items, count, decode_item)                                       \
    do {                                                                                           \
        const json_t *array_ = (array);                                                            \
                                                                                                   \
        (items) = NULL;                                                                            \
        (count) = 0;                                                                               \
        for (size_t i_ = 0; i_ < json_array_size(array_); i_++)                                    \
            *POOL_PUSH(pool, items, count) = decode_item(pool, json_array_get(array_, i_));        \
    } while (0)

/* The texts with commas between them, for a message; free(). */
char *texts_describe(const struct texts *list);
/* Returns NULL if no pair has the key. */
const char *pairs_find(const struct pairs *pairs, const char *key);
/* Copies both texts. A key that exists keeps its position. */
void pairs_put(struct arena *pool, struct pairs *pairs, const char *key, const char *value);

/* Texts that are not valid UTF-8 are left out. */
json_t *texts_encode(const struct texts *list);
json_t *pairs_encode(const struct pairs *pairs);
json_t *verbatim_encode(const char *verbatim);

#endif
