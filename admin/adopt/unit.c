#include "admin/adopt/unit.h"

#include <arpa/inet.h>
#include <elf.h>
#include <errno.h>
#include <fcntl.h>
#include <jansson.h>
#include <libgen.h>
#include <limits.h>
#include <stdlib.h>
#include <string.h>
#include <systemd/sd-bus.h>
#include <unistd.h>
#include "admin/adopt/kill.h"
#include "admin/adopt/memory_hold.h"
#include "admin/cli/output.h"
#include "admin/host/system.h"
#include "lib/util/fs/small_file.h"
#include "lib/util/text/text.h"
#include "lib/util/xmalloc.h"

const char *words_next(const struct buf *words, const char *word)
{
    const char *start = (const char *)words->data;
    size_t at = word == NULL ? 0 : (size_t)(word - start) + strlen(word) + 1;

    return at < words->len ? start + at : NULL;
}

const char *etcd_unit_variable(const struct etcd_unit *u, const char *lead)
{
    const char *value = "";

    for (const char *word = NULL; (word = words_next(&u->env, word)) != NULL;)
        if (starts_with(word, lead))
            value = word + strlen(lead);
    return value;
}

const char *etcd_unit_config_file(const struct etcd_unit *u)
{
    const char *file = etcd_unit_variable(u, "ETCD_CONFIG_FILE="), *word = NULL;

    while ((word = words_next(&u->argv, word)) != NULL) {
        const char *name = word + strspn(word, "-");

        if (starts_with(name, "config-file="))
            file = strchr(name, '=') + 1;
        else if (strcmp(name, "config-file") == 0 && words_next(&u->argv, word) != NULL)
            file = words_next(&u->argv, word);
    }
    return file;
}

static bool is_server(const char *path, bool *ret_conclave)
{
    const char *slash = strrchr(path, '/'), *name = slash != NULL ? slash + 1 : path;

    /* The kernel appends " (deleted)" after an upgrade. */
    *ret_conclave = strcmp(name, "conclave") == 0 || strcmp(name, "conclave (deleted)") == 0;
    return *ret_conclave || strncmp(name, "etcd", 4) == 0;
}

/* ---- running ---- */

static char *process_link(pid_t pid, const char *name)
{
    CLEANUP(freep) char *path = xasprintf("/proc/%d/%s", pid, name);
    char target[PATH_MAX];
    ssize_t len = readlink(path, target, sizeof(target));

    return xstrndup(target, len > 0 ? (size_t)len : 0);
}

static int process_file(pid_t pid, const char *name, struct buf *out)
{
    CLEANUP(freep) char *path = xasprintf("/proc/%d/%s", pid, name);
    int r = small_file_read(path, out);

    *buf_reserve(out, 1) = '\0';
    return r < 0 ? admin_fail_path(path, r) : 0;
}

/* The process itself, or a descendant if it is a wrapper. */
static pid_t find_server(pid_t pid, bool *ret_conclave)
{
    CLEANUP(freep) char *program = process_link(pid, "exe");
    CLEANUP(freep) char *path = xasprintf("/proc/%d/task/%d/children", pid, pid);
    CLEANUP(buf_fini) struct buf children = BUF_INIT;
    pid_t child, found = 0;
    char *rest;

    if (is_server(program, ret_conclave))
        return pid;
    (void)small_file_read(path, &children);
    buf_append_u8(&children, '\0');
    rest = (char *)children.data;
    while (found == 0 && (child = (pid_t)strtol(rest, &rest, 10)) > 0)
        found = find_server(child, ret_conclave);
    return found;
}

static int read_process(struct etcd_unit *u, pid_t main_pid)
{
    u->pid = find_server(main_pid, &u->runs_conclave);
    if (u->pid == 0)
        return admin_fail("%s runs no etcd process; an etcd in a container cannot be adopted",
                          u->name);
    u->dir = process_link(u->pid, "cwd");
    if (process_file(u->pid, "cmdline", &u->argv) < 0)
        return -1;
    return process_file(u->pid, "environ", &u->env);
}

/* ---- the bus ---- */

/* busctl quotes it, with C's escapes. */
static json_t *read_string(const char **rest)
{
    static const char letters[] = "abfnrtv\\\"'", meanings[] = "\a\b\f\n\r\t\v\\\"'";
    CLEANUP(buf_fini) struct buf text = BUF_INIT;
    const char *at = *rest;

    if (*at++ != '"')
        return NULL;
    while (*at != '"') {
        uint8_t c = (uint8_t)*at++;

        if (c == '\\' && strspn(at, "01234567") >= 3) {
            c = (uint8_t)((at[0] - '0') << 6 | (at[1] - '0') << 3 | (at[2] - '0'));
            at += 3;
        } else if (c == '\\') {
            const char *letter = strchr(letters, *at++);

            c = letter != NULL ? (uint8_t)meanings[letter - letters] : 0;
        }
        if (c == 0)
            return NULL;
        buf_append_u8(&text, c);
    }
    *rest = at + 1;
    buf_append_u8(&text, '\0');
    return json_string((const char *)text.data);
}

static json_t *read_scalar(char type, const char **rest)
{
    const char *word;

    if (**rest != ' ')
        return NULL;
    word = ++*rest;
    if (type == 's')
        return read_string(rest);
    *rest += strcspn(word, " ");
    if (type == 'b')
        return json_boolean(starts_with(word, "true"));
    return *rest > word ? json_integer(strtoll(word, NULL, 10)) : NULL;
}

/* An array is its length and its items, and a structure is its fields. Both become JSON arrays. The
 * fields of `type` must be scalars or arrays of scalars. */
static json_t *read_value(const char *type, const char **rest)
{
    json_auto_t *items = json_array();

    if (*type == 'a') {
        json_auto_t *count = read_scalar('u', rest);

        if (count == NULL)
            return NULL;
        for (json_int_t left = json_integer_value(count); left > 0; left--)
            if (json_array_append_new(items, read_value(type + 1, rest)) < 0)
                return NULL;
    } else if (*type == '(') {
        for (type++; *type != ')'; type += *type == 'a' ? 2 : 1)
            if (json_array_append_new(items, read_value(type, rest)) < 0)
                return NULL;
    } else {
        return read_scalar(*type, rest);
    }
    return json_incref(items);
}

/* Unlike `systemctl show`, the bus keeps the boundaries between words. RHEL 8's busctl has no JSON. */
static json_t *service_property(const char *unit, const char *property, const char *type)
{
    CLEANUP(buf_fini) struct buf out = BUF_INIT;
    CLEANUP(freep) char *object = NULL;
    json_auto_t *value = NULL;
    const char *rest;

    if (sd_bus_path_encode("/org/freedesktop/systemd1/unit", unit, &object) < 0 ||
        admin_run(&(struct admin_run){
            .argv = (const char *[]){"busctl", "get-property", "org.freedesktop.systemd1", object,
                                     "org.freedesktop.systemd1.Service", property, NULL},
            .out = &out}) != 0 ||
        !starts_with((const char *)out.data, type))
        return NULL;
    rest = (const char *)out.data + strlen(type);
    value = read_value(type, &rest);
    return *rest == '\0' ? json_incref(value) : NULL;
}

/* A prefix is a family, the bytes of an address and a length in bits. */
static bool append_prefix(struct buf *out, const json_t *prefix)
{
    int family = (int)json_integer_value(json_array_get(prefix, 0));
    unsigned char address[sizeof(struct in6_addr)];
    char text[INET6_ADDRSTRLEN];

    for (size_t i = 0; i < sizeof(address); i++)
        address[i] =
            (unsigned char)json_integer_value(json_array_get(json_array_get(prefix, 1), i));
    if (inet_ntop(family, address, text, sizeof(text)) == NULL)
        return false;
    buf_appendf(out, "%s/%d ", text, (int)json_integer_value(json_array_get(prefix, 2)));
    return true;
}

char *etcd_unit_prefixes(const char *name, const char *property)
{
    CLEANUP(freep) char *shown = admin_unit_property(name, property);
    CLEANUP(buf_fini) struct buf text = BUF_INIT;
    json_auto_t *prefixes = NULL;

    /* A host may have no D-Bus, and only RHEL 8's systemctl cannot print this type. */
    if (strstr(shown, "[unprintable]") == NULL)
        return TAKE(shown);
    prefixes = service_property(name, property, "a(iayu)");
    if (prefixes == NULL)
        return NULL;
    for (size_t i = 0; i < json_array_size(prefixes); i++)
        if (!append_prefix(&text, json_array_get(prefixes, i)))
            return NULL;
    buf_append_u8(&text, '\0');
    return xstrdup((const char *)text.data);
}

/* ---- stopped ---- */

/* Each begins with its program and its words. */
static json_t *start_commands(const char *unit)
{
    return service_property(unit, "ExecStart", "a(sasbttttuii)");
}

/* Runs a command in a transient unit. Takes `command`. */
static bool run_transient(json_t *options, json_t *command, struct buf *out)
{
    json_auto_t *words = json_pack("[sssss]", "systemd-run", "--quiet", "--pipe", "--wait", "-G");
    CLEANUP(freep) const char **argv = NULL;

    json_array_extend(words, options);
    json_array_extend(words, command);
    json_decref(command);
    argv = xcalloc(json_array_size(words) + 1, sizeof(*argv));
    for (size_t i = 0; i < json_array_size(words); i++)
        argv[i] = json_string_value(json_array_get(words, i));
    return admin_run(&(struct admin_run){.argv = argv, .out = out}) == 0;
}

static bool expand(struct etcd_unit *u, json_t *variables, json_t *files, json_t *words)
{
    json_auto_t *options = json_array();
    json_t *print = json_pack("[ss]", "/usr/bin/printf", "%s\\0"), *item;
    size_t i;

    json_array_foreach(variables, i, item) {
        json_array_append_new(options, json_sprintf("--setenv=%s", json_string_value(item)));
    }
    json_array_foreach(files, i, item) {
        json_array_append_new(options,
                              json_sprintf("--property=EnvironmentFile=%s%s",
                                           json_is_true(json_array_get(item, 1)) ? "-" : "",
                                           json_string_value(json_array_get(item, 0))));
    }
    json_array_extend(print, words);
    return run_transient(options, print, &u->argv) &&
           run_transient(options, json_pack("[ss]", "/usr/bin/env", "-0"), &u->env);
}

/* A script may have the server's name and add flags. A bare name could be either. */
static bool is_server_file(const char *path, bool *ret_conclave)
{
    CLEANUP(closep) int fd = open(path, O_RDONLY | O_NONBLOCK | O_CLOEXEC);
    CLEANUP(freep) char *target = realpath(path, NULL);
    char magic[SELFMAG];

    if (*path != '/' ||
        (fd >= 0 && (read(fd, magic, SELFMAG) != SELFMAG || memcmp(magic, ELFMAG, SELFMAG) != 0)))
        return false;
    return (target != NULL && is_server(target, ret_conclave)) || is_server(path, ret_conclave);
}

char *etcd_unit_server(const char *name)
{
    json_auto_t *commands = start_commands(name);
    const char *program = json_string_value(json_array_get(json_array_get(commands, 0), 0));
    bool is_conclave;

    return program != NULL && is_server_file(program, &is_conclave) ? xstrdup(program) : NULL;
}

static int read_definition(struct etcd_unit *u)
{
    json_auto_t *variables = service_property(u->name, "Environment", "as");
    json_auto_t *files = service_property(u->name, "EnvironmentFiles", "a(sb)");
    json_auto_t *commands = start_commands(u->name);
    json_t *command = json_array_get(commands, 0);
    const char *program = json_string_value(json_array_get(command, 0));
    CLEANUP(freep) char *dir = admin_unit_property(u->name, "WorkingDirectory");
    const char *path = dir + strspn(dir, "!-");

    if (program != NULL && !is_server_file(program, &u->runs_conclave))
        return admin_fail("%s is stopped and runs %s, so etcd's settings are unknown: start the "
                          "unit, and run this command again",
                          u->name, program);
    if (program == NULL || variables == NULL || files == NULL || *path == '~' ||
        !expand(u, variables, files, json_array_get(command, 1)))
        return admin_fail("cannot read the settings of %s while it is stopped: start the unit, "
                          "and run this command again",
                          u->name);
    u->dir = xstrdup(*path != '\0' ? path : "/");
    return 0;
}

int etcd_unit_read(const char *name, struct etcd_unit *ret)
{
    CLEANUP(freep) char *state = admin_unit_property(name, "LoadState");
    CLEANUP(freep) char *main_pid = admin_unit_property(name, "MainPID");
    pid_t pid = (pid_t)strtol(main_pid, NULL, 10);

    if (strcmp(state, "loaded") != 0)
        return admin_fail("the unit %s is %s; name etcd's unit with --unit", name,
                          *state != '\0' ? state : "unknown to systemd");
    ret->name = admin_unit_property(name, "Id");
    ret->user = admin_unit_property(name, "User");
    if (strcmp(ret->name, UNIT_MEMBER) == 0 || strcmp(ret->name, UNIT_PROXY) == 0)
        return admin_fail("%s is Conclave's own unit", ret->name);
    return pid > 0 ? read_process(ret, pid) : read_definition(ret);
}

void etcd_unit_fini(struct etcd_unit *u)
{
    free(u->name);
    buf_fini(&u->argv);
    buf_fini(&u->env);
    free(u->dir);
    free(u->user);
}

/* ---- blocking ---- */

#define BLOCK_NAME "zz-conclave-adopted.conf"

char *etcd_unit_block_path(const char *name)
{
    return xasprintf("%s/%s.d/" BLOCK_NAME, admin_path("/etc/systemd/system"), name);
}

/* A mask is impossible for a unit whose file is in /etc, and disabling does not prevent the restart
 * by a package upgrade. A condition does both, and lets units that require this one start. */
static int write_block(const char *name)
{
    static const char text[] =
        "# Conclave has adopted this member, and etcd's data is out of date.\n"
        "# The way back is described in /usr/share/doc/conclave/migration.md.\n"
        "[Unit]\n"
        "ConditionPathExists=!/\n";
    CLEANUP(freep) char *path = etcd_unit_block_path(name);

    return admin_write_file(path, bytes_str(text), 0644);
}

static char *guard_path(const char *name)
{
    return xasprintf("%s/%s.d/zz-conclave-adopting.conf", admin_path("/run/systemd/system"), name);
}

static void remove_guard(const char *name)
{
    CLEANUP(freep) char *path = guard_path(name);

    (void)unlink(path);
    (void)rmdir(dirname(path));
}

/* Both lines test for the other drop-in, which then acts before it is loaded. The second keeps SIGTERM
 * from etcd, which would end its TLS streams with an error that makes Go's client give up its watches. */
int etcd_unit_prepare_kill(const char *name)
{
    CLEANUP(freep) char *path = guard_path(name);
    CLEANUP(freep) char *block = etcd_unit_block_path(name);
    CLEANUP(freep) char *text = xasprintf(
        "[Unit]\nConditionPathExists=!%s\n[Service]\n"
        "ExecStop=-+/bin/sh -c 'test ! -e \"$$0\" || exec systemctl kill --signal=KILL \"$$1\"' "
        "/etc/systemd/system/%%n.d/" BLOCK_NAME " %%n\n",
        block);

    return admin_write_file(path, bytes_str(text), 0644) < 0 ? -1
                                                             : admin_systemctl("daemon-reload");
}

static void hold_memory(const char *name, struct memory_hold **ret)
{
    CLEANUP(freep) char *main_pid = admin_unit_property(name, "MainPID");
    bool is_conclave;
    pid_t pid = find_server((pid_t)strtol(main_pid, NULL, 10), &is_conclave);
    int r = pid != 0 ? memory_hold_new(pid, ret) : 0;

    if (r < 0 && r != -ESRCH)
        admin_warn("the pause includes the time in which etcd's memory is freed: userfaultfd: %s",
                   strerror(-r));
}

int etcd_unit_kill(const char *name, struct memory_hold **ret_hold)
{
    hold_memory(name, ret_hold);
    if (write_block(name) < 0)
        return -1;
    remove_guard(name);
    return adopt_kill_unit(name);
}

int etcd_unit_block(const char *name)
{
    if (write_block(name) < 0 || admin_systemctl("daemon-reload") < 0)
        return -1;
    /* Units that require etcd keep running, as its other clients do. */
    return admin_unit_is_running(name)
               ? admin_systemctl("stop", "--job-mode=ignore-requirements", name)
               : 0;
}

bool etcd_unit_is_blocked(const char *name)
{
    CLEANUP(freep) char *path = etcd_unit_block_path(name);

    return access(path, F_OK) == 0;
}

int etcd_unit_unblock(const char *name)
{
    CLEANUP(freep) char *path = etcd_unit_block_path(name);

    if (unlink(path) < 0 && errno != ENOENT)
        return admin_fail_path(path, errno);
    (void)rmdir(dirname(path));
    remove_guard(name);
    return admin_systemctl("daemon-reload");
}
