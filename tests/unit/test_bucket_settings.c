/* lib/offsite/bucket: the settings that files and variables give. Nothing here makes a request. */
#include "lib/offsite/bucket.h"

#include <criterion/criterion.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/stat.h>
#include <unistd.h>
#include "lib/util/text/json_fields.h"
#include "lib/util/xmalloc.h"

#define KEYS "AWS_ACCESS_KEY_ID=id\nAWS_SECRET_ACCESS_KEY=hush\n"
#define OTHER "AWS_ACCESS_KEY_ID=id2\nAWS_SECRET_ACCESS_KEY=hush2\n"
#define AMAZON "aws_access_key_id = AKIATESTONLY4EXAMPLE\naws_secret_access_key = hush\n"
#define URL "AWS_ENDPOINT_URL=http://s\n"
#define REFUSED ", and without an endpoint"

static const struct row {
    const char *file, *variables;
    const char *wanted; /* the fields in the order of `fields`, or "!" and a part of the messages */
    const char *config, *stored;
    const char *paths; /* NULL: only that of `file` */
} rows[] = {
    {KEYS, "", .wanted = "id hush *"},
    {NULL, KEYS URL "AWS_ENDPOINT_URL_S3=\n", .wanted = "id hush http://s *"},
    {KEYS, OTHER URL "AWS_SESSION_TOKEN=t\nAWS_REGION=r\nAWS_PROFILE=x\n",
     .wanted = "id hush r http://s *"},
    {"AWS_ACCESS_KEY_ID=id", "AWS_SECRET_ACCESS_KEY=hush\n", .wanted = "id hush *"},
    {"AWS_ACCESS_KEY_ID=id", OTHER, .wanted = "id *"},
    {"set -a\n export AWS_ACCESS_KEY_ID='id' # mine\n$Env:AWS_SECRET_ACCESS_KEY = \"hush # 1\";\n" URL,
     "", .wanted = "id hush # 1 http://s *"},
    {"AWS_ACCESS_KEY_ID=id ; mine\nAWS_SECRET_ACCESS_KEY=$hush #1=", "",
     .wanted = "id $hush #1= *"},
    {AMAZON "set -a\nPING=https://p\nAWS_STS_REGIONAL_ENDPOINTS=regional", "",
     .wanted = "AKIATESTONLY4EXAMPLE hush *"},
    {"[p]\n" KEYS "region = r\nendpoint_url = http://s\ns3 =\n  addressing_style = virtual", "",
     .wanted = "id hush r http://s virtual *"},
    {"[p]\n" KEYS, "AWS_PROFILE=x\n" URL, .wanted = "id hush http://s *"},
    {"[p]\n" OTHER "[default]\n" KEYS, "", .wanted = "id hush *"},
    {"[p]\n" OTHER "[default]\n" KEYS, "AWS_PROFILE=p\n", .wanted = "id2 hush2 r http://s *",
     "[default]\nregion=d\n[profile p]\nregion=r\nservices=v\nendpoint_url=http://all\n[services v]\ns3 =\n endpoint_url = http://s\nsns =\n endpoint_url = http://n"},
    {"[default]\n" KEYS, "", .wanted = "id hush http://s *", "[default]\nendpoint_url: http://s"},
    {NULL, "AWS_PROFILE=p\nAWS_REGION=e\n", .wanted = "id hush e *",
     "[profile p]\nregion=r\n" KEYS},
    {NULL, "", .wanted = "*", "[default]\n" KEYS},
    {KEYS URL, "http_proxy=http://u:hush@x@p:1\nhttps_proxy=q\nNO_PROXY=n\n",
     .wanted = "id hush http://s http://p:1 u:hush@x n"},
    {KEYS "HTTPS_PROXY=u:hush@p", "https_proxy=q\n", .wanted = "id hush p u:hush"},
    {KEYS, "", .wanted = "id hush http://s p",
     .stored = "\"endpoint\":\"http://s\",\"proxy\":\"p\",\"session_token\":\"t\""},
    {KEYS, "https_proxy=\n", .wanted = "id hush *",
     .stored = "\"proxy\":\"p\",\"proxy_credentials\":\"c\""},
    {KEYS, "all_proxy=\n", .wanted = "id hush *", .stored = "\"proxy\":\"p\""},
    {"[p]\n" KEYS, "", .wanted = "id hush http://s *", "[profile p]\nendpoint_url=http://s",
     .paths = "/dev/null\n.aws/credentials"},
    {KEYS URL "hush=\n", "", .wanted = "!line 4 of .aws/credentials is not a setting"},
    {KEYS URL "AWS_ENDPOINT_URL=http://t", "", .wanted = "!in lines 3 and 4"},
    {KEYS "AWS_REGION=$R", "", .wanted = "!line 3 of .aws/credentials refers to a variable"},
    {"# nothing", KEYS, .wanted = "!sets no AWS_* variable"},
    {AMAZON "AWS_ENDPOINT_URL= # fill in", "", .wanted = "!has an empty value" REFUSED},
    {AMAZON, "AWS_ENDPOINT_URL=\n", .wanted = "!AWS_ENDPOINT_URL has an empty value" REFUSED},
    {AMAZON, "AWS_S3_ENDPOINT=s\n", .wanted = "!" REFUSED},
    {AMAZON "export AWS_REGION=r " URL, "", .wanted = "!is not one NAME=value" REFUSED},
    {KEYS "host_base = s", "", .wanted = "!" REFUSED},
    {"[p]\n" AMAZON, "", .wanted = "!outside the profile in use" REFUSED,
     "[profil p]\nendpoint_url=http://s"},
    {NULL, KEYS "AWS_PROFILE=x\n", .wanted = "!" REFUSED},
    {"[p]\n" KEYS "services=v", "", .wanted = "![services v]"},
    {"[p]\n" KEYS "[q]\n" OTHER, "", .wanted = "!several profiles"},
    {"[p]\n" KEYS "[default]\n" OTHER, "AWS_PROFILE=\n", .wanted = "!AWS_PROFILE is empty"},
    {"[p]\n" KEYS "[default]\n" OTHER, "AWS_PROFILE=x\n", .wanted = "!\"x\", which is not in"},
};

enum form { PLAIN, WINDOWS, UTF16 };

static char dir[] = "/tmp/conclave-test-XXXXXX", said[8192];

static void enter(void)
{
    cr_assert(mkdtemp(dir) != NULL && chdir(dir) == 0 && mkdir(".aws", 0700) == 0);
}

static void leave(void)
{
    unlink(".aws/credentials");
    unlink(".aws/config");
    rmdir(".aws");
    rmdir(dir);
}

TestSuite(bucket_settings, .init = enter, .fini = leave);

static void save(const char *path, const char *text, enum form form)
{
    FILE *file;

    unlink(path); /* ext4 would flush a file that is truncated. */
    if (text == NULL)
        return;
    file = fopen(path, "we");
    (void)fputs(form == WINDOWS ? "\ufeff" : form == UTF16 ? "\xff\xfe" : "", file);
    for (; *text != '\0'; text++) {
        if (*text == '\n' && form == WINDOWS)
            (void)fputc('\r', file);
        (void)fwrite((char[]){*text, 0}, form == UTF16 ? 2 : 1, 1, file);
    }
    cr_assert_eq(fclose(file), 0);
}

static void hear(const char *text)
{
    (void)snprintf(said + strlen(said), sizeof(said) - strlen(said), "%s\n", text);
}

/* NULL if they are refused. */
static json_t *settings_of(const struct row *row, enum form form)
{
    const struct bucket_request request = {.location = "s3://b/p",
                                           .files = row->paths  ? row->paths
                                                    : row->file ? ".aws/credentials"
                                                                : NULL,
                                           .warn = hear};
    CLEANUP(freep) char *variables = xstrdup(row->variables);
    CLEANUP(freep) char *stored =
        xasprintf("{\"location\":\"s3://b\",%s}", row->stored ? row->stored : "\"keep\":1");
    json_auto_t *settings = json_loads(stored, 0, NULL);
    struct io_error e = {0};

    *said = '\0';
    clearenv();
    setenv("HOME", dir, 1);
    for (char *rest = variables, *name; *(name = strsep(&rest, "=")) != '\0';)
        setenv(name, strsep(&rest, "\n"), 1);
    save(".aws/credentials", row->file, form);
    save(".aws/config", row->config, form);
    if (bucket_update_settings(&request, settings, &e) < 0)
        json_decref(TAKE(settings));
    hear(e.text);
    cr_expect(strstr(said, "hush") == NULL, "%s", said);
    return TAKE(settings);
}

Test(bucket_settings, forms)
{
    static const char *const fields[] = {"access_key_id", "secret_access_key", "session_token",
                                         "region",        "endpoint",          "addressing",
                                         "proxy",         "proxy_credentials", "no_proxy"};

    for (size_t i = 0; i < ARRAY_LEN(rows); i++)
        for (enum form form = PLAIN; form <= WINDOWS; form++) {
            json_auto_t *settings = settings_of(&rows[i], form);
            CLEANUP(buf_fini) struct buf got = BUF_INIT;
            const char *wanted = rows[i].wanted;

            for (size_t k = 0; k < ARRAY_LEN(fields); k++)
                if (!field_is(settings, fields[k], ""))
                    buf_appendf(&got, "%s%s", got.len ? " " : "", field_text(settings, fields[k]));
            buf_append_u8(&got, '\0');
            cr_expect(*wanted == '!' ? strstr(said, wanted + 1) != NULL
                                     : strcmp((char *)got.data, wanted) == 0,
                      "row %zu: %s; %s", i, (char *)got.data, said);
        }
}

Test(bucket_settings, utf_16_is_refused)
{
    cr_expect_null(settings_of(&rows[0], UTF16));
    cr_expect(strstr(said, "line 1: the text is in UTF-16") != NULL, "%s", said);
}

Test(bucket_settings, no_single_typo_leads_to_amazon)
{
    static const char *const texts[] = {
        KEYS URL,
        AMAZON URL,
        "[p]\n" AMAZON "endpoint_url = http://s\n",
        "[p]\n" AMAZON "s3 =\n  endpoint_url = http://s\n",
        "[p]\n" KEYS "[profile p]\nservices = v\n[services v]\ns3 =\n  endpoint_url = http://s\n",
    };
    static const char *const typos[] = {"", "x", " ", "\n", "-", "\"", "="};

    for (size_t i = 0; i < ARRAY_LEN(texts); i++)
        for (int at = 0; texts[i][at] != '\0'; at++)
            for (size_t k = 0; k < 2 * ARRAY_LEN(typos); k++) {
                CLEANUP(freep) char *file =
                    xasprintf("%.*s%s%s", at, texts[i], typos[k / 2], texts[i] + at + k % 2);
                json_auto_t *s = settings_of(&(struct row){.file = file, .variables = ""}, PLAIN);

                cr_expect(field_is(s, "secret_access_key", "") || !field_is(s, "endpoint", ""),
                          "%s", file);
            }
}
