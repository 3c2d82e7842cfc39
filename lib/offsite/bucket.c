/* See bucket.h. */
#include "lib/offsite/bucket.h"

#include <fnmatch.h>
#include <stdio.h>
#include <stdlib.h>
#include "lib/offsite/profiles.h"
#include "lib/util/text/json_fields.h"
#include "lib/util/text/text.h"
#include "lib/util/text/text_file.h"
#include "lib/util/xmalloc.h"

enum { WARNINGS_MAX = 10, AMAZON_KEY_ID_CHARS = 20 };

/* Of two names for one field, the later one wins. In files, their case does not matter. */
static const struct {
    const char *name, *field;
} names[] = {
    {"AWS_ACCESS_KEY_ID", "access_key_id"},
    {"AWS_SECRET_ACCESS_KEY", "secret_access_key"},
    {"AWS_SESSION_TOKEN", "session_token"},
    {"region", "region"},
    {"AWS_DEFAULT_REGION", "region"},
    {"AWS_REGION", "region"},
    {"endpoint_url", "endpoint"},
    {"s3api.endpoint_url", "endpoint"},
    {"s3.endpoint_url", "endpoint"},
    {"AWS_ENDPOINT_URL", "endpoint"},
    {"AWS_ENDPOINT_URL_S3", "endpoint"},
    {"ca_bundle", "ca_bundle"},
    {"AWS_CA_BUNDLE", "ca_bundle"},
    {"addressing_style", "addressing"},
    {"s3.addressing_style", "addressing"},
    {"AWS_S3_ADDRESSING_STYLE", "addressing"},
    {"http_proxy", "http_proxy"},
    {"HTTPS_PROXY", "https_proxy"},
    {"https_proxy", "https_proxy"},
    {"ALL_PROXY", "all_proxy"},
    {"all_proxy", "all_proxy"},
    {"NO_PROXY", "no_proxy"},
    {"no_proxy", "no_proxy"},
};

/* The fields of the settings that are taken as given, and those that set_proxy derives. */
static const char *const plain_fields[] = {"access_key_id", "secret_access_key", "session_token",
                                           "region",        "endpoint",          "ca_bundle",
                                           "addressing"};
static const char *const proxy_fields[] = {"proxy", "proxy_credentials", "no_proxy"};

/* These choose the profile, or are known not to concern the way to a bucket. */
static const char *const harmless[] = {
    "AWS_PROFILE",     "AWS_DEFAULT_PROFILE",
    "AWS_CONFIG_FILE", "AWS_SHARED_CREDENTIALS_FILE",
    "services",        "s3",
    "s3api",           "*output",
    "*pager",          "cli_*",
    "*retry_mode",     "*max_attempts",
    "*_checksum_*",    "s3.max_*",
    "s3.multipart_*",  "s3.signature_version",
    "*sts[._]*",       "*_sts",
    "*ec2*",           "*dynamodb*",
    "*sqs*",           "AWS_CONTAINER_*",
    "ETCDCTL_*",
};
/* These are not supported, and name no other provider. */
static const char *const of_amazon[] = {
    "*sso_*",         "*use_*_endpoint",      "*_regional_endpoint",
    "*endpoint_mode", "*endpoint_discovery*", "*ignore_configured_*"};

/* Whether something that was not used has meant the bucket's server. */
enum suspicion { SUSPICION_NONE, SUSPICION_POSSIBLE, SUSPICION_LIKELY };

struct reading {
    const struct bucket_request *request;
    struct profiles profiles;
    json_t *given;
    size_t warning_count;
    enum suspicion suspicion; /* the strongest, with its cause */
    char *cause;
};

static void reading_fini(struct reading *r)
{
    profiles_fini(&r->profiles);
    json_decref(r->given);
    free(r->cause);
}

/* ---- what is not used ---- */

static bool matches(const char *name, const char *const *patterns, size_t count)
{
    for (size_t i = 0; i < count; i++)
        if (fnmatch(patterns[i], name, FNM_CASEFOLD) == 0)
            return true;
    return false;
}
#define MATCHES(name, patterns) matches(name, patterns, ARRAY_LEN(patterns))

static enum suspicion suspicion_of(const struct assignment *a)
{
    static const char *const of_buckets[] = {"", "*aws*", "*s3*", "*oint*"};
    static const char *const of_servers[] = {"*host*", "*url*", "*server*"};
    bool is_url =
        strcasestr(a->value, "http://") != NULL || strcasestr(a->value, "https://") != NULL;

    if (strstr(a->value, ".amazonaws.com") != NULL || MATCHES(a->name, of_amazon) ||
        strcasestr(a->name, "_proxy") != NULL)
        return SUSPICION_NONE;
    if (strcasestr(*a->name != '\0' ? a->name : a->value, "endp") != NULL ||
        (is_url && (*a->section != '\0' || MATCHES(a->name, of_buckets))))
        return SUSPICION_LIKELY;
    return is_url || *a->name == '\0' || MATCHES(a->name, of_servers) ? SUSPICION_POSSIBLE
                                                                      : SUSPICION_NONE;
}

static void note(struct reading *r, const char *place, const char *what, enum suspicion suspicion,
                 bool warns)
{
    CLEANUP(freep) char *text = xasprintf("%s %s", place, what);

    if (warns && r->warning_count++ <= WARNINGS_MAX) {
        const char *shown =
            r->warning_count > WARNINGS_MAX ? "further lines are not used either" : text;

        if (r->request->warn != NULL)
            r->request->warn(shown);
        else
            fprintf(stderr, "Warning: %s\n", shown);
    }
    if (suspicion > r->suspicion) {
        free(r->cause);
        r->cause = TAKE(text);
        r->suspicion = suspicion;
    }
}

/* A key of Amazon's form shows that another program's URL in the same file is not the endpoint. */
static int check_suspicion(const struct reading *r, const json_t *settings, struct io_error *e)
{
    const char *id = field_text(settings, "access_key_id");
    bool is_amazons =
        strlen(id) == AMAZON_KEY_ID_CHARS && (starts_with(id, "AKIA") || starts_with(id, "ASIA"));

    if (!field_is(settings, "endpoint", "") ||
        r->suspicion < (is_amazons ? SUSPICION_LIKELY : SUSPICION_POSSIBLE))
        return 0;
    return io_fail(
        e, IO_FAILED,
        "%s, and without an endpoint the requests would go to Amazon. Correct or remove it, or set AWS_ENDPOINT_URL, which for Amazon is https://s3.REGION.amazonaws.com",
        r->cause);
}

/* ---- one layer ---- */

/* free() */
static char *place_of(const struct layer *l, const struct assignment *a)
{
    return l->path != NULL ? xasprintf("line %zu of %s", a->line, l->path) : xstrdup(a->name);
}

static int find_name(const char *name, bool ignores_case)
{
    int found = -1;

    for (int i = 0; i < (int)ARRAY_LEN(names); i++) {
        if (strcmp(name, names[i].name) == 0)
            return i;
        if (ignores_case && strcasecmp(name, names[i].name) == 0)
            found = i;
    }
    return found;
}

/* A profile of a plain name is for another bucket. Other sections may be misspelled or left unlinked. */
static enum suspicion suspicion_of_other_section(const struct assignment *a)
{
    enum suspicion suspicion = suspicion_of(a);

    return strchr(a->section, ' ') != NULL && !starts_with(a->section, "services ")
               ? suspicion
               : MIN(suspicion, (enum suspicion)SUSPICION_POSSIBLE);
}

/* Returns the line's index in `names`, or notes why it is not used and returns -1. */
static int classify(struct reading *r, const struct layer *l, const struct assignment *a)
{
    const struct profiles *p = &r->profiles;
    CLEANUP(freep) char *name =
        xasprintf("%s%s%s", a->parent, *a->parent != '\0' ? "." : "", a->name);
    CLEANUP(freep) char *place = place_of(l, a);
    bool is_service = p->services != NULL && strcmp(a->section, p->services) == 0;
    int i = is_service && *a->parent == '\0' ? -1 : find_name(name, l->path != NULL);

    if (i < 0 && MATCHES(name, harmless))
        return -1;
    if (*a->section != '\0' && !is_service && strcmp(a->section, p->chosen) != 0)
        note(r, place, "is outside the profile in use", suspicion_of_other_section(a), false);
    else if (i < 0)
        note(r, place,
             *a->name != '\0' ? "is not a setting that Conclave uses" : "is not one NAME=value",
             suspicion_of(a), l->path != NULL);
    else if (*a->value == '\0' && strstr(names[i].field, "_proxy") == NULL)
        note(r, place, "has an empty value", suspicion_of(a),
             l->path != NULL && strstr(names[i].field, "access_key") != NULL);
    else
        return i;
    return -1;
}

static int count_keys(const json_t *object)
{
    return !field_is(object, "access_key_id", "") + !field_is(object, "secret_access_key", "");
}

static int set_field(json_t *values, const char *field, const struct layer *l,
                     const struct assignment *a, struct io_error *e)
{
    CLEANUP(freep) char *place = place_of(l, a);

    if (*a->value == '$' && strcmp(field, "secret_access_key") != 0)
        return io_fail(e, IO_FAILED, "%s refers to a variable; give the value itself", place);
    if (json_object_set_new(values, field, json_string(a->value)) < 0)
        return io_fail(e, IO_FAILED, "%s is not valid UTF-8", place);
    return 0;
}

static int read_layer(struct reading *r, const struct layer *l, struct io_error *e)
{
    const struct assignment *found[ARRAY_LEN(names)] = {0};
    json_auto_t *values = json_object();

    for (size_t k = 0; k < l->lines.count; k++) {
        const struct assignment *a = &l->lines.list[k];
        int i = classify(r, l, a);

        if (i >= 0 && found[i] == NULL)
            found[i] = a;
        else if (i >= 0 && l->path != NULL && strcmp(found[i]->value, a->value) != 0)
            return io_fail(e, IO_FAILED, "%s sets a variable twice: %s, in lines %zu and %zu",
                           l->path, names[i].name, found[i]->line, a->line);
    }
    for (size_t i = ARRAY_LEN(names); i-- > 0;)
        if (found[i] != NULL && field_is(values, names[i].field, "") &&
            set_field(values, names[i].field, l, found[i], e) < 0)
            return -1;
    if (l >= &r->profiles.layers[LAYER_GIVEN] && l->path != NULL && json_object_size(values) == 0 &&
        *r->profiles.chosen == '\0')
        return io_fail(e, IO_FAILED, "%s sets no AWS_* variable", l->path);
    /* Two halves of a key add up, but nothing of one key is mixed into another. */
    if (count_keys(values) == 0 && count_keys(r->given) == 2)
        offsite_settings_drop_keys(values);
    else if (count_keys(values) == 2 || count_keys(r->given) == 2)
        offsite_settings_drop_keys(r->given);
    json_object_update(r->given, values);
    return 0;
}

/* ---- the settings ---- */

/* The text replaces the path, because it travels to other hosts. */
static int load_ca_bundle(json_t *given, struct io_error *e)
{
    const char *path = field_text(given, "ca_bundle"), *text;
    CLEANUP(buf_fini) struct buf file = BUF_INIT;

    if (*path == '\0' || strstr(path, "-----BEGIN ") != NULL)
        return 0;
    if (profiles_read_file(path, &file, e) < 0)
        return io_fail(e, IO_FAILED, "cannot read the CA bundle %s", e->text);
    text = (const char *)file.data;
    if (strstr(text, "CERTIFICATE-----") == NULL)
        return io_fail(e, IO_FAILED, "the file of AWS_CA_BUNDLE has no certificate in PEM format");
    if (json_object_set_new(given, "ca_bundle", json_string(text)) < 0)
        return io_fail(e, IO_FAILED, "the file of AWS_CA_BUNDLE: " TEXT_FILE_REFUSAL);
    return 0;
}

static int read_given(struct reading *r, struct io_error *e)
{
    const struct profiles *p = &r->profiles;

    if (profiles_load(r->request->files != NULL ? r->request->files : "", &r->profiles, e) < 0)
        return -1;
    if (p->lacks_named)
        note(r, "AWS_PROFILE", "is not used, because that profile is missing",
             *p->chosen != '\0' ? SUSPICION_POSSIBLE : SUSPICION_LIKELY, true);
    for (size_t i = 0; i < LAYERS_MAX; i++) {
        if (read_layer(r, &p->layers[i], e) < 0)
            return -1;
        if (p->layers[i].path != NULL && r->request->opened != NULL)
            buf_appendf(r->request->opened, "%s\n", p->layers[i].path);
    }
    if (strchr(field_text(r->given, "endpoint"), '@') != NULL)
        return io_fail(e, IO_FAILED, "AWS_ENDPOINT_URL must not contain credentials");
    return load_ca_bundle(r->given, e);
}

static void drop_fields(json_t *settings, const char *const *fields, size_t count)
{
    for (size_t i = 0; i < count; i++)
        json_object_del(settings, fields[i]);
}

/* The password gets a field of its own, so that the proxy can be shown. */
static void split_proxy(json_t *settings, const char *url)
{
    const char *user = url + strcspn(url, ":"), *at = strrchr(url, '@');

    user = starts_with(user, "://") && (at == NULL || user < at) ? user + strlen("://") : url;
    json_object_set_new(settings, "proxy",
                        json_sprintf("%.*s%s", (int)(user - url), url, at != NULL ? at + 1 : user));
    if (at != NULL)
        json_object_set_new(settings, "proxy_credentials", json_stringn(user, (size_t)(at - user)));
}

/* Chooses as curl does. An empty variable removes a stored proxy. */
static void set_proxy(json_t *settings, const json_t *given)
{
    const char *name =
        starts_with(field_text(settings, "endpoint"), "http://") ? "http_proxy" : "https_proxy";

    if (field_is(given, name, "") && json_object_get(given, "all_proxy") != NULL)
        name = "all_proxy";
    if (json_object_get(given, name) != NULL)
        drop_fields(settings, proxy_fields, ARRAY_LEN(proxy_fields));
    if (!field_is(given, name, ""))
        split_proxy(settings, field_text(given, name));
    if (field_is(settings, "proxy", ""))
        json_object_set_new(settings, "no_proxy", json_string("*"));
    else if (json_object_get(given, "no_proxy") != NULL)
        json_object_set(settings, "no_proxy", json_object_get(given, "no_proxy"));
}

static bool is_same_bucket(const json_t *settings, const char *location, const json_t *given)
{
    const char *old = field_text(settings, "location");
    size_t len = strlen("s3://") + strcspn(location + strlen("s3://"), "/");

    return strncmp(old, location, len) == 0 && (old[len] == '/' || old[len] == '\0') &&
           (field_is(given, "endpoint", "") ||
            field_is(given, "endpoint", field_text(settings, "endpoint")));
}

int bucket_update_settings(const struct bucket_request *request, json_t *settings,
                           struct io_error *e)
{
    CLEANUP(reading_fini) struct reading r = {.request = request, .given = json_object()};
    bool is_bucket = strncasecmp(request->location, "s3://", strlen("s3://")) == 0;

    if (is_bucket && read_given(&r, e) < 0)
        return -1;
    if (!is_bucket || !is_same_bucket(settings, request->location, r.given)) {
        drop_fields(settings, plain_fields, ARRAY_LEN(plain_fields));
        drop_fields(settings, proxy_fields, ARRAY_LEN(proxy_fields));
    }
    if (!is_bucket)
        return 0;
    offsite_settings_drop_keys(count_keys(r.given) > 0 ? settings : r.given);
    for (size_t i = 0; i < ARRAY_LEN(plain_fields); i++)
        if (!field_is(r.given, plain_fields[i], ""))
            json_object_set(settings, plain_fields[i], json_object_get(r.given, plain_fields[i]));
    set_proxy(settings, r.given);
    return check_suspicion(&r, settings, e) < 0 ? -1 : count_keys(r.given) > 0;
}

int bucket_read_settings(const struct bucket_request *request, struct offsite_settings *s,
                         struct io_error *e)
{
    json_auto_t *object =
        s->location != NULL ? offsite_settings_to_json(s) : json_pack("{ss}", "location", "/");
    char why[OFFSITE_ERROR_BYTES];

    if (bucket_update_settings(request, object, e) < 0)
        return -1;
    offsite_settings_fini(s);
    return offsite_settings_from_json(object, s, why) == 0 ? 0 : io_fail(e, IO_FAILED, "%s", why);
}
