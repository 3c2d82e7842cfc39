/*
 * The values given for the settings of lib/conf/settings_table.c.
 *
 * A setting has one name, the one of etcd's flag. It may be given as a flag, as the variable
 * ETCD_NAME or CONCLAVE_NAME, and as a key of the configuration file (its own name, or its path in
 * one of etcd's blocks). Values are kept as text in one normal form, checked by type when given;
 * what several settings mean together is checked afterwards, in settings_check.
 *
 * Precedence: flag, CONCLAVE_ variable, file, ETCD_ variable, default. Beside a file, etcd ignores
 * its variables (a distribution's unit file sets ETCD_NAME and ETCD_DATA_DIR), and so do we. A flag
 * and a variable for the same setting contradict. Every deviation from what was written is told in
 * a notice.
 */
#ifndef CONCLAVE_SETTINGS_SETTINGS_H
#define CONCLAVE_SETTINGS_SETTINGS_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>
#include <stdio.h>
#include "lib/conf/settings_table.h"
#include "lib/util/buf.h"
#include "lib/util/macros.h"
#include "lib/util/net/url.h"

/* Longest text of one value: far above any real one. */
enum { SETTING_BYTES_MAX = 64 * 1024 };

enum setting_source {
    SOURCE_DEFAULT,
    SOURCE_CLUSTER, /* filled in from the cluster block */
    SOURCE_ETCD_ENV,
    SOURCE_FILE,
    SOURCE_CONCLAVE_ENV,
    SOURCE_FLAG
};

struct setting_value {
    char *text; /* NULL: not given */
    enum setting_source source;
    unsigned int line, column; /* in the file, from 1 */
    bool is_in_block;          /* of the file, and not at its top level */
    bool overridden;           /* by settings_override */
};

/* Why the settings cannot be used. `text` is one line (two where etcd adds a hint). */
struct settings_error {
    char *text;
    int exit_status;
    bool usage;      /* the short usage follows, as after Go's flag errors */
    bool located;    /* names a place in a file: printed as it is */
    bool unresolved; /* a host name has no address yet, so a start waits and tries again */
};

/* Something to log once the log is open. */
struct settings_notice {
    bool warning;
    char *text;
    const char *skipped;   /* the setting that an ignored key of a security block means, or NULL */
    bool is_in_peer_block; /* that key */
};

struct settings {
    struct setting_value *values; /* setting_count, aliases resolved */
    char *file;                   /* NULL: no configuration file */
    struct settings_notice *notices;
    size_t notice_count;
    bool is_outside;      /* the cluster block names other hosts only */
    bool has_local_proxy; /* the cluster block wants one on this host */
    char *awaited;     /* why a start has to wait for an address of this host; NULL: it need not */
    char *state_dir;   /* of the systemd unit; NULL: there is none */
    bool list_decides; /* the data directory has no say in which member this is */
    char *bootstrap_refusal; /* see lib/settings/drift.h; NULL: a bootstrap is allowed */
};

enum settings_action {
    SETTINGS_START,
    SETTINGS_HELP,
    SETTINGS_VERSION,
    /* These read all settings, as a start does: */
    SETTINGS_CHECK,
    SETTINGS_IS_MEMBER,
    SETTINGS_HAS_LOCAL_PROXY,
    SETTINGS_PRINT,
};

/* The whole way: flags, variables, file, precedence, checks. 0 or -EINVAL with *ret_error filled.
 * `s` is filled either way and released with settings_fini. */
int settings_load(struct settings *s, int argc, char *const *argv, char *const *env,
                  enum settings_action *ret_action, struct settings_error *ret_error);
/* The same for a caller that replaces the data, to which only the list of a cluster block counts. */
int settings_load_listed(struct settings *s, int argc, char *const *argv, char *const *env,
                         enum settings_action *ret_action, struct settings_error *ret_error);
void settings_fini(struct settings *s);
void settings_error_fini(struct settings_error *error);
int settings_error_set(struct settings_error *error, int exit_status, const char *fmt, ...)
    PRINTF_LIKE(3, 4); /* returns -EINVAL */
/* For a value that is wrong: names the place where it was given. */
int settings_error_at(const struct settings *s, const char *name, struct settings_error *error,
                      const char *fmt, ...) PRINTF_LIKE(4, 5);
void settings_notice(struct settings *s, bool warning, const char *fmt, ...) PRINTF_LIKE(3, 4);

/* Effective values; the name must exist. */
const char *settings_text(const struct settings *s, const char *name);
bool settings_bool(const struct settings *s, const char *name);
uint64_t settings_u64(const struct settings *s, const char *name);
uint64_t settings_duration_ms(const struct settings *s, const char *name);
/* The URLs of a setting of that type, whose syntax was checked when it was given. */
struct setting_urls {
    struct url *items;
    size_t count;
};
struct setting_urls settings_urls(const struct settings *s, const char *name);
void setting_urls_fini(struct setting_urls *urls);
bool settings_is_given(const struct settings *s, const char *name);
bool settings_are_proxy(const struct settings *s);
bool settings_want_discovery(const struct settings *s);
/* Level for one process out of "info,raftd=debug". Released with free(). */
char *settings_log_level(const struct settings *s, const char *process);
/* 0, or -EINVAL with *ret_why. */
int settings_check_levels(const char *text, char **ret_why);
const char *settings_log_format(const struct settings *s); /* "json" or "text" */

/* The part of one daemon as lines "name=value". */
void settings_write(const struct settings *s, unsigned int daemon, struct buf *out);
void settings_write_reloadable(const struct settings *s, unsigned int daemon, struct buf *out);
/* Takes the reloadable values of `newer`; names the others that differ in *ret_ignored (comma
 * list, NULL when none; free()). */
void settings_reload(struct settings *s, const struct settings *newer, char **ret_ignored);

/* ---- pieces, for the sources and the tests ---- */
struct setting_layer {
    struct setting_value *values; /* setting_count; per spelling, aliases not resolved */
    struct settings *notices;     /* receives the warnings about a file; may be NULL */
};
void setting_layer_init(struct setting_layer *layer);
void setting_layer_fini(struct setting_layer *layer);

/* "; did you mean \"name\"?" for a name that nobody knows, or ""; free(). `in_file`: among the keys
 * of a file. */
char *settings_suggestion(const char *name, bool in_file);
/* By name or block path, letters' case ignored, as keys of a file. */
int settings_find_yaml(const char *path);
/* Checks `text` by type and stores its normal form. On -EINVAL *ret_why says what is wrong with it,
 * without naming the setting (free()). A later value for the same setting wins. */
int setting_put(struct setting_layer *layer, size_t id, const char *text,
                enum setting_source source, char **ret_why);

int settings_read_flags(struct setting_layer *layer, int argc, char *const *argv,
                        enum settings_action *ret_action, struct settings_error *ret_error);
/* `etcd` and `own` take the two prefixes apart; unknown names become notices of `s`. */
int settings_read_env(struct setting_layer *etcd, struct setting_layer *own, struct settings *s,
                      char *const *env, struct settings_error *ret_error);
int settings_read_file(struct setting_layer *layer, const char *path,
                       struct settings_error *ret_error);
/* Same, from memory; `path` is for messages. */
int settings_read_yaml(struct setting_layer *layer, const char *path, const void *data, size_t len,
                       struct settings_error *ret_error);
/* Fills in what follows from the cluster block; before settings_check. May ask a name server. */
int settings_expand_cluster(struct settings *s, struct settings_error *ret_error);
/* The same, with the TLS settings that follow from cluster.trust-dir. */
int settings_expand_trust(struct settings *s, struct settings_error *ret_error);
/* Cross-setting rules in etcd's order, and the defaults that depend on other settings. */
int settings_check(struct settings *s, char *const *env, struct settings_error *ret_error);
/* Numbers that mean nothing here become the nearest that do, with a notice. After the defaults that
 * depend on other settings. */
void settings_round(struct settings *s);
/* settings_tls.c: rules, called by settings_check; the files of auto-tls, likewise; and, once the
 * data directory is ours, those files made and everything loaded as the daemons will: -EINVAL as
 * above. */
int settings_check_tls(struct settings *s, char *const *env, struct settings_error *ret_error);
/* Refuses a TLS port that admits more than the settings seem to say. `env` is that of the daemons. */
int settings_check_tls_ports(const struct settings *s, char *const *env,
                             struct settings_error *ret_error);
void settings_derive_tls(struct settings *s);
int settings_prepare_tls(struct settings *s, struct settings_error *ret_error);
/* Loads the certificate files that are given, and makes none. */
int settings_try_tls(const struct settings *s, struct settings_error *ret_error);
/* `kind` is "client" or "peer": it listens with TLS, and not with the certificate of auto-tls. */
bool settings_serves_given_certificate(const struct settings *s, const char *kind);
/* As settings_try_tls, and also refuses certificates that peers or clients cannot work with. Calls
 * `warn` where that is not certain. */
int settings_verify_certificates(const struct settings *s, void (*warn)(const char *text),
                                 struct settings_error *ret_error);
/* Refuses a certificate that has expired, and warns on stderr of one that soon will. */
int settings_check_expiry(const struct settings *s, struct settings_error *ret_error);
/* A line in the log for each own certificate that expired or soon will. */
void settings_warn_of_certificates(const struct settings *s);
/* Replaces a value; it keeps counting as not given. Takes `text`. */
void settings_set(struct settings *s, const char *name, char *text);
/* Replaces a value by one that the cluster or the data directory dictates. A reload ignores it. */
void settings_override(struct settings *s, const char *name, const char *text);
/* Called by settings_check: the rules for auto-membership and the settings that need it. */
int settings_check_auto_membership(const struct settings *s, struct settings_error *ret_error);
/* Rules that hold only for a member that has no data yet. */
int settings_check_birth(const struct settings *s, struct settings_error *ret_error);

/* "ETCD_INITIAL_CLUSTER" for "initial-cluster"; free(). */
char *setting_variable(const char *prefix, const char *name);

void settings_print_usage(FILE *out);
void settings_print_help(FILE *out);
/* Breaks text at spaces into lines of at most 100 columns, each of which begins with prefix. */
void settings_print_wrapped(FILE *out, const char *prefix, const char *text);
void settings_print_version(FILE *out);
/* For --print-config; admin/host/config.c reads it. */
void settings_print_json(const struct settings *s, FILE *out);
void settings_print_sample(FILE *out);
void settings_print_reference(FILE *out); /* docs/reference/settings.md's lists */

#endif
