/*
 * `conclave setup`. The new file is read back as a start would read it before it takes its place,
 * so setup never leaves a configuration that the member refuses. The same line may be run again.
 */
#include "supervisor/setup.h"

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
#include "lib/util/go_text.h"
#include "lib/util/tree.h"
#include "lib/util/xmalloc.h"
#include "supervisor/datadir.h"
#include "supervisor/hosts.h"
#include "supervisor/settings.h"

#define USUAL_FILE "/etc/conclave/conclave.yml"
#define DROP_IN "/etc/systemd/system/conclave.service.d/data-dir.conf"
#define SERVICE_USER "conclave"

enum { EXIT_USAGE = 2, GO_ON = -1 };

struct setup {
    struct hosts hosts;
    const char *name, *data_dir, *output;
    bool encrypt, encrypt_given, join, force;
};

static const char usage[] =
    "Usage: conclave setup [flags] [NAME=]HOST...\n"
    "\n"
    "Writes the configuration of a cluster whose data is kept on these hosts. Run the same line on\n"
    "every machine; those that are not listed get only a proxy. Without hosts, setup asks for them.\n"
    "\n"
    "  --name NAME      name of the cluster, which sets it apart from others (default conclave)\n"
    "  --encrypt=false  no TLS between the members\n"
    "  --data-dir DIR   keep the data there, and let conclave.service write to it\n"
    "  --join           this host joins a running cluster, after conclavectl member add\n"
    "  --output FILE    default " USUAL_FILE "\n"
    "  --force          replace a file that says something else\n";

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

static int add_hosts(struct setup *s, char *words)
{
    const char *word;

    while ((word = strsep(&words, " ,\t\r\n")) != NULL) {
        CLEANUP(freep) char *named = xasprintf("n%zu=%s", s->hosts.count + 1, word);
        CLEANUP(freep) char *why = NULL;

        if (*word != '\0' &&
            hosts_add(&s->hosts, strchr(word, '=') != NULL ? word : named, &why) < 0)
            return fail("%s", why);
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

static int interview(struct setup *s)
{
    CLEANUP(freep) char *hosts = ask("Which hosts keep the data? (one, three or five addresses)");
    CLEANUP(freep) char *answer = NULL;
    int status = add_hosts(s, hosts);

    if (status == GO_ON && s->hosts.count == 0)
        return fail("no host was given; see conclave setup --help");
    if (status != GO_ON || s->encrypt_given)
        return status;
    answer = ask("Encrypt between them? [Y/n]");
    if (*answer != '\0' && strchr("YyNn", *answer) == NULL)
        return fail("\"%s\" is neither yes nor no", answer);
    s->encrypt = *answer != 'n' && *answer != 'N';
    return GO_ON;
}

/* ---- the file ---- */

/* A JSON string is a YAML string, too. */
static void put_line(struct buf *b, const char *indent, const char *key, const char *value)
{
    buf_appendf(b, "%s%s: ", indent, key);
    if (*value != '\0' && value[strspn(value, "abcdefghijklmnopqrstuvwxyz0123456789./_")] == '\0' &&
        strcmp(value, "null") != 0)
        buf_append_bytes(b, bytes_str(value));
    else
        go_text_json(b, bytes_str(value));
    buf_append_u8(b, '\n');
}

static char *make_text(const struct setup *s, bool with_compaction)
{
    struct buf b = BUF_INIT;

    buf_appendf(
        &b,
        "# The same on every host. Every flag of `conclave --help` may be added as a key.\ncluster:\n");
    put_line(&b, "  ", "name", s->name);
    put_line(&b, "  ", "encrypt", s->encrypt ? "true" : "false");
    buf_appendf(&b, "  members:\n");
    for (size_t i = 0; i < s->hosts.count; i++)
        put_line(&b, "    ", s->hosts.list[i].name, s->hosts.list[i].address);
    if (s->data_dir != NULL)
        put_line(&b, "", "data-dir", s->data_dir);
    if (s->join)
        put_line(&b, "", "initial-cluster-state", "existing");
    buf_appendf(&b, "# Web pages of other origins may not use the store.\ncors: []\n");
    if (with_compaction)
        buf_appendf(&b, "# Keep a day of history, or less when the quota nears.\n"
                        "auto-compaction-retention: 24h\nquota-auto-compaction: true\n");
    buf_append_u8(&b, '\0');
    return (char *)b.data;
}

static bool would_change(const char *path, const char *text)
{
    CLEANUP(closep) int fd = open(path, O_RDONLY | O_CLOEXEC);
    CLEANUP(freep) char *old = xcalloc(1, strlen(text) + 2);

    if (fd < 0)
        return errno != ENOENT;
    return read(fd, old, strlen(text) + 1) < 0 || strcmp(old, text) != 0;
}

static bool lacks_line(const char *path, const char *wanted)
{
    FILE *f = fopen(path, "re");
    CLEANUP(freep) char *line = NULL;
    size_t size = 0;
    bool found = false;

    if (f == NULL)
        return false;
    while (!found && getline(&line, &size, f) >= 0)
        found = strncmp(line, wanted, strlen(wanted)) == 0;
    fclose(f);
    return !found;
}

/* A cluster that was set up without compaction settings may rely on its history, and one member
 * with them would compact it for all. So neither running the same command again nor replacing a
 * member adds them. */
static char *choose_text(const struct setup *s)
{
    CLEANUP(freep) char *plain = make_text(s, false);

    if (s->join && lacks_line(s->output, "quota-auto-compaction: true")) {
        printf("Note: %s gets no compaction settings; copy those of the other members.\n",
               s->output);
        return TAKE(plain);
    }
    if (s->join)
        printf("Note: the compaction settings in %s affect the whole cluster; make them match "
               "those of the other members.\n",
               s->output);
    if (s->force || access(s->output, F_OK) != 0 || would_change(s->output, plain))
        return make_text(s, true);
    printf("Note: %s keeps all history; --force adds automatic compaction.\n", s->output);
    return TAKE(plain);
}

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

static int read_back(char *path, struct settings *ret)
{
    char *argv[] = {"conclave", "--config-file", path, NULL}, *env[] = {NULL};
    CLEANUP(settings_error_fini) struct settings_error error = {0};
    enum settings_action action;

    return settings_load(ret, 3, argv, env, &action, &error) < 0 ? fail("%s", error.text) : GO_ON;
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

static void tell_next(const struct setup *s, const struct settings *settings)
{
    printf("Wrote %s.\n", s->output);
    if (s->hosts.count % 2 == 0)
        printf("Note: %zu members survive no more failures than %zu.\n", s->hosts.count,
               s->hosts.count - 1);
    if (settings->is_outside)
        printf("This host has none of these addresses: it runs only the proxy.\n");
    else
        printf("This host is member %s, with the peer URL %s.\n", settings_text(settings, "name"),
               settings_text(settings, "initial-advertise-peer-urls"));
    if (strcmp(s->output, USUAL_FILE) == 0)
        printf("Next: %ssystemctl start conclave conclave-proxy\n",
               s->data_dir != NULL ? "systemctl daemon-reload; " : "");
}

static int install(const struct setup *s)
{
    CLEANUP(freep) char *text = choose_text(s);
    CLEANUP(freep) char *draft = xasprintf("%s.new", s->output);
    CLEANUP(settings_fini) struct settings settings = {0};
    int status = write_file(draft, text, 0640);

    if (status == GO_ON && !s->force && would_change(s->output, text))
        status = fail("%s exists and says something else; edit it, or replace it with --force",
                      s->output);
    if (status == GO_ON)
        status = read_back(draft, &settings);
    if (status == GO_ON && s->data_dir != NULL && !settings.is_outside &&
        strcmp(s->output, USUAL_FILE) == 0)
        status = prepare_data_dir(s->data_dir);
    if (status == GO_ON && rename(draft, s->output) < 0)
        status = fail_at(s->output);
    if (status != GO_ON) {
        unlink(draft);
        return status;
    }
    tell_next(s, &settings);
    return EXIT_SUCCESS;
}

int setup_main(int argc, char **argv)
{
    struct setup s = {.name = "conclave", .output = USUAL_FILE, .encrypt = true};
    int status = read_flags(&s, argc, argv);

    umask(022); /* the service's user has to read what root writes here */
    for (int i = optind; status == GO_ON && i < argc; i++)
        status = add_hosts(&s, argv[i]);
    if (status == GO_ON && s.hosts.count == 0)
        status = interview(&s);
    return status == GO_ON ? install(&s) : status;
}
