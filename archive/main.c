/* conclave-archive: the command line. See README.md. */
#include <getopt.h>
#include <signal.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/stat.h>
#include "archive/commands.h"
#include "archive/store/outage.h"
#include "lib/cli/ctl_flags.h"
#include "lib/util/xmalloc.h"

static const char usage[] =
    "Usage: conclave-archive run   --settings FILE --state DIR [--durable-state DIR] [--period 8s]\n"
    "           [MEMBER]\n"
    "       conclave-archive check --settings FILE [MEMBER]\n"
    "       conclave-archive prune LOCATION --settings FILE --timeline NUMBER [--delete] [MEMBER]\n"
    "       conclave-archive list  LOCATION [--settings FILE] [--credentials-file FILE]... [--json]\n"
    "           [--overdue TIMELINE] [--with-text]\n"
    "       conclave-archive fetch LOCATION --output FILE [--to MOMENT] [--timeline NUMBER]\n"
    "           [--identity FILE]... [--authority-output FILE] [--settings FILE] [--json]\n"
    "           [--guess-leases] [--keys-only] [--credentials-file FILE]... [--period 8s]\n"
    "           [--allow-older-users]\n"
    "       conclave-archive changes LOCATION [--since MOMENT] [--to MOMENT] [--timeline NUMBER]\n"
    "           [--identity FILE] [--settings FILE]\n"
    "--timeout DURATION limits the wait for an unavailable bucket (10m with a LOCATION).\n"
    "MEMBER is --admin-socket PATH or --endpoints URL.\n";

/* Options are named by these letters, and the location by 'l'. */
static const struct option options[] = {
    {"settings", required_argument, NULL, 's'},
    {"state", required_argument, NULL, 'd'},
    {"durable-state", required_argument, NULL, 'u'},
    {"admin-socket", required_argument, NULL, 'a'},
    {"endpoints", required_argument, NULL, 'e'},
    {"period", required_argument, NULL, 'p'},
    {"output", required_argument, NULL, 'o'},
    {"since", required_argument, NULL, 'S'},
    {"to", required_argument, NULL, 't'},
    {"timeline", required_argument, NULL, 'n'},
    {"identity", required_argument, NULL, 'i'},
    {"credentials-file", required_argument, NULL, 'F'},
    {"authority-output", required_argument, NULL, 'c'},
    {"reason", required_argument, NULL, 'r'},
    {"overdue", required_argument, NULL, 'O'},
    {"guess-leases", no_argument, NULL, 'g'},
    {"allow-older-users", no_argument, NULL, 'U'},
    {"keys-only", no_argument, NULL, 'k'},
    {"delete", no_argument, NULL, 'D'},
    {"json", no_argument, NULL, 'j'},
    {"with-text", no_argument, NULL, 'x'},
    {"timeout", required_argument, NULL, 'T'},
    {"progress-fd", required_argument, NULL, 'P'},
    {"help", no_argument, NULL, 'h'},
    {NULL, 0, NULL, 0},
};

static const struct command {
    const char *name, *required, *optional;
    enum status (*run)(const struct arguments *a, struct io_error *e);
} commands[] = {
    {"run", "sd", "aepu", command_run},
    {"check", "s", "ae", command_check},
    {"list", "l", "sjxFO", command_list},
    {"fetch", "lo", "tnicsjgUkFp", command_fetch},
    {"backup", "sdenr", "", command_backup},
    {"rehearse", "lsdn", "pr", command_rehearse},
    {"note-trial", "lnt", "s", command_note_trial},
    {"prune", "lsn", "aeD", command_prune},
    {"changes", "l", "StnisF", command_changes},
};

static const char *const *read_words(int argc, char **argv, struct io_error *e)
{
    static const char *given['z' + 1];
    static struct buf identities, credentials_files;
    int code;

    opterr = 0;
    while ((code = getopt_long(argc, argv, "h", options, NULL)) != -1) {
        if (code == '?' || (optarg != NULL && *optarg == '\0')) {
            io_fail(e, IO_FAILED, "unknown flag, or one without a value: %s", argv[optind - 1]);
            return NULL;
        }
        given[code] = optarg != NULL ? optarg : "";
        if (code == 'i' || code == 'F')
            given[code] =
                ctl_lines_add(code == 'i' ? &identities : &credentials_files, given[code]);
    }
    if (argc - optind > 2) {
        io_fail(e, IO_FAILED, "unexpected argument \"%s\"", argv[optind + 2]);
        return NULL;
    }
    given['l'] = optind + 1 < argc ? argv[optind + 1] : NULL;
    return given;
}

static int check_words(const struct command *c, const char *const *given, struct io_error *e)
{
    for (const struct option *o = options;; o++) {
        int code = o->name != NULL ? o->val : 'l';
        bool is_required = strchr(c->required, code) != NULL;

        if (code == 'T' || code == 'P')
            continue;
        if (given[code] == NULL ? is_required : !is_required && strchr(c->optional, code) == NULL)
            return io_fail(e, IO_FAILED, "%s %s %s%s", c->name,
                           is_required ? "needs" : "does not take", o->name != NULL ? "--" : "",
                           o->name != NULL ? o->name : "a location");
        if (o->name == NULL)
            return 0;
    }
}

/* A caller that collects the errors names another descriptor for the notes. */
static int set_timeout(const char *const *given, struct io_error *e)
{
    CLEANUP(freep) char *why = NULL;
    int64_t ns;

    /* Commands with --state belong to the service, which reports an outage and does not wait. */
    if (given['T'] == NULL && (given['l'] == NULL || given['d'] != NULL))
        return 0;
    if (ctl_parse_duration(given['T'] != NULL ? given['T'] : "10m", &ns, &why) != 0 || ns < 0)
        return io_fail(e, IO_FAILED, "--timeout must be a duration, such as 10m");
    outage_set_timeout((uint64_t)ns / 1000000,
                       given['P'] != NULL ? (int)strtol(given['P'], NULL, 10) : fileno(stderr));
    return 0;
}

static enum status dispatch(int argc, char **argv, struct io_error *e)
{
    const char *const *given = read_words(argc, argv, e);
    const struct command *c = NULL;
    CLEANUP(freep) char *socket = NULL;
    CLEANUP(freep) char *why = NULL;
    int64_t period_ns = 0;

    if (given == NULL)
        return STATUS_USAGE;
    if (given['h'] != NULL) {
        fputs(usage, stdout);
        return STATUS_OK;
    }
    for (size_t i = 0; i < ARRAY_LEN(commands) && optind < argc; i++)
        if (strcmp(argv[optind], commands[i].name) == 0)
            c = &commands[i];
    if (c == NULL)
        return REFUSE(e, STATUS_USAGE, "expected run, check, list or fetch; see --help");
    if (check_words(c, given, e) != 0 || set_timeout(given, e) != 0)
        return STATUS_USAGE;
    if (ctl_parse_duration(given['p'] != NULL ? given['p'] : "8s", &period_ns, &why) != 0 ||
        period_ns < 50000000)
        return REFUSE(e, STATUS_USAGE, "--period must be a duration of at least 50ms");
    if (given['e'] != NULL && (given['a'] != NULL || strchr(given['e'], ',') != NULL))
        return REFUSE(e, STATUS_USAGE, "give one member, with --admin-socket or --endpoints");
    socket = xasprintf("unix://%s", given['a'] != NULL ? given['a'] : "/run/conclave/admin.sock");
    return c->run(&(struct arguments){.location = given['l'],
                                      .settings = given['s'],
                                      .state = given['d'],
                                      .durable = given['u'],
                                      .endpoint = given['e'] != NULL ? given['e'] : socket,
                                      .output = given['o'],
                                      .since = given['S'],
                                      .to = given['t'],
                                      .timeline = given['n'],
                                      .identity = given['i'],
                                      .credentials_file = given['F'],
                                      .authority_output = given['c'],
                                      .reason = given['r'],
                                      .overdue = given['O'],
                                      .period_ms = (uint64_t)period_ns / 1000000,
                                      .guesses_leases = given['g'] != NULL || given['k'] != NULL,
                                      .allows_older_users = given['U'] != NULL,
                                      .is_for_keys = given['k'] != NULL,
                                      .deletes = given['D'] != NULL,
                                      .adds_text = given['x'] != NULL,
                                      .json = given['j'] != NULL},
                  e);
}

int main(int argc, char **argv)
{
    struct io_error e = {0};
    enum status status;

    signal(SIGPIPE, SIG_IGN);
    signal(SIGXFSZ, SIG_IGN); /* a limit on file sizes is handled like a full disk */
    status = dispatch(argc, argv, &e);
    if (status == STATUS_OK && fflush(stdout) != 0)
        status = REFUSE(&e, STATUS_FAILED, "cannot write to standard output");
    if (status != STATUS_OK)
        fprintf(stderr, "Error: %s\n", e.text);
    return (int)status;
}
