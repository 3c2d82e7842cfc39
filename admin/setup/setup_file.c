/* See setup_file.h. A flag that is not given leaves the file's value as it is, but see set_identity. */
#include "admin/setup/setup_file.h"

#include <errno.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>
#include "admin/host/config.h"
#include "admin/host/yaml_edit.h"
#include "admin/setup/protection.h"
#include "lib/survey/pool.h"
#include "lib/util/xmalloc.h"
#include "lib/datadir/layout.h"
#include "lib/settings/settings.h"

#define DEFAULT_NAME "conclave"

struct editor {
    const struct setup *setup;
    struct setup_file *file;
    struct setting_layer old;
    char *why; /* of the first edit that has failed */
};

void setup_file_fini(struct setup_file *file)
{
    free(file->text);
    buf_fini(&file->notes);
}

static void add_certificate(struct buf *text, const char *dir, size_t index)
{
    const struct certs_file *file = &certs_files[index];
    const char *block = setting_defs[settings_find(file->setting)].yaml, *dot = strchr(block, '.');
    CLEANUP(freep) char *key = xasprintf("  %s", dot + 1);
    CLEANUP(freep) char *path = xasprintf("%s/%s", dir, file->name);

    if (index % (CERTS_FILE_COUNT / 2) == 0)
        buf_appendf(text, "%.*s:\n  client-cert-auth: true\n", (int)(dot - block), block);
    yaml_add(text, key, path);
}

static char *make_new(const struct setup *s)
{
    struct buf b = BUF_INIT;

    buf_appendf(
        &b,
        "# The same on every host. Every flag of conclave help flags may be added as a key.\ncluster:\n");
    yaml_add(&b, "  name", s->name != NULL ? s->name : DEFAULT_NAME);
    yaml_add(&b, "  encrypt", s->encrypt ? "true" : "false");
    buf_appendf(&b, "  members:\n");
    for (size_t i = 0; i < s->hosts.count; i++) {
        buf_appendf(&b, "    ");
        yaml_add(&b, s->hosts.list[i].name, s->hosts.list[i].address);
    }
    if (s->data_dir != NULL)
        yaml_add(&b, "data-dir", s->data_dir);
    if (s->join)
        yaml_add(&b, "initial-cluster-state", "existing");
    for (size_t i = 0; s->certs != NULL && i < CERTS_FILE_COUNT; i++)
        add_certificate(&b, s->certs, i);
    buf_append(&b, CONFIG_DEFAULTS, sizeof(CONFIG_DEFAULTS));
    return (char *)b.data;
}

/* ---- changing the present file ---- */

/* NULL: the file does not have it. */
static const char *old_value(const struct editor *e, const char *name)
{
    return e->old.values != NULL ? e->old.values[settings_find(name)].text : NULL;
}

/* `yaml` NULL removes the setting. A setting of a block may also be written under its flag's name. */
static void edit(struct editor *e, const char *name, const char *yaml)
{
    const char *path = setting_defs[settings_find(name)].yaml;

    if (e->why == NULL && path != NULL)
        (void)yaml_splice(&e->file->text, name, NULL, &e->why);
    if (e->why == NULL)
        (void)yaml_splice(&e->file->text, path != NULL ? path : name, yaml, &e->why);
    e->file->is_changed = true;
}

static void set(struct editor *e, const char *name, const char *value)
{
    CLEANUP(freep) char *yaml = yaml_quote(value);

    if (old_value(e, name) == NULL || strcmp(old_value(e, name), value) != 0)
        edit(e, name, yaml);
}

static void drop(struct editor *e, const char *name, const char *reason)
{
    if (old_value(e, name) == NULL || *old_value(e, name) == '\0')
        return;
    edit(e, name, NULL);
    buf_appendf(&e->file->notes, "Note: the setting %s is removed, because %s.\n", name, reason);
}

static const char *address_of(const struct hosts *hosts, const char *name)
{
    for (size_t i = 0; i < hosts->count; i++)
        if (strcmp(hosts->list[i].name, name) == 0)
            return hosts->list[i].address;
    return "";
}

static void set_members(struct editor *e, bool has_data)
{
    CLEANUP(freep) struct hosts *before = xcalloc(1, sizeof(*before));
    CLEANUP(buf_fini) struct buf yaml = BUF_INIT;
    const struct hosts *hosts = &e->setup->hosts;
    const char *name = old_value(e, "name"), *old = old_value(e, "cluster-members");
    CLEANUP(freep) char *why = NULL;
    /* Scripts add and delete the lines of the form that make_new writes. */
    bool has_lines = strstr(e->file->text, "\n  members:\n") != NULL;
    bool is_same =
        old != NULL && hosts_add(before, old, &why) == 0 && before->count == hosts->count;

    for (size_t i = 0; i < hosts->count; i++) {
        const struct host *host = &hosts->list[i];
        CLEANUP(freep) char *address = yaml_quote(host->address);

        is_same = is_same && strcmp(address_of(before, host->name), host->address) == 0;
        buf_appendf(&yaml, "%s%s: %s",
                    has_lines ? "\n    "
                    : i > 0   ? ", "
                              : "{",
                    host->name, address);
    }
    if (is_same)
        return;
    buf_appendf(&yaml, "%s", has_lines ? "" : "}");
    buf_append_u8(&yaml, '\0');
    edit(e, "cluster-members", (const char *)yaml.data);
    if (old == NULL || (name != NULL && !has_data &&
                        strcmp(address_of(before, name), address_of(hosts, name)) != 0))
        drop(e, "name", "the list names this host");
    if (has_data && !e->setup->join)
        buf_appendf(
            &e->file->notes,
            "Note: this host has a member's data, and a list does not change its cluster. "
            "Keep it running, and add each new host with `member add` before that starts.\n");
}

/* A member with data keeps the URLs at which its cluster knows it. */
static void drop_overrides(struct editor *e, bool has_data)
{
    static const char *const lists[] = {"initial-cluster", "discovery", "discovery-srv",
                                        "discovery-endpoints", "discovery-token"};
    static const char *const derived[] = {"listen-peer-urls", "listen-client-urls",
                                          "initial-advertise-peer-urls", "advertise-client-urls",
                                          "initial-cluster-token"};
    static const char reason[] = "it would override the cluster block";

    for (size_t i = 0; i < ARRAY_LEN(lists); i++)
        drop(e, lists[i], reason);
    for (size_t i = 0; i < ARRAY_LEN(derived); i++)
        if (!has_data && old_value(e, "cluster-members") == NULL)
            drop(e, derived[i], reason);
}

/* A cluster that was set up without compaction settings may rely on its history, and one member
 * with them would compact it for all. So neither running the same command again nor replacing a
 * member adds them. */
static void set_compaction(struct editor *e)
{
    const struct setup *s = e->setup;

    if (old_value(e, "auto-compaction-retention") != NULL ||
        old_value(e, "quota-auto-compaction") != NULL)
        return;
    if (s->join) {
        buf_appendf(&e->file->notes,
                    "Note: %s gets no compaction settings; copy those of the other members.\n",
                    s->output);
    } else if (!s->force) {
        buf_appendf(&e->file->notes,
                    "Note: %s keeps all history; --force adds automatic compaction.\n", s->output);
    } else {
        set(e, "auto-compaction-retention", CONFIG_RETENTION);
        set(e, "quota-auto-compaction", "true");
    }
}

/* Hosts bootstrap together only if these agree, so there the command alone decides them, whatever
 * an earlier attempt has left on this host. */
static void set_identity(struct editor *e)
{
    const struct setup *s = e->setup;
    const char *name = old_value(e, "cluster-name"), *encrypt = old_value(e, "cluster-encrypt");
    bool starts_over = e->file->starts_over;

    if (s->name != NULL || starts_over || old_value(e, "cluster-members") == NULL) {
        if (s->name == NULL && name != NULL && strcmp(name, DEFAULT_NAME) != 0)
            buf_appendf(&e->file->notes,
                        "Note: the cluster's name changes from %s to " DEFAULT_NAME
                        ", because --name is not given.\n",
                        name);
        set(e, "cluster-name", s->name != NULL ? s->name : DEFAULT_NAME);
    }
    if ((s->encrypt_given || starts_over) &&
        s->encrypt != (encrypt == NULL || strcmp(encrypt, "true") == 0)) {
        if (!s->encrypt_given)
            buf_appendf(&e->file->notes,
                        "Note: encryption is now on, because --encrypt=false is not given.\n");
        set(e, "cluster-encrypt", s->encrypt ? "true" : "false");
    }
}

static void set_certificates(struct editor *e)
{
    FOR_EACH(file, certs_files, CERTS_FILE_COUNT) {
        CLEANUP(freep) char *path = xasprintf("%s/%s", e->setup->certs, file->name);

        set(e, file->setting, path);
    }
    set(e, "client-cert-auth", "true");
    set(e, "peer-client-cert-auth", "true");
}

static void change(struct editor *e, bool has_data)
{
    const struct setup *s = e->setup;
    const char *state = old_value(e, "initial-cluster-state");

    set_identity(e);
    set_members(e, has_data);
    drop_overrides(e, has_data);
    if (s->data_dir != NULL)
        set(e, "data-dir", s->data_dir);
    if (s->certs != NULL)
        set_certificates(e);
    if (s->join)
        set(e, "initial-cluster-state", "existing");
    else if (s->force && !has_data && state != NULL && strcmp(state, "existing") == 0)
        drop(e, "initial-cluster-state", "--join is not given");
    set_compaction(e);
}

static void read_old(struct editor *e)
{
    CLEANUP(settings_error_fini) struct settings_error error = {0};

    setting_layer_init(&e->old);
    if (settings_read_file(&e->old, e->setup->output, &error) == 0)
        e->file->text = config_file_read(e->setup->output);
    if (e->file->text == NULL)
        e->why = xstrdup(error.text != NULL ? error.text : strerror(errno));
    else if (*e->file->text == '\0')
        e->why = xstrdup("it is empty");
}

/* Where this host's member has kept its data so far (free()), or NULL. */
static char *find_data(const struct editor *e)
{
    const char *given = old_value(e, "data-dir"), *state_dir = e->setup->state_dir;
    CLEANUP(freep) char *dir = NULL;

    if (given == NULL)
        given = "";
    if (*given == '/' || state_dir == NULL)
        dir = xstrdup(given);
    else
        dir = xasprintf("%s%s%s", state_dir, *given != '\0' ? "/" : "", given);
    return *dir != '\0' && datadir_has_data(dir, "") ? TAKE(dir) : NULL;
}

static char *find_objection(const struct editor *e, const char *data)
{
    const struct setup *s = e->setup;

    if (old_value(e, "cluster-trust-dir") != NULL || old_value(e, "cluster-role") != NULL)
        return xasprintf("%s gives this host a role of its own, so it cannot be the file of all "
                         "hosts; see conclave join --help and conclave leave --help",
                         s->output);
    if (data != NULL && s->data_dir != NULL && !s->join && !datadir_has_data(s->data_dir, ""))
        return xasprintf("this host's member has its data in %s, and would start empty in %s: "
                         "stop it and move the data there first",
                         data, s->data_dir);
    return NULL;
}

int setup_file_make(const struct setup *s, struct setup_file *file, char **ret_why)
{
    struct editor e = {.setup = s, .file = file};
    CLEANUP(freep) char *data = NULL;
    char *objection;

    *file = (struct setup_file){.exists = access(s->output, F_OK) == 0};
    if (file->exists)
        read_old(&e);
    data = find_data(&e);
    file->starts_over = s->force && !s->join && data == NULL;
    objection = find_objection(&e, data);
    if (objection == NULL && file->exists && e.why == NULL)
        change(&e, data != NULL);
    if (e.why != NULL) {
        buf_clear(&file->notes);
        buf_appendf(&file->notes, "Note: no setting of the old file is kept: %s\n", e.why);
    }
    if (!file->exists || e.why != NULL) {
        free(file->text);
        file->text = make_new(s);
        file->is_changed = true;
    }
    if (s->join && strstr(file->text, "quota-auto-compaction") != NULL)
        buf_appendf(&file->notes,
                    "Note: the compaction settings in %s affect the whole cluster; make them "
                    "match those of the other members.\n",
                    s->output);
    setting_layer_fini(&e.old);
    free(e.why);
    if (objection == NULL)
        return 0;
    *ret_why = objection;
    return -EINVAL;
}
