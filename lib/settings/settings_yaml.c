/*
 * What a configuration file says: walks the document that libyaml composed, with the table of
 * settings in hand. Keys are etcd's, in any case of letters; blocks such as
 * client-transport-security become paths. Stricter than etcd where a typo would go unseen (unknown
 * and duplicate keys), more lenient where its JSON detour gets in the way (durations as text, lists
 * as lists, bare words for texts, quotes around numbers).
 */
#include "lib/settings/settings_yaml.h"

#include <errno.h>
#include <inttypes.h>
#include <stdarg.h>
#include <stdlib.h>
#include <string.h>
#include <strings.h>
#include "lib/conf/conf.h"
#include "lib/http/http_access.h"
#include "lib/util/xmalloc.h"
#include "lib/settings/settings_text.h"
#include "lib/settings/settings_yaml_etcd.h"

enum {
    BLOCK_DEPTH_MAX = 4, /* etcd's deepest: discovery-config.client.secure.cert */
    SHOWN_MAX = 200,     /* bytes of a wrong value in a message */
};

int yaml_fail_at(struct yaml_reader *rd, yaml_mark_t mark, const char *fmt, ...)
{
    CLEANUP(freep) char *text = NULL;
    va_list args;

    va_start(args, fmt);
    if (vasprintf(&text, fmt, args) < 0)
        PANIC("out of memory");
    va_end(args);
    settings_error_set(rd->error, 1, "%s:%zu:%zu: %s", rd->path, mark.line + 1, mark.column + 1,
                       text);
    rd->error->located = true;
    return -EINVAL;
}

PRINTF_LIKE(3, 4)
static void warn_at(struct yaml_reader *rd, const yaml_node_t *n, const char *fmt, ...)
{
    CLEANUP(freep) char *text = NULL;
    va_list args;

    va_start(args, fmt);
    if (vasprintf(&text, fmt, args) < 0)
        PANIC("out of memory");
    va_end(args);
    if (rd->layer->notices != NULL)
        settings_notice(rd->layer->notices, true, "%s:%zu:%zu: %s", rd->path,
                        n->start_mark.line + 1, n->start_mark.column + 1, text);
}

bool yaml_fail_explained(struct yaml_reader *rd, size_t line)
{
    struct text_fault fault;

    if (!settings_text_explain(rd->text, line, &fault))
        return false;
    yaml_fail_at(rd, (yaml_mark_t){.line = fault.line, .column = fault.column}, "%s", fault.why);
    free(fault.why);
    return true;
}

static const char *scalar_text(const yaml_node_t *n)
{
    return (const char *)n->data.scalar.value;
}

static bool is_plain(const yaml_node_t *n)
{
    return n->type == YAML_SCALAR_NODE && n->data.scalar.style == YAML_PLAIN_SCALAR_STYLE;
}

/* Between quotes any character may be meant. */
static int check_characters(struct yaml_reader *rd, const yaml_node_t *n)
{
    struct bytes text;
    const char *name;
    size_t at;

    if (!is_plain(n))
        return 0;
    text = bytes_of(scalar_text(n), n->data.scalar.length);
    name = settings_text_lookalike(text, &at);
    if (name == NULL)
        return 0;
    return yaml_fail_at(
        rd, n->start_mark,
        "\"%.*s\" contains %s: type an ordinary blank or quotation mark, or put all of "
        "it in quotes if that is meant",
        SHOWN_MAX, scalar_text(n), name);
}

/* No value at all: the default stays, as in etcd. */
static bool is_null(const yaml_node_t *n)
{
    static const char *const nulls[] = {"", "~", "null", "Null", "NULL"};

    for (size_t i = 0; is_plain(n) && i < ARRAY_LEN(nulls); i++) {
        if (strcmp(scalar_text(n), nulls[i]) == 0)
            return true;
    }
    return false;
}

/* YAML 1.1's words, which etcd's reader takes too. */
static const char *bool_word(const char *text)
{
    static const char *const yes[] = {"true", "yes", "on", "y"};
    static const char *const no[] = {"false", "no", "off", "n"};

    for (size_t i = 0; i < ARRAY_LEN(yes); i++) {
        if (strcasecmp(text, yes[i]) == 0)
            return "true";
        if (strcasecmp(text, no[i]) == 0)
            return "false";
    }
    return NULL;
}

static const char *kind_of(const yaml_node_t *n)
{
    uint64_t u;

    if (n->type == YAML_SEQUENCE_NODE)
        return "a list";
    if (n->type == YAML_MAPPING_NODE)
        return "a block";
    if (is_plain(n) && conf_parse_u64(scalar_text(n), &u) == 0)
        return "the number";
    return "the text";
}

static int fail_type(struct yaml_reader *rd, const yaml_node_t *n, const char *key,
                     const char *wanted)
{
    if (n->type != YAML_SCALAR_NODE)
        return yaml_fail_at(rd, n->start_mark, "%s: expected %s, found %s", key, wanted,
                            kind_of(n));
    return yaml_fail_at(rd, n->start_mark, "%s: expected %s, found %s \"%.*s\"", key, wanted,
                        kind_of(n), SHOWN_MAX, scalar_text(n));
}

/* A list as etcd's comma text. */
static int join_list(struct yaml_reader *rd, const yaml_node_t *n, const char *key, char **ret_text)
{
    struct buf b = BUF_INIT;

    for (const yaml_node_item_t *it = n->data.sequence.items.start; it < n->data.sequence.items.top;
         it++) {
        const yaml_node_t *item = yaml_document_get_node(rd->doc, *it);

        if (item->type != YAML_SCALAR_NODE) {
            buf_fini(&b);
            return fail_type(rd, item, key, "a text in the list");
        }
        if (check_characters(rd, item) < 0) {
            buf_fini(&b);
            return -EINVAL;
        }
        if (b.len > SETTING_BYTES_MAX) {
            buf_fini(&b);
            return yaml_fail_at(rd, n->start_mark, "%s: the list is longer than %d bytes", key,
                                SETTING_BYTES_MAX);
        }
        buf_appendf(&b, "%s%s", b.len > 0 ? "," : "", scalar_text(item));
    }
    buf_append_u8(&b, '\0');
    *ret_text = (char *)b.data;
    return 0;
}

static bool is_empty(const yaml_node_t *n)
{
    if (n->type == YAML_MAPPING_NODE)
        return n->data.mapping.pairs.start == n->data.mapping.pairs.top;
    if (n->type == YAML_SEQUENCE_NODE)
        return n->data.sequence.items.start == n->data.sequence.items.top;
    return is_null(n) || *scalar_text(n) == '\0';
}

/* {n1: 10.0.0.1, n2: 10.0.0.2} as the flag's text. */
static int join_hosts(struct yaml_reader *rd, const yaml_node_t *n, const char *key,
                      char **ret_text)
{
    CLEANUP(buf_fini) struct buf b = BUF_INIT;

    if (n->type != YAML_MAPPING_NODE)
        return fail_type(rd, n, key, "names with addresses, such as {n1: 10.0.0.1}");
    for (const yaml_node_pair_t *p = n->data.mapping.pairs.start;
         p < n->data.mapping.pairs.top && b.len <= SETTING_BYTES_MAX; p++) {
        const yaml_node_t *name = yaml_document_get_node(rd->doc, p->key);
        const yaml_node_t *address = yaml_document_get_node(rd->doc, p->value);

        if (name->type != YAML_SCALAR_NODE)
            return fail_type(rd, name, key, "a name");
        if (address->type != YAML_SCALAR_NODE || is_null(address))
            return fail_type(rd, address, key, "an address");
        if (check_characters(rd, name) < 0 || check_characters(rd, address) < 0)
            return -EINVAL;
        buf_appendf(&b, "%s%s=%s", b.len > 0 ? "," : "", scalar_text(name), scalar_text(address));
    }
    buf_append_u8(&b, '\0');
    *ret_text = xstrdup((const char *)b.data);
    return 0;
}

static bool takes_list(const struct setting_def *d)
{
    return d->type == SETTING_LIST || d->type == SETTING_URLS || d->type == SETTING_ORIGINS;
}

/* "1e3" and "5.0" are whole numbers to etcd's reader. */
static char *whole_number(const char *text)
{
    char *end;
    double number;

    if (*text == '\0' || strspn(text, "0123456789.eE+-") != strlen(text))
        return NULL;
    number = strtod(text, &end);
    if (*end != '\0' || !(number > -9e15 && number < 9e15) || number != (double)(int64_t)number)
        return NULL;
    return xasprintf("%" PRId64, (int64_t)number);
}

/* A number is nanoseconds, as in etcd. Each corruption check reads all data, so that one alone is
 * not taken literally. */
static char *bare_duration(struct yaml_reader *rd, const struct setting_def *d,
                           const yaml_node_t *n, const char *key, int64_t ns)
{
    const char *name = d->alias_of != NULL ? d->alias_of : d->name;
    bool is_costly = strcmp(name, "corrupt-check-time") == 0;

    if (!yaml_etcd_is_tiny_duration(d, ns))
        return xasprintf("%" PRId64 "ns", ns);
    warn_at(rd, n,
            "%s: %" PRId64 " without a unit means nanoseconds%s; write %" PRId64 "s or %" PRId64
            "ms if you mean that",
            key, ns, is_costly ? ", which is too short, so 1m is used" : "", ns, ns);
    return is_costly ? xstrdup("1m") : xasprintf("%" PRId64 "ns", ns);
}

static int value_text(struct yaml_reader *rd, const struct setting_def *d, const yaml_node_t *n,
                      const char *key, char **ret_text)
{
    CLEANUP(freep) char *whole = NULL;
    CLEANUP(freep) char *unfolded = NULL;
    const char *word, *text;
    uint64_t u;
    int64_t i;

    if (d->type == SETTING_HOSTS && n->type != YAML_SCALAR_NODE)
        return join_hosts(rd, n, key, ret_text);
    if (d->type == SETTING_ORIGINS && n->type == YAML_SEQUENCE_NODE &&
        n->data.sequence.items.start == n->data.sequence.items.top) {
        *ret_text = xstrdup(HTTP_ORIGINS_NONE);
        return 0;
    }
    if (n->type == YAML_SEQUENCE_NODE && takes_list(d))
        return join_list(rd, n, key, ret_text);
    if (n->type == YAML_SCALAR_NODE && check_characters(rd, n) < 0)
        return -EINVAL;
    text = n->type == YAML_SCALAR_NODE ? scalar_text(n) : "";
    if (n->start_mark.line != n->end_mark.line)
        text = unfolded = yaml_etcd_unfold(d, text);
    switch (d->type) {
    case SETTING_BOOL:
        word = bool_word(text);
        if (word == NULL)
            return fail_type(rd, n, key, "true or false");
        *ret_text = xstrdup(word);
        return 0;
    case SETTING_UINT:
    case SETTING_UINT32:
    case SETTING_INT:
        if ((d->type == SETTING_INT ? conf_parse_i64(text, &i) : conf_parse_u64(text, &u)) == 0)
            break;
        whole = whole_number(text);
        if (whole == NULL && d->is_size && n->type == YAML_SCALAR_NODE)
            break;
        if (whole == NULL || (d->type != SETTING_INT && *whole == '-'))
            return fail_type(rd, n, key,
                             d->type == SETTING_INT ? "a number" : "a number of 0 or more");
        *ret_text = TAKE(whole);
        return 0;
    case SETTING_DURATION:
        whole = whole_number(text);
        if (conf_parse_i64(text, &i) == 0 || (whole != NULL && conf_parse_i64(whole, &i) == 0)) {
            *ret_text = bare_duration(rd, d, n, key, i);
            return 0;
        }
        if (conf_parse_duration(text + (*text == '-'), &u) < 0)
            return fail_type(rd, n, key,
                             "a duration (nanoseconds, or text such as 500ms or 1h30m)");
        break;
    default:
        if (n->type != YAML_SCALAR_NODE)
            return fail_type(rd, n, key, takes_list(d) ? "a text or a list" : "a text");
        break;
    }
    *ret_text = xstrdup(text);
    return 0;
}

static int read_value(struct yaml_reader *rd, size_t id, const char *key,
                      const yaml_node_t *key_node, const yaml_node_t *n)
{
    const struct setting_def *d = &setting_defs[id];
    struct setting_value *v = &rd->layer->values[id];
    CLEANUP(freep) char *text = NULL;
    CLEANUP(freep) char *why = NULL;

    if (v->source == SOURCE_FILE)
        return yaml_fail_at(rd, key_node->start_mark, "%s: given twice, first in line %u", key,
                            v->line);
    v->source = SOURCE_FILE;
    v->line = (unsigned int)key_node->start_mark.line + 1;
    v->column = (unsigned int)key_node->start_mark.column + 1;
    v->is_in_block = strchr(key, '.') != NULL;
    if (strcmp(d->name, "cluster-members") == 0 && is_empty(n))
        return yaml_fail_at(rd, key_node->start_mark, "%s: no member is named", key);
    /* `spares: []` admits no standby, whereas a file without the key admits all. */
    if (d->type == SETTING_HOSTS && is_empty(n))
        return n->type == YAML_SCALAR_NODE ? 0 : setting_put(rd->layer, id, "", SOURCE_FILE, &why);
    if (is_null(n) || (n->type == YAML_SCALAR_NODE && *scalar_text(n) == '\0' &&
                       d->type != SETTING_STRING)) /* an empty text is no number, list, ... */
        return 0;
    if (value_text(rd, d, n, key, &text) < 0)
        return -EINVAL;
    if (*text == '\0' && d->type != SETTING_STRING) /* nor is an empty list one */
        return 0;
    if (setting_put(rd->layer, id, text, SOURCE_FILE, &why) < 0) {
        if (strcmp(d->name, "initial-cluster-state") == 0)
            return yaml_fail_at(rd, n->start_mark, "%s: unexpected clusterState \"%s\"", key, text);
        return yaml_fail_at(rd, n->start_mark, "%s: invalid value \"%.*s\": %s", key, SHOWN_MAX,
                            d->secret ? "***" : text, why);
    }
    return 0;
}

static bool is_block(const char *path)
{
    size_t len = strlen(path);

    for (size_t i = 0; i < setting_count; i++) {
        const char *yaml = setting_defs[i].yaml;

        if (yaml != NULL && strncasecmp(yaml, path, len) == 0 && yaml[len] == '.')
            return true;
    }
    return strcasecmp(path, "discovery-config.client.auth") == 0;
}

/* An ignored key that is empty or false, as in etcd's old samples, is not worth a warning. */
static void warn_of_skipped(struct yaml_reader *rd, const yaml_node_t *key,
                            const yaml_node_t *value, const char *path, const char *advice)
{
    const char *text = value->type == YAML_SCALAR_NODE ? scalar_text(value) : "";
    const char *word = bool_word(text);
    const struct setting_def *d = yaml_etcd_flag_in_block(path);
    struct settings *s = rd->layer->notices;
    struct settings_notice *notice;

    if (*advice == '\0' || is_empty(value) || (word != NULL && strcmp(word, "false") == 0))
        return;
    warn_at(rd, key, "%s is ignored, as in etcd; to use it, %s", path, advice);
    /* No port accepts a version before TLS 1.2 anyway. */
    if (s == NULL || d == NULL || strcmp(text, "TLS1.2") == 0)
        return;
    notice = &s->notices[s->notice_count - 1];
    notice->skipped = d->alias_of != NULL ? d->alias_of : d->name;
    notice->is_in_peer_block = strncasecmp(path, "peer-", strlen("peer-")) == 0;
}

/* The value of a key in a block, or NULL. */
static const yaml_node_t *find_value(struct yaml_reader *rd, const yaml_node_t *block,
                                     const char *key)
{
    for (const yaml_node_pair_t *p = block->data.mapping.pairs.start;
         p < block->data.mapping.pairs.top; p++) {
        const yaml_node_t *name = yaml_document_get_node(rd->doc, p->key);

        if (name->type == YAML_SCALAR_NODE && strcasecmp(scalar_text(name), key) == 0)
            return yaml_document_get_node(rd->doc, p->value);
    }
    return NULL;
}

/* Templates repeat lines. With the same value, it cannot matter which one counts. */
static bool is_repetition(struct yaml_reader *rd, const yaml_node_t *block, const char *key,
                          const yaml_node_t *value)
{
    const yaml_node_t *first = find_value(rd, block, key);

    return first != NULL && first != value && first->type == YAML_SCALAR_NODE &&
           value->type == YAML_SCALAR_NODE && !is_empty(first) && !is_empty(value) &&
           strcmp(scalar_text(first), scalar_text(value)) == 0;
}

/* etcd read ca-file up to 3.3. Skipping it where it is the only CA would admit any client. */
static bool is_superseded(struct yaml_reader *rd, const yaml_node_t *block, const yaml_node_t *key,
                          const yaml_node_t *value, const char *path)
{
    const yaml_node_t *trusted = find_value(rd, block, "trusted-ca-file");

    if (strchr(path, '.') == NULL || strcasecmp(scalar_text(key), "ca-file") != 0)
        return false;
    if (is_empty(value))
        return true;
    if (trusted == NULL || is_empty(trusted)) {
        warn_at(
            rd, key,
            "%s is used as trusted-ca-file, so certificates are required; etcd 3.4 and later ignore it",
            path);
        return false;
    }
    warn_at(rd, key, "%s is ignored, because trusted-ca-file is given", path);
    return true;
}

static int fail_unknown(struct yaml_reader *rd, const yaml_node_t *key, const char *path)
{
    CLEANUP(freep) char *suggestion = NULL;
    const char *dot = strrchr(scalar_text(key), '.');

    if (dot != NULL && settings_find_yaml(path) >= 0)
        return yaml_fail_at(rd, key->start_mark,
                            "unknown key \"%s\": write \"%s\" in a line below \"%.*s:\", indented",
                            path, dot + 1, (int)(dot - scalar_text(key)), scalar_text(key));
    suggestion = settings_suggestion(path, true);
    return yaml_fail_at(rd, key->start_mark, "unknown key \"%s\"%s", path, suggestion);
}

static int read_block(struct yaml_reader *rd, const yaml_node_t *block, const char *prefix,
                      int depth)
{
    for (const yaml_node_pair_t *p = block->data.mapping.pairs.start;
         p < block->data.mapping.pairs.top; p++) {
        const yaml_node_t *key_node = yaml_document_get_node(rd->doc, p->key);
        const yaml_node_t *value = yaml_document_get_node(rd->doc, p->value);
        CLEANUP(freep) char *path = NULL;
        CLEANUP(freep) char *advice = NULL;
        const char *key;
        int id, r = 0;

        if (key_node->type != YAML_SCALAR_NODE)
            return yaml_fail_at(rd, key_node->start_mark,
                                "expected the name of a setting, found %s", kind_of(key_node));
        if (check_characters(rd, key_node) < 0)
            return -EINVAL;
        key = scalar_text(key_node);
        if (strlen(key) != key_node->data.scalar.length || strlen(key) > 256)
            return yaml_fail_at(rd, key_node->start_mark, "unknown key \"%.64s...\"", key);
        path = *prefix != '\0' ? xasprintf("%s.%s", prefix, key) : xstrdup(key);
        id = strchr(key, '.') == NULL ? settings_find_yaml(path) : -1;
        if (id < 0 && *prefix == '\0' && strncmp(key, "test.", 5) == 0)
            id = settings_find_yaml(key);
        if (is_repetition(rd, block, key, value) || is_superseded(rd, block, key_node, value, path))
            continue;
        if (id >= 0) {
            r = read_value(rd, (size_t)id, path, key_node, value);
        } else if (strcasecmp(path, "cluster") == 0 && is_empty(value)) {
            /* With the defaults, every host would found a cluster of its own. */
            r = yaml_fail_at(rd, key_node->start_mark, "%s: no member is named", key);
        } else if (is_block(path) && depth < BLOCK_DEPTH_MAX) {
            if (value->type == YAML_MAPPING_NODE)
                r = read_block(rd, value, path, depth + 1);
            else if (!is_null(value))
                r = fail_type(rd, value, path, "a block of settings");
        } else if (strchr(key, '.') == NULL && (advice = yaml_etcd_skipped_key(path)) != NULL) {
            warn_of_skipped(rd, key_node, value, path, advice);
        } else {
            r = fail_unknown(rd, key_node, path);
        }
        if (r < 0)
            return r;
    }
    return 0;
}

/* Two blocks of one name would pass unseen where no key repeats. */
static int check_repeated_blocks(struct yaml_reader *rd, const yaml_node_t *root)
{
    for (const yaml_node_pair_t *p = root->data.mapping.pairs.start;
         p < root->data.mapping.pairs.top; p++) {
        const yaml_node_t *a = yaml_document_get_node(rd->doc, p->key);

        for (const yaml_node_pair_t *q = root->data.mapping.pairs.start; q < p; q++) {
            const yaml_node_t *b = yaml_document_get_node(rd->doc, q->key);

            if (a->type == YAML_SCALAR_NODE && b->type == YAML_SCALAR_NODE &&
                strcasecmp(scalar_text(a), scalar_text(b)) == 0 &&
                !is_repetition(rd, root, scalar_text(a), yaml_document_get_node(rd->doc, p->value)))
                return yaml_fail_at(rd, a->start_mark, "%s: given twice, first in line %zu",
                                    scalar_text(a), b->start_mark.line + 1);
        }
    }
    return 0;
}

/* Not more of the text than shows which file it is: it may be the wrong one, and secret. */
static int fail_root(struct yaml_reader *rd, const yaml_node_t *root)
{
    if (root->type != YAML_SCALAR_NODE)
        return yaml_fail_at(rd, root->start_mark, "expected lines \"key: value\", found %s",
                            kind_of(root));
    return yaml_fail_at(rd, root->start_mark, "expected lines \"key: value\", found \"%.20s\"",
                        scalar_text(root));
}

int yaml_read_document(struct yaml_reader *rd)
{
    const yaml_node_t *root = yaml_document_get_root_node(rd->doc);

    if (root == NULL || is_null(root))
        return 0; /* an empty file: all defaults */
    if (root->type != YAML_MAPPING_NODE && yaml_fail_explained(rd, root->end_mark.line))
        return -EINVAL;
    if (root->type != YAML_MAPPING_NODE)
        return fail_root(rd, root);
    if (root->data.mapping.pairs.top - root->data.mapping.pairs.start > 1000)
        return yaml_fail_at(rd, root->start_mark, "too many keys");
    if (check_repeated_blocks(rd, root) < 0)
        return -EINVAL;
    return read_block(rd, root, "", 1);
}
