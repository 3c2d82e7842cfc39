/*
 * `conclave setup`. The new file is read back as a start would read it before it takes its place,
 * so setup never leaves a configuration that the member refuses. The same line may be run again.
 * This file has the dialog and the installation; setup_file.c has the text.
 */
#include <getopt.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>
#include "admin/cli/admin.h"
#include "admin/cli/output.h"
#include "admin/host/config.h"
#include "admin/host/system.h"
#include "lib/conf/conf.h"
#include "lib/util/xmalloc.h"
#include "admin/setup/setup_file.h"
#include "lib/datadir/layout.h"
#include "lib/settings/drift.h"
#include "lib/util/cluster/hosts.h"
#include "lib/settings/settings.h"

static const char usage[] =
    "Usage: conclave setup [flags] [NAME=]HOST...\n"
    "\n"
    "Writes the configuration of a cluster whose data is kept on these hosts. Run the same command\n"
    "on every machine; unlisted machines run only a proxy. Without hosts, setup prompts for them.\n"
    "\n"
    "  --name NAME      name of the cluster, which should be unique (default conclave)\n"
    "  --encrypt=false  do not use TLS between the members\n"
    "  --data-dir DIR   data directory; conclave.service gets write access to it\n"
    "  --join           join a running cluster, after conclavectl member add\n"
    "  --output FILE    file to write (default " ADMIN_CONFIG ")\n"
    "  --force          modify an existing file that differs; a backup copy is kept\n";

/* ---- what is wanted ---- */

/* Unlike lib/cli, getopt accepts one dash and abbreviations, which scripts may use. */
static int read_flags(struct setup *s, int argc, char **argv, bool *ret_help)
{
    static const struct option options[] = {
        {"name", required_argument, NULL, 'n'},     {"encrypt", optional_argument, NULL, 'e'},
        {"data-dir", required_argument, NULL, 'd'}, {"join", no_argument, NULL, 'j'},
        {"output", required_argument, NULL, 'o'},   {"force", no_argument, NULL, 'f'},
        {"help", no_argument, NULL, 'h'},           {0},
    };
    int flag;

    while ((flag = getopt_long_only(argc, argv, "", options, NULL)) != -1) {
        switch (flag) {
        case 'n':
            s->name = optarg;
            break;
        case 'e':
            s->encrypt_given = true;
            if (conf_parse_bool(optarg != NULL ? optarg : "true", &s->encrypt) < 0)
                return admin_fail("--encrypt is true or false");
            break;
        case 'd':
            s->data_dir = optarg;
            if (!admin_unit_can_name(optarg))
                return admin_fail("--data-dir must be an absolute path without \", \\ and %%");
            break;
        case 'j':
            s->join = true;
            break;
        case 'o':
            s->output = optarg;
            break;
        case 'f':
            s->force = true;
            break;
        default:
            fputs(usage, flag == 'h' ? stdout : stderr);
            *ret_help = flag == 'h';
            return ADMIN_EXIT_USAGE;
        }
    }
    return 0;
}

/* Without a name in front, a word that is no address may be a flag's value or a command. */
static int add_host(struct setup *s, const char *word, bool is_bare[HOSTS_MAX])
{
    static const char *const stray[] = {"true", "false",   "yes",  "no",    "on",  "off",
                                        "help", "encrypt", "join", "force", "name"};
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

static int add_hosts(struct setup *s, char *words, bool is_bare[HOSTS_MAX])
{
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

/* The end of the input counts as an empty answer. */
static char *ask(const char *question)
{
    CLEANUP(freep) char *line = NULL;
    size_t size = 0;

    printf("%s ", question);
    fflush(stdout);
    if (getline(&line, &size, stdin) < 0)
        return xstrdup("");
    line[strcspn(line, "\r\n")] = '\0';
    return xstrdup(line + strspn(line, " \t"));
}

static int ask_for_encryption(struct setup *s)
{
    CLEANUP(freep) char *answer = ask("Encrypt between them? [Y/n]");

    if (*answer == '\0')
        return 0;
    s->encrypt_given = true;
    s->encrypt = strcasecmp(answer, "y") == 0 || strcasecmp(answer, "yes") == 0;
    if (s->encrypt || strcasecmp(answer, "n") == 0 || strcasecmp(answer, "no") == 0)
        return 0;
    return admin_fail("\"%s\" is neither yes nor no; all hosts go on one line", answer);
}

static int interview(struct setup *s, bool is_bare[HOSTS_MAX])
{
    CLEANUP(freep) char *hosts = ask("Which hosts keep the data? (one, three or five addresses)");
    int status = add_hosts(s, hosts, is_bare);
    struct stat input;
    char word[81];

    if (status == 0 && s->hosts.count == 0)
        return admin_fail("no host was given; see conclave setup --help");
    if (status == 0 && !s->encrypt_given)
        return ask_for_encryption(s);
    /* No further question would notice a list with one host per line. */
    if (status == 0 && fstat(STDIN_FILENO, &input) == 0 && !S_ISCHR(input.st_mode) &&
        !S_ISSOCK(input.st_mode) && scanf("%80s", word) == 1)
        return admin_fail("\"%s\" follows the answer; all hosts go on one line", word);
    return status;
}

/* ---- the file ---- */

struct draft {
    const struct setup *setup;
    struct setup_file file;
    struct settings settings;
};

static int read_back(const struct setup *s, const char *path, struct settings *ret)
{
    CLEANUP(freep) char *state =
        s->state_dir != NULL ? xasprintf("STATE_DIRECTORY=%s", s->state_dir) : NULL;
    char *argv[] = {"conclave", "--config-file", (char *)path, NULL}, *env[] = {state, NULL};
    CLEANUP(settings_error_fini) struct settings_error error = {0};
    enum settings_action action;

    if (settings_load(ret, 3, argv, env, &action, &error) < 0 ||
        (!ret->is_outside && drift_check(ret, true, &error) < 0))
        return admin_fail("%s", error.text);
    return 0;
}

static int check_draft(void *user, const char *path)
{
    struct draft *d = user;
    const struct setup *s = d->setup;

    if (d->file.exists && d->file.is_changed && !s->force)
        return admin_fail("%s exists and says something else; edit it, or change it with --force",
                          s->output);
    if (read_back(s, path, &d->settings) < 0)
        return -1;
    if (s->data_dir != NULL && s->state_dir != NULL &&
        (!d->settings.is_outside || d->settings.awaited != NULL)) {
        if (datadir_is_foreign(s->data_dir))
            return admin_fail("%s has other files in it; give the member a directory of its own",
                              s->data_dir);
        if (admin_prepare_data_dir(s->data_dir) < 0)
            return -1;
    }
    return d->file.is_changed ? 0 : 1;
}

static void report_members(const struct setup *s, const struct settings *settings,
                           const enum host_place places[HOSTS_MAX])
{
    bool has_tls = settings_bool(settings, "peer-auto-tls") ||
                   *settings_text(settings, "peer-cert-file") != '\0';

    printf("Cluster \"%s\", %s between its members:\n",
           settings_text(settings, "initial-cluster-token"), has_tls ? "with TLS" : "WITHOUT TLS");
    for (size_t i = 0; i < s->hosts.count; i++)
        printf("  %s  %s%s\n", s->hosts.list[i].name, s->hosts.list[i].address,
               places[i] == HOST_IS_UNKNOWN ? "  (this name does not resolve)" : "");
}

static void report_next(const struct setup *s, const struct settings *settings)
{
    if (s->hosts.count % 2 == 0)
        printf("Note: %zu members survive no more failures than %zu.\n", s->hosts.count,
               s->hosts.count - 1);
    if (settings->is_outside)
        printf("This host has none of these addresses: it runs only the proxy.\n");
    else
        printf("This host is member %s, with the peer URL %s.\n", settings_text(settings, "name"),
               settings_text(settings, "initial-advertise-peer-urls"));
    if (settings->awaited != NULL)
        printf("Note: the member's unit will wait, because %s.\n", settings->awaited);
    if (s->state_dir != NULL)
        printf("Next: %ssystemctl start conclave conclave-proxy\n",
               s->data_dir != NULL ? "systemctl daemon-reload; " : "");
}

static int install(struct draft *d, const enum host_place places[HOSTS_MAX])
{
    const struct setup *s = d->setup;
    struct config_file file = {.path = s->output, .check = check_draft, .user = d};
    CLEANUP(freep) char *why = NULL, *copy = NULL;

    if (setup_file_make(s, &d->file, &why) < 0)
        return admin_fail("%s", why);
    file.text = d->file.text;
    file.with_copy = d->file.exists;
    if (config_file_install(&file, &copy) < 0)
        return -1;
    if (copy != NULL)
        printf("The old file is kept as %s.\n", copy);
    printf("Wrote %s%s.\n", s->output, d->file.is_changed ? "" : " before; it is unchanged");
    report_members(s, &d->settings, places);
    if (d->file.notes.len != 0)
        fwrite(d->file.notes.data, 1, d->file.notes.len, stdout);
    report_next(s, &d->settings);
    return 0;
}

int setup_run(int argc, char **argv)
{
    struct setup s = {.output = admin_path(ADMIN_CONFIG), .encrypt = true};
    struct draft draft = {.setup = &s};
    enum host_place places[HOSTS_MAX];
    bool is_bare[HOSTS_MAX] = {false}, wants_help = false;
    int status = read_flags(&s, argc, argv, &wants_help);

    if (wants_help)
        return 0;
    if (strcmp(s.output, admin_path(ADMIN_CONFIG)) == 0)
        s.state_dir = admin_path(ADMIN_STATE_DIR);
    for (int i = optind; status == 0 && i < argc; i++)
        status = add_hosts(&s, argv[i], is_bare);
    if (status == 0 && s.hosts.count == 0)
        status = interview(&s, is_bare);
    if (status == 0)
        status = check_hosts(&s.hosts, is_bare, places);
    if (status == 0)
        status = install(&draft, places);
    settings_fini(&draft.settings);
    setup_file_fini(&draft.file);
    return status;
}
