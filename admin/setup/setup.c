/*
 * `conclave setup`. The new file is read back as a start would read it before it takes its place,
 * so setup never leaves a configuration that the member refuses. The same line may be run again.
 * This file has the dialog and the installation; setup_file.c has the text.
 */
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>
#include "admin/cli/admin.h"
#include "admin/cli/output.h"
#include "admin/host/config.h"
#include "admin/host/system.h"
#include "admin/setup/protection.h"
#include "lib/util/xmalloc.h"
#include "admin/setup/setup_file.h"
#include "lib/datadir/layout.h"
#include "lib/settings/drift.h"
#include "lib/util/cluster/hosts.h"
#include "lib/settings/settings.h"

/* ---- what is wanted ---- */

static const char *text_flag(const struct ctl_args *args, const char *name)
{
    return ctl_args_given(args, name) ? ctl_args_string(args, name) : NULL;
}

static int read_flags(struct setup *s, const struct ctl_args *args)
{
    s->name = text_flag(args, "name");
    s->data_dir = text_flag(args, "data-dir");
    s->certs = text_flag(args, "certs");
    s->output =
        ctl_args_given(args, "output") ? text_flag(args, "output") : admin_path(ADMIN_CONFIG);
    s->encrypt = ctl_args_bool(args, "encrypt");
    s->encrypt_given = ctl_args_given(args, "encrypt");
    s->insecure = ctl_args_bool(args, "insecure");
    s->join = ctl_args_bool(args, "join");
    s->force = ctl_args_bool(args, "force");
    if (strcmp(s->output, admin_path(ADMIN_CONFIG)) == 0)
        s->state_dir = admin_path(ADMIN_STATE_DIR);
    if (s->data_dir != NULL && !admin_unit_can_name(s->data_dir))
        return admin_fail("--data-dir must be an absolute path without \", \\ and %%");
    if (s->certs == NULL)
        return 0;
    if (s->insecure || !s->encrypt)
        return admin_fail_usage("--certs takes neither --insecure nor --encrypt=false");
    if (*s->certs != '/')
        return admin_fail_usage("--certs must be an absolute path");
    return protection_check_files(s->certs, s->state_dir != NULL);
}

/* Without a name in front, a word that is no address may be a flag's value or a command. */
static int add_host(struct setup *s, const char *word, bool is_bare[HOSTS_MAX])
{
    static const char *const stray[] = {"true", "false",   "yes",  "no",    "on",   "off",
                                        "help", "encrypt", "join", "force", "name", "insecure"};
    CLEANUP(freep) char *named = xasprintf("n%zu=%s", s->hosts.count + 1, word);
    CLEANUP(freep) char *why = NULL;

    for (size_t i = 0; i < ARRAY_LEN(stray); i++)
        if (strcasecmp(word, stray[i]) == 0)
            return admin_fail(
                "\"%s\" is not a host. Flags begin with --, and --encrypt takes its value "
                "after =; see conclave setup --help",
                word);
    if (hosts_add(&s->hosts, strchr(word, '=') != NULL ? word : named, &why) < 0)
        return admin_fail("%s", why);
    is_bare[s->hosts.count - 1] = strpbrk(word, "=.:") == NULL;
    return 0;
}

static int add_hosts(struct setup *s, const char *text, bool is_bare[HOSTS_MAX])
{
    CLEANUP(freep) char *copy = xstrdup(text);
    char *words = copy;
    const char *word;
    int status = 0;

    while (status == 0 && (word = strsep(&words, " ,\t\r\n")) != NULL)
        if (*word != '\0')
            status = add_host(s, word, is_bare);
    return status;
}

/* A name may get its DNS record later, so only one that is unlike the other hosts is refused. */
static int check_hosts(const struct hosts *hosts, const bool is_bare[HOSTS_MAX],
                       enum host_place ret_places[HOSTS_MAX])
{
    CLEANUP(freep) char *mistake = hosts_find_mistake(hosts);
    char ips[HOSTS_MAX][INET6_ADDRSTRLEN] = {""};
    bool has_qualified = false;

    if (mistake != NULL)
        return admin_fail("%s", mistake);
    for (size_t i = 0; i < hosts->count; i++) {
        ret_places[i] = host_locate(&hosts->list[i], ips[i]);
        has_qualified = has_qualified || strpbrk(hosts->list[i].address, ".:") != NULL;
    }
    for (size_t i = 0; i < hosts->count; i++) {
        const char *address = hosts->list[i].address;

        if (ret_places[i] == HOST_IS_UNKNOWN && is_bare[i] && (has_qualified || hosts->count == 1))
            return admin_fail(
                "\"%s\" does not resolve. If it is a host all the same, write it as %s=%s", address,
                hosts->list[i].name, address);
        for (size_t k = 0; k < i && ret_places[i] != HOST_IS_UNKNOWN; k++)
            if (strcmp(ips[i], ips[k]) == 0)
                return admin_fail("%s and %s are the same host, %s", hosts->list[k].address,
                                  address, ips[i]);
        if (strcasecmp(address, "localhost") == 0 && hosts->count > 1)
            return admin_fail(
                "localhost is a loopback address, which the other hosts cannot reach");
    }
    return 0;
}

static int ask_for_hosts(struct setup *s, bool is_bare[HOSTS_MAX])
{
    CLEANUP(freep) char *line = NULL;
    struct stat input;
    size_t size = 0;
    char word[81];

    fputs("Which hosts keep the data? (one, three or five addresses) ", stderr);
    if (getline(&line, &size, stdin) >= 0 && add_hosts(s, line, is_bare) < 0)
        return -1;
    if (s->hosts.count == 0)
        return admin_fail("no host was given; see conclave setup --help");
    if (fstat(STDIN_FILENO, &input) == 0 && !S_ISCHR(input.st_mode) && !S_ISSOCK(input.st_mode) &&
        scanf("%80s", word) == 1)
        return admin_fail("\"%s\" follows the answer; all hosts go on one line", word);
    return 0;
}

/* ---- the file ---- */

struct draft {
    const struct setup *setup;
    struct setup_file file;
    struct settings settings;
    /* Only the command that opens a cluster needs --insecure, and not each later change of its list. */
    bool was_open;
    /* On a host that was a member before, the state of the timer is the operator's choice. */
    bool was_no_member;
};

static int load(const struct setup *s, const char *path, struct settings *ret,
                struct settings_error *ret_error)
{
    CLEANUP(freep) char *state =
        s->state_dir != NULL ? xasprintf("STATE_DIRECTORY=%s", s->state_dir) : NULL;
    char *argv[] = {"conclave", "--config-file", (char *)path, NULL}, *env[] = {state, NULL};
    enum settings_action action;

    return settings_load(ret, 3, argv, env, &action, ret_error);
}

static int read_back(const struct setup *s, const char *path, struct settings *ret)
{
    CLEANUP(settings_error_fini) struct settings_error error = {0};

    if (load(s, path, ret, &error) < 0 || (!ret->is_outside && drift_check(ret, true, &error) < 0))
        return admin_fail("%s", error.text);
    return 0;
}

static bool is_member(const struct settings *settings)
{
    return !settings->is_outside || settings->awaited != NULL;
}

static void read_old_file(struct draft *d)
{
    CLEANUP(settings_error_fini) struct settings_error error = {0};
    CLEANUP(settings_fini) struct settings old = {0};

    d->was_no_member = !d->file.exists;
    if (!d->file.exists || load(d->setup, d->setup->output, &old, &error) != 0)
        return;
    d->was_no_member = !is_member(&old);
    d->was_open =
        !(d->file.starts_over && d->file.is_changed) && protection_of(&old) == PROTECTION_NONE;
}

static int check_protection(const struct draft *d)
{
    const struct setup *s = d->setup;

    if (s->certs != NULL && protection_check_certificates(&d->settings) < 0)
        return -1;
    if (protection_of(&d->settings) != PROTECTION_NONE || s->insecure)
        return 0;
    if (s->certs != NULL)
        return admin_fail("%s has a listen URL on the network that is not https; change it first",
                          s->output);
    if (d->was_open)
        return 0;
    return admin_fail_usage(
        "anybody who reaches these hosts could read and write all keys. Give certificates with --certs (docs/deployments.md#your-own-certificates), or use conclave init, which makes them. To run without, add --insecure");
}

static int check_draft(void *user, const char *path)
{
    struct draft *d = user;
    const struct setup *s = d->setup;

    if (d->file.exists && d->file.is_changed && !s->force)
        return admin_fail("%s exists and says something else; edit it, or change it with --force",
                          s->output);
    if (read_back(s, path, &d->settings) < 0 || check_protection(d) < 0)
        return -1;
    if (s->data_dir != NULL && s->state_dir != NULL && is_member(&d->settings)) {
        if (datadir_is_foreign(s->data_dir))
            return admin_fail("%s has other files in it; give the member a directory of its own",
                              s->data_dir);
        if (admin_prepare_data_dir(s->data_dir) < 0)
            return -1;
    }
    return 0;
}

/* ---- the result ---- */

/* The configuration stands without the timer, as on a host without systemd. */
static void enable_backups(void)
{
    CLEANUP(freep) char *state = admin_unit_property(UNIT_BACKUP_TIMER, "UnitFileState");
    CLEANUP(freep) char *why = NULL;
    int r;

    if (strcmp(state, "enabled") == 0 || strcmp(state, "masked") == 0)
        return;
    admin_catch_begin();
    r = admin_systemctl("enable", "--now", UNIT_BACKUP_TIMER);
    why = admin_catch_end();
    if (r < 0)
        admin_warn("the daily backups do not run: %s", why);
}

static void describe_members(struct buf *out, const struct draft *d,
                             const enum host_place places[HOSTS_MAX])
{
    static const char *const protections[] = {
        [PROTECTION_NONE] = "is INSECURE: anybody who reaches its ports can get at all keys",
        [PROTECTION_LOOPBACK] = "is open only to this machine",
        [PROTECTION_CERTIFICATES] = "requires certificates of clients and members",
    };
    const struct hosts *hosts = &d->setup->hosts;

    buf_appendf(out, "Cluster \"%s\" %s. Its members:\n",
                settings_text(&d->settings, "initial-cluster-token"),
                protections[protection_of(&d->settings)]);
    for (size_t i = 0; i < hosts->count; i++)
        buf_appendf(out, "  %s  %s%s\n", hosts->list[i].name, hosts->list[i].address,
                    places[i] == HOST_IS_UNKNOWN ? "  (this name does not resolve)" : "");
}

static void describe_next(struct buf *out, const struct setup *s, const struct settings *settings)
{
    if (s->hosts.count % 2 == 0)
        buf_appendf(out, "Note: %zu members survive no more failures than %zu.\n", s->hosts.count,
                    s->hosts.count - 1);
    if (settings->is_outside)
        buf_appendf(out, "This host has none of these addresses: it runs only the proxy.");
    else
        buf_appendf(out, "This host is member %s, with the peer URL %s.",
                    settings_text(settings, "name"),
                    settings_text(settings, "initial-advertise-peer-urls"));
    if (settings->awaited != NULL)
        buf_appendf(out, "\nNote: the member's unit will wait, because %s.", settings->awaited);
    if (s->state_dir != NULL)
        buf_appendf(out, "\nNext: %ssystemctl start conclave conclave-proxy",
                    s->data_dir != NULL ? "systemctl daemon-reload; " : "");
}

static int install(struct draft *d, const enum host_place places[HOSTS_MAX])
{
    const struct setup *s = d->setup;
    struct config_file file = {.path = s->output, .check = check_draft, .user = d};
    CLEANUP(freep) char *why = NULL, *copy = NULL;
    CLEANUP(buf_fini) struct buf out = BUF_INIT;

    if (setup_file_make(s, &d->file, &why) < 0)
        return admin_fail("%s", why);
    read_old_file(d);
    file.text = d->file.text;
    file.with_copy = d->file.exists;
    if ((d->file.is_changed ? config_file_install(&file, &copy) : check_draft(d, s->output)) < 0)
        return -1;
    admin_changed(d->file.is_changed);
    if (d->was_no_member && s->state_dir != NULL && is_member(&d->settings))
        enable_backups();
    if (copy != NULL)
        buf_appendf(&out, "The old file is kept as %s.\n", copy);
    buf_appendf(&out, "Wrote %s%s.\n", s->output,
                d->file.is_changed ? "" : " before; it is unchanged");
    describe_members(&out, d, places);
    buf_append(&out, d->file.notes.data, d->file.notes.len);
    describe_next(&out, s, &d->settings);
    return admin_result(json_pack("{sb sb}", "is_member", !d->settings.is_outside, "insecure",
                                  protection_of(&d->settings) == PROTECTION_NONE),
                        "%.*s", (int)out.len, (const char *)out.data);
}

static int run(const struct ctl_args *args)
{
    struct setup s = {0};
    struct draft draft = {.setup = &s};
    enum host_place places[HOSTS_MAX];
    bool is_bare[HOSTS_MAX] = {false};
    int status = read_flags(&s, args);

    for (size_t i = 0; status == 0 && i < args->argc; i++)
        status = add_hosts(&s, args->argv[i], is_bare);
    if (status == 0 && s.hosts.count == 0)
        status = ask_for_hosts(&s, is_bare);
    if (status == 0)
        status = check_hosts(&s.hosts, is_bare, places);
    if (status == 0)
        status = install(&draft, places);
    settings_fini(&draft.settings);
    setup_file_fini(&draft.file);
    return status;
}

#define FLAG(flag, kind, value, text)                                                              \
    {                                                                                              \
        .name = (flag), .type = CTL_FLAG_##kind, .initial = (value), .usage = (text)               \
    }
static const struct ctl_flag flags[] = {
    FLAG("certs", STRING, "",
         "directory with ca.pem, host.pem, host.key, peer-ca.pem, peer.pem and peer.key"),
    FLAG("insecure", BOOL, "false",
         "run without certificates, open to anybody who reaches the ports"),
    FLAG("encrypt", BOOL, "true",
         "with --insecure: encrypt between the members, unverified; on unless =false"),
    FLAG("name", STRING, "conclave", "name of the cluster, which should be unique"),
    FLAG("data-dir", STRING, "", "data directory; conclave.service gets write access to it"),
    FLAG("join", BOOL, "false", "join a running cluster that has added this member"),
    FLAG("output", STRING, ADMIN_CONFIG, "file to write"),
    FLAG("force", BOOL, "false", "modify an existing file that differs; a backup copy is kept"),
    {0},
};

/* With --output it needs neither root nor systemd, so it does not take the host's lock. */
const struct admin_command admin_setup = {
    .cli =
        {.use = "setup [NAME=]HOST...",
         .summary = "Write the configuration of a cluster whose data is kept on these hosts",
         .description =
             "Run the same command on every machine; unlisted machines run only a proxy. A cluster on the\n"
             "network needs --certs or --insecure. Members get daily backups. Without hosts, it asks for them.",
         .flags = flags},
    .run = run,
    .args_max = SIZE_MAX,
    .runs_on_copy = true,
};
