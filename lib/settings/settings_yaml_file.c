/*
 * Reads a configuration file: its bytes become text (settings_text.h), libyaml composes the
 * document, and settings_yaml.c takes the settings out of it. A file is somebody's typing, or the
 * wrong file: it costs no more than its size, and what is wrong with it has a place.
 */
#include "lib/settings/settings_yaml.h"

#include <errno.h>
#include <fcntl.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>
#include "lib/util/xmalloc.h"
#include "lib/settings/settings_text.h"
#include "lib/util/text/text_file.h"

enum {
    FILE_BYTES_MAX = 1 << 20, /* far above any real configuration; keeps a wrong path harmless */
    /* What libyaml does with a document grows faster than the document, in these three: */
    NODES_MAX = 20000,
    ANCHORS_MAX = 100,
    DEPTH_MAX = 16,
};

/* libyaml's words, and what they mean for whoever typed the file. */
static const struct {
    const char *problem, *context; /* beginnings; NULL: any */
    bool at_context;               /* where it began, not where the parser gave up */
    const char *text;
} meanings[] = {
    {"found unexpected end of stream", "while scanning a quoted", true,
     "the quotation mark that begins here has no end"},
    {"found unexpected document indicator", "while scanning a quoted", true,
     "the quotation mark that begins here has no end"},
    {"did not find expected ',' or ']'", NULL, true,
     "the list that begins here has no end, or a comma is missing in it"},
    {"did not find expected ',' or '}'", NULL, true,
     "the block that begins here has no end, or a comma is missing in it"},
    {"could not find expected ':'", NULL, true,
     "expected \"key: value\"; a value that goes on in the next line is indented there"},
    {"mapping values are not allowed", NULL, false,
     "there is a second \": \" in one value: put the value in quotes, or the key in a line of its "
     "own, as far left as its neighbours"},
    {"found character that cannot start any token", NULL, false,
     "a value cannot begin with this character: put it in quotes"},
    {"found undefined", NULL, false, "a value that begins with * or ! is put in quotes"},
};

static bool begins(const char *text, const char *start)
{
    return start == NULL || (text != NULL && strncmp(text, start, strlen(start)) == 0);
}

static int parser_error(struct yaml_reader *rd, const yaml_parser_t *parser)
{
    yaml_mark_t mark = parser->problem_mark;

    if (parser->error == YAML_READER_ERROR)
        mark = parser->mark;
    if (yaml_fail_explained(rd, mark.line))
        return -EINVAL;
    for (size_t i = 0; i < ARRAY_LEN(meanings); i++) {
        if (begins(parser->problem, meanings[i].problem) &&
            begins(parser->context, meanings[i].context))
            return yaml_fail_at(rd, meanings[i].at_context ? parser->context_mark : mark, "%s",
                                meanings[i].text);
    }
    return yaml_fail_at(rd, mark, "%s%s%s", parser->problem != NULL ? parser->problem : "not YAML",
                        parser->context != NULL ? " " : "",
                        parser->context != NULL ? parser->context : "");
}

static void parser_init(yaml_parser_t *parser, struct bytes text)
{
    if (!yaml_parser_initialize(parser))
        PANIC("out of memory");
    yaml_parser_set_encoding(parser, YAML_UTF8_ENCODING);
    yaml_parser_set_input_string(parser, text.data, text.len);
}

static const yaml_char_t *anchor_of(const yaml_event_t *e)
{
    switch (e->type) {
    case YAML_ALIAS_EVENT:
        return e->data.alias.anchor;
    case YAML_SCALAR_EVENT:
        return e->data.scalar.anchor;
    case YAML_SEQUENCE_START_EVENT:
        return e->data.sequence_start.anchor;
    case YAML_MAPPING_START_EVENT:
        return e->data.mapping_start.anchor;
    default:
        return NULL;
    }
}

/* Goes through the document once without building it. What is no YAML is told when it is built. */
static int check_bounds(struct yaml_reader *rd)
{
    size_t nodes = 0, anchors = 0, depth = 0;
    yaml_parser_t parser;
    yaml_event_t e;
    bool more = true;
    int r = 0;

    parser_init(&parser, rd->text);
    while (r == 0 && more && yaml_parser_parse(&parser, &e)) {
        more = e.type != YAML_STREAM_END_EVENT;
        depth += e.type == YAML_SEQUENCE_START_EVENT || e.type == YAML_MAPPING_START_EVENT;
        depth -= e.type == YAML_SEQUENCE_END_EVENT || e.type == YAML_MAPPING_END_EVENT;
        anchors += anchor_of(&e) != NULL;
        if (++nodes > NODES_MAX)
            r = yaml_fail_at(rd, e.start_mark, "more than %d keys and values", NODES_MAX);
        else if (anchors > ANCHORS_MAX)
            r = yaml_fail_at(rd, e.start_mark, "more than %d anchors and aliases", ANCHORS_MAX);
        else if (depth > DEPTH_MAX)
            r = yaml_fail_at(rd, e.start_mark, "blocks or lists in one another, more than %d deep",
                             DEPTH_MAX);
        yaml_event_delete(&e);
    }
    yaml_parser_delete(&parser);
    return r;
}

static bool has_more(yaml_parser_t *parser)
{
    yaml_document_t doc;
    bool more;

    if (!yaml_parser_load(parser, &doc))
        return true;
    more = yaml_document_get_root_node(&doc) != NULL;
    yaml_document_delete(&doc);
    return more;
}

int settings_read_yaml(struct setting_layer *layer, const char *path, const void *data, size_t len,
                       struct settings_error *ret_error)
{
    CLEANUP(buf_fini) struct buf text = BUF_INIT;
    yaml_parser_t parser;
    yaml_document_t doc, second;
    struct yaml_reader rd = {.path = path, .doc = &doc, .layer = layer, .error = ret_error};
    size_t bad_line;
    int r;

    buf_append_bytes(&text, bytes_of(data, len));
    bad_line = text_file_decode(&text);
    if (bad_line != 0)
        return yaml_fail_at(&rd, (yaml_mark_t){.line = bad_line - 1}, TEXT_FILE_REFUSAL);
    rd.text = buf_bytes(&text);
    if (check_bounds(&rd) < 0)
        return -EINVAL;
    parser_init(&parser, rd.text);
    if (!yaml_parser_load(&parser, &doc)) {
        r = parser_error(&rd, &parser);
        yaml_parser_delete(&parser);
        return r;
    }
    r = yaml_read_document(&rd);
    if (r == 0 && yaml_document_get_root_node(&doc) != NULL) {
        if (!yaml_parser_load(&parser, &second)) {
            r = parser_error(&rd, &parser);
        } else {
            const yaml_node_t *root = yaml_document_get_root_node(&second);

            /* A final "---" begins a document without content. */
            if (root != NULL && (root->type != YAML_SCALAR_NODE || root->data.scalar.length > 0 ||
                                 has_more(&parser)))
                r = yaml_fail_at(&rd, second.start_mark, "more than one document");
            yaml_document_delete(&second);
        }
    }
    yaml_document_delete(&doc);
    yaml_parser_delete(&parser);
    return r;
}

static int file_error(struct settings_error *ret_error, const char *what, const char *path, int err)
{
    CLEANUP(freep) char *text = xstrdup(strerror(err));

    if (text[0] >= 'A' && text[0] <= 'Z')
        text[0] = (char)(text[0] - 'A' + 'a');
    return settings_error_set(ret_error, 1, "%s %s: %s", what, path, text);
}

/* Zero bytes too: a file system may leave them where a crash came before the data. */
static bool is_blank(struct bytes text)
{
    for (size_t i = 0; i < text.len; i++) {
        if (strchr(" \t\r\n", text.data[i]) == NULL)
            return false;
    }
    return true;
}

int settings_read_file(struct setting_layer *layer, const char *path,
                       struct settings_error *ret_error)
{
    CLEANUP(closep) int fd = open(path, O_RDONLY | O_CLOEXEC | O_NOCTTY);
    CLEANUP(buf_fini) struct buf content = BUF_INIT;
    struct stat st;

    if (fd < 0)
        return file_error(ret_error, "open", path, errno);
    if (fstat(fd, &st) < 0)
        return file_error(ret_error, "stat", path, errno);
    if (S_ISDIR(st.st_mode))
        return file_error(ret_error, "read", path, EISDIR);
    for (;;) {
        ssize_t n = read(fd, buf_reserve(&content, 65536), 65536);

        if (n < 0 && errno == EINTR)
            continue;
        if (n < 0)
            return file_error(ret_error, "read", path, errno);
        if (n == 0)
            break;
        content.len += (size_t)n;
        if (content.len > FILE_BYTES_MAX)
            return settings_error_set(ret_error, 1, "%s is longer than %d bytes", path,
                                      FILE_BYTES_MAX);
    }
    /* what an editor leaves on a full disk must not start a new member somewhere else */
    if (S_ISREG(st.st_mode) && is_blank(buf_bytes(&content))) {
        settings_error_set(ret_error, 1,
                           "%s: the file is empty: restore it, or leave out --config-file to start "
                           "with flags, variables and defaults",
                           path);
        ret_error->located = true;
        return -EINVAL;
    }
    return settings_read_yaml(layer, path, content.data != NULL ? (const void *)content.data : "",
                              content.len, ret_error);
}
