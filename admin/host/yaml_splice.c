/* libyaml locates the key, and the text is spliced there: its emitter would drop the comments.
 * Not every layout survives that, so the result is read again and compared with what was asked for. */
#include "admin/host/yaml_splice.h"

#include <errno.h>
#include <stdlib.h>
#include <string.h>
#include <strings.h>
#include <yaml.h>
#include "lib/util/text/go_text.h"
#include "lib/util/macros.h"
#include "lib/util/xmalloc.h"

/* Aliases can form cycles, and multiply the size of a document. */
enum { DEPTH_MAX = 32, MEANING_BYTES_MAX = 4 << 20 };

struct editor {
    yaml_document_t document;
    char **text;
};

/* A mark counts characters. */
static size_t offset_of(const struct editor *e, yaml_mark_t mark)
{
    const char *text = *e->text;
    size_t at = 0;

    for (size_t i = 0; i < mark.index && text[at] != '\0'; i++)
        do
            at++;
        while ((text[at] & 0xc0) == 0x80);
    return at;
}

static yaml_node_t *node_at(struct editor *e, int index)
{
    return yaml_document_get_node(&e->document, index);
}

static bool is_block_mapping(const yaml_node_t *node)
{
    return node->type == YAML_MAPPING_NODE && node->data.mapping.style != YAML_FLOW_MAPPING_STYLE;
}

/* The end mark of a block lies after the comments that follow it, so its last value decides. */
static size_t end_of(struct editor *e, const yaml_node_t *node)
{
    size_t end;

    for (;;) {
        const yaml_node_t *last = NULL;

        if (is_block_mapping(node))
            last = node_at(e, node->data.mapping.pairs.top[-1].value);
        else if (node->type == YAML_SEQUENCE_NODE &&
                 node->data.sequence.style != YAML_FLOW_SEQUENCE_STYLE)
            last = node_at(e, node->data.sequence.items.top[-1]);
        if (last == NULL || last <= node) /* An alias leads backwards. */
            break;
        node = last;
    }
    end = offset_of(e, node->end_mark);
    while (end > 0 && strchr("\r\n ", (*e->text)[end - 1]) != NULL)
        end--;
    return end;
}

static size_t next_line(const char *text, size_t at)
{
    at += strcspn(text + at, "\n");
    return text[at] == '\n' ? at + 1 : at;
}

static void splice_text(struct editor *e, size_t from, size_t to, const char *insert)
{
    char *old = *e->text;

    *e->text = xasprintf("%.*s%s%s", (int)from, old, insert, old + to);
    free(old);
}

static bool has_name(struct editor *e, const yaml_node_pair_t *pair, const char *name)
{
    const yaml_node_t *key = node_at(e, pair->key);

    return key->type == YAML_SCALAR_NODE &&
           strcasecmp((const char *)key->data.scalar.value, name) == 0;
}

static const yaml_node_pair_t *find_pair(struct editor *e, const yaml_node_t *map, const char *name)
{
    if (map == NULL || map->type != YAML_MAPPING_NODE)
        return NULL;
    for (const yaml_node_pair_t *p = map->data.mapping.pairs.start; p < map->data.mapping.pairs.top;
         p++)
        if (has_name(e, p, name))
            return p;
    return NULL;
}

/* `map` is NULL in a file without keys. */
static void add_entry(struct editor *e, const yaml_node_t *map, const char *entry)
{
    CLEANUP(freep) char *insert = NULL;
    size_t at, indent = 0;

    if (map != NULL && !is_block_mapping(map)) {
        at = offset_of(e, map->start_mark) + 1;
        insert = xasprintf("%s, ", entry);
    } else {
        at = map != NULL ? next_line(*e->text, end_of(e, map)) : strlen(*e->text);
        if (map != NULL)
            indent = node_at(e, map->data.mapping.pairs.start->key)->start_mark.column;
        insert = xasprintf("%s%*s%s\n", at > 0 && (*e->text)[at - 1] != '\n' ? "\n" : "",
                           (int)indent, "", entry);
    }
    splice_text(e, at, at, insert);
}

/* `entry` NULL removes the pair. */
static void replace_entry(struct editor *e, const yaml_node_t *map, const yaml_node_pair_t *pair,
                          const char *entry)
{
    const yaml_node_t *key = node_at(e, pair->key);
    size_t from = offset_of(e, key->start_mark), to = end_of(e, node_at(e, pair->value));

    if (to < from) /* The value is an alias. */
        to = from + strcspn(*e->text + from, is_block_mapping(map) ? "\r\n" : ",}");
    if (entry == NULL && is_block_mapping(map)) {
        from -= MIN(from, key->start_mark.column);
        to = next_line(*e->text, to);
    } else if (entry == NULL && pair + 1 < map->data.mapping.pairs.top) {
        to = offset_of(e, node_at(e, pair[1].key)->start_mark);
    } else if (entry == NULL) {
        to = offset_of(e, map->end_mark) - 1;
    }
    splice_text(e, from, to, entry != NULL ? entry : "");
}

/* A line may be repeated. Going backwards keeps the marks of the earlier ones valid. */
static void remove_repetitions(struct editor *e, const yaml_node_t *map,
                               const yaml_node_pair_t *first, const char *name)
{
    for (const yaml_node_pair_t *p = map->data.mapping.pairs.top - 1; p > first; p--)
        if (has_name(e, p, name))
            replace_entry(e, map, p, NULL);
}

static void edit(struct editor *e, const yaml_node_t *root, const char *key, const char *value)
{
    const char *dot = strchr(key, '.');
    CLEANUP(freep) char *first = xstrndup(key, strcspn(key, "."));
    const yaml_node_pair_t *pair = find_pair(e, root, first);
    const yaml_node_t *map = root;
    CLEANUP(freep) char *entry = NULL;

    if (dot != NULL && pair != NULL && node_at(e, pair->value)->type == YAML_MAPPING_NODE) {
        map = node_at(e, pair->value);
        key = dot + 1;
        pair = find_pair(e, map, key);
    } else if (dot != NULL && value == NULL) {
        return;
    } else if (dot != NULL) {
        entry = root == NULL || is_block_mapping(root)
                    ? xasprintf("%s:\n  %s: %s", first, dot + 1, value)
                    : xasprintf("%s: {%s: %s}", first, dot + 1, value);
    }
    if (entry == NULL && value != NULL)
        entry = xasprintf("%s:%s%s", key, *value == '\n' ? "" : " ", value);
    if (pair != NULL && is_block_mapping(map))
        remove_repetitions(e, map, pair, key);
    if (pair != NULL)
        replace_entry(e, map, pair, entry);
    else if (entry != NULL)
        add_entry(e, map, entry);
}

/* Returns NULL, or why the text is no configuration (free()); there is no document then. */
static char *load(const char *text, yaml_document_t *ret)
{
    const yaml_node_t *root;
    yaml_parser_t parser;
    char *why = NULL;

    if (!yaml_parser_initialize(&parser))
        PANIC("out of memory");
    yaml_parser_set_input_string(&parser, (const unsigned char *)text, strlen(text));
    if (!yaml_parser_load(&parser, ret))
        why = xasprintf("line %zu: %s", parser.problem_mark.line + 1, parser.problem);
    yaml_parser_delete(&parser);
    if (why != NULL)
        return why;
    root = yaml_document_get_root_node(ret);
    if (root == NULL || root->type == YAML_MAPPING_NODE)
        return NULL;
    yaml_document_delete(ret);
    return xstrdup("it is not a mapping of keys to values");
}

/* What a document says, without its layout and with its aliases expanded. */
struct meaning {
    struct buf value, rest; /* of the edited key; of all others */
    bool is_too_large;
};

static void meaning_fini(struct meaning *m)
{
    buf_fini(&m->value);
    buf_fini(&m->rest);
}

static void describe(struct editor *e, int index, int depth, struct meaning *m, struct buf *out)
{
    const yaml_node_t *n = node_at(e, index);

    m->is_too_large |= depth > DEPTH_MAX || out->len > MEANING_BYTES_MAX;
    if (m->is_too_large)
        return;
    buf_append(out, (uint8_t[]){(uint8_t)depth, (uint8_t)n->type}, 2);
    if (n->type == YAML_SCALAR_NODE) {
        buf_append(out, &n->data.scalar.length, sizeof(n->data.scalar.length));
        buf_append(out, n->data.scalar.value, n->data.scalar.length);
    } else if (n->type == YAML_SEQUENCE_NODE) {
        for (const int *i = n->data.sequence.items.start; i < n->data.sequence.items.top; i++)
            describe(e, *i, depth + 1, m, out);
    } else {
        for (const yaml_node_pair_t *p = n->data.mapping.pairs.start; p < n->data.mapping.pairs.top;
             p++) {
            describe(e, p->key, depth + 1, m, out);
            describe(e, p->value, depth + 1, m, out);
        }
    }
}

/* The block of a dotted key counts only by its entries, because an edit may create or empty it. */
static void find_meaning(struct editor *e, const yaml_node_t *map, const char *key, int depth,
                         struct meaning *m)
{
    size_t len = depth == 0 ? strcspn(key, ".") : strlen(key);
    CLEANUP(freep) char *name = xstrndup(key, len);

    if (map == NULL || map->type != YAML_MAPPING_NODE)
        return;
    for (const yaml_node_pair_t *p = map->data.mapping.pairs.start;
         p < map->data.mapping.pairs.top && !m->is_too_large; p++) {
        if (!has_name(e, p, name)) {
            describe(e, p->key, depth, m, &m->rest);
            describe(e, p->value, depth, m, &m->rest);
        } else if (key[len] == '.') {
            find_meaning(e, node_at(e, p->value), key + len + 1, depth + 1, m);
        } else {
            describe(e, p->value, 0, m, &m->value);
        }
    }
}

static bool read_meaning(const char *text, const char *key, struct meaning *m)
{
    struct editor e = {0};
    CLEANUP(freep) char *why = load(text, &e.document);

    if (why != NULL)
        return false;
    find_meaning(&e, yaml_document_get_root_node(&e.document), key, 0, m);
    yaml_document_delete(&e.document);
    return !m->is_too_large;
}

static bool is_as_asked(const char *old, const char *edited, const char *key, const char *value)
{
    CLEANUP(meaning_fini) struct meaning before = {0}, after = {0}, asked = {0};
    CLEANUP(freep) char *entry = value != NULL ? xasprintf("key: %s", value) : xstrdup("");

    return read_meaning(old, key, &before) && read_meaning(edited, key, &after) &&
           read_meaning(entry, "key", &asked) &&
           bytes_eq(buf_bytes(&after.rest), buf_bytes(&before.rest)) &&
           bytes_eq(buf_bytes(&after.value), buf_bytes(&asked.value));
}

int yaml_splice(char **text, const char *key, const char *value, char **ret_why)
{
    CLEANUP(freep) char *edited = xstrdup(*text);
    struct editor e = {.text = &edited};
    char *why = load(edited, &e.document);

    if (why != NULL) {
        *ret_why = why;
        return -EINVAL;
    }
    edit(&e, yaml_document_get_root_node(&e.document), key, value);
    yaml_document_delete(&e.document);
    if (strcmp(*text, edited) != 0 && !is_as_asked(*text, edited, key, value)) {
        *ret_why = xasprintf(
            "%s cannot be changed without affecting the rest; write the file without "
            "anchors and aliases, with one key on each line, and indent blocks by two spaces",
            key);
        return -EINVAL;
    }
    free(*text);
    *text = TAKE(edited);
    return 0;
}

/* JSON leaves DEL, the C1 controls, U+FFFE and U+FFFF as they are, but YAML refuses or folds them. */
static char *escape_controls(const uint8_t *utf8)
{
    struct buf b = BUF_INIT;

    for (const uint8_t *c = utf8; *c != '\0'; c++) {
        if (c[0] == 0x7f) {
            buf_appendf(&b, "\\x7f");
        } else if (c[0] == 0xc2 && c[1] < 0xa0) {
            buf_appendf(&b, "\\x%02x", *++c);
        } else if (c[0] == 0xef && c[1] == 0xbf && c[2] >= 0xbe) {
            c += 2;
            buf_appendf(&b, "\\ufff%x", *c & 15);
        } else {
            buf_append_u8(&b, *c);
        }
    }
    buf_append_u8(&b, '\0');
    return (char *)b.data;
}

char *yaml_quote(const char *text)
{
    static const char plain[] =
        "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789./_-";
    CLEANUP(buf_fini) struct buf b = BUF_INIT;

    if (*text != '\0' && *text != '-' && text[strspn(text, plain)] == '\0' &&
        strcasecmp(text, "null") != 0)
        return xstrdup(text);
    go_text_json(&b, bytes_str(text));
    buf_append_u8(&b, '\0');
    return escape_controls(b.data);
}
