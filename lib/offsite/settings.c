/* The settings of off-host backups, to and from JSON. */
#include "lib/offsite/settings.h"

#include <errno.h>
#include <fcntl.h>
#include <stdio.h>
#include "lib/util/text/json_fields.h"
#include "lib/util/xmalloc.h"

static const char *text_or_null(const json_t *object, const char *name)
{
    return field_is(object, name, "") ? NULL : field_text(object, name);
}

static const char *find_problem(const struct offsite_settings *s, const json_t *recipients)
{
    if (s->location == NULL || (s->location[0] != '/' && strncmp(s->location, "s3://", 5) != 0))
        return "the location must be s3://BUCKET/PREFIX or an absolute path";
    /* Reading fewer recipients than were meant could leave a backup unencrypted. */
    if (recipients != NULL &&
        (!json_is_array(recipients) || json_array_size(recipients) != s->recipient_count))
        return "the recipients must be a list of at most 32 public keys";
    if (s->keep < 1)
        return "at least one backup must be kept";
    if (s->interval_s < 1)
        return "the interval between backups must be at least one second";
    return NULL;
}

static int64_t number_or(const json_t *object, const char *name, int64_t otherwise)
{
    return json_object_get(object, name) != NULL ? field_number(object, name) : otherwise;
}

int offsite_settings_from_json(json_t *object, struct offsite_settings *ret,
                               char error[OFFSITE_ERROR_BYTES])
{
    const json_t *recipients = json_object_get(object, "recipients");
    struct offsite_settings s = {
        .location = text_or_null(object, "location"),
        .endpoint = text_or_null(object, "endpoint"),
        .region = text_or_null(object, "region"),
        .access_key_id = text_or_null(object, "access_key_id"),
        .secret_access_key = text_or_null(object, "secret_access_key"),
        .session_token = text_or_null(object, "session_token"),
        .ca_bundle = text_or_null(object, "ca_bundle"),
        .addressing = text_or_null(object, "addressing"),
        .proxy = text_or_null(object, "proxy"),
        .proxy_credentials = text_or_null(object, "proxy_credentials"),
        .no_proxy = text_or_null(object, "no_proxy"),
        .continues = text_or_null(object, "continues"),
        .compress = !json_is_false(json_object_get(object, "compress")),
        .archive = !json_is_false(json_object_get(object, "archive")),
        .keep = number_or(object, "keep", OFFSITE_KEEP_DEFAULT),
        .interval_s = number_or(object, "interval_s", OFFSITE_INTERVAL_S_DEFAULT),
    };
    const char *problem;

    while (s.recipient_count < OFFSITE_RECIPIENTS_MAX &&
           json_string_length(json_array_get(recipients, s.recipient_count)) > 0) {
        s.recipients[s.recipient_count] =
            json_string_value(json_array_get(recipients, s.recipient_count));
        s.recipient_count++;
    }
    problem = find_problem(&s, recipients);
    if (problem != NULL) {
        snprintf(error, OFFSITE_ERROR_BYTES, "%s", problem);
        return -EINVAL;
    }
    s.owner = json_incref(object);
    *ret = s;
    return 0;
}

int offsite_settings_load(const char *path, struct offsite_settings *ret,
                          char error[OFFSITE_ERROR_BYTES])
{
    CLEANUP(closep) int fd = open(path, O_RDONLY | O_CLOEXEC);
    int r = fd < 0 ? -errno : -EINVAL;
    /* jansson's message would quote the text near the error, which may be a secret. */
    json_auto_t *object = fd >= 0 ? json_loadfd(fd, 0, NULL) : NULL;
    char problem[OFFSITE_ERROR_BYTES] = "it is not a JSON object";

    if (json_is_object(object) && offsite_settings_from_json(object, ret, problem) == 0)
        return 0;
    snprintf(error, OFFSITE_ERROR_BYTES, "%.300s: %.200s", path, fd < 0 ? strerror(-r) : problem);
    return r;
}

void offsite_settings_fini(struct offsite_settings *s)
{
    json_decref(s->owner);
    *s = (struct offsite_settings){0};
}

json_t *offsite_settings_to_json(const struct offsite_settings *s)
{
    json_t *recipients = json_array();

    for (size_t i = 0; i < s->recipient_count; i++)
        json_array_append_new(recipients, json_string(s->recipients[i]));
    return json_pack("{ss* ss* ss* ss* ss* ss* ss* ss* so sb sb sI sI ss* ss* ss* ss*}", "location",
                     s->location, "endpoint", s->endpoint, "region", s->region, "access_key_id",
                     s->access_key_id, "secret_access_key", s->secret_access_key, "session_token",
                     s->session_token, "ca_bundle", s->ca_bundle, "continues", s->continues,
                     "recipients", recipients, "compress", s->compress, "archive", s->archive,
                     "keep", (json_int_t)s->keep, "interval_s", (json_int_t)s->interval_s,
                     "addressing", s->addressing, "proxy", s->proxy, "proxy_credentials",
                     s->proxy_credentials, "no_proxy", s->no_proxy);
}

void offsite_settings_drop_keys(json_t *object)
{
    json_object_del(object, "access_key_id");
    json_object_del(object, "secret_access_key");
    json_object_del(object, "session_token");
}

void offsite_settings_drop_secrets(json_t *object)
{
    offsite_settings_drop_keys(object);
    json_object_del(object, "proxy_credentials");
}
