/* See access.h. */
#include "admin/offsite/access.h"

#include <assert.h>
#include <stdlib.h>
#include <unistd.h>
#include "admin/cli/output.h"
#include "lib/cli/password.h"
#include "lib/offsite/bucket.h"
#include "lib/stream/keys.h"
#include "lib/trust/files.h"
#include "lib/util/text/json_fields.h"
#include "lib/util/process/pod.h"
#include "lib/util/text/text.h"
#include "lib/util/xmalloc.h"

enum { WORDS_MAX = 32 };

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

static int set_text(json_t *object, const char *field, const char *text, const char *origin)
{
    if (*text != '\0' && json_object_set_new(object, field, json_string(text)) < 0)
        return admin_fail("%s is not valid UTF-8", origin);
    return 0;
}

static int ask_for_credentials(json_t *settings, bool has_some)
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
            "the bucket needs credentials: set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY%s",
            host_or_pod(", or give --credentials-file", " in the Secret, and restart the pods"));
    offsite_settings_drop_keys(settings);
    return set_text(settings, "access_key_id", id, "the key ID") < 0
               ? -1
               : set_text(settings, "secret_access_key", secret, "the key");
}

static void warn(const char *text)
{
    admin_warn("%s", text);
}

int access_gather(json_t *settings, const char *location, const char *file, bool offers_change,
                  struct buf *opened)
{
    const struct bucket_request request = {
        .location = location, .files = file, .warn = warn, .opened = opened};
    bool is_bucket = access_is_bucket(location), has_some;
    struct io_error e;
    int has_new;

    /* A secret may contain a slash, so its "@" need not be in the bucket's name. */
    if (is_bucket &&
        strcspn(location + strlen("s3://"), ":@") < strcspn(location + strlen("s3://"), "/"))
        return admin_fail_usage("the location must not contain credentials");
    if ((has_new = bucket_update_settings(&request, settings, &e)) < 0)
        return admin_fail("%s", e.text);
    has_some = !field_is(settings, "access_key_id", "");
    if (has_some == field_is(settings, "secret_access_key", ""))
        return admin_fail("set both AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY");
    if (is_bucket && !has_new && (!has_some || offers_change) &&
        ask_for_credentials(settings, has_some) < 0)
        return -1;
    if (!field_is(settings, "proxy", ""))
        admin_progress(
            "Using the proxy %s, except for loopback addresses%s%s.", field_text(settings, "proxy"),
            field_is(settings, "no_proxy", "") ? "" : " and ", field_text(settings, "no_proxy"));
    return set_text(settings, "location", location, "the location");
}

int access_add_recipients(json_t *list, const char *text)
{
    CLEANUP(buf_fini) struct buf keys = BUF_INIT;
    struct io_error e;

    if (keys_split_public(text, &keys, &e) < 0)
        return admin_fail_usage(
            "%s takes a public key, which begins with age1 or ssh-; age-keygen makes one. %s",
            host_or_pod("--encrypt-to", "the Helm value backup.encryptTo"), e.text);
    for (const char *key = (char *)keys.data; key < (char *)keys.data + keys.len;
         key += strlen(key) + 1)
        if (!list_has_text(list, key) && json_array_append_new(list, json_string(key)) < 0)
            return admin_fail_usage("the comment of a public key is not valid UTF-8");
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

int access_list(const json_t *settings, json_t **ret)
{
    const char *words[] = {"list", field_text(settings, "location"), "--json", NULL};
    CLEANUP(buf_fini) struct buf out = BUF_INIT, err = BUF_INIT;
    int status = access_run_archive(settings, words, (struct admin_run){.out = &out, .err = &err});

    *ret = status == 0 ? json_loads((const char *)out.data, 0, NULL) : NULL;
    if (*ret == NULL && status != ACCESS_EXIT_EMPTY)
        return admin_fail("cannot list the location: %s", (const char *)err.data);
    return 0;
}

int access_check(const json_t *settings, const char *socket, struct buf *err)
{
    const char *words[] = {"check", "--admin-socket", socket, NULL};

    /* Under CONCLAVE_ROOT the member is the caller's own. */
    return access_run_archive(
        settings, words, (struct admin_run){.err = err, .as_service = *admin_path("") == '\0'});
}
