/*
 * What files written for etcd contain besides its settings in their proper form: keys that etcd
 * skips, values spread over several lines, and numbers whose unit was misunderstood.
 */
#ifndef CONCLAVE_SETTINGS_SETTINGS_YAML_ETCD_H
#define CONCLAVE_SETTINGS_SETTINGS_YAML_ETCD_H

#include <stdbool.h>
#include <stdint.h>
#include "lib/conf/settings_table.h"

/* For a path that is no setting. Returns NULL if it is probably a typo. Otherwise etcd skips the key
 * and so do we, and the result (free()) says what to write instead, or is empty. */
char *yaml_etcd_skipped_key(const char *path);

/* The setting that such a path names by its flag inside a security block, or NULL. */
const struct setting_def *yaml_etcd_flag_in_block(const char *path);

/* The value of a scalar that spans several lines of the file, as one line if its type allows that.
 * Release it with free(). */
char *yaml_etcd_unfold(const struct setting_def *d, const char *text);

/* Whether a duration without a unit is so short that its author cannot have meant nanoseconds. */
bool yaml_etcd_is_tiny_duration(const struct setting_def *d, int64_t ns);

#endif
