/* See access.h. */
#include "admin/offsite/access.h"

#include <assert.h>
#include <stdlib.h>
#include <unistd.h>
#include "admin/cli/output.h"
#include "admin/json/offsite_draft.h"
#include "lib/cli/password.h"
#include "lib/offsite/bucket.h"
#include "lib/stream/pack.h"
#include "lib/trust/files.h"
#include "lib/util/process/pod.h"
#include "lib/util/text/text.h"
#include "lib/util/text/text_file.h"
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

static int set_text(json_t *settings, enum draft_field field, const char *text, const char *origin)
{
    if (*text != '\0' && draft_set(settings, field, json_string(text)) < 0)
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
    return set_text(settings, DRAFT_ACCESS_KEY_ID, id, "the key ID") < 0
               ? -1
               : set_text(settings, DRAFT_SECRET_ACCESS_KEY, secret, "the key");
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
    has_some = *draft_read(settings).access_key_id != '\0';
    if (has_some != (*draft_read(settings).secret_access_key != '\0'))
        return admin_fail("set both AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY");
    if (is_bucket && !has_new && (!has_some || offers_change) &&
        ask_for_credentials(settings, has_some) < 0)
        return -1;
    if (*draft_read(settings).proxy != '\0')
        admin_progress(
            "Using the proxy %s, except for loopback addresses%s%s.", draft_read(settings).proxy,
            *draft_read(settings).no_proxy == '\0' ? "" : " and ", draft_read(settings).no_proxy);
    return set_text(settings, DRAFT_LOCATION, location, "the location");
}

int access_set_recipients(json_t *settings, const char *text)
{
    CLEANUP(arena_fini) struct arena pool = ARENA_INIT;
    struct texts recipients = {0};
    json_auto_t *list = NULL;
    CLEANUP(buf_fini_secret) struct buf keys = BUF_INIT;
    const char *flag = host_or_pod("--encrypt-to", "the Helm value backup.encryptTo");
    struct io_error e;

    buf_append_secret(&keys, text, strlen(text));
    if (text_file_decode(&keys) != 0)
        return admin_fail_usage("%s: " TEXT_FILE_REFUSAL, flag);
    /* The lines are those of age's files of recipients. */
    for (char *rest = (char *)keys.data, *key; (key = strsep(&rest, "\n")) != NULL;) {
        if (*key == '\0' || *key == '#' || texts_have(&recipients, key))
            continue;
        if (pack_check_recipient(key, &e) < 0)
            return admin_fail_usage("%s takes a public key of age or SSH: %s", flag, e.text);
        if (pack_has_key_in_comment(key))
            return admin_fail_usage(
                "%s takes one key on a line; shorten a comment that looks like another", flag);
        texts_add(&pool, &recipients, key);
    }
    if (recipients.count == 0)
        return admin_fail_usage("%s takes a public key; age-keygen makes one", flag);
    list = texts_encode(&recipients);
    if (json_array_size(list) < recipients.count)
        return admin_fail_usage("the comment of a public key is not valid UTF-8");
    return draft_set(settings, DRAFT_RECIPIENTS, TAKE(list));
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

int access_list(const json_t *settings, struct arena *pool, struct archive_listing *ret)
{
    const char *words[] = {"list", draft_read(settings).location, "--json", NULL};
    CLEANUP(buf_fini) struct buf out = BUF_INIT, err = BUF_INIT;
    int status = access_run_archive(settings, words, (struct admin_run){.out = &out, .err = &err});
    json_auto_t *json = status == 0 ? json_loads((const char *)out.data, 0, NULL) : NULL;

    *ret = archive_listing_decode(pool, json);
    if (json == NULL && status != ACCESS_EXIT_EMPTY)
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
