/*
 * The one table of settings, with each one's type, default and help text. Flags, variables, file
 * keys, --help, the daemons' defaults, the sample file and the reference page are made from it.
 */
#ifndef CONCLAVE_CONF_SETTINGS_TABLE_H
#define CONCLAVE_CONF_SETTINGS_TABLE_H

#include <stdbool.h>
#include <stddef.h>

enum setting_type {
    SETTING_STRING,
    SETTING_BOOL,
    SETTING_UINT,
    SETTING_UINT32,
    SETTING_INT,
    SETTING_DURATION, /* kept as nanoseconds with the unit: "5000000000ns" */
    SETTING_URLS,     /* comma list, sorted */
    SETTING_ENUM,     /* one of .values */
    SETTING_LIST,     /* comma list of texts */
    SETTING_ORIGINS,  /* comma list of URLs, or "*" */
    SETTING_LEVELS,   /* level, or level,daemon=level,...; checked with the others */
    SETTING_GATES,    /* A=true,B=false */
    SETTING_HOSTS,    /* name=address,...; in a file also a block */
    SETTING_ANY,      /* an old flag whose value nobody reads */
};

enum setting_effect {
    SETTING_ACTIVE,
    SETTING_MEANINGLESS, /* etcd knows it; there is nothing here it could change */
    SETTING_REFUSED,     /* not done yet, and starting without it would be wrong */
};

enum setting_daemon {
    FOR_RAFTD = 1,
    FOR_STORED = 2,
    FOR_GATEWAYD = 4,
    FOR_DISCOVERY = 8, /* before the others, at birth */
    FOR_PROXYD = 16,
    FOR_ALL = 31,
};

struct setting_def {
    const char *name;
    enum setting_type type;
    const char *def; /* NULL: "", or the default of .alias_of */
    enum setting_effect effect;
    unsigned int daemons;
    bool reloadable;
    bool is_size;           /* a number of bytes, which may have a unit */
    bool zero_is_default;   /* the value 0 stands for the default */
    const char *zero_means; /* or for this value, where 0 is the default */
    bool in_sample;         /* conf/conclave.conf.yml shows it */
    bool secret;            /* never printed */
    bool no_yaml;           /* flag and variable only */
    const char *yaml;       /* path in the file's blocks besides the own name; NULL: none */
    const char *values;
    const char *alias_of; /* another spelling of that setting */
    const char *series;   /* etcd releases that have it; "": only Conclave */
    const char *group;
    const char *help;
};

extern const struct setting_def setting_defs[];
extern const size_t setting_count;

/* Returns the index of a setting, or -1. */
int settings_find(const char *name);
const char *setting_default(const struct setting_def *d);

#endif
