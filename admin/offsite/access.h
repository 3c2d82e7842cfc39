/*
 * The way to a location of off-host backups: its name, the operator's credentials, and
 * conclave-archive. Settings are the JSON object of lib/offsite/settings.h. Failures are reported, and
 * never quote what may be a secret.
 */
#ifndef CONCLAVE_ADMIN_OFFSITE_ACCESS_H
#define CONCLAVE_ADMIN_OFFSITE_ACCESS_H

#include <jansson.h>
#include "admin/host/system.h"
#include "admin/json/archive_messages.h"

#define ACCESS_FLAG                                                                                \
    {                                                                                              \
        .name = "credentials-file", .type = CTL_FLAG_LINES, .initial = "",                         \
        .usage = "read the AWS_* variables from this file of NAME=value lines or AWS profiles"     \
    }

bool access_is_bucket(const char *location);
/* This host's settings: *ret is NULL if off-host backups are off. */
int access_read_settings(const char *trust_dir, json_t **ret);

/* Points `settings` at the location, by lib/offsite/bucket.h with the value of ACCESS_FLAG as `file`.
 * Missing credentials are asked for. With `offers_change`, so are those that could stay. `opened` is
 * that of a bucket_request. */
int access_gather(json_t *settings, const char *location, const char *file, bool offers_change,
                  struct buf *opened);
/* Replaces the recipients with the public keys in the value of --encrypt-to. */
int access_set_recipients(json_t *settings, const char *text);

/* Runs conclave-archive with the `words` and the settings, which reach it in memory. `run` gives the
 * rest. Returns as admin_run does, and reports nothing. */
int access_run_archive(const json_t *settings, const char *const *words, struct admin_run run);
/* How long later runs wait for a bucket that throttles or has gone away. The default is 10 minutes. */
void access_set_timeout(uint64_t ms);
/* What `conclave-archive list --json` prints. *ret is empty if the location has no backup. */
int access_list(const json_t *settings, struct arena *pool, struct archive_listing *ret);
/* Whether the service could use the location: an exit status, and the reason in `err`. */
int access_check(const json_t *settings, const char *socket, struct buf *err);
enum {
    ACCESS_EXIT_EMPTY = 3,
    ACCESS_EXIT_FOREIGN = 5, /* the location has another cluster's backups */
};

#endif
