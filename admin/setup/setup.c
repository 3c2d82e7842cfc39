/*
 * `conclave setup`. The new file is read back as a start would read it before it takes its place,
 * so setup never leaves a configuration that the member refuses. The same line may be run again.
 * This file has the dialog and the installation; setup_file.c has the text.
 */
#include "admin/setup/setup.h"

#include <errno.h>
#include <fcntl.h>
#include <getopt.h>
#include <grp.h>
#include <pwd.h>
#include <stdarg.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>
#include "lib/conf/conf.h"
#include "lib/util/atomic_file.h"
#include "lib/util/tree.h"
#include "lib/util/xmalloc.h"
#include "admin/setup/setup_file.h"
#include "lib/datadir/layout.h"
#include "lib/settings/drift.h"
#include "lib/util/hosts.h"
#include "lib/settings/settings.h"

#define USUAL_FILE "/etc/conclave/conclave.yml"
#define STATE_DIR "/var/lib/conclave"
#define DROP_IN "/etc/systemd/system/conclave.service.d/data-dir.conf"
#define SERVICE_USER "conclave"

enum { EXIT_USAGE = 2, GO_ON = -1 };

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
    "  --output FILE    file to write (default " USUAL_FILE ")\n"
    "  --force          modify an existing file that differs; a backup copy is kept\n";

PRINTF_LIKE(1, 2) static int fail(const char *format, ...)
{
    va_list args;

    fputs("conclave setup: ", stderr);
    va_start(args, format);
    vfprintf(stderr, format, args);
    va_end(args);
    fputc('\n', stderr);
    return EXIT_FAILURE;
}

static int fail_at(const char *path)
{
    return fail("%s: %s%s", path, strerror(errno), errno == EACCES ? "; run setup as root" : "");
}

/* ---- what is wanted ---- */

static int read_flags(struct setup *s, int argc, char **argv)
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
                return fail("--encrypt is true or false");
            break;
        case 'd':
            s->data_dir = optarg;
            if (*optarg != '/' ||
                strpbrk(optarg, "\"\\%\n") != NULL) /* a unit file names it, too */
                return fail("--data-dir must be an absolute path without \", \\ and %%");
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
            return flag == 'h' ? EXIT_SUCCESS : EXIT_USAGE;
        }
    }
    return GO_ON;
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
            return fail("\"%s\" is not a host. Flags begin with --, and --encrypt takes its value "
                        "after =; see conclave setup --help",
                        word);
    if (hosts_add(&s->hosts, strchr(word, '=') != NULL ? word : named, &why) < 0)
        return fail("%s", why);
    is_bare[s->hosts.count - 1] = strpbrk(word, "=.:") == NULL;
    return GO_ON;
}

static int add_hosts(struct setup *s, char *words, bool is_bare[HOSTS_MAX])
{
    const char *word;
    int status = GO_ON;

    while (status == GO_ON && (word = strsep(&words, " ,\t\r\n")) != NULL)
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
        return fail("%s", mistake);
    for (size_t i = 0; i < hosts->count; i++) {
        ret_places[i] = host_locate(&hosts->list[i], ips[i]);
        has_qualified = has_qualified || strpbrk(hosts->list[i].address, ".:") != NULL;
    }
    for (size_t i = 0; i < hosts->count; i++) {
        const char *address = hosts->list[i].address;

        if (ret_places[i] == HOST_IS_UNKNOWN && is_bare[i] && (has_qualified || hosts->count == 1))
            return fail("\"%s\" does not resolve. If it is a host all the same, write it as %s=%s",
                        address, hosts->list[i].name, address);
        for (size_t k = 0; k < i && ret_places[i] != HOST_IS_UNKNOWN; k++)
            if (strcmp(ips[i], ips[k]) == 0)
                return fail("%s and %s are the same host, %s", hosts->list[k].address, address,
                            ips[i]);
        if (strcasecmp(address, "localhost") == 0 && hosts->count > 1)
            return fail("localhost is a loopback address, which the other hosts cannot reach");
    }
    return GO_ON;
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
        return GO_ON;
    s->encrypt_given = true;
    s->encrypt = strcasecmp(answer, "y") == 0 || strcasecmp(answer, "yes") == 0;
    if (s->encrypt || strcasecmp(answer, "n") == 0 || strcasecmp(answer, "no") == 0)
        return GO_ON;
    return fail("\"%s\" is neither yes nor no; all hosts go on one line", answer);
}

static int interview(struct setup *s, bool is_bare[HOSTS_MAX])
{
    CLEANUP(freep) char *hosts = ask("Which hosts keep the data? (one, three or five addresses)");
    int status = add_hosts(s, hosts, is_bare);
    struct stat input;
    char word[81];

    if (status == GO_ON && s->hosts.count == 0)
        return fail("no host was given; see conclave setup --help");
    if (status == GO_ON && !s->encrypt_given)
        return ask_for_encryption(s);
    /* No further question would notice a list with one host per line. */
    if (status == GO_ON && fstat(STDIN_FILENO, &input) == 0 && !S_ISCHR(input.st_mode) &&
        !S_ISSOCK(input.st_mode) && scanf("%80s", word) == 1)
        return fail("\"%s\" follows the answer; all hosts go on one line", word);
    return status;
}

/* ---- the file ---- */

static int write_file(const char *path, const char *text, mode_t mode)
{
    const struct group *group = geteuid() == 0 ? getgrnam(SERVICE_USER) : NULL;
    CLEANUP(freep) char *copy = xstrdup(path);
    CLEANUP(closep) int fd = -1;

    if (tree_make_parents(copy, 0755) == 0)
        fd = open(path, O_WRONLY | O_CREAT | O_TRUNC | O_NOFOLLOW | O_CLOEXEC, mode);
    if (fd < 0 || (group != NULL && fchown(fd, 0, group->gr_gid) < 0) ||
        dprintf(fd, "%s", text) < 0 || fsync(fd) < 0)
        return fail_at(path);
    return GO_ON;
}

static int read_back(const struct setup *s, char *path, struct settings *ret)
{
    char *argv[] = {"conclave", "--config-file", path, NULL};
    char *env[] = {s->state_dir != NULL ? "STATE_DIRECTORY=" STATE_DIR : NULL, NULL};
    CLEANUP(settings_error_fini) struct settings_error error = {0};
    enum settings_action action;

    if (settings_load(ret, 3, argv, env, &action, &error) < 0 ||
        (!ret->is_outside && drift_check(ret, true, &error) < 0))
        return fail("%s", error.text);
    return GO_ON;
}

/* A link keeps the owner and the mode, and never replaces an earlier copy. */
static int keep_copy(const char *path)
{
    for (unsigned int number = 1;; number++) {
        CLEANUP(freep) char *copy = xasprintf("%s.~%u~", path, number);

        if (linkat(AT_FDCWD, path, AT_FDCWD, copy, 0) == 0) {
            printf("The old file is kept as %s.\n", copy);
            return GO_ON;
        }
        if (errno != EEXIST)
            return fail_at(copy);
    }
}

/* The unit's sandbox makes every directory read-only that the unit does not name. */
static int prepare_data_dir(const char *dir)
{
    const struct passwd *user = getpwnam(SERVICE_USER);
    CLEANUP(freep) char *copy = xstrdup(dir);
    CLEANUP(freep) char *text = xasprintf(
        "[Unit]\nRequiresMountsFor=\"%s\"\n\n[Service]\nReadWritePaths=\"%s\"\n", dir, dir);

    if (tree_make_parents(copy, 0755) < 0 || (mkdir(dir, 0700) < 0 && errno != EEXIST))
        return fail_at(dir);
    if (datadir_is_foreign(dir))
        return fail("%s has other files in it; give the member a directory of its own", dir);
    if (chmod(dir, 0700) < 0 || (user != NULL && chown(dir, user->pw_uid, user->pw_gid) < 0))
        return fail_at(dir);
    return write_file(DROP_IN, text, 0644);
}

static void tell_members(const struct setup *s, const struct settings *settings,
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

static void tell_next(const struct setup *s, const struct settings *settings)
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

static int install(const struct setup *s, const enum host_place places[HOSTS_MAX])
{
    CLEANUP(freep) char *draft = xasprintf("%s.new", s->output);
    CLEANUP(settings_fini) struct settings settings = {0};
    CLEANUP(setup_file_fini) struct setup_file file = {0};
    CLEANUP(freep) char *why = NULL;
    int status;

    if (setup_file_make(s, &file, &why) < 0)
        return fail("%s", why);
    status = write_file(draft, file.text, 0640);
    if (status == GO_ON && file.exists && file.is_changed && !s->force)
        status = fail("%s exists and says something else; edit it, or change it with --force",
                      s->output);
    if (status == GO_ON)
        status = read_back(s, draft, &settings);
    if (status == GO_ON && s->data_dir != NULL && s->state_dir != NULL &&
        (!settings.is_outside || settings.awaited != NULL))
        status = prepare_data_dir(s->data_dir);
    if (status == GO_ON && file.exists && file.is_changed)
        status = keep_copy(s->output);
    if (status == GO_ON && file.is_changed &&
        (errno = -atomic_file_commit(draft, s->output, true)) != 0)
        status = fail_at(s->output);
    unlink(draft);
    if (status != GO_ON)
        return status;
    printf("Wrote %s%s.\n", s->output, file.is_changed ? "" : " before; it is unchanged");
    tell_members(s, &settings, places);
    if (file.notes.len != 0)
        fwrite(file.notes.data, 1, file.notes.len, stdout);
    tell_next(s, &settings);
    return EXIT_SUCCESS;
}

int setup_main(int argc, char **argv)
{
    struct setup s = {.output = USUAL_FILE, .encrypt = true};
    enum host_place places[HOSTS_MAX];
    bool is_bare[HOSTS_MAX] = {false};
    int status = read_flags(&s, argc, argv);

    umask(022); /* the service's user has to read what root writes here */
    if (strcmp(s.output, USUAL_FILE) == 0)
        s.state_dir = STATE_DIR;
    for (int i = optind; status == GO_ON && i < argc; i++)
        status = add_hosts(&s, argv[i], is_bare);
    if (status == GO_ON && s.hosts.count == 0)
        status = interview(&s, is_bare);
    if (status == GO_ON)
        status = check_hosts(&s.hosts, is_bare, places);
    return status == GO_ON ? install(&s, places) : status;
}
