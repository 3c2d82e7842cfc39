/* What the settings say about log rotation. */
#ifndef CONCLAVE_SETTINGS_LOG_ROTATION_CONF_H
#define CONCLAVE_SETTINGS_LOG_ROTATION_CONF_H

#include <stdbool.h>
#include <stdint.h>

struct settings;

struct log_rotation_conf {
    uint64_t bytes_max;
    int64_t backups_max; /* 0 and below: any number */
    int64_t days_max;    /* likewise for ever */
    bool local_time;     /* in names; else UTC */
    bool compress;
};

/* What the settings say. *ret_path: the file (free()), NULL: nothing is rotated. Negative errno with
 * *ret_why (free()). */
int log_rotation_read(const struct settings *s, struct log_rotation_conf *ret, char **ret_path,
                      char **ret_why);

#endif
