/* Collects findings and prints them with the verdict and the advice. */
#include "lib/survey/report.h"

#include <stdarg.h>
#include <stdlib.h>
#include <string.h>
#include "lib/trust/fields.h"
#include "lib/util/xmalloc.h"

static const char *const grades[] = {"skipped", "ok", "warning", "failed"};

static const struct {
    const char *name, *advice;
} checks[CHECK_COUNT] = {
    [CHECK_THIS_HOST] = {"this-host", ""}, /* The survey has the advice. */
    [CHECK_WAY_BACK] = {"way-back",
                        "Settle this first: it can be the cause of the other failures."},
    [CHECK_QUORUM] = {"quorum", "Check --endpoints, and start a majority of the members."},
    [CHECK_MEMBERS] = {"members", "See `systemctl status conclave` there, and check the firewall."},
    [CHECK_SPLIT] =
        {"split",
         "Each side with a quorum accepts writes. Decide which has the right data, stop the "
         "members of the other, and replace them (docs/identity.md)."},
    [CHECK_REDUNDANCY] = {"redundancy",
                          "Bring the missing members back, or replace them (docs/operations.md)."},
    [CHECK_LEARNERS] =
        {"learners",
         "Unless it is joining right now, promote it or remove it (docs/membership.md)."},
    [CHECK_OPEN] =
        {"open",
         "Require certificates on every port that other hosts reach, or enable authentication "
         "for the client ports (docs/access.md)."},
    [CHECK_BACKUP] = {"backup",
                      "On a member, run `systemctl enable --now conclave-backup.timer` and "
                      "`systemctl start conclave-backup.service`."},
    [CHECK_CONFIG] = {"config",
                      "Correct /etc/conclave/conclave.yml; it counts from the next start."},
    [CHECK_RESTART] = {"restart", "Restart the member when the cluster can spare it "
                                  "(docs/packages.md), or undo the change."},
    [CHECK_UNFINISHED] =
        {"unfinished",
         "If that names a command of Conclave, repeat it: it continues, or says what is left to do."},
    [CHECK_PROXY] = {"proxy", "See `systemctl status conclave-proxy`."},
    [CHECK_RENEWAL] = {"renewal", "See `systemctl status conclave-trust` here and on the members."},
    [CHECK_ROTATION] = {"ca-rotation",
                        "Start the hosts that it waits for, and issue those clients' certificates "
                        "again (docs/certificates.md)."},
    [CHECK_HOSTS] =
        {"hosts",
         "Start a standby that is off. For a host that should have no part in the cluster, run `conclave remove NAME` on a member."},
    [CHECK_ACCESS] = {"access",
                      "Give --user and the TLS flags; /metrics must be at the client URL."},
    [CHECK_ALARMS] =
        {"alarms", "NOSPACE: delete keys that you can spare, and run `conclavectl compaction "
                   "--physical REVISION` with the current one. CORRUPT: replace the member. Then "
                   "run `conclavectl alarm disarm`. Give both the flags of this command."},
    [CHECK_V2_ACCESS] = {"v2-access",
                         "Enable v2 auth and revoke the role guest, or set enable-v2: false."},
    [CHECK_REPAIRS] = {"repairs", "That member found corruption. Check its log and its disk."},
    [CHECK_SYNC] = {"disk-sync",
                    "Writes wait for this. Give the WAL an SSD of its own: stop the member, move "
                    "its *.wal files there, and set wal-dir."},
    [CHECK_ROUND_TRIP] =
        {"round-trip", "Raise heartbeat-interval to this, and election-timeout to ten times it."},
    [CHECK_CLOCK] = {"clock", "Run `timedatectl set-ntp true` on both hosts."},
    [CHECK_FILES] = {"open-files", "Raise LimitNOFILE, or find the client that leaks connections."},
    [CHECK_QUOTA] =
        {"quota", "Delete keys, compact, set quota-auto-compaction, or raise quota-backend-bytes."},
    [CHECK_SPACE] = {"disk-space", "Free some space, or lower quota-backend-bytes."},
    [CHECK_CERTIFICATES] = {"certificates",
                            "Renew the certificate or its authority; no restart is needed."},
    [CHECK_VERSIONS] = {"versions", "Finish the upgrade, one member at a time."},
    [CHECK_PREFIXES] = {"hot-prefixes", "See what is written with `conclavectl watch --prefix "
                                        "PREFIX` and the flags of this command."},
    [CHECK_LOCAL_SYNC] = {"local-sync", "Choose a writable directory on an SSD (--dir)."},
    [CHECK_LOCAL_SPACE] = {"local-space", "Choose a larger disk, or lower quota-backend-bytes."},
    [CHECK_LOCAL_FILES] = {"local-files",
                           "Raise `ulimit -Hn`, or use the systemd unit, which sets its own."},
};

void report_add(struct report *r, enum check check, enum grade grade, double badness,
                const char *fmt, ...)
{
    struct report_line *line = &r->lines[check];
    char text[1024];
    va_list args;

    va_start(args, fmt);
    vsnprintf(text, sizeof(text), fmt, args);
    va_end(args);
    /* Names and errors come from the network and must not control the terminal. */
    for (char *p = text; *p != '\0'; p++)
        if (*p < ' ' || *p > '~')
            *p = '?';
    if (line->findings == NULL) {
        line->findings = json_array();
        line->subjects = json_array();
    }
    json_array_append_new(line->subjects,
                          json_string_nocheck(r->subject != NULL ? r->subject : ""));
    json_array_append_new(line->findings,
                          json_pack("{ssss}", "status", grades[grade], "text", text));
    line->problem_count += grade > GRADE_OK;
    if (line->text != NULL &&
        (grade < line->grade || (grade == line->grade && badness <= line->badness)))
        return;
    free(line->text);
    line->text = xstrdup(text);
    line->grade = grade;
    line->badness = badness;
}

void report_add_named(struct report *r, const char *check, const char *grade, const char *text)
{
    for (size_t i = 0; i < CHECK_COUNT; i++)
        for (size_t k = 0; k < ARRAY_LEN(grades); k++)
            if (strcmp(checks[i].name, check) == 0 && strcmp(grades[k], grade) == 0)
                report_add(r, (enum check)i, (enum grade)k, 0, "%s", text);
}

void report_advise(struct report *r, enum check check, const char *advice)
{
    r->lines[check].advice = advice;
}

static const char *advice_of(const struct report *r, size_t check)
{
    return r->lines[check].advice != NULL ? r->lines[check].advice : checks[check].advice;
}

json_t *report_list_findings(const struct report *r)
{
    json_t *list = json_array();

    for (size_t i = 0; i < CHECK_COUNT; i++)
        for (size_t k = 0; k < json_array_size(r->lines[i].findings); k++) {
            const json_t *f = json_array_get(r->lines[i].findings, k);
            bool has_failed = field_is(f, "status", grades[GRADE_FAILED]);

            if (field_is(f, "status", grades[GRADE_SKIPPED]))
                continue;
            json_array_append_new(
                list, json_pack("{ss ss sO ss ss}", "check", checks[i].name, "level",
                                has_failed ? "failure" : field_text(f, "status"), "subject",
                                json_array_get(r->lines[i].subjects, k), "text",
                                field_text(f, "text"), "advice",
                                field_is(f, "status", grades[GRADE_OK]) ? "" : advice_of(r, i)));
        }
    return list;
}

static void print_as_json(const struct report *r, enum grade verdict)
{
    json_t *all = json_object();
    json_t *root = json_pack("{ssso}", "verdict", grades[verdict], "checks", all);

    for (size_t i = 0; i < CHECK_COUNT; i++) {
        const struct report_line *line = &r->lines[i];
        const char *advice = line->grade > GRADE_OK ? advice_of(r, i) : NULL;

        if (line->text != NULL)
            json_object_set_new(all, checks[i].name,
                                json_pack("{ss ss ss* sO}", "status", grades[line->grade], "text",
                                          line->text, "advice", advice, "findings",
                                          line->findings));
    }
    json_dumpf(root, stdout, JSON_COMPACT);
    putchar('\n');
    json_decref(root);
}

static void print_lines(const struct report *r, enum grade grade)
{
    for (size_t i = 0; i < CHECK_COUNT; i++) {
        const struct report_line *line = &r->lines[i];

        if (line->text == NULL || line->grade != grade)
            continue;
        printf("%-8s %-13s %s", grades[grade], checks[i].name, line->text);
        if (line->problem_count > 1)
            printf(" (%u more in -w json)", line->problem_count - 1);
        putchar('\n');
        if (grade > GRADE_OK)
            printf("%-8s -> %s\n", "", advice_of(r, i));
    }
}

static void print_as_text(const struct report *r, enum grade verdict)
{
    const char *separator = verdict == GRADE_FAILED ? "FAILED: " : "WARNING: ";

    for (size_t i = 0; i < CHECK_COUNT && verdict > GRADE_OK; i++)
        if (r->lines[i].grade == verdict) {
            printf("%s%s", separator, checks[i].name);
            separator = ", ";
        }
    puts(verdict == GRADE_OK ? "OK: no problem found\n" : "\n");
    for (int grade = GRADE_FAILED; grade >= GRADE_SKIPPED; grade--)
        print_lines(r, (enum grade)grade);
}

int report_print(const struct report *r, bool as_json)
{
    enum grade verdict = GRADE_OK;

    for (size_t i = 0; i < CHECK_COUNT; i++)
        verdict = MAX(verdict, r->lines[i].grade);
    if (as_json)
        print_as_json(r, verdict);
    else
        print_as_text(r, verdict);
    return (int)verdict - GRADE_OK;
}

void report_fini(struct report *r)
{
    for (size_t i = 0; i < CHECK_COUNT; i++) {
        free(r->lines[i].text);
        json_decref(r->lines[i].findings);
        json_decref(r->lines[i].subjects);
    }
}
