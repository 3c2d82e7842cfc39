#include "admin/host/config.h"

#include <errno.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>
#include "admin/cli/output.h"
#include "admin/host/system.h"
#include "admin/host/yaml_edit.h"
#include "lib/offsite/status.h"
#include "lib/util/fs/atomic_file.h"
#include "lib/util/text/json_fields.h"
#include "lib/util/process/pod.h"
#include "lib/util/fs/small_file.h"
#include "lib/util/text/text_file.h"
#include "lib/util/xmalloc.h"

#define DROP_IN "/etc/systemd/system/conclave.service.d/data-dir.conf"

enum { VARIABLES_MAX = 256 };

/* ---- the settings ---- */

/* The lines NAME=VALUE of the unit's environment file, without the quotes around a value. */
static size_t read_environment(char **env, size_t max)
{
    FILE *f = fopen(admin_path(ADMIN_ENVIRONMENT), "re");
    CLEANUP(freep) char *line = NULL;
    size_t count = 0, size = 0;

    while (f != NULL && count < max && getline(&line, &size, f) >= 0) {
        char *value = line + strspn(line, " \t"), *name = strsep(&value, "=");
        size_t len;

        if (value == NULL || *name == '#' || *name == ';')
            continue;
        value += strspn(value, " \t");
        for (len = strlen(value); len > 0 && strchr(" \t\r\n", value[len - 1]) != NULL;)
            len--;
        if (len >= 2 && strchr("\"'", *value) != NULL && value[len - 1] == *value) {
            value++;
            len -= 2;
        }
        env[count++] = xasprintf("%.*s=%.*s", (int)strcspn(name, " \t"), name, (int)len, value);
    }
    if (f != NULL)
        fclose(f);
    return count;
}

static void make_absolute(struct admin_settings *s, const char *name)
{
    const char *path = admin_setting(s, name);

    if (*path != '\0' && *path != '/')
        pairs_put(&s->pool, &s->values, name,
                  pool_printf(&s->pool, "%s/%s", admin_path(ADMIN_STATE_DIR), path));
}

bool admin_settings_parse(const char *text, struct admin_settings *ret)
{
    json_auto_t *json = json_loads(text, 0, NULL);

    if (json == NULL)
        return false;
    *ret = (struct admin_settings){.is_member = field_flag(json, "is_member"),
                                   .has_local_proxy = field_flag(json, "has_local_proxy")};
    ret->values = decode_pairs(&ret->pool, json_object_get(json, "settings"));
    ret->given = decode_texts(&ret->pool, json, "given");
    ret->is_managed = *admin_setting(ret, "cluster-trust-dir") != '\0';
    return true;
}

int admin_settings_try(const char *path, struct admin_settings *ret, char **ret_why)
{
    /* A container's processes all have the member's variables, which name its file. */
    bool inherits = path == NULL && in_pod();
    const char *argv[] = {admin_program("conclave"), "--print-config",
                          inherits ? NULL : "--config-file",
                          path != NULL ? path : admin_path(ADMIN_CONFIG), NULL};
    char *env[VARIABLES_MAX + 3] = {
        xasprintf("STATE_DIRECTORY=%s", admin_path(ADMIN_STATE_DIR)),
        xasprintf("RUNTIME_DIRECTORY=%s", admin_path(ADMIN_RUNTIME_DIR)),
    };
    size_t count = 2 + read_environment(env + 2, VARIABLES_MAX);
    CLEANUP(buf_fini) struct buf out = BUF_INIT;
    CLEANUP(buf_fini) struct buf err = BUF_INIT;
    int status = admin_run(&(struct admin_run){
        .argv = argv, .env = inherits ? NULL : (const char *const *)env, .out = &out, .err = &err});

    while (count > 0)
        free(env[--count]);
    if (status != 0 || !admin_settings_parse((const char *)out.data, ret)) {
        *ret_why = xasprintf("cannot use %s: %s", inherits ? "the settings" : argv[3],
                             (const char *)err.data);
        return -1;
    }
    make_absolute(ret, "data-dir");
    make_absolute(ret, "wal-dir");
    return 0;
}

int admin_settings_load(const char *path, struct admin_settings *ret)
{
    CLEANUP(freep) char *why = NULL;

    if (path == NULL && !admin_config_exists())
        return admin_fail("this host is not part of a cluster: there is no %s",
                          admin_path(ADMIN_CONFIG));
    return admin_settings_try(path, ret, &why) < 0 ? admin_fail("%s", why) : 0;
}

bool admin_settings_at_start(struct admin_settings *ret)
{
    const char *path = admin_path(ADMIN_STARTED_CONFIG);
    CLEANUP(freep) char *why = NULL;

    return access(path, R_OK) == 0 && admin_settings_try(path, ret, &why) == 0;
}

void admin_settings_fini(struct admin_settings *s)
{
    arena_fini(&s->pool);
    s->values = (struct pairs){0};
    s->given = (struct texts){0};
}

const char *admin_setting(const struct admin_settings *s, const char *name)
{
    const char *text = pairs_find(&s->values, name);

    return text != NULL ? text : "";
}

bool admin_setting_is_given(const struct admin_settings *s, const char *name)
{
    return texts_have(&s->given, name);
}

bool admin_setting_is_on(const struct admin_settings *s, const char *name)
{
    return strcmp(admin_setting(s, name), "true") == 0;
}

const char *admin_trust_dir(const struct admin_settings *s)
{
    return s->is_managed ? admin_setting(s, "cluster-trust-dir") : admin_path(ADMIN_TRUST_DIR);
}

const char *admin_offsite_status_path(const struct admin_settings *s)
{
    return admin_setting_is_given(s, "offsite-status")
               ? admin_setting(s, "offsite-status")
               : admin_path(OFFSITE_STATE_DIR "/" OFFSITE_STATUS_FILE);
}

const char *admin_socket(const struct admin_settings *s)
{
    const char *path = admin_setting(s, "admin-socket");

    return *path != '\0' ? path : admin_path(ADMIN_SOCKET);
}

/* ---- the file ---- */

bool admin_config_exists(void)
{
    return in_pod() || access(admin_path(ADMIN_CONFIG), F_OK) == 0 || errno != ENOENT;
}

char *config_file_read(const char *path)
{
    CLEANUP(buf_fini) struct buf file = BUF_INIT;
    int r = small_file_read_up_to(path, SIZE_MAX, &file);

    if (r == 0 && text_file_decode(&file) == 0)
        return xstrdup((const char *)file.data);
    errno = r < 0 ? -r : EILSEQ;
    return NULL;
}

int admin_config_read(char **ret_text)
{
    const char *path = admin_path(ADMIN_CONFIG);

    *ret_text = config_file_read(path);
    if (*ret_text == NULL && errno == EILSEQ)
        return admin_fail("%s: " TEXT_FILE_REFUSAL, path);
    return *ret_text == NULL ? admin_fail_path(path, errno) : 0;
}

/* A link keeps the owner and the mode, and never replaces an earlier copy. */
static int keep_copy(const char *path, char **ret_copy)
{
    for (unsigned int n = 1;; n++) {
        CLEANUP(freep) char *copy = xasprintf("%s.~%u~", path, n);

        if (link(path, copy) == 0) {
            *ret_copy = TAKE(copy);
            return 0;
        }
        if (errno != EEXIST)
            return admin_fail_path(copy, errno);
    }
}

int config_file_install(const struct config_file *file, char **ret_copy)
{
    CLEANUP(freep) char *draft = xasprintf("%s.new", file->path);
    int r = admin_write_file(draft, bytes_str(file->text), 0640);

    *ret_copy = NULL;
    if (r == 0)
        r = file->check(file->user, draft);
    if (r == 0 && file->with_copy)
        r = keep_copy(file->path, ret_copy);
    if (r == 0 && (r = atomic_file_commit(draft, file->path, true)) < 0)
        admin_fail_path(file->path, r);
    if (r != 0)
        unlink(draft);
    return r < 0 ? -1 : 0;
}

static void report_copy(const char *copy)
{
    if (copy != NULL)
        admin_progress("The previous configuration is kept as %s.", copy);
}

static int check_draft(void *user, const char *draft)
{
    CLEANUP(admin_settings_fini) struct admin_settings settings = {0};

    return admin_settings_load(draft, &settings);
}

static int check_and_drop(void *user, const char *draft)
{
    return check_draft(user, draft) < 0 ? -1 : 1;
}

int admin_config_check(const char *text)
{
    CLEANUP(freep) char *copy = NULL;

    return config_file_install(&(struct config_file){.path = admin_path(ADMIN_CONFIG),
                                                     .text = text,
                                                     .check = check_and_drop},
                               &copy);
}

int admin_config_write(const char *text)
{
    return admin_config_replace(text, true);
}

int admin_config_replace(const char *text, bool with_copy)
{
    struct config_file file = {
        .path = admin_path(ADMIN_CONFIG), .text = text, .check = check_draft};
    CLEANUP(freep) char *old = NULL, *copy = NULL;
    int r;

    if (admin_config_exists() && admin_config_read(&old) < 0)
        return -1;
    if (old != NULL && strcmp(old, text) == 0)
        return 0;
    admin_changed(true);
    file.with_copy = with_copy && old != NULL;
    r = config_file_install(&file, &copy);
    report_copy(copy);
    return r;
}

int admin_config_set(const char *key, const char *value)
{
    CLEANUP(freep) char *text = NULL;

    if (admin_config_read(&text) < 0 || yaml_edit(&text, key, value) < 0)
        return -1;
    return admin_config_write(text);
}

int admin_config_retire(void)
{
    CLEANUP(freep) char *copy = NULL;

    if (!admin_config_exists())
        return 0;
    if (keep_copy(admin_path(ADMIN_CONFIG), &copy) < 0)
        return -1;
    report_copy(copy);
    return unlink(admin_path(ADMIN_CONFIG)) < 0 ? admin_fail_path(admin_path(ADMIN_CONFIG), errno)
                                                : 0;
}

bool admin_unit_can_name(const char *dir)
{
    return *dir == '/' && strpbrk(dir, "\"\\%\n") == NULL;
}

int admin_prepare_data_dir(const char *dir)
{
    CLEANUP(freep) char *text = xasprintf(ADMIN_MOUNT_LINES, dir, dir);
    CLEANUP(freep) char *old = config_file_read(admin_path(DROP_IN));

    if (!admin_unit_can_name(dir))
        return admin_fail("the data directory must be an absolute path without \", \\ and %%");
    if (admin_make_dir(dir, 0700) < 0)
        return -1;
    if (old != NULL && strcmp(old, text) == 0)
        return 0;
    return admin_write_file(admin_path(DROP_IN), bytes_str(text), 0644);
}

int admin_allow_data_dir(const char *dir)
{
    return admin_prepare_data_dir(dir) < 0 ? -1 : admin_systemctl("daemon-reload");
}

int admin_forget_data_dir(void)
{
    if (unlink(admin_path(DROP_IN)) == 0)
        return admin_systemctl("daemon-reload");
    return errno == ENOENT ? 0 : admin_fail_path(admin_path(DROP_IN), errno);
}
