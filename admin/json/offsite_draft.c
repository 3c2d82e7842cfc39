/* Names the keys of the settings of off-host backups, and reads and changes their values. */
#include "admin/json/offsite_draft.h"

static const char *const keys[] = {
    [DRAFT_LOCATION] = "location",
    [DRAFT_CONTINUES] = "continues",
    [DRAFT_ACCESS_KEY_ID] = "access_key_id",
    [DRAFT_SECRET_ACCESS_KEY] = "secret_access_key",
    [DRAFT_SESSION_TOKEN] = "session_token",
    [DRAFT_CA_BUNDLE] = "ca_bundle",
    [DRAFT_PROXY] = "proxy",
    [DRAFT_PROXY_CREDENTIALS] = "proxy_credentials",
    [DRAFT_NO_PROXY] = "no_proxy",
    [DRAFT_RECIPIENTS] = "recipients",
    [DRAFT_KEEP] = "keep",
    [DRAFT_INTERVAL_S] = "interval_s",
    [DRAFT_COMPRESS] = "compress",
    [DRAFT_ARCHIVE] = "archive",
};

struct offsite_draft draft_read(const json_t *settings)
{
    const json_t *recipients = json_object_get(settings, keys[DRAFT_RECIPIENTS]);

    return (struct offsite_draft){
        .location = field_text(settings, keys[DRAFT_LOCATION]),
        .continues = field_text(settings, keys[DRAFT_CONTINUES]),
        .access_key_id = field_text(settings, keys[DRAFT_ACCESS_KEY_ID]),
        .secret_access_key = field_text(settings, keys[DRAFT_SECRET_ACCESS_KEY]),
        .session_token = field_text(settings, keys[DRAFT_SESSION_TOKEN]),
        .proxy = field_text(settings, keys[DRAFT_PROXY]),
        .proxy_credentials = field_text(settings, keys[DRAFT_PROXY_CREDENTIALS]),
        .no_proxy = field_text(settings, keys[DRAFT_NO_PROXY]),
        .has_chosen_encryption = recipients != NULL,
        .recipient_count = json_array_size(recipients),
    };
}

struct texts draft_recipients(struct arena *pool, const json_t *settings)
{
    return decode_texts(pool, settings, keys[DRAFT_RECIPIENTS]);
}

bool draft_agree_on(const json_t *a, const json_t *b, enum draft_field field)
{
    const json_t *of_a = json_object_get(a, keys[field]), *of_b = json_object_get(b, keys[field]);

    return of_a == of_b || json_equal(of_a, of_b);
}

int draft_set(json_t *settings, enum draft_field field, json_t *value)
{
    return json_object_set_new(settings, keys[field], value);
}

void draft_unset(json_t *settings, enum draft_field field)
{
    json_object_del(settings, keys[field]);
}
