/* See access.h. */
#include "admin/offsite/access.h"

#include <assert.h>
#include <ctype.h>
#include <limits.h>
#include <stdlib.h>
#include <unistd.h>
#include "admin/cli/output.h"
#include "lib/cli/password.h"
#include "lib/offsite/settings.h"
#include "lib/stream/source.h"
#include "lib/trust/files.h"
#include "lib/util/json_fields.h"
#include "lib/util/text.h"
#include "lib/util/xmalloc.h"

enum { FILE_BYTES_MAX = 512 << 10, WORDS_MAX = 32 };

/* Of two variables for one field, the later one wins. */
static const struct {
    const char *name, *field;
} variables[] = {
    {"AWS_ACCESS_KEY_ID", "access_key_id"},
    {"AWS_SECRET_ACCESS_KEY", "secret_access_key"},
    {"AWS_SESSION_TOKEN", "session_token"},
    {"AWS_DEFAULT_REGION", "region"},
    {"AWS_REGION", "region"},
    {"AWS_ENDPOINT_URL", "endpoint"},
    {"AWS_ENDPOINT_URL_S3", "endpoint"},
    {"AWS_CA_BUNDLE", "ca_bundle"},
};

bool access_is_bucket(const char *location)
{
    return starts_with(location, "s3://");
}

int access_read_settings(const char *trust_dir, json_t **ret)
{
    struct trust_error e;

    *ret = trust_file_read_json(trust_dir, OFFSITE_SETTINGS_FILE, &e);
    if (*ret != NULL || e.code == TRUST_NOT_FOUND)
        return 0;
    return admin_fail("%s%s", e.text, geteuid() != 0 ? "; run this command as root" : "");
}

static int read_text(const char *path, struct buf *ret)
{
    struct io_error e;
    CLEANUP(source_freep) struct source *in = source_open(path, &e);

    if (in == NULL || source_read_all(in, FILE_BYTES_MAX, ret, &e) < 0)
        return admin_fail("%s: %s", path, e.text);
    buf_append_u8(ret, '\0');
    return 0;
}

static int set_text(json_t *object, const char *field, const char *text, const char *origin)
{
    if (*text != '\0' && json_object_set_new(object, field, json_string(text)) < 0)
        return admin_fail("%s is not valid UTF-8", origin);
    return 0;
}

static char *trim(char *text, const char *blanks)
{
    char *end;

    text += strspn(text, blanks);
    for (end = text + strlen(text); end > text && strchr(blanks, end[-1]) != NULL; end--)
        end[-1] = '\0';
    return text;
}

/* Reads a shell's or systemd's environment file, or ~/.aws/credentials with one profile. */
static int read_file(const char *path, json_t *values)
{
    CLEANUP(buf_fini) struct buf text = BUF_INIT;

    if (read_text(path, &text) < 0)
        return -1;
    for (char *rest = (char *)text.data, *line; (line = strsep(&rest, "\n")) != NULL;) {
        char *name = trim(strsep(&line, "="), " \t");

        name += starts_with(name, "export ") ? strlen("export ") : 0;
        for (char *c = name; *c != '\0'; c++)
            *c = (char)toupper((unsigned char)*c);
        if (line == NULL || !starts_with(name, "AWS_"))
            continue;
        if (json_object_get(values, name) != NULL)
            return admin_fail("%s sets a variable twice; give a file with one profile", path);
        if (set_text(values, name, trim(line, " \t\r\"'"), path) < 0)
            return -1;
    }
    return json_object_size(values) > 0 ? 0 : admin_fail("%s sets no AWS_* variable", path);
}

static int read_variables(const char *file, json_t *given)
{
    json_auto_t *values = json_object();
    CLEANUP(buf_fini) struct buf bundle = BUF_INIT;

    if (*file != '\0' && read_file(file, values) < 0)
        return -1;
    for (size_t i = 0; i < ARRAY_LEN(variables); i++) {
        const char *name = variables[i].name;
        const char *value = *file != '\0' ? field_text(values, name) : getenv(name);

        if (value != NULL && set_text(given, variables[i].field, value, name) < 0)
            return -1;
    }
    if (strchr(field_text(given, "endpoint"), '@') != NULL)
        return admin_fail("AWS_ENDPOINT_URL must not contain credentials");
    if (field_is(given, "access_key_id", "") != field_is(given, "secret_access_key", ""))
        return admin_fail("set both AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY");
    if (field_is(given, "ca_bundle", ""))
        return 0;
    if (read_text(field_text(given, "ca_bundle"), &bundle) < 0)
        return -1;
    if (strstr((const char *)bundle.data, "CERTIFICATE-----") == NULL)
        return admin_fail("the file of AWS_CA_BUNDLE has no certificate in PEM format");
    return set_text(given, "ca_bundle", (const char *)bundle.data, "the file of AWS_CA_BUNDLE");
}

static int ask_for_credentials(json_t *given, bool has_some)
{
    const char *why = NULL;
    CLEANUP(freep) char *id = NULL, *secret = NULL;

    if (isatty(STDIN_FILENO))
        id = password_ask(
            stderr,
            has_some ? "Access key ID (empty to keep the present one): " : "Access key ID: ", &why);
    if (id != NULL && *id != '\0')
        secret = password_ask(stderr, "Secret access key: ", &why);
    else if (has_some && why == NULL)
        return 0;
    if (secret == NULL || *secret == '\0')
        return admin_fail(
            "the bucket needs credentials: set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, or give --credentials-file");
    return set_text(given, "access_key_id", id, "the key ID") < 0
               ? -1
               : set_text(given, "secret_access_key", secret, "the key");
}

static bool is_same_bucket(const json_t *settings, const char *location, const json_t *given)
{
    const char *old = field_text(settings, "location");
    size_t len = strlen("s3://") + strcspn(location + strlen("s3://"), "/");

    return strncmp(old, location, len) == 0 && (old[len] == '/' || old[len] == '\0') &&
           (field_is(given, "endpoint", "") ||
            field_is(given, "endpoint", field_text(settings, "endpoint")));
}

int access_gather(json_t *settings, const char *location, const char *file, bool offers_change)
{
    json_auto_t *given = json_object();
    bool is_bucket = access_is_bucket(location), has_some;

    /* A secret may contain a slash, so its "@" need not be in the bucket's name. */
    if (is_bucket &&
        strcspn(location + strlen("s3://"), ":@") < strcspn(location + strlen("s3://"), "/"))
        return admin_fail_usage("the location must not contain credentials");
    if (set_text(given, "location", location, "the location") < 0 ||
        (is_bucket && read_variables(file, given) < 0))
        return -1;
    if (!is_bucket || !is_same_bucket(settings, location, given))
        for (size_t i = 0; i < ARRAY_LEN(variables); i++)
            json_object_del(settings, variables[i].field);
    has_some = !field_is(settings, "access_key_id", "");
    if (is_bucket && field_is(given, "access_key_id", "") && (!has_some || offers_change) &&
        ask_for_credentials(given, has_some) < 0)
        return -1;
    if (!field_is(given, "access_key_id", ""))
        offsite_settings_drop_secrets(settings);
    else
        offsite_settings_drop_secrets(given);
    json_object_update(settings, given);
    return 0;
}

static uint64_t timeout_ms = 10 * 60 * 1000;

void access_set_timeout(uint64_t ms)
{
    timeout_ms = ms;
}

int access_run_archive(const json_t *settings, const char *const *words, struct admin_run run)
{
    CLEANUP(freep) char *text = json_dumps(settings, JSON_COMPACT);
    CLEANUP(closep) int progress_fd = dup(STDERR_FILENO);
    CLEANUP(freep) char *progress = xasprintf("--progress-fd=%d", progress_fd);
    CLEANUP(freep) char *timeout = xasprintf("--timeout=%jums", (uintmax_t)timeout_ms);
    const char *argv[WORDS_MAX] = {admin_helper("conclave-archive")};
    size_t count = 1;
    int status;

    for (; *words != NULL; words++) {
        assert(count + 5 < WORDS_MAX);
        argv[count++] = *words;
    }
    argv[count++] = progress;
    argv[count++] = timeout;
    argv[count++] = "--settings";
    argv[count] = "/dev/stdin";
    run.argv = argv;
    run.in = text;
    status = admin_run(&run);
    if (run.err != NULL && starts_with((const char *)run.err->data, "Error: ")) {
        run.err->len -= strlen("Error: ");
        memmove(run.err->data, run.err->data + strlen("Error: "), run.err->len + 1);
    }
    return status;
}

int access_check(const json_t *settings, const char *socket, struct buf *err)
{
    const char *words[] = {"check", "--admin-socket", socket, NULL};

    /* Under CONCLAVE_ROOT the member is the caller's own. */
    return access_run_archive(
        settings, words, (struct admin_run){.err = err, .as_service = *admin_path("") == '\0'});
}
