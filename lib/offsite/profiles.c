/* See profiles.h. */
#include "lib/offsite/profiles.h"

#include <stdlib.h>
#include <unistd.h>
#include "lib/util/text/text.h"
#include "lib/util/text/text_file.h"
#include "lib/util/xmalloc.h"

enum { FILE_BYTES_MAX = 512 << 10 };

#define KEY_ID "AWS_ACCESS_KEY_ID"

int profiles_read_file(const char *path, struct buf *ret, struct io_error *e)
{
    CLEANUP(source_freep) struct source *in = source_open(path, e);

    if (in != NULL && source_read_all(in, FILE_BYTES_MAX, ret, e) == 0) {
        size_t line = text_file_decode(ret);

        return line == 0 ? 0
                         : io_fail(e, IO_FAILED, "%s, line %zu: " TEXT_FILE_REFUSAL, path, line);
    }
    if (strchr(path, '=') != NULL && e->code == IO_NOT_FOUND) /* It may be a secret. */
        return io_fail(e, IO_FAILED, "there is no such file; give its name, not its content");
    return io_fail(e, IO_FAILED, "%s: %s", path, e->text);
}

static int load_file(struct layer *l, const char *path, struct io_error *e)
{
    CLEANUP(buf_fini_secret) struct buf file = BUF_INIT;

    if (profiles_read_file(path, &file, e) < 0)
        return -1;
    l->path = xstrdup(path);
    assignments_parse(buf_bytes(&file), &l->lines);
    return 0;
}

static void load_environment(struct assignments *all)
{
    for (char **v = environ; *v != NULL; v++)
        buf_append_secret(&all->text, *v, strlen(*v) + 1);
    for (size_t at = 0; at < all->text.len;) {
        char *value = (char *)all->text.data + at, *name;

        at += strlen(value) + 1;
        name = strsep(&value, "=");
        if (value != NULL && (strncasecmp(name, "AWS", 3) == 0 || starts_with(name, "S3_") ||
                              strcasestr(name, "_proxy") != NULL))
            assignments_add(all, (struct assignment){0, "", "", name, value});
    }
}

/* The last value in the layers from `first` on, or NULL. A NULL name matches any line. */
static const char *find(const struct profiles *p, size_t first, const char *section,
                        const char *name)
{
    const char *value = NULL;

    for (const struct layer *l = &p->layers[first]; l < p->layers + LAYERS_MAX; l++)
        for (size_t i = 0; i < l->lines.count; i++)
            if (strcmp(l->lines.list[i].section, section) == 0 &&
                (name == NULL || strcasecmp(l->lines.list[i].name, name) == 0))
                value = l->lines.list[i].value;
    return value;
}

/* Of the profiles that set `name` (NULL: anything): 0, 1, or 2 for several. */
static int count_profiles(const struct profiles *p, size_t first, const char *name,
                          const char **ret)
{
    const char *seen = NULL;

    for (const struct layer *l = &p->layers[first]; l < p->layers + LAYERS_MAX; l++)
        for (size_t i = 0; i < l->lines.count; i++) {
            const struct assignment *a = &l->lines.list[i];

            if (*a->section == '\0' || starts_with(a->section, "services ") ||
                starts_with(a->section, "sso-session ") ||
                (name != NULL && strcasecmp(a->name, name) != 0))
                continue;
            if (seen != NULL && strcmp(seen, a->section) != 0)
                return 2;
            seen = a->section;
        }
    if (seen != NULL && ret != NULL)
        *ret = seen;
    return seen != NULL;
}

static bool is_set(const char *value)
{
    return value != NULL && *value != '\0';
}

static const struct {
    const char *name, *variable;
} standard[] = {[LAYER_CONFIG] = {"config", "AWS_CONFIG_FILE"},
                [LAYER_CREDENTIALS] = {"credentials", "AWS_SHARED_CREDENTIALS_FILE"}};

/* The path of the first given file with that name, or NULL. */
static const char *find_given(const struct profiles *p, const char *name)
{
    for (const struct layer *l = &p->layers[LAYER_GIVEN]; l < p->layers + LAYERS_MAX; l++)
        if (l->path != NULL && strcmp(basename(l->path), name) == 0)
            return l->path;
    return NULL;
}

/* Where one of AWS's two files would be, or NULL if nothing points to it. free() */
static char *locate(const struct profiles *p, size_t which, const char *named)
{
    const char *path = find(p, LAYER_ENVIRONMENT, "", standard[which].variable);
    const char *other = find(p, LAYER_ENVIRONMENT, "", standard[!which].variable);
    const char *sibling = find_given(p, standard[!which].name), *home = getenv("HOME");
    bool has_profiles = count_profiles(p, LAYER_GIVEN, NULL, NULL) > 0;

    if (has_profiles && find_given(p, standard[which].name) != NULL)
        return NULL;
    if (is_set(path))
        return xstrdup(path);
    if (has_profiles && sibling != NULL)
        return xasprintf("%.*s%s", (int)(basename(sibling) - sibling), sibling,
                         standard[which].name);
    if ((is_set(named) || is_set(other)) && is_set(home))
        return xasprintf("%s/.aws/%s", home, standard[which].name);
    return NULL;
}

static int load_standard(struct profiles *p, const char *named, struct io_error *e)
{
    for (size_t i = 0; i < ARRAY_LEN(standard); i++) {
        CLEANUP(freep) char *path = locate(p, i, named);
        bool is_needed = is_set(find(p, LAYER_ENVIRONMENT, "", standard[i].variable));

        if (path != NULL && (is_needed || access(path, F_OK) == 0) &&
            load_file(&p->layers[i], path, e) < 0)
            return -1;
    }
    return 0;
}

static int choose(struct profiles *p, const char *named, struct io_error *e)
{
    bool has_keys = is_set(find(p, LAYER_ENVIRONMENT, "", KEY_ID));
    bool has_one = count_profiles(p, LAYER_GIVEN, KEY_ID, &p->chosen) == 1 ||
                   count_profiles(p, LAYER_GIVEN, NULL, &p->chosen) == 1;
    bool has_given = count_profiles(p, LAYER_GIVEN, NULL, NULL) > 0;

    if (is_set(named) && find(p, has_one ? LAYER_GIVEN : 0, named, NULL) != NULL)
        p->chosen = named;
    else if (is_set(named) && (has_one || (has_keys && !has_given)))
        p->lacks_named = true;
    else if (is_set(named))
        return io_fail(
            e, IO_FAILED, "AWS_PROFILE names the profile \"%s\", which is not in %s", named,
            has_given ? p->layers[LAYER_GIVEN].path : "AWS's config or credentials file");
    else if (!has_one && named == NULL && find(p, 0, "default", NULL) != NULL)
        p->chosen = "default";
    else if (!has_one && (has_given || !has_keys) && count_profiles(p, 0, NULL, &p->chosen) > 1)
        return io_fail(
            e, IO_FAILED,
            "there are several profiles, and AWS_PROFILE is %s; set it, or give a file with one profile",
            named != NULL ? "empty" : "not set");
    return 0;
}

static int find_services(struct profiles *p, struct io_error *e)
{
    const char *name = *p->chosen != '\0' ? find(p, 0, p->chosen, "services") : NULL;

    if (name == NULL)
        return 0;
    p->services = xasprintf("services %s", name);
    if (find(p, 0, p->services, NULL) == NULL)
        return io_fail(e, IO_FAILED, "the profile refers to [%s], which is missing or empty",
                       p->services);
    return 0;
}

int profiles_load(const char *files, struct profiles *ret, struct io_error *e)
{
    CLEANUP(freep) char *paths = *files != '\0' ? xstrdup(files) : NULL;
    size_t count = LAYER_GIVEN;
    const char *named;

    ret->chosen = "";
    load_environment(&ret->layers[LAYER_ENVIRONMENT].lines);
    for (char *rest = paths, *path; (path = strsep(&rest, "\n")) != NULL; count++) {
        if (count == LAYERS_MAX)
            return io_fail(e, IO_FAILED, "give at most %d credentials files",
                           LAYERS_MAX - LAYER_GIVEN);
        if (load_file(&ret->layers[count], path, e) < 0)
            return -1;
    }
    /* An environment file with keys has nothing to do with the shell's profile. */
    if (is_set(find(ret, LAYER_GIVEN, "", KEY_ID)) && count_profiles(ret, 0, NULL, NULL) == 0 &&
        find(ret, LAYER_GIVEN, "", "AWS_PROFILE") == NULL &&
        find(ret, LAYER_GIVEN, "", "AWS_CONFIG_FILE") == NULL)
        return 0;
    named = find(ret, LAYER_ENVIRONMENT, "", "AWS_PROFILE");
    if (named == NULL)
        named = find(ret, LAYER_ENVIRONMENT, "", "AWS_DEFAULT_PROFILE");
    return load_standard(ret, named, e) < 0 || choose(ret, named, e) < 0 ? -1
                                                                         : find_services(ret, e);
}

void profiles_fini(struct profiles *p)
{
    for (size_t i = 0; i < LAYERS_MAX; i++) {
        free(p->layers[i].path);
        assignments_fini(&p->layers[i].lines);
    }
    free(p->services);
}
