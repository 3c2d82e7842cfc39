/* audit: who changed a key, from the audit logs, and whether they can tell (docs/reference/audit-format.md). */
#include <inttypes.h>
#include <stdlib.h>
#include <sys/stat.h>
#include "ctl/audit/log_files.h"
#include "ctl/audit/replay.h"
#include "ctl/audit/warnings.h"
#include "ctl/cmd.h"
#include "ctl/changes/export_file.h"
#include "ctl/print/print.h"
#include "lib/cli/ctl_text.h"
#include "lib/http/http_path.h"
#include "lib/util/clock.h"
#include "lib/util/xmalloc.h"

enum { CLUSTER_TIMEOUT_NS = 1000000000 }; /* The logs must be searchable while it is down. */

struct search {
    struct ctl *c;
    struct entries entries;
    struct buf warnings, gaps, text;
    uint64_t row_count;
    bool has_asked;
    Etcdserverpb__MemberListResponse *members; /* NULL: unknown */
    int64_t cluster_revision;                  /* 0: unknown */
};

static const struct {
    const char *name, *text;
} uncertainties[] = {
    [UNCERTAIN_RESULT] = {"result", "the result is unknown"},
    [UNCERTAIN_CUT] = {"cut", "the log has only the start of the key"},
    [UNCERTAIN_OMITTED] = {"omitted", "the line does not list them"},
    [UNCERTAIN_EXISTENCE] = {"existence", "if the key existed"},
    [UNCERTAIN_LEASE] = {"lease", "if the key still had the lease"},
};

/* ---- output ---- */

static const char *op_of(const struct entry *e, const struct change *c)
{
    if (c->op == CHANGE_DELETE || e->ended_lease != 0)
        return "delete";
    return c->op == CHANGE_PUT ? "put" : "write";
}

static const char *or_dash(const char *text)
{
    return *text != '\0' ? text : "-";
}

static void print_logged_key(const struct ctl *c, struct logged_key key)
{
    key_print(c, key.start);
    if (key.len != key.start.len)
        fputs("...", stdout);
}

static void print_keys(const struct ctl *ctl, const struct change *c)
{
    bool has_end = !bytes_eq(c->end.start, BYTES_LIT("\0"));

    if (!has_end && bytes_eq(c->key.start, c->end.start)) {
        fputs(c->op == CHANGE_OMITTED ? "some keys" : "all keys", stdout);
        return;
    }
    print_logged_key(ctl, c->key);
    if (!has_end) {
        fputs(" and all later keys", stdout);
    } else if (c->end.len != 0) {
        fputs(" up to ", stdout);
        print_logged_key(ctl, c->end);
    }
}

static void print_simple(void *user, const struct entry *e, const struct change *c,
                         enum uncertainty uncertainty)
{
    struct search *s = user;
    struct moment_text time = moment_format(e->time_us / 1000000 * 1000);
    char revision[24] = "-";

    if (s->row_count++ == 0)
        printf("%-*s  %-8s  %-10s  %-15s  %-11s  CHANGE\n", (int)strlen(time.text), "TIME",
               s->entries.is_v2 ? "INDEX" : "REVISION", "USER", "CLIENT", "METHOD");
    if (e->revision != 0)
        (void)snprintf(revision, sizeof(revision), "%" PRId64, e->revision);
    printf("%s  %-8s  %-10s  %-15s  %-11s  %s ", time.text, revision, or_dash(e->user),
           or_dash(e->client), or_dash(e->method), op_of(e, c));
    print_keys(s->c, c);
    if (e->ended_lease != 0)
        printf(", because lease %" PRIx64 " %s", e->ended_lease,
               e->is_expiry ? "expired" : "was revoked");
    else if (c->lease != 0)
        printf(" with lease %" PRIx64, c->lease);
    if (uncertainty != UNCERTAIN_NONE)
        printf(" (maybe: %s)", uncertainties[uncertainty].text);
    putchar('\n');
}

static void print_json(void *user, const struct entry *e, const struct change *c,
                       enum uncertainty uncertainty)
{
    struct search *s = user;
    struct buf *out = &s->text;

    buf_clear(out);
    buf_appendf(out, "%s\n{\"op\":\"%s\",", s->row_count++ != 0 ? "," : "", op_of(e, c));
    export_put_member(out, "key", c->key.start);
    if (c->end.len != 0) {
        buf_append_u8(out, ',');
        export_put_member(out, "range_end", c->end.start);
    }
    if (c->key.len != c->key.start.len)
        buf_appendf(out, ",\"key_bytes\":%zu", c->key.len);
    if (c->lease != 0)
        buf_appendf(out, ",\"lease\":\"%" PRIx64 "\"", c->lease);
    if (uncertainty != UNCERTAIN_NONE)
        buf_appendf(out, ",\"doubt\":\"%s\"", uncertainties[uncertainty].name);
    buf_appendf(out, ",\"line\":%s}", e->json);
    fwrite(out->data, 1, out->len, stdout);
}

static const char *next_text(const struct buf *texts, size_t *at)
{
    const char *text = *at < texts->len ? (const char *)texts->data + *at : NULL;

    *at += text != NULL ? strlen(text) + 1 : 0;
    return text;
}

static void print_json_texts(const char *name, const struct buf *texts)
{
    const char *text;

    printf(",\"%s\":[", name);
    for (size_t at = 0; (text = next_text(texts, &at)) != NULL;) {
        ctl_text_json_string(stdout, text);
        fputs(at < texts->len ? "," : "", stdout);
    }
    putchar(']');
}

static void print_summary(const struct search *s, size_t file_count)
{
    const struct entries *all = &s->entries;
    const char *text;

    fprintf(stderr, "Searched %zu log%s", file_count, file_count == 1 ? "" : "s");
    for (size_t at = 0, n = 0; (text = next_text(&all->servers, &at)) != NULL; n++) {
        CLEANUP(buf_fini) struct buf name = BUF_INIT;

        ctl_text_quote(&name, text, strlen(text));
        fprintf(stderr, "%s%.*s", n == 0 ? " of " : ", ", (int)name.len - 2, name.data + 1);
    }
    if (all->first_us != 0)
        fprintf(stderr, ", from %s to %s", moment_format(all->first_us / 1000000 * 1000).text,
                moment_format(all->last_us / 1000000 * 1000).text);
    fprintf(stderr, ".%s\n",
            s->has_asked ? "" : " Later changes through other members are in their own logs.");
    if (s->row_count == 0)
        fputs("No change was found. Behind a proxy with a namespace, give the key with that "
              "prefix.\n",
              stderr);
    if (all->other_api_count != 0)
        fputs("The v2 API has changes of such a key; --v2 shows them.\n", stderr);
}

/* ---- what may be missing ---- */

/* Before the logs are read, so that they can have caught up with this revision. */
static void ask_cluster(struct search *s)
{
    const Etcdserverpb__MemberListRequest list = ETCDSERVERPB__MEMBER_LIST_REQUEST__INIT;
    const Etcdserverpb__StatusRequest status = ETCDSERVERPB__STATUS_REQUEST__INIT;
    CLEANUP(grpc_error_fini) struct grpc_error error = {0};
    ProtobufCMessage *response;
    struct ctl *c = s->c;

    s->has_asked = c->is_quiet = c->defers_login = true;
    if (!ctl_args_given(c->args, "command-timeout"))
        c->command_ns = CLUSTER_TIMEOUT_NS;
    if (ctl_try(c, &etcd_method_member_list, &list, &response, &error) != 0) {
        WARN(&s->warnings,
             "the logs of other members may be missing, and the cluster does not tell (%s); "
             "--admin asks this host's member",
             error.message);
        return;
    }
    s->members = (Etcdserverpb__MemberListResponse *)(void *)response;
    if (!s->entries.is_v2 && ctl_try(c, &etcd_method_status, &status, &response, &error) == 0) {
        const Etcdserverpb__StatusResponse *r = (void *)response;

        s->cluster_revision = r->header != NULL ? r->header->revision : 0;
        ctl_answer_free(response);
    }
}

/* Returns whether revisions within the limits have no line. */
static bool warn_of_gaps(struct search *s)
{
    const struct entries *all = &s->entries;
    const struct coverage_gap *gaps = (const struct coverage_gap *)(void *)s->gaps.data;
    int64_t from = MAX(all->before_revision + 1, all->since.revision), first = 0, count = 0;
    int64_t to = all->until.revision != 0   ? all->until.revision
                 : all->after_revision != 0 ? all->after_revision - 1
                                            : INT64_MAX;
    int64_t last = MAX(all->coverage.last, 1);
    bool is_short = last < MIN(s->cluster_revision, to);

    for (size_t i = 0; i < s->gaps.len / sizeof(*gaps); i++) {
        int64_t low = MAX(gaps[i].first, from), high = MIN(gaps[i].last, to);

        if (low <= high && gaps[i].last < all->coverage.first) {
            WARN(&s->warnings, "the logs begin at revision %" PRId64, all->coverage.first);
        } else if (low <= high) {
            first = first != 0 ? first : low;
            count += high - low + 1;
        }
    }
    if (count != 0)
        WARN(&s->warnings,
             "no line has revision %" PRId64 " (%" PRId64 " such revisions in all): a member's log "
             "or a rotated file is missing, lines were lost, or a result is unknown",
             first, count);
    if (is_short)
        WARN(&s->warnings, "the logs end at revision %" PRId64 ", and the cluster is at %" PRId64,
             last, s->cluster_revision);
    else if (!all->is_v2 && all->since.revision > last + 1) /* such as 1355 for 13:55 */
        WARN(&s->warnings, "the logs end at revision %" PRId64 ", and --since is revision %" PRId64,
             last, all->since.revision);
    return count != 0 || is_short || (all->coverage.first > MAX(from, 2));
}

static void add_warnings(struct search *s, uint64_t unlisted_count)
{
    const struct entries *all = &s->entries;

    if (all->first_us == 0)
        WARN(&s->warnings, "the logs have no lines");
    /* An idle member has no lines either, so this matters only if something may be missing. */
    if ((warn_of_gaps(s) || s->cluster_revision == 0) && s->members != NULL)
        for (size_t i = 0; i < s->members->n_members; i++) {
            const char *name = s->members->members[i]->name;

            if (*name != '\0' && !entries_have_server(all, name))
                WARN(&s->warnings, "no line is from the member %s; add its log with --log", name);
        }
    if (all->dropped_count != 0)
        WARN(&s->warnings, "servers dropped %" PRIu64 " lines", all->dropped_count);
    if (unlisted_count != 0)
        WARN(&s->warnings, "%" PRIu64 " leases ended whose lines do not list their keys",
             unlisted_count);
    if (all->is_by_time)
        WARN(&s->warnings, "the order is by time, because revisions repeat or go back: the logs "
                           "span a restore, a change of the clock, or several clusters");
    if (all->is_v2)
        WARN(&s->warnings, "the expiry of a v2 key is not recorded");
}

/* ---- the command ---- */

static struct moment limit_of(const struct ctl_args *a, const char *flag)
{
    struct moment moment = {0};
    char *why;

    if (ctl_args_given(a, flag) &&
        moment_parse(ctl_args_string(a, flag), clock_unix_ns() / 1000000, &moment, &why) != 0)
        ctl_die(CTL_EXIT_BAD_ARGS, "--%s: %s", flag, why);
    if (moment.time_ms != 0)
        fprintf(stderr, "Searching %s %s.\n", flag, moment_format(moment.time_ms).text);
    return moment;
}

/* The log has v2 keys as absolute paths, whatever the client wrote. */
static void clean_v2_range(const struct ctl_args *a, struct key_range *range, struct buf *path)
{
    static ProtobufCBinaryData end; /* lives as long as the range */

    if (a->argc != 1 || ctl_args_bool(a, "from-key"))
        return;
    (range->end.len != 0 ? http_clean_path : v2_path_clean)(path, bytes_str(a->argv[0]));
    range->key = key_data(buf_bytes(path));
    if (range->end.len != 0)
        range->end = end = ctl_prefix_end(range->key);
}

static void read_logs(struct log_files *files, const char *places)
{
    CLEANUP(freep) char *copy = xstrdup(places);

    for (char *rest = copy, *place; (place = strsep(&rest, "\n")) != NULL;)
        if (*place != '\0')
            log_files_read(files, place);
    if (files->read_count + files->failed_count == 0)
        ctl_die(CTL_EXIT_ERROR, "no audit log was found in \"%s\"", places);
}

static int run_audit(struct ctl *c, struct ctl_args *a)
{
    struct search s = {.c = c,
                       .entries = {.range = key_range_of_args(a), .is_v2 = ctl_args_bool(a, "v2")}};
    struct entries *all = &s.entries;
    struct log_files files = {.take_line = entries_take_line, .user = all, .warnings = &s.warnings};
    CLEANUP(buf_fini) struct buf v2_path = BUF_INIT;
    CLEANUP(freep) char *own = NULL;
    struct stat st;
    const char *text;

    all->since = limit_of(a, "since");
    all->until = limit_of(a, "until");
    if ((all->until.time_ms != 0 && all->since.time_ms > all->until.time_ms) ||
        (all->until.revision != 0 && all->since.revision > all->until.revision))
        ctl_die(CTL_EXIT_BAD_ARGS, "--since is after --until");
    if (all->until.time_ms != 0 && all->until.time_ms % 1000 == 0)
        all->until.time_ms += 999; /* The output has whole seconds, which can be pasted. */
    if (all->is_v2)
        clean_v2_range(a, &all->range, &v2_path);
    ctl_globals(c);
    all->keeps_json = c->format == CTL_FORMAT_JSON;
    print_require_simple_or_json(c);
    /* From "--log *.log KEY", the shell makes a range. */
    if (ctl_args_given(a, "log") && a->argc == 2 && stat(a->argv[0], &st) == 0 &&
        S_ISREG(st.st_mode))
        fprintf(stderr, "Warning: %s is taken as a key. Repeat --log for each file.\n", a->argv[0]);
    if (!ctl_args_given(a, "log"))
        own = log_files_configured(ctl_args_string(a, "config-file"));
    /* Logs that were named may be those of any cluster. */
    if (own != NULL || ctl_args_given(a, "endpoints") || ctl_args_bool(a, "admin"))
        ask_cluster(&s);
    read_logs(&files, own != NULL ? own : ctl_args_string(a, "log"));
    entries_sort(all);
    coverage_gaps(&all->coverage, &s.gaps);
    if (all->keeps_json)
        fputs("{\"changes\":[", stdout);
    add_warnings(&s,
                 replay(all, buf_bytes(&s.gaps), all->keeps_json ? print_json : print_simple, &s));
    if (all->keeps_json) {
        printf("\n],\"last_revision\":%" PRId64, all->coverage.last);
        if (s.cluster_revision != 0)
            printf(",\"cluster_revision\":%" PRId64, s.cluster_revision);
        print_json_texts("servers", &all->servers);
        print_json_texts("warnings", &s.warnings);
        fputs("}\n", stdout);
    }
    ctl_flush();
    print_summary(&s, files.read_count);
    for (size_t at = 0; (text = next_text(&s.warnings, &at)) != NULL;)
        fprintf(stderr, "%s  - %s\n",
                (const uint8_t *)text == s.warnings.data
                    ? "Warning: the answer may be incomplete:\n"
                    : "",
                text);
    ctl_answer_free(s.members);
    entries_fini(all);
    log_files_fini(&files);
    buf_fini(&s.warnings);
    buf_fini(&s.gaps);
    buf_fini(&s.text);
    return files.failed_count != 0 ? CTL_EXIT_ERROR : CTL_EXIT_SUCCESS;
}

static const struct ctl_flag audit_flags[] = {
    CTL_STRING("config-file", "/etc/conclave/conclave.yml",
               "without --log, search the audit-log of this configuration"),
    CTL_BOOL("from-key", "all keys from <key> on, in byte order"),
    {.name = "log",
     .type = CTL_FLAG_LINES,
     .initial = "",
     .usage = "a log with its rotated files, a directory of logs, - or journal; may be repeated"},
    CTL_BOOL("prefix", "all keys that begin with <key>"),
    CTL_STRING("since", "", "only changes from this revision or time on"),
    CTL_STRING("until", "", "only changes up to this revision or time"),
    CTL_BOOL("v2", "search the keys of the v2 API"),
    CTL_FLAGS_END};
const struct ctl_command cmd_audit = {
    .use = "audit [options] <key> [range_end]",
    .summary = "Show who changed a key, from the audit logs",
    .description = "Each member records the requests that it received, so give the logs of all\n"
                   "members. A warning says when the answer may be incomplete.\n\n"
                   "--since and --until take\n" MOMENT_FORMS ".",
    .flags = audit_flags,
    .run = run_audit,
    .needs_whole_name = true,
};
