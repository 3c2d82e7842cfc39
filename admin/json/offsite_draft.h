/*
 * Reads and changes the settings of off-host backups (lib/offsite/settings.h) while a command is
 * still assembling them, when offsite_settings_from_json would refuse them as incomplete.
 *
 * The settings remain a JSON object. trustd accepts a change only together with the exact previous
 * object, and the fields of a later release have to survive a change by this one.
 */
#ifndef CONCLAVE_ADMIN_JSON_OFFSITE_DRAFT_H
#define CONCLAVE_ADMIN_JSON_OFFSITE_DRAFT_H

#include "admin/json/decode.h"

enum draft_field {
    DRAFT_LOCATION,
    DRAFT_CONTINUES,
    DRAFT_ACCESS_KEY_ID,
    DRAFT_SECRET_ACCESS_KEY,
    DRAFT_SESSION_TOKEN,
    DRAFT_CA_BUNDLE,
    DRAFT_PROXY,
    DRAFT_PROXY_CREDENTIALS,
    DRAFT_NO_PROXY,
    DRAFT_RECIPIENTS,
    DRAFT_KEEP,
    DRAFT_INTERVAL_S,
    DRAFT_COMPRESS,
    DRAFT_ARCHIVE,
};

/* A text that is not set is "". The texts belong to the settings, and last until their field changes. */
struct offsite_draft {
    const char *location, *continues;
    const char *access_key_id, *secret_access_key, *session_token;
    const char *proxy, *proxy_credentials, *no_proxy;
    bool has_chosen_encryption; /* The list of recipients exists, even if it is empty. */
    size_t recipient_count;
};

/* `settings` may be NULL in these three. */
struct offsite_draft draft_read(const json_t *settings);
struct texts draft_recipients(struct arena *pool, const json_t *settings);
bool draft_agree_on(const json_t *a, const json_t *b, enum draft_field field);

/* Takes `value`. Returns -1 if that is NULL, as for a text that is not valid UTF-8. */
int draft_set(json_t *settings, enum draft_field field, json_t *value);
void draft_unset(json_t *settings, enum draft_field field);

#endif
