/* See assignments.h. INI libraries know neither a shell's quotes nor AWS's nested settings. */
#include "lib/offsite/assignments.h"

#include <ctype.h>
#include <stdlib.h>
#include "lib/util/text/text.h"
#include "lib/util/xmalloc.h"

#define BLANKS " \t"
#define NAME "ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789_"

static char *trim(char *text, const char *set)
{
    text += strspn(text, set);
    for (char *end = text + strlen(text); end > text && strchr(set, end[-1]) != NULL; end--)
        end[-1] = '\0';
    return text;
}

static char *skip_word(char *text, const char *word)
{
    size_t len = strlen(word);

    if (strncasecmp(text, word, len) != 0 || (word[len - 1] != ':' && !isblank((uint8_t)text[len])))
        return text;
    return text + len + strspn(text + len, BLANKS);
}

static bool is_comment_or_end(const char *text)
{
    return strchr("#;", text[strspn(text, BLANKS)]) != NULL;
}

/* A secret may be a phrase such as "bucket #1", so its comment needs a blank on both sides. */
static char *find_value_end(char *value, bool is_secret)
{
    char *c = value + strspn(value, BLANKS);

    if (*c == '"' || *c == '\'') {
        char *last = strrchr(c, *c);

        if (last != c && last[1] == '\0' && strstr(c, " #") == NULL)
            return last;
        for (char *end = c; (end = strchr(end + 1, *c)) != NULL;)
            if (is_comment_or_end(end + 1))
                return end;
    }
    for (c = value; *c != '\0'; c++)
        if (isblank((uint8_t)*c) && (c[1] == '#' || c[1] == ';') &&
            (!is_secret || isblank((uint8_t)c[2])))
            break;
    return c;
}

/* As in "export A=1 B=2", "A=1; B=2", or two files that were joined without a line break. */
static bool hides_assignment(const char *value)
{
    static const char *const starts[] = {"AWS_", "endpoint"};
    const char *comment = strstr(value, " #");

    for (size_t i = 0; i < ARRAY_LEN(starts); i++) {
        const char *found = strcasestr(value, starts[i]);

        if (found != NULL && (comment == NULL || found < comment) &&
            found[strspn(found, NAME BLANKS)] == '=')
            return true;
    }
    return false;
}

static void split(char *line, struct assignment *a)
{
    static const char *const commands[] = {"export", "declare -x", "set", "$env:"};
    char *name = line, *end, *sign;

    for (size_t i = 0; i < ARRAY_LEN(commands); i++)
        name = skip_word(name, commands[i]);
    end = name + strspn(name, NAME);
    sign = end + strspn(end, BLANKS);
    a->name = "";
    a->value = line;
    if (end == name || (*sign != '=' && !starts_with(sign, ": ")) || hides_assignment(sign))
        return;
    *end = '\0';
    *find_value_end(sign + 1, strcasestr(name, "secret") != NULL) = '\0';
    a->name = name;
    a->value = trim(sign + 1, BLANKS "\"'");
}

/* NULL if the line does not begin a section. */
static const char *take_section(char *line)
{
    char *end = strchr(line, ']');

    if (*line != '[' || end == NULL || !is_comment_or_end(end + 1))
        return NULL;
    *end = '\0';
    return trim(skip_word(trim(line + 1, BLANKS), "profile"), "\"'");
}

void assignments_parse(struct bytes file, struct assignments *ret)
{
    struct assignment a = {.section = "", .parent = ""};
    size_t parent_indent = 0;

    buf_append_secret(&ret->text, file.data, file.len);
    buf_append_secret(&ret->text, "", 1);
    for (char *rest = (char *)ret->text.data, *line; (line = strsep(&rest, "\n")) != NULL;) {
        size_t indent = strspn(line, BLANKS);
        const char *section;

        a.line++;
        line = trim(line, BLANKS);
        if (is_comment_or_end(line))
            continue;
        section = take_section(line);
        if (section != NULL || indent <= parent_indent)
            a.parent = "";
        if (section != NULL) {
            a.section = section;
            continue;
        }
        split(line, &a);
        assignments_add(ret, a);
        if (*a.section != '\0' && *a.parent == '\0' && *a.value == '\0' &&
            strncasecmp(a.name, "AWS_", 4) != 0) {
            a.parent = a.name;
            parent_indent = indent;
        }
    }
}

void assignments_add(struct assignments *all, struct assignment one)
{
    if ((all->count & (all->count - 1)) == 0)
        all->list = xrealloc(all->list, MAX(2 * all->count, (size_t)1) * sizeof(one));
    all->list[all->count++] = one;
}

void assignments_fini(struct assignments *all)
{
    free(all->list);
    buf_fini_secret(&all->text);
}
