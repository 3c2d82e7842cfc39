#include "lib/settings/settings_yaml_etcd.h"

#include <stdlib.h>
#include <string.h>
#include <strings.h>
#include <unistd.h>
#include "lib/conf/conf.h"
#include "lib/util/xmalloc.h"
#include "lib/settings/settings.h"

enum {
    TINY_NS_MAX = 100000000, /* a day, given in milliseconds, is below this */
    TINY_SHARE_OF_DEFAULT = 100,
};

#define BLANKS " \t\r\n"

/* From etcd's samples and its configuration struct. */
static const struct {
    const char *path, *instead;
} skipped[] = {
    {"discovery-config.client.max-request-bytes", NULL},
    {"discovery-config.client.max-recv-bytes", NULL},
    {"discovery-config.client.secure.server-name", NULL},
    {"discovery-config.client.auth.token", NULL},
    {"grpc-additional-server-options", NULL},
    {"unsupported-arch", NULL},
    {"server-feature-gates", "feature-gates"},
};

/* The flag that a key in a security block stands for, with or without the block's prefix. */
static int find_flag(const char *prefix, const char *key)
{
    CLEANUP(freep) char *prefixed = xasprintf("%s%s", prefix, key);
    int id = settings_find_yaml(prefixed);

    return id >= 0 ? id : settings_find_yaml(key);
}

static char *advise(const struct setting_def *d)
{
    const char *dot = d->yaml != NULL ? strrchr(d->yaml, '.') : NULL;

    if (dot == NULL)
        return xasprintf("write \"%s\" at the top level", d->name);
    return xasprintf("write \"%s\" in %.*s", dot + 1, (int)(dot - d->yaml), d->yaml);
}

const struct setting_def *yaml_etcd_flag_in_block(const char *path)
{
    static const char *const blocks[][2] = {{"client-transport-security.", "client-"},
                                            {"peer-transport-security.", "peer-"}};

    for (size_t i = 0; i < ARRAY_LEN(blocks); i++) {
        size_t len = strlen(blocks[i][0]);
        int id =
            strncasecmp(path, blocks[i][0], len) == 0 ? find_flag(blocks[i][1], path + len) : -1;

        if (id >= 0)
            return &setting_defs[id];
    }
    return NULL;
}

char *yaml_etcd_skipped_key(const char *path)
{
    const struct setting_def *flag = yaml_etcd_flag_in_block(path);

    for (size_t i = 0; i < ARRAY_LEN(skipped); i++) {
        if (strcasecmp(skipped[i].path, path) != 0)
            continue;
        if (skipped[i].instead == NULL)
            return xstrdup("");
        return advise(&setting_defs[settings_find(skipped[i].instead)]);
    }
    return flag != NULL ? advise(flag) : NULL;
}

static void append_trimmed(struct buf *b, const char *text, size_t len)
{
    size_t start = MIN(strspn(text, BLANKS), len);

    while (len > start && strchr(BLANKS, text[len - 1]) != NULL)
        len--;
    buf_append(b, text + start, len - start);
}

static bool has_commas(const struct setting_def *d)
{
    return d->type != SETTING_STRING || strcmp(d->name, "initial-cluster") == 0 ||
           strcmp(d->name, "auth-token") == 0 || strcmp(d->name, "log-rotation-config-json") == 0;
}

char *yaml_etcd_unfold(const struct setting_def *d, const char *text)
{
    const char *separators = has_commas(d) ? "," : "";
    bool is_directory = strcmp(d->name, "data-dir") == 0 || strcmp(d->name, "wal-dir") == 0;
    struct buf b = BUF_INIT;
    char *line;

    /* etcd keeps the final newline in a directory's name. Its data must not be passed over. */
    if (is_directory && access(text, F_OK) == 0)
        return xstrdup(text);
    for (const char *p = text;; p++) {
        size_t len = strcspn(p, separators);

        append_trimmed(&b, p, len);
        p += len;
        buf_append_u8(&b, (uint8_t)*p);
        if (*p == '\0')
            break;
    }
    line = (char *)b.data;
    if (strcmp(d->name, "log-rotation-config-json") == 0)
        for (char *p = line; (p = strchr(p, '\n')) != NULL;)
            *p = ' ';
    if (strchr(line, '\n') == NULL)
        return line;
    free(line);
    return xstrdup(text); /* It is refused, and shown as it was written. */
}

bool yaml_etcd_is_tiny_duration(const struct setting_def *d, int64_t ns)
{
    uint64_t usual = 0, limit = TINY_NS_MAX;

    if (conf_parse_duration(setting_default(d), &usual) == 0 && usual > 0)
        limit = MIN(limit, usual / TINY_SHARE_OF_DEFAULT);
    return ns > 0 && (uint64_t)ns < limit;
}
