/* What a host tells: /proc and cgroups, the names of an address, environment files, and names of files. */
#include <assert.h>

#include "admin/host/address.h"
#include "admin/host/config.h"
#include "admin/offsite/access.h"
#include "admin/status/status_backup.h"
#include "ctl/backup/backup_dir.h"
#include "ctl/cmd.h"
#include "ctl/ctl.h"
#include "ctl/requests/v2_credentials.h"
#include "lib/datadir/names.h"
#include "lib/loop/peer_names.h"
#include "lib/metrics/metrics.h"
#include "lib/settings/log_rotation_conf.h"
#include "lib/util/process/processors.h"
#include "lib/util/cluster/snapshot_token.h"
#include "lib/util/fs/tree.h"
#include "lib/util/net/url.h"
#include "proxyd/proxyd.h"
#include "proxyd/upstream/member_hosts.h"
#include "supervisor/logfiles/log_backups.h"
#include "tests/fuzz/fuzz_exit.h"

enum part { CGROUPS, USAGE, ROUTES, LISTENERS, NAMES, MEMBERS, ENVIRONMENT, FILE_NAME };

static void read_cgroups(struct bytes input)
{
    uint32_t quota = processors_quota("");

    assert(quota > 0 && quota <= PROCESSORS_NO_QUOTA);
}

static void read_usage(struct bytes input)
{
    CLEANUP(buf_fini) struct buf out = BUF_INIT;

    metrics_member_process(&out);
}

static void read_routes(struct bytes input)
{
    char address[HOST_TEXT_BYTES];

    address_choose(NULL, address);
}

/* Nothing connects to the endpoint. */
static void read_listeners(struct bytes input)
{
    const char *words[] = {"snapshot", "save", "file", "--runtime-dir", fuzz_dir()};
    CLEANUP(ctl_args_fini) struct ctl_args args = {0};
    CLEANUP(buf_fini) struct buf tokens = BUF_INIT;
    char *why = NULL;
    bool is_withheld;

    fuzz_file(DATA_RUN_PREFIX "a/" SNAPSHOT_TOKEN_FILE, BYTES_LIT(SNAPSHOT_TOKEN_PREFIX "1.a"));
    if (ctl_args_parse(&ctl_root, ctl_global_flags, words, ARRAY_LEN(words), &args, &why) !=
        CTL_PARSE_OK)
        PANIC("%s", why);
    is_withheld =
        v2_credentials_find_tokens(&(struct ctl){.args = &args}, "localhost:1", 1, &tokens);
    assert(is_withheld == (tokens.len == 0));
}

static bool is_wanted(const void *user, const char *name)
{
    return strcmp(name, "b") == 0;
}

static void read_names(struct bytes input)
{
    peer_reverse_by_file("192.0.2.1", is_wanted, NULL);
    peer_reverse_in_answer(input.data, input.len, is_wanted, NULL);
}

static void read_members(struct bytes input)
{
    CLEANUP(url_list_fini) struct url_list urls = {0};

    member_hosts_add(&(struct proxyd_conf){.server.trust_dir = (char[]){""}}, &urls);
}

/* Without keys, the terminal would be asked for them. fuzz_adoption.c stands in for the supervisor. */
static void parse_environment(struct bytes input)
{
    CLEANUP(admin_settings_fini) struct admin_settings settings = {0};
    CLEANUP(freep) char *text = fuzz_text(input), *why = NULL;
    CLEANUP(freep) char *file = xasprintf("AWS_ACCESS_KEY_ID=a\nAWS_SECRET_ACCESS_KEY=s\n%s", text);
    const char *path = fuzz_file("environment", bytes_str(file));
    json_auto_t *offsite = json_object();

    admin_settings_try("", &settings, &why);
    access_gather(offsite, "s3://b", path, false, NULL);
    status_newest_backup("", path, "");
}

static void read_environment(struct bytes input)
{
    fuzz_confined(parse_environment, input);
}

static void read_file_name(struct bytes input)
{
    CLEANUP(freep) char *text = fuzz_text(fuzz_take_until(&input, "/"));
    CLEANUP(freep) char *name = xasprintf("names/conclave%.200s", text);
    CLEANUP(freep) char *dir = xasprintf("%s/names", fuzz_dir());
    CLEANUP(freep) char *log = xasprintf("%s/conclave.log", dir);
    CLEANUP(backup_dir_close) struct backup_dir backups;
    atomic_bool stop = false;

    fuzz_file(name, BYTES_EMPTY);
    if (backup_dir_open(&backups, dir) != 0)
        PANIC("cannot open %s", dir);
    free(backup_dir_next_path(&backups, false));
    status_newest_backup("", "", dir);
    log_backups_tidy(log, &(struct log_rotation_conf){.days_max = 1}, 0, &stop);
    tree_remove(dir);
}

static void run(struct bytes input)
{
    static fuzz_part *const parts[] = {
        [CGROUPS] = read_cgroups,         [USAGE] = read_usage,        [ROUTES] = read_routes,
        [LISTENERS] = read_listeners,     [NAMES] = read_names,        [MEMBERS] = read_members,
        [ENVIRONMENT] = read_environment, [FILE_NAME] = read_file_name};
    struct bytes files = input;

    fuzz_take_byte(&files);
    fuzz_opened_files = &files;
    fuzz_run_part(parts, ARRAY_LEN(parts), input);
    fuzz_opened_files = NULL;
}

#define STAT "1 (a) b) S 1 1 1 0 -1 4 5 6 7 8 10 20 30 40 20 0 1 0 99 4096 2\n" FUZZ_NEXT

static void seed(struct fuzz_corpus *c)
{
    static const struct {
        enum part part;
        const char *text;
    } seeds[] = {
        {CGROUPS, "0::/a/b\n" FUZZ_NEXT "1 2 0:3 /a /c\\040 rw - cgroup2 none rw\n" FUZZ_NEXT
                  "max 100000" FUZZ_NEXT "50000 100000"},
        {CGROUPS, "4:cpu,x:/\n" FUZZ_NEXT "1 2 0:3 / /c rw - cgroup none rw,cpu\n" FUZZ_NEXT
                  "50000" FUZZ_NEXT "100000"},
        {USAGE, STAT "2 " FUZZ_NEXT STAT "IpExt: InOctets OutOctets\nIpExt: 1 2\n"},
        {ROUTES, "a 00000000 010200C0 0003 0 0 100 00000000\n"},
        {ROUTES, FUZZ_NEXT "0 00 0 00 0 00000400 1 0 3 a\n"},
        {LISTENERS, "0: 0100007F:0001 00000000:0000 0A 0:0 0:0 0 0\n"},
        {NAMES, "::1 a # c\n192.0.2.1\ta b\r\n"},
        {MEMBERS, "a=192.0.2.1\nb=::1\n"},
        {ENVIRONMENT, "# a\n A = 'b'\r\nBACKUP_DIR=\"c\"\nexport aws_region=r\n"},
        {ENVIRONMENT, "AWS_CA_BUNDLE=environment\nAWS_ENDPOINT_URL=http://a\nCERTIFICATE-----"},
        {ENVIRONMENT, "AWS_PROFILE=p\nhttp_proxy=http://u:w@h:1\n[profile p]\nservices = v\n"
                      "[services v]\ns3 =\n  endpoint_url = http://a ; b\n[q]\nregion: r"},
        {FILE_NAME, "-000042-20260131T030000Z.db"},
        {FILE_NAME, "-1-20260131T030000Z-without-v2.db"},
        {FILE_NAME, "-2026-01-31T03-00-00.000.log.gz"},
    };

    for (size_t i = 0; i < ARRAY_LEN(seeds); i++)
        fuzz_add_kind(c, seeds[i].part, bytes_str(seeds[i].text));
    fuzz_add_kind(
        c, NAMES,
        BYTES_LIT("\0\0\0\0\0\1\0\1\0\0\0\0\1a\0\0\14\0\1\300\14\0\14\0\1\0\0\0\0\0\3\1b\0"));
}

const struct fuzz_target fuzz_host = {
    .name = "host", .runs = 1000, .long_runs = 10000, .seed = seed, .run = run};
