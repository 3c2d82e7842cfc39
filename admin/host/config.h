/*
 * This host's configuration file and effective settings. The settings come from
 * `conclave --print-config`, run as the unit would run it, so that there is only one parser.
 * Functions that return int have reported a failure with admin_fail.
 */
#ifndef CONCLAVE_ADMIN_CONFIG_H
#define CONCLAVE_ADMIN_CONFIG_H

#include <stdbool.h>
#include "admin/json/decode.h"

struct admin_settings {
    struct arena pool;
    struct pairs values;  /* By the setting's name. It is empty if no settings were loaded. */
    struct texts given;   /* The names of those that do not have their default. */
    bool is_member;       /* conclave.service runs here, as a member or a standby. */
    bool has_local_proxy; /* conclave-proxy.service runs here. */
    bool is_managed;      /* cluster.trust-dir is set. */
};

/* The path of the member's admin socket. */
const char *admin_socket(const struct admin_settings *s);
const char *admin_offsite_status_path(const struct admin_settings *s);
/* The trust directory, or where it will be. */
const char *admin_trust_dir(const struct admin_settings *s);

bool admin_config_exists(void);
/* `path` NULL: this host's file. The variables of /etc/default/conclave apply, or in a pod its own. */
int admin_settings_load(const char *path, struct admin_settings *ret);
/* The same, but it reports nothing: -1 and *ret_why (free()). */
int admin_settings_try(const char *path, struct admin_settings *ret, char **ret_why);
/* The settings of the file as it was when the running member started. False: they are unknown. */
bool admin_settings_at_start(struct admin_settings *ret);
/* Reads what `conclave --print-config` prints. Returns false if the text is not JSON. */
bool admin_settings_parse(const char *text, struct admin_settings *ret);
void admin_settings_fini(struct admin_settings *s);
/* The effective value by the flag's name, or "". data-dir and wal-dir are absolute. */
const char *admin_setting(const struct admin_settings *s, const char *name);
bool admin_setting_is_on(const struct admin_settings *s, const char *name);
/* Whether the file or a variable sets it. */
bool admin_setting_is_given(const struct admin_settings *s, const char *name);

/* Returns the text (free()), or NULL with errno. Reports nothing. */
char *config_file_read(const char *path);
/* The one way in which a configuration file is written. */
struct config_file {
    const char *path, *text;
    /* Gets the new file beside `path`. Returns 0 to install it, 1 to drop it, or a reported -1. */
    int (*check)(void *user, const char *draft);
    void *user;
    bool with_copy; /* The old file is kept as PATH.~N~. */
};
/* *ret_copy (free()) is the path of that copy, or NULL. */
int config_file_install(const struct config_file *file, char **ret_copy);

/* The text of this host's file; free(). */
int admin_config_read(char **ret_text);
/* Makes `text` this host's file (root:conclave, 0640), unless it already is. `conclave` has to
 * accept the text first. A file that is replaced is kept as conclave.yml.~N~. */
int admin_config_write(const char *text);
/* Fails if admin_config_write would not accept the text. */
int admin_config_check(const char *text);
/* admin_config_write, for a change that may not be worth a copy. */
int admin_config_replace(const char *text, bool with_copy);
/* Sets or removes (`value` NULL) one key of this host's file, as yaml_edit does. */
int admin_config_set(const char *key, const char *value);
/* Renames this host's file to conclave.yml.~N~, if there is one. */
int admin_config_retire(void);

/* A drop-in's lines, for printf with a directory twice. The unit can write only to what it names. */
#define ADMIN_MOUNT_LINES "[Unit]\nRequiresMountsFor=\"%s\"\n[Service]\nReadWritePaths=\"%s\"\n"
/* Whether the path is absolute and needs no escapes there. */
bool admin_unit_can_name(const char *dir);
/* Creates a data directory outside /var/lib/conclave, and lets conclave.service write to it. */
int admin_allow_data_dir(const char *dir);
/* The same without `systemctl daemon-reload`. */
int admin_prepare_data_dir(const char *dir);
/* Takes that permission back: the unit would not start once the directory is gone. */
int admin_forget_data_dir(void);

#endif
