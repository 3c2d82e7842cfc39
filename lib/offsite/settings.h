/*
 * Where and how a cluster's backups leave its hosts. `conclave backup` writes the settings, and
 * conclave-archive reads them. The file is a JSON object with the names of the fields below, has
 * mode 0600, and is replaced by a rename. Unknown fields are ignored.
 */
#ifndef CONCLAVE_OFFSITE_SETTINGS_H
#define CONCLAVE_OFFSITE_SETTINGS_H

#include <jansson.h>
#include <stdbool.h>
#include <stdint.h>

/* In the trust directory, where no unit but conclave-trust and conclave-archive sees it. */
#define OFFSITE_SETTINGS_FILE "authority/offsite.json"
/* The object that marks a location. */
#define OFFSITE_MARKER "conclave-archive.json"

enum {
    OFFSITE_KEEP_DEFAULT = 7,
    OFFSITE_INTERVAL_S_DEFAULT = 86400,
    OFFSITE_RECIPIENTS_MAX = 32,
    OFFSITE_ERROR_BYTES = 512,
};

/* A text that is not set is NULL, never "". */
struct offsite_settings {
    const char *location; /* s3://bucket/prefix, or an absolute path */
    const char *endpoint; /* a URL; NULL: Amazon's */
    const char *region;
    const char *access_key_id, *secret_access_key, *session_token;
    const char *ca_bundle; /* PEM text, not a path: it travels to other hosts. NULL: the system's */
    const char *addressing; /* "path" or "virtual" */
    /* A URL, its USER:PASSWORD, and curl's list of exceptions, which is "*" if there is no proxy. Settings
     * of 0.3.0 have none of them, and leave the choice to the environment of each process. */
    const char *proxy, *proxy_credentials, *no_proxy;
    /* A cluster ID in hexadecimal. A location that has the backups of that cluster may be used too:
     * a restore changes the ID. Once the location is in use, it is the cluster's own. */
    const char *continues;
    const char *recipients[OFFSITE_RECIPIENTS_MAX]; /* age's public keys; none: not encrypted */
    size_t recipient_count;
    bool compress;
    bool archive;       /* whether every revision is uploaded too, between the backups */
    int64_t keep;       /* the number of backups, at least 1 */
    int64_t interval_s; /* between backups */
    json_t *owner;      /* of the texts, if they were read here */
};

/* These return 0, or a negative errno and a message that has no secret. -ENOENT: there is no file,
 * so off-host backups are off. */
int offsite_settings_load(const char *path, struct offsite_settings *ret,
                          char error[OFFSITE_ERROR_BYTES]);
int offsite_settings_from_json(json_t *object, struct offsite_settings *ret,
                               char error[OFFSITE_ERROR_BYTES]);
void offsite_settings_fini(struct offsite_settings *s); /* accepts a zeroed one */

json_t *offsite_settings_to_json(const struct offsite_settings *s); /* a new object */
/* Removes the bucket's credentials from such an object. */
void offsite_settings_drop_keys(json_t *object);
/* The same, and the proxy's. */
void offsite_settings_drop_secrets(json_t *object);

#endif
